//! How a shard is doing, for those who watch it.

use core::time::Duration;
use std::sync::Arc;

use super::Shard;
use crate::coordinator::group::{GroupReport, Groups};
use crate::coordinator::transaction::{TransactionCensus, Transactions};
use crate::io::FileName;
use crate::log::Removed;
use crate::metadata::{Image, Topic};
use crate::metrics::{Histogram, Metrics, SlowRequest};
use crate::partition::Partition;
use crate::replication::ReplicationFigures;
use crate::store::Skip;
use crate::types::{
    Address, NodeId, Now, Offset, PartitionIndex, ShardId, Timestamp, TopicPartition,
};

/// Committed offsets that a report has at most: groups behind them are told without theirs.
const OFFSETS_MAX: usize = 50_000;
/// Beyond `transaction.max.timeout.ms` by this much, a transaction hangs (KIP-664).
const LATE_AFTER: Duration = Duration::from_secs(300);

/// How far a shard is between its start and its end.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Stage {
    /// It has been asked to stop.
    Stopping,
    /// It accepts no connections yet.
    Starting,
    /// It accepts connections.
    Serving,
}

/// How a shard is doing.
#[derive(Clone, Debug)]
pub struct Report {
    pub shard: ShardId,
    /// What it has counted.
    pub metrics: Metrics,
    /// The slowest requests of the last minutes.
    pub slow: Vec<SlowRequest>,
    /// Open connections.
    pub connections: usize,
    /// Those that wait to be served, where connections are limited.
    pub unadmitted: usize,
    /// Requests that wait for a commit, for data, for other shards or for the controller.
    pub waiting_requests: usize,
    /// Appends that are not durable yet.
    pub waiting_appends: usize,
    /// Appends and connections that wait for room in the store.
    pub waiting_for_room: usize,
    pub memory: MemoryReport,
    /// Commits of the write-ahead log.
    pub wal_commits: u64,
    /// Bytes that they took on the device.
    pub wal_written_bytes: u64,
    /// Bytes that a start would have to replay now.
    pub wal_live_bytes: u64,
    /// Bytes that can be logged before a checkpoint has to free some.
    pub wal_free_bytes: u64,
    pub wal_file_bytes: u64,
    /// How long commits took.
    pub wal_commit_time: Histogram,
    /// How long checkpoints took.
    pub checkpoint_time: Histogram,
    /// Compaction and retention.
    pub cleanup: CleanupReport,
    /// The devices of the log directories.
    pub devices: Vec<DeviceReport>,
    /// The reports of one version name each partition once; `None` during a transfer.
    pub placement_version: Option<u64>,
    /// The partitions that it owns.
    pub partitions: Vec<PartitionReport>,
    /// The groups that it coordinates.
    pub groups: Vec<GroupReport>,
    /// The transactional ids that it coordinates.
    pub transactions: TransactionCensus,
    pub unstable: Vec<UnstablePartition>,
    /// The brokers of the cluster, and where clients of their first listener reach them.
    pub brokers: Vec<(NodeId, String)>,
    pub node: NodeId,
    pub replication: ReplicationFigures,
    /// Only from the first shard of a cluster node.
    pub cluster: Option<ClusterReport>,
}

/// The cluster as this node sees it.
#[derive(Clone, Debug, Default)]
pub struct ClusterReport {
    /// The leader of the quorum.
    pub controller: Option<NodeId>,
    pub epoch: i32,
    pub voters: usize,
    /// The end of the metadata that this node knows to be committed.
    pub high_watermark: Offset,
    pub brokers: usize,
    pub fenced_brokers: usize,
    pub offline_partitions: usize,
    /// Partitions that another replica than the preferred one leads.
    pub displaced_leaders: usize,
    /// The inter-broker address of this node.
    pub own_address: Option<Address>,
    /// Why stopping another node now could cost the cluster a copy that it needs; none if this node
    /// is in sync.
    pub out_of_sync: Option<String>,
}

