# Three nodes with both roles and one that is only a broker, without security.
replicas: 4
external:
  enabled: true
  host: kafka-{id}.example.test
  annotations:
    external-dns.alpha.kubernetes.io/hostname: kafka-{id}.example.test
  loadBalancerSourceRanges: [10.0.0.0/8]
resources:
  requests: {cpu: 500m}
config:
  wal.bytes.max: 16777216
  socket.request.max.bytes: 4194304
  log.retention.ms: 259200000
