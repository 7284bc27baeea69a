{{- $name := include "broker.name" . }}
{{- $domain := include "broker.domain" . }}
{{- $controllers := int .Values.controllers }}
{{- $voters := list }}
{{- range until $controllers }}
  {{- $voters = append $voters (printf "%d@%s-%d.%s:9093" . $name . $domain) }}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ quote $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "broker.labels" . | nindent 4 }}
  annotations:
    broker/controllers: {{ quote $controllers }}
spec:
  replicas: {{ int .Values.replicas }}
  serviceName: {{ $name }}-headless
  # No pod is ready before a majority of the controllers runs.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "broker.selector" . | nindent 6 }}
  # Independent of replicas and auth.users, so that changing them restarts no pod.
  template:
    metadata:
      labels: {{ merge (include "broker.selector" . | fromYaml) (.Values.podLabels | default dict) | toJson }}
      annotations:
        checksum/scripts: {{ (.Files.Glob "scripts/*").AsConfig | sha256sum | quote }}
        {{- with (.Values.serviceAccount).annotations }}
        # Identity webhooks read them only when a pod is created.
        checksum/service-account: {{ toJson . | sha256sum | quote }}
        {{- end }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "broker.pod" . | nindent 6 }}
      {{- with include "broker.serviceAccount" . }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      terminationGracePeriodSeconds: {{ add .Values.shutdownWaitSeconds 90 }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{ toJson . }}
      {{- end }}
      affinity:
        {{- if .Values.affinity }}
        {{- toYaml .Values.affinity | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "broker.selector" . | nindent 20 }}
        {{- end }}
      containers:
        - name: broker
          {{- include "broker.container" . | nindent 10 }}
          command: [bash, /etc/broker/scripts/start.sh]
          {{- with .Values.config }}
          args:
            {{- range $key, $value := . }}
            {{- /* toJson prints large numbers without an exponent. */}}
            - {{ printf "--set=%s=%s" $key (ternary $value (toJson $value) (kindIs "string" $value)) | include "broker.literal" }}
            {{- end }}
          {{- end }}
          env:
            {{- include "broker.clientEnv" . | nindent 12 }}
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: POD_FQDN, value: "$(POD_NAME).{{ $domain }}"}
            - {name: BOOTSTRAP_SERVERS, value: "$(POD_FQDN):9092"}
            - {name: CONTROLLERS, value: {{ quote $controllers }}}
            - {name: BROKER_CONTROLLER_QUORUM_VOTERS, value: {{ join "," $voters | quote }}}
            - {name: BROKER_DATA_DIR, value: /var/lib/broker}
            - {name: BROKER_CLUSTER_SECRET_FILE, value: /etc/broker/cluster/cluster-secret}
            - {name: BROKER_ADMIN_TOKEN_FILE, value: /etc/broker/cluster/admin-token}
            - {name: BROKER_CLUSTER_TLS, value: required}
            - {name: BROKER_ZOOKEEPER_LISTEN, value: "off"}
            - {name: BROKER_DEFAULT_REPLICATION_FACTOR, value: {{ min $controllers 3 | quote }}}
            - {name: BROKER_MIN_INSYNC_REPLICAS, value: {{ min $controllers 2 | quote }}}
            {{- if .Values.auth.enabled }}
            - {name: BROKER_SUPER_USERS, value: "User:admin"}
            {{- end }}
            {{- if .Values.tls.existingSecret }}
            - {name: BROKER_SSL_KEYSTORE_LOCATION, value: /etc/broker/tls/tls.crt}
            - {name: BROKER_SSL_KEY_LOCATION, value: /etc/broker/tls/tls.key}
            {{- end }}
            {{- with .Values.external }}
            {{- if .enabled }}
            - {name: EXTERNAL_TYPE, value: {{ .type }}}
            - {name: EXTERNAL_PORT, value: {{ ternary .firstNodePort .port (eq .type "NodePort") | quote }}}
            {{- if .host }}
            - {name: EXTERNAL_HOST, value: {{ quote .host }}}
            {{- else }}
            - {name: EXTERNAL_HOST, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
            {{- end }}
            {{- end }}
            {{- end }}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: cluster, containerPort: 9093}
            - {name: admin, containerPort: 9644}
            {{- if .Values.external.enabled }}
            - {name: external, containerPort: 9094}
            {{- end }}
          # Only readiness depends on other nodes: a restart does not help a node that waits for a quorum.
          startupProbe:
            httpGet: {path: /health/live, port: admin}
            periodSeconds: 2
            timeoutSeconds: 6
            failureThreshold: {{ div .Values.startupTimeoutSeconds 2 }}
          livenessProbe:
            httpGet: {path: /health/live, port: admin}
            periodSeconds: 10
            timeoutSeconds: 6
            failureThreshold: 6
            # Do not wait for a healthy cluster when this node is the one that hangs.
            terminationGracePeriodSeconds: 10
          readinessProbe:
            httpGet: {path: /health/ready, port: admin}
            periodSeconds: 5
            timeoutSeconds: 5
          {{- with int .Values.shutdownWaitSeconds }}
          # The previous pod of a rolling restart is ready before its replicas are in sync.
          lifecycle:
            preStop:
              exec:
                command: [brokerctl, cluster, --wait, {{ quote . }}]
          {{- end }}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            {{- include "broker.clientMounts" . | nindent 12 }}
            - {name: cluster, mountPath: /etc/broker/cluster, readOnly: true}
            - {name: data, mountPath: /var/lib/broker}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        {{- include "broker.clientVolumes" . | nindent 8 }}
        - name: cluster
          secret: {secretName: {{ include "broker.clusterSecret" . | quote }}, defaultMode: 0440}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .Values.storage.size }}}
