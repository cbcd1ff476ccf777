//! Connects a shard's fetchers to its store.

use core::fmt::Display;
use core::ops::Range;
use core::time::Duration;
use std::collections::BTreeMap;

use super::ReplicaHost;
use super::mirroring::Mirroring;
use crate::config::Durability;
use crate::metadata::Image;
use crate::partitions::{PartitionService, ShardView, TierRequest};
use crate::planted::{Bug, planted};
use crate::protocol::ErrorCode;
use crate::replication::{
    AwaitedAppend, DiskPatience, ExtraConnection, FetchPosition, FetchRelay, FetchedOffsets,
    FollowerLog, FollowerStep, LogRepair, LogReports, MoveThrottle, OffsetLookup, ReplicaFetcher,
    ReplicationFigures, ReplicationThrottle, ReturningReplica, Successions, UnfitBatch,
};
use crate::shard::Effects;
use crate::store::{Settlement, Store};
use crate::trace::Event;
use crate::types::{Instant, LeaderEpoch, Map, NodeId, Now, Offset, TopicPartition};

/// Longest pause of a throttled partition, so that it notices a changed rate.
const THROTTLE_PAUSE_MAX: Duration = Duration::from_millis(500);
/// A partition that has waited this long for its disk lets those of other disks be fetched. It is
/// checked again after a quarter of its wait, within these limits.
const STEP_ASIDE_AFTER: Duration = Duration::from_millis(200);
const ASIDE_PAUSE_MIN: Duration = Duration::from_millis(10);
/// The same beside a disk quorum, where a healthy disk is overdue now and then.
const OVERDUE_PAUSE_MIN: Duration = Duration::from_millis(1);
const ASIDE_PAUSE_MAX: Duration = Duration::from_millis(250);
/// How long a witness keeps records that it does not know as committed, if the controller does not
/// react. An earlier release never does.
const OBJECTION_MAX: Duration = Duration::from_secs(10);
/// Longest pause of an elected replica whose predecessor has not heard of the election.
const SUCCESSOR_PAUSE_MAX: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(in crate::shard) struct Following {
    pub(super) fetchers: BTreeMap<NodeId, ReplicaFetcher>,
    /// The shared connections that this shard carries.
    pub(super) relays: BTreeMap<NodeId, FetchRelay>,
    pub(super) extras: BTreeMap<NodeId, ExtraConnection>,
    leaders: Map<TopicPartition, (NodeId, LeaderEpoch)>,
    pub(super) throttle: ReplicationThrottle,
    pub(super) moves: MoveThrottle,
    pub(super) reports: LogReports,
    pub(super) successions: Successions,
    pub(super) patience: DiskPatience,
    /// The durable entries of all write-ahead logs when positions were last updated.
    pub(super) committed_entries: u64,
    pub(in crate::shard) bytes_in: u64,
    pub(super) last_token: u64,
    /// Follows other clusters.
    pub(in crate::shard) mirroring: Option<Box<Mirroring>>,
}

impl Following {
    pub(in crate::shard) fn leader_of(&self, id: TopicPartition) -> Option<(NodeId, LeaderEpoch)> {
        self.leaders.get(&id).copied()
    }

    pub(super) fn follow(
        &mut self,
        now: Instant,
        id: TopicPartition,
        leader: (NodeId, LeaderEpoch),
    ) {
        self.leaders.insert(id, leader);
        self.fetchers.entry(leader.0).or_default().follow(now, id, leader.1);
    }

    /// Lets an elected replica copy from its predecessor, at once. It may have come from another shard.
    pub(super) fn succeed(
        &mut self,
        now: Instant,
        id: TopicPartition,
        predecessor: (NodeId, LeaderEpoch),
    ) {
        let is_paused = self.fetchers.get(&predecessor.0).is_some_and(|it| it.is_paused(id));
        if self.leader_of(id) != Some(predecessor) || is_paused {
            self.follow(now, id, predecessor);
        }
        self.successions.begin(now, id);
    }

