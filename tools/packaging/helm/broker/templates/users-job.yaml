{{- define "broker.usersScript" -}}
set -euo pipefail
. /etc/broker/scripts/client.sh
until brokerctl --timeout 5 user list >/dev/null; do sleep 2; done
{{- range $user := .Values.auth.users }}
brokerctl user set {{ .name }} --password-file /etc/broker/users/{{ .name }}
{{- range .acls }}
brokerctl acl add User:{{ $user.name }} --operation {{ join "," .operations }}
  {{- range .topics }} --topic={{ include "broker.shellQuote" . }}{{ end }}
  {{- range .groups }} --group={{ include "broker.shellQuote" . }}{{ end }}
  {{- range .transactionalIds }} --transactional-id={{ include "broker.shellQuote" . }}{{ end }}
  {{- if .cluster }} --cluster{{ end }}
  {{- if .deny }} --deny{{ end }}
{{- end }}
{{- end }}
{{- end }}

{{- if .Values.auth.users -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "broker.name" . }}-users
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "broker.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  activeDeadlineSeconds: {{ int .Values.startupTimeoutSeconds }}
  template:
    metadata:
      # A name of its own keeps this pod out of the Services and the disruption budget.
      labels:
        app.kubernetes.io/name: broker-users
        app.kubernetes.io/instance: {{ quote .Release.Name }}
    spec:
      {{- include "broker.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: users
          {{- include "broker.container" . | nindent 10 }}
          command: [bash, -c, {{ include "broker.usersScript" . | include "broker.literal" }}]
          env:
            {{- include "broker.clientEnv" . | nindent 12 }}
            - {name: BOOTSTRAP_SERVERS, value: {{ include "broker.bootstrap" . | quote }}}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {cpu: 500m, memory: 128Mi}
          volumeMounts: {{- include "broker.clientMounts" . | nindent 12 }}
      volumes: {{- include "broker.clientVolumes" . | nindent 8 }}
{{- end }}
