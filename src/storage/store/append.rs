//! Appending: room is asked for first, then nothing but a failing disk can fail; the answer is given
//! when the commit is durable, or before it where the topic says so.

use std::collections::VecDeque;

use super::bypass::Unlogged;
use super::{Owner, Reply, Store, StoreEvent};
use crate::io::{BLOCK_BYTES, DiskQueue, MemoryRange};
use crate::log::Place;
use crate::partition::{
    LogEnd, Marker, MarkerFenced, Prepared, ProducerBatch, SequenceCheck, Waiter,
};
use crate::planted::{Bug, planted};
use crate::record::BatchHeader;
use crate::types::{
    Instant, LeaderEpoch, Lsn, Now, Offset, PartitionSequence, Position, ProducerEpoch, Timestamp,
    TopicPartition,
};
use crate::wal::{EntryKind, EntryMeta, Logged, Urgency};

/// What an append brought.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Appended {
    /// The offset of the first record.
    pub base_offset: Offset,
    /// The time given to all records, where the topic asks for that; else -1.
    pub log_append_time: Timestamp,
    pub log_start_offset: Offset,
    /// When it was appended, and when that was durable; zero for what was there before.
    pub at: (Instant, Instant),
    /// The last moment, up to then, at which a checkpoint of its shard was running.
    pub checkpoint_until: Instant,
}

/// Why a batch was not appended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AppendError {
    /// The partition is not led here. A batch that was waiting for followers may stay in the log.
    NotHere,
    /// Fewer replicas are in sync than `min.insync.replicas` demands.
    NotEnoughReplicas,
    /// An earlier batch of the producer is missing, and is expected to come again.
    AwaitsEarlierBatch,
    /// A sequence is missing in front of it, and no retry will bring it.
    OutOfOrder,
    /// A newer epoch of the same producer has written.
    OldProducerEpoch {
        /// The newest one.
        current: ProducerEpoch,
    },
    /// A marker comes from a coordinator that another one has replaced.
    OldCoordinatorEpoch,
    /// It would open a transaction that the coordinator has not confirmed.
    NotInTransaction,
    /// It is not transactional, and its producer has an open transaction.
    TransactionOpen,
    /// No segment may hold it.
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
}

pub type AppendAnswer = Result<Appended, AppendError>;

/// A validated batch of a client.
#[derive(Clone, Copy, Debug)]
pub struct Batch<'a> {
    /// Its header as it came.
    pub header: &'a BatchHeader,
    /// Everything behind the header.
    pub body: &'a [u8],
    /// Give all records this timestamp.
    pub log_append_time: Option<Timestamp>,
}

/// Selects the checks of an append, and whether a full device refuses it.
#[derive(Clone, Copy, Debug)]
pub(super) enum AppendClass {
    Ordinary,
    Marker(Marker),
    /// A coordinator's record that ends a transaction.
    Decision,
    /// A batch of the partition's leader, which has checked and stamped it.
    Follower {
        /// The log end offset that it follows. Gaps are valid, so nothing else would show a refused batch.
        after: Offset,
        /// It came with enough others to be synced in its segment.
        is_bulk: bool,
    },
}

/// Bytes of an append in the write-ahead log, with a block that may have to be carried along.
pub(super) const fn with_carried(bytes: usize) -> usize {
    bytes + 2 * BLOCK_BYTES
}

/// What became of an append.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// Decided.
    Answered(AppendAnswer),
    /// Appended; [`StoreEvent::Appended`] follows.
    Pending,
    /// Nothing was done for lack of room: try again after [`StoreEvent::Room`].
    NoRoom,
}

/// What appends wait for, by what it takes to bring it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Lack {
    /// The commit under way has to complete: under full load, that is always so.
    Commit,
    /// A checkpoint has to free what the write-ahead log or the device has.
    Checkpoint,
    /// Partitions have to give up memory that a checkpoint brings to disk.
    Memory,
}

/// Entry headers, blocks and chunks that appends take beside their bytes.
const ROOM_SLACK_BYTES: usize = 64 << 10;
/// What an append needs at least to be worth trying again.
const ROOM_BYTES: usize = 1 << 20;

