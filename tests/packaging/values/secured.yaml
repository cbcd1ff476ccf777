# TLS, SASL, ACLs, racks from the machines' labels, the seccomp profile, and all objects for monitoring.
tls:
  enabled: true
  issuerRef: {name: authority, kind: ClusterIssuer}
sasl: {enabled: true, adminSecretName: administrator}
acls: {enabled: true}
rack: {enabled: true}
seccomp:
  type: Localhost
  localhostProfile: profiles/millstream.json
  installer: {enabled: true}
metrics:
  tokenSecretName: prometheus
  serviceMonitor: {enabled: true, labels: {release: monitoring}}
  prometheusRule: {enabled: true, labels: {release: monitoring}, disabled: [MillstreamClientsRejected]}
  dashboard: {enabled: true}
config:
  latency.objectives: ack.p99<60s
  wal.bytes.max: 33554432
  socket.request.max.bytes: 4194304
  offsets.topic.num.partitions: 3
