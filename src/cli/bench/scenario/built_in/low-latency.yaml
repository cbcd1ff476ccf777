# Small records that are sent at once: at a steady rate, and in a burst.
name: low-latency
warm-up: 3s
loads:
  orders:
    rate: 2k
    arrivals: poisson
    record-size: 100..400
    keys: zipf:10000
    linger: 0
    partitions: 12
    producers: 8
    consumers: 4
phases:
  - name: ramp
    duration: 10s
    ramp-from: 0
  - name: steady
    duration: 40s
    objectives: [ack.p99<20ms, e2e.p99<25ms, e2e.p99.9<100ms]
  - name: burst
    duration: 10s
    rate: 4x
    objectives: [e2e.p99<100ms]
