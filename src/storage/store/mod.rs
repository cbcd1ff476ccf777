//! The storage of one shard: its partitions, the write-ahead log that makes appends durable, and
//! the checkpoints that sync them to segments. This module decides the order of disk requests and
//! when an append may be acknowledged.

mod append;
mod barriers;
mod bypass;
mod checkpoint;
mod commits;
mod compaction;
mod directories;
mod figures;
mod following;
mod full;
mod high_watermark;
mod lanes;
mod layout;
mod memory;
mod meta_properties;
mod moves;
mod offline;
mod owner;
mod pace;
mod reading;
mod record;
mod recycling;
mod removal;
mod reply;
mod requests;
mod retention;
mod roles;
mod saturation;
mod scheduler;
mod scrubbing;
mod space;
mod start;
mod stored;
mod strays;
mod survey;
mod transactions;
mod transfers;
mod truncation;
mod usage;

use core::time::Duration;
use std::collections::VecDeque;

use slab::Slab;

use self::append::{Backlog, Lack};
use self::bypass::Bypass;
use self::checkpoint::Checkpointer;
use self::compaction::Compactor;
use self::directories::{Directories, FIRST};
use self::high_watermark::Unreplicated;
use self::lanes::{Lane, LaneIndex, Lanes};
use self::moves::Moves;
use self::offline::Offline;
use self::reading::Reading;
use self::removal::Removals;
use self::retention::Retention;
use self::roles::Roles;
use self::scrubbing::Scrubber;
use self::space::Space;
use self::stored::StoredPartition;
use self::transfers::Transfers;
use self::truncation::Truncations;
use self::usage::Usage;
use crate::io::{DiskError, DiskQueue, DiskRequest, DiskResult, FileName};
use crate::log::{Chunks, CompactionStep, LogDirectory};
use crate::partition::{Partition, ReplicaRole, Waiter};
use crate::planted::{Bug, planted};
use crate::trace::Event;
use crate::types::{Instant, Map, Now, Offset, ShardId, TopicPartition, Uuid};
use crate::wal::WalLimits;

pub use self::append::{AppendAnswer, AppendError, Appended, Batch, Outcome};
pub use self::barriers::AppendBarrier;
pub use self::compaction::{CompactionLimits, Skip};
pub use self::directories::DirectorySpace;
pub use self::figures::StoreFigures;
pub use self::layout::{
    CLEAN_MARKER, JOURNAL_DIRECTORY, LOCK_FILE, METADATA_LOG_POINTER, REPLACED_MARKER,
    RESTORED_MARKER, WAL_DIRECTORY, journal_snapshot_index, journal_snapshot_name,
    partition_metadata, partition_named, wal_id_named,
};
pub use self::meta_properties::{META_BYTES_MAX, META_PROPERTIES, MetaProperties};
pub use self::moves::FUTURE_SUFFIX;
pub use self::owner::Owner;
pub use self::reading::{LogQuery, ReadAnswer, ReadDone, ReadFailure, ReadOutcome};
pub use self::record::PartitionRecord;
pub use self::removal::{DELETED_SUFFIX, is_name_aside, name_aside};
pub use self::reply::{Acks, Destination, Reply};
pub use self::retention::{DeleteError, Deletion};
pub use self::space::RESERVE_PREFIX;
pub use self::start::{
    DamagedRecord, PartitionSource, Recovery, RecoveryFault, Returning, Sources,
};
pub use self::strays::STRAY_SUFFIX;
pub use self::survey::{
    KAFKA_REMEDY, LastUse, clean_marker, has_kafka_run, kafka_checkpoints,
    refuse_partitions_of_kafka,
};
pub use self::transfers::{TransferRoom, TransferredPartition};
pub use crate::partition::Marker;

