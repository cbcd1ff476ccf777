//! The append path. An append reserves room first; after that, only a disk failure can fail it. It
//! is acknowledged when its commit is durable, or earlier with `ack.durability=memory`.

use std::collections::VecDeque;

use super::bypass::Unlogged;
use super::lanes::LaneIndex;
use super::stored::StoredPartition;
use super::{Owner, Reply, Store, StoreEvent};
use crate::io::{BLOCK_BYTES, DiskQueue, MemoryRange};
use crate::partition::{Marker, MarkerFenced, Prepared, ProducerBatch, SequenceCheck};
use crate::planted::{Bug, planted};
use crate::record::BatchHeader;
use crate::types::{Instant, LeaderEpoch, Now, Offset, ProducerEpoch, Timestamp, TopicPartition};
use crate::wal::Urgency;

/// The result of a successful append.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Appended {
    /// The offset of the first record.
    pub base_offset: Offset,
    /// The timestamp given to all records if the topic uses `LogAppendTime`; otherwise -1.
    pub log_append_time: Timestamp,
    pub log_start_offset: Offset,
    /// When the batch was appended, and when it became durable. Zero for a duplicate.
    pub at: (Instant, Instant),
    /// The last instant, up to the batch's acknowledgement, at which the shard was running a
    /// checkpoint.
    pub checkpoint_until: Instant,
}

/// Why a batch was not appended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AppendError {
    /// This broker is not the leader. A batch that was waiting for followers may stay in the log.
    NotHere,
    /// Fewer replicas are in sync than `min.insync.replicas` demands.
    NotEnoughReplicas,
    /// An earlier batch of the producer is missing, and a retry of it is expected.
    AwaitsEarlierBatch,
    /// The sequence has a gap that no retry will close.
    OutOfOrder,
    /// The producer has already written with a newer epoch.
    OldProducerEpoch {
        /// The producer's newest epoch.
        current: ProducerEpoch,
    },
    /// The marker comes from a coordinator that has been replaced.
    OldCoordinatorEpoch,
    /// The batch would open a transaction that the coordinator has not confirmed.
    NotInTransaction,
    /// The batch is not transactional, but its producer has an open transaction.
    TransactionOpen,
    /// The batch is larger than a segment.
    LargerThanSegment {
        /// The topic's `segment.bytes`.
        segment_bytes: u64,
    },
    /// The partition's log directory is offline.
    Offline,
    /// The device is full.
    StorageFull,
    /// The broker is stopping.
    Stopping,
    Barred(super::AppendBarrier),
}

pub type AppendAnswer = Result<Appended, AppendError>;

/// A validated batch of a client.
#[derive(Clone, Copy, Debug)]
pub struct Batch<'a> {
    /// The header as received.
    pub header: &'a BatchHeader,
    /// The bytes after the header.
    pub body: &'a [u8],
    /// If set, all records get this timestamp.
    pub log_append_time: Option<Timestamp>,
}

/// The kind of an append, which decides its checks and whether a full device refuses it.
#[derive(Clone, Copy, Debug)]
pub(super) enum AppendClass {
    Ordinary,
    Marker(Marker),
    /// A coordinator's record that ends a transaction.
    Decision,
    /// A batch fetched from the leader, which has already checked and stamped it.
    Follower {
        /// The log end offset expected before this batch. A mismatch shows that an earlier batch
        /// was refused. The base offset cannot show that, since offset gaps are valid.
        after: Offset,
        /// Set if the fetch response is large enough to bypass the write-ahead log.
        is_bulk: bool,
    },
}

/// The room that an append of `bytes` needs in the write-ahead log, including a possible copy of
/// the segment's partial last block.
pub(super) const fn with_carried(bytes: usize) -> usize {
    bytes + 2 * BLOCK_BYTES
}

/// The immediate outcome of an append.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The append has succeeded or failed.
    Answered(AppendAnswer),
    /// Appended; [`StoreEvent::Appended`] follows.
    Pending,
    /// Nothing was appended for lack of room. Retry after [`StoreEvent::Room`].
    NoRoom,
}

/// The reason why appends wait, ordered by the effort needed to resolve it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Lack {
    /// The commit in flight must complete. This is normal under full load.
    Commit,
    /// A checkpoint must free room in the write-ahead log or on the device.
    Checkpoint,
    /// A checkpoint must sync the segments, so that chunks of the in-memory tails can be evicted.
    Memory,
}

