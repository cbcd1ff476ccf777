//! The leader's side of replication on one shard. Connects each led partition's [`Leadership`] with
//! the store, and serves followers' reads of this shard's partitions.

use std::collections::BTreeMap;

use super::follower_session::FollowerSessions;
use super::predecessor::StopDrain;
use super::questions::{Answer, AskError, FollowerRead};
use super::serving::{bounds, check_epoch, check_last_fetched};
use super::{PartitionService, Partitions, ShardView};
use crate::config;
use crate::log::{Part, ReadEnd, ReadLimits};
use crate::metadata::{ELIGIBLE_LEADERS_VERSION, METADATA_VERSION, MILLSTREAM_LOG_REPORTS};
use crate::partition::{Durability, Partition};
use crate::planted::{Bug, planted};
use crate::replication::{
    AwaitedAppend, DiskWaits, DiskWatch, FollowerId, FollowerWatcher, HandoverMode, LeaderFacts,
    LeaderPolicy, Leadership, Leaderships, MoveThrottle, MovingReplica, ReplicationThrottle,
    SpaceWatch,
};
use crate::store::{ReadAnswer, ReadDone, ReadOutcome, Reply};
use crate::types::{Instant, Offset, TopicPartition, Uuid};

/// The first `metadata.version` whose followers send their broker epoch: 3.5-IV1.
const BROKER_EPOCHS_FROM: i16 = 10;

/// Tells a follower's session to read a partition again.
#[derive(Clone, Copy, Debug)]
pub struct FollowerWake {
    pub watcher: FollowerWatcher,
    pub id: TopicPartition,
    /// If set, a waiting fetch reads the partition now; otherwise the next fetch does.
    pub is_urgent: bool,
}

/// A DeleteRecords request that waits for the followers.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingDeletion {
    pub(super) offset: Offset,
    pub(super) until: Instant,
    pub(super) reply: Reply,
}

#[derive(Debug, Default)]
pub struct Leading {
    pub leaderships: Leaderships,
    /// The followers' fetch sessions on this shard's connections. Their partitions may belong to
    /// any shard.
    pub sessions: FollowerSessions,
    pub throttle: ReplicationThrottle,
    pub moves: MoveThrottle,
    pub space: SpaceWatch,
    pub disks: DiskWatch,
    pub stop_drain: StopDrain,
    /// Wake-ups for the shard to deliver.
    pub wakes: Vec<FollowerWake>,
    pub answers: Vec<(Reply, Answer)>,
    pub bytes_out: u64,
    /// Time of the next check for lagging followers.
    pub next_check: Instant,
    pub usage_reported_at: Instant,
    deletions: BTreeMap<TopicPartition, Vec<PendingDeletion>>,
    /// Deletions of records that a disk quorum has committed, and that the local disk still lacks.
    pub(super) unsynced_deletions: Vec<(TopicPartition, Offset, Reply)>,
    /// Pending reads that count against the replication throttle, each with a flag that is set if
    /// its follower is in sync.
    throttled_reads: Vec<(Reply, bool)>,
    /// Pending reads that count against `moves`.
    move_reads: Vec<(Reply, MovingReplica)>,
}

impl Leading {
    pub fn wake_followers(&mut self, id: TopicPartition) {
        let Some(leadership) = self.leaderships.by_partition.get_mut(&id) else { return };
        let wake = |watcher| FollowerWake { watcher, id, is_urgent: true };
        self.wakes.extend(leadership.take_watchers().map(wake));
    }

    /// Whether the partition has no pending in-sync replica proposal and no pending deletion.
    pub fn is_settled(&self, id: TopicPartition) -> bool {
        let leadership = self.leaderships.by_partition.get(&id);
        leadership.is_none_or(|it| !it.has_proposal())
            && !self.deletions.contains_key(&id)
            && self.unsynced_deletions.iter().all(|it| it.0 != id)
    }

    /// Whether [`Partitions::continue_after_disk`] may have work.
    pub fn awaits_disk(&self) -> bool {
        !self.leaderships.awaiting_disk.is_empty() || !self.unsynced_deletions.is_empty()
    }

