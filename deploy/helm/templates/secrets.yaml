{{- /*
Every generated secret is read back from the cluster, so an upgrade keeps it. The Secrets outlive `helm uninstall`, as the
volumes do, because the users on those volumes keep their passwords.
*/ -}}
{{- include "cstore.checks" . -}}
{{- $name := include "cstore.name" . -}}
{{- $auth := .Values.auth -}}
{{- $stored := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict -}}
{{- $hasData := or .Release.IsUpgrade (.Values.diagnosticMode).enabled (include "cstore.hasVolumes" .) -}}

{{- /* For each key of the Secret: the name of its value, that value, and a generated one. */ -}}
{{- $sources := dict "mongodb-metrics-password" (list "metrics.password" .Values.metrics.password (randAlphaNum 32)) -}}
{{- if not $auth.existingSecret -}}
  {{- $_ := set $sources "mongodb-replica-set-key" (list "auth.replicaSetKey" $auth.replicaSetKey (randAlphaNum 64)) -}}
  {{- if $auth.enabled -}}
    {{- $_ := set $sources "mongodb-root-password" (list "auth.rootPassword" $auth.rootPassword (randAlphaNum 32)) -}}
  {{- end -}}
  {{- if $auth.usernames -}}
    {{- $generated := list -}}
    {{- range $auth.usernames }}{{ $generated = append $generated (randAlphaNum 32) }}{{ end -}}
    {{- $_ := set $sources "mongodb-passwords" (list "auth.passwords" (join "," $auth.passwords) (join "," $generated)) -}}
  {{- end -}}
{{- end -}}

{{- $data := dict -}}
{{- range $key, $source := $sources -}}
  {{- $given := index $source 1 -}}
  {{- $old := get $stored $key | b64dec -}}
  {{- if and (not $hasData) (eq $key "mongodb-passwords") (ne (len (splitList "," $old)) (len $auth.usernames)) -}}
    {{- $old = "" -}}
  {{- end -}}
  {{- if and $hasData $given $old (ne $given $old) -}}
    {{- fail (printf "%s differs from %s in the Secret %s, which the cluster uses; see docs/operations/kubernetes.md" (first $source) $key $name) -}}
  {{- else if and $hasData (not $given) (not $old) (has $key (list "mongodb-root-password" "mongodb-passwords")) -}}
    {{- fail (printf "cannot read the existing %s from the Secret %s; set %s, or for a dry run use --dry-run=server" $key $name (first $source)) -}}
  {{- end -}}
  {{- $_ := set $data $key (coalesce $given $old (last $source)) -}}
{{- end -}}

{{- /* The image has no shell that could split the list, so each user's password also gets a key of its own. */ -}}
{{- range $index, $password := get $data "mongodb-passwords" | splitList "," | compact -}}
  {{- $_ := set $data (printf "mongodb-password-%d" $index) $password -}}
{{- end -}}
{{- $secrets := dict $name $data -}}

{{- if and .Values.tls.enabled (not .Values.tls.certificateSecret) -}}
  {{- $caName := .Values.tls.existingSecret | default (print $name "-ca") -}}
  {{- $storedCa := (lookup "v1" "Secret" .Release.Namespace $caName).data | default dict -}}
  {{- $ca := "" -}}
  {{- if hasKey $storedCa "mongodb-ca-key" -}}
    {{- $ca = buildCustomCert (get $storedCa "mongodb-ca-cert") (get $storedCa "mongodb-ca-key") -}}
  {{- else if .Values.tls.existingSecret -}}
    {{- fail (printf "tls.existingSecret: cannot read mongodb-ca-key from the Secret %s" $caName) -}}
  {{- else -}}
    {{- $ca = genCA $caName 3650 -}}
  {{- end -}}
  {{- if not .Values.tls.existingSecret -}}
    {{- $_ := set $secrets $caName (dict "mongodb-ca-cert" $ca.Cert "mongodb-ca-key" $ca.Key) -}}
  {{- end -}}

  {{- $storedTls := (lookup "v1" "Secret" .Release.Namespace (include "cstore.tlsSecret" .)).data | default dict -}}
  {{- $pem := get $storedTls "tls-combined.pem" | b64dec -}}
  {{- if or (not $pem) (not $hasData) -}}
    {{- $domain := include "cstore.domain" . -}}
    {{- $hosts := list (print "*." $domain) $domain (print $name "-headless") "localhost" -}}
    {{- $certificate := genSignedCert $name (list "127.0.0.1") $hosts 3650 $ca -}}
    {{- $pem = print $certificate.Cert $certificate.Key -}}
  {{- else if ne (get $storedTls "ca.crt" | b64dec) $ca.Cert -}}
    {{- fail (printf "the members' certificate is not from the CA in the Secret %s; rotate it with tls.certificateSecret" $caName) -}}
  {{- end -}}
  {{- $_ := set $secrets (include "cstore.tlsSecret" .) (dict "tls-combined.pem" $pem "ca.crt" $ca.Cert) -}}
{{- end -}}

{{- range $secret, $entries := $secrets }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  labels: {{- include "cstore.labels" $ | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
data:
  {{- range $key, $value := $entries }}
  {{ $key }}: {{ b64enc $value | quote }}
  {{- end }}
{{- end }}
