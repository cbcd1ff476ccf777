//! The storage of one shard: its partitions, the write-ahead log that makes appends durable, and
//! the checkpoints that sync them to segments. This module decides the order of disk requests and
//! when an append may be acknowledged.
//!
//! [`Store`] routes between machines that own their state. A machine may borrow the partition
//! table, the outputs and the pool of chunks, and may read the configuration and the state of the
//! log directories. It changes no other machine.
//!
//! | file | routes |
//! |---|---|
//! | `mod.rs` | timers, disk requests and disk results |
//! | `appending.rs` | a batch, up to its acknowledgement |
//! | `background.rs` | the inputs and outputs of jobs |
//! | `lifecycle.rs` | partitions that come, change their role, or go |
//! | `access.rs` | the shard's questions and settings |

mod access;
mod append;
mod appending;
mod background;
mod copies;
mod directories;
mod disk;
mod figures;
mod jobs;
mod lane;
mod lanes;
mod layout;
mod lifecycle;
mod lost_resets;
mod meta_properties;
mod output;
mod owner;
mod reading;
mod record;
mod reply;
mod roles;
mod start;
mod survey;
mod synced;
mod table;
mod tails;
mod watermarks;

use core::time::Duration;

use self::directories::{Directories, DirectoryFault, FIRST, Offline};
use self::jobs::compaction::Compactor;
use self::jobs::deletion::Deletions;
use self::jobs::moves::Moves;
use self::jobs::removal::Removals;
use self::jobs::retention::Retention;
use self::jobs::scrubbing::Scrubber;
use self::jobs::transfers::Transfers;
use self::jobs::truncation::Truncations;
use self::lane::{Lack, Lane, LaneIndex};
use self::lanes::Lanes;
use self::output::Outputs;
use self::reading::Reading;
use self::roles::Roles;
use self::table::{Claim, PartitionTable};
use self::tails::Tails;
use self::watermarks::Watermarks;
use crate::io::{DiskError, DiskRequest, DiskResult, FileName};
use crate::log::LogDirectory;
use crate::planted::{Bug, planted};
use crate::types::{Instant, Now, Offset, ShardId};
use crate::wal::WalLimits;

pub use self::access::{MissingRecords, Settlement};
pub use self::append::{
    AppendAnswer, AppendClass, AppendError, AppendRequest, Appended, Batch, Outcome,
};
pub use self::copies::COPIED_OFFSETS_BELOW;
pub use self::directories::{DirectorySpace, RESERVE_PREFIX, RESERVE_SHARDS_MAX};
pub use self::disk::{
    DiskBudget, DiskPace, DiskRates, DiskWork, UNKNOWN_DISK, WINDOW as DISK_WINDOW,
};
pub use self::figures::StoreFigures;
pub use self::jobs::compaction::{CompactionLimits, Skip};
pub use self::jobs::deletion::{DeleteError, Deletion};
pub use self::jobs::moves::FUTURE_SUFFIX;
pub use self::jobs::rate::JobCounts;
pub use self::jobs::removal::{DELETED_SUFFIX, STRAY_SUFFIX, is_name_aside, name_aside};
pub use self::jobs::transfers::{TransferRoom, TransferredPartition};
pub use self::lane::SHARED_SYNCS_MIN;
pub use self::layout::{
    CLEAN_MARKER, DISK_RATES, JOURNAL_DIRECTORY, LOCK_FILE, METADATA_LOG_POINTER, OBJECTIVE_COUNTS,
    REPLACED_MARKER, RESTORED_MARKER, WAL_DIRECTORY, journal_snapshot_index, journal_snapshot_name,
    partition_metadata, partition_named, wal_id_named,
};
pub use self::meta_properties::{META_BYTES_MAX, META_PROPERTIES, MetaProperties};
pub use self::output::{StoreEvent, StoreFault};
pub use self::owner::Owner;
pub use self::reading::{LogQuery, ReadAnswer, ReadDone, ReadFailure, ReadOutcome};
pub use self::record::PartitionRecord;
pub use self::reply::{Acks, Destination, Reply};
pub use self::roles::AppendBarrier;
pub use self::start::{
    DamagedRecord, PartitionSource, Recovery, RecoveryFault, Returning, Sources,
};
pub use self::survey::{
    KAFKA_REMEDY, LastUse, clean_marker, has_kafka_run, kafka_checkpoints,
    refuse_partitions_of_kafka,
};
pub use self::synced::synced_progress;
pub use crate::config::DiskShortage;
pub use crate::partition::Marker;

