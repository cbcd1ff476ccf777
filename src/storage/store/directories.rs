//! The log directories that this shard's partitions are in, each with its own space: one that is full
//! stops the appends to its own partitions only.

use super::space::Space;
use super::{Owner, Store, StoreConfig};
use crate::io::{DiskQueue, DiskRequest, FreeSpace};
use crate::log::LogDirectory;
use crate::types::{Instant, Uuid};

/// The one that the write-ahead logs and the metadata are in too.
pub(super) const FIRST: usize = 0;

pub(super) fn directory_bit(place: &LogDirectory) -> u64 {
    1 << (place.index % 64)
}

#[derive(Debug)]
struct Directory {
    place: LogDirectory,
    space: Space,
    /// It has failed, and nothing is asked of it any more.
    is_offline: bool,
}

/// All of them, from the start on: until then there are none.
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

    /// The space of one, and where its requests go.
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

    /// Looks how much space there is where it is time to.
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

    /// Whether two are on one file system, as far as they have been looked at.
    pub(super) fn share_device(&self, one: usize, other: usize) -> bool {
        let device = |index: usize| self.0[index].space.last_seen().map(|seen| seen.directory.0);
        device(one) == device(other)
    }

    /// Notes that one has failed; answers whether that is new.
    pub(super) fn set_offline(&mut self, index: usize) -> bool {
        !std::mem::replace(&mut self.0[index].is_offline, true)
    }

    /// Whether it is known of every one how much space there is.
    pub(super) fn are_known(&self) -> bool {
        !self.0.is_empty() && self.online().all(|directory| directory.space.is_known())
    }

    /// Whether no append can be taken, wherever it goes.
    pub(super) fn are_full(&self) -> bool {
        !self.0.is_empty() && self.online().all(|directory| directory.space.is_full())
    }

    /// Whether none of these is full, and each has room for more bytes that no segment has reserved space for.
    pub(super) fn all_have_room(&self, bits: u64, unreserved_bytes: Option<u64>) -> bool {
        let mut chosen = self.online().filter(|it| bits & directory_bit(&it.place) != 0);
        chosen.all(|it| {
            !it.space.is_full() && unreserved_bytes.is_none_or(|bytes| it.space.has_room(bytes))
        })
    }

    /// Counts unreserved bytes that may go to any of these.
    pub(super) fn count_unreserved(&mut self, bits: u64, before: u64, after: u64) {
        let chosen = self.0.iter_mut().filter(|it| bits & directory_bit(&it.place) != 0);
        chosen.for_each(|it| it.space.reserved(before, after));
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.online().filter_map(|directory| directory.space.deadline()).min()
    }
}

/// What is known of the space of a log directory.
#[derive(Clone, Copy, Debug)]
pub struct DirectorySpace<'a> {
    pub directory: &'a LogDirectory,
    /// The space of its device, as it was seen last.
    pub space: Option<FreeSpace>,
    /// Appends to its partitions are refused because the device has no space for them.
    pub is_full: bool,
}

impl Store {
    /// Sets the log directories, of which the first has the write-ahead log.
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

    /// The log directory of that id, if it can be used.
    pub fn log_directory(&self, id: Uuid) -> Option<&LogDirectory> {
        self.directories.online().map(|directory| &directory.place).find(|place| place.id == id)
    }
}
