{{- /* The checks that values.schema.json cannot express. Renders nothing. */}}
{{- $name := include "broker.name" . }}
{{- if not (regexMatch "^[a-z]([a-z0-9-]{0,46}[a-z0-9])?$" $name) }}
  {{- fail (printf "name %q must be a DNS label of at most 48 characters that starts with a letter: set fullnameOverride" $name) }}
{{- end }}
{{- if not .Values.image.repository }}
  {{- fail "image.repository is required: build the image with `tools/packaging/package image` and push it to your registry" }}
{{- end }}

{{- if lt (int .Values.replicas) (int .Values.controllers) }}
  {{- fail (printf "replicas (%v) must be at least controllers (%v)" .Values.replicas .Values.controllers) }}
{{- end }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "metadata" "annotations" "broker/controllers" "" }}
  {{- if ne (int .) (int $.Values.controllers) }}
    {{- fail (printf "controllers cannot change from %v to %v: the new ones could form a second cluster" . $.Values.controllers) }}
  {{- end }}
{{- end }}

{{- $managed := list "node_id" "broker_id" "process_roles" "data_dir" "log_dir" "log_dirs" "admin" "admin_token_file"
  "listen" "listeners" "advertise" "advertised_listeners" "listener_security_protocol_map" "controller_quorum_voters"
  "cluster_listen" "cluster_advertise" "cluster_secret_file" "bootstrap_users_file" "ssl_keystore_location" "ssl_key_location" }}
{{- range $key, $value := .Values.config }}
  {{- $setting := regexReplaceAll "[.-]" $key "_" }}
  {{- if has $setting $managed }}
    {{- fail (printf "config.%s is managed by the chart and cannot be set" $key) }}
  {{- end }}
  {{- if and $.Values.auth.enabled (eq $setting "super_users") (not (has "User:admin" (toString $value | nospace | splitList ";"))) }}
    {{- fail (printf "config.%s must include User:admin, got %q" $key (toString $value)) }}
  {{- end }}
{{- end }}

{{- if and .Values.auth.users (not .Values.auth.enabled) }}
  {{- fail "auth.users requires auth.enabled" }}
{{- end }}
{{- $names := list "admin" }}
{{- range $user := .Values.auth.users }}
  {{- if has .name $names }}
    {{- fail (printf "auth.users: user %q is already defined" .name) }}
  {{- end }}
  {{- $names = append $names .name }}
  {{- range .acls }}
    {{- if not (or .topics .groups .transactionalIds .cluster) }}
      {{- fail (printf "auth.users: an ACL of %q needs topics, groups, transactionalIds or cluster" $user.name) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- with .Values.external }}
  {{- if and .enabled (not .allowInsecure) (ne (include "broker.protocol" $) "SASL_SSL") }}
    {{- fail "external.enabled requires tls.existingSecret and auth.enabled, unless external.allowInsecure is set" }}
  {{- end }}
  {{- if and .enabled (eq .type "LoadBalancer") (not (contains "{id}" .host)) }}
    {{- fail (printf "external.host must contain {id} with LoadBalancer, as in kafka-{id}.example.com, got %q" .host) }}
  {{- end }}
{{- end }}

{{- with .Values.serviceAccount }}
  {{- if and .annotations (not .create) }}
    {{- fail "serviceAccount.annotations requires serviceAccount.create: annotate an existing service account yourself" }}
  {{- end }}
{{- end }}