/// Allowance for the entry headers, blocks and chunks that appends need beyond their own bytes.
const ROOM_SLACK_BYTES: usize = 64 << 10;
/// Free bytes required in the write-ahead log and in memory before waiting appends are retried.
const ROOM_BYTES: usize = 1 << 20;

/// An append that waits for room, with a copy of its body.
#[derive(Debug)]
struct Queued {
    class: AppendClass,
    id: TopicPartition,
    header: BatchHeader,
    body: MemoryRange,
    log_append_time: Option<Timestamp>,
    reply: Option<Reply>,
}

/// The appends that wait for room.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// Appends that wait for room, in arrival order. New appends queue after them.
    queued: VecDeque<Queued>,
    /// Appends that wait for a reason specific to their partition: it is finishing a move to
    /// another log directory, too many of its bytes await a segment sync, or its lane is full. These
    /// appends do not block appends to other partitions.
    held_back: VecDeque<Queued>,
    /// Set if [`Store::has_room`] has deferred a request since the last [`StoreEvent::Room`].
    pub(super) requests_wait: bool,
}

impl Backlog {
    pub(super) fn len(&self) -> usize {
        self.queued.len() + self.held_back.len()
    }

    pub(super) fn has_queued_for(&self, id: TopicPartition) -> bool {
        self.queued.iter().chain(&self.held_back).any(|queued| queued.id == id)
    }

    /// Whether appends wait for room.
    pub(super) fn has_queued(&self) -> bool {
        !self.queued.is_empty()
    }
}

impl Store {
    /// Appends a batch to the partition with the index `slot`. Without a `reply`, no completion
    /// event is emitted.
    #[inline]
    pub fn append(
        &mut self,
        slot: u32,
        batch: &Batch<'_>,
        reply: Option<Reply>,
        now: Now,
    ) -> Outcome {
        self.append_as(&AppendClass::Ordinary, slot, batch, reply, now)
    }

    pub(super) fn append_as(
        &mut self,
        class: &AppendClass,
        slot: u32,
        batch: &Batch<'_>,
        reply: Option<Reply>,
        now: Now,
    ) -> Outcome {
        let outcome = self.try_append(class, slot, batch, reply, now);
        if let Outcome::Answered(Ok(appended)) = outcome {
            let partition = &self.partitions[slot as usize];
            let may_be_early = partition.acknowledges_from_memory(batch.header)
                || planted(Bug::AcknowledgeBeforeCommit);
            let is_durable = appended.base_offset < partition.durable_end().offset;
            assert!(is_durable || may_be_early, "what is acknowledged at once is on disk");
        }
        outcome
    }

    fn try_append(
        &mut self,
        class: &AppendClass,
        slot: u32,
        batch: &Batch<'_>,
        reply: Option<Reply>,
        now: Now,
    ) -> Outcome {
        if self.is_truncating(slot) {
            self.partitions[slot as usize].producers.refused(batch.header, now);
            return Outcome::Answered(Err(AppendError::NotHere));
        }
        if self.roles.checks_appends
            && let Err(error) = self.admit(class, slot, batch.header, reply, now)
        {
            return Outcome::Answered(Err(error));
        }
        if self.backlog.has_queued() {
            // Wait behind the queued appends. They may include this producer's earlier batches, so
            // checking the sequence number now could report a false gap.
            self.wait_for(Lack::Commit, 0);
            return Outcome::NoRoom;
        }
        if self.holds_back(slot) {
            return Outcome::NoRoom;
        }
        match self.check(class, slot, batch.header) {
            Ok(None) => {}
            Ok(Some(original)) => return self.duplicate(slot, batch, original, reply),
            Err(error) if matches!(class, AppendClass::Follower { .. }) => {
                return Outcome::Answered(Err(error));
            }
            Err(error) => {
                return Outcome::Answered(Err(self.soften_refusal(error, slot, batch.header, now)));
            }
        }
        if self.stopping {
            self.partitions[slot as usize].producers.refused(batch.header, now);
            return Outcome::Answered(Err(AppendError::Stopping));
        }
        let bytes = batch.header.total_bytes();
        if self.refuses(slot, bytes) {
            return self.append_to_full_device(class, slot, batch, reply, now);
        }
        let bypasses = match class {
            AppendClass::Follower { is_bulk: true, .. } if self.may_begin_bypass(slot) => true,
            _ => self.bypasses(slot, bytes),
        };
        let lane = self.partitions[slot as usize].lane;
        if lane != LaneIndex::FIRST
            && !bypasses
            && let Some(lack) = self.lanes[lane].lacks(with_carried(bytes))
        {
            self.wait_for_lane(lane, lack, bytes);
            return Outcome::NoRoom;
        }
        if let Some(lack) = self.make_room(slot, bytes, bypasses) {
            self.wait_for(lack, with_carried(bytes));
            return Outcome::NoRoom;
        }
        self.append_in_room(class, slot, batch, reply, bypasses, now)
    }