    /// Ends the leadership of a partition, if there is one.
    pub fn resign(&mut self, id: TopicPartition) {
        self.wake_followers(id);
        self.leaderships.by_partition.remove(&id);
        let deletions = self.deletions.remove(&id).into_iter().flatten().map(|it| it.reply);
        let unsynced = self.unsynced_deletions.extract_if(.., |it| it.0 == id).map(|it| it.2);
        self.answers.extend(
            deletions.chain(unsynced).map(|it| (it, Answer::Deleted(Err(AskError::NotHere)))),
        );
    }

    #[inline]
    fn time_appends(&mut self, now: Instant, partition: &Partition) {
        let (id, end) = (partition.id, partition.end().offset);
        if partition.durable_end().offset < end {
            let directory = partition.log.log_directory().id;
            let is_delayed = partition.settings.durability != Durability::Disk;
            let append = AwaitedAppend { id, end: Some(end), is_delayed };
            self.disks.meter.awaits(now, directory, append);
        }
    }

    pub(super) fn read_ended(&mut self, now: Instant, reply: Reply, answer: &ReadAnswer) {
        let bytes = || match answer {
            Ok(ReadDone::Parts(parts)) => parts.iter().map(Part::len).sum(),
            _ => 0,
        };
        if let Some(at) = self.throttled_reads.iter().rposition(|it| it.0 == reply) {
            let (_, is_in_sync) = self.throttled_reads.swap_remove(at);
            self.throttle.charge(now, bytes(), is_in_sync);
        }
        if let Some(at) = self.move_reads.iter().rposition(|it| it.0 == reply) {
            let (_, replica) = self.move_reads.swap_remove(at);
            self.moves.charge(now, replica, bytes(), bytes());
        }
    }
}

impl PartitionService {
    #[inline]
    pub(crate) fn has_news_for_followers(&self) -> bool {
        self.store.has_news_for_followers()
            || !self.leading.sessions.woken.is_empty()
            || !self.leading.wakes.is_empty()
            || !self.leading.answers.is_empty()
    }

    /// Reports each log directory that has begun (`true`) or ceased to refuse this shard's appends.
    #[inline]
    pub(crate) fn report_refusals(&mut self, now: Instant, mut report: impl FnMut(Uuid, bool)) {
        for id in self.store.refusing_directories(now) {
            if self.leading.space.found_full(now, id) {
                report(id, true);
            }
        }
        while let Some(id) = self.leading.space.next_recovered(now) {
            report(id, false);
        }
    }

    /// Checks whether the timed appends are durable. Returns the waits of a window that has ended.
    #[inline]
    pub(crate) fn check_waits(&mut self, now: Instant) -> Option<Vec<(Uuid, DiskWaits)>> {
        let store = &self.store;
        self.leading.disks.meter.check(now, |AwaitedAppend { id, end, .. }| {
            let Some(slot) = store.slot(id) else { return false };
            let partition = store.partition(slot);
            let is_pending = match end {
                Some(end) => partition.durable_end().offset < end.min(partition.end().offset),
                None => !store.settlement(slot).is_settled(),
            };
            is_pending && !partition.replica.lacks_space
        })
    }

    /// Times the appends that no follower has fetched. It visits all partitions.
    pub(crate) fn time_all_appends(&mut self, now: Instant) {
        self.store.partitions().for_each(|it| self.leading.time_appends(now, it));
    }

    /// Updates a replica's `lacks_space` flag from its log directory. Returns whether the flag
    /// changed.
    pub(crate) fn note_space(&mut self, slot: u32) -> bool {
        let partition = self.store.partition_mut(slot);
        let is_full = self.leading.space.is_full(partition.log.log_directory().id);
        partition.replica.has_refused_leader_only &= is_full;
        std::mem::replace(&mut partition.replica.lacks_space, is_full) != is_full
    }
}

