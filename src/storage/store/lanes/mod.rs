//! The lanes of one shard, and the work that involves several of them. The first lane is in the first
//! log directory. Each log directory on another file system gets a lane of its own, so that the disks
//! work independently.
//!
//! The first lane is a [`Lane`] like any other, with two more clients: the journal, and this module,
//! which keeps the fences and the claims on the other lanes there.
//!
//! Invariants:
//!
//! - A partition logs to the first lane or to that of its own directory. A lost disk therefore
//!   takes no other disk's records with it.
//! - A partition changes lanes only while all its entries are durable, so replay finds no gap.
//! - Any other lane writes commits and checkpoints only after the first has made its claim durable,
//!   and the fences of this run with it.
//! - The first lane keeps the fences until no lane needs the logs of previous runs.

mod checkpoints;
mod dispatch;
mod handing;
mod opening;

use core::ops::{Index, IndexMut};
use core::time::Duration;

use self::opening::Opening;
use super::directories::{Directories, FIRST};
use super::lane::{Handovers, Lack, Lane, LaneIndex, StallChecks, earlier};
use super::output::Outputs;
use super::table::{PartitionTable, StoredPartition};
use super::{Owner, StoreConfig};
use crate::types::{Instant, Lsn, Now};
use crate::wal::Wal;

#[derive(Debug)]
pub(super) struct Lanes {
    /// By [`LaneIndex`]. Never empty.
    all: Vec<Lane>,
    opening: Opening,
    handovers: Handovers,
    /// The slots of the partitions with [`Claim::LaneChange`](super::table::Claim::LaneChange).
    unsettled: Vec<u32>,
    stalls: StallChecks,
}

impl Index<LaneIndex> for Lanes {
    type Output = Lane;

    #[inline]
    fn index(&self, index: LaneIndex) -> &Lane {
        &self.all[index.get()]
    }
}

impl IndexMut<LaneIndex> for Lanes {
    #[inline]
    fn index_mut(&mut self, index: LaneIndex) -> &mut Lane {
        &mut self.all[index.get()]
    }
}

