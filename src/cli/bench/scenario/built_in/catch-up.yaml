# A group reads a backlog from its start, while a live load must keep its latency.
name: catch-up
warm-up: 3s
loads:
  live:
    rate: 2k
    record-size: 500
    partitions: 8
    producers: 4
    consumers: 2
  archive:
    rate: 50MB
    batch-bytes: 128KiB
    partitions: 16
    producers: 4
    consumers: 4
phases:
  # To read from the disks, make the backlog larger than the brokers' memory.
  - name: backlog
    duration: 60s
    loads:
      archive: {consumers: paused}
      live: {objectives: [e2e.p99<100ms]}
  - name: catch-up
    duration: 30s
    loads:
      live: {objectives: [e2e.p99<200ms]}
  - name: caught up
    duration: 15s
    objectives: [e2e.p99<200ms]
