//! Metrics of replication on this node, and of the cluster as this node sees it.

use std::sync::Arc;

use super::Page;
use crate::observer::CoreReport;
use crate::replication::ReplicationFigures;
use crate::shard::ClusterReport;

/// A metric's name, its help text, and the function that reads its value.
type Figure<T> = (&'static str, &'static str, fn(&T) -> u64);

#[rustfmt::skip]
const REPLICATION: [Figure<ReplicationFigures>; 17] = [
    ("follower_partitions", "Partitions that this broker follows.",
        |it| it.followers),
    ("under_replicated_partitions", "Partitions led here with a replica out of sync.",
        |it| it.under_replicated),
    ("under_min_in_sync_partitions", "Partitions led here that refuse acks=all.",
        |it| it.under_min_in_sync),
    ("at_min_in_sync_partitions", "Partitions led here with exactly min.insync.replicas in sync.",
        |it| it.at_min_in_sync),
    ("reassigning_partitions", "Partitions led here that are being moved.",
        |it| it.reassigning),
    ("disk_quorum_partitions", "Partitions led here that commit by a majority of their disks.",
        |it| it.with_disk_quorum),
    ("in_sync_shrinks_total", "Times that a follower left the in-sync replicas.",
        |it| it.in_sync_shrinks),
    ("in_sync_expansions_total", "Times that a follower joined the in-sync replicas.",
        |it| it.in_sync_expansions),
    ("in_sync_failures_total", "Changes of in-sync replicas that failed.",
        |it| it.in_sync_failures),
    ("replication_received_bytes_total", "Bytes fetched from leaders.",
        |it| it.bytes_in),
    ("replication_sent_bytes_total", "Bytes sent to followers.",
        |it| it.bytes_out),
    ("replication_connections", "Connections on which this broker fetches from leaders.",
        |it| it.connections),
    ("replication_extra_connections", "Those that relieve a saturated connection.",
        |it| it.extra_connections),
    ("truncations_total", "Times that a follower cut its log to match its leader.",
        |it| it.truncations),
    ("scrubbed_bytes_total", "Bytes of segments that were checked for damage.",
        |it| it.scrubbed_bytes),
    ("segment_repairs_total", "Damaged places that were repaired from another replica.",
        |it| it.repairs),
    ("segment_damage", "Damaged places that are not repaired.",
        |it| it.damaged_places),
];

#[rustfmt::skip]
const CLUSTER: [Figure<ClusterReport>; 8] = [
    ("cluster_brokers", "Brokers that serve.",
        |it| it.brokers as u64),
    ("cluster_fenced_brokers", "Brokers that are registered and do not serve.",
        |it| it.fenced_brokers as u64),
    ("cluster_offline_partitions", "Partitions without a leader.",
        |it| it.offline_partitions as u64),
    ("cluster_displaced_leaders", "Partitions that their preferred replica does not lead.",
        |it| it.displaced_leaders as u64),
    ("quorum_has_leader", "1 if this node knows a leader of the quorum.",
        |it| it.controller.is_some().into()),
    ("quorum_epoch", "Epoch of the quorum; it rises with each election.",
        |it| it.epoch.unsigned_abs().into()),
    ("quorum_voters", "Voters of the quorum.",
        |it| it.voters as u64),
    ("quorum_high_watermark", "End of the committed metadata on this node.",
        |it| it.high_watermark.get().unsigned_abs()),
];

pub(super) fn write(page: &mut Page, reports: &[Arc<CoreReport>]) {
    let shards = || reports.iter().map(|report| &report.shard.replication);
    for (name, help, value) in REPLICATION {
        page.single(&format!("millstream_{name}"), help, shards().map(value).sum::<u64>());
    }
    let lag = shards().map(|figures| figures.follower_lag_max).max().unwrap_or(0);
    let help = "Offsets by which the slowest follower here is behind its leader.";
    page.single("millstream_follower_lag_records_max", help, lag);
    let first = reports.first().map(|report| &report.shard);
    let cluster = first.and_then(|shard| shard.cluster.as_ref());
    for (name, help, value) in CLUSTER {
        page.family(&format!("millstream_{name}"), help, cluster.map(|it| ("", value(it))));
    }
    let is_active = cluster.is_none_or(|it| it.controller == first.map(|shard| shard.node));
    let help = "1 if this node is the active controller.";
    page.single("millstream_active_controller", help, u8::from(is_active));
}
