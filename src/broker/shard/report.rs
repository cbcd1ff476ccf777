//! Snapshots of a shard's state, for monitoring.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Pool;
use super::{Connections, Coordinators, Delivery, Following, Tiering, Timing};
use crate::config::{BrokerSettings, TieringSettings, TopicSettings};
use crate::coordinator::group::{GroupReport, Groups};
use crate::coordinator::share::{ShareStateCensus, ShareStates};
use crate::coordinator::transaction::{TransactionCensus, Transactions};
use crate::gate::Operations;
use crate::io::FileName;
use crate::log::Removed;
use crate::metadata::{Image, Topic};
use crate::metrics::{Blame, Histogram, Metrics, SlowRequest};
use crate::mirror::MirrorReport;
use crate::node::ClusterNode;
use crate::partition::{Partition, TierExtent};
use crate::partitions::{PartitionService, ShardView};
use crate::replication::{DiskJudge, ReplicationFigures};
use crate::store::{DiskPace, Skip};
use crate::types::{
    Address, Instant, NodeId, Now, Offset, PartitionIndex, ShardId, Timestamp, TopicPartition, Uuid,
};
use crate::wal::Wal;

/// Limit on committed offsets per report. Groups beyond the limit are reported without offsets.
const OFFSETS_MAX: usize = 50_000;
/// A transaction counts as hanging once it exceeds `transaction.max.timeout.ms` by this much
/// (KIP-664).
const LATE_AFTER: Duration = Duration::from_secs(300);

/// Lifecycle stage of a shard.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Stage {
    /// Shutdown has begun.
    Stopping,
    /// Not accepting connections yet.
    Starting,
    /// Accepting connections.
    Serving,
}

/// Selects the long lists of a [`Report`].
#[derive(Clone, Debug)]
pub enum ReportScope {
    All,
    /// No groups, and only the partitions of these topics, without their `appended_bytes`.
    Topics(Arc<BTreeSet<String>>),
    /// The same with all groups.
    TopicsAndGroups(Arc<BTreeSet<String>>),
    /// No groups and no partitions. Only this scope has `mirroring`.
    Mirrors,
}

/// Snapshot of a shard's metrics and state.
#[derive(Clone, Debug)]
pub struct Report {
    pub shard: ShardId,
    pub metrics: Metrics,
    /// The slowest requests of the last minutes.
    pub slow: Vec<SlowRequest>,
    /// The number and the nanoseconds of the produce requests that took 10 ms or more.
    pub delayed: Vec<(Blame, (u64, u64))>,
    /// Open connections.
    pub connections: usize,
    /// Connections that await admission under a connection limit.
    pub unadmitted: usize,
    /// Requests that wait for a commit, for data, for other shards or for the controller.
    pub waiting_requests: usize,
    /// Appends that are not durable yet.
    pub waiting_appends: usize,
    /// Appends and connections that wait for room in the store.
    pub waiting_for_room: usize,
    /// For how long producers have been waiting for memory; zero below a second.
    pub memory_wait: Duration,
    pub memory: MemoryReport,
    /// Commits of the write-ahead log.
    pub wal_commits: u64,
    /// Bytes that those commits wrote to the device.
    pub wal_written_bytes: u64,
    /// Bytes that a restart would have to replay now.
    pub wal_live_bytes: u64,
    /// Bytes that can be logged before a checkpoint has to free some.
    pub wal_free_bytes: u64,
    pub wal_file_bytes: u64,
    pub wal_commit_time: Histogram,
    pub checkpoint_time: Histogram,
    /// Compaction and retention.
    pub cleanup: CleanupReport,
    /// The devices of the log directories.
    pub devices: Vec<DeviceReport>,
    /// Version of the assignment of partitions to shards, or `None` while partitions are moving.
    /// The reports of all shards together list each partition exactly once if their versions are
    /// equal.
    pub placement_version: Option<u64>,
    /// The number of partitions that the shard owns.
    pub partition_count: usize,
    /// Those of them that the scope selects.
    pub partitions: Vec<PartitionReport>,
    /// The groups that the shard coordinates.
    pub groups: Vec<GroupReport>,
    /// The transactional ids that the shard coordinates.
    pub transactions: TransactionCensus,
    /// The share partitions whose state the shard coordinates.
    pub share_states: ShareStateCensus,
    pub shares: ShareReport,
    pub unstable: Vec<UnstablePartition>,
    /// The unfenced brokers, each with the advertised address of its first listener.
    pub brokers: Vec<(NodeId, String)>,
    pub node: NodeId,
    pub cluster_id: String,
    pub replication: ReplicationFigures,
    /// Only from the first shard of a cluster node.
    pub cluster: Option<ClusterReport>,
    /// `None` if tiered storage is off.
    pub tiering: Option<TieringReport>,
    pub has_mirrors: bool,
    pub mirroring: Option<MirroringReport>,
}