/// What happens when the write-ahead log is durable up to a number.
#[derive(Clone, Copy, Debug)]
struct Commit {
    lsn: Lsn,
    slot: u32,
    end: LogEnd,
    answer: Option<(Reply, Appended)>,
    /// A carried block is logged: the partition's writes may go on.
    releases: bool,
}

/// An append that found no room, with its bytes.
#[derive(Debug)]
struct Queued {
    class: AppendClass,
    id: TopicPartition,
    header: BatchHeader,
    body: MemoryRange,
    log_append_time: Option<Timestamp>,
    reply: Option<Reply>,
}

/// Commits that are not durable yet, in the order of their numbers.
#[derive(Debug, Default)]
pub(super) struct Commits {
    queue: VecDeque<Commit>,
    /// Empty, kept for its memory.
    pub(super) woken: Vec<Waiter>,
    /// Appends that wait for room, in order; others wait behind them.
    queued: VecDeque<Queued>,
    /// Appends to partitions that are about to go on in another log directory, or have too much on its
    /// way to their segments: nobody else waits for them.
    held_back: VecDeque<Queued>,
    /// [`Store::has_room`] has turned a request away since the last [`StoreEvent::Room`].
    pub(super) requests_wait: bool,
}

impl Commits {
    /// Notes what is durable when the write-ahead log is up to `lsn`.
    pub(super) fn push(
        &mut self,
        lsn: Lsn,
        slot: u32,
        end: LogEnd,
        answer: Option<(Reply, Appended)>,
    ) {
        self.queue.push_back(Commit { lsn, slot, end, answer, releases: false });
    }

    /// Appends that are not durable yet, and those that wait for room.
    pub(super) fn waiting(&self) -> (usize, usize) {
        (self.queue.len(), self.queued.len() + self.held_back.len())
    }

    /// Whether a commit of the partition is pending.
    pub(super) fn has(&self, slot: u32) -> bool {
        self.queue.iter().any(|commit| commit.slot == slot)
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
    /// Appends a batch to the partition in `slot`. With no `reply`, nobody waits for the answer.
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
        if self.roles.is_member
            && let Err(error) = self.admit(class, slot, batch.header, reply, now)
        {
            return Outcome::Answered(Err(error));
        }
        if self.commits.has_queued() {
            // Behind those that came first: whether a sequence follows is only known then.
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
        if let Some(lack) = self.make_room(slot, bytes, bypasses) {
            self.wait_for(lack, with_carried(bytes));
            return Outcome::NoRoom;
        }
        self.append_in_room(class, slot, batch, reply, bypasses, now)
    }

    /// Judges a batch by its header. Returns the batch that it duplicates, if any.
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

    /// Whether `bytes` for a partition would wait for space on a device, which nothing here brings.
    pub(super) fn refuses(&mut self, slot: u32, bytes: usize) -> bool {
        let directory = self.partitions[slot as usize].log.log_directory();
        self.log_lacks_space
            || self.directories.space_of(directory).is_full()
            || self.waits_in_vain(bytes)
    }

    /// Whether `bytes` would wait for the write-ahead log, and that for space.
    fn waits_in_vain(&mut self, bytes: usize) -> bool {
        self.checkpointer.is_in_vain()
            && self.lacks_log(with_carried(bytes)) == Some(Lack::Checkpoint)
    }

    /// What the write-ahead log lacks to take `bytes`.
    pub(super) fn lacks_log(&mut self, bytes: usize) -> Option<Lack> {
        let has_room = self.wal.has_room(bytes, Urgency::Ordinary);
        let lack = if self.wal.awaits_commit() { Lack::Commit } else { Lack::Checkpoint };
        (!has_room).then_some(lack)
    }

    /// Appends of `bytes` wait for this from now on, until [`StoreEvent::Room`].
    fn wait_for(&mut self, lack: Lack, bytes: usize) {
        self.room_wanted = self.room_wanted.max(Some(lack));
        self.room_wanted_bytes = self.room_wanted_bytes.max(bytes);
        if lack > Lack::Commit {
            self.figures.shortages += 1;
            self.checkpointer.hurry();
        }
    }

    /// Appends a batch whose body another core has copied, or keeps it until there is room.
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

    /// Keeps an append until there is room; [`StoreEvent::Appended`] follows.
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
        if self.commits.queued.is_empty() && self.slot(id).is_some_and(|it| self.holds_back(it)) {
            return self.commits.held_back.push_back(queued);
        }
        self.wait_for(Lack::Commit, 0);
        self.commits.queued.push_back(queued);
    }