/// The configuration of a store.
#[derive(Clone, Debug)]
pub struct StoreConfig {
    /// The parent directory of the write-ahead logs in the first log directory.
    pub wal_parent: FileName,
    /// The random id of the write-ahead log.
    pub wal_id: u64,
    /// This shard's id, used in file names that must be unique per shard.
    pub shard: ShardId,
    /// Size limits of the write-ahead log.
    pub wal: WalLimits,
    /// A log directory on another file system gets a write-ahead log of its own if it can spare
    /// these bytes. `None` turns that off.
    pub lane_spare_bytes: Option<u64>,
    /// Minimum bytes of one partition's appends that bypass the write-ahead log and are synced
    /// directly in their segment.
    pub group_bytes_min: usize,
    /// Bytes of background writes allowed after each write-ahead log commit, in addition to an
    /// allowance proportional to the commit's size. 0 disables pacing.
    pub background_piece_bytes: usize,
    /// Memory limit of all partitions' in-memory tails together.
    pub tail_bytes_max: usize,
    /// A checkpoint begins once this many bytes have been logged since the previous one.
    pub checkpoint_bytes: u64,
    /// The same for a store that has logged little so far; see `Store::checkpoint_is_due`.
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

/// A notification from the store to its shard.
#[derive(Debug)]
pub enum StoreEvent {
    /// An append has succeeded or failed.
    Appended(Reply, AppendAnswer),
    /// A deletion of records is durable. Carries the new log start offset.
    Deleted(Reply, Offset),
    /// Run this compaction step on a worker thread and pass the result to
    /// [`Store::compaction_computed`].
    Compact(TopicPartition, Box<CompactionStep>),
    /// A waiting fetch may complete.
    Readable(Waiter),
    /// A read or search has finished.
    Read(Reply, TopicPartition, ReadAnswer),
    /// Appends that found no room may be tried again.
    Room,
    /// The write-ahead logs of previous runs are no longer needed: their data is in the segments or
    /// in the current log.
    Drained,
    /// Old write-ahead log files cannot be recycled until their metadata entries are in a snapshot.
    MetadataIsOld,
    /// The first log directory may have free space again.
    Plenty,
    /// An event for the broker's log.
    Log(Event),
    /// The directory names of all deleted partitions can be reused.
    Removed,
    /// A partition that moves between log directories is completely copied to the directory with
    /// this id. Appends wait until [`Store::end_move`].
    Copied(TopicPartition, Uuid),
    /// A truncation is durable, and the partition takes appends again.
    Truncated(TopicPartition),
    /// The partition was transferred from this shard, and recovery no longer needs that shard's
    /// write-ahead log for it. Notify that shard.
    TransferDurable(TopicPartition, ShardId),
    /// A batch is damaged. Fetch another replica's batches from `offset` on and pass them to
    /// [`Store::copy_arrived`].
    WantsCopy { id: TopicPartition, offset: Offset, attempt: u32 },
    /// A log directory has failed, and its partitions are offline.
    DirectoryFailed(LogDirectory, DiskError),
    /// Shutdown is complete: everything is on disk.
    Stopped,
}

/// The store of one shard.
#[derive(Debug)]
pub struct Store {
    config: StoreConfig,
    partitions: Slab<StoredPartition>,
    slots: Map<TopicPartition, u32>,
    lanes: Lanes,
    chunks: Chunks,
    backlog: Backlog,
    /// Scratch buffer for woken fetches. Empty between calls.
    woken: Vec<Waiter>,
    bypass: Bypass,
    checkpointer: Checkpointer,
    reading: Reading,
    directories: Directories,
    removals: Removals,
    offline: Offline,
    retention: Retention,
    compactor: Compactor,
    moves: Moves,
    unreplicated: Unreplicated,
    roles: Roles,
    scrubber: Scrubber,
    truncations: Truncations,
    transfers: Transfers,
    usage: Usage,
    figures: StoreFigures,
    /// The eviction queue. Holds the partition's index for each full chunk, in the order in which
    /// the chunks filled.
    grown: VecDeque<u32>,
    requests: Vec<DiskRequest>,
    /// Number of disk requests in flight, by partition index.
    outstanding: Vec<u32>,
    events: Vec<StoreEvent>,
    stopping: bool,
    /// Set once all partitions are recovered. No checkpoint runs before that, since it would omit
    /// some partitions.
    recovered: bool,
    /// Set if startup may not have found all acknowledged records of some partition.
    may_have_lost: bool,
    /// The most serious shortage that appends have met since the last [`StoreEvent::Room`].
    room_wanted: Option<Lack>,
    /// Bytes needed by the largest waiting append.
    room_wanted_bytes: usize,
}

impl Store {
    pub fn new(config: StoreConfig) -> Self {
        Self {
            lanes: Lanes::new(&config),
            chunks: Chunks::new(config.tail_bytes_max),
            checkpointer: Checkpointer::new(),
            directories: Directories::default(),
            config,
            partitions: Slab::new(),
            slots: Map::default(),
            backlog: Backlog::default(),
            woken: Vec::new(),
            bypass: Bypass::default(),
            reading: Reading::default(),
            removals: Removals::default(),
            offline: Offline::default(),
            retention: Retention::default(),
            compactor: Compactor::default(),
            moves: Moves::default(),
            unreplicated: Unreplicated::default(),
            roles: Roles::default(),
            scrubber: Scrubber::default(),
            truncations: Truncations::default(),
            transfers: Transfers::default(),
            usage: Usage::default(),
            figures: StoreFigures::default(),
            grown: VecDeque::new(),
            requests: Vec::new(),
            outstanding: Vec::new(),
            events: Vec::new(),
            stopping: false,
            recovered: false,
            may_have_lost: false,
            room_wanted: None,
            room_wanted_bytes: 0,
        }
    }