    /// Validates a batch's header against the partition. Returns the batch that it duplicates, if
    /// any.
    #[inline]
    fn check(
        &mut self,
        class: &AppendClass,
        slot: u32,
        header: &BatchHeader,
    ) -> Result<Option<ProducerBatch>, AppendError> {
        let partition = &mut self.partitions[slot as usize];
        if let AppendClass::Marker(marker) = class {
            return match partition.producers.accept_marker(marker) {
                Ok(()) => Ok(None),
                Err(MarkerFenced::Producer(current)) => {
                    Err(AppendError::OldProducerEpoch { current })
                }
                Err(MarkerFenced::Coordinator) => Err(AppendError::OldCoordinatorEpoch),
            };
        }
        if let AppendClass::Follower { after, .. } = *class {
            if header.attributes.is_control() {
                partition.producers.void_verifications(header.producer_id, |_| true);
            }
            let ascends = after == partition.end().offset && header.base_offset >= after;
            return if ascends { Ok(None) } else { Err(AppendError::OutOfOrder) };
        }
        let segment_bytes = partition.settings.log.segment_bytes;
        if header.total_bytes() as u64 > segment_bytes {
            return Err(AppendError::LargerThanSegment { segment_bytes });
        }
        if !header.has_producer() {
            return Ok(None);
        }
        match partition.producers.check(header) {
            SequenceCheck::Append => Ok(None),
            SequenceCheck::Duplicate(original) => Ok(Some(original)),
            SequenceCheck::OutOfOrder => Err(AppendError::OutOfOrder),
            SequenceCheck::NotInTransaction => Err(AppendError::NotInTransaction),
            SequenceCheck::TransactionOpen => Err(AppendError::TransactionOpen),
            SequenceCheck::OldEpoch => {
                let current = partition.producers.epoch_of(header.producer_id);
                Err(AppendError::OldProducerEpoch { current })
            }
        }
    }

    /// Whether an append of `bytes` must be refused because it would wait for disk space, which the
    /// store cannot free itself.
    pub(super) fn refuses(&mut self, slot: u32, bytes: usize) -> bool {
        let partition = &self.partitions[slot as usize];
        let (directory, lane) = (partition.log.log_directory().index, partition.lane);
        self.directories.is_full(directory) || self.refuses_bytes(lane, bytes)
    }

    /// Whether `bytes` would wait for room in a write-ahead log that itself waits for disk space.
    /// Without the first log's commits, no checkpoint frees room in any log.
    pub(super) fn refuses_bytes(&mut self, lane: LaneIndex, bytes: usize) -> bool {
        self.lanes.first.lacks_space
            || self.lanes[lane].lacks_space
            || (self.checkpoints_are_in_vain(lane)
                && self.lanes[lane].lacks(with_carried(bytes)) == Some(Lack::Checkpoint))
    }

    /// Notes that appends of `bytes` are waiting for the reason `lack`. [`StoreEvent::Room`] is
    /// emitted when they can be retried.
    pub(super) fn wait_for(&mut self, lack: Lack, bytes: usize) {
        self.room_wanted = self.room_wanted.max(Some(lack));
        self.room_wanted_bytes = self.room_wanted_bytes.max(bytes);
        if lack > Lack::Commit {
            self.figures.shortages += 1;
            self.checkpointer.hurry();
        }
    }

    /// Appends a batch whose body another core has copied, or queues it until there is room.
    pub fn append_or_queue(
        &mut self,
        slot: u32,
        batch: &Batch<'_>,
        body: &MemoryRange,
        reply: Reply,
        now: Now,
    ) -> Outcome {
        self.append_or_queue_as(
            &AppendClass::Ordinary,
            slot,
            batch,
            || body.clone(),
            Some(reply),
            now,
        )
    }

