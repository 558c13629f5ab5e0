{{- /*
Creates the cluster once. A first pod that could always initialize an empty volume would start a second cluster after it lost
its own, so it may do that only while the ConfigMap NAME-bootstrap says "pending". The hooks, in order:

1. Create that ConfigMap, before the members.
2. Wait until every member is ready.
3. Replace the ConfigMap with an empty one, which Helm then deletes.
4. Create the users in auth.usernames. The first member has created the root user.

If the installation fails before step 3, the ConfigMap remains, and the next installation or upgrade continues. An
installation in diagnostic mode creates no cluster: it leaves the volumes empty for a restore.
*/ -}}
{{- $name := include "cstore.name" . -}}
{{- $isServing := not (.Values.diagnosticMode).enabled -}}
{{- $isPending := and $isServing (lookup "v1" "ConfigMap" .Release.Namespace (print $name "-bootstrap")).data -}}
{{- $isNew := and $isServing .Values.bootstrap .Release.IsInstall (not (include "cstore.hasVolumes" .)) -}}

{{- /* Takes (list ROOT SUFFIX WEIGHT). */ -}}
{{- define "cstore.afterMembers" -}}
name: {{ include "cstore.name" (first .) }}-{{ index . 1 }}
labels: {{- include "cstore.labels" (first .) | nindent 2 }}
annotations:
  helm.sh/hook: post-install,post-upgrade
  helm.sh/hook-weight: {{ last . | quote }}
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end -}}

{{- define "cstore.jobContainer" -}}
{{ include "cstore.container" . }}
resources:
  requests: {cpu: 10m, memory: 32Mi}
  limits: {memory: 128Mi}
{{- end -}}

{{- if $isNew }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-bootstrap
  labels: {{- include "cstore.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install
data:
  state: pending
{{- end }}

{{- if or $isNew $isPending }}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "cstore.afterMembers" (list . "wait" 2) | nindent 2 }}
spec:
  template:
    metadata:
      labels: {{- include "cstore.labels" . | nindent 8 }}
    spec:
      {{- include "cstore.pod" (list . .Values) | nindent 6 }}
      restartPolicy: OnFailure
      containers:
        {{- range $index, $address := include "cstore.addresses" (list . .Values.replicaCount 28017) | splitList "," }}
        - name: member-{{ $index }}
          {{- include "cstore.jobContainer" $ | nindent 10 }}
          args: [health, "--admin={{ $address }}", --wait=600]
        {{- end }}
        {{- if (.Values.arbiter).enabled }}
        - name: witness
          {{- include "cstore.jobContainer" . | nindent 10 }}
          args: [health, "--admin={{ include "cstore.witnessName" . }}-0.{{ include "cstore.domain" . }}:28017", --wait=600]
        {{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- include "cstore.afterMembers" (list . "bootstrap" 3) | nindent 2 }}

{{- if .Values.auth.usernames }}
{{- $hosts := include "cstore.addresses" (list . .Values.replicaCount 27017) }}
{{- $options := ternary "?tls=true&tlsCAFile=/etc/cstore/tls/ca.crt" "" .Values.tls.enabled }}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "cstore.afterMembers" (list . "users" 4) | nindent 2 }}
spec:
  template:
    metadata:
      labels: {{- include "cstore.labels" . | nindent 8 }}
    spec:
      {{- include "cstore.pod" (list . .Values) | nindent 6 }}
      # Restarts only the containers that failed; adding a user twice is an error.
      restartPolicy: OnFailure
      containers:
        {{- range $index, $user := .Values.auth.usernames }}
        {{- $key := ternary (printf "mongodb-password-%d" $index) "mongodb-passwords" (empty $.Values.auth.existingSecret) }}
        - name: user-{{ $index }}
          {{- include "cstore.jobContainer" $ | nindent 10 }}
          args:
            - user
            - add
            - {{ quote $user }}
            - --db={{ index $.Values.auth.databases $index }}
            - --role=readWrite
            - --new-password-file=/etc/cstore/auth/{{ $key }}
            - --uri=mongodb://{{ $.Values.auth.rootUser }}@{{ $hosts }}/{{ $options }}
            - --password-file=/etc/cstore/auth/mongodb-root-password
          volumeMounts:
            - {name: auth, mountPath: /etc/cstore/auth, readOnly: true}
            {{- if $.Values.tls.enabled }}
            - {name: tls, mountPath: /etc/cstore/tls, readOnly: true}
            {{- end }}
        {{- end }}
      volumes:
        - name: auth
          secret: {secretName: {{ include "cstore.authSecret" . }}, defaultMode: 0440}
        {{- if .Values.tls.enabled }}
        - name: tls
          secret:
            secretName: {{ include "cstore.tlsSecret" . }}
            items: [{key: ca.crt, path: ca.crt}]
        {{- end }}
{{- end }}
{{- end }}