/// A shard's figures about the mirrors, with the metadata that they belong to.
#[derive(Clone, Debug)]
pub struct MirroringReport {
    pub mirrors: Vec<MirrorReport>,
    /// The topics that name a mirror. Only the first shard lists them.
    pub topics: Vec<(Arc<Topic>, Arc<TopicSettings>)>,
    pub settings: Arc<BrokerSettings>,
    pub image: Arc<Image>,
    /// All shards have applied the metadata log up to this offset.
    pub applied: Offset,
}

/// How far the bucket is behind a shard.
#[derive(Clone, Debug)]
pub struct TieringReport {
    pub settings: Arc<TieringSettings>,
    /// The longest wait of a record for its upload, and the record's partition.
    pub upload_lag: Option<(Duration, NamedPartition)>,
    /// The time since the last complete backup, or before that, since the first attempt. `None` if
    /// the shard has nothing to back up.
    pub backup_age: Option<Duration>,
    /// A disagreement with the bucket that needs an operator, with its remedy.
    pub obstacle: Option<String>,
}

/// The cluster as this node sees it.
#[derive(Clone, Debug, Default)]
pub struct ClusterReport {
    /// The leader of the quorum.
    pub controller: Option<NodeId>,
    pub epoch: i32,
    pub voters: usize,
    /// The metadata log's high watermark, as known to this node.
    pub high_watermark: Offset,
    pub brokers: usize,
    pub fenced_brokers: usize,
    pub offline_partitions: usize,
    /// Partitions whose leader is not the preferred replica.
    pub displaced_leaders: usize,
    /// The inter-broker address of this node.
    pub own_address: Option<Address>,
    /// The reason why this node is out of sync, which makes stopping another node unsafe. `None` if
    /// it is in sync.
    pub out_of_sync: Option<String>,
}

pub type NamedPartition = (Arc<Topic>, PartitionIndex);

/// The delivery to share groups on one shard.
#[derive(Clone, Debug)]
pub struct ShareReport {
    /// Only the first shard has sessions.
    pub sessions: usize,
    pub partitions: Vec<SharePartitionReport>,
}

/// A share partition that is loaded at its leader.
#[derive(Clone, Debug)]
pub struct SharePartitionReport {
    pub group: Arc<str>,
    pub name: NamedPartition,
    /// The first offset whose delivery has not ended.
    pub start_offset: Offset,
    /// Records that members hold.
    pub in_flight: u64,
    /// Acquisitions with a delivery count above 1 since the share partition was loaded.
    pub redelivered: u64,
}

/// A partition whose last stable offset is below its high watermark.
#[derive(Clone, Debug)]
pub struct UnstablePartition {
    pub name: NamedPartition,
    /// The high watermark minus the last stable offset.
    pub lag: i64,
    /// The time since the first report with this last stable offset.
    pub stalled: Duration,
    /// Set if the transaction is open well beyond the maximum timeout.
    pub is_late: bool,
}

/// Status of compaction and retention.
#[derive(Clone, Debug)]
pub struct CleanupReport {
    /// The partition that is being compacted.
    pub compacting: Option<NamedPartition>,
    /// Partitions whose compaction is skipped, with the reason, ordered by id.
    pub not_compacted: Vec<(NamedPartition, Skip)>,
    /// Durations of completed compactions.
    pub compaction_time: Histogram,
    /// When the last compaction completed.
    pub last_compaction: Option<Timestamp>,
    /// When the last retention pass began.
    pub last_retention: Option<Timestamp>,
}

