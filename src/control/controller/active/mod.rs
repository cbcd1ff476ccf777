//! The active controller, which runs on the leader of the metadata quorum. It performs no I/O.
//!
//! Each decision produces records, which are applied immediately to the *head*: the committed
//! metadata image plus this controller's uncommitted records. The caller appends the records to the
//! metadata log, holds each response until they are committed, and drops the controller when the
//! node loses leadership.

mod balancing;
mod comparison;
mod cuts;
mod disk_quorum;
mod election;
mod error;
mod lost_replicas;
mod partitions;
mod reassignment;
mod registration;
mod replica_log;
mod sessions;
#[cfg(test)]
mod tests;

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use self::balancing::ReplicaBalancer;
pub use self::balancing::{PartitionUsage, UsageReport};
use self::comparison::LogComparison;
use self::election::ElectionSettings;
pub use self::error::{ControlError, NOT_CONTROLLER};
use self::lost_replicas::EmptyReplicas;
pub use self::partitions::{ElectionKind, InSyncProposal};
pub use self::reassignment::check_reassignment;
pub use self::replica_log::ReplicaLog;
use self::sessions::BrokerSession;
pub use self::sessions::{BrokerBeat, BrokerStanding, ProbeResult};
use super::{
    Answer, BucketSwap, Command, PRODUCER_IDS_PER_BLOCK, Policy, TokenSweep, features,
    supported_features,
};
use crate::config::{BrokerSettings, ClusterSettings};
use crate::metadata::{
    ELIGIBLE_LEADERS_VERSION, IN_SYNC_MIN_SETTING, Image, Loader, METADATA_VERSION,
    MILLSTREAM_LOG_REPORTS, MILLSTREAM_REPLICATION, MetadataRecord, RecordEncoder,
    consequence_of_level, resource_type, with_new_defaults,
};
use crate::planted::{Bug, planted};
use crate::prng::Prng;
use crate::trace::Event;
use crate::types::{
    Address, BrokerEpoch, CollectTree as _, Instant, NodeId, Now, Offset, ProducerId, Timestamp,
    Uuid,
};

/// The records of several decisions share a batch up to this size. One command's records are never
/// split across batches.
const BATCH_BYTES: usize = 1 << 20;
/// Delay between rounds of preferred leader elections while more elections are due.
const REBALANCE_PAUSE: Duration = Duration::from_millis(100);
/// For how long after the last metadata change the controller keeps writing `NoOp` records. Writing
/// them forever would use up the reserved space of a full disk.
const NO_OPS_FOR: Duration = Duration::from_secs(60);

pub struct ActiveController {
    node: NodeId,
    settings: ClusterSettings,
    /// Values from this node's configuration file, ignoring dynamic settings.
    defaults: ElectionSettings,
    head: Loader,
    prng: Prng,
    voters: Vec<NodeId>,
    own_incarnation: Option<Uuid>,
    /// The offset that the next record will get.
    next_offset: Offset,
    /// End offset of the committed records; `None` until the caller first reports a commit.
    committed: Option<Offset>,
    batches: Vec<Vec<Vec<u8>>>,
    last_batch_bytes: usize,
    events: Vec<Event>,
    /// The heartbeat sessions by broker id. Every unfenced broker has one.
    sessions: BTreeMap<NodeId, BrokerSession>,
    probes: Vec<(u64, Address)>,
    last_tick: Instant,
    /// The time of the latest tick or request of a broker.
    clock: Timestamp,
    /// The log end offset, and when the controller first saw it.
    idle_since: (Offset, Instant),
    changed_at: Instant,
    rebalance_at: Option<Instant>,
    token_sweep: TokenSweep,
    balancer: ReplicaBalancer,
    comparison: LogComparison,
    empty_replicas: EmptyReplicas,
}

/// Leaves out the queued batches, whose records may be credentials.
impl core::fmt::Debug for ActiveController {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let mut text = f.debug_struct("ActiveController");
        text.field("head", &self.head).field("sessions", &self.sessions).finish_non_exhaustive()
    }
}