    /// Sets the NUMA node on which this shard runs. Call it before adding partitions.
    pub fn set_numa_node(&mut self, node: u16) {
        self.chunks.numa_node = node;
    }

    /// Sets how long idle producers are remembered.
    pub fn set_producer_expiry(&mut self, expiry: Duration) {
        self.config.producer_expiry = expiry;
    }

    /// Opens the store on these log directories: creates the write-ahead log and checks the free
    /// space.
    pub fn open(&mut self, now: Now, directories: Vec<LogDirectory>) {
        self.retention.begin(now.instant, self.config.retention_interval);
        self.compactor.begin(now.instant);
        self.lanes.first.wal.create(&mut LaneIndex::FIRST.queue(&mut self.requests));
        self.set_directories(directories, now.instant);
    }

    /// Whether the store can accept appends.
    pub fn is_open(&self) -> bool {
        self.lanes.are_ready()
    }

    pub fn slot(&self, id: TopicPartition) -> Option<u32> {
        self.slots.get(&id).copied()
    }

    /// The partition in `slot`.
    ///
    /// # Panics
    ///
    /// If the slot is empty.
    pub fn partition(&self, slot: u32) -> &Partition {
        &self.partitions[slot as usize]
    }

    /// The partition in `slot`.
    ///
    /// # Panics
    ///
    /// If the slot is empty.
    pub fn partition_mut(&mut self, slot: u32) -> &mut Partition {
        &mut self.partitions[slot as usize]
    }

    pub fn partitions(&self) -> impl Iterator<Item = &Partition> {
        self.partitions.iter().map(|(_, stored)| &stored.partition)
    }

    /// Adds a partition and returns its slot.
    ///
    /// # Panics
    ///
    /// If the store already has the partition.
    pub fn add(&mut self, mut partition: Partition) -> u32 {
        if self.roles.is_member {
            partition.replica.role = ReplicaRole::Follower;
        } else if !self.unreplicated.has_peers {
            partition.set_replicated(None);
        }
        self.insert(partition)
    }

    fn insert(&mut self, partition: Partition) -> u32 {
        let id = partition.id;
        let space = self.directories.space_of(partition.log.log_directory());
        space.reserved(0, partition.log.unreserved_bytes());
        let lane = match self.recovered {
            true => self.lanes.of_directory(partition.log.log_directory().index),
            false => LaneIndex::FIRST,
        };
        let slot = u32::try_from(self.partitions.insert(StoredPartition::new(partition, lane)))
            .expect("few partitions");
        assert!(self.slots.insert(id, slot).is_none(), "a partition is added once");
        self.checkpointer.added(slot);
        self.usage.replace(slot, 0);
        self.note_full_chunks(slot, 0);
        slot
    }

    /// Memory held by the in-memory tails, in bytes.
    pub fn tail_bytes(&self) -> usize {
        self.chunks.bytes_used()
    }

    /// The memory limit of the in-memory tails. One large append may take the usage above this
    /// limit.
    pub fn tail_bytes_max(&self) -> usize {
        self.chunks.bytes_max()
    }