pub type NamedPartition = (Arc<Topic>, PartitionIndex);

/// A partition whose last stable offset is below its high watermark.
#[derive(Clone, Debug)]
pub struct UnstablePartition {
    pub name: NamedPartition,
    /// The distance between the two offsets.
    pub lag: i64,
    /// The time since the first report with this last stable offset.
    pub stalled: Duration,
    /// The timeout should have ended the transaction long ago.
    pub is_late: bool,
}

/// What compaction and retention do.
#[derive(Clone, Debug)]
pub struct CleanupReport {
    /// The partition that is being compacted.
    pub compacting: Option<NamedPartition>,
    /// Partitions that should be compacted and are not, by their ids.
    pub not_compacted: Vec<(NamedPartition, Skip)>,
    /// How long compactions took that came to their end.
    pub compaction_time: Histogram,
    /// When the last of them ended.
    pub last_compaction: Option<Timestamp>,
    /// When retention last began to look at all partitions.
    pub last_retention: Option<Timestamp>,
}

/// The device of a log directory, as a shard sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeviceReport {
    /// The path of the log directory.
    pub log_directory: FileName,
    /// What it has left, if it was looked at.
    pub free_bytes: Option<u64>,
    /// Appends are refused because it is full.
    pub is_full: bool,
    /// It is missing or has failed.
    pub is_offline: bool,
}

/// The memory of a shard, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemoryReport {
    /// Requests that are not complete.
    pub requests: usize,
    /// What other cores and threads hold of this shard's.
    pub lent: usize,
    /// Recent data.
    pub tails: usize,
    /// The bound of that.
    pub tails_max: usize,
}

/// A partition.
#[derive(Clone, Debug)]
pub struct PartitionReport {
    pub topic: Arc<Topic>,
    pub partition: PartitionIndex,
    pub is_leader: bool,
    /// The first offset that can be read.
    pub log_start_offset: Offset,
    /// The end of what consumers see.
    pub high_watermark: Offset,
    /// The bytes of its segments.
    pub size_bytes: u64,
    pub segments: usize,
    /// Bytes appended since the process started, while this node led.
    pub appended_bytes: u64,
    /// What was removed since then.
    pub removed: Removed,
    /// The part of it that compaction has not seen; none where it is not compacted.
    pub dirty_ratio: Option<f64>,
}

impl Shard {
    /// How far the shard is.
    pub fn stage(&self) -> Stage {
        match (self.stopping, self.serving) {
            (true, _) => Stage::Stopping,
            (false, false) => Stage::Starting,
            (false, true) => Stage::Serving,
        }
    }

    /// How the shard is doing. Takes time for each of its partitions and committed offsets.
    pub fn report(&mut self, now: Now) -> Report {
        let lent = self.parts.outbound.lent_bytes();
        let unstable = self.unstable_partitions(now);
        let partitions = self.partition_reports(now);
        let store = &self.parts.store;
        let (wal_commits, wal_written_bytes) = store.wal().written();
        let (waiting_appends, queued) = store.waiting_appends();
        let devices = store.directories().map(|it| DeviceReport {
            log_directory: it.directory.path.clone(),
            free_bytes: it.space.map(|space| space.free_bytes),
            is_full: it.is_full,
            is_offline: false,
        });
        let brokers = self.parts.image.brokers.values();
        let known = brokers.flat_map(|broker| &broker.log_directories);
        let offline = known.filter(|it| !it.is_online).map(|it| DeviceReport {
            log_directory: FileName::new(&it.path),
            free_bytes: None,
            is_full: false,
            is_offline: true,
        });
        Report {
            shard: self.parts.shard,
            metrics: self.metrics.clone(),
            slow: self.timing.slow.all(),
            connections: self.connections.len(),
            unadmitted: self.connections.unadmitted,
            waiting_requests: self.operations.len(),
            waiting_appends,
            waiting_for_room: queued + self.connections.without_room.len(),
            memory: MemoryReport {
                requests: self.connections.permits.bytes_used(),
                lent,
                tails: store.tail_bytes(),
                tails_max: store.tail_bytes_max(),
            },
            wal_commits,
            wal_written_bytes,
            wal_live_bytes: store.wal().live_bytes(),
            wal_free_bytes: store.wal().free_bytes(),
            wal_file_bytes: store.wal().total_bytes(),
            wal_commit_time: store.figures().commit_time.clone(),
            checkpoint_time: store.figures().checkpoint_time.clone(),
            cleanup: self.cleanup_report(),
            devices: devices.chain(offline).collect(),
            placement_version: self.parts.placement.version(),
            partitions,
            groups: self.group_reports(),
            transactions: self.transaction_census(),
            unstable,
            node: self.parts.settings.node_id,
            replication: self.replication_figures(),
            cluster: self.cluster_report(now),
            brokers: self.broker_addresses(),
        }
    }

