//! One write-ahead log, the entries that partitions add to it, and the work that waits for its
//! commits.

use std::collections::VecDeque;

use super::deferred::Deferred;
use super::meter::LaneMeter;
use super::pace::Pace;
use super::scheduler::DiskScheduler;
use super::{Admission, Checkpointer, Lack, PendingBatch, StallWatch};
use crate::io::{BLOCK_BYTES, DiskError, DiskQueue, DiskResult};
use crate::log::Place;
use crate::partition::{LogEnd, Partition, Prepared};
use crate::planted::{Bug, planted};
use crate::record::BatchHeader;
use crate::store::append::PendingAnswer;
use crate::store::directories::{Directories, FIRST};
use crate::store::output::Outputs;
use crate::store::synced::BatchOutline;
use crate::store::table::{PartitionTable, StoredPartition};
use crate::store::{AppendError, DiskPace, DiskShortage, StoreConfig};
use crate::types::{Instant, Lsn};
use crate::wal::{EntryKind, EntryMeta, LaneClaim, Logged, Urgency, Wal};

/// The room that an append of `bytes` needs in the write-ahead log, including a possible copy of
/// the segment's partial last block.
pub(crate) const fn with_carried(bytes: usize) -> usize {
    bytes + 2 * BLOCK_BYTES
}

/// Work to do once a write-ahead log is durable up to `lsn`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Commit {
    lsn: Lsn,
    pub(crate) slot: u32,
    pub(crate) end: LogEnd,
    pub(crate) answer: Option<PendingAnswer>,
    /// Set if the entry is a copy of the segment's partial last block, and the partition's segment
    /// writes wait until that copy is durable.
    pub(crate) releases: bool,
}

/// One write-ahead log, and the work that waits for it.
#[derive(Debug)]
pub(crate) struct CommitLane {
    wal: Wal,
    /// The index of its log directory.
    directory: usize,
    /// Work that waits for commits, in LSN order.
    commits: VecDeque<Commit>,
    pace: Pace,
    pub(super) disk_pace: DiskPace,
    pub(super) meter: LaneMeter,
    /// Set while batches that are acknowledged from memory come fast enough to fill rounds.
    pub(super) is_streaming: bool,
    /// Paces the background requests for the same device.
    scheduler: DiskScheduler,
    commit_begun: Instant,
    /// Set after the device refused a commit. Appends are refused until it has free space.
    lacks_space: bool,
    /// The log counts as full until this instant, after it had no room for a batch.
    is_full_until: Instant,
    pub(super) admission: Admission,
    pub(super) checkpointer: Checkpointer,
    pub(super) watch: StallWatch,
    checkpoints: LaneCheckpoints,
    /// Set once the directory has failed, or had no space for the lane.
    is_closed: bool,
}

/// The checkpoint state of one write-ahead log.
#[derive(Debug, Default)]
pub(super) struct LaneCheckpoints {
    /// The log's written bytes and free bytes when the last checkpoint began.
    pub(super) written_bytes: u64,
    free_bytes: u64,
    /// Partial blocks are copied out of the files before this generation, and never into them. It
    /// rises only while the reserve is intact, or once those files are freed. Repeated checkpoints
    /// therefore copy no partition into the reserve twice.
    pub(super) first_recent_generation: u64,
    /// The current checkpoint relies on the entries up to this one.
    pub(super) awaited: Lsn,
    /// The generation with which replay starts by the checkpoint that is being written.
    pub(super) next_generation: u64,
    /// Set if the last checkpoint freed nothing for waiting appends, and the device has no room for
    /// more files.
    pub(super) in_vain: bool,
}

impl CommitLane {
    pub(super) fn new(wal: Wal, directory: usize, config: &StoreConfig) -> Self {
        Self {
            wal,
            directory,
            commits: VecDeque::new(),
            pace: Pace::default(),
            disk_pace: DiskPace::default(),
            meter: LaneMeter::default(),
            is_streaming: false,
            scheduler: DiskScheduler::new(config.background_piece_bytes),
            commit_begun: Instant::new(0),
            lacks_space: false,
            is_full_until: Instant::new(0),
            admission: Admission::default(),
            checkpointer: Checkpointer::default(),
            watch: StallWatch::default(),
            checkpoints: LaneCheckpoints::default(),
            is_closed: false,
        }
    }

