apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "broker.name" . }}-scripts
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "broker.labels" . | nindent 4 }}
data: {{- (.Files.Glob "scripts/*").AsConfig | nindent 2 }}