    fn broker_addresses(&self) -> Vec<(NodeId, String)> {
        let running = self.parts.image.brokers.values().filter(|broker| !broker.is_fenced);
        let addresses = running.map(|broker| {
            let first = broker.endpoints.first();
            (broker.id, first.map_or_else(String::new, |it| format!("{}:{}", it.host, it.port)))
        });
        addresses.collect()
    }

    fn cluster_report(&self, now: Now) -> Option<ClusterReport> {
        let (quorum, settings) = (self.quorum()?, &self.parts.settings);
        let mut report = ClusterReport {
            controller: quorum.leader().map(|(node, _)| node),
            epoch: quorum.epoch(),
            voters: quorum.voter_ids().len(),
            high_watermark: quorum.high_watermark().unwrap_or_default(),
            out_of_sync: self.out_of_sync(now),
            ..ClusterReport::default()
        };
        let Some(image) = self.cluster_image() else { return Some(report) };
        report.fenced_brokers = image.brokers.values().filter(|broker| broker.is_fenced).count();
        report.brokers = image.brokers.len() - report.fenced_brokers;
        for state in image.topics().flat_map(|topic| &topic.partitions) {
            let is_led = state.leader.get() >= 0;
            report.offline_partitions += usize::from(!is_led);
            report.displaced_leaders +=
                usize::from(is_led && state.replicas.first() != Some(&state.leader));
        }
        let name = &settings.cluster.as_ref()?.inter_broker_listener;
        let mut own = image.brokers.get(&settings.node_id).into_iter().flat_map(|it| &it.endpoints);
        report.own_address = own
            .find(|it| it.name == *name)
            .map(|it| Address { host: it.host.clone(), port: it.port });
        Some(report)
    }

    /// The image says which replicas are in sync only while a controller keeps it current.
    fn out_of_sync(&self, now: Now) -> Option<String> {
        let (quorum, image) = (self.quorum()?, self.cluster_image()?);
        let (node, settings) = (self.parts.settings.node_id, self.parts.settings.cluster.as_ref()?);
        let has_session = self.parts.cluster.session_until.is_some_and(|end| now.instant < end);
        if quorum.leader().is_none() {
            Some("there is no controller".to_owned())
        } else if settings.is_controller && quorum.voter_ids().contains(&node) && !quorum.is_voter()
        {
            Some("the voters have this node with another disk".to_owned())
        } else if settings.is_broker && !(has_session && image.is_active(node)) {
            Some("this broker is fenced, stopping, or cut off from the controller".to_owned())
        } else {
            let count = replicas_behind(image, node);
            (count > 0).then(|| format!("{count} replica(s) of this node are not in sync"))
        }
    }

    fn group_reports(&self) -> Vec<GroupReport> {
        let mut left = OFFSETS_MAX;
        let reports = self.coordinators.machines::<Groups>().flat_map(|groups| {
            let reports = groups.report(left);
            let offsets = reports.iter().flat_map(|group| &group.committed);
            left -= offsets.map(|(_, partitions)| partitions.len()).sum::<usize>();
            reports
        });
        reports.collect()
    }

