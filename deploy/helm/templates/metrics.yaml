{{- $name := include "cstore.name" . -}}
{{- if .Values.metrics.enabled }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-metrics
  labels: {{- include "cstore.labels" . | nindent 4 }}
    app.kubernetes.io/component: metrics
spec:
  # Without a quorum no member is ready, and that is when the metrics matter most.
  publishNotReadyAddresses: true
  selector: {{- include "cstore.memberLabels" . | nindent 4 }}
  ports:
    - {name: http-metrics, port: 9216, targetPort: admin}
{{- end }}
{{- if .Values.metrics.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{ merge (include "cstore.labels" . | fromYaml) .Values.metrics.serviceMonitor.labels | toJson }}
spec:
  selector:
    matchLabels: {{- include "cstore.labels" . | nindent 6 }}
      app.kubernetes.io/component: metrics
  endpoints:
    - port: http-metrics
      path: /metrics
      interval: {{ quote .Values.metrics.serviceMonitor.interval }}
      {{- if not (contains "cstore" $name) }}
      # The job is named after the Service, so the alert rules need this label to recognize a member that is down.
      relabelings:
        - {action: replace, targetLabel: database_system, replacement: cstore}
      {{- end }}
      authorization:
        credentials: {name: {{ $name }}, key: mongodb-metrics-password}
      {{- if .Values.tls.enabled }}
      scheme: https
      tlsConfig:
        # Prometheus connects to IP addresses. All members have the same certificate, so any member's name matches it.
        serverName: {{ $name }}-0.{{ include "cstore.domain" . }}
        ca:
          secret: {name: {{ include "cstore.tlsSecret" . }}, key: ca.crt}
      {{- end }}
{{- end }}