impl Lanes {
    pub(super) fn new(config: &StoreConfig) -> Self {
        let wal = Wal::new(config.wal_id, &config.wal_parent, config.wal);
        Self {
            all: vec![Lane::new(LaneIndex::FIRST, wal, FIRST, config)],
            opening: Opening::default(),
            handovers: Handovers::default(),
            unsettled: Vec::new(),
            stalls: StallChecks::default(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    #[inline]
    pub(super) fn are_several(&self) -> bool {
        self.all.len() > 1
    }

    /// The indexes of all lanes but the first.
    #[inline]
    pub(super) fn other_indexes(&self) -> impl Iterator<Item = LaneIndex> + use<> {
        (1..self.all.len()).map(LaneIndex::new)
    }

    #[inline]
    pub(super) fn iter(&self) -> impl Iterator<Item = &Lane> {
        self.all.iter()
    }

    #[inline]
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Lane> {
        self.all.iter_mut()
    }

    /// The lanes that take entries.
    #[inline]
    pub(super) fn open(&self) -> impl Iterator<Item = &Lane> {
        self.iter().filter(|lane| !lane.log().is_closed())
    }

    /// The lane for the partitions of a log directory.
    pub(super) fn of_directory(&self, directory: usize) -> LaneIndex {
        let own = self.open().find(|lane| lane.log().directory() == directory);
        own.map_or(LaneIndex::FIRST, Lane::index)
    }

    /// The lane on the device of a log directory, if there is one.
    pub(super) fn beside(&self, directory: usize, directories: &Directories) -> Option<LaneIndex> {
        let lane = self.of_directory(directory);
        (lane != LaneIndex::FIRST || directories.share_device(directory, FIRST)).then_some(lane)
    }

    /// When a lane needs a turn although no disk result comes, apart from checkpoints.
    #[inline]
    pub(super) fn deadline(&self) -> Option<Instant> {
        let deadlines = self.iter().map(|lane| lane.deadline(self.may_commit(lane.index())));
        deadlines.fold(None, earlier)
    }

    /// Whether any batch waits for a round.
    #[inline]
    pub(super) fn has_deferred(&self) -> bool {
        self.iter().any(|lane| !lane.rounds().is_empty())
    }

    pub(super) fn continue_rounds(
        &mut self,
        now: Instant,
        is_stopping: bool,
        config: &StoreConfig,
        directories: &Directories,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let inputs = (config, directories, &self.handovers);
        for lane in &mut self.all {
            lane.continue_rounds(now, is_stopping, inputs, table, out);
        }
    }

    /// Begins the commits that are due. Returns whether any has begun.
    #[inline]
    pub(super) fn begin_commits(&mut self, now: Now, is_stopping: bool, out: &mut Outputs) -> bool {
        let mut has_begun = false;
        for index in (0..self.all.len()).map(LaneIndex::new) {
            has_begun |= self.may_commit(index) && self[index].begin_commit(now, is_stopping, out);
        }
        has_begun
    }

    pub(super) fn awaits_disk(&self) -> bool {
        (self.open().any(|lane| lane.wal().is_committing()) || self.has_deferred())
            && !self.open().any(|lane| lane.log().lacks_space())
    }

    pub(super) fn commit_progress(&self) -> (u64, Lsn) {
        let committing = self.open().filter(|lane| lane.wal().is_committing());
        let oldest = committing.min_by_key(|lane| lane.log().commit_begun());
        let wal = oldest.unwrap_or(&self[LaneIndex::FIRST]).wal();
        (wal.id(), wal.durable_lsn())
    }

    /// Lets all held-back appends try again.
    pub(super) fn release_appends(&mut self) {
        self.iter_mut().for_each(|lane| lane.admission_mut().release());
    }

    /// As [`Lane::lacks`]. Appends to a lane whose claim finds no space are refused too.
    #[inline]
    pub(super) fn lacks(
        &mut self,
        lane: LaneIndex,
        bytes: usize,
        make_memory: impl FnOnce() -> bool,
        directories: &Directories,
    ) -> Option<Lack> {
        match self.claim_lacks_space(lane) {
            true => None,
            false => self[lane].lacks(bytes, make_memory, directories),
        }
    }

    /// Whether an append without room is refused, because it would wait for a hung disk or for
    /// a slow move.
    pub(super) fn refuses_waiting(&mut self, partition: &StoredPartition) -> bool {
        self[partition.lane()].refuses_waiting()
            || (partition.is_paused() && self.stalls.pause.is_stalled())
    }

    /// Closes the lane of a failed directory, and fails the appends that waited for its commits.
    pub(super) fn close(&mut self, directory: usize, out: &mut Outputs) {
        let index = self.of_directory(directory);
        if index == LaneIndex::FIRST {
            return;
        }
        self[index].close(out);
        self.handovers.lane_closed(index);
        self[LaneIndex::FIRST].checkpoints_mut().want();
        self.release_appends();
    }

    /// Notes a disk result. Returns the lane whose writes have made progress, if any. Reads do not
    /// count: the page cache and a frozen file system still serve them.
    pub(super) fn disk_responded(
        &mut self,
        owner: Owner,
        table: &PartitionTable,
    ) -> Option<LaneIndex> {
        let lane = match owner {
            Owner::Log(slot) => table[slot].lane(),
            Owner::Wal | Owner::Lane(_) | Owner::Checkpoint | Owner::LaneCheckpoint(_) => {
                LaneIndex::of(owner)
            }
            _ => return None,
        };
        self[lane].disk_responded();
        Some(lane)
    }

    /// Only this counts as the progress of a pause. A move that crawls holds back as many batches
    /// as one that stands still.
    pub(super) fn move_ended(&mut self) {
        self.stalls.pause.progressed();
    }

    pub(super) fn set_stall_interval(&mut self, interval: Duration) {
        self.stalls.interval = interval;
    }

    /// Looks for hung disks, if that is due. `is_moving` means that a move pauses appends.
    pub(super) fn check_stalls(
        &mut self,
        now: Instant,
        is_moving: bool,
        directories: &Directories,
        table: &PartitionTable,
        out: &mut Outputs,
    ) {
        if now < self.stalls.next {
            return;
        }
        self.stalls.next = now.after(self.stalls.interval);
        if self.stalls.pause.check(is_moving || !self.unsettled.is_empty()).is_some() {
            self.release_appends();
        }
        for index in (0..self.all.len()).map(LaneIndex::new) {
            let mut full = directories.spaces().filter(|it| it.is_full);
            let may_write = self.is_claimed(index)
                && !full.any(|it| self.of_directory(it.directory.index) == index);
            self[index].check_stall(may_write, directories, table, out);
        }
    }
}
