//! The log directories of this shard's partitions. Space is tracked per directory, so a full one
//! blocks only appends to its own partitions.

mod offline;
mod space;

use self::space::Space;
use super::output::Outputs;
use super::table::PartitionTable;
use super::{Owner, StoreConfig, partition_metadata};
use crate::io::{DiskError, DiskQueue, DiskResult, FreeSpace};
use crate::log::{Log, LogDirectory};
use crate::trace::Event;
use crate::types::{Instant, TopicPartition, Uuid};

pub(super) use self::offline::Offline;
pub use self::space::{RESERVE_PREFIX, RESERVE_SHARDS_MAX};

/// Index of the log directory that also holds the journal and the claims on lanes.
pub(super) const FIRST: usize = 0;

pub(super) fn directory_bit(place: &LogDirectory) -> u64 {
    1 << (place.index % 64)
}

/// The log directory with this index has failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct DirectoryFault(pub(super) usize, pub(super) DiskError);

/// The last known space of a log directory.
#[derive(Clone, Copy, Debug)]
pub struct DirectorySpace<'a> {
    pub directory: &'a LogDirectory,
    /// Free space of the device at the last check.
    pub space: Option<FreeSpace>,
    /// Set if appends to the directory's partitions are refused for lack of space.
    pub is_full: bool,
}

#[derive(Debug)]
struct Directory {
    place: LogDirectory,
    space: Space,
    /// Set once the directory has failed. It gets no more requests.
    is_offline: bool,
}

/// All log directories. Empty until the store is opened.
#[derive(Debug, Default)]
pub(super) struct Directories(Vec<Directory>);

impl Directories {
    pub(super) fn set_frugal(&mut self, is_frugal: bool) {
        self.0.iter_mut().take(1).for_each(|first| first.space.is_frugal = is_frugal);
    }

    /// Sets the log directories, and checks their space. The first holds the journal.
    pub(super) fn open(
        &mut self,
        places: Vec<LogDirectory>,
        now: Instant,
        config: &StoreConfig,
        out: &mut Outputs,
    ) {
        let directory = |place: LogDirectory| {
            let space = Space::new(&place.path, config.shard, config.shards, config.reserve_bytes);
            Directory { place, space, is_offline: false }
        };
        self.0 = places.into_iter().map(directory).collect();
        for index in 0..self.0.len() {
            let (space, mut queue) = self.space(index, out);
            space.open(now, &mut queue);
        }
    }

