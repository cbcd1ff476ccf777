# Prometheus alerts for Millstream. Give each cluster a job of its own, with a name that begins with "millstream".
# critical: clients fail now. warning: they will, unless an operator acts. info: a client needs attention.
groups:
  - name: millstream
    rules:
      - alert: MillstreamNotScraped
        expr: absent(up{job=~"millstream.*"})
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Prometheus has no Millstream target
          description: No other alert can fire. Check the scrape configuration and the name of the job.
      - alert: MillstreamDown
        expr: up{job=~"millstream.*"} == 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: Check that the node runs, and that Prometheus can reach its admin port and log in.
      - alert: MillstreamBrokerFenced
        expr: max by (job) (millstream_cluster_fenced_brokers{job=~"millstream.*"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has brokers that do not serve"
          description: "`millstream cluster status` names them. Start them, or run `millstream cluster unregister`."
      - alert: MillstreamNoController
        expr: sum by (job) (millstream_active_controller{job=~"millstream.*"}) != 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} does not have exactly one active controller"
          description: Without a controller, failed leaders are not replaced. Start a majority of the controllers.
      - alert: MillstreamFrequentElections
        expr: max by (job) (delta(millstream_quorum_epoch{job=~"millstream.*"}[15m])) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The controller of {{ $labels.job }} changes often"
          description: Check the network between the controllers, and their disks.
      - alert: MillstreamPartitionsOffline
        expr: max by (job) (millstream_cluster_offline_partitions{job=~"millstream.*"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has partitions without a leader"
          description: "`millstream cluster status` lists them. Start a node that has their replicas."
      - alert: MillstreamBelowMinInSync
        expr: sum by (job) (millstream_under_min_in_sync_partitions{job=~"millstream.*"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} refuses records with acks=all"
          description: Partitions have fewer in-sync replicas than min.insync.replicas. Run `millstream cluster status`.
      - alert: MillstreamUnderReplicated
        expr: sum by (job) (millstream_under_replicated_partitions{job=~"millstream.*"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has replicas that are not in sync"
          description: Do not restart further nodes. `millstream cluster status` lists the replicas.
      - alert: MillstreamDiskFull
        expr: millstream_device_full{job=~"millstream.*"} == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.log_directory }} on {{ $labels.instance }} is full"
          description: Produce requests are refused. Enlarge the disk, shorten the retention, or move partitions.
      - alert: MillstreamDiskFillsUp
        expr: predict_linear(millstream_device_free_bytes{job=~"millstream.*"}[6h], 86400) < 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.log_directory }} on {{ $labels.instance }} will be full within a day"
          description: Enlarge the disk, shorten the retention, or move partitions.
      - alert: MillstreamLogDirectoryOffline
        expr: millstream_log_directory_offline{job=~"millstream.*"} == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.log_directory }} on {{ $labels.instance }} is missing or has failed"
          description: The node does not serve the replicas in this directory. Mount or replace the disk.
      - alert: MillstreamDamagedSegment
        expr: increase(millstream_read_failures_total{job=~"millstream.*"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot read a segment"
          description: The node's log names the file. Check the disk.
      - alert: MillstreamDamageNotRepaired
        expr: millstream_segment_damage{job=~"millstream.*"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has damaged segments that are not repaired"
          description: A repair needs another replica with the same records. The node's log names the files.
      - alert: MillstreamSlowCommits
        expr: histogram_quantile(0.99, rate(millstream_wal_commit_seconds_bucket{job=~"millstream.*"}[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "More than 1 % of the commits on {{ $labels.instance }} take over 100 ms"
          description: Producers wait for this disk. `millstream slowlog` shows the slowest requests.
      - alert: MillstreamCompactionSkipped
        expr: millstream_compaction_skipped{job=~"millstream.*"} == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.topic }}-{{ $labels.partition }} is not compacted: {{ $labels.reason }}"
          description: The partition keeps growing. The node's log has the cause.
      - alert: MillstreamFileDescriptors
        expr: process_open_fds{job=~"millstream.*"} / process_max_fds{job=~"millstream.*"} > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses over 50 % of its file descriptors"
          description: Clients may take a little more than half. Raise `ulimit -n`, or find the clients that leak connections.
      - alert: MillstreamCertificateExpires
        expr: millstream_certificate_expiry_timestamp_seconds{job=~"millstream.*"} - time() < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.listener }} on {{ $labels.instance }} expires within 14 days"
          description: Renew it. If it has been renewed, check the node's log, or restart the node.
      - alert: MillstreamRenewalFailed
        expr: increase(millstream_security_renewals_failed_total{job=~"millstream.*"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load a changed key store or security setting"
          description: The node keeps the previous one, but its next start may fail. Its log has the cause.
      - alert: MillstreamHangingTransaction
        expr: millstream_partitions_with_late_transactions{job=~"millstream.*"} > 0
        labels: {severity: critical}
        annotations:
          summary: "A transaction on {{ $labels.instance }} blocks read_committed consumers"
          description: Find and abort it with `millstream transactions`.
      - alert: MillstreamObjectiveBurns
        expr: millstream_objective_burn_rate{job=~"millstream.*"} > 2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} misses {{ $labels.objective }} more than twice as often as allowed"
          description: "`millstream slo` names the topic, the cause and the remedy."
      - alert: MillstreamUploadsBehind
        expr: millstream_topic_upload_lag_seconds{job=~"millstream.*"} > 7200
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has records of {{ $labels.topic }} that have waited 2 hours for their upload"
          description: Local segments stay until they are uploaded. The node's log names the cause.
      - alert: MillstreamMirrorBehind
        expr: max by (job, mirror) (millstream_mirror_lag_seconds{job=~"millstream.*"}) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A failover of mirror {{ $labels.mirror }} would lose over a minute of records"
          description: The source is silent, or the mirror is paused or too slow. Run `millstream mirror status`.
      - alert: MillstreamMirrorStopped
        expr: sum by (job, mirror) (millstream_mirror_stopped_partitions{job=~"millstream.*"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} has stopped copying partitions"
          description: "`millstream mirror status` names the partitions, the cause and the remedy."
      - alert: MillstreamMirrorOffsetsOld
        expr: max by (job, mirror) (millstream_mirror_offsets_age_seconds{job=~"millstream.*"}) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} does not copy group offsets"
          description: After a failover, consumers would repeat records. Run `millstream mirror status`.
      - alert: MillstreamMirrorFailing
        expr: max by (job, mirror) (millstream_mirror_problems{job=~"millstream.*"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Requests of mirror {{ $labels.mirror }} keep failing"
          description: New topics, settings or ACLs may be missing. `millstream mirror status` has the errors.
      - alert: MillstreamGroupBehind
        expr: max by (job, group, topic) (millstream_group_lag_seconds{job=~"millstream.*"}) > 300
        for: 10m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.group }} is over 5 minutes behind in {{ $labels.topic }}"
          description: "`millstream groups describe` shows the members and their partitions."
      - alert: MillstreamGroupBeyondEnd
        expr: max by (job, group, topic) (millstream_group_beyond_end_records{job=~"millstream.*"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.group }} has committed an offset beyond the end of {{ $labels.topic }}"
          description: Its consumers will apply auto.offset.reset. `millstream groups reset-offsets` sets the offsets.
      - alert: MillstreamClientsRejected
        expr: increase(millstream_clients_disconnected_total{job=~"millstream.*"}[10m]) > 0
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} has disconnected clients: {{ $labels.reason }}"
          description: The node's log has their addresses, in the lines `client disconnected`.