    pub(super) fn append_or_queue_as(
        &mut self,
        class: &AppendClass,
        slot: u32,
        batch: &Batch<'_>,
        body: impl FnOnce() -> MemoryRange,
        reply: Option<Reply>,
        now: Now,
    ) -> Outcome {
        let outcome = self.append_as(class, slot, batch, reply, now);
        if outcome == Outcome::NoRoom {
            let (id, header) = (self.partitions[slot as usize].id, *batch.header);
            let (class, log_append_time) = (*class, batch.log_append_time);
            self.enqueue(Queued { class, id, header, body: body(), log_append_time, reply });
        }
        outcome
    }

    /// Queues an append until there is room; [`StoreEvent::Appended`] follows.
    pub fn queue(
        &mut self,
        id: TopicPartition,
        header: BatchHeader,
        body: MemoryRange,
        log_append_time: Option<Timestamp>,
        reply: Reply,
    ) {
        let (class, reply) = (AppendClass::Ordinary, Some(reply));
        self.enqueue(Queued { class, id, header, body, log_append_time, reply });
    }

    fn enqueue(&mut self, queued: Queued) {
        let id = queued.id;
        if self.backlog.queued.is_empty() && self.slot(id).is_some_and(|it| self.holds_back(it)) {
            return self.backlog.held_back.push_back(queued);
        }
        self.wait_for(Lack::Commit, 0);
        self.backlog.queued.push_back(queued);
    }

    /// Whether appends to this partition must wait for a reason that does not affect other
    /// partitions.
    fn holds_back(&self, slot: u32) -> bool {
        let lacks_log = self.lane_of(slot).shortage.is_some();
        (lacks_log || self.moves.hold_back(slot) || self.bypass_is_full(slot)) && !self.stopping
    }

    /// Refuses a partition's queued appends, which belong to a leadership that has ended.
    pub(super) fn refuse_queued(&mut self, slot: u32, now: Now) {
        self.partitions[slot as usize].unsettled.queued = 0;
        let partition = &mut self.partitions[slot as usize].partition;
        for queue in [&mut self.backlog.held_back, &mut self.backlog.queued] {
            for queued in queue.iter().filter(|queued| queued.id == partition.id) {
                let Some(reply) = queued.reply else { continue };
                partition.producers.refused(&queued.header, now);
                self.events.push(StoreEvent::Appended(reply, Err(AppendError::NotHere)));
            }
            queue.retain(|queued| queued.id != partition.id);
        }
    }

    /// Moves the held-back appends to the front of the queue for room. They arrived before every
    /// append in that queue, so this keeps the arrival order.
    pub(super) fn release_appends(&mut self) {
        while let Some(last) = self.backlog.held_back.pop_back() {
            self.backlog.queued.push_front(last);
            self.wait_for(Lack::Commit, 0);
        }
    }

    /// Runs queued appends until room runs out.
    pub(super) fn append_queued(&mut self, now: Now) {
        let mut queued = std::mem::take(&mut self.backlog.queued);
        while let Some(next) = queued.pop_front() {
            let Queued { header, body, log_append_time, reply, .. } = &next;
            let batch = Batch { header, body, log_append_time: *log_append_time };
            let outcome = match self.slot(next.id) {
                Some(slot) => self.append_as(&next.class, slot, &batch, *reply, now),
                None => Outcome::Answered(Err(AppendError::NotHere)),
            };
            if reply.is_none() && outcome != Outcome::NoRoom {
                self.fetched_batch_dequeued(next.id);
            }
            match outcome {
                Outcome::Answered(answer) => {
                    self.events.extend(reply.map(|reply| StoreEvent::Appended(reply, answer)));
                }
                Outcome::Pending => {}
                Outcome::NoRoom if self.slot(next.id).is_some_and(|it| self.holds_back(it)) => {
                    self.backlog.held_back.push_back(next);
                }
                Outcome::NoRoom => {
                    queued.push_front(next);
                    break;
                }
            }
        }
        self.backlog.queued = queued;
    }

