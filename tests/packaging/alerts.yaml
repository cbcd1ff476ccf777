# One case for each alert of packaging/alerts.yaml. Series are in promtool's notation, with one value a minute; their
# job is "millstream", and their instance "a" unless they name one.
#   fires    raises the alert at `minute` and not before, with these `labels` and this `summary`
#   quiet    comes close, and has raised no alert at that minute
MillstreamNotScraped:
  fires: {}
  quiet: {up: 0+0x10}
  minute: 10
  labels: {}
  summary: Prometheus has no Millstream target
MillstreamDown:
  fires: {up: 1 0+0x3}
  quiet: {up: 0 0 1 0 0}
  minute: 4
  labels: &node {job: millstream, instance: a}
  summary: a does not answer
MillstreamBrokerFenced:
  fires: {millstream_cluster_fenced_brokers: 1x10, 'millstream_cluster_fenced_brokers{instance="b"}': 0+0x10}
  quiet: {millstream_cluster_fenced_brokers: 1x4 0 1x4}
  minute: 10
  labels: &cluster {job: millstream}
  summary: millstream has brokers that do not serve
MillstreamNoController:
  fires: {millstream_active_controller: 1 0 0, 'millstream_active_controller{instance="b"}': 0 0 0}
  quiet: {millstream_active_controller: 1 0 0, 'millstream_active_controller{instance="b"}': 0 0 1}
  minute: 2
  labels: *cluster
  summary: millstream does not have exactly one active controller
MillstreamFrequentElections:
  fires: {millstream_quorum_epoch: 1x19 8x5}
  quiet: {millstream_quorum_epoch: 100x19 104x5}
  minute: 25
  labels: *cluster
  summary: The controller of millstream changes often
MillstreamPartitionsOffline:
  fires: {millstream_cluster_offline_partitions: 0 1 1}
  quiet: {millstream_cluster_offline_partitions: 1 0 1}
  minute: 2
  labels: *cluster
  summary: millstream has partitions without a leader
MillstreamBelowMinInSync:
  fires: {millstream_under_min_in_sync_partitions: 0 1 1}
  quiet: {millstream_under_min_in_sync_partitions: 1 0 1}
  minute: 2
  labels: *cluster
  summary: millstream refuses records with acks=all
MillstreamUnderReplicated:
  fires: {millstream_under_replicated_partitions: 1x10}
  quiet: {millstream_under_replicated_partitions: 9x4 0 9x4}
  minute: 10
  labels: *cluster
  summary: millstream has replicas that are not in sync
MillstreamDiskFull:
  fires: {'millstream_device_full{log_directory="/data"}': 0 1}
  quiet: {'millstream_device_full{log_directory="/data"}': 1 0}
  minute: 1
  labels: &directory {job: millstream, instance: a, log_directory: /data}
  summary: /data on a is full
MillstreamDiskFillsUp:
  fires: {'millstream_device_free_bytes{log_directory="/data"}': 1400-1x31}
  quiet: {'millstream_device_free_bytes{log_directory="/data"}': 1500-1x31}
  minute: 31
  labels: *directory
  summary: /data on a will be full within a day
MillstreamLogDirectoryOffline:
  fires: {'millstream_log_directory_offline{log_directory="/data"}': 0 1}
  quiet: {'millstream_log_directory_offline{log_directory="/data"}': 1 0}
  minute: 1
  labels: *directory
  summary: /data on a is missing or has failed
MillstreamDamagedSegment:
  fires: {millstream_read_failures_total: 0+0x14 1}
  quiet: {millstream_read_failures_total: 0 1x14}
  minute: 15
  labels: *node
  summary: a cannot read a segment
MillstreamDamageNotRepaired:
  fires: {millstream_segment_damage: 1x10}
  quiet: {millstream_segment_damage: 1x9 0}
  minute: 10
  labels: *node
  summary: a has damaged segments that are not repaired
MillstreamSlowCommits:
  fires:
    'millstream_wal_commit_seconds_bucket{le="0.1"}': 0+980x11
    'millstream_wal_commit_seconds_bucket{le="1"}': 0+1000x11
    'millstream_wal_commit_seconds_bucket{le="+Inf"}': 0+1000x11
  quiet:
    'millstream_wal_commit_seconds_bucket{le="0.1"}': 0+995x11
    'millstream_wal_commit_seconds_bucket{le="1"}': 0+1000x11
    'millstream_wal_commit_seconds_bucket{le="+Inf"}': 0+1000x11
  minute: 11
  labels: *node
  summary: More than 1 % of the commits on a take over 100 ms
MillstreamCompactionSkipped:
  fires: {'millstream_compaction_skipped{topic="orders",partition="2",reason="no_room"}': 1x60}
  quiet: {'millstream_compaction_skipped{topic="orders",partition="2",reason="no_room"}': 1x58 stale}
  minute: 60
  labels: {job: millstream, instance: a, topic: orders, partition: "2", reason: no_room}
  summary: "orders-2 is not compacted: no_room"