/// The device of a log directory, as a shard sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeviceReport {
    pub directory_id: Uuid,
    /// The path of the log directory.
    pub log_directory: FileName,
    /// Free space on the device, if measured.
    pub free_bytes: Option<u64>,
    /// Appends are rejected because the device is full.
    pub is_full: bool,
    /// The replicas give way because the device is slow or hung.
    pub is_slow: bool,
    /// The device keeps pausing, and disk quorums hide that from clients. Only the first shard knows.
    pub is_pausing: bool,
    /// The directory is missing or has failed.
    pub is_offline: bool,
    pub pace: Option<DiskPace>,
}

/// The memory of a shard, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemoryReport {
    /// Incomplete requests, unsent responses, and queued messages to other cores.
    pub requests: usize,
    /// Memory of this shard that other cores and threads hold.
    pub lent: usize,
    /// The partitions' newest records, which are kept in memory.
    pub tails: usize,
    /// The part of `tails` that only unsent responses keep.
    pub held: usize,
    /// The shard's share of the broker's limit for `tails`.
    pub tails_max: usize,
    pub pool_limits: [usize; Pool::ALL.len()],
}

#[derive(Clone, Debug)]
pub struct PartitionReport {
    pub topic: Arc<Topic>,
    pub partition: PartitionIndex,
    pub is_leader: bool,
    /// The first offset that can be read.
    pub log_start_offset: Offset,
    pub high_watermark: Offset,
    /// Total size of the segments.
    pub size_bytes: u64,
    pub segments: usize,
    /// Bytes appended since startup while this node was the leader.
    pub appended_bytes: u64,
    /// Data removed since startup.
    pub removed: Removed,
    /// Fraction of the log that is not compacted yet; `None` if the partition does not use
    /// compaction.
    pub dirty_ratio: Option<f64>,
    /// `None` unless the partition is tiered and led here.
    pub tier: Option<TierReport>,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct TierReport {
    pub uploaded_bytes: u64,
    /// How long the oldest record that is not uploaded has waited under this leader.
    pub upload_lag: core::time::Duration,
}

/// Values saved from earlier reports, used to compute changes between reports.
#[derive(Debug, Default)]
pub(super) struct ReportHistory {
    /// For each partition whose last stable offset lags its high watermark: when a report first saw
    /// that offset.
    unstable_since: BTreeMap<(TopicPartition, Offset), Instant>,
    /// The total bytes appended to each partition, and how many of them were appended while this
    /// node was the leader.
    led_bytes: BTreeMap<TopicPartition, (u64, u64)>,
}

/// One partition's entries of a [`ReportHistory`], which move with it to another shard.
#[derive(Debug)]
pub(super) struct PartitionHistory {
    unstable_since: Option<((TopicPartition, Offset), Instant)>,
    led_bytes: Option<(u64, u64)>,
}

impl ReportHistory {
    pub(super) fn remove(&mut self, id: TopicPartition) -> PartitionHistory {
        PartitionHistory {
            unstable_since: self.unstable_since.extract_if(.., |key, _| key.0 == id).next(),
            led_bytes: self.led_bytes.remove(&id),
        }
    }

    pub(super) fn insert(&mut self, id: TopicPartition, history: PartitionHistory) {
        self.unstable_since.extend(history.unstable_since);
        self.led_bytes.extend(history.led_bytes.map(|it| (id, it)));
    }
}

/// The state that a [`Report`] is built from.
pub(super) struct Reporter<'a> {
    pub(super) pool_limits: [usize; Pool::ALL.len()],
    pub(super) memory_wait: Duration,
    pub(super) scope: &'a ReportScope,
    pub(super) history: &'a mut ReportHistory,
    pub(super) view: &'a ShardView,
    pub(super) service: &'a PartitionService,
    pub(super) connections: &'a Connections,
    pub(super) operations: &'a Operations,
    pub(super) coordinators: &'a Coordinators,
    pub(super) delivery: &'a Delivery,
    pub(super) following: &'a Following,
    pub(super) node: Option<&'a ClusterNode>,
    pub(super) metrics: &'a Metrics,
    pub(super) timing: &'a Timing,
    pub(super) tiering: &'a Tiering,
    pub(super) judge: &'a DiskJudge,
}

