# See docs/kubernetes.md.

image:
  # Required. Build the image with `tools/packaging/package image`, and push it to your registry.
  repository: ""
  # Empty: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# Number of brokers. A pod's ordinal is its node id.
replicas: 3
# The first 1, 3 or 5 pods are also controllers. Fixed at installation.
controllers: 3

# Broker settings, such as `num.partitions: 3`. Pass secret ones in extraEnv.
config: {}

# Fixed at installation.
storage:
  size: 20Gi
  # Empty: the default storage class.
  className: ""

# The broker runs one shard per whole core of the CPU limit, and sizes its caches from the memory limit.
resources:
  requests: {cpu: "1", memory: 2Gi}
  limits: {cpu: "1", memory: 2Gi}

# Secret with the keys cluster-secret and admin-token, each of at least 16 bytes. Empty: generated once.
existingSecret: ""

auth:
  # SASL authentication and ACLs, with the super user "admin".
  enabled: true
  # Secret with each user's password under the user's name, including admin. Empty: generated once.
  existingSecret: ""
  # Further users, such as {name: shop, acls: [{topics: [orders], operations: [write]}]}.
  users: []

tls:
  # Secret with tls.crt, tls.key and optionally ca.crt. Enables TLS on all Kafka listeners.
  existingSecret: ""

# The identity of the broker pods, with which they can access the bucket of tiered storage.
serviceAccount:
  create: false
  # Empty: the name of the StatefulSet if create is true, otherwise the namespace's default service account.
  name: ""
  # Of the created service account, such as eks.amazonaws.com/role-arn.
  annotations: {}

# A listener for clients outside Kubernetes, with one Service per pod.
external:
  enabled: false
  # NodePort or LoadBalancer.
  type: NodePort
  # Advertised host, in which {id} is the node id. Empty, with NodePort only: the IP address of the pod's node.
  host: ""
  # Port of each load balancer.
  port: 9094
  # With NodePort, pod N uses this port plus N.
  firstNodePort: 31090
  # Annotations of each Service, in whose values {id} is the node id.
  annotations: {}
  loadBalancerSourceRanges: []
  # Allow this listener without TLS or without authentication.
  allowInsecure: false

metrics:
  # Requires the Prometheus Operator.
  podMonitor:
    enabled: false
    interval: 30s
    labels: {}

# Allow one voluntary eviction at a time.
podDisruptionBudget:
  enabled: true
# How long a pod waits for a healthy cluster before it stops, so that a restarted broker can catch up. 0: no wait.
shutdownWaitSeconds: 300
# How long a starting broker may fail its liveness check.
startupTimeoutSeconds: 900

seccomp:
  # A profile that allows io_uring, relative to the kubelet's seccomp directory. Empty: RuntimeDefault.
  localhostProfile: ""
# Set the ids to null where the platform assigns them.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch

# Prefix of all object names. Empty: the release name, plus "-broker" unless it contains "broker".
fullnameOverride: ""
clusterDomain: cluster.local

# Empty: prefer a different node for each pod.
affinity: {}
topologySpreadConstraints: []
nodeSelector: {}
tolerations: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