    /// Whether appends to the partition in `slot` wait for nothing that others wait for.
    fn holds_back(&self, slot: u32) -> bool {
        (self.moves.hold_back(slot) || self.bypass_is_full(slot)) && !self.stopping
    }

    /// Refuses the appends that wait for room in a partition: they belong to a leadership that has ended.
    pub(super) fn refuse_queued(&mut self, slot: u32, now: Now) {
        self.partitions[slot as usize].unsettled.queued = 0;
        let partition = &mut self.partitions[slot as usize].partition;
        for queue in [&mut self.commits.held_back, &mut self.commits.queued] {
            for queued in queue.iter().filter(|queued| queued.id == partition.id) {
                let Some(reply) = queued.reply else { continue };
                partition.producers.refused(&queued.header, now);
                self.events.push(StoreEvent::Appended(reply, Err(AppendError::NotHere)));
            }
            queue.retain(|queued| queued.id != partition.id);
        }
    }

    /// Lets appends go on that were held back: they came before all that are queued by now.
    pub(super) fn release_appends(&mut self) {
        while let Some(last) = self.commits.held_back.pop_back() {
            self.commits.queued.push_front(last);
            self.wait_for(Lack::Commit, 0);
        }
    }

    /// Appends what waited for room, as far as there is.
    pub(super) fn append_queued(&mut self, now: Now) {
        let mut queued = std::mem::take(&mut self.commits.queued);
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
                    self.commits.held_back.push_back(next);
                }
                Outcome::NoRoom => {
                    queued.push_front(next);
                    break;
                }
            }
        }
        self.commits.queued = queued;
    }

    /// Whether a request with appends of `bytes` together may go ahead: they have room, are refused at once,
    /// or take their place in the queue. If not, [`StoreEvent::Room`] follows.
    ///
    /// Requests are served in the order of their arrival. Other cores may keep the queue filled for ever, so a
    /// request does not wait for its end. Room that comes free is for the requests that were turned away.
    pub fn has_room(&mut self, bytes: usize) -> bool {
        if self.commits.has_queued() {
            return true;
        }
        // Requests that are larger are taken when half is free; their batches wait one by one.
        let bytes = (bytes + ROOM_SLACK_BYTES).min(self.chunks.bytes_max() / 2);
        let lack = self.lacks(bytes).or(self.commits.requests_wait.then_some(Lack::Commit));
        if let Some(lack) = lack {
            self.commits.requests_wait = true;
            self.wait_for(lack, bytes);
        }
        lack.is_none()
    }

    /// What appends of `bytes` together have to wait for.
    fn lacks(&mut self, bytes: usize) -> Option<Lack> {
        if self.log_lacks_space || self.directories.are_full() || self.waits_in_vain(bytes) {
            return None;
        }
        let memory = |store: &mut Self| !store.chunks.has_room(bytes) && !store.evict(bytes);
        self.lacks_log(bytes).or_else(|| memory(self).then_some(Lack::Memory))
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
            self.wal.keep_together(with_carried(batch.header.total_bytes()), Urgency::Ordinary);
            self.carry(slot, true);
        }
        let partition = &self.partitions[slot as usize];
        let prepared = match class {
            AppendClass::Follower { .. } => partition.place(*batch.header),
            _ => partition.prepare(batch.header, batch.log_append_time),
        };
        let head = prepared.header.encode();
        let lsn = (!bypasses).then(|| self.log_batch(slot, prepared.place, &head, batch.body));
        self.append_to_tail(slot, &prepared, (&head, batch.body), now);
        let partition = &self.partitions[slot as usize];
        let appended = Appended {
            base_offset: prepared.header.base_offset,
            log_append_time: batch.log_append_time.unwrap_or(Timestamp::NONE),
            log_start_offset: partition.log.start_offset(),
            at: (now.instant, now.instant),
            checkpoint_until: self.checkpointer.ran_until(now.instant),
        };
        let early = partition.acknowledges_from_memory(batch.header)
            || planted(Bug::AcknowledgeBeforeCommit);
        let end = partition.end();
        let answer = reply.filter(|_| !early).map(|reply| (reply, appended));
        let (place, bytes) = (prepared.place, prepared.header.total_bytes());
        self.usage.count(slot, bytes as u64);
        match lsn {
            Some(lsn) => self.commits.push(lsn, slot, end, answer),
            None => self.bypass.add(slot, Unlogged { place, bytes, end, answer }),
        }
        if early {
            if lsn.is_some() {
                self.pace.unawaited(now.instant);
            }
            self.show(slot);
            return self.acknowledge(slot, reply, appended);
        }
        Outcome::Pending
    }

    #[inline]
    fn append_to_tail(&mut self, slot: u32, prepared: &Prepared, bytes: (&[u8], &[u8]), now: Now) {
        let partition = &mut self.partitions[slot as usize].partition;
        let before = partition.log.unreserved_bytes();
        let full_chunks = partition.log.full_chunks();
        let (producers, header) = (&partition.producers, &prepared.header);
        // Also without producers: a truncation would otherwise search earlier segments for them.
        let snapshot = || Some(producers.snapshot());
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
            // Room for its marker, until the next checkpoint counts the open transactions.
            self.wal.add_carried();
        }
        partition.appended(prepared, bytes.1, now);
        let space = self.directories.space_of(partition.log.log_directory());
        space.reserved(before, partition.log.unreserved_bytes());
        self.note_full_chunks(slot, full_chunks);
        if filled {
            self.chunk_filled(slot, now.instant);
        }
    }

    /// Logs a batch of a partition.
    pub(super) fn log_batch(&mut self, slot: u32, place: Place, head: &[u8], body: &[u8]) -> Lsn {
        let partition = &mut self.partitions[slot as usize];
        let meta = EntryMeta {
            kind: EntryKind::Append,
            partition: partition.id,
            sequence: partition.sequence.next(),
            segment_base_offset: place.segment_base_offset,
            position: place.position,
        };
        let logged = self.wal.append(&meta, head, body, Urgency::Ordinary);
        if partition.is_recorded() {
            self.checkpointer.changed(slot);
        }
        if partition.needed_generation().is_none() {
            self.wal.add_carried();
        }
        partition.logged(logged.generation, place);
        logged.lsn
    }

    /// A batch that is there already: its answer waits until the original is final.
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
        let log_start_offset = partition.log.start_offset();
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
            self.commits.push(self.wal.last_lsn(), slot, end, answer);
        }
        Outcome::Pending
    }

    /// What an append of `bytes` lacks, after others have given up memory that they can spare.
    fn make_room(&mut self, slot: u32, bytes: usize, bypasses: bool) -> Option<Lack> {
        let partition = &self.partitions[slot as usize];
        let reserved = partition.log.reserved_ahead() >= bytes as u64;
        let space = self.directories.space_of(partition.log.log_directory());
        if !reserved && !space.has_room(bytes as u64) {
            // Space for its own segment, so that it need not rely on the common reserve.
            let mut queue = DiskQueue::new(Owner::Log(slot).encode(), &mut self.requests);
            self.partitions[slot as usize].log.reserve(&mut queue);
            // A log without a segment has nothing to reserve for: what others hold must go.
            return Some(Lack::Checkpoint);
        }
        let lack = if bypasses { None } else { self.lacks_log(with_carried(bytes)) };
        lack.or_else(|| (!self.make_memory(slot, bytes)).then_some(Lack::Memory))
    }

    /// Puts the bytes of the last block, which is not full, into the newest file of the write-ahead
    /// log. With `holds`, they stand in the segment only, and it is not written until the entry is
    /// durable.
    pub(super) fn carry(&mut self, slot: u32, holds: bool) -> Option<Logged> {
        // Should there be no room at all, the next checkpoint tries again.
        if !self.wal.has_room(BLOCK_BYTES, Urgency::MakesRoom) {
            return None;
        }
        let partition = &mut self.partitions[slot as usize];
        let (place, bytes) = partition.log.partial_block()?;
        let Place { segment_base_offset, position } = place;
        let meta = EntryMeta {
            kind: EntryKind::Carry,
            partition: partition.id,
            sequence: partition.sequence,
            segment_base_offset,
            position,
        };
        let logged = self.wal.append(&meta, &[], &bytes, Urgency::MakesRoom);
        if partition.needed_generation().is_none() {
            self.wal.add_carried();
        }
        partition.carried(logged.generation, place);
        let end = partition.end();
        if holds {
            partition.log.hold();
        }
        let commit = Commit { lsn: logged.lsn, slot, end, answer: None, releases: holds };
        self.commits.queue.push_back(commit);
        Some(logged)
    }

    /// The write-ahead log is durable up to a new number: answers and shows what that covers.
    pub(super) fn wal_committed(&mut self, now: Now) {
        let durable = self.wal.durable_lsn();
        while let Some(commit) = self.commits.queue.pop_front_if(|commit| commit.lsn <= durable) {
            let Commit { slot, end, answer, releases, .. } = commit;
            let partition = &mut self.partitions[slot as usize];
            let is_online = self.directories.is_online(partition.log.log_directory());
            let releases = releases && !planted(Bug::ForgetRelease);
            if (releases || partition.log.awaits_first_commit()) && is_online {
                let mut queue = DiskQueue::new(Owner::Log(slot).encode(), &mut self.requests);
                partition.log.release(&mut queue);
            }
            partition.set_durable_end(end);
            self.show(slot);
            if let Some((reply, mut appended)) = answer {
                appended.at.1 = now.instant;
                appended.checkpoint_until = self.checkpointer.ran_until(now.instant);
                if let Outcome::Answered(answer) = self.acknowledge(slot, Some(reply), appended) {
                    self.events.push(StoreEvent::Appended(reply, answer));
                }
            }
        }
    }

    /// Whether `bytes` of metadata, or of a log start, can be logged now; else in a later turn.
    pub fn has_metadata_room(&mut self, bytes: usize) -> bool {
        // On a full device the entry may be the deletion that frees space.
        let is_full =
            self.wal.is_starved() || self.checkpointer.is_in_vain() || self.directories.are_full();
        let has_room = self.wal.has_room(bytes, Urgency::MakesRoom)
            && (is_full || self.wal.can_carry_after(bytes));
        // A shard without appends has no other reason for the checkpoint that frees its log.
        if !has_room && !self.waits_for_checkpoint() {
            self.wait_for(Lack::Checkpoint, bytes);
        }
        has_room
    }

    /// Logs an entry of the metadata log, which belongs to no partition. It is durable when
    /// [`Wal::durable_lsn`](crate::wal::Wal::durable_lsn) reaches its number.
    ///
    /// # Panics
    /// When there is no room.
    pub fn log_metadata(&mut self, entry: &[u8]) -> Logged {
        let meta = EntryMeta {
            kind: EntryKind::Metadata,
            partition: TopicPartition::default(),
            sequence: PartitionSequence::new(0),
            segment_base_offset: Offset::ZERO,
            position: Position::ZERO,
        };
        self.wal.append(&meta, entry, &[], Urgency::MakesRoom)
    }

    /// Raises the epoch in which a partition is led.
    pub fn set_leader_epoch(&mut self, slot: u32, epoch: LeaderEpoch) {
        let partition = &mut self.partitions[slot as usize];
        assert!(epoch >= partition.leader_epoch, "leader epochs never go back");
        partition.leader_epoch = epoch;
    }

    /// Whether an append that found no room before has a chance now.
    pub(super) fn has_room_again(&mut self) -> bool {
        let mut bytes = ROOM_BYTES.min(self.config.wal.commit_bytes_max);
        if self.wal.is_starved() {
            // No more comes by itself: who found too little would only find that again.
            bytes = bytes.max(self.room_wanted_bytes);
        }
        let bytes = bytes.min(self.chunks.bytes_max() / 2);
        let lack = self.lacks(bytes);
        if let Some(lack) = lack
            && Some(lack) > self.room_wanted
        {
            // What was waited for has come, and was not enough.
            self.wait_for(lack, 0);
        }
        lack.is_none()
    }
}