    /// Whether the entry `lsn` is durable, or never will be.
    pub(crate) fn has_settled(&self, lsn: Lsn) -> bool {
        self.wal.durable_lsn() >= lsn || self.is_closed
    }

    /// Whether this is a lane whose commit waits for disk space.
    pub(crate) fn is_stuck(&self) -> bool {
        self.directory != FIRST && !self.is_closed && self.wal.is_refused()
    }

    /// Whether background work should wait for the commit in flight. A commit that found the device
    /// full does not count, since background work may be needed to free space for it.
    #[inline]
    pub(super) fn awaits_commit(&self) -> bool {
        self.wal.is_committing() && !self.wal.is_refused() && !self.is_closed
    }

    /// Why the log cannot take `bytes` now, if it cannot.
    pub(crate) fn lacks(&mut self, bytes: usize) -> Option<Lack> {
        let has_room = self.wal.has_room(bytes, Urgency::Ordinary);
        let lack = if self.wal.awaits_commit() { Lack::Commit } else { Lack::Checkpoint };
        (!has_room).then_some(lack)
    }

    /// Notes that the partition is durable up to `end` once this log is durable up to its last
    /// entry.
    #[inline]
    pub(super) fn await_last(&mut self, slot: u32, end: LogEnd, answer: Option<PendingAnswer>) {
        let lsn = self.wal.last_lsn();
        self.commits.push_back(Commit { lsn, slot, end, answer, releases: false });
    }

    #[inline]
    pub(crate) fn wal(&self) -> &Wal {
        &self.wal
    }

    #[cfg(test)]
    pub(crate) fn wal_mut(&mut self) -> &mut Wal {
        &mut self.wal
    }

    /// Takes the next work whose entry is durable.
    #[inline]
    pub(super) fn next_durable(&mut self) -> Option<Commit> {
        self.commits.pop_front_if(|it| it.lsn <= self.wal.durable_lsn())
    }

    /// Call it after each disk result. Returns whether the log needs the directory's reserve.
    pub(super) fn check_space(&mut self) -> bool {
        self.lacks_space |= self.wal.is_refused();
        if self.wal.is_homeless() && self.directory != FIRST {
            // Nothing is logged yet, so the directory's partitions can use the first log instead.
            self.is_closed = true;
            self.checkpointer.end();
            return false;
        }
        self.wal.is_homeless() || self.wal.is_refused()
    }

    /// Reserves room for a copy of an arriving partition's partial last block, and for the end
    /// marker of each of its open transactions.
    pub(super) fn reserve_for(&mut self, partition: &Partition) {
        (0..=partition.producers.open_transaction_count()).for_each(|_| self.wal.add_carried());
    }

    /// Whether a commit of the partition is pending.
    pub(super) fn awaits_commit_of(&self, slot: u32) -> bool {
        self.commits.iter().any(|commit| commit.slot == slot)
    }

    /// Fails a deleted partition's appends without waiting for their commit.
    pub(super) fn drop_commits_of(&mut self, slot: u32, out: &mut Outputs) {
        self.commits.retain(|commit| {
            let answer = commit.answer.filter(|_| commit.slot == slot);
            out.refuse(answer.into_iter(), AppendError::NotHere);
            commit.slot != slot
        });
    }

    /// Logs a batch. Borrow the partition with `PartitionTable::change`.
    pub(super) fn log_batch(
        &mut self,
        partition: &mut StoredPartition,
        place: Place,
        head: &[u8],
        body: &[u8],
    ) {
        let meta = partition.next_entry(EntryKind::Append, place);
        let logged = self.wal.append(&meta, head, body, Urgency::Ordinary);
        if partition.needed_generation().is_none() {
            self.wal.add_carried();
        }
        partition.logged(logged.generation, place);
    }

    /// Logs a deferred batch whole. If that is not possible, returns the reason.
    pub(super) fn log_from_tail(
        &mut self,
        slot: u32,
        batch: &PendingBatch,
        table: &mut PartitionTable,
    ) -> Option<Lack> {
        if let Some(lack) = self.lacks(batch.bytes) {
            return Some(lack);
        }
        // A checkpoint's sync may have allowed the batch's eviction.
        let bytes = table[slot].log.in_memory(batch.place, batch.bytes);
        let Some(bytes) = bytes else { return Some(Lack::Checkpoint) };
        self.log_batch(table.change(slot), batch.place, &bytes, &[]);
        None
    }