impl Reporter<'_> {
    pub(super) fn report(&mut self, now: Now, lent: usize) -> Report {
        let unstable = self.unstable_partitions(now);
        let (partitions, groups) = self.long_lists(now);
        let store = self.service.store();
        let total = |of: fn(&Wal) -> u64| store.wals().map(of).sum();
        let (waiting_appends, queued) = store.waiting_appends();
        Report {
            shard: self.view.shard,
            metrics: self.metrics.clone(),
            slow: self.timing.slow.all(),
            delayed: self.timing.delayed.clone().into_iter().collect(),
            connections: self.connections.len(),
            unadmitted: self.connections.unadmitted,
            waiting_requests: self.operations.len(),
            waiting_appends,
            waiting_for_room: queued + self.connections.without_room.len(),
            memory_wait: self.memory_wait,
            memory: MemoryReport {
                requests: self.connections.permits.bytes_used(),
                lent,
                tails: store.tail_bytes(),
                held: store.held_bytes(),
                tails_max: store.tail_share_bytes(),
                pool_limits: self.pool_limits,
            },
            wal_commits: total(|wal| wal.written().0),
            wal_written_bytes: total(|wal| wal.written().1),
            wal_live_bytes: total(Wal::live_bytes),
            wal_free_bytes: total(Wal::free_bytes),
            wal_file_bytes: total(Wal::total_bytes),
            wal_commit_time: store.figures().commit_time.clone(),
            checkpoint_time: store.figures().checkpoint_time.clone(),
            cleanup: self.cleanup_report(),
            devices: self.device_reports(now.instant),
            placement_version: self.view.placement.version(),
            partition_count: match self.scope {
                ReportScope::All => partitions.len(),
                _ => store.partitions().count(),
            },
            partitions,
            groups,
            transactions: self.transaction_census(),
            share_states: self.share_state_census(),
            shares: self.delivery.report(&self.view.image),
            unstable,
            node: self.view.settings.node_id,
            cluster_id: self.view.image.cluster_id.to_string(),
            replication: self.following.figures(&self.view.image, self.service),
            cluster: self.cluster_report(now),
            brokers: self.broker_addresses(),
            tiering: self.tiering_report(now.instant),
            has_mirrors: !self.view.settings.mirrors.is_empty(),
            mirroring: matches!(self.scope, ReportScope::Mirrors).then(|| self.mirroring(now)),
        }
    }

    fn long_lists(&mut self, now: Now) -> (Vec<PartitionReport>, Vec<GroupReport>) {
        match self.scope {
            ReportScope::All => (self.partition_reports(now), self.group_reports()),
            ReportScope::Topics(names) => (self.partitions_of(now, names), Vec::new()),
            ReportScope::TopicsAndGroups(names) => {
                (self.partitions_of(now, names), self.group_reports())
            }
            ReportScope::Mirrors => (Vec::new(), Vec::new()),
        }
    }

    fn mirroring(&self, now: Now) -> MirroringReport {
        let (view, mirroring) = (self.view, self.following.mirroring.as_ref());
        let topics = view.image.topics().take_while(|_| view.shard == ShardId::FIRST);
        let topics = topics.filter_map(|it| view.topics.by_id(it.id));
        let topics = topics.filter(|it| it.settings.mirror.is_some());
        MirroringReport {
            mirrors: mirroring.map(|it| it.reports(now, view, self.service)).unwrap_or_default(),
            topics: topics.map(|it| (Arc::clone(&it.topic), Arc::clone(&it.settings))).collect(),
            settings: Arc::clone(&view.settings),
            image: Arc::clone(&view.image),
            applied: view.cluster.applied,
        }
    }

    fn tiering_report(&self, now: Instant) -> Option<TieringReport> {
        let settings = self.view.settings.tiering.clone()?;
        let partitions = self.service.store().partitions();
        let oldest = partitions.filter_map(|it| Some((it.tier.extent.waiting_since?, it.id))).min();
        let upload_lag = oldest.and_then(|(since, id)| {
            Some((now.since(since), (Arc::clone(self.view.image.topic(id.topic)?), id.partition)))
        });
        let backup_age = self.tiering.backup_clock.age(now);
        Some(TieringReport { settings, upload_lag, backup_age, obstacle: self.tiering.obstacle() })
    }

    fn device_reports(&self, now: Instant) -> Vec<DeviceReport> {
        let conditions = &self.service.leading().disks.conditions;
        let has_disk_quorum = || {
            self.view
                .image
                .topics()
                .flat_map(|it| &it.partitions)
                .any(|it| it.has_open_disk_quorum())
        };
        let devices = self.service.store().directories().map(|it| DeviceReport {
            directory_id: it.directory.id,
            log_directory: it.directory.path.clone(),
            free_bytes: it.space.map(|space| space.free_bytes),
            is_full: it.is_full,
            is_slow: conditions.of(self.view.identity.node, it.directory.id).gives_way(),
            is_pausing: self.judge.is_pausing(now, it.directory.id) && has_disk_quorum(),
            is_offline: false,
            pace: self.service.store().disk_pace(it.directory),
        });
        let brokers = self.view.image.brokers.values();
        let known = brokers.flat_map(|broker| &broker.log_directories);
        let offline = known.filter(|it| !it.is_online).map(|it| DeviceReport {
            directory_id: it.id,
            log_directory: FileName::new(&it.path),
            free_bytes: None,
            is_full: false,
            is_slow: false,
            is_pausing: false,
            is_offline: true,
            pace: None,
        });
        devices.chain(offline).collect()
    }

    fn broker_addresses(&self) -> Vec<(NodeId, String)> {
        let running = self.view.image.brokers.values().filter(|broker| !broker.is_fenced);
        let addresses = running.map(|broker| {
            let first = broker.endpoints.first();
            (broker.id, first.map_or_else(String::new, |it| format!("{}:{}", it.host, it.port)))
        });
        addresses.collect()
    }

    fn cluster_report(&self, now: Now) -> Option<ClusterReport> {
        let (node, settings) = (self.node?, &self.view.settings);
        let (quorum, image) = (&node.quorum, node.image());
        let mut report = ClusterReport {
            controller: quorum.leader().map(|(node, _)| node),
            epoch: quorum.epoch(),
            voters: quorum.voter_ids().len(),
            high_watermark: quorum.high_watermark().unwrap_or_default(),
            out_of_sync: self.out_of_sync(now),
            ..ClusterReport::default()
        };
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

    /// The reason why this node is out of sync, if any. A node without a controller counts as out
    /// of sync, because the ISRs in its metadata may be outdated.
    fn out_of_sync(&self, now: Now) -> Option<String> {
        let (quorum, image) = (&self.node?.quorum, self.node?.image());
        let (node, settings) = (self.view.settings.node_id, self.view.settings.cluster.as_ref()?);
        let has_session = self.view.cluster.session_until.is_some_and(|end| now.instant < end);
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

    fn share_state_census(&self) -> ShareStateCensus {
        let all = self.coordinators.machines::<ShareStates>().map(ShareStates::census);
        all.fold(ShareStateCensus::default(), ShareStateCensus::plus)
    }

    fn transaction_census(&self) -> TransactionCensus {
        let mut census = TransactionCensus::default();
        for transactions in self.coordinators.machines::<Transactions>() {
            census.add(transactions.census());
        }
        census
    }

    /// Returns the partitions led here whose last stable offset is below the high watermark, each
    /// with the time for which that offset has not moved. The time comes from comparing with
    /// earlier reports, so it does not depend on client timestamps.
    fn unstable_partitions(&mut self, now: Now) -> Vec<UnstablePartition> {
        let before = std::mem::take(&mut self.history.unstable_since);
        let timeout_ms_max = self.view.settings.transactions.timeout_ms_max.unsigned_abs();
        let late = Duration::from_millis(timeout_ms_max.into()) + LATE_AFTER;
        let led = self
            .service
            .store()
            .partitions()
            .filter(|it| self.view.settings.cluster.is_none() || it.is_leader());
        let unstable = led.filter_map(|partition| {
            let (id, stable) = (partition.id, partition.last_stable().offset);
            let lag = Some(partition.high_watermark().offset.get() - stable.get());
            let lag = lag.filter(|lag| *lag > 0)?;
            let name = (Arc::clone(self.view.image.topic(id.topic)?), id.partition);
            let since = before.get(&(id, stable)).copied().unwrap_or(now.instant);
            self.history.unstable_since.insert((id, stable), since);
            let stalled = now.instant.since(since);
            // A copied transaction ends at the source, or with the switch.
            let is_late = stalled > late && !partition.settings.copy.is_copy();
            Some(UnstablePartition { name, lag, stalled, is_late })
        });
        unstable.collect()
    }

    fn cleanup_report(&self) -> CleanupReport {
        let (store, image) = (self.service.store(), &self.view.image);
        // A partition that is being deleted no longer has a name.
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
            (std::mem::take(&mut self.history.led_bytes), self.view.settings.cluster.is_none());
        // If this node leads now, count all bytes since the previous report as appended by a
        // leader.
        let mut appended_bytes = |partition: &Partition| {
            let (seen, led) = before.get(&partition.id).copied().unwrap_or_default();
            let all = partition.log.appended_bytes();
            let led = led + if partition.is_leader() { all.saturating_sub(seen) } else { 0 };
            self.history.led_bytes.insert(partition.id, (all, led));
            led
        };
        let image = &self.view.image;
        let known = self.service.store().partitions().filter_map(|partition| {
            // A partition that is being deleted no longer has a name.
            let report =
                PartitionReport::of(now, image.topic(partition.id.topic)?, partition, is_alone);
            let appended_bytes =
                if is_alone { partition.log.appended_bytes() } else { appended_bytes(partition) };
            Some(PartitionReport { appended_bytes, ..report })
        });
        known.collect()
    }

    fn partitions_of(&self, now: Now, names: &BTreeSet<String>) -> Vec<PartitionReport> {
        let (ShardView { image, settings, .. }, store) = (self.view, self.service.store());
        let reports = names.iter().filter_map(|name| image.topic_named(name)).flat_map(|topic| {
            let here = topic.states().filter_map(|(id, _)| Some(store.partition(store.slot(id)?)));
            here.map(|partition| {
                PartitionReport::of(now, topic, partition, settings.cluster.is_none())
            })
        });
        reports.collect()
    }
}

impl PartitionReport {
    fn of(now: Now, topic: &Arc<Topic>, partition: &Partition, is_alone: bool) -> Self {
        Self {
            topic: Arc::clone(topic),
            partition: partition.id.partition,
            log_start_offset: partition.log_start(),
            tier: (partition.settings.tiering.is_on() && partition.is_leader()).then(|| {
                let TierExtent { bytes, waiting_since, .. } = partition.tier.extent;
                let waited = waiting_since.map(|since| now.instant.since(since));
                TierReport { uploaded_bytes: bytes, upload_lag: waited.unwrap_or_default() }
            }),
            high_watermark: partition.high_watermark().offset,
            size_bytes: partition.log.size_bytes(),
            segments: partition.log.segments(),
            appended_bytes: 0,
            is_leader: is_alone || partition.is_leader(),
            removed: partition.log.removed(),
            dirty_ratio: partition.dirty_ratio(now.trusted),
        }
    }
}

/// Counts a node's replicas that are out of sync and must catch up. Skips replicas that a
/// reassignment is adding, which are not needed yet. Also skips partitions without a leader: they
/// cannot catch up until another node restarts, and counting them could block that restart.
fn replicas_behind(image: &Image, node: NodeId) -> usize {
    let states = image.topics().flat_map(|topic| &topic.partitions);
    let led = states.filter(|it| it.leader.get() >= 0 && it.replicas.contains(&node));
    led.filter(|it| !it.in_sync_replicas.contains(&node) && !it.adding_replicas.contains(&node))
        .count()
}
