//! The log directories of this shard's partitions. Space is tracked per directory, so a full one
//! blocks only appends to its own partitions.

use super::space::Space;
use super::{Owner, Store, StoreConfig};
use crate::io::{DiskQueue, DiskRequest, FreeSpace};
use crate::log::LogDirectory;
use crate::types::{Instant, Uuid};

/// Index of the log directory that also holds the checkpoints and the metadata.
pub(super) const FIRST: usize = 0;

pub(super) fn directory_bit(place: &LogDirectory) -> u64 {
    1 << (place.index % 64)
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
    fn new(config: &StoreConfig, places: Vec<LogDirectory>) -> Self {
        let directory = |place: LogDirectory| {
            let space = Space::new(&place.path, config.shard, config.reserve_bytes);
            Directory { place, space, is_offline: false }
        };
        Self(places.into_iter().map(directory).collect())
    }

    /// A directory's space tracker, and the queue for its requests.
    pub(super) fn space<'a>(
        &mut self,
        index: usize,
        requests: &'a mut Vec<DiskRequest>,
    ) -> (&mut Space, DiskQueue<'a>) {
        let owner = Owner::Space(u32::try_from(index).expect("few"));
        (&mut self.0[index].space, DiskQueue::new(owner.encode(), requests))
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
    pub(super) fn tick(&mut self, now: Instant, requests: &mut Vec<DiskRequest>) {
        for index in 0..self.0.len() {
            if !self.0[index].is_offline {
                let (space, mut queue) = self.space(index, requests);
                space.tick(now, &mut queue);
            }
        }
    }

    pub(super) fn is_online(&self, place: &LogDirectory) -> bool {
        !self.0[place.index].is_offline
    }

    /// Whether two directories were on the same file system when last checked.
    pub(super) fn share_device(&self, one: usize, other: usize) -> bool {
        let device = |index: usize| self.0[index].space.last_seen().map(|seen| seen.directory.0);
        device(one) == device(other)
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
}

/// The last known space of a log directory.
#[derive(Clone, Copy, Debug)]
pub struct DirectorySpace<'a> {
    pub directory: &'a LogDirectory,
    /// Free space of the device at the last check.
    pub space: Option<FreeSpace>,
    /// Set if appends to the directory's partitions are refused for lack of space.
    pub is_full: bool,
}

impl Store {
    /// Sets the log directories. The first holds the checkpoints.
    pub(super) fn set_directories(&mut self, places: Vec<LogDirectory>, now: Instant) {
        self.directories = Directories::new(&self.config, places);
        for index in 0..self.directories.0.len() {
            let (space, mut queue) = self.directories.space(index, &mut self.requests);
            space.open(now, &mut queue);
        }
    }

    /// The log directories that can be used.
    pub fn directories(&self) -> impl Iterator<Item = DirectorySpace<'_>> {
        self.directories.online().map(|Directory { place, space, .. }| DirectorySpace {
            directory: place,
            space: space.last_seen(),
            is_full: space.is_full(),
        })
    }

    /// Makes room for a writer outside the store. These directories keep refusing appends until
    /// their reserves are allocated again.
    pub fn release_reserves_of_full_directories(&mut self) {
        let full = self.directories().filter(|it| it.is_full).map(|it| it.directory.index);
        for index in full.collect::<Vec<_>>() {
            let (space, mut queue) = self.directories.space(index, &mut self.requests);
            space.release(&mut queue);
        }
    }

    /// The log directory with this id, if it is online.
    pub fn log_directory(&self, id: Uuid) -> Option<&LogDirectory> {
        self.directories.online().map(|directory| &directory.place).find(|place| place.id == id)
    }
}