    /// Copies the segment's partial last block into the newest file of the write-ahead log. Set
    /// `holds` if the block's only durable copy is in the segment. Segment writes then wait until
    /// the new copy is durable, so that a torn rewrite of the block loses nothing.
    pub(super) fn carry(
        &mut self,
        slot: u32,
        partition: &mut StoredPartition,
        holds: bool,
    ) -> Option<Logged> {
        let Self { wal, commits, .. } = self;
        // If the write-ahead log has no room for the copy, the next checkpoint tries again.
        if !wal.has_room(BLOCK_BYTES, Urgency::MakesRoom) {
            return None;
        }
        let (place, bytes) = partition.log.partial_block()?;
        let meta = EntryMeta {
            sequence: partition.sequence,
            ..partition.next_entry(EntryKind::Carry, place)
        };
        let logged = wal.append(&meta, &[], &bytes, Urgency::MakesRoom);
        if partition.needed_generation().is_none() {
            wal.add_carried();
        }
        partition.carried(logged.generation, place);
        let end = partition.end();
        if holds {
            partition.log.hold();
        }
        commits.push_back(Commit { lsn: logged.lsn, slot, end, answer: None, releases: holds });
        Some(logged)
    }

    pub(crate) fn directory(&self) -> usize {
        self.directory
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed
    }

    pub(super) fn lacks_space(&self) -> bool {
        self.lacks_space
    }

    #[inline]
    pub(crate) fn admission(&self) -> &Admission {
        &self.admission
    }

    #[inline]
    pub(crate) fn checkpointer(&self) -> &Checkpointer {
        &self.checkpointer
    }

    /// Whether the lane's disk has stopped responding. Only a shard with several lanes checks that.
    pub(crate) fn is_stalled(&self) -> bool {
        self.watch.is_stalled()
    }

    pub(super) fn commit_begun(&self) -> Instant {
        self.commit_begun
    }

    pub(super) fn waiting_count(&self) -> usize {
        self.commits.len()
    }

    pub(super) fn scheduler(&self) -> &DiskScheduler {
        &self.scheduler
    }

    pub(super) fn scheduler_mut(&mut self) -> &mut DiskScheduler {
        &mut self.scheduler
    }

    #[inline]
    pub(super) fn tick_scheduler(&mut self, now: Instant, is_late: bool) {
        self.scheduler.tick(now, self.awaits_commit(), is_late || self.is_closed);
    }

    pub(super) fn create(&mut self, queue: &mut DiskQueue<'_>) {
        self.wal.create(queue);
    }

    pub(super) fn resize(&mut self, target: u64, queue: &mut DiskQueue<'_>) -> u64 {
        if self.is_closed { target } else { self.wal.resize(target, queue) }
    }

    pub(super) fn prepare_opening(&mut self, count: usize, queue: &mut DiskQueue<'_>) -> bool {
        self.wal.prepare_opening(count, queue)
    }

    pub(super) fn share_limit(&mut self, lanes: u64) {
        self.wal.share_limit(lanes);
    }

    pub(super) fn set_earlier_bytes(&mut self, bytes: u64) {
        self.wal.set_earlier_bytes(bytes);
    }

    pub(super) fn follow(&mut self, pace: DiskPace) {
        let lacks_operations = pace.shortage == DiskShortage::Operations;
        // A disk that wants few logs without a shortage was short of operations a moment ago.
        let avoids_bursts =
            lacks_operations || (pace.shortage == DiskShortage::Nothing && pace.wants_few_logs);
        self.disk_pace = pace;
        self.scheduler.allowance = pace.maintenance_bytes_per_second;
        self.scheduler.saving_gap = lacks_operations.then_some(pace.gap);
        self.scheduler.avoids_bursts = avoids_bursts;
        // A burst of zeros stalls a disk that is short of bytes. At the pace that avoids bursts, the log
        // would be full before its next file had its zeros.
        self.wal.skip_zeros(avoids_bursts || pace.shortage == DiskShortage::Bytes);
    }

