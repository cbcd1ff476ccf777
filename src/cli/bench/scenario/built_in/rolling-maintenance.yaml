# Each broker in turn hands its leaderships over, and takes them back.
name: rolling-maintenance
# Allow 15 s for each broker.
duration: 90s
warm-up: 3s
objectives: [ack.max<15s]
loads:
  orders:
    rate: 5k
    keys: random:100000
    partitions: 24
    replication-factor: 3
    settings: {min.insync.replicas: 2}
    producers: 4
    consumers: 4
events:
  - at: 10s
    maintenance: each
    for: 5s
    recover-within: 20s