    /// Pending events, for the shard to drain.
    pub fn events(&mut self) -> &mut Vec<StoreEvent> {
        &mut self.events
    }

    /// When [`Store::tick`] has something to do.
    pub fn deadline(&self) -> Option<Instant> {
        let checkpoint = self.checkpoint_deadline().filter(|_| self.recovered);
        // No move begins while a directory is being removed. A timer is not needed meanwhile,
        // because the removal's disk result resumes the moves.
        let moves = self.moves.deadline().filter(|_| !self.is_removing());
        let compaction = self.compactor.deadline(&self.config.compaction);
        let cleanup = [self.retention.deadline(), compaction, moves].into_iter().flatten().min();
        let cleanup = cleanup.filter(|_| self.recovered && !self.stopping);
        let deadlines = [checkpoint, self.directories.deadline(), cleanup, self.lanes.deadline()];
        deadlines.into_iter().flatten().min()
    }

    /// Runs the work that is due, and retries appends that waited for room.
    pub fn tick(&mut self, now: Now) {
        self.directories.tick(now.instant, &mut self.requests);
        self.tick_retention(now);
        self.tick_compaction(now);
        self.continue_moves(now);
        if !self.truncations.is_empty() {
            self.continue_truncations(now);
        }
        self.continue_sealing();
        self.tick_checkpoint(now);
        if !self.lanes.others.is_empty() {
            self.tick_lanes();
        }
        let told = !planted(Bug::ForgetRoom);
        let waits = self.room_wanted.is_some();
        if told && waits && (self.backlog.has_queued() || self.has_room_again()) {
            (self.room_wanted, self.room_wanted_bytes) = (None, 0);
            self.append_queued(now);
            let requests_wait = std::mem::take(&mut self.backlog.requests_wait);
            if self.room_wanted.is_none() || requests_wait {
                self.events.push(StoreEvent::Room);
            }
        }
    }

    /// Ends an event loop turn by committing all of the turn's write-ahead log entries together.
    /// The commit is delayed briefly if no client waits for it.
    pub fn end_turn(&mut self, now: Now) {
        // An append may have run out of room since the last tick and requested a checkpoint.
        self.continue_checkpoint(now);
        self.continue_bypass(None);
        self.begin_commits(now);
        self.tick_schedulers(now.instant);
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
        let (encoded, is_done) = (owner.encode(), result.is_ok());
        let continues = |lane: &mut Lane| lane.scheduler.continues(encoded, token, is_done);
        if continues(&mut self.lanes.first) || self.lanes.others.iter_mut().any(continues) {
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
            Owner::Checkpoint => self.checkpoint_completed(token, result, now)?,
            Owner::Read(key) => self.read_completed(key, result),
            Owner::Retention(slot) => self.retention_completed(slot, result, now),
            Owner::Compaction(slot) => self.compaction_completed(slot, result, now)?,
            Owner::Truncation(slot) => self.truncation_completed(slot, result, now)?,
            Owner::Scrub(slot) => self.scrub_completed(slot, result)?,
            Owner::Space(index) => self.space_completed(index as usize, token, result)?,
            Owner::Archive => self.archive_completed(token, result)?,
            Owner::Move(_) => self.move_completed(token, result, now)?,
            Owner::Removal(key) => self.removal_completed(key, token, result)?,
            Owner::Replay(_) | Owner::Recovery(_) | Owner::Outside(_) => {
                unreachable!("{owner:?} is not the store's")
            }
        }
        self.continue_moves(now);
        self.continue_checkpoint(now);
        Ok(())
    }

