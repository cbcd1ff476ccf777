# One node with client certificates and the rack from the pod's label. It also sets the values that only pass through.
fullnameOverride: kafka
clusterDomain: example.internal
image: {tag: "1", pullSecrets: [{name: pull}]}
replicas: 1
controllers: 1
tls: {enabled: true, secretName: certificate, clientAuth: required}
acls: {enabled: true, superUsers: ["User:alice"]}
rack: {enabled: true, from: pod}
seccomp: {type: Localhost, installer: {enabled: true}}
service: {annotations: {team: data}}
storage: {size: 1Ti, className: fast}
networkPolicy:
  clients: [{podSelector: {}}]
  admin: [{namespaceSelector: {matchLabels: {team: monitoring}}}]
antiAffinity: preferred
nodeAffinity:
  requiredDuringSchedulingIgnoredDuringExecution:
    nodeSelectorTerms: [{matchExpressions: [{key: disk, operator: Exists}]}]
nodeSelector: {pool: brokers}
tolerations: [{key: brokers, operator: Exists}]
priorityClassName: high
podAnnotations: {team: data}
podLabels: {team: data}
extraEnv: [{name: PARTITIONS, value: "1"}]
extraVolumes: [{name: audit, emptyDir: {}}]
extraVolumeMounts: [{name: audit, mountPath: /var/audit}]
config:
  wal.bytes.max: 33554432
  socket.request.max.bytes: 4194304
  offsets.topic.num.partitions: ${env:PARTITIONS}
  audit.log.file: /var/audit/audit.log
  log.cleaner.backoff.ms: 200
  remote.log.storage.system.enable: "true"
  remote.log.storage.url: file:///var/lib/millstream
  remote.log.manager.task.interval.ms: 200
  ssl.principal.mapping.rules: RULE:^CN=([\w-]+)$/$1/
bench:
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms: [{matchExpressions: [{key: disk, operator: DoesNotExist}]}]
  nodeSelector: {pool: clients}
  tolerations: [{key: clients, operator: Exists}]
  podAnnotations: {team: data}
  podLabels: {team: data}
  extraVolumes: [{name: payloads, emptyDir: {}}]
  extraVolumeMounts: [{name: payloads, mountPath: /var/payloads}]