impl ActiveController {
    /// Activates the controller. `loader` must have applied the whole log. `bootstrap` holds the
    /// records written by Kafka's `storage format`, if any.
    pub fn new(
        now: Now,
        loader: &Loader,
        log_end: Offset,
        bootstrap: &[Vec<u8>],
        settings: &BrokerSettings,
        prng: Prng,
    ) -> Self {
        let cluster = settings.cluster.clone().expect("only nodes of a cluster are elected");
        let of_file = settings.altered_fitting(&BTreeMap::new(), &BTreeMap::new()).topic_defaults;
        let mut controller = Self {
            node: settings.node_id,
            rebalance_at: cluster.leader_rebalance.map(|interval| now.instant.after(interval)),
            settings: cluster,
            defaults: ElectionSettings {
                in_sync_min: of_file.in_sync_replicas_min as usize,
                allows_unclean: of_file.unclean_election,
                has_witnesses: true,
            },
            head: loader.clone(),
            prng,
            voters: Vec::new(),
            own_incarnation: None,
            next_offset: log_end,
            committed: None,
            batches: Vec::new(),
            last_batch_bytes: 0,
            events: Vec::new(),
            sessions: BTreeMap::new(),
            probes: Vec::new(),
            changed_at: now.instant,
            last_tick: now.instant,
            clock: now.timestamp,
            idle_since: (log_end, now.instant),
            token_sweep: TokenSweep::default(),
            balancer: ReplicaBalancer::new(settings.balancing),
            comparison: LogComparison::default(),
            empty_replicas: EmptyReplicas::new(),
        };
        if loader.is_in_transaction() {
            controller.write(vec![RecordEncoder::abort_transaction()]);
        }
        let is_skipped = planted(Bug::ControllerSkipsBootstrap) && log_end.get() > 1;
        if controller.level() == 0 && !is_skipped {
            controller.bootstrap(bootstrap);
        }
        // The previous controller may have lost leadership between two batches of one decision.
        controller.pin_in_sync_min();
        controller.settle_partitions(None);
        controller.inherit_sessions(now.instant);
        controller.configure_balancer(settings);
        controller
    }

    /// Updates the log end and the voters. Call before each use, because the quorum appends records
    /// of its own.
    pub fn set_quorum(&mut self, log_end: Offset, voters: &[NodeId]) {
        self.next_offset = log_end.plus(self.batches.iter().map(|it| it.len() as i64).sum());
        voters.clone_into(&mut self.voters);
        let mut registered = voters.iter().filter_map(|id| self.head.image().controllers.get(id));
        self.defaults.has_witnesses =
            registered.all(|it| it.features.contains_key(MILLSTREAM_LOG_REPORTS));
    }

    /// Sets the incarnation id of the broker that runs in this process. If a different incarnation
    /// is registered under this node id, that process must have stopped, so its session is ended.
    pub fn set_own_incarnation(&mut self, incarnation: Uuid) {
        self.own_incarnation = Some(incarnation);
        if self.head().brokers.get(&self.node).is_some_and(|it| it.incarnation != incarnation) {
            self.end_session(self.node, "it has restarted");
        }
    }

    pub fn head(&self) -> &Arc<Image> {
        self.head.image()
    }

    /// Takes the record values to append, grouped into batches.
    pub fn take_batches(&mut self) -> Vec<Vec<Vec<u8>>> {
        core::mem::take(&mut self.batches)
    }

    pub fn take_events(&mut self) -> Vec<Event> {
        core::mem::take(&mut self.events)
    }

    pub fn tick(&mut self, now: Now, settings: &BrokerSettings) {
        self.clock = now.timestamp;
        let tokens = &settings.security.tokens;
        if let Some(sweep) = self.token_sweep.take_due(now, self.head.image(), tokens) {
            self.command(settings, &sweep);
        }
        let now = now.instant;
        self.tick_sessions(now);
        if self.rebalance_at.is_some_and(|due| due <= now) {
            let is_done = self.rebalance();
            let interval = self.settings.leader_rebalance.filter(|_| is_done).unwrap_or_default();
            self.rebalance_at = Some(now.after(interval.max(REBALANCE_PAUSE)));
        }
        self.tick_balancer(now);
        self.tick_comparison(now);
        if self.idle_since.0 != self.next_offset {
            (self.idle_since, self.changed_at) = ((self.next_offset, now), now);
        } else if self.no_op_at().is_some_and(|due| due <= now) {
            self.write(vec![RecordEncoder::no_op()]);
            self.idle_since = (self.next_offset, now);
        }
    }

