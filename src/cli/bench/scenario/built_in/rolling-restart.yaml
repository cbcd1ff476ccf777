# Each broker in turn is restarted over ssh. It needs --allow-commands.
name: rolling-restart
# Allow each broker the time to restart and to catch up.
duration: 3m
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
    name: restart
    node: each
    run: ssh -o BatchMode=yes -- "$BENCH_HOST" sudo systemctl restart millstream
    recover-within: 30s
