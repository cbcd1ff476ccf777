//! The write-ahead logs of one shard. The first is in the first log directory, and has the
//! checkpoints and the journal's entries. Each log directory on another file system gets a log of
//! its own, a *lane*, so that the disks commit in parallel.
//!
//! Invariants:
//!
//! - A partition logs to the first log or to the lane of its own directory. A lost disk therefore
//!   takes no other disk's records with it.
//! - A partition changes logs only while all its entries are durable, so replay finds no gap.
//! - A lane commits only after the first log has made the lane's claim durable, and the fences of
//!   this run with it.
//! - A lane's files are recycled only after a checkpoint's claim no longer includes them.

use core::ops::{Index, IndexMut};
use std::collections::VecDeque;

use super::append::{Lack, with_carried};
use super::commits::Commit;
use super::directories::FIRST;
use super::pace::Pace;
use super::scheduler::DiskScheduler;
use super::{AppendError, Owner, Store, StoreConfig, StoreEvent, StoreFault};
use crate::io::{DiskError, DiskQueue, DiskRequest, DiskResult};
use crate::types::{Instant, Lsn, Now};
use crate::wal::{EntryKind, EntryMeta, LANES_DIRECTORY, LaneClaim, Urgency, Wal};

/// The index of one of a shard's write-ahead logs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct LaneIndex(u32);

impl LaneIndex {
    /// The log in the first log directory.
    pub(super) const FIRST: Self = Self(0);

    pub(super) fn of(owner: Owner) -> Self {
        if let Owner::Lane(index) = owner { Self(index) } else { Self::FIRST }
    }

    pub(super) fn queue(self, requests: &mut Vec<DiskRequest>) -> DiskQueue<'_> {
        let owner = if self == Self::FIRST { Owner::Wal } else { Owner::Lane(self.0) };
        DiskQueue::new(owner.encode(), requests)
    }
}

/// One write-ahead log, and the work that waits for it.
#[derive(Debug)]
pub(super) struct Lane {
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

impl Lane {
    fn new(wal: Wal, directory: usize, config: &StoreConfig) -> Self {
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
    pub(super) fn has_settled(&self, lsn: Lsn) -> bool {
        self.wal.durable_lsn() >= lsn || self.is_closed
    }

    /// Whether this is a lane whose commit waits for disk space. Checkpoints wait with it.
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
}

/// All write-ahead logs of a shard.
#[derive(Debug)]
pub(super) struct Lanes {
    /// Apart from the others, because most shards have only this log, and every event loop turn
    /// visits it several times.
    pub(super) first: Lane,
    pub(super) others: Vec<Lane>,
    /// Set once it is decided which directories get lanes.
    is_planned: bool,
    /// The last entry with which this run began the first log.
    pub(super) opening: Lsn,
    /// Claims of previous runs on lanes in offline directories. Checkpoints pass them on.
    pub(super) inherited: Vec<LaneClaim>,
}

impl Index<LaneIndex> for Lanes {
    type Output = Lane;

