# Ten groups read each record, and rebalance once.
name: fan-out
warm-up: 3s
loads:
  events:
    rate: 10MB
    record-size: 1KiB
    partitions: 12
    producers: 4
    groups: 10
    consumers: 3
    objectives: [ack.p99<100ms]
phases:
  - name: steady
    duration: 25s
    objectives: [e2e.p99<100ms]
  - name: rebalancing
    duration: 35s
events:
  - at: 27s
    rebalance: events
    recover-within: 15s