MillstreamFileDescriptors:
  fires: {process_open_fds: 510x10, process_max_fds: 1000x10}
  quiet: {process_open_fds: 490x10, process_max_fds: 1000x10}
  minute: 10
  labels: *node
  summary: a uses over 50 % of its file descriptors
# promtool's clock starts at 0. The values are 13 and 15 days.
MillstreamCertificateExpires:
  fires: {'millstream_certificate_expiry_timestamp_seconds{listener="CLIENTS"}': 1123200x10}
  quiet: {'millstream_certificate_expiry_timestamp_seconds{listener="CLIENTS"}': 1296000x10}
  minute: 10
  labels: {job: millstream, instance: a, listener: CLIENTS}
  summary: The certificate of CLIENTS on a expires within 14 days
MillstreamRenewalFailed:
  fires: {millstream_security_renewals_failed_total: 0+0x14 1}
  quiet: {millstream_security_renewals_failed_total: 0 1x14}
  minute: 15
  labels: *node
  summary: a cannot load a changed key store or security setting
MillstreamHangingTransaction:
  fires: {millstream_partitions_with_late_transactions: 0 1}
  quiet: {millstream_partitions_with_late_transactions: 1 0}
  minute: 1
  labels: *node
  summary: A transaction on a blocks read_committed consumers
MillstreamObjectiveBurns:
  fires: {'millstream_objective_burn_rate{topic="orders",objective="ack.p99<5ms"}': 2.1x10}
  quiet: {'millstream_objective_burn_rate{topic="orders",objective="ack.p99<5ms"}': 1.9x10}
  minute: 10
  labels: {job: millstream, instance: a, topic: orders, objective: ack.p99<5ms}
  summary: a misses ack.p99<5ms more than twice as often as allowed
MillstreamUploadsBehind:
  fires: {'millstream_topic_upload_lag_seconds{topic="orders"}': 7200 7201}
  quiet: {'millstream_topic_upload_lag_seconds{topic="orders"}': 7200 7200}
  minute: 1
  labels: {job: millstream, instance: a, topic: orders}
  summary: a has records of orders that have waited 2 hours for their upload
MillstreamMirrorBehind:
  fires: {'millstream_mirror_lag_seconds{mirror="east",topic="orders"}': 61+60x5}
  quiet: {'millstream_mirror_lag_seconds{mirror="east",topic="orders"}': 61+60x3 1 1}
  minute: 5
  labels: {job: millstream, mirror: east}
  summary: A failover of mirror east would lose over a minute of records
MillstreamMirrorStopped:
  fires: {'millstream_mirror_stopped_partitions{mirror="east",topic="orders"}': 0 1}
  quiet: {'millstream_mirror_stopped_partitions{mirror="east",topic="orders"}': 1 0}
  minute: 1
  labels: {job: millstream, mirror: east}
  summary: Mirror east has stopped copying partitions
MillstreamMirrorOffsetsOld:
  fires: {'millstream_mirror_offsets_age_seconds{mirror="east"}': 301+60x5}
  quiet: {'millstream_mirror_offsets_age_seconds{mirror="east"}': 299x5}
  minute: 5
  labels: {job: millstream, mirror: east}
  summary: Mirror east does not copy group offsets
MillstreamMirrorFailing:
  fires: {'millstream_mirror_problems{mirror="east"}': 1x15}
  quiet: {'millstream_mirror_problems{mirror="east"}': 1x14 0}
  minute: 15
  labels: {job: millstream, mirror: east}
  summary: Requests of mirror east keep failing
MillstreamGroupBehind:
  fires: {'millstream_group_lag_seconds{group="billing",topic="orders"}': 301x10}
  quiet: {'millstream_group_lag_seconds{group="billing",topic="orders"}': 299x10}
  minute: 10
  labels: &group {job: millstream, group: billing, topic: orders}
  summary: billing is over 5 minutes behind in orders
MillstreamGroupBeyondEnd:
  fires: {'millstream_group_beyond_end_records{group="billing",topic="orders",partition="0"}': _ 1}
  quiet: {'millstream_group_beyond_end_records{group="billing",topic="orders",partition="0"}': 1 stale}
  minute: 1
  labels: *group
  summary: billing has committed an offset beyond the end of orders
MillstreamClientsRejected:
  fires: {'millstream_clients_disconnected_total{reason="tls"}': 0+0x14 1}
  quiet: {'millstream_clients_disconnected_total{reason="tls"}': 0 1x14}
  minute: 15
  labels: {job: millstream, instance: a, reason: tls}
  summary: "a has disconnected clients: tls"