    #[inline]
    fn index(&self, index: LaneIndex) -> &Lane {
        if index.0 == 0 { &self.first } else { &self.others[index.0 as usize - 1] }
    }
}

impl IndexMut<LaneIndex> for Lanes {
    #[inline]
    fn index_mut(&mut self, index: LaneIndex) -> &mut Lane {
        if index.0 == 0 { &mut self.first } else { &mut self.others[index.0 as usize - 1] }
    }
}

impl Lanes {
    pub(super) fn new(config: &StoreConfig) -> Self {
        let wal = Wal::new(config.wal_id, &config.wal_parent, config.wal);
        Self {
            first: Lane::new(wal, FIRST, config),
            others: Vec::new(),
            is_planned: false,
            opening: Lsn::new(0),
            inherited: Vec::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        1 + self.others.len()
    }

    pub(super) fn indexes(&self) -> impl Iterator<Item = LaneIndex> + use<> {
        (0..self.len() as u32).map(LaneIndex)
    }

    /// The indexes of all logs but the first.
    pub(super) fn other_indexes(&self) -> impl Iterator<Item = LaneIndex> + use<> {
        (1..self.len() as u32).map(LaneIndex)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Lane> {
        std::iter::once(&self.first).chain(&self.others)
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Lane> {
        std::iter::once(&mut self.first).chain(&mut self.others)
    }

    /// The logs that take entries.
    #[inline]
    pub(super) fn open(&self) -> impl Iterator<Item = &Lane> {
        self.iter().filter(|lane| !lane.is_closed)
    }

    /// Whether a log other than the first works, and its claim is durable.
    pub(super) fn may_commit(&self, index: LaneIndex) -> bool {
        !self[index].is_closed && self.first.wal.durable_lsn() >= self.opening
    }

    pub(super) fn are_ready(&self) -> bool {
        self.is_planned && self.open().all(|lane| lane.wal.is_ready())
    }

    /// The bytes that were logged since the last checkpoint began. Each log has only its share of
    /// the size limit, so one that takes most of the bytes counts more.
    #[inline]
    pub(super) fn uncheckpointed_bytes(&self) -> u64 {
        let bytes = |lane: &Lane| lane.wal.written().1 - lane.checkpoints.written_bytes;
        if self.others.is_empty() {
            return bytes(&self.first);
        }
        let most = self.iter().map(bytes).max().unwrap_or(0);
        self.iter().map(bytes).sum::<u64>().max(most * self.len() as u64 / 2)
    }

    /// The log for the partitions of a log directory.
    pub(super) fn of_directory(&self, directory: usize) -> LaneIndex {
        let is_own =
            |lane: &LaneIndex| self[*lane].directory == directory && !self[*lane].is_closed;
        self.other_indexes().find(is_own).unwrap_or(LaneIndex::FIRST)
    }
}

impl Store {
    /// The log that has the partition's entries.
    #[inline]
    pub(super) fn lane_of(&self, slot: u32) -> &Lane {
        &self.lanes[self.partitions[slot as usize].lane]
    }

    #[inline]
    pub(super) fn lane_of_mut(&mut self, slot: u32) -> &mut Lane {
        &mut self.lanes[self.partitions[slot as usize].lane]
    }

    /// The log on the device of a log directory, if there is one.
    pub(super) fn lane_beside(&self, directory: usize) -> Option<LaneIndex> {
        let lane = self.lanes.of_directory(directory);
        (lane != LaneIndex::FIRST || self.directories.share_device(directory, FIRST))
            .then_some(lane)
    }

    /// Creates the lanes, once the devices and their free space are known.
    pub(super) fn plan_lanes(&mut self) {
        if self.lanes.is_planned || !self.directories.are_known() {
            return;
        }
        self.lanes.is_planned = true;
        let places: Vec<_> = self.directories().map(|it| it.directory.clone()).collect();
        for place in &places {
            let spare_bytes = self.directories.space_of(place).spare_bytes();
            if self.directories.share_device(place.index, FIRST)
                || self.config.lane_spare_bytes.is_none_or(|needed| spare_bytes < needed)
            {
                continue;
            }
            // The first log's id is random, and its archives take the ids that follow it.
            let wal_id = self.config.wal_id.wrapping_add((place.index as u64) << 32);
            let mut wal = Wal::new(wal_id, &place.path.join(LANES_DIRECTORY), self.config.wal);
            let index = LaneIndex(self.lanes.len() as u32);
            wal.create_with_parent(&mut index.queue(&mut self.requests));
            self.lanes.others.push(Lane::new(wal, place.index, &self.config));
        }
        let count = self.lanes.len() as u64;
        if count > 1 {
            self.lanes.iter_mut().for_each(|lane| lane.wal.share_limit(count));
        }
    }

    /// Keeps the claims of previous runs on the lanes of offline directories.
    pub fn inherit_claims(&mut self, claims: Vec<LaneClaim>) {
        self.lanes.inherited = claims;
    }

    /// The claim on a lane of this run, from `generation` on.
    pub(super) fn claim_on(&self, index: LaneIndex, generation: u64) -> LaneClaim {
        let Lane { wal, directory, .. } = &self.lanes[index];
        LaneClaim::open(wal.id(), self.directories.place(*directory).id, generation)
    }

    /// Ends the recovery: claims the lanes, and assigns them to the recovered partitions.
    pub(super) fn open_lanes(&mut self) {
        let own = self.lanes.other_indexes().filter(|index| !self.lanes[*index].is_closed);
        let mut claims: Vec<_> = own.map(|index| self.claim_on(index, 1)).collect();
        claims.extend(&self.lanes.inherited);
        let (count, meta) =
            (self.lanes.len() as u64, EntryMeta::without_partition(EntryKind::Lane));
        let first = &mut self.lanes.first.wal;
        for claim in claims {
            first.append(&meta, &claim.encode(), &[], Urgency::MakesRoom);
        }
        let earlier_bytes = first.earlier_bytes().div_ceil(count);
        self.lanes.opening = first.last_lsn();
        self.lanes.iter_mut().for_each(|lane| lane.wal.set_earlier_bytes(earlier_bytes));
        for (_, partition) in &mut self.partitions {
            partition.lane = self.lanes.of_directory(partition.log.log_directory().index);
        }
    }

    /// Lets a partition log to the lane of its directory, if all its entries are durable.
    pub(super) fn settle_lane(&mut self, slot: u32) {
        let partition = &self.partitions[slot as usize];
        let own = self.lanes.of_directory(partition.log.log_directory().index);
        if own != partition.lane
            && partition.lane == LaneIndex::FIRST
            && self.slot(partition.id) == Some(slot)
            && !self.stopping
            && !self.moves.hold_back(slot)
            && self.has_durable_entries(slot)
        {
            self.change_lane(slot, own);
        }
    }

    /// Whether all changes of the partition are in a write-ahead log, and durable there.
    pub(super) fn has_durable_entries(&self, slot: u32) -> bool {
        !self.awaits_commit_of(slot)
            && !self.bypass.has(slot)
            && !self.retention.is_moving_start(slot)
            && !self.is_truncating(slot)
    }

    pub(super) fn change_lane(&mut self, slot: u32, lane: LaneIndex) {
        let partition = &mut self.partitions[slot as usize];
        if partition.lane == lane {
            return;
        }
        partition.change_lane(lane);
        let wal = &mut self.lanes[lane].wal;
        (0..=partition.producers.open_transaction_count()).for_each(|_| wal.add_carried());
        self.bypass.recorded(slot);
        self.checkpointer.changed(slot);
    }

    /// Begins the commits that are due.
    #[inline]
    pub(super) fn begin_commits(&mut self, now: Now) {
        self.begin_commit(LaneIndex::FIRST, now);
        if self.lanes.others.is_empty() {
            return;
        }
        for index in self.lanes.other_indexes() {
            if self.lanes.may_commit(index) {
                self.begin_commit(index, now);
            }
        }
    }

    #[inline]
    fn begin_commit(&mut self, index: LaneIndex, now: Now) {
        let lane = &mut self.lanes[index];
        if !(lane.commit_is_due(now) || self.stopping || self.room_wanted.is_some()) {
            return;
        }
        let (commits, _) = lane.wal.written();
        lane.wal.flush(&mut index.queue(&mut self.requests));
        if lane.wal.written().0 > commits {
            lane.commit_begun = now.instant;
            lane.pace.begun();
            self.continue_bypass(Some(index));
        }
    }

    pub(super) fn lane_completed(
        &mut self,
        index: LaneIndex,
        token: u32,
        result: DiskResult,
        now: Now,
    ) -> Result<(), StoreFault> {
        let lane = &mut self.lanes[index];
        if lane.is_closed {
            return Ok(());
        }
        let (bytes, directory) = (lane.wal.committing_bytes(), lane.directory);
        match lane.wal.completed(token, result, &mut index.queue(&mut self.requests)) {
            Ok(false) => {}
            Ok(true) => {
                self.figures.committed(lane.commit_begun, now.instant);
                lane.scheduler.committed(bytes, now.instant);
                if index == LaneIndex::FIRST {
                    self.watch_saturation(bytes, now.instant);
                }
                self.wal_committed(index, now);
                self.log_starts_committed(index);
                self.continue_leaving();
            }
            Err(error) if index == LaneIndex::FIRST => return Err(StoreFault::Wal(error)),
            Err(error) => return self.directory_failed(directory, error),
        }
        let lane = &mut self.lanes[index];
        lane.lacks_space |= lane.wal.is_refused();
        if lane.wal.is_homeless() && index != LaneIndex::FIRST {
            // Nothing is logged yet, so the directory's partitions can use the first log instead.
            lane.is_closed = true;
        } else if lane.wal.is_homeless() || lane.wal.is_refused() {
            let (space, mut queue) = self.directories.space(directory, &mut self.requests);
            if !space.give_back(&mut queue) && lane.wal.is_homeless() {
                return Err(StoreFault::Wal(DiskError::Full));
            }
            self.continue_removals();
        }
        Ok(())
    }

    /// Retries the work of a directory's log that failed because the device was full.
    pub(super) fn lane_has_space(&mut self, directory: usize, spare_bytes: u64) {
        let index = self.lanes.of_directory(directory);
        let lane = &mut self.lanes[index];
        if lane.directory != directory {
            return;
        }
        let mut queue = index.queue(&mut self.requests);
        lane.wal.retry_commit(&mut queue);
        lane.wal.retry_files(spare_bytes, &mut queue);
        lane.checkpoints.in_vain = false;
        if self.lacks_checkpoint(index) {
            self.checkpointer.hurry();
        }
    }

    /// Closes the lane of a failed directory, and fails the appends that waited for its commits.
    pub(super) fn close_lane(&mut self, directory: usize) {
        let index = self.lanes.of_directory(directory);
        if index == LaneIndex::FIRST {
            return;
        }
        let lane = &mut self.lanes[index];
        (lane.is_closed, lane.shortage) = (true, None);
        let replies = lane.commits.drain(..).filter_map(|commit| commit.answer);
        let refusal = |(reply, _)| StoreEvent::Appended(reply, Err(AppendError::Offline));
        self.events.extend(replies.map(refusal));
        self.withdraw_records(index);
        self.release_appends();
    }

    /// Retries the appends that a lane has held back, once they can succeed or must be refused.
    pub(super) fn tick_lanes(&mut self) {
        for index in self.lanes.other_indexes() {
            let Some((before, bytes)) = self.lanes[index].shortage else { continue };
            let is_full = self.directories.is_full(self.lanes[index].directory);
            let is_refused = is_full || self.refuses_bytes(index, bytes);
            match self.lanes[index].lacks(with_carried(bytes)).filter(|_| !is_refused) {
                Some(lack) if lack > before => self.wait_for_lane(index, lack, bytes),
                Some(_) => {}
                None => {
                    self.lanes[index].shortage = None;
                    self.release_appends();
                }
            }
        }
    }

    /// Holds back the appends to a lane, and to no other log, until it has room for `bytes`.
    pub(super) fn wait_for_lane(&mut self, index: LaneIndex, lack: Lack, bytes: usize) {
        self.lanes[index].shortage = Some((lack, bytes));
        if lack > Lack::Commit {
            self.figures.shortages += 1;
            self.checkpointer.hurry();
        }
    }

    /// The write-ahead log in the first log directory.
    pub fn wal(&self) -> &Wal {
        &self.lanes.first.wal
    }

    /// All write-ahead logs of this shard, starting with that in the first log directory.
    pub fn wals(&self) -> impl Iterator<Item = &Wal> {
        self.lanes.iter().map(|lane| &lane.wal)
    }

    /// The id and the last durable entry of the log whose commit has been in flight for the longest
    /// time. It stays the same while a disk stalls.
    pub fn commit_progress(&self) -> (u64, Lsn) {
        let committing = self.lanes.open().filter(|lane| lane.wal.is_committing());
        let oldest = committing.min_by_key(|lane| lane.commit_begun).unwrap_or(&self.lanes.first);
        (oldest.wal.id(), oldest.wal.durable_lsn())
    }
}
