//! Simulates the other replicas of every partition, as seen by one broker. These replicas hold the
//! high watermark back, win elections with a shorter log, and send their own batches as leaders.
//! Elections are clean, so a log is never truncated below the offset that all replicas have
//! reached.

use std::collections::BTreeMap;

use super::{Event, World};
use crate::balance::home;
use crate::check::{replicated, truncated};
use crate::client::{FIRST_PROBE, FLEETING, TOPICS};
use crate::model::{Identity, Key};
use crate::partition::Partition;
use crate::plan::{Feature, RunKind};
use crate::record::{BatchBuilder, BatchOptions, HEADER_BYTES, NewRecord};
use crate::report::Violation;
use crate::shard::{Input, ReplicationInput};
use crate::store::{AppendClass, AppendRequest, Batch, Outcome};
use crate::types::{Offset, TopicPartition};

/// The `Identity::client` of records that come from a simulated other leader. The numbers from
/// `FIRST_PROBE` on mark logs that the final checks leave out.
const OTHER_LEADER: u32 = FIRST_PROBE - 1;
/// Maximum power cuts during truncations, in addition to the planned faults of a run.
const CUTS_MAX: u64 = 6;
/// Approximate number of disk requests that all shards complete during one truncation.
const TRUNCATION_REQUESTS: u64 = 120;

#[derive(Debug, Default)]
struct PartitionPeers {
    replicated: Offset,
    /// The broker's durable log end offsets that the other replicas have yet to reach, recorded
    /// since the last startup or truncation.
    ends: Vec<Offset>,
    stalled_until: u64,
    /// The offset of the pending truncation.
    cut: Option<Offset>,
    /// Records from other leaders that are not fully replicated yet.
    sent: Vec<(Offset, Identity)>,
}

#[derive(Debug, Default)]
pub(super) struct Replicas {
    partitions: BTreeMap<TopicPartition, PartitionPeers>,
    /// Records of other leaders that were truncated.
    pub(super) removed: Vec<(Key, Offset, Identity)>,
    records: u64,
    /// Number of disk requests left until a planned power cut during a truncation.
    cut_after: Option<u64>,
}

impl World {
    pub(super) fn has_replicas(&self) -> bool {
        self.config.plan.kind() == RunKind::Replicated
    }

    /// Call before a broker starts: makes its stores wait for other replicas.
    pub(super) fn expect_replicas(&mut self) {
        if !self.has_replicas() {
            return;
        }
        self.model.has_replicas = true;
        let shards = self.broker.iter_mut().flat_map(|broker| broker.shards.iter_mut().flatten());
        shards.for_each(|shard| shard.store_mut().expect_peers());
        for peers in self.replicas.partitions.values_mut() {
            (peers.ends, peers.cut) = (Vec::new(), None);
        }
    }

    /// Starts the simulated replicas. Call when all partitions are recovered.
    ///
    /// After a restart, high watermarks normally lag until those replicas first report. In some
    /// runs that lag would fail the checks: transactional readers would see the last stable offset
    /// decrease, and DeleteRecords would find acknowledged offsets out of range. For those runs,
    /// this method restores the high watermarks at once.
    pub(super) fn replicas_connect(&mut self) {
        if !self.has_replicas() || self.listening.contains(&true) {
            return;
        }
        for id in self.partition_ids() {
            let may_lag =
                !self.config.plan.has(Feature::Transactions) && !self.model.cleanup.moves_starts();
            if !may_lag && !self.topic_name(id).starts_with("__") {
                let end = self.replicas.partitions.entry(id).or_default().replicated;
                self.tell(id, ReplicationInput::Replicated(end));
            }
        }
        self.after(0, Event::Replicas { life: self.life });
    }

    pub(super) fn replicas_act(&mut self) -> Result<(), Violation> {
        for id in self.partition_ids() {
            let mut peers = self.replicas.partitions.remove(&id).unwrap_or_default();
            self.peers_act(id, &mut peers)?;
            self.replicas.partitions.insert(id, peers);
        }
        let nanos = 200_000 + self.prng.below(1_500_000);
        self.after(nanos, Event::Replicas { life: self.life });
        Ok(())
    }

    fn peers_act(
        &mut self,
        id: TopicPartition,
        peers: &mut PartitionPeers,
    ) -> Result<(), Violation> {
        let Some((partition, is_truncating)) = self.partition(id) else { return Ok(()) };
        replicated::check(&self.model, partition, peers.replicated)
            .map_err(Violation::of("replicated"))?;
        truncated::check_end(partition, peers.replicated).map_err(Violation::of("truncated"))?;
        let (durable, end) = (partition.durable_end().offset, partition.end().offset);
        let high_watermark = partition.high_watermark().offset;
        if let Some(cut) = peers.cut.take_if(|_| !is_truncating) {
            let key = (id.topic, id.partition.get());
            let removed = peers.sent.extract_if(.., |(offset, _)| *offset >= cut);
            self.replicas.removed.extend(removed.map(|(offset, it)| (key, offset, it)));
        }
        let is_faulty = !self.winding_down && !self.stopping;
        if is_faulty && end > peers.replicated && self.prng.percent(3) {
            self.diverge(id, peers, end);
        }
        if peers.cut.is_some() {
            return Ok(());
        }
        if durable > peers.ends.last().copied().unwrap_or(peers.replicated) {
            peers.ends.push(durable);
        }
        if is_faulty && self.prng.below(200) == 0 {
            peers.stalled_until = self.now + self.prng.below(100_000_000);
        }
        let is_stalled = is_faulty && self.now < peers.stalled_until;
        if is_faulty && self.prng.percent(if is_stalled { 15 } else { 1 }) {
            self.send_as_leader(id, peers, end);
        }
        if !is_stalled && self.prng.percent(70) {
            let left = if self.prng.percent(30) {
                self.prng.below(1 + peers.ends.len() as u64)
            } else {
                0
            };
            let reached = peers.ends.drain(..peers.ends.len() - left as usize).next_back();
            peers.replicated = reached.unwrap_or(peers.replicated);
            peers.sent.retain(|(offset, _)| *offset >= peers.replicated);
            if high_watermark < peers.replicated {
                self.tell(id, ReplicationInput::Replicated(peers.replicated));
            }
        }
        Ok(())
    }