    pub(super) fn set_frugal(&mut self, is_frugal: bool) {
        self.wal.set_frugal(is_frugal);
    }

    /// When the delayed commit is due, or the scheduler has credit for a waiting request.
    #[inline]
    pub(super) fn deadline(&self, may_commit: bool) -> Option<Instant> {
        let scheduler = self.scheduler.deadline(self.awaits_commit());
        // No timer is needed during a commit: its completion starts the next one.
        match self.pace.deadline().filter(|_| !self.wal.is_committing() && may_commit) {
            Some(due) => scheduler.into_iter().chain([due]).min(),
            None => scheduler,
        }
    }

    /// Commits the staged entries if that is due or urgent. Returns whether a commit has begun.
    #[inline]
    pub(super) fn begin_commit(
        &mut self,
        now: Instant,
        is_urgent: bool,
        queue: &mut DiskQueue<'_>,
    ) -> bool {
        if !(self.pace.is_due(&self.wal, now) || self.admission.lack().is_some() || is_urgent) {
            return false;
        }
        let (commits, _) = self.wal.written();
        self.wal.flush(queue);
        let has_begun = self.wal.written().0 > commits;
        if has_begun {
            self.commit_begun = now;
            self.pace.begun();
        }
        has_begun
    }

    /// Handles a disk result. Returns the bytes of the commit that has become durable, if any.
    pub(super) fn completed(
        &mut self,
        token: u32,
        result: DiskResult,
        now: Instant,
        queue: &mut DiskQueue<'_>,
    ) -> Result<Option<usize>, DiskError> {
        let bytes = self.wal.committing_bytes();
        let is_durable = self.wal.completed(token, result, queue)?;
        if is_durable {
            self.scheduler.committed(bytes, now);
        }
        Ok(is_durable.then_some(bytes))
    }

    /// Takes no more entries, and fails the appends that waited for a commit.
    pub(super) fn close(&mut self, out: &mut Outputs) {
        (self.is_closed, self.watch) = (true, StallWatch::default());
        self.checkpointer.end();
        out.refuse(self.commits.drain(..).filter_map(|commit| commit.answer), AppendError::Offline);
    }

    pub(super) fn is_full(&self, now: Instant) -> bool {
        self.lacks_space || now < self.is_full_until
    }

    pub(super) fn count_as_full(&mut self, until: Instant) {
        self.is_full_until = until;
    }

    pub(super) fn space_seen(&mut self) {
        self.lacks_space = self.wal.is_refused();
    }

    /// Retries the work that failed because the device was full.
    pub(super) fn retry(&mut self, spare_bytes: u64, queue: &mut DiskQueue<'_>) {
        self.wal.retry_commit(queue);
        self.wal.retry_files(spare_bytes, queue);
        self.checkpoints.in_vain = false;
    }

    /// Whether `bytes` fit if they may use the reserve.
    pub(super) fn has_reserve(&mut self, bytes: usize) -> bool {
        self.wal.has_room(bytes, Urgency::MakesRoom)
    }

    /// Whether `bytes` fit and, unless the device is full, leave room for the next checkpoint.
    pub(super) fn has_urgent_room(&mut self, bytes: usize, is_full: bool) -> bool {
        self.has_reserve(bytes)
            && (is_full || self.wal.is_starved() || self.wal.can_carry_after(bytes))
    }

    /// Places the next `bytes` in one commit, and in the reserve if they fit nowhere else.
    pub(super) fn keep_together(&mut self, bytes: usize) {
        self.wal.keep_together(bytes, Urgency::MakesRoom);
    }

    /// Logs an entry that may use the reserve.
    pub(super) fn log_urgent(&mut self, meta: &EntryMeta, payload: &[u8]) -> Logged {
        self.wal.append(meta, payload, &[], Urgency::MakesRoom)
    }

    pub(super) fn set_carried(&mut self, blocks: usize) {
        self.wal.set_carried(blocks);
    }

    pub(super) fn checkpoints(&self) -> &LaneCheckpoints {
        &self.checkpoints
    }

    /// The claim on this lane. Once the lane has a checkpoint, that names the first file to replay.
    pub(super) fn claim(&self, directories: &Directories) -> LaneClaim {
        LaneClaim::open(self.wal.id(), directories.place(self.directory).id, 1)
    }