    /// Whether a request with appends totalling `bytes` may proceed: its appends have room, will be
    /// refused at once, or will join the queue. If not, the request is deferred until
    /// [`StoreEvent::Room`].
    ///
    /// If appends are queued, the request joins them. It does not wait for an empty queue, because
    /// other cores could keep the queue filled forever. If the queue is empty and earlier requests
    /// were deferred, this request is deferred too, so that it cannot take their room.
    pub fn has_room(&mut self, bytes: usize) -> bool {
        if self.backlog.has_queued() {
            return true;
        }
        // Ask for at most half the memory, or a huge request might never proceed. Its batches then
        // wait for room one by one.
        let bytes = (bytes + ROOM_SLACK_BYTES).min(self.chunks.bytes_max() / 2);
        let lack = self.lacks(bytes).or(self.backlog.requests_wait.then_some(Lack::Commit));
        if let Some(lack) = lack {
            self.backlog.requests_wait = true;
            self.wait_for(lack, bytes);
        }
        lack.is_none()
    }

    /// Why appends totalling `bytes` must wait, if they must.
    fn lacks(&mut self, bytes: usize) -> Option<Lack> {
        if self.directories.are_full() || self.refuses_bytes(LaneIndex::FIRST, bytes) {
            return None;
        }
        let memory = |store: &mut Self| !store.chunks.has_room(bytes) && !store.evict(bytes);
        self.lanes.first.lacks(bytes).or_else(|| memory(self).then_some(Lack::Memory))
    }

    pub(super) fn append_in_room(
        &mut self,
        class: &AppendClass,
        slot: u32,
        batch: &Batch<'_>,
        reply: Option<Reply>,
        bypasses: bool,
        now: Now,
    ) -> Outcome {
        let must_carry = !bypasses && self.partitions[slot as usize].must_carry();
        if must_carry && !planted(Bug::ForgetCarriedBlock) {
            let bytes = with_carried(batch.header.total_bytes());
            self.lane_of_mut(slot).wal.keep_together(bytes, Urgency::Ordinary);
            self.carry(slot, true);
        }
        let partition = &self.partitions[slot as usize];
        let prepared = match class {
            AppendClass::Follower { .. } => partition.place(*batch.header),
            _ => partition.prepare(batch.header, batch.log_append_time),
        };
        let head = prepared.header.encode();
        if !bypasses {
            self.log_batch(slot, prepared.place, &head, batch.body);
        }
        self.append_to_tail(slot, &prepared, (&head, batch.body), now);
        let partition = &self.partitions[slot as usize];
        let appended = Appended {
            base_offset: prepared.header.base_offset,
            log_append_time: batch.log_append_time.unwrap_or(Timestamp::NONE),
            log_start_offset: partition.log_start(),
            at: (now.instant, now.instant),
            checkpoint_until: self.checkpointer.ran_until(now.instant),
        };
        let early = partition.acknowledges_from_memory(batch.header)
            || planted(Bug::AcknowledgeBeforeCommit);
        let end = partition.end();
        let answer = reply.filter(|_| !early).map(|reply| (reply, appended));
        let (place, bytes) = (prepared.place, prepared.header.total_bytes());
        let is_maintained = partition.settings.cleanup.compact || self.moves.involves(partition.id);
        let lane = &mut self.lanes[partition.lane];
        lane.scheduler.appended(bytes, is_maintained);
        self.figures.appended_bytes += bytes as u64;
        self.usage.count(slot, bytes as u64);
        match bypasses {
            false => lane.await_last(slot, end, answer),
            true => self.bypass.add(slot, Unlogged { place, bytes, end, answer }),
        }
        if early {
            if !bypasses {
                lane.pace.unawaited(now.instant);
            }
            self.show(slot);
            return self.acknowledge(slot, reply, appended);
        }
        Outcome::Pending
    }