/// A checkpoint begins when 1/8 of the log is filled, so that it ends long before the log is full.
pub const CHECKPOINTS_PER_LOG: u64 = 8;

/// The configuration of a store.
#[derive(Clone, Debug)]
pub struct StoreConfig {
    /// The parent directory of the write-ahead logs in the first log directory.
    pub wal_parent: FileName,
    /// The random id of the write-ahead log.
    pub wal_id: u64,
    /// This shard's id, used in file names that must be unique per shard.
    pub shard: ShardId,
    pub shards: u16,
    /// The scrub takes a longer batch for damage.
    pub batch_bytes_max: u64,
    /// Size limits of the write-ahead log.
    pub wal: WalLimits,
    /// A log directory on another file system gets a write-ahead log of its own if it can spare
    /// these bytes. `None` turns that off.
    pub lane_spare_bytes: Option<u64>,
    /// The bytes of one partition that are worth a sync of its segment on a disk without a
    /// shortage. The other sizes of a round follow from it.
    pub sync_bytes: usize,
    /// Bytes of background writes allowed after each write-ahead log commit, in addition to an
    /// allowance proportional to the commit's size. 0 disables pacing.
    pub background_piece_bytes: usize,
    /// Memory limit of all partitions' in-memory tails together.
    pub tail_bytes_max: usize,
    /// A checkpoint begins once this many bytes have been logged since the previous one.
    pub checkpoint_bytes: u64,
    /// Logged bytes that trigger a checkpoint just after startup. The threshold then grows to
    /// `checkpoint_bytes`.
    pub first_checkpoint_bytes: u64,
    /// A checkpoint also begins once this time has passed since the previous one.
    pub checkpoint_interval: Duration,
    /// Disk space that is set aside in each log directory.
    pub reserve_bytes: u64,
    /// `producer.id.expiration.ms`.
    pub producer_expiry: Duration,
    /// `log.retention.check.interval.ms`.
    pub retention_interval: Duration,
    pub compaction: CompactionLimits,
}

/// The store of one shard.
#[derive(Debug)]
pub struct Store {
    config: StoreConfig,
    table: PartitionTable,
    out: Outputs,
    tails: Tails,
    lanes: Lanes,
    directories: Directories,
    offline: Offline,
    watermarks: Watermarks,
    roles: Roles,
    reading: Reading,
    retention: Retention,
    deletions: Deletions,
    compactor: Compactor,
    scrubber: Scrubber,
    moves: Moves,
    truncations: Truncations,
    removals: Removals,
    transfers: Transfers,
    is_stopping: bool,
    /// Set once all partitions are recovered. No checkpoint runs before that, since it would omit
    /// some partitions.
    is_recovered: bool,
    missing: MissingRecords,
}

impl Store {
    pub fn new(config: StoreConfig) -> Self {
        Self {
            tails: Tails::new(config.tail_bytes_max),
            lanes: Lanes::new(&config),
            moves: Moves::new(config.wal_id),
            config,
            table: PartitionTable::default(),
            out: Outputs::default(),
            directories: Directories::default(),
            offline: Offline::default(),
            watermarks: Watermarks::default(),
            roles: Roles::default(),
            reading: Reading::default(),
            retention: Retention::default(),
            deletions: Deletions::default(),
            compactor: Compactor::default(),
            scrubber: Scrubber::default(),
            truncations: Truncations::default(),
            removals: Removals::default(),
            transfers: Transfers::default(),
            is_stopping: false,
            is_recovered: false,
            missing: MissingRecords::None,
        }
    }

    /// Opens the store on these log directories: creates the write-ahead log and checks the free
    /// space.
    pub fn open(&mut self, now: Now, directories: Vec<LogDirectory>) {
        self.retention.begin(now.instant, self.config.retention_interval);
        self.compactor.begin(now.instant);
        self.lanes[LaneIndex::FIRST].wal_mut().create(&mut LaneIndex::FIRST.queue(&mut self.out));
        self.directories.open(directories, now.instant, &self.config, &mut self.out);
    }

    /// Begins shutdown and refuses further appends. [`StoreEvent::Stopped`] follows once everything
    /// is on disk.
    pub fn stop(&mut self, now: Now) {
        self.is_stopping = true;
        self.watermarks.refuse_unreplicated(0..=u32::MAX, AppendError::Stopping, &mut self.out);
        self.lanes.release_appends();
        self.continue_checkpoint(now);
    }

