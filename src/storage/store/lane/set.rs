//! The write-ahead logs of one shard. The first is in the first log directory, and has the
//! journal's entries and the claims on the others. Each log directory on another file system gets a
//! log of its own, a *lane*, so that the disks work independently.
//!
//! Invariants:
//!
//! - A partition logs to the first log or to the lane of its own directory. A lost disk therefore
//!   takes no other disk's records with it.
//! - A partition changes logs only while all its entries are durable, so replay finds no gap.
//! - A lane writes commits and checkpoints only after the first log has made the lane's claim
//!   durable, and the fences of this run with it.
//! - The first log keeps the fences until no lane needs the logs of previous runs.

use core::ops::{Index, IndexMut};

use super::{CommitLane, Committer};
use crate::io::DiskQueue;
use crate::store::directories::{Directories, FIRST};
use crate::store::output::Outputs;
use crate::store::start::encode_fence;
use crate::store::table::PartitionTable;
use crate::store::{Owner, StoreConfig};
use crate::types::Lsn;
use crate::wal::{EntryKind, EntryMeta, LANES_DIRECTORY, LaneClaim, Logged, Wal};

/// The index of one of a shard's write-ahead logs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct LaneIndex(u32);

impl LaneIndex {
    /// The log in the first log directory.
    pub(crate) const FIRST: Self = Self(0);

    pub(crate) fn of(owner: Owner) -> Self {
        match owner {
            Owner::Lane(index) | Owner::LaneCheckpoint(index) => Self(index),
            _ => Self::FIRST,
        }
    }

    #[inline]
    pub(crate) fn get(self) -> usize {
        self.0 as usize
    }

    pub(super) fn checkpoint_queue(self, out: &mut Outputs) -> DiskQueue<'_> {
        out.queue(if self == Self::FIRST {
            Owner::Checkpoint
        } else {
            Owner::LaneCheckpoint(self.0)
        })
    }

    pub(crate) fn queue(self, out: &mut Outputs) -> DiskQueue<'_> {
        out.queue(if self == Self::FIRST { Owner::Wal } else { Owner::Lane(self.0) })
    }
}

/// All write-ahead logs of a shard.
#[derive(Debug)]
pub(crate) struct Lanes {
    /// Apart from the others, because most shards have only this log, and every event loop turn
    /// visits it several times.
    pub(super) first: CommitLane,
    pub(super) others: Vec<CommitLane>,
    /// Set once it is decided which directories get lanes.
    is_planned: bool,
    /// LSN of the last startup entry in the first log. No other lane commits until it is durable.
    opening: Lsn,
    /// Claims of previous runs on lanes in offline directories. Checkpoints pass them on.
    pub(super) inherited: Vec<LaneClaim>,
    /// The fences of this run, each with the generation of the first log's file that has it.
    fences: Vec<([u8; 16], u64)>,
}

impl Index<LaneIndex> for Lanes {
    type Output = CommitLane;

    #[inline]
    fn index(&self, index: LaneIndex) -> &CommitLane {
        if index.0 == 0 { &self.first } else { &self.others[index.0 as usize - 1] }
    }
}

impl IndexMut<LaneIndex> for Lanes {
    #[inline]
    fn index_mut(&mut self, index: LaneIndex) -> &mut CommitLane {
        if index.0 == 0 { &mut self.first } else { &mut self.others[index.0 as usize - 1] }
    }
}

impl Lanes {
    pub(super) fn new(config: &StoreConfig) -> Self {
        let wal = Wal::new(config.wal_id, &config.wal_parent, config.wal);
        Self {
            first: CommitLane::new(wal, FIRST, config),
            others: Vec::new(),
            is_planned: false,
            opening: Lsn::new(0),
            inherited: Vec::new(),
            fences: Vec::new(),
        }
    }

    pub(crate) fn len(&self) -> usize {
        1 + self.others.len()
    }

    #[inline]
    pub(crate) fn are_several(&self) -> bool {
        !self.others.is_empty()
    }

