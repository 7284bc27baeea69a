{{- $secrets := dict }}
{{- if not .Values.existingSecret }}
  {{- $_ := set $secrets (include "broker.clusterSecret" .) (list "cluster-secret" "admin-token") }}
{{- end }}
{{- if and .Values.auth.enabled (not .Values.auth.existingSecret) }}
  {{- $users := list "admin" }}
  {{- range .Values.auth.users }}
    {{- $users = append $users .name }}
  {{- end }}
  {{- $_ := set $secrets (include "broker.usersSecret" .) $users }}
{{- end }}
{{- range $name, $keys := $secrets }}
{{- $stored := lookup "v1" "Secret" $.Release.Namespace $name | dig "data" dict }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ quote $name }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "broker.labels" $ | nindent 4 }}
  annotations:
    # The volumes outlive the release, and a reinstallation needs the credentials that match them.
    helm.sh/resource-policy: keep
data:
  {{- range $keys }}
  {{ quote . }}: {{ get $stored . | default (randAlphaNum 40 | b64enc) | quote }}
  {{- end }}
{{- end }}