    /// Makes the broker truncate a partition's log at a random offset. That offset may be inside a
    /// batch, inside an offset gap, or at the log end. It may also be below the offset of a
    /// truncation that is still pending.
    fn diverge(&mut self, id: TopicPartition, peers: &mut PartitionPeers, end: Offset) {
        let kept = self.prng.below(1 + end.get().abs_diff(peers.replicated.get()));
        let cut = peers.replicated.plus(kept as i64);
        peers.cut = Some(peers.cut.map_or(cut, |pending| pending.min(cut)));
        peers.ends.clear();
        self.model.shares.interrupt_term((id.topic, id.partition.get()));
        self.tell(id, ReplicationInput::Diverged(cut));
        if self.report.cuts_in_truncation < CUTS_MAX && self.prng.percent(15) {
            self.replicas.cut_after.get_or_insert(self.prng.below(TRUNCATION_REQUESTS));
        }
    }

    /// Makes the broker append, as a follower, a batch from another leader. In compacted topics the
    /// batch may follow an offset gap.
    fn send_as_leader(&mut self, id: TopicPartition, peers: &mut PartitionPeers, end: Offset) {
        let name = self.topic_name(id);
        if !TOPICS.contains(&name)
            || name == FLEETING
            || self.config.plan.has(Feature::Transactions)
        {
            return;
        }
        let gap = if self.model.cleanup.compacts() { self.prng.below(4) } else { 0 };
        let (base_offset, now) = (end.plus(gap as i64), self.clock());
        self.replicas.records += 1;
        let identity = Identity { client: OTHER_LEADER, number: self.replicas.records };
        let (key, mut value) = (identity.key(), identity.encode().to_vec());
        value.resize(12 + self.prng.below(6000) as usize, identity.number as u8);
        let shard = home(id, self.shards).get();
        let store =
            self.broker.as_mut().and_then(|it| it.shard(shard)).expect("it runs").store_mut();
        let slot = store.slot(id).expect("just seen");
        let leader_epoch = store.partition(slot).leader_epoch;
        let mut builder =
            BatchBuilder::new(BatchOptions { base_offset, leader_epoch, ..Default::default() });
        let record = NewRecord {
            timestamp: now.timestamp,
            key: Some(&key),
            value: Some(&value),
            headers: &[],
        };
        builder.append(&record).expect("a small record");
        let mut bytes = Vec::new();
        let header = builder.finish(&mut bytes).expect("a small batch");
        let batch = Batch { header: &header, body: &bytes[HEADER_BYTES..], log_append_time: None };
        let class =
            AppendClass::Follower { after: store.partition(slot).end().offset, is_bulk: false };
        if store.append(slot, &AppendRequest::borrowed(class, batch, None), now) == Outcome::Pending
        {
            peers.sent.push((base_offset, identity));
        }
        self.plan_turn_end(shard);
    }

    /// Counts a completed disk request. Cuts the power if the countdown in `cut_after` ends while a
    /// log is being truncated.
    pub(super) fn count_truncation_step(&mut self) {
        let Some(steps) = self.replicas.cut_after else { return };
        self.replicas.cut_after = steps.checked_sub(1);
        let is_truncating = |id| self.partition(id).is_some_and(|(_, is_truncating)| is_truncating);
        if steps == 0 && !self.winding_down && self.partition_ids().into_iter().any(is_truncating) {
            self.report.cuts_in_truncation += 1;
            self.disks.cut();
            self.gone();
        }
    }

    /// Whether every truncation has ended and all records of clients are replicated. Internal
    /// topics are exempt, because coordinators keep writing.
    pub(super) fn replicas_are_equal(&self) -> bool {
        !self.has_replicas()
            || self.partition_ids().into_iter().filter_map(|id| self.partition(id)).all(
                |(it, is_truncating)| {
                    !is_truncating
                        && (it.high_watermark().offset == it.end().offset
                            || self.topic_name(it.id).starts_with("__"))
                },
            )
    }

    fn tell(&mut self, id: TopicPartition, input: ReplicationInput) {
        self.give(home(id, self.shards).get(), Input::Replication(id, input));
    }

    fn partition_ids(&self) -> Vec<TopicPartition> {
        let shards = self.broker.iter().flat_map(|broker| broker.shards.iter().flatten());
        shards.flat_map(|shard| shard.store().partitions()).map(|partition| partition.id).collect()
    }

    fn owner_of(&self, id: TopicPartition) -> Option<&crate::shard::Shard> {
        self.broker.as_ref()?.shards[usize::from(home(id, self.shards).get())].as_ref()
    }

    /// Returns the partition, if it is served, with a flag that is set while its log is being
    /// truncated.
    fn partition(&self, id: TopicPartition) -> Option<(&Partition, bool)> {
        let store = self.owner_of(id)?.store();
        store.slot(id).map(|slot| (store.partition(slot), store.is_truncating(slot)))
    }

    fn topic_name(&self, id: TopicPartition) -> &str {
        self.owner_of(id)
            .and_then(|shard| shard.image().topic(id.topic))
            .map_or("", |topic| &topic.name)
    }
}
