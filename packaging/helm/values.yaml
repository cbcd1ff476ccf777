# docs/install.md explains how these values work together. values.schema.json rejects unknown names.

# The name of the StatefulSet and of the bootstrap service. Default: RELEASE-millstream, or RELEASE if it has that word.
fullnameOverride: ""
clusterDomain: cluster.local

image:
  # An image built from packaging/Containerfile.
  repository: millstream
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The number of nodes. A node's id is the ordinal of its pod. Drain a node before you lower this number.
replicas: 3
# The first so many nodes are also controllers: 1, 3 or 5.
controllers: 3

# Settings of the broker, by their names in docs/configuration.md. A change rolls the pods.
# The chart's defaults: up to three replicas, min.insync.replicas=2 from three nodes on, and JSON logs.
config: {}
#  log.retention.ms: 259200000
#  auto.create.topics.enable: false

tls:
  # Encrypts all listeners and the admin port. Nodes authenticate each other by the certificate.
  enabled: false
  # A Secret with tls.crt, tls.key and ca.crt. Default: NAME-tls.
  secretName: ""
  # The common name of that certificate. It is a super user, so no client certificate may have it.
  commonName: millstream-node
  # Whether clients need a certificate of the same authority: none, requested or required.
  clientAuth: none
  # With an issuer, cert-manager creates and renews the Secret.
  issuerRef: {}
  #  name: my-authority
  #  kind: ClusterIssuer

sasl:
  # Clients log in by SCRAM, and the administrator by PLAIN. Needs tls.enabled.
  enabled: false
  adminUser: admin
  # A Secret with the administrator's password under the key "password".
  adminSecretName: ""

acls:
  # Denies everything that no ACL allows. Needs sasl.enabled, or tls.clientAuth=required.
  enabled: false
  # Super users besides the nodes and the administrator, such as User:alice.
  superUsers: []

schemaRegistry:
  # Serves the schema registry on port 8081 of the clients' service, to the peers in networkPolicy.clients.
  enabled: false

rack:
  # Sets broker.rack to the value of the label, and spreads the pods over those values.
  enabled: false
  label: topology.kubernetes.io/zone
  # node: an init container reads the label from the Kubernetes node, which takes a ClusterRole.
  # pod: the pod has the label itself. Kubernetes 1.35 and later copy the zone and the region there.
  from: node
  # The init container's image. It needs sh, curl, grep, head and cut.
  image: curlimages/curl:8.11.1

service:
  annotations: {}

# One service for each pod, for clients outside Kubernetes. They use port 9095, with the same TLS and SASL as others.
external:
  enabled: false
  # The name under which those clients reach a pod's service. {id} stands for the node's id, also in annotations.
  host: ""
  annotations: {}
  loadBalancerSourceRanges: []

networkPolicy:
  # Lets only the cluster's own pods reach the listeners for nodes.
  enabled: true
  # Peers that may reach the client listener, and the admin port. An empty list allows all.
  clients: []
  admin: []

storage:
  size: 100Gi
  # Default: the cluster's default class.
  className: ""

# A node uses as many cores as it requests, unless config.cores is set. The memory limit includes its page cache.
resources:
  requests:
    cpu: "2"
    memory: 4Gi
  limits:
    memory: 4Gi

seccomp:
  # RuntimeDefault forbids io_uring, so the broker uses epoll. Localhost, for files/seccomp.json, and Unconfined allow
  # io_uring, which is faster.
  type: RuntimeDefault
  # The profile's path below the kubelet's seccomp directory.
  localhostProfile: millstream.json
  installer:
    # A DaemonSet that copies the profile to each machine. It runs as root, with a hostPath volume.
    enabled: false
    directory: /var/lib/kubelet/seccomp

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch

# required: never two pods on one machine. preferred: if possible. none: no rule.
antiAffinity: required
nodeAffinity: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}

podDisruptionBudget:
  enabled: true
# How long a restarted pod has to stay in sync before it counts as available.
minReadySeconds: 30
# How long a start may take. After a crash it includes the replay of the write-ahead log.
startupSeconds: 600
# How long a node may take to hand over its leaderships and to write all records to their segments.
terminationGracePeriodSeconds: 120

# For secrets in settings: a value in config may refer to a variable as ${env:NAME}, or to a file as ${dir:PATH:FILE}.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

metrics:
  # A Secret with a bearer token for /metrics under the key "token". With it, SASL, ACLs or required client
  # certificates, /metrics needs a login.
  tokenSecretName: ""
  # These two need the Prometheus operator.
  serviceMonitor:
    enabled: false
    interval: 30s
    labels: {}
  prometheusRule:
    enabled: false
    labels: {}
    # Names of alerts to leave out.
    disabled: []
  # A ConfigMap for the dashboard sidecar of Grafana's chart.
  dashboard:
    enabled: false
    labels:
      grafana_dashboard: "1"

# A Job that runs `millstream bench` on this cluster. It needs Kubernetes 1.29.
bench:
  # While this is set, each install and upgrade starts a run.
  enabled: false
  # The number of pods that divide the load.
  parts: 2
  # A name that `millstream bench scenarios` lists. Without a scenario, args describe the load.
  scenario: low-latency
  # The text of a scenario, which replaces that name.
  scenarioText: ""
  # Further arguments, such as [--scale=2, --duration=600].
  args: []
  # The common start, such as "2027-01-31T12:00:00Z". Default: startDelaySeconds after helm has rendered the chart.
  startAt: ""
  startDelaySeconds: 120
  # A SCRAM user, and a Secret with its password under the key "password". Default: the administrator.
  user: ""
  passwordSecretName: ""
  # A Secret with ca.crt, and for tls.clientAuth with tls.crt and tls.key. Default: that of the nodes.
  tlsSecretName: ""
  # A CPU limit would add its pauses to the latencies.
  resources:
    requests:
      cpu: "2"
      memory: 1Gi
  # Default: if possible, machines without a broker or another part.
  affinity: {}
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  podLabels: {}
  # For files that the scenario or args name.
  extraVolumes: []
  extraVolumeMounts: []
