{{- define "cstore.name" -}}
{{- $name := ternary .Release.Name (print .Release.Name "-cstore") (contains "cstore" .Release.Name) -}}
{{- .Values.fullnameOverride | default $name | trunc 45 | trimSuffix "-" -}}
{{- end -}}

{{/* The DNS name of the headless Service. A member's name is its pod's name, a dot, and this. */}}
{{- define "cstore.domain" -}}
{{ include "cstore.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* The first N data members, separated by commas. Takes (list ROOT N PORT). */}}
{{- define "cstore.addresses" -}}
{{- $root := first . -}}
{{- range $index := until (int (index . 1)) -}}
{{ if $index }},{{ end }}{{ include "cstore.name" $root }}-{{ $index }}.{{ include "cstore.domain" $root }}:{{ last $ }}
{{- end -}}
{{- end -}}

{{- define "cstore.labels" -}}
app.kubernetes.io/name: cstore
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "cstore.memberLabels" -}}
{{ include "cstore.labels" . }}
app.kubernetes.io/component: member
{{- end -}}

{{- define "cstore.witnessName" -}}
{{ include "cstore.name" . }}-arbiter
{{- end -}}

{{- define "cstore.witnessLabels" -}}
{{ include "cstore.memberLabels" . }}
cstore/witness: "true"
{{- end -}}

{{/*
`arbiter` in the shape of the top-level values, as JSON. It repeats two defaults of values.yaml, which `--reuse-values` omits
after an upgrade from a chart without them.
*/}}
{{- define "cstore.witnessValues" -}}
{{- $own := .Values.arbiter | default dict | deepCopy -}}
{{- $resources := dict "requests" (dict "cpu" "250m" "memory" "256Mi") "limits" (dict "memory" "256Mi") -}}
{{- $_ := set $own "resources" ($own.resources | default $resources) -}}
{{- $_ := set $own "persistence" (merge ($own.persistence | default dict) (dict "size" "8Gi") .Values.persistence) -}}
{{- merge $own (dict "replicaCount" 1) (pick .Values "podAntiAffinityPreset") | toJson -}}
{{- end -}}

{{- define "cstore.authSecret" -}}
{{ .Values.auth.existingSecret | default (include "cstore.name" .) }}
{{- end -}}

{{- define "cstore.tlsSecret" -}}
{{ .Values.tls.certificateSecret | default (print (include "cstore.name" .) "-tls") }}
{{- end -}}

{{/* The value of --tls-mode. */}}
{{- define "cstore.tlsMode" -}}
{{ if not .Values.tls.enabled }}disabled{{ else if eq .Values.tls.mode "requireTLS" }}require{{ else }}allow{{ end }}
{{- end -}}

{{/* Not empty if a member's volume claim exists. Claims outlive `helm uninstall`. */}}
{{- define "cstore.hasVolumes" -}}
{{- range until 7 -}}
{{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "datadir-%s-%d" (include "cstore.name" $) .) }}true{{ end -}}
{{- end -}}
{{- if lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "datadir-%s-0" (include "cstore.witnessName" .)) }}true{{ end -}}
{{- end -}}

{{/* The values that an upgrade cannot apply, as JSON. */}}
{{- define "cstore.fixedValues" -}}
{{- $auth := pick .Values.auth "enabled" "rootUser" "usernames" "databases" -}}
{{- pick .Values "replicaSetName" "clusterDomain" | merge (dict "auth" $auth) | toJson -}}
{{- end -}}

{{/*
`helm upgrade --reuse-values` keeps the defaults of the installed chart, so any value that its first version lacked can be missing.
Parentheses, as below, make that an empty value instead of an error.
*/}}
{{- define "cstore.serviceAccount" -}}
{{ (.Values.serviceAccount).name | default (ternary "" (include "cstore.name" .) (not (.Values.serviceAccount).create)) }}
{{- end -}}

{{/* The items of a list in the values, with their templates expanded. Takes (list ROOT LIST). */}}
{{- define "cstore.items" -}}
{{ with last . }}{{ tpl (toYaml .) (first $) }}{{ end }}
{{- end -}}

{{/* The fields that all pods share. Takes (list ROOT VALUES), where VALUES has the pod's placement. */}}
{{- define "cstore.pod" -}}
{{- $placement := pick (last .) "nodeSelector" "tolerations" "priorityClassName" -}}
{{- with first . -}}
automountServiceAccountToken: {{ .Values.automountServiceAccountToken | default false }}
{{- with include "cstore.serviceAccount" . }}
serviceAccountName: {{ quote . }}
{{- end }}
enableServiceLinks: false
{{- if .Values.podSecurityContext.enabled }}
securityContext: {{ omit .Values.podSecurityContext "enabled" | toJson }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $field, $value := $placement }}
{{- if $value }}
{{ $field }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The fields that all containers share. */}}
{{- define "cstore.container" -}}
{{- $image := .Values.image -}}
image: {{ printf "%s:%s" (list $image.registry $image.repository | compact | join "/") ($image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ $image.pullPolicy }}
{{- if .Values.containerSecurityContext.enabled }}
securityContext: {{ omit .Values.containerSecurityContext "enabled" | toJson }}
{{- end }}
{{- end -}}