    fn transaction_census(&self) -> TransactionCensus {
        let mut census = TransactionCensus::default();
        for transactions in self.coordinators.machines::<Transactions>() {
            census.add(transactions.census());
        }
        census
    }

    /// Compares with the previous report, so that appends need no clock and clients' timestamps do not
    /// count.
    fn unstable_partitions(&mut self, now: Now) -> Vec<UnstablePartition> {
        let before = std::mem::take(&mut self.unstable_since);
        let timeout_ms_max = self.parts.settings.transactions.timeout_ms_max.unsigned_abs();
        let late = Duration::from_millis(timeout_ms_max.into()) + LATE_AFTER;
        let led = self
            .parts
            .store
            .partitions()
            .filter(|it| self.parts.settings.cluster.is_none() || it.is_leader());
        let unstable = led.filter_map(|partition| {
            let (id, stable) = (partition.id, partition.last_stable().offset);
            let lag = Some(partition.high_watermark().offset.get() - stable.get());
            let lag = lag.filter(|lag| *lag > 0)?;
            let name = (Arc::clone(self.parts.image.topic(id.topic)?), id.partition);
            let since = before.get(&(id, stable)).copied().unwrap_or(now.instant);
            self.unstable_since.insert((id, stable), since);
            let stalled = now.instant.since(since);
            Some(UnstablePartition { name, lag, stalled, is_late: stalled > late })
        });
        unstable.collect()
    }

    fn cleanup_report(&self) -> CleanupReport {
        let (store, image) = (&self.parts.store, &self.parts.image);
        // One that is being deleted has no name any more.
        let named = |id: TopicPartition| Some((Arc::clone(image.topic(id.topic)?), id.partition));
        let figures = store.figures();
        CleanupReport {
            compacting: store.compacting().and_then(named),
            not_compacted: store
                .not_compacted()
                .filter_map(|(id, skip)| Some((named(id)?, skip)))
                .collect(),
            compaction_time: figures.compaction_time.clone(),
            last_compaction: figures.last_compaction,
            last_retention: figures.last_retention,
        }
    }

    fn partition_reports(&mut self, now: Now) -> Vec<PartitionReport> {
        let (before, is_alone) =
            (std::mem::take(&mut self.led_bytes), self.parts.settings.cluster.is_none());
        // The role at the time of a report counts for all bytes since the previous one.
        let mut appended_bytes = |partition: &Partition| {
            let (seen, led) = before.get(&partition.id).copied().unwrap_or_default();
            let all = partition.log.appended_bytes();
            let led = led + if partition.is_leader() { all.saturating_sub(seen) } else { 0 };
            self.led_bytes.insert(partition.id, (all, led));
            led
        };
        let image = &self.parts.image;
        let known = self.parts.store.partitions().filter_map(|partition| {
            // One that is being deleted has no name any more.
            let topic = Arc::clone(image.topic(partition.id.topic)?);
            Some(PartitionReport {
                topic,
                partition: partition.id.partition,
                log_start_offset: partition.log.start_offset(),
                high_watermark: partition.high_watermark().offset,
                size_bytes: partition.log.size_bytes(),
                segments: partition.log.segments(),
                appended_bytes: if is_alone {
                    partition.log.appended_bytes()
                } else {
                    appended_bytes(partition)
                },
                is_leader: is_alone || partition.is_leader(),
                removed: partition.log.removed(),
                dirty_ratio: partition.dirty_ratio(now.trusted),
            })
        });
        known.collect()
    }
}

/// The replicas of a node that have to catch up. A copy for a move is not needed yet. A partition without
/// a leader waits for another node, whose update or restart this node must not hold up.
fn replicas_behind(image: &Image, node: NodeId) -> usize {
    let states = image.topics().flat_map(|topic| &topic.partitions);
    let led = states.filter(|it| it.leader.get() >= 0 && it.replicas.contains(&node));
    led.filter(|it| !it.in_sync_replicas.contains(&node) && !it.adding_replicas.contains(&node))
        .count()
}