    /// When [`Self::tick`] is due.
    pub fn deadline(&self) -> Option<Instant> {
        let sweep_at = self.token_sweep.deadline(self.head());
        let all = [self.sessions_deadline(), self.rebalance_at, self.no_op_at(), sweep_at];
        all.into_iter()
            .chain([self.balancer.deadline(), self.comparison.deadline()])
            .flatten()
            .min()
    }

    /// When the next `NoOp` record is due. These records keep an idle log growing, so that a stuck
    /// node shows up as lagging (KIP-835). A single-node cluster writes none.
    fn no_op_at(&self) -> Option<Instant> {
        let interval = self.settings.idle_interval;
        let is_alone =
            self.voters.iter().chain(self.head().brokers.keys()).all(|id| *id == self.node);
        // Kafka brokers report the last record's age as their lag, so never stop while one is
        // registered.
        let mut brokers = self.head().brokers.values();
        let is_wanted = self.idle_since.1 < self.changed_at.after(NO_OPS_FOR)
            || brokers.any(|it| !it.features.contains_key(MILLSTREAM_REPLICATION));
        (!interval.is_zero() && !is_alone && is_wanted).then(|| self.idle_since.1.after(interval))
    }

    /// Decides a client's command about topics, settings, quotas, features or security.
    pub fn command(&mut self, settings: &BrokerSettings, command: &Command) -> Answer {
        let image = self.head.image();
        let decision = if let Command::UpdateFeatures { updates, validate_only } = command {
            let others = election::without(&self.voters, &[self.node]);
            features::decide(image, &others, updates, *validate_only)
        } else {
            let (broker, voters) = (self.node, &self.voters);
            let policy = Policy { settings, broker, voters, log_directories: Vec::new() };
            super::decide(image, &policy, &mut self.prng, command)
        };
        self.write_records(&decision.records);
        self.events.extend(decision.records.iter().filter_map(consequence));
        let has_new_rules =
            matches!(command, Command::AlterSettings { .. } | Command::UpdateFeatures { .. });
        if has_new_rules && !decision.records.is_empty() {
            self.pin_in_sync_min();
            self.settle_partitions(None);
        }
        let is_for_brokers = |record: &MetadataRecord| {
            matches!(record, MetadataRecord::Setting { resource_type: resource_type::BROKER, .. })
        };
        if decision.records.iter().any(is_for_brokers) {
            self.configure_balancer(settings);
        }
        decision.answer
    }

    /// Allocates a block of [`PRODUCER_IDS_PER_BLOCK`] producer ids and returns the first.
    ///
    /// # Errors
    ///
    /// The broker is not registered with this epoch, or the ids are exhausted.
    pub fn allocate_producer_ids(
        &mut self,
        broker: NodeId,
        epoch: BrokerEpoch,
    ) -> Result<ProducerId, ControlError> {
        self.check_epoch(broker, epoch)?;
        let first = self.head().next_producer_id;
        let next = first.get().checked_add(PRODUCER_IDS_PER_BLOCK);
        let next = next.ok_or(ControlError::InvalidRequest("all producer ids are used up"))?;
        if !planted(Bug::ControllerReusesProducerIds) {
            self.write(vec![RecordEncoder::producer_ids(broker, epoch, ProducerId::new(next))]);
        }
        Ok(first)
    }

    /// Swaps come every few seconds, so they do not prolong the time of `NoOp` records.
    pub fn swap_bucket_setting(&mut self, sender: NodeId, swap: &BucketSwap) {
        let was_idle = self.idle_since.0 == self.next_offset;
        self.write_records(swap.decide(self.head(), sender).as_slice());
        if was_idle {
            self.idle_since.0 = self.next_offset;
        }
    }