    /// When [`Store::tick`] has something to do.
    pub fn deadline(&self) -> Option<Instant> {
        let checkpoint = self.lanes.upkeep_deadline(&self.config, &self.table);
        let checkpoint = checkpoint.filter(|_| self.is_recovered);
        // No move begins while a directory is being removed. A timer is not needed meanwhile,
        // because the removal's disk result resumes the moves.
        let moves = self.moves.deadline().filter(|_| !self.is_removing());
        let compaction = self.compactor.deadline(&self.config.compaction);
        let cleanup = [self.retention.deadline(), compaction, moves].into_iter().flatten().min();
        let cleanup = cleanup.filter(|_| self.is_recovered && !self.is_stopping);
        let deadlines = [checkpoint, self.directories.deadline(), cleanup, self.lanes.deadline()];
        deadlines.into_iter().flatten().min()
    }

    /// Runs the work that is due, and retries appends that waited for room.
    pub fn tick(&mut self, now: Now) {
        self.directories.tick(now.instant, &mut self.out);
        self.tick_retention(now);
        self.tick_compaction(now);
        self.continue_moves(now);
        if !self.truncations.is_empty() && !self.is_stopping {
            self.continue_truncations(now);
        }
        self.continue_sealing();
        if self.lanes.are_several() {
            self.tick_other_lanes(now);
        }
        self.tick_lane(LaneIndex::FIRST, now);
    }

    #[inline(never)]
    fn tick_other_lanes(&mut self, now: Now) {
        let Self { lanes, directories, table, out, .. } = self;
        lanes.settle_lanes(self.is_stopping, table);
        lanes.check_stalls(now.instant, self.moves.holds_back(), directories, table, out);
        lanes.other_indexes().for_each(|lane| self.tick_lane(lane, now));
    }

    /// Ends an event loop turn by committing all of the turn's write-ahead log entries together.
    /// The commit is delayed briefly if no client waits for it.
    pub fn end_turn(&mut self, now: Now) {
        // An append may have run out of room since the last tick and requested a checkpoint.
        self.continue_checkpoint(now);
        if self.lanes.has_deferred() {
            self.continue_rounds(now);
        }
        // A commit that has begun leaves room in the next, which rounds get before new appends.
        if self.lanes.begin_commits(now, self.is_stopping, &mut self.out)
            && self.lanes.has_deferred()
        {
            self.continue_rounds(now);
        }
        for lane in self.lanes.iter_mut() {
            lane.end_turn(now.instant, self.is_stopping);
        }
    }

    fn continue_rounds(&mut self, now: Now) {
        let Self { lanes, config, directories, table, out, .. } = self;
        lanes.continue_rounds(now.instant, self.is_stopping, config, directories, table, out);
        // A busy partition is without deferred batches only just after its round.
        self.continue_checkpoint(now);
    }

    /// Moves the disk requests that may start now to `ready`.
    #[inline]
    pub fn take_requests(&mut self, ready: &mut Vec<DiskRequest>) {
        if !self.out.requests().is_empty() {
            let Self { directories, table, out, .. } = self;
            self.lanes.sort_requests(self.moves.target(), ready, directories, table, out);
        }
        if self.lanes.holds_requests() {
            self.release_requests(ready);
        }
    }

    fn release_requests(&mut self, ready: &mut Vec<DiskRequest>) {
        let leaving = self.transfers.leaving();
        let is_urgent = |slot| {
            let has_claim = |claim| self.table.has_claim(slot, claim);
            has_claim(Claim::Truncation) || has_claim(Claim::MoveEnd) || leaving.contains(&slot)
        };
        let has_urgent =
            !self.truncations.is_empty() || self.moves.holds_back() || !leaving.is_empty();
        self.lanes.release_requests(has_urgent.then_some(is_urgent), ready);
    }

    /// Handles the result of a disk request.
    ///
    /// # Errors
    ///
    /// The disk failed, and no further appends may be acknowledged. The process must stop.
    pub fn completed(
        &mut self,
        owner: Owner,
        token: u32,
        result: DiskResult,
        now: Now,
    ) -> Result<(), StoreFault> {
        if self.lanes.are_several()
            && let Some(lane) = self.lanes.disk_responded(owner, &self.table)
        {
            self.tails.lane_progressed(lane);
        }
        if self.lanes.continue_write(owner, token, result.is_ok()) {
            return Ok(());
        }
        self.take_answer(owner, token, result, now).map_err(|fault| match fault {
            // The store created the write-ahead log and checkpoint files itself. If they are not
            // found, the log directory was removed, renamed or mounted over.
            StoreFault::Wal(DiskError::NotFound) | StoreFault::Checkpoint(DiskError::NotFound) => {
                StoreFault::Replaced(self.directories.place(FIRST).path.clone())
            }
            fault => fault,
        })
    }

