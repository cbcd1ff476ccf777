//! One write-ahead log, the entries that partitions add to it, and the work that waits for its
//! commits.

use std::collections::VecDeque;

use super::pace::Pace;
use super::{Lack, PendingBatch};
use crate::io::{BLOCK_BYTES, DiskError, DiskQueue, DiskResult};
use crate::log::Place;
use crate::partition::{LogEnd, Partition};
use crate::store::AppendError;
use crate::store::append::PendingAnswer;
use crate::store::directories::{Directories, FIRST};
use crate::store::output::Outputs;
use crate::store::table::{PartitionTable, StoredPartition};
use crate::types::{Instant, Lsn};
use crate::wal::{EntryKind, EntryMeta, LaneClaim, Logged, Urgency, Wal};

/// The room that an append of `bytes` needs in the write-ahead log, including a possible copy of
/// the segment's partial last block.
pub(super) const fn with_carried(bytes: usize) -> usize {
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
pub(crate) struct CommitLog {
    wal: Wal,
    /// The index of its log directory.
    directory: usize,
    /// Work that waits for commits, in LSN order.
    commits: VecDeque<Commit>,
    pace: Pace,
    /// Set while a commit is due, but the budget has no operations to spare for it.
    awaits_credit: bool,
    commit_begun: Instant,
    /// Set after the device refused a commit. Appends are refused until it has free space.
    lacks_space: bool,
    /// The log counts as full until this instant, after it had no room for a batch.
    is_full_until: Instant,
    /// Set once the directory has failed, or had no space for the lane.
    is_closed: bool,
}

impl CommitLog {
    pub(super) fn new(wal: Wal, directory: usize) -> Self {
        Self {
            wal,
            directory,
            commits: VecDeque::new(),
            pace: Pace::default(),
            awaits_credit: false,
            commit_begun: Instant::new(0),
            lacks_space: false,
            is_full_until: Instant::new(0),
            is_closed: false,
        }
    }

    /// Whether the entry `lsn` is durable, or never will be.
    pub(crate) fn has_settled(&self, lsn: Lsn) -> bool {
        self.wal.durable_lsn() >= lsn || self.is_closed
    }

    /// Whether this is another lane than the first, whose commit waits for disk space.
    pub(super) fn is_stuck(&self) -> bool {
        self.directory != FIRST && !self.is_closed && self.wal.is_refused()
    }

    /// Whether background work should wait for the commit in flight. A commit that found the device
    /// full does not count, since background work may be needed to free space for it.
    #[inline]
    pub(super) fn awaits_commit(&self) -> bool {
        self.wal.is_committing() && !self.wal.is_refused() && !self.is_closed
    }

    /// Why the log cannot take `bytes` now, if it cannot.
    pub(super) fn lacks(&mut self, bytes: usize) -> Option<Lack> {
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
    pub(super) fn wal(&self) -> &Wal {
        &self.wal
    }

    #[inline]
    pub(super) fn wal_mut(&mut self) -> &mut Wal {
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

    #[inline]
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed
    }

    #[inline]
    pub(crate) fn lacks_space(&self) -> bool {
        self.lacks_space
    }

    pub(crate) fn commit_begun(&self) -> Instant {
        self.commit_begun
    }

    pub(crate) fn waiting_count(&self) -> usize {
        self.commits.len()
    }

    /// Notes a staged entry that no client waits for.
    #[inline]
    pub(super) fn unawaited(&mut self, now: Instant) {
        self.pace.unawaited(now);
    }

    /// When the delayed commit is due, if the disk has credit from `paid_at`. No timer is needed during
    /// a commit: its completion starts the next one.
    #[inline]
    pub(super) fn deadline(&self, paid_at: Instant) -> Option<Instant> {
        let due = if self.awaits_credit { Some(paid_at) } else { self.pace.deadline() };
        due.filter(|_| !self.wal.is_committing())
    }

    /// Commits the staged entries if that is due and paid, or urgent. Returns whether a commit has begun, which
    /// none does while another is in flight.
    #[inline]
    pub(super) fn begin_commit(
        &mut self,
        now: Instant,
        is_paid: bool,
        is_urgent: bool,
        queue: &mut DiskQueue<'_>,
    ) -> bool {
        let is_due = self.pace.is_due(&self.wal, now);
        self.awaits_credit = is_due && !is_paid && !is_urgent && self.wal.staged().0 > 0;
        if self.awaits_credit || !(is_due || is_urgent) {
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
        queue: &mut DiskQueue<'_>,
    ) -> Result<Option<usize>, DiskError> {
        let bytes = self.wal.committing_bytes();
        Ok(self.wal.completed(token, result, queue)?.then_some(bytes))
    }

    /// Takes no more entries, and fails the appends that waited for a commit.
    pub(super) fn close(&mut self, out: &mut Outputs) {
        (self.is_closed, self.awaits_credit) = (true, false);
        out.refuse(self.commits.drain(..).filter_map(|commit| commit.answer), AppendError::Offline);
    }

    pub(crate) fn is_full(&self, now: Instant) -> bool {
        self.lacks_space || now < self.is_full_until
    }

    pub(super) fn count_as_full(&mut self, until: Instant) {
        self.is_full_until = until;
    }

    pub(super) fn space_seen(&mut self) {
        self.lacks_space = self.wal.is_refused();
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

    /// The claim on this lane. Once the lane has a checkpoint, that names the first file to replay.
    pub(crate) fn claim(&self, directories: &Directories) -> LaneClaim {
        LaneClaim::open(self.wal.id(), directories.place(self.directory).id, 1)
    }
}