    /// Ends the waits of elected replicas for a predecessor that has exited.
    pub(super) fn give_up_predecessor(&mut self, now: Instant, predecessor: NodeId) {
        for id in Vec::from_iter(self.successions.partitions()) {
            if self.leader_of(id).is_some_and(|(leader, _)| leader == predecessor) {
                self.successions.end(now, id);
            }
        }
    }

    pub(super) fn unfollow(&mut self, id: TopicPartition) {
        if let Some((leader, _)) = self.leaders.remove(&id) {
            self.successions.cancel(id);
            self.fetchers.get_mut(&leader).expect("it has a partition").unfollow(id);
        }
    }

    /// Fetches a resting partition again after a pause. Returns whether its failures are persistent.
    pub(in crate::shard) fn back_off(
        &mut self,
        now: Instant,
        id: TopicPartition,
        pause_max: Duration,
    ) -> bool {
        let fetcher = self.leaders.get(&id).and_then(|(leader, _)| self.fetchers.get_mut(leader));
        fetcher.is_some_and(|it| it.back_off(now, id, pause_max))
    }

    /// Stops following a partition that is moving to another shard. The leader notifies only one
    /// fetch session per follower of new records, and that must be the new shard's. So this also
    /// interrupts this shard's waiting fetch, to remove the partition from its session.
    pub(in crate::shard) fn release(&mut self, now: Instant, id: TopicPartition) {
        if let Some((leader, _)) = self.leader_of(id) {
            self.unfollow(id);
            self.fetchers.entry(leader).or_default().hurry(now);
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let shared = self.relays.values().map(|it| &it.fetcher);
        let calls = self.fetchers.values().chain(shared).filter_map(ReplicaFetcher::deadline);
        calls.chain(self.patience.deadline()).min()
    }

    pub(super) fn connections(&self) -> usize {
        self.fetchers.values().filter(|it| !it.is_relayed()).count() + self.relays.len()
    }

    fn lag_max(&self, store: &Store) -> u64 {
        let all = self.fetchers.values().flat_map(ReplicaFetcher::leader_high_watermarks);
        let lags = all.filter_map(|(id, high_watermark)| {
            let end = store.partition(store.slot(id)?).end().offset;
            u64::try_from(high_watermark.get().saturating_sub(end.get())).ok()
        });
        lags.max().unwrap_or(0)
    }

    pub(in crate::shard) fn figures(
        &self,
        image: &Image,
        service: &PartitionService,
    ) -> ReplicationFigures {
        let (store, leading) = (service.store(), service.leading());
        let count = |is_leader| store.partitions().filter(|it| it.is_leader() == is_leader).count();
        ReplicationFigures {
            leaders: count(true) as u64,
            followers: count(false) as u64,
            bytes_in: self.bytes_in,
            bytes_out: leading.bytes_out,
            follower_lag_max: self.lag_max(store),
            connections: self.connections() as u64,
            extra_connections: self.extras.len() as u64,
            truncations: store.figures().truncations,
            scrubbed_bytes: store.figures().scrubbed_bytes,
            repairs: store.figures().repairs,
            damaged_places: store.damaged_places() as u64,
            ..leading.leaderships.figures(image)
        }
    }
}

/// The fetcher for one leader, together with the shard state that it works on.
pub(super) struct FetcherHost<'a> {
    now: Now,
    leader: NodeId,
    pub(super) fetcher: &'a mut ReplicaFetcher,
    throttle: &'a mut ReplicationThrottle,
    moves: &'a mut MoveThrottle,
    reports: &'a mut LogReports,
    successions: &'a mut Successions,
    patience: &'a mut DiskPatience,
    bytes_in: &'a mut u64,
    view: &'a ShardView,
    service: &'a mut PartitionService,
    effects: &'a mut Effects,
}