    fn take_answer(
        &mut self,
        owner: Owner,
        token: u32,
        result: DiskResult,
        now: Now,
    ) -> Result<(), StoreFault> {
        match owner {
            Owner::Wal | Owner::Lane(_) => {
                self.lane_completed(LaneIndex::of(owner), token, result, now)?;
            }
            Owner::Log(slot) => self.log_completed(slot, token, result)?,
            Owner::Checkpoint | Owner::LaneCheckpoint(_) => {
                self.checkpoint_completed(LaneIndex::of(owner), token, result, now)?;
            }
            Owner::Read(key) => self.reading.completed(key, result, &mut self.table, &mut self.out),
            Owner::Space(index) => self.space_completed(index as usize, token, result)?,
            Owner::Archive => self.archive_completed(token, result)?,
            _ => self.job_completed(owner, token, result, now)?,
        }
        self.continue_moves(now);
        self.continue_checkpoint(now);
        Ok(())
    }

    fn lane_completed(
        &mut self,
        index: LaneIndex,
        token: u32,
        result: DiskResult,
        now: Now,
    ) -> Result<(), StoreFault> {
        let directory = self.lanes[index].log().directory();
        if self.lanes[index].log().is_closed() {
            return Ok(());
        }
        match self.lanes[index].completed(token, result, now.instant, &mut self.out) {
            Ok(false) => {}
            Ok(true) => {
                self.wal_committed(index, now);
                let durable = self.lanes[index].wal().durable_lsn();
                self.deletions.committed(index, durable, &mut self.table, &mut self.out);
                self.continue_leaving();
            }
            Err(error) if index == LaneIndex::FIRST => return Err(StoreFault::Wal(error)),
            Err(error) => return self.directory_failed(directory, error),
        }
        if self.lanes[index].check_space() {
            let (space, mut queue) = self.directories.space(directory, &mut self.out);
            if !space.give_back(&mut queue) && self.lanes[index].wal().is_homeless() {
                return Err(StoreFault::Wal(DiskError::Full));
            }
            self.continue_removals();
        }
        Ok(())
    }

    fn log_completed(
        &mut self,
        slot: u32,
        token: u32,
        result: DiskResult,
    ) -> Result<(), StoreFault> {
        self.table.request_completed(Owner::Log(slot));
        let partition = &self.table[slot];
        self.lanes[partition.lane()].budget_mut().count_request(partition, token);
        if self.is_online(slot)
            && let Err(DirectoryFault(index, error)) =
                self.directories.log_completed(slot, token, result, &mut self.table, &mut self.out)
        {
            return self.directory_failed(index, error);
        }
        self.continue_leaving();
        Ok(())
    }

    fn space_completed(
        &mut self,
        index: usize,
        token: u32,
        result: DiskResult,
    ) -> Result<(), StoreFault> {
        if !self.directories.is_online(self.directories.place(index)) {
            return Ok(());
        }
        let may_have_space = match self.directories.completed(index, token, result, &mut self.out) {
            Ok(may_have_space) => may_have_space,
            Err(DiskError::Replaced) if index == FIRST => {
                return Err(StoreFault::Replaced(self.directories.place(index).path.clone()));
            }
            Err(error) => return self.directory_failed(index, error),
        };
        if !self.directories.is_full(index) {
            let own = self.lanes.iter_mut().find(|lane| lane.log().directory() == index);
            own.into_iter().for_each(Lane::space_seen);
        }
        self.lanes.plan(&self.config, &self.directories, &mut self.out);
        if may_have_space {
            self.space_is_back(index);
        }
        Ok(())
    }

    /// Retries the work that failed because this log directory was full.
    fn space_is_back(&mut self, index: usize) {
        self.truncations.retry();
        self.directories.retry_starved(index, &mut self.table, &mut self.out);
        let lane = self.lanes.of_directory(index);
        if self.lanes[lane].log().directory() == index {
            self.lanes[lane].space_is_back(self.directories.spare_bytes(index), &mut self.out);
        }
        if index == FIRST {
            self.offline.retry();
            self.next_archive();
            self.out.events().push(StoreEvent::Plenty);
        }
    }

    /// Whether all partitions are recovered, so that a checkpoint would omit none.
    fn speaks_for_all(&self) -> bool {
        self.is_recovered || (planted(Bug::CheckpointBeforeRecovery) && self.is_open())
    }