    /// A directory's space tracker, and the queue for its requests.
    pub(super) fn space<'a>(
        &mut self,
        index: usize,
        out: &'a mut Outputs,
    ) -> (&mut Space, DiskQueue<'a>) {
        let owner = Owner::Space(u32::try_from(index).expect("few"));
        (&mut self.0[index].space, out.queue(owner))
    }

    pub(super) fn space_of(&mut self, place: &LogDirectory) -> &mut Space {
        &mut self.0[place.index].space
    }

    pub(super) fn place(&self, index: usize) -> &LogDirectory {
        &self.0[index].place
    }

    fn online(&self) -> impl Iterator<Item = &Directory> {
        self.0.iter().filter(|directory| !directory.is_offline)
    }

    /// Starts the free space checks that are due.
    pub(super) fn tick(&mut self, now: Instant, out: &mut Outputs) {
        for index in 0..self.0.len() {
            if !self.0[index].is_offline {
                let (space, mut queue) = self.space(index, out);
                space.tick(now, &mut queue);
            }
        }
    }

    pub(super) fn is_online(&self, place: &LogDirectory) -> bool {
        !self.0[place.index].is_offline
    }

    /// Whether two directories were on the same file system when last checked.
    pub(super) fn share_device(&self, one: usize, other: usize) -> bool {
        self.device(one) == self.device(other)
    }

    pub(super) fn device(&self, index: usize) -> Option<u64> {
        self.0[index].space.last_seen().map(|seen| seen.directory.0)
    }

    /// Marks a directory as failed. Returns true if it was online.
    pub(super) fn set_offline(&mut self, index: usize) -> bool {
        !std::mem::replace(&mut self.0[index].is_offline, true)
    }

    /// Whether the free space of every online directory is known.
    pub(super) fn are_known(&self) -> bool {
        !self.0.is_empty() && self.online().all(|directory| directory.space.is_known())
    }

    #[inline]
    pub(super) fn is_full(&self, index: usize) -> bool {
        self.0[index].space.is_full()
    }

    /// Whether all online directories are full.
    pub(super) fn are_full(&self) -> bool {
        !self.0.is_empty() && self.online().all(|directory| directory.space.is_full())
    }

    /// Whether no directory in the mask `bits` is full, and each has room for another
    /// `unreserved_bytes`, if given.
    pub(super) fn all_have_room(&self, bits: u64, unreserved_bytes: Option<u64>) -> bool {
        let mut chosen = self.online().filter(|it| bits & directory_bit(&it.place) != 0);
        chosen.all(|it| {
            !it.space.is_full() && unreserved_bytes.is_none_or(|bytes| it.space.has_room(bytes))
        })
    }

    /// For each directory in the mask `bits`, changes the count of appended bytes without reserved
    /// disk space from `before` to `after`.
    pub(super) fn count_unreserved(&mut self, bits: u64, before: u64, after: u64) {
        let chosen = self.0.iter_mut().filter(|it| bits & directory_bit(&it.place) != 0);
        chosen.for_each(|it| it.space.reserved(before, after));
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.online().filter_map(|directory| directory.space.deadline()).min()
    }

    pub(super) fn spare_bytes(&self, index: usize) -> u64 {
        self.0[index].space.spare_bytes()
    }

    /// Handles a disk result. Returns whether requests that failed on a full device are worth
    /// retrying, or the error with which the directory has failed.
    pub(super) fn completed(
        &mut self,
        index: usize,
        token: u32,
        result: DiskResult,
        out: &mut Outputs,
    ) -> Result<bool, DiskError> {
        if let Err(error) = &result
            && index != FIRST
            && Space::is_look(token)
        {
            // Treat a failed free space check as a disk failure. An idle directory gets no writes,
            // so nothing else would reveal that its disk has failed.
            return Err(*error);
        }
        let (space, mut queue) = self.space(index, out);
        let may_have_space = space.completed(token, result, &mut queue);
        if space.is_replaced() {
            // The directory was removed, renamed or mounted over. Stop using it: a restart looks at
            // the configured path, and would not find the records written to the open files.
            return Err(DiskError::Replaced);
        }
        Ok(may_have_space)
    }

    /// Passes a disk result to a partition's log, and counts the space that the log has reserved.
    pub(super) fn log_completed(
        &mut self,
        slot: u32,
        token: u32,
        result: DiskResult,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) -> Result<(), DirectoryFault> {
        let partition = &mut table[slot];
        let before = partition.log.unreserved_bytes();
        let mut queue = out.queue(Owner::Log(slot));
        let index = partition.log.log_directory().index;
        if let Some(free) = self.0[index].space.last_seen() {
            partition.log.limit_reservations(free);
        }
        let result = partition.log.completed(token, result, &mut queue);
        result.map_err(|error| DirectoryFault(index, error))?;
        if let Some(to) = partition.log.take_stray() {
            let (from, to) = (partition.log.directory().to_string(), to.to_string());
            out.log(Event::StraySegments { from, to });
        }
        let (after, starved) = (partition.log.unreserved_bytes(), partition.log.is_starved());
        let (space, mut queue) = self.space(index, out);
        space.reserved(before, after);
        if starved {
            space.starved(slot, &mut queue);
        }
        Ok(())
    }

    /// Retries the reservations of segments that failed because the directory was full.
    pub(super) fn retry_starved(
        &mut self,
        index: usize,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        for slot in self.0[index].space.take_starved() {
            if let Some(partition) = table.get_mut(slot) {
                partition.log.retry(&mut out.queue(Owner::Log(slot)));
            }
        }
    }

    /// Seals the active segment; the next append starts a new one.
    pub(super) fn end_active(&mut self, slot: u32, table: &mut PartitionTable, out: &mut Outputs) {
        let partition = &mut table[slot];
        let before = partition.log.unreserved_bytes();
        let snapshot = Some(partition.producers.segment_snapshot(partition.settings.tiering));
        let mut queue = out.queue(Owner::Log(slot));
        partition.log.end_active(snapshot, &mut queue);
        let space = self.space_of(partition.log.log_directory());
        space.reserved(before, partition.log.unreserved_bytes());
    }

    /// Whether an append of `bytes` is sure to find disk space.
    #[inline]
    pub(super) fn make_space(
        &self,
        slot: u32,
        bytes: usize,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) -> bool {
        let partition = &table[slot];
        let reserved = partition.log.reserved_ahead() >= bytes as u64;
        let space = &self.0[partition.log.log_directory().index].space;
        if !reserved && !space.has_room(bytes as u64) {
            // Too many appended bytes have no disk space reserved yet. Reserve space in this
            // partition's segment file, and make the append wait.
            let mut queue = out.queue(Owner::Log(slot));
            table[slot].log.reserve(bytes as u64, &mut queue);
            // A partition without a segment cannot reserve; it waits until others have done so.
            return false;
        }
        true
    }

    /// Lends `bytes` of the reserve to a batch, but only if its segment can get the disk space. A
    /// batch that cannot be written to its segment would block every checkpoint, and shutdown.
    pub(super) fn lend_reserve(&mut self, slot: u32, log: &Log, bytes: u64) -> bool {
        let space = self.space_of(log.log_directory());
        let has_space = log.has_reserved(bytes) || !log.is_starved() && space.has_reserve();
        has_space && space.lend(slot, bytes)
    }

    pub(super) fn spaces(&self) -> impl Iterator<Item = DirectorySpace<'_>> {
        self.online().map(|Directory { place, space, .. }| DirectorySpace {
            directory: place,
            space: space.last_seen(),
            is_full: space.is_full(),
        })
    }

    pub(super) fn release_full_reserves(&mut self, out: &mut Outputs) {
        let full = self.spaces().filter(|it| it.is_full).map(|it| it.directory.index);
        for index in full.collect::<Vec<_>>() {
            let (space, mut queue) = self.space(index, out);
            space.release(&mut queue);
        }
    }

    pub(super) fn log_directory(&self, id: Uuid) -> Option<&LogDirectory> {
        self.online().map(|directory| &directory.place).find(|place| place.id == id)
    }

    pub(super) fn new_log(&self, log_directory: Uuid, id: TopicPartition, name: &str) -> Log {
        let directory = self.log_directory(log_directory).expect("partitions go where one is");
        let mut log = Log::new(directory, name, partition_metadata(id.topic));
        log.hold_until_first_commit();
        log
    }
}