    fn log_completed(
        &mut self,
        slot: u32,
        token: u32,
        result: DiskResult,
    ) -> Result<(), StoreFault> {
        self.outstanding[slot as usize] -= 1;
        let partition = &mut self.partitions[slot as usize];
        if !self.directories.is_online(partition.log.log_directory()) {
            self.continue_leaving();
            return Ok(());
        }
        let before = partition.log.unreserved_bytes();
        let mut queue = DiskQueue::new(Owner::Log(slot).encode(), &mut self.requests);
        let result = partition.log.completed(token, result, &mut queue);
        let index = partition.log.log_directory().index;
        if let Err(error) = result {
            return self.directory_failed(index, error);
        }
        if let Some(to) = partition.log.take_stray() {
            let (from, to) = (partition.log.directory().to_string(), to.to_string());
            self.events.push(StoreEvent::Log(Event::StraySegments { from, to }));
        }
        let (after, starved) = (partition.log.unreserved_bytes(), partition.log.is_starved());
        let (space, mut queue) = self.directories.space(index, &mut self.requests);
        space.reserved(before, after);
        if starved {
            space.starved(slot, &mut queue);
        }
        self.continue_leaving();
        Ok(())
    }

    /// Drops deleted and offline partitions that no longer have requests in flight.
    fn continue_leaving(&mut self) {
        self.continue_removals();
        self.continue_offline();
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
        if let Err(error) = &result
            && index != FIRST
            && Space::is_look(token)
        {
            // Treat a failed free space check as a disk failure. An idle directory gets no writes,
            // so nothing else would reveal that its disk has failed.
            return self.directory_failed(index, *error);
        }
        let (space, mut queue) = self.directories.space(index, &mut self.requests);
        let may_have_space = space.completed(token, result, &mut queue);
        if space.is_replaced() {
            // The directory was removed, renamed or mounted over. Stop using it: a restart looks at
            // the configured path, and would not find the records written to the open files.
            if index == FIRST {
                return Err(StoreFault::Replaced(self.directories.place(index).path.clone()));
            }
            return self.directory_failed(index, DiskError::Replaced);
        }
        if !space.is_full()
            && let Some(lane) = self.lanes.iter_mut().find(|lane| lane.directory == index)
        {
            lane.lacks_space = lane.wal.is_refused();
        }
        self.plan_lanes();
        if may_have_space {
            self.space_is_back(index);
        }
        Ok(())
    }

    /// Retries the work that failed because this log directory was full.
    fn space_is_back(&mut self, index: usize) {
        self.truncations.retry();
        let (space, _) = self.directories.space(index, &mut self.requests);
        let spare_bytes = space.spare_bytes();
        for slot in space.take_starved() {
            if let Some(partition) = self.partitions.get_mut(slot as usize) {
                let mut queue = DiskQueue::new(Owner::Log(slot).encode(), &mut self.requests);
                partition.log.retry(&mut queue);
            }
        }
        self.lane_has_space(index, spare_bytes);
        if index != FIRST {
            return;
        }
        self.checkpointer.retry(self.waits_for_checkpoint());
        self.retry_archive();
        self.events.push(StoreEvent::Plenty);
    }

    /// Begins shutdown and refuses further appends. [`StoreEvent::Stopped`] follows once everything
    /// is on disk.
    pub fn stop(&mut self, now: Now) {
        self.stopping = true;
        self.refuse_unreplicated(0..=u32::MAX, AppendError::Stopping);
        self.release_appends();
        self.continue_checkpoint(now);
    }
}

/// A disk failure after which nothing may be acknowledged.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StoreFault {
    /// The write-ahead log cannot be written.
    Wal(DiskError),
    /// A partition's files cannot be written.
    Log(FileName, DiskError),
    /// A checkpoint file cannot be written.
    Checkpoint(DiskError),
    /// The data directory's path now leads to a different directory.
    Replaced(FileName),
}

impl core::fmt::Display for StoreFault {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Wal(DiskError::Full) => {
                write!(f, "the device has no room to begin a write-ahead log: free some space")
            }
            Self::Wal(error) => write!(f, "the write-ahead log cannot be written: {error}"),
            Self::Log(path, error) => write!(f, "{path} cannot be written: {error}"),
            Self::Checkpoint(error) => write!(f, "the checkpoint cannot be written: {error}"),
            Self::Replaced(path) => write!(
                f,
                "{path} is another directory than the one this broker started on: a disk was mounted \
                 over it, or it was renamed or removed. Below a mount point are the records that were \
                 acknowledged since the start: unmount the disk to get at them, and let the broker start \
                 after the mount (systemd: RequiresMountsFor={path})"
            ),
        }
    }
}

#[cfg(test)]
mod tests;