impl Partitions<'_> {
    /// Calls `input` on a partition's leader state. Afterwards updates the high watermark, answers
    /// DeleteRecords requests that have finished, and queues any proposed ISR change. Returns
    /// `None` if this shard does not lead the partition.
    pub fn with_leadership<T>(
        &mut self,
        id: TopicPartition,
        input: impl FnOnce(&mut Leadership, &LeaderFacts<'_>) -> T,
    ) -> Option<T> {
        let Some(slot) = self.store.slot(id) else {
            // The store has dropped the partition because its log directory failed: stop leading.
            self.leading.resign(id);
            return None;
        };
        let Leading { leaderships, deletions, answers, .. } = &mut *self.leading;
        let leadership = leaderships.by_partition.get_mut(&id)?;
        let partition = self.store.partition(slot);
        let facts = LeaderFacts {
            now: self.now.instant,
            image: &self.view.image,
            lag_max: self.view.settings.replication.lag_time_max,
            log_start: partition.log.start_offset(),
            log_end: partition.end().offset,
            durable_end: partition.durable_end().offset,
            high_watermark: partition.high_watermark().offset,
            lacks_space: partition.replica.lacks_space,
        };
        let result = input(leadership, &facts);
        leaderships
            .awaiting_disk
            .extend(leadership.review_disk_quorum(&facts).map(|end| (id, end)));
        let (terms, replicated) = leadership.replicated(&facts);
        self.store.lead(slot, terms, replicated);
        // The records that this input has released were waiting for the previous slowest follower.
        let partition = self.store.partition_mut(slot);
        partition.time_progress(facts.now);
        partition.replica.slowest_follower = leadership.slowest_follower(&facts);
        if let Some(pending) = deletions.get_mut(&id) {
            let done = pending.extract_if(.., |it| leadership.have_deleted(facts.image, it.offset));
            answers.extend(done.map(|it| (it.reply, Answer::Deleted(Ok(it.offset)))));
            pending.retain(|it| it.until > facts.now);
            if pending.is_empty() {
                deletions.remove(&id);
            }
        }
        leaderships.collect_proposal(id);
        Some(result)
    }

    /// Applies the topic's settings to a led partition, and the releases that the nodes run.
    pub fn review_policy(&mut self, id: TopicPartition) {
        let ShardView { image, topics, cluster, .. } = self.view;
        let Some((topic, state)) = topics.by_id(id.topic).zip(image.partition(id)) else { return };
        let knows_quorums = |node| {
            image
                .brokers
                .get(node)
                .is_none_or(|it| it.features.contains_key(MILLSTREAM_LOG_REPORTS))
        };
        let policy = LeaderPolicy {
            in_sync_min: topic.settings.in_sync_replicas_min as usize,
            allows_unclean_election: topic.settings.unclean_election,
            is_throttled: topic.settings.leader_throttled.contains(id.partition, state.leader),
            // An unclean election would not wait for enough members.
            allows_disk_quorum: topic.settings.durability == config::Durability::Quorum
                && !topic.settings.unclean_election
                && !state.is_reassigning()
                && cluster.voters_know_disk_quorums
                && image.feature_level(ELIGIBLE_LEADERS_VERSION) > 0
                && state.replicas.iter().all(knows_quorums),
        };
        if let Some(leadership) = self.leading.leaderships.by_partition.get_mut(&id) {
            leadership.policy = policy;
        }
    }

    /// Continues the deletions and the changes of disk quorums that have waited for the local disk.
    pub fn continue_after_disk(&mut self) {
        let store = &*self.store;
        let is_stored = |id: &TopicPartition, end: &mut Offset| {
            store
                .slot(*id)
                .map(|slot| store.partition(slot))
                .is_none_or(|it| it.durable_end().offset >= *end || !it.is_leader())
        };
        let Leading { leaderships, unsynced_deletions, .. } = &mut *self.leading;
        let deletions = unsynced_deletions.extract_if(.., |(id, end, _)| is_stored(id, end));
        let deletions = Vec::from_iter(deletions);
        for (id, _) in Vec::from_iter(leaderships.awaiting_disk.extract_if(.., is_stored)) {
            self.with_leadership(id, |_, _| ());
        }
        for (id, offset, reply) in deletions {
            let answer =
                match self.store.slot(id).filter(|it| self.store.partition(*it).is_leader()) {
                    Some(slot) => self.delete_records(slot, Some(offset), reply),
                    None => Some(Answer::Deleted(Err(AskError::NotHere))),
                };
            self.leading.answers.extend(answer.map(|it| (reply, it)));
        }
    }

    /// Applies the conditions of the disks to a led partition. Returns whether a handover has begun.
    pub fn review_disks(&mut self, id: TopicPartition) -> bool {
        let (Some(slot), Some(state)) = (self.store.slot(id), self.view.image.partition(id)) else {
            return false;
        };
        let has_controller =
            self.view.cluster.controller.is_some() && self.store.has_session(self.now.instant);
        let partition = self.store.partition(slot);
        let mode = match (has_controller, partition.settings.is_internal) {
            (false, _) => HandoverMode::Never,
            (true, true) => HandoverMode::AtOnce,
            (true, false) => HandoverMode::Drained,
        };
        let (own, here) = (self.view.identity.node, partition.log.log_directory().id);
        let conditions = std::mem::take(&mut self.leading.disks.conditions);
        let disk_of =
            |node| conditions.of(node, if node == own { here } else { state.directory_of(node) });
        let has_begun = self.with_leadership(id, |it, facts| it.review_disks(facts, mode, disk_of));
        self.leading.disks.conditions = conditions;
        has_begun == Some(true)
    }

    pub(super) fn await_deletion(&mut self, id: TopicPartition, deletion: PendingDeletion) {
        self.leading.deletions.entry(id).or_default().push(deletion);
        self.with_leadership(id, |_, _| ());
    }

    /// Records a follower's position, and reads from there up to the log end.
    pub(super) fn read_for_follower(
        &mut self,
        slot: u32,
        read: &FollowerRead,
        reply: Reply,
    ) -> Option<Answer> {
        let follower = match self.check_follower(slot, read) {
            Ok(follower) => follower,
            Err(error) => return self.read_for_successor(slot, read, reply, error),
        };
        let id = self.store.partition(slot).id;
        let (is_awaited, is_throttled) = self
            .with_leadership(id, |leadership, facts| {
                leadership.fetched(facts, follower, &read.position);
                (leadership.depends_on(facts, follower.node), leadership.policy.is_throttled)
            })
            .expect("checked");
        let throttle = &mut self.leading.throttle;
        let is_throttled = is_throttled && throttle.is_set();
        let is_paused = is_throttled && !is_awaited && throttle.pause(self.now.instant).is_some();
        let replica = (id, follower.node);
        let is_move_paused = if is_awaited { None } else { self.is_move_paused(slot, replica) };
        let partition = self.store.partition(slot);
        // The writes of other topics are delayed on purpose, and are timed only when a disk stalls.
        if partition.settings.durability == Durability::Disk {
            self.leading.time_appends(self.now.instant, partition);
        }
        let (offset, end) = (read.position.offset, partition.end());
        if offset == end.offset || read.bytes_max == 0 || is_paused || is_move_paused == Some(true)
        {
            return Some(self.watch_for_follower(slot, read, reply));
        }
        if read.waits_for_more {
            self.watch_for_follower(slot, read, reply);
        }
        self.leading.throttled_reads.extend(is_throttled.then_some((reply, is_awaited)));
        self.leading.move_reads.extend(is_move_paused.map(|_| (reply, replica)));
        self.read_to_end(slot, read, reply)
    }

    /// Reads from a follower's position on, also beyond the high watermark.
    #[inline]
    pub(super) fn read_to_end(
        &mut self,
        slot: u32,
        read: &FollowerRead,
        reply: Reply,
    ) -> Option<Answer> {
        let partition = self.store.partition(slot);
        let (id, offset, end) = (partition.id, read.position.offset, partition.end());
        let limits = ReadLimits {
            offset,
            end: ReadEnd { offset: end.offset, place: Some(end.place) },
            bytes_max: partition.log.whole_batches_in_tail(offset, read.bytes_max),
            first_whole: true,
        };
        match self.store.read(slot, limits, reply) {
            ReadOutcome::Done(answer) => self.read_ended(id, reply, answer),
            ReadOutcome::Pending => None,
        }
    }

    /// Whether the copy for a new replica has to wait. `None` if no throttle of moves applies to it.
    fn is_move_paused(&mut self, slot: u32, replica: MovingReplica) -> Option<bool> {
        let now = self.now.instant;
        let rate = MoveThrottle::rate(&self.view.settings.balancing, self.store.is_yielding(now))?;
        self.view
            .image
            .partition(replica.0)
            .filter(|it| it.adding_replicas.contains(&replica.1))?;
        let end = self.store.partition(slot).log.appended_bytes();
        Some(self.leading.moves.pause(now, rate, replica, end).is_some())
    }

    /// Validates a follower's fetch with the checks of Kafka's `Partition.fetchRecords`, in the
    /// same order. Returns the follower's id with its registered broker epoch.
    fn check_follower(&mut self, slot: u32, read: &FollowerRead) -> Result<FollowerId, AskError> {
        let (partition, FollowerRead { follower, position, .. }) =
            (self.store.partition(slot), read);
        check_epoch(partition, position.leader_epoch)?;
        let id = partition.id;
        let leadership = self.leading.leaderships.by_partition.get(&id).ok_or(AskError::NotHere)?;
        if !leadership.has_follower(follower.node) {
            return Err(AskError::UnknownLeaderEpoch);
        }
        // The successor's fetch may still have the earlier epoch. It leads once that is refused.
        if leadership.is_replaced
            && leadership.has_yielded_to(follower.node, partition.settings.is_internal)
        {
            return Err(AskError::NotHere);
        }
        let broker_epoch =
            self.view.image.brokers.get(&follower.node).ok_or(AskError::NotHere)?.epoch;
        let may_omit_epoch = || {
            self.view
                .image
                .features
                .get(METADATA_VERSION)
                .is_some_and(|it| *it < BROKER_EPOCHS_FROM)
        };
        let is_registered = follower.broker_epoch == broker_epoch
            || (follower.broker_epoch.get() < 0 && may_omit_epoch());
        if !is_registered {
            return Err(AskError::NotHere);
        }
        if let Err(error) = check_last_fetched(partition, position.last_epoch, position.offset) {
            if planted(Bug::CountDivergingFetch) {
                self.with_leadership(id, |it, facts| it.fetched(facts, *follower, position));
            }
            return Err(error);
        }
        if !(partition.log.start_offset()..=partition.end().offset).contains(&position.offset) {
            return Err(AskError::OffsetOutOfRange(bounds(partition)));
        }
        if position.offset == partition.log.start_offset()
            && let Some(end) = leadership.divergence(position)
        {
            let (bounds, epoch) = (bounds(partition), position.last_epoch);
            return Err(AskError::Diverging { bounds, epoch, end });
        }
        Ok(FollowerId { broker_epoch, ..*follower })
    }

    /// Registers the follower's session to be woken at the partition's next change.
    fn watch_for_follower(&mut self, slot: u32, read: &FollowerRead, reply: Reply) -> Answer {
        let partition = self.store.partition_mut(slot);
        let (id, node, bounds) = (partition.id, read.follower.node, bounds(partition));
        let leadership = self.leading.leaderships.by_partition.get_mut(&id).expect("checked");
        let watcher = FollowerWatcher { shard: reply.shard, connection: read.connection };
        // If this session replaces another session of the same follower, notify the old one without
        // waking its fetch. Otherwise the two would wake each other forever.
        let displaced = leadership.watch(node, watcher);
        let wake = |watcher| FollowerWake { watcher, id, is_urgent: false };
        self.leading.wakes.extend(displaced.map(wake));
        partition.replica.is_followed = true;
        if self.view.settings.replication.is_rack_aware {
            partition.replica.followed_high_watermark = Some(bounds.high_watermark);
        }
        let has_all = read.position.offset.min(bounds.high_watermark) == partition.end().offset;
        Answer::Unread { bounds, is_idle: has_all && leadership.is_in_sync(node) }
    }
}