    pub(super) fn checkpoint_begun(&mut self) {
        self.checkpoints.written_bytes = self.wal.written().1;
        if self.wal.can_carry_all()
            || self.checkpoints.first_recent_generation <= self.wal.oldest_generation()
        {
            self.checkpoints.first_recent_generation = self.wal.newest_generation();
        }
        self.checkpoints.free_bytes = self.wal.free_bytes();
    }

    pub(super) fn states_captured(&mut self) {
        self.checkpoints.awaited = self.wal.last_lsn();
    }

    pub(super) fn plan_replay(&mut self, generation: u64) {
        self.checkpoints.next_generation = generation;
    }

    /// Frees the files that the durable checkpoint does not need. Returns whether another
    /// checkpoint may free more.
    pub(super) fn recycle(&mut self, has_changes: bool, may_give_up: bool) -> bool {
        let Self { wal, checkpoints, .. } = self;
        let freed = wal.recycle(checkpoints.next_generation);
        // Another checkpoint is worth trying if this one increased the free room in the write-ahead
        // log, or if some partitions still have unrecorded changes.
        let another_helps = (freed && wal.free_bytes() > checkpoints.free_bytes) || has_changes;
        checkpoints.in_vain = may_give_up && wal.is_starved() && !another_helps;
        another_helps && wal.wants_files()
    }

    /// Returns whether a file is being made for a log that has no room left for any entry.
    pub(super) fn grow_if_exhausted(&mut self, queue: &mut DiskQueue<'_>) -> bool {
        self.wal.grow_if_exhausted(queue)
    }
}

/// The steps of one append in its lane.
pub(crate) struct LaneWriter<'a> {
    pub(super) lane: &'a mut CommitLane,
    /// Set if the append waits for a round.
    pub(super) deferred: Option<&'a mut Deferred>,
}

impl LaneWriter<'_> {
    /// Adds a batch to the write-ahead log, unless the batch waits for a round.
    #[inline]
    pub(crate) fn log_append(
        &mut self,
        slot: u32,
        prepared: &Prepared,
        (head, body): (&[u8], &[u8]),
        table: &mut PartitionTable,
    ) {
        let defers = self.deferred.is_some();
        let partition = if defers { &mut table[slot] } else { table.change(slot) };
        let (lane, header) = (&mut *self.lane, &prepared.header);
        if !defers {
            if partition.must_carry() && !planted(Bug::ForgetCarriedBlock) {
                lane.wal.keep_together(with_carried(header.total_bytes()), Urgency::Ordinary);
                lane.carry(slot, partition, true);
            }
            lane.log_batch(partition, prepared.place, head, body);
        } else if lane.is_streaming || lane.disk_pace.shortage != DiskShortage::Nothing {
            partition.log.gather_writes(true);
        }
        if header.attributes.is_transactional()
            && !partition.producers.has_open_transaction(header.producer_id)
        {
            // This batch opens a transaction: reserve write-ahead log room for its end marker. The
            // next checkpoint recomputes the reservation from the transactions still open.
            lane.wal.add_carried();
        }
    }

    /// Counts a batch for the gauge, and earns credit for background work. `is_maintained` means that
    /// the partition is compacted or moving.
    #[inline]
    pub(crate) fn count_batch(&mut self, bytes: usize, is_maintained: bool, is_large: bool) {
        if is_large {
            self.lane.meter.took_large_batch(bytes);
        }
        self.lane.scheduler.appended(bytes, is_maintained);
    }

    /// Keeps the append until [`CommitLane::next_durable`] returns it. A duplicate has no `batch`.
    /// `early` is the time of an acknowledgement from memory, after which the write may be delayed.
    #[inline]
    pub(crate) fn await_durable(
        self,
        (slot, partition): (u32, &StoredPartition),
        append: PendingBatch,
        batch: Option<(&BatchHeader, &[u8])>,
        early: Option<Instant>,
    ) {
        if let Some(deferred) = self.deferred {
            let outline = batch.map(|(header, body)| BatchOutline::of(header, body));
            return deferred.add(slot, partition, (append, outline), early);
        }
        self.lane.await_last(slot, append.end, append.answer);
        early.into_iter().for_each(|now| self.lane.pace.unawaited(now));
    }
}
