//! One write-ahead log, the entries that partitions add to it, and the work that waits for its
//! commits.

use std::collections::VecDeque;

use super::Lack;
use super::pace::Pace;
use super::scheduler::DiskScheduler;
use crate::io::BLOCK_BYTES;
use crate::log::Place;
use crate::partition::{LogEnd, Partition};
use crate::store::append::PendingAnswer;
use crate::store::directories::FIRST;
use crate::store::output::Outputs;
use crate::store::table::StoredPartition;
use crate::store::{AppendError, StoreConfig};
use crate::types::{Instant, Lsn};
use crate::wal::{EntryKind, EntryMeta, Logged, Urgency, Wal};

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
    pub(super) wal: Wal,
    /// The index of its log directory.
    pub(super) directory: usize,
    /// Work that waits for commits, in LSN order.
    pub(super) commits: VecDeque<Commit>,
    pub(super) pace: Pace,
    /// Paces the background requests for the same device.
    pub(super) scheduler: DiskScheduler,
    pub(super) commit_begun: Instant,
    /// Set after the device refused a commit. Appends are refused until it has free space.
    pub(super) lacks_space: bool,
    /// The log counts as full until this instant, after it had no room for a batch.
    pub(super) is_full_until: Instant,
    /// Why appends are held back, and the bytes that the oldest needs. Never set for the first log,
    /// whose appends wait in the store's common queue.
    pub(super) shortage: Option<(Lack, usize)>,
    pub(super) checkpoints: LaneCheckpoints,
    /// Set once the directory has failed, or had no space for the lane.
    pub(super) is_closed: bool,
}

/// What checkpoints remember of one log.
#[derive(Debug, Default)]
pub(super) struct LaneCheckpoints {
    /// The log's written bytes, newest generation and free bytes when the last checkpoint began.
    pub(super) written_bytes: u64,
    pub(super) newest_generation: u64,
    pub(super) free_bytes: u64,
    /// The current checkpoint relies on the entries up to this one.
    pub(super) awaited: Lsn,
    /// The generation with which replay starts by the durable checkpoint, and by the one that is
    /// being written.
    pub(super) replay_generation: u64,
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
            scheduler: DiskScheduler::new(config.background_piece_bytes),
            commit_begun: Instant::new(0),
            lacks_space: false,
            is_full_until: Instant::new(0),
            shortage: None,
            checkpoints: LaneCheckpoints { replay_generation: 1, ..LaneCheckpoints::default() },
            is_closed: false,
        }
    }

    /// Whether the entry `lsn` is durable, or never will be.
    pub(crate) fn has_settled(&self, lsn: Lsn) -> bool {
        self.wal.durable_lsn() >= lsn || self.is_closed
    }

    /// Whether this is a lane whose commit waits for disk space. Checkpoints wait with it.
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

    /// The index of its log directory, unless the lane is closed.
    pub(crate) fn open_in(&self) -> Option<usize> {
        (!self.is_closed).then_some(self.directory)
    }

    /// Takes the next work whose entry is durable.
    #[inline]
    pub(crate) fn next_durable(&mut self) -> Option<Commit> {
        self.commits.pop_front_if(|it| it.lsn <= self.wal.durable_lsn())
    }

    /// Call it after each disk result. Returns whether the log needs the directory's reserve.
    pub(crate) fn check_space(&mut self) -> bool {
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
    pub(crate) fn drop_commits_of(&mut self, slot: u32, out: &mut Outputs) {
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
}