    #[inline]
    fn tick_lane(&mut self, lane: LaneIndex, now: Now) {
        let due = self.lanes.checkpoint_deadline(lane, &self.config, &self.table);
        if self.speaks_for_all() && due.is_some_and(|due| due <= now.instant) {
            let checkpoints = self.lanes[lane].checkpoints_mut();
            checkpoints.begin_interval(now.instant, self.tails.chunks_mut(), &mut self.table);
            if self.lanes.has_checkpoint_work(lane, &self.table) {
                self.begin_checkpoint(lane, now);
            }
        }
        self.continue_checkpoint_of(lane, now);
        if self.lanes[lane].admission().lack().is_some() && !planted(Bug::ForgetRoom) {
            self.retry_appends(lane, now);
        }
    }

    /// Starts the checkpoints that are needed, and advances the current ones as far as possible.
    fn continue_checkpoint(&mut self, now: Now) {
        if self.lanes.are_several() {
            self.continue_other_checkpoints(now);
        }
        // The first log comes last, because its final checkpoint waits for the others.
        self.continue_checkpoint_of(LaneIndex::FIRST, now);
    }

    #[inline(never)]
    fn continue_other_checkpoints(&mut self, now: Now) {
        self.lanes.other_indexes().for_each(|it| self.continue_checkpoint_of(it, now));
        self.lanes.stand_in_for_closed();
    }

    #[inline]
    fn continue_checkpoint_of(&mut self, lane: LaneIndex, now: Now) {
        if self.lanes[lane].checkpoints().is_idle() {
            let Self { config, table, out, .. } = self;
            let is_needed = self.lanes.needs_checkpoint(
                (lane, now.instant),
                self.is_stopping,
                config,
                table,
                out,
            );
            if !is_needed || !self.speaks_for_all() {
                return;
            }
            self.begin_checkpoint(lane, now);
        }
        self.lanes.advance_checkpoint(lane, &self.directories, &mut self.table, &mut self.out);
    }

    fn begin_checkpoint(&mut self, lane: LaneIndex, now: Now) {
        assert!(self.speaks_for_all(), "a checkpoint speaks for every partition");
        // Appends that a failed lane has lost become durable in an archive.
        if self.is_stopping && !self.offline.is_archiving() {
            self.lanes.close_partitions(lane, &self.directories, &mut self.table, &mut self.out);
        }
        self.lanes.begin_checkpoint(lane, now, &mut self.table, &mut self.out);
    }

    fn checkpoint_completed(
        &mut self,
        lane: LaneIndex,
        token: u32,
        result: DiskResult,
        now: Now,
    ) -> Result<(), StoreFault> {
        let Self { lanes, table, out, .. } = self;
        let (directory, is_first) = (lanes[lane].log().directory(), lane == LaneIndex::FIRST);
        if lanes[lane].log().is_closed() {
            return Ok(());
        }
        match lanes.checkpoint_completed(lane, (token, result), now, self.is_stopping, table, out) {
            Ok(true) => self.checkpoint_durable(lane, now),
            Ok(false) if !is_first && lanes[lane].checkpoints().is_refused() => {
                // Retention frees no space on this disk without a checkpoint.
                let (space, mut queue) = self.directories.space(directory, out);
                space.give_back(&mut queue);
            }
            Ok(false) => {}
            Err(error) if is_first => return Err(StoreFault::Checkpoint(error)),
            Err(error) => return self.directory_failed(directory, error),
        }
        Ok(())
    }

    fn checkpoint_durable(&mut self, lane: LaneIndex, now: Now) {
        let chunks = self.tails.chunks_mut();
        if self.lanes[lane].admission().lack() == Some(Lack::Memory)
            && !chunks.has_room(chunks.bytes_max() / 2)
        {
            self.tails.relieve(&mut self.table);
        }
        let mut holds_up_compaction = false;
        for (slot, partition) in self.table.iter_mut().filter(|(_, it)| it.lane() == lane) {
            // Recovery no longer needs the segments before the one that the checkpoint refers to.
            let segment = partition.recorded_segment();
            if segment > Offset::ZERO && self.directories.is_online(partition.log.log_directory()) {
                partition.log.set_checkpointed(segment, &mut self.out.queue(Owner::Log(slot)));
                holds_up_compaction |= partition.compaction_awaits_checkpoint();
            }
            partition.producers.expire(now, self.config.producer_expiry);
        }
        // A lane with changes has its next checkpoint after the interval anyway.
        if holds_up_compaction && self.table.changed(lane).is_empty() {
            self.lanes[lane].checkpoints_mut().want();
        }
    }
}

#[cfg(test)]
mod tests;
