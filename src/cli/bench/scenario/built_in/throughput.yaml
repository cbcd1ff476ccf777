# Large batches at full speed, and the latency of a light load beside them.
name: throughput
warm-up: 3s
duration: 60s
loads:
  bulk:
    # This may write several GB per second to the brokers' disks.
    rate: max
    record-size: 1KiB
    batch-bytes: 128KiB
    partitions: 32
    producers: 8
    consumers: 8
  light:
    rate: 200
    record-size: 200
    linger: 0
    partitions: 4
    producers: 2
    consumers: 1
    objectives: [e2e.p99<1s]