impl ReplicaHost<'_> {
    pub(super) fn fetcher_host(&mut self, now: Now, leader: NodeId) -> Option<FetcherHost<'_>> {
        let Following {
            fetchers, throttle, moves, reports, successions, patience, bytes_in, ..
        } = &mut *self.following;
        let fetcher = fetchers.get_mut(&leader)?;
        let Self { view, service, effects, .. } = self;
        Some(FetcherHost {
            now,
            leader,
            fetcher,
            throttle,
            moves,
            reports,
            successions,
            patience,
            bytes_in,
            view,
            service,
            effects,
        })
    }
}

pub(super) fn error_name(code: i16) -> &'static str {
    ErrorCode::from_code(code).map_or("an unknown error code", ErrorCode::name)
}

fn durable_part(settlement: Settlement) -> Option<Range<Offset>> {
    match settlement {
        Settlement::Pending { durable_start, durable_end, .. } => Some(durable_start..durable_end),
        Settlement::Settled => None,
    }
}

impl FetcherHost<'_> {
    /// Tells the fetcher the new fetch positions of the partitions that received records. Stops at
    /// the first partition whose records are not durable yet, unless its disk is slow or it may fetch
    /// ahead of that disk.
    pub(super) fn settle(&mut self) {
        let now = self.now.instant;
        while let Some((id, committed)) = self.fetcher.next_unsettled(now) {
            let Some(slot) = self.slot(id) else { continue };
            if !self.service.store_mut().follow_log_start(slot, committed.start) {
                self.back_off(id, &"the write-ahead log is full");
                continue;
            }
            let settlement = self.service.store().settlement(slot);
            let partition = self.service.partition(slot);
            if partition.replica.is_in_disk_quorum
                && matches!(settlement, Settlement::Pending { is_appended: true, .. })
            {
                let (directory, end) = (partition.log.log_directory(), partition.end().offset);
                let is_over = self.patience.is_over(now, directory.index);
                let (directory, append) =
                    (directory.id, AwaitedAppend { id, end: Some(end), is_delayed: false });
                self.service.leading_mut().disks.meter.awaits(now, directory, append);
                if !is_over {
                    return;
                }
            } else if !settlement.is_settled() {
                let Some(pause) = self.await_disk(id, slot) else { return };
                self.fetcher.set_step(id, FollowerStep::PauseUntil(now.after(pause)));
                continue;
            }
            if committed.end == Offset::ZERO && self.looks_before_fetching(id, slot) {
                self.fetcher.set_step(id, FollowerStep::LookUp(OffsetLookup::LogStart));
                continue;
            }
            let position = self.log(slot).position(committed.start, durable_part(settlement));
            let pause = (position.offset < committed.end).then(|| self.pause(id, committed.end));
            let step = match pause.flatten() {
                Some(pause) => FollowerStep::PauseUntil(now.after(pause.min(THROTTLE_PAUSE_MAX))),
                None => FollowerStep::Fetch(position),
            };
            self.fetcher.set_step(id, step);
        }
    }

    fn position(&self, slot: u32, leader_start: Offset) -> FetchPosition {
        self.log(slot).position(leader_start, durable_part(self.service.store().settlement(slot)))
    }

    /// Tells the fetcher how far the disks have got with the partitions that are ahead of them.
    pub(super) fn report_syncs(&mut self) {
        for (id, leader_start) in Vec::from_iter(self.fetcher.ahead()) {
            let Some(slot) = self.slot(id) else { continue };
            // If the log has no room for the new start, the next response tries again.
            self.service.store_mut().follow_log_start(slot, leader_start);
            let position = self.position(slot, leader_start);
            self.fetcher.synced(self.now.instant, id, position);
        }
    }

    /// Whether a tiered replica first has to learn if the leader can compare its last records. If
    /// not, it needs the producers from the bucket. Meanwhile it must not fetch, or the high watermark
    /// would wait for it. A lookup also makes the leader claim the manifest.
    ///
    /// A replica that its image calls electable is no exception, since that image may be old.
    #[cold]
    fn looks_before_fetching(&self, id: TopicPartition, slot: u32) -> bool {
        let log = self.log(slot);
        self.service.partition(slot).settings.tiering.is_on()
            && log.is_unconfirmed(log.end)
            && !self.successions.contains(id)
            && !self.fetcher.has_fetched(id)
    }

    /// Times a partition's wait for its disk. Returns a pause if the fetcher should go on without it.
    fn await_disk(&mut self, id: TopicPartition, slot: u32) -> Option<Duration> {
        let (now, directory) = (self.now.instant, self.service.partition(slot).log.log_directory());
        let is_overdue =
            self.patience.serves_quorum(now) && self.patience.is_over(now, directory.index);
        let (directory, append) =
            (directory.id, AwaitedAppend { id, end: None, is_delayed: false });
        self.service.leading_mut().disks.meter.awaits(now, directory, append);
        let has_other_disks = self.service.store().directories().nth(1).is_some();
        // On a shared connection, other shards wait too.
        (has_other_disks || is_overdue || self.fetcher.is_relayed()).then_some(())?;
        let disks = &self.service.leading().disks;
        let waited = disks.meter.pending(directory)?;
        let is_slow = disks.conditions.of(self.view.identity.node, directory).gives_way();
        let pause_min = if is_overdue { OVERDUE_PAUSE_MIN } else { ASIDE_PAUSE_MIN };
        ((is_slow && has_other_disks) || is_overdue || waited >= STEP_ASIDE_AFTER)
            .then(|| (waited / 4).clamp(pause_min, ASIDE_PAUSE_MAX))
    }

    /// Returns the partition's index in the store. If the store no longer has the partition, as
    /// after a log directory failure, stops fetching it.
    fn slot(&mut self, id: TopicPartition) -> Option<u32> {
        let slot = self.service.store().slot(id);
        if slot.is_none() {
            self.fetcher.set_step(id, FollowerStep::Rest);
        }
        slot
    }

    fn log(&self, slot: u32) -> FollowerLog<'_> {
        let partition = self.service.partition(slot);
        let is_dispensable = !partition.replica.is_current && !self.is_electable(partition.id);
        FollowerLog::of(partition, is_dispensable)
    }

    /// Whether a clean election can choose this replica.
    fn is_electable(&self, id: TopicPartition) -> bool {
        let (own, state) = (self.view.identity.node, self.view.image.partition(id));
        state.is_none_or(|it| {
            let lists = [&it.in_sync_replicas, &it.eligible_leaders, &it.disk_quorum];
            lists.iter().any(|list| list.contains(&own))
        })
    }

    /// How long a replica that lags behind the leader's high watermark `end` has to wait.
    fn pause(&mut self, id: TopicPartition, end: Offset) -> Option<Duration> {
        let (now, own) = (self.now.instant, self.view.identity.node);
        let throttled = self.throttle.pause(now).filter(|_| self.throttling(id) == Some(false));
        let moving = self
            .move_rate(id)
            .and_then(|rate| self.moves.pause(now, rate, (id, own), end.get().unsigned_abs()));
        throttled.max(moving)
    }

    /// The broker's rate for moves, if it applies to this replica.
    fn move_rate(&self, id: TopicPartition) -> Option<u64> {
        let (ShardView { settings, image, identity, .. }, store) =
            (self.view, self.service.store());
        let rate = MoveThrottle::rate(&settings.balancing, store.is_yielding(self.now.instant))?;
        let state = image.partition(id).filter(|it| it.adding_replicas.contains(&identity.node))?;
        (!state.in_sync_replicas.contains(&identity.node)).then_some(rate)
    }

    /// Returns `None` if the replica is not subject to the replication throttle, and otherwise
    /// whether the replica is in sync.
    fn throttling(&self, id: TopicPartition) -> Option<bool> {
        let own = self.throttle.is_set().then_some(self.view.identity.node)?;
        let throttled = &self.view.topics.by_id(id.topic)?.settings.follower_throttled;
        let state = self.view.image.partition(id)?;
        throttled.contains(id.partition, own).then(|| state.in_sync_replicas.contains(&own))
    }

    fn back_off(&mut self, id: TopicPartition, why: &dyn Display) {
        if self.fetcher.back_off(self.now.instant, id, self.view.settings.replication.fetch_backoff)
        {
            // Omit the partition number. Log lines are rate-limited by their text, so all
            // partitions of the topic then share one limit.
            let topic = self.view.image.topic(id.topic).map_or("", |topic| &topic.name);
            let problem =
                format!("cannot replicate topic {topic} from node {}: {why}", self.leader);
            self.effects.log(Event::ClusterProblem(problem));
        }
    }

    pub(super) fn partition_fetched(
        &mut self,
        id: TopicPartition,
        data: &FetchedOffsets,
        records: &[u8],
        response_bytes: usize,
    ) {
        let Some(slot) = self.slot(id) else { return };
        match ErrorCode::from_code(data.error_code) {
            _ if self.successions.contains(id) && !self.predecessor_answered(id, data, records) => {
            }
            // Ignore this response's high watermark, since the logs diverge (KAFKA-14704).
            Some(ErrorCode::None) if let Some((epoch, end)) = data.diverging => {
                let lacked = self.log(slot).divergence(epoch, end).max(data.log_start);
                if self.objects(id, slot, lacked, data.high_watermark) {
                    return;
                }
                // An electable replica has all records that the leader has deleted.
                let start = if self.is_electable(id) { Offset::ZERO } else { data.log_start };
                match self.log(slot).diverged(epoch, end, start) {
                    Some(repair) => self.cut(id, slot, repair),
                    None => self.back_off(id, &"it reports a divergence outside this log"),
                }
            }
            Some(ErrorCode::None) => self.append(id, slot, data, records, response_bytes),
            Some(ErrorCode::OffsetOutOfRange) => {
                self.fetcher.set_step(id, FollowerStep::LookUp(OffsetLookup::LogStart));
            }
            Some(ErrorCode::FencedLeaderEpoch) => {
                self.service.partition_mut(slot).replica.followed = None;
                self.fetcher.set_step(id, FollowerStep::Rest);
            }
            Some(ErrorCode::OffsetMovedToTieredStorage) => {
                self.back_off(id, &"its records are in Kafka's tiered storage");
            }
            _ => self.back_off(id, &error_name(data.error_code)),
        }
    }

    /// Returns whether an elected replica should append the records of this response. It never cuts
    /// its log for its predecessor.
    #[cold]
    fn predecessor_answered(
        &mut self,
        id: TopicPartition,
        data: &FetchedOffsets,
        records: &[u8],
    ) -> bool {
        let now = self.now.instant;
        let code = ErrorCode::from_code(data.error_code).filter(|_| data.diverging.is_none());
        match code {
            Some(ErrorCode::None) if records.is_empty() => {}
            Some(ErrorCode::None) => self.successions.progressed(now, id),
            Some(ErrorCode::UnknownLeaderEpoch) => {
                _ = self.fetcher.back_off(now, id, SUCCESSOR_PAUSE_MAX)
            }
            _ => {
                self.successions.end(now, id);
                self.fetcher.set_step(id, FollowerStep::Rest);
            }
        }
        code == Some(ErrorCode::None)
    }

    fn append(
        &mut self,
        id: TopicPartition,
        slot: u32,
        data: &FetchedOffsets,
        records: &[u8],
        response_bytes: usize,
    ) {
        let (start, end) = (data.log_start, data.high_watermark);
        if start >= self.service.partition(slot).end().offset
            && self.drops_unconfirmed(id, slot, start)
        {
            return;
        }
        self.fetcher.set_committed(id, start..end);
        let log = &self.service.partition(slot).log;
        if log.start_offset() == log.end_offset() && !records.is_empty() && self.skips(id, slot) {
            return;
        }
        let batches = match self.log(slot).appendable(records) {
            Ok(batches) => batches,
            Err(UnfitBatch::BeginsAt(at)) => {
                return self.repair(id, slot, LogRepair::BeginAnew(at));
            }
            // The batch overlaps the local log, and the leader has deleted every offset that the
            // local log has. The leader cannot tell where they diverge, so discard the local log.
            Err(UnfitBatch::Overlaps) if start >= self.log(slot).end => {
                return self.repair(id, slot, LogRepair::BeginAnew(self.log(slot).end));
            }
            Err(unfit) => return self.back_off(id, &unfit),
        };
        if self.may_miss_deletions(slot, batches, end) {
            return self.copy_again(id, slot);
        }
        let store = self.service.store_mut();
        let end = if planted(Bug::FollowerShowsLogEnd) { Offset::new(i64::MAX) } else { end };
        store.set_replicated(slot, Some(end));
        // Advance the log start now. `settle` would do it one partition at a time, and wait for a
        // separate disk commit for each.
        store.follow_log_start(slot, start);
        if !batches.is_empty() && store.is_ending_move(slot) {
            return self.back_off(id, &"it is being moved to another log directory");
        }
        let before = store.partition(slot).end().offset;
        if store.append_fetched(slot, batches, response_bytes, self.now).is_err() {
            return self.back_off(id, &"this node's disk is full or has stalled");
        }
        let partition = store.partition(slot);
        if partition.replica.is_in_disk_quorum && !batches.is_empty() {
            self.patience.appended_in_quorum(self.now.instant);
        }
        if self.patience.serves_quorum(self.now.instant)
            && partition.settings.durability == crate::partition::Durability::Disk
            && !batches.is_empty()
        {
            let directory = partition.log.log_directory().index;
            self.patience.appended(self.now.instant, directory, id, partition.end().offset);
        }
        *self.bytes_in += batches.len() as u64;
        if let Some(is_in_sync) = self.throttling(id) {
            self.throttle.charge(self.now.instant, batches.len() as u64, is_in_sync);
        }
        if self.move_rate(id).is_some() {
            let offsets = self.service.partition(slot).end().offset.get().abs_diff(before.get());
            let replica = (id, self.view.identity.node);
            self.moves.charge(self.now.instant, replica, offsets.max(1), batches.len() as u64);
        }
        self.fetcher.progressed(id);
    }

    /// Returns whether the log is being replaced, because the leader cannot compare its last records.
    /// The log end never moves back, since an earlier fetch may have put the replica in sync.
    #[cold]
    fn drops_unconfirmed(&mut self, id: TopicPartition, slot: u32, leader_start: Offset) -> bool {
        let log = self.log(slot);
        let (is_unconfirmed, end) = (log.is_unconfirmed(leader_start), log.end);
        match self.service.partition(slot).settings.tiering.is_on() {
            // An elected replica has all committed records, and needs their producers.
            _ if !is_unconfirmed || self.successions.contains(id) => return false,
            // The leader's start has moved since the lookup.
            true => self.fetcher.start_over(id),
            false => self.repair(id, slot, LogRepair::BeginAnew(end)),
        }
        true
    }

    fn may_miss_deletions(&mut self, slot: u32, batches: &[u8], committed: Offset) -> bool {
        let partition = self.service.partition_mut(slot);
        partition.replica.is_current |= partition.log.start_offset() == partition.end().offset;
        if partition.replica.is_current {
            return false;
        }
        let partition = self.service.partition(slot);
        let topic = self.view.topics.by_id(partition.id.topic);
        let newest = partition.log.checkpoint_to_come().largest;
        let replica = ReturningReplica {
            is_copy: topic.is_some_and(|it| it.settings.mirror.is_some()),
            is_compacted: partition.settings.cleanup.compact,
            is_electable: self.is_electable(partition.id),
            leader_high_watermark: committed,
            newest_record_age: newest
                .map(|(at, _)| Duration::from_millis(self.now.timestamp.get().abs_diff(at.get()))),
            delete_retention: partition.settings.cleanup.delete_retention,
        };
        self.log(slot).may_miss_deletions(&replica, batches)
    }

    fn copy_again(&mut self, id: TopicPartition, slot: u32) {
        // An election may count on this disk. The fetch makes the leader close the disk quorum.
        let (own, state) = (self.view.identity.node, self.view.image.partition(id));
        if state.is_some_and(|it| it.disk_quorum.contains(&own)) {
            return self
                .back_off(id, &"it has to be copied again, and is still in the disk quorum");
        }
        let log = &self.service.partition(slot).log;
        let (directory, start, leader) = (log.directory(), log.start_offset(), self.leader);
        self.effects.log(Event::Cluster(format!(
            "{directory}: copying it again, since node {leader} has compacted records that it lacks"
        )));
        self.service.store_mut().begin_anew(slot, start, self.now);
        self.fetcher.set_step(id, FollowerStep::Rest);
    }

    pub(super) fn partition_listed(
        &mut self,
        id: TopicPartition,
        lookup: OffsetLookup,
        offset: Option<Offset>,
    ) {
        let Some(slot) = self.slot(id) else { return };
        if self.successions.contains(id) {
            return self.successions.end(self.now.instant, id);
        }
        let end = self.log(slot).end;
        if let Some(start) = offset.filter(|it| lookup == OffsetLookup::LogStart && *it <= end)
            && self.looks_before_fetching(id, slot)
        {
            if start == end {
                return self.cross_gap(id, slot, start);
            }
            return self.fetcher.set_step(id, FollowerStep::Fetch(self.position(slot, start)));
        }
        if lookup == OffsetLookup::LogEnd && offset.is_some_and(|it| self.objects(id, slot, it, it))
        {
            return;
        }
        match offset.map(|offset| self.log(slot).out_of_range(lookup, offset)) {
            Some(Some(LogRepair::BeginAnew(start)))
                if lookup == OffsetLookup::LogStart
                    && self.service.partition(slot).settings.tiering.is_on() =>
            {
                self.cross_gap(id, slot, start);
            }
            Some(Some(repair)) => self.cut(id, slot, repair),
            Some(None) if lookup == OffsetLookup::LogStart => {
                self.fetcher.set_step(id, FollowerStep::LookUp(OffsetLookup::LogEnd));
            }
            _ => self.back_off(id, &ErrorCode::OffsetOutOfRange.name()),
        }
    }

    /// Whether the replica is tiered and out of sync.
    fn may_restart_tiered(&self, id: TopicPartition, slot: u32) -> bool {
        let (own, state) = (self.view.identity.node, self.view.image.partition(id));
        self.service.partition(slot).settings.tiering.is_on()
            && state.is_some_and(|it| !it.in_sync_replicas.contains(&own))
    }

    /// Pauses a replica with an empty log while the bucket is asked how many records it can
    /// skip. Returns `false` if it has to copy the leader's local log.
    #[cold]
    fn skips(&mut self, id: TopicPartition, slot: u32) -> bool {
        self.service.partition_mut(slot).tier.gap_end = None;
        if !self.may_restart_tiered(id, slot)
            || core::mem::take(&mut self.service.partition_mut(slot).tier.has_looked)
        {
            return false;
        }
        self.ask_bucket(id);
        true
    }

    /// Restarts a tiered log that has no record from `start` on, where the leader's local log begins.
    fn cross_gap(&mut self, id: TopicPartition, slot: u32, start: Offset) {
        if self.service.partition_mut(slot).tier.must_ask_before(start) {
            self.ask_bucket(id);
        } else {
            self.repair(id, slot, LogRepair::BeginAnew(start));
        }
    }

    fn ask_bucket(&mut self, id: TopicPartition) {
        self.service.outbound().tier_requests.push(TierRequest::SkipUploaded(id));
        self.fetcher.set_step(id, FollowerStep::Rest);
    }

    /// Returns whether this replica is a witness that keeps its records from `lacked` on, which the
    /// leader lacks. It then tells the controller. `committed` is the leader's high watermark.
    #[cold]
    fn objects(
        &mut self,
        id: TopicPartition,
        slot: u32,
        lacked: Offset,
        committed: Offset,
    ) -> bool {
        let (log, view) = (self.log(slot), self.view);
        let state = view.image.partition(id);
        // With these settings, the topic's owner has accepted such a loss.
        let may_lose = view.topics.by_id(id.topic).is_none_or(|it| {
            it.settings.unclean_election || it.settings.durability == Durability::Memory
        });
        let lacked = lacked.max(log.start);
        let Some(state) = state.filter(|it| {
            it.witnesses().contains(&view.identity.node) && !may_lose && lacked < log.end
        }) else {
            return false;
        };
        if lacked < log.high_watermark {
            self.reports.want(self.now.instant, id, state.leader_epoch);
            let why = "that leader lacks committed records, which this node keeps: see \
                       \"Conflicting replicas\" in the manual";
            self.back_off(id, &why);
            return true;
        }
        // A crash sets the high watermark back, so the records may be committed all the same. While
        // the leader has committed none in their place, the controller can still prefer this log.
        let reported_in = self.service.partition(slot).replica.reported_in;
        let has_lost = reported_in.is_some_and(|it| it.get() == state.leader_epoch.get() - 1);
        let is_open = !has_lost
            && committed <= lacked
            && self.reports.want(self.now.instant, id, state.leader_epoch) < OBJECTION_MAX;
        if is_open {
            self.back_off(id, &"the controller is yet to compare the two logs");
        }
        is_open
    }

    /// Repairs a log that has records which the leader lacks.
    fn cut(&mut self, id: TopicPartition, slot: u32, mut repair: LogRepair) {
        // A tiered log that loses all its records must not begin where it diverged: the leader's
        // records before that offset may not be uploaded.
        if matches!(repair, LogRepair::BeginAnew(offset) if offset < self.log(slot).start)
            && self.may_restart_tiered(id, slot)
        {
            repair = LogRepair::BeginAnew(Offset::ZERO);
        }
        self.repair(id, slot, repair);
    }

    fn repair(&mut self, id: TopicPartition, slot: u32, repair: LogRepair) {
        let (store, leader) = (self.service.store_mut(), self.leader);
        let partition = store.partition(slot);
        let (directory, end) = (partition.log.directory(), partition.end().offset);
        let (LogRepair::Truncate(offset) | LogRepair::BeginAnew(offset)) = repair;
        let shown = partition.high_watermark().offset;
        let text = format!(
            "{directory}: the log end moves from {end} to {offset} to follow node {leader}"
        );
        let first_cut = offset.max(partition.log.start_offset());
        // A crash may have set a witness's high watermark back.
        let state = self.view.image.partition(id);
        let is_witness = state.is_some_and(|it| it.witnesses().contains(&self.view.identity.node));
        let may_be_committed = first_cut < shown || is_witness && first_cut < end;
        self.effects.log(if may_be_committed {
            Event::ClusterProblem(format!(
                "{text}; the records that it cuts may have been committed, and stay there as *-stray"
            ))
        } else {
            Event::Cluster(text)
        });
        match repair {
            LogRepair::Truncate(_) => store.truncate(slot, offset, self.now),
            LogRepair::BeginAnew(_) => store.begin_anew(slot, offset, self.now),
        }
        if may_be_committed {
            store.keep_cut_records(slot);
        }
        self.fetcher.set_step(id, FollowerStep::Rest);
    }
}