    fn level(&self) -> i16 {
        self.head().feature_level(METADATA_VERSION)
    }

    fn encoder(&self) -> RecordEncoder {
        RecordEncoder::of(self.head())
    }

    /// Applies records to the uncommitted metadata image, and queues them for the log in one batch,
    /// so that they commit together.
    fn write(&mut self, records: Vec<Vec<u8>>) {
        if records.is_empty() {
            return;
        }
        self.next_offset = self.next_offset.plus(records.len() as i64);
        let epoch = self.head().at.term as i32;
        self.head.apply(self.next_offset, epoch, &records).expect("decisions fit the head");
        let bytes: usize = records.iter().map(Vec::len).sum();
        self.last_batch_bytes += bytes;
        match self.batches.last_mut() {
            Some(last) if self.last_batch_bytes <= BATCH_BYTES => last.extend(records),
            _ => {
                self.batches.push(records);
                self.last_batch_bytes = bytes;
            }
        }
    }

    fn write_records(&mut self, records: &[MetadataRecord]) {
        let encoder = self.encoder();
        self.write(records.iter().filter_map(|record| encoder.record(record)).collect());
    }

    /// Writes the cluster's defaults and initial feature levels. Those come from `formatted`, the records of
    /// Kafka's `storage format`, clamped to the supported range. Without such records, the default
    /// levels are used. Unusable records are ignored: the caller has made sure with
    /// `check_formatted_records` that no carried record is among them.
    fn bootstrap(&mut self, formatted: &[Vec<u8>]) {
        let mut loader = Loader::new(self.head().cluster_id);
        if let Err(problem) = loader.load_snapshot(Offset::ZERO, 0, formatted) {
            self.events.push(Event::ClusterProblem(format!("ignoring the format step: {problem}")));
        }
        let (mut image, supported) = (Image::clone(loader.image()), supported_features());
        if image.feature_level(METADATA_VERSION) == 0 {
            let all = supported.iter().filter(|it| it.name != MILLSTREAM_REPLICATION);
            image.features = all.map(|it| (it.name.to_owned(), it.default_level())).collect_tree();
        }
        for (name, level) in &mut image.features {
            let feature = supported.iter().find(|it| it.name == name);
            let possible = feature.map_or(0, |it| (*level).clamp(it.level_min, it.level_max));
            if possible != *level {
                self.events.push(Event::ClusterProblem(format!(
                    "the format step chose {name}={level}, which is not supported: using {possible}"
                )));
                *level = possible;
            }
        }
        self.write(with_new_defaults(image).kafka_records());
    }

    /// Stores `min.insync.replicas` as a cluster-wide setting and removes per-broker overrides.
    /// Eligible leaders are only correct if all nodes use the same value (KAFKA-16540).
    fn pin_in_sync_min(&mut self) {
        let image = self.head();
        if image.feature_level(ELIGIBLE_LEADERS_VERSION) == 0 {
            return;
        }
        let has_it = |resource: &str| {
            let settings = image.settings(resource_type::BROKER, resource);
            settings.is_some_and(|it| it.contains_key(IN_SYNC_MIN_SETTING))
        };
        let record = |resource, value| in_sync_min_record(resource_type::BROKER, resource, value);
        let brokers =
            image.resources(resource_type::BROKER).filter(|it| !it.is_empty() && has_it(it));
        let mut records: Vec<_> = brokers.map(|broker| record(broker, None)).collect();
        records.extend((!has_it("")).then(|| record("", Some(self.defaults.in_sync_min))));
        self.write_records(&records);
    }
}

/// The warning to log for a new feature level, since a response that succeeds has no message.
fn consequence(record: &MetadataRecord) -> Option<Event> {
    let MetadataRecord::Feature { name, level } = record else { return None };
    consequence_of_level(name, *level).map(|text| Event::ClusterProblem(text.to_owned()))
}

fn in_sync_min_record(resource_type: i8, resource: &str, value: Option<usize>) -> MetadataRecord {
    let value = value.map(|value| value.to_string());
    MetadataRecord::setting(resource_type, resource, IN_SYNC_MIN_SETTING, value.as_deref())
}