    pub(super) fn indexes(&self) -> impl Iterator<Item = LaneIndex> + use<> {
        (0..self.len() as u32).map(LaneIndex)
    }

    /// The indexes of all logs but the first.
    pub(crate) fn other_indexes(&self) -> impl Iterator<Item = LaneIndex> + use<> {
        (1..self.len() as u32).map(LaneIndex)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &CommitLane> {
        std::iter::once(&self.first).chain(&self.others)
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut CommitLane> {
        std::iter::once(&mut self.first).chain(&mut self.others)
    }

    /// The logs that take entries.
    #[inline]
    pub(super) fn open(&self) -> impl Iterator<Item = &CommitLane> {
        self.iter().filter(|lane| !lane.is_closed())
    }

    /// Whether a log other than the first works, and its claim is durable.
    pub(super) fn may_commit(&self, index: LaneIndex) -> bool {
        !self[index].is_closed() && self.first.wal().durable_lsn() >= self.opening
    }

    pub(crate) fn are_ready(&self) -> bool {
        self.is_planned && self.open().all(|lane| lane.wal().is_ready())
    }

    /// The bytes that a log took since its last checkpoint began. Each of many logs has only a small
    /// share of the size limit, so its bytes count more.
    #[inline]
    pub(super) fn uncheckpointed_bytes(&self, index: LaneIndex) -> u64 {
        let bytes = self[index].wal().written().1 - self[index].checkpoints().written_bytes;
        if self.are_several() { bytes * self.len() as u64 / 2 } else { bytes }
    }

    /// The oldest generation of the first log with fences that another lane still needs.
    pub(super) fn fence_generation(&self) -> Option<u64> {
        let is_needed = self.others.iter().any(|lane| !lane.checkpointer.is_drained());
        self.fences.iter().map(|(_, generation)| *generation).min().filter(|_| is_needed)
    }

    /// Logs needed fences again, so that a lane that hangs after the start keeps no file of the
    /// first log.
    pub(super) fn carry_fences(&mut self) {
        if self.fence_generation().is_none() {
            return;
        }
        let meta = EntryMeta::without_partition(EntryKind::Fence);
        let newest = self.first.wal().newest_generation();
        for (fence, generation) in &mut self.fences {
            if *generation < newest && self.first.has_reserve(fence.len()) {
                *generation = self.first.log_urgent(&meta, fence).generation;
            }
        }
    }

    /// The log for the partitions of a log directory.
    pub(crate) fn of_directory(&self, directory: usize) -> LaneIndex {
        let is_own = |it: &LaneIndex| self[*it].directory() == directory && !self[*it].is_closed();
        self.other_indexes().find(is_own).unwrap_or(LaneIndex::FIRST)
    }

    /// The log on the device of a log directory, if there is one.
    pub(super) fn lane_beside(
        &self,
        directory: usize,
        directories: &Directories,
    ) -> Option<LaneIndex> {
        let lane = self.of_directory(directory);
        (lane != LaneIndex::FIRST || directories.share_device(directory, FIRST)).then_some(lane)
    }

    pub(crate) fn commit_progress(&self) -> (u64, Lsn) {
        let committing = self.open().filter(|lane| lane.wal().is_committing());
        let oldest = committing.min_by_key(|lane| lane.commit_begun()).unwrap_or(&self.first);
        (oldest.wal().id(), oldest.wal().durable_lsn())
    }
}

impl Committer {
    pub(crate) fn create_first_lane(&mut self, out: &mut Outputs) {
        self.lanes.first.create(&mut LaneIndex::FIRST.queue(out));
    }

    /// Sets the bytes of previous runs' logs that count against the size limit.
    pub(crate) fn set_earlier_bytes(&mut self, bytes: u64) {
        self.lanes.first.set_earlier_bytes(bytes);
    }

    pub(crate) fn set_frugal(&mut self, is_frugal: bool) {
        self.lanes.first.set_frugal(is_frugal);
    }

    /// Creates the lanes, once the devices and their free space are known.
    pub(crate) fn plan_lanes(
        &mut self,
        config: &StoreConfig,
        directories: &Directories,
        out: &mut Outputs,
    ) {
        if self.lanes.is_planned || !directories.are_known() {
            return;
        }
        self.lanes.is_planned = true;
        for place in directories.spaces().map(|it| it.directory) {
            let spare_bytes = directories.spare_bytes(place.index);
            if directories.share_device(place.index, FIRST)
                || config.lane_spare_bytes.is_none_or(|needed| spare_bytes < needed)
            {
                continue;
            }
            // The first log's id is random, and its archives take the ids that follow it.
            let wal_id = config.wal_id.wrapping_add((place.index as u64) << 32);
            let mut wal = Wal::new(wal_id, &place.path.join(LANES_DIRECTORY), config.wal);
            let index = LaneIndex(self.lanes.len() as u32);
            wal.create_with_parent(&mut index.queue(out));
            self.lanes.others.push(CommitLane::new(wal, place.index, config));
        }
        let count = self.lanes.len() as u64;
        if count > 1 {
            self.lanes.iter_mut().for_each(|lane| lane.share_limit(count));
        }
    }

    /// Moves each log's limit towards `target`. Returns the bytes by which they stay above it.
    pub(crate) fn resize_logs(
        &mut self,
        target: u64,
        table: &PartitionTable,
        out: &mut Outputs,
    ) -> u64 {
        let mut excess = 0;
        for index in self.lanes.indexes() {
            let lane = &mut self.lanes[index];
            let above = lane.resize(target, &mut index.queue(out)) - target;
            // A log with changes gets a checkpoint anyway.
            let is_quiet = lane.checkpointer.is_idle() && table.changed(index).is_empty();
            if above > 0 && is_quiet && lane.wal().is_oversized() {
                self.want_checkpoint(index, out);
            }
            excess += above;
        }
        excess
    }

    pub(crate) fn inherit_claims(&mut self, claims: Vec<LaneClaim>) {
        self.lanes.inherited = claims;
    }

    pub(crate) fn prepare_opening(&mut self, fences: usize, out: &mut Outputs) -> bool {
        let count = fences + self.lanes.len() + self.lanes.inherited.len();
        self.lanes.first.prepare_opening(count, &mut LaneIndex::FIRST.queue(out))
    }

    /// Ends the recovery: logs the fences, claims the lanes, and assigns them to the recovered
    /// partitions.
    pub(crate) fn recovered(
        &mut self,
        fences: &[(u64, Lsn)],
        directories: &Directories,
        table: &mut PartitionTable,
    ) {
        let meta = EntryMeta::without_partition(EntryKind::Fence);
        for (wal_id, last) in fences {
            let fence = encode_fence(*wal_id, *last);
            let logged = self.lanes.first.log_urgent(&meta, &fence);
            self.lanes.fences.push((fence, logged.generation));
        }
        let own = self.lanes.others.iter().filter(|lane| !lane.is_closed());
        let mut claims: Vec<_> = own.map(|lane| lane.claim(directories)).collect();
        claims.extend(&self.lanes.inherited);
        let count = self.lanes.len() as u64;
        let meta = EntryMeta::without_partition(EntryKind::Lane);
        let first = &mut self.lanes.first;
        for claim in claims {
            first.log_urgent(&meta, &claim.encode());
        }
        let earlier_bytes = first.wal().earlier_bytes().div_ceil(count);
        self.lanes.opening = first.wal().last_lsn();
        self.lanes.iter_mut().for_each(|lane| lane.set_earlier_bytes(earlier_bytes));
        for (_, partition) in table.iter_mut() {
            let lane = self.lanes.of_directory(partition.log.log_directory().index);
            partition.begin_in_lane(lane);
        }
        for slot in table.replace_changed(LaneIndex::FIRST, Vec::new()) {
            table.mark_changed(slot);
        }
    }

    pub(crate) fn log_metadata(&mut self, entry: &[u8]) -> Logged {
        let meta = EntryMeta::without_partition(EntryKind::Metadata);
        self.lanes.first.log_urgent(&meta, entry)
    }
}
