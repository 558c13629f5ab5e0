{{- /* The members, as in deploy/kubernetes/2-members.yaml, which explains the policies and probes. */ -}}
{{- $name := include "cstore.name" . -}}
{{- $isReplicated := gt (int .Values.replicaCount) 1 -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-headless
  labels: {{- include "cstore.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "cstore.memberLabels" . | nindent 4 }}
  ports:
    - {name: mongodb, port: 27017}
    - {name: members, port: 17017}
    - {name: admin, port: 28017}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "cstore.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "cstore.memberLabels" . | nindent 6 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "cstore.labels" . | nindent 4 }}
  annotations:
    cstore/fixed-values: {{ include "cstore.fixedValues" . | quote }}
    cstore/tls-mode: {{ include "cstore.tlsMode" . }}
spec:
  serviceName: {{ $name }}-headless
  replicas: {{ .Values.replicaCount }}
  podManagementPolicy: Parallel
  updateStrategy:
    type: OnDelete
  selector:
    matchLabels: {{- include "cstore.memberLabels" . | nindent 6 }}
  template:
    metadata:
      labels: {{ merge (include "cstore.memberLabels" . | fromYaml) .Values.podLabels | toJson }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "cstore.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: 120
      {{- $selector := dict "matchLabels" (include "cstore.memberLabels" . | fromYaml) }}
      {{- $otherNode := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector | toJson }}
      {{- if .Values.affinity }}
      affinity: {{ toJson .Values.affinity }}
      {{- else }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.podAntiAffinityPreset "hard" }}
          requiredDuringSchedulingIgnoredDuringExecution: [{{ $otherNode }}]
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {{ $otherNode }}}]
          {{- end }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {{ toJson $selector }}
      {{- if $isReplicated }}
      initContainers:
        # Only the first pod may initialize its volume, and only while bootstrap.yaml allows it. The image has no shell for a
        # condition, so the path decides: every other case initializes a scratch directory, which nothing reads.
        - name: bootstrap
          {{- include "cstore.container" . | nindent 10 }}
          args: [init, "--data-dir=/scratch/$(POD_NAME)-$(BOOTSTRAP)/data"]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: BOOTSTRAP
              valueFrom:
                configMapKeyRef: {name: {{ $name }}-bootstrap, key: state, optional: true}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: scratch, mountPath: /scratch}
            - {name: datadir, mountPath: /scratch/{{ $name }}-0-pending}
      {{- end }}
      containers:
        - name: cstore
          {{- include "cstore.container" . | nindent 10 }}
          args:
            - serve
            - --data-dir=/var/lib/cstore/data
            - --listen=0.0.0.0:27017
            - --peer-listen=0.0.0.0:17017
            - --admin-listen=0.0.0.0:28017
            - --advertise=$(POD_NAME).{{ include "cstore.domain" . }}:27017
            - --replica-set={{ .Values.replicaSetName }}
            {{- if $isReplicated }}
            - --join={{ include "cstore.addresses" (list . 3 17017) }}
            {{- end }}
            - {{ ternary "--auth" "--insecure" .Values.auth.enabled }}
            - --key-file=/etc/cstore/cluster.key
            - --admin-token-file=/etc/cstore/admin.token
            {{- if .Values.tls.enabled }}
            - --tls-mode={{ include "cstore.tlsMode" . }}
            - --tls-certificate-key-file=/etc/cstore/member.pem
            - --tls-ca-file=/etc/cstore/ca.pem
            {{- end }}
            {{- if eq (include "cstore.tlsMode" .) "require" }}
            - --admin-require-tls
            {{- end }}
            {{- range .Values.extraFlags }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            {{- if .Values.auth.enabled }}
            - {name: MONGO_INITDB_ROOT_USERNAME, value: {{ quote .Values.auth.rootUser }}}
            - {name: MONGO_INITDB_ROOT_PASSWORD_FILE, value: /etc/cstore/root.password}
            {{- end }}
          ports:
            - {name: mongodb, containerPort: 27017}
            - {name: members, containerPort: 17017}
            - {name: admin, containerPort: 28017}
          startupProbe:
            httpGet: {path: /health/live, port: admin}
            periodSeconds: 2
            failureThreshold: 1800
          livenessProbe:
            httpGet: {path: /health/live, port: admin}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /health/ready, port: admin}
            periodSeconds: 5
            timeoutSeconds: 5
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: datadir, mountPath: /var/lib/cstore}
            - {name: secrets, mountPath: /etc/cstore, readOnly: true}
      volumes:
        - {name: scratch, emptyDir: {}}
        {{- if not .Values.persistence.enabled }}
        - {name: datadir, emptyDir: {}}
        {{- end }}
        - name: secrets
          projected:
            defaultMode: 0440
            sources:
              - secret:
                  name: {{ include "cstore.authSecret" . }}
                  items:
                    - {key: mongodb-replica-set-key, path: cluster.key}
                    {{- if .Values.auth.enabled }}
                    - {key: mongodb-root-password, path: root.password}
                    {{- end }}
              - secret:
                  name: {{ $name }}
                  items:
                    - {key: mongodb-metrics-password, path: admin.token}
              {{- if .Values.tls.enabled }}
              - secret:
                  name: {{ include "cstore.tlsSecret" . }}
                  items:
                    - {key: tls-combined.pem, path: member.pem}
                    - {key: ca.crt, path: ca.pem}
              {{- end }}
  {{- with .Values.persistence }}
  {{- if .enabled }}
  volumeClaimTemplates:
    - metadata:
        name: datadir
        {{- with .annotations }}
        annotations: {{ toJson . }}
        {{- end }}
      spec:
        accessModes: {{ toJson .accessModes }}
        {{- with .storageClass }}
        storageClassName: {{ ternary "" . (eq . "-") | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ quote .size }}
  {{- end }}
  {{- end }}