    #[inline]
    fn append_to_tail(&mut self, slot: u32, prepared: &Prepared, bytes: (&[u8], &[u8]), now: Now) {
        let StoredPartition { partition, lane, .. } = &mut self.partitions[slot as usize];
        let before = partition.log.unreserved_bytes();
        let full_chunks = partition.log.full_chunks();
        let (producers, header) = (&partition.producers, &prepared.header);
        // A new segment gets a producer snapshot even if there are no producers. Without one, a
        // truncation would have to scan earlier segments to rebuild the producer state.
        let snapshot = || Some(producers.segment_snapshot(partition.settings.tiering));
        let filled = partition.log.append(
            prepared.place,
            header,
            bytes,
            &partition.settings.log,
            snapshot,
            &mut self.chunks,
            now.instant,
        );
        if header.attributes.is_transactional()
            && !producers.has_open_transaction(header.producer_id)
        {
            // This batch opens a transaction: reserve write-ahead log room for its end marker. The
            // next checkpoint recomputes the reservation from the transactions still open.
            self.lanes[*lane].wal.add_carried();
        }
        partition.appended(prepared, bytes.1, now);
        let space = self.directories.space_of(partition.log.log_directory());
        space.reserved(before, partition.log.unreserved_bytes());
        self.note_full_chunks(slot, full_chunks);
        if filled {
            self.chunk_filled(slot, now.instant);
        }
    }

    /// Handles a retry of a batch that is already in the log. The retry is acknowledged only when
    /// the original batch could be.
    fn duplicate(
        &mut self,
        slot: u32,
        batch: &Batch<'_>,
        original: ProducerBatch,
        reply: Option<Reply>,
    ) -> Outcome {
        let base_offset = original.base_offset();
        let log_append_time = batch.log_append_time.map_or(Timestamp::NONE, |_| original.timestamp);
        let partition = &self.partitions[slot as usize];
        let log_start_offset = partition.log_start();
        let appended =
            Appended { base_offset, log_append_time, log_start_offset, ..Appended::default() };
        let (end, durable) = (partition.end(), partition.durable_end());
        let memory = partition.acknowledges_from_memory(batch.header);
        let is_here = memory || base_offset < durable.offset;
        if planted(Bug::AnswerDuplicateEarly)
            || (is_here && planted(Bug::AnswerDuplicateUnreplicated))
        {
            return Outcome::Answered(Ok(appended));
        }
        if is_here {
            return self.acknowledge(slot, reply, appended);
        }
        let answer = reply.map(|reply| (reply, appended));
        if self.bypass.has(slot) {
            let place = end.place;
            self.bypass.add(slot, Unlogged { place, bytes: 0, end, answer });
        } else {
            self.lane_of_mut(slot).await_last(slot, end, answer);
        }
        Outcome::Pending
    }

    /// Tries to make room for an append of `bytes`, evicting memory if needed. Returns the reason
    /// to wait, if any.
    fn make_room(&mut self, slot: u32, bytes: usize, bypasses: bool) -> Option<Lack> {
        let partition = &self.partitions[slot as usize];
        let reserved = partition.log.reserved_ahead() >= bytes as u64;
        let space = self.directories.space_of(partition.log.log_directory());
        if !reserved && !space.has_room(bytes as u64) {
            // Too many appended bytes have no disk space reserved yet. Reserve space in this
            // partition's segment file, and make the append wait.
            let mut queue = DiskQueue::new(Owner::Log(slot).encode(), &mut self.requests);
            self.partitions[slot as usize].log.reserve(&mut queue);
            // A partition without a segment cannot reserve; it waits until others have done so.
            return Some(Lack::Checkpoint);
        }
        let lack = if bypasses { None } else { self.lane_of_mut(slot).lacks(with_carried(bytes)) };
        lack.or_else(|| (!self.make_memory(slot, bytes)).then_some(Lack::Memory))
    }

    /// Raises a partition's leader epoch.
    pub fn set_leader_epoch(&mut self, slot: u32, epoch: LeaderEpoch) {
        let partition = &mut self.partitions[slot as usize];
        assert!(epoch >= partition.leader_epoch, "leader epochs never go back");
        partition.leader_epoch = epoch;
    }

    /// Whether waiting appends are worth retrying now.
    pub(super) fn has_room_again(&mut self) -> bool {
        let mut bytes = ROOM_BYTES.min(self.config.wal.commit_bytes_max);
        if self.wal().is_starved() {
            // The write-ahead log cannot grow, so a retry helps only once the largest waiting
            // append fits in the existing files.
            bytes = bytes.max(self.room_wanted_bytes);
        }
        let bytes = bytes.min(self.chunks.bytes_max() / 2);
        let lack = self.lacks(bytes);
        if let Some(lack) = lack
            && Some(lack) > self.room_wanted
        {
            // The shortage that appends waited for is resolved, but a more serious one remains.
            self.wait_for(lack, 0);
        }
        lack.is_none()
    }
}
