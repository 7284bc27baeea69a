{{- define "broker.name" -}}
{{ .Values.fullnameOverride | default (ternary .Release.Name (print .Release.Name "-broker") (contains "broker" .Release.Name)) }}
{{- end }}

{{/* The DNS domain of the pods. */}}
{{- define "broker.domain" -}}
{{ include "broker.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "broker.bootstrap" -}}
{{ include "broker.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:9092
{{- end }}

{{- define "broker.clusterSecret" -}}
{{ .Values.existingSecret | default (print (include "broker.name" .) "-cluster") }}
{{- end }}

{{- define "broker.usersSecret" -}}
{{ .Values.auth.existingSecret | default (print (include "broker.name" .) "-users") }}
{{- end }}

{{/* Empty for the namespace's default. The values of an older chart, which `--reuse-values` keeps, lack serviceAccount. */}}
{{- define "broker.serviceAccount" -}}
{{- with .Values.serviceAccount }}{{ .name | default (ternary (include "broker.name" $) "" (.create | default false)) }}{{ end }}
{{- end }}

{{- define "broker.protocol" -}}
{{ if .Values.auth.enabled }}SASL_{{ end }}{{ if .Values.tls.existingSecret }}SSL{{ else }}PLAINTEXT{{ end }}
{{- end }}

{{- define "broker.selector" -}}
app.kubernetes.io/name: broker
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{- define "broker.labels" -}}
{{ include "broker.selector" . }}
app.kubernetes.io/managed-by: {{ quote .Release.Service }}
helm.sh/chart: {{ print .Chart.Name "-" .Chart.Version | replace "+" "_" | quote }}
{{- end }}

{{/* A container argument that the kubelet does not expand. */}}
{{- define "broker.literal" -}}
{{ replace "$" "$$" . | quote }}
{{- end }}

{{- define "broker.shellQuote" -}}
'{{ replace "'" "'\\''" . }}'
{{- end }}

{{/* Pod fields common to the brokers and the users job. */}}
{{- define "broker.pod" -}}
{{- $seccomp := dict "type" "RuntimeDefault" }}
{{- with .Values.seccomp.localhostProfile }}
{{- $seccomp = dict "type" "Localhost" "localhostProfile" . }}
{{- end -}}
# The broker would read the variables of a Service named kafka-* or broker-* as settings.
enableServiceLinks: false
automountServiceAccountToken: false
securityContext: {{ merge (dict "seccompProfile" $seccomp) (.Values.podSecurityContext | default dict) | toJson }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $field, $value := pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $field }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{- define "broker.container" -}}
image: {{ print .Values.image.repository ":" (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The variables, mounts and volumes that scripts/client.sh needs. */}}
{{- define "broker.clientEnv" -}}
- {name: SECURITY_PROTOCOL, value: {{ include "broker.protocol" . }}}
- {name: BROKERCTL_COMMAND_CONFIG, value: /tmp/admin.properties}
{{- end }}

{{- define "broker.clientMounts" -}}
- {name: tmp, mountPath: /tmp}
- {name: scripts, mountPath: /etc/broker/scripts, readOnly: true}
{{- if .Values.auth.enabled }}
- {name: users, mountPath: /etc/broker/users, readOnly: true}
{{- end }}
{{- if .Values.tls.existingSecret }}
- {name: tls, mountPath: /etc/broker/tls, readOnly: true}
{{- end }}
{{- end }}

{{- define "broker.clientVolumes" -}}
- name: tmp
  emptyDir: {medium: Memory, sizeLimit: 16Mi}
- name: scripts
  configMap: {name: {{ include "broker.name" . }}-scripts}
{{- if .Values.auth.enabled }}
- name: users
  secret: {secretName: {{ include "broker.usersSecret" . | quote }}, defaultMode: 0440}
{{- end }}
{{- with .Values.tls.existingSecret }}
- name: tls
  secret: {secretName: {{ quote . }}, defaultMode: 0440}
{{- end }}
{{- end }}
