{{- if .Values.metrics.podMonitor.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "broker.name" . | quote }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{ merge (include "broker.labels" . | fromYaml) .Values.metrics.podMonitor.labels | toJson }}
spec:
  # Gives job="broker", which the generated alert rules expect.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {{- include "broker.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: admin
      path: /metrics
      interval: {{ quote .Values.metrics.podMonitor.interval }}
      authorization:
        credentials: {name: {{ include "broker.clusterSecret" . | quote }}, key: admin-token}
{{- end }}
