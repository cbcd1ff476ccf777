//! Tracks the free space of one log directory. Appends are admitted only while every byte not yet
//! in a segment is sure to fit: into its segment's reservation, or into the space of the reserve
//! file.

use core::time::Duration;
use std::collections::BTreeSet;

use crate::io::{
    DiskDone, DiskError, DiskOp, DiskQueue, DiskResult, FileHandle, FileName, FreeSpace, OpenMode,
};
use crate::log::RESERVATION_BYTES_MIN;
use crate::types::{Instant, ShardId};

/// Prefix of a reserve file's name. The shard number follows.
pub const RESERVE_PREFIX: &str = "reserve.";
/// Interval between free space checks.
const INTERVAL: Duration = Duration::from_millis(500);
/// `disk.reserve.bytes` is divided among at most this many shards. A shard cannot borrow another's
/// reserve file, and a smaller one would hold too few commits.
pub const RESERVE_SHARDS_MAX: u16 = 16;
/// A shard's reserve takes at most 1/64 of the device.
const RESERVE_SHARE: u64 = 64;
/// Appended bytes without reserved disk space may reach 1/256 of the free space. Even if every
/// shard uses that much, the device should not fill up before the next check.
const FREE_SHARE: u64 = 256;
/// Both limits shrink with many shards, so that all together take at most 1/4.
const ALL_SHARDS_SHARE: u64 = 4;
/// Groups and transactions may use 1/4 of the reserve on a full device.
const LENT_SHARE: u64 = 4;

const TOKEN_FREE: u32 = 0;
const TOKEN_OPEN: u32 = 1;
const TOKEN_RESERVE: u32 = 2;
const TOKEN_RELEASE: u32 = 3;

#[derive(Debug)]
pub(crate) struct Space {
    /// The log directory.
    path: FileName,
    reserve_path: FileName,
    reserve_bytes: u64,
    shards: u64,
    /// The length of a reserve file from a previous run, until it is allocated again.
    inherited_bytes: Option<u64>,
    free: Option<FreeSpace>,
    is_replaced: bool,
    asked: bool,
    next_look: Instant,
    file: Option<FileHandle>,
    reserve: Reserve,
    /// Set if the write-ahead log needs the reserve's space to continue.
    wanted_back: bool,
    /// While set, the reserve is not allocated. Other shards may need the space to begin their logs.
    pub(super) is_frugal: bool,
    /// Bytes in memory for which no segment has space reserved.
    unreserved: u64,
    /// Bytes of the reserve lent since the device became full. `borrowers` has the indexes of the
    /// partitions that got them.
    lent: u64,
    borrowers: BTreeSet<u32>,
    /// Indexes of the partitions whose disk space reservation failed.
    starved: Vec<u32>,
}

/// State of the reserve file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Reserve {
    /// Not opened yet.
    Unknown,
    Missing,
    /// Being allocated or released.
    Changing,
    /// Held, and being extended.
    Growing,
    Held,
    /// Returned to the device, so that admitted appends get their space.
    Released,
}

impl Space {
    /// The free space at the last check.
    pub(super) fn last_seen(&self) -> Option<FreeSpace> {
        self.free
    }

    /// Tracks the log directory at `path`, in which the shard sets aside `reserve_bytes`.
    pub(super) fn new(path: &FileName, shard: ShardId, shards: u16, reserve_bytes: u64) -> Self {
        Self {
            path: path.clone(),
            reserve_path: path.join(&format!("{RESERVE_PREFIX}{shard}")),
            reserve_bytes,
            shards: shards.into(),
            inherited_bytes: None,
            free: None,
            is_replaced: false,
            asked: false,
            next_look: Instant::new(0),
            file: None,
            reserve: Reserve::Unknown,
            wanted_back: false,
            is_frugal: false,
            unreserved: 0,
            lent: 0,
            borrowers: BTreeSet::new(),
            starved: Vec::new(),
        }
    }

    pub(super) fn open(&mut self, now: Instant, queue: &mut DiskQueue<'_>) {
        let path = self.reserve_path.clone();
        queue.push(TOKEN_OPEN, DiskOp::Open { path, mode: OpenMode::Buffered, create: true });
        self.look(now, queue);
    }

    fn look(&mut self, now: Instant, queue: &mut DiskQueue<'_>) {
        self.asked = true;
        self.next_look = now.after(INTERVAL);
        queue.push(TOKEN_FREE, DiskOp::FreeSpace { path: self.path.clone() });
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.asked).then_some(self.next_look)
    }

    pub(super) fn tick(&mut self, now: Instant, queue: &mut DiskQueue<'_>) {
        if !self.asked && now >= self.next_look {
            self.look(now, queue);
        }
    }

    pub(super) fn is_known(&self) -> bool {
        self.free.is_some()
    }

    /// Whether the device counts as full for appends.
    pub(crate) fn is_full(&self) -> bool {
        let low = self.free.is_some_and(|free| free.free_bytes < self.reserve_of(free) / 2);
        low || self.reserve == Reserve::Released || !self.starved.is_empty()
    }

    fn reserve_of(&self, free: FreeSpace) -> u64 {
        self.wanted_reserve(free).min(self.inherited_bytes.unwrap_or(u64::MAX))
    }

    fn wanted_reserve(&self, free: FreeSpace) -> u64 {
        self.reserve_bytes.min(free.total_bytes / RESERVE_SHARE.max(ALL_SHARDS_SHARE * self.shards))
    }

    /// Bytes that can be used without bringing the device close to full.
    pub(super) fn spare_bytes(&self) -> u64 {
        let Some(free) = self.free else { return 0 };
        let absent = u64::from(self.reserve != Reserve::Held);
        free.free_bytes.saturating_sub((2 + absent) * self.reserve_of(free))
    }

    /// Whether another `bytes` may be appended without reserving disk space for them first.
    pub(super) fn has_room(&self, bytes: u64) -> bool {
        let Some(free) = self.free else { return false };
        let share = FREE_SHARE.max(ALL_SHARDS_SHARE * self.shards);
        let most = self.reserve_of(free).max(free.free_bytes / share);
        self.unreserved + bytes <= most.max(bytes)
    }

    /// Whether enough of the reserve is left to lend. Other programs may have used a released
    /// reserve.
    pub(super) fn has_reserve(&self) -> bool {
        let is_free = |free: FreeSpace| free.free_bytes >= self.reserve_of(free) / LENT_SHARE;
        self.reserve == Reserve::Held || self.free.is_some_and(is_free)
    }

    /// Lends `bytes` of the reserve file's space to a partition while the device is full. Returns
    /// `false` if the share that may be lent is used up. A partition's first loan also includes the
    /// space that its segment preallocates.
    pub(super) fn lend(&mut self, slot: u32, bytes: u64) -> bool {
        let share = self.free.map_or(0, |free| self.reserve_of(free) / LENT_SHARE);
        let ahead = if self.borrowers.contains(&slot) { 0 } else { RESERVATION_BYTES_MIN * 3 / 2 };
        let is_lent = self.lent + bytes + ahead <= share;
        if is_lent {
            self.lent += bytes + ahead;
            self.borrowers.insert(slot);
        }
        is_lent
    }

    /// Notes that a log's unreserved bytes changed from `before` to `after`.
    pub(crate) fn reserved(&mut self, before: u64, after: u64) {
        self.unreserved = self.unreserved + after - before;
    }

    /// Notes that a partition could not reserve disk space for its segment. Frees the reserve
    /// file's space, so that the appends already accepted can still be written.
    pub(super) fn starved(&mut self, slot: u32, queue: &mut DiskQueue<'_>) {
        if !self.starved.contains(&slot) {
            self.starved.push(slot);
        }
        self.release(queue);
    }

    pub(super) fn release(&mut self, queue: &mut DiskQueue<'_>) {
        if let (Some(file), Reserve::Held) = (&self.file, self.reserve) {
            self.reserve = Reserve::Changing;
            queue.push(TOKEN_RELEASE, DiskOp::SetLength { file: file.clone(), len: 0 });
        }
    }

    /// Releases the reserve because the write-ahead log needs the space. Returns whether that may
    /// help.
    pub(crate) fn give_back(&mut self, queue: &mut DiskQueue<'_>) -> bool {
        self.wanted_back = true;
        self.release(queue);
        matches!(self.reserve, Reserve::Unknown | Reserve::Changing | Reserve::Growing)
    }

    /// Whether the path now leads to a different directory, or to none.
    pub(super) fn is_replaced(&self) -> bool {
        self.is_replaced
    }

    /// Takes the slots of the logs whose reservation should be retried.
    pub(super) fn take_starved(&mut self) -> Vec<u32> {
        std::mem::take(&mut self.starved)
    }

    /// Whether `token` belongs to a free space check.
    pub(super) fn is_look(token: u32) -> bool {
        token == TOKEN_FREE
    }

    /// Handles a disk result. Returns `true` if requests that failed on a full device are worth
    /// retrying. That is so as soon as any space is free: the appends already accepted need far
    /// less space than the whole reserve file.
    pub(super) fn completed(
        &mut self,
        token: u32,
        result: DiskResult,
        queue: &mut DiskQueue<'_>,
    ) -> bool {
        match (token, result) {
            (TOKEN_FREE, result) => {
                self.asked = false;
                // The directory may have been removed or renamed.
                self.is_replaced |= matches!(result, Err(DiskError::NotFound)) && self.is_known();
                if let Ok(DiskDone::Free(free)) = result {
                    self.is_replaced |= self.free.is_some_and(|it| it.directory != free.directory);
                    self.free = Some(free);
                }
                if !self.is_full() {
                    self.lent = 0;
                    self.borrowers.clear();
                }
                self.restock(queue);
                return self.free.is_some_and(|free| free.free_bytes > 0);
            }
            (TOKEN_OPEN, Ok(DiskDone::Opened { file, len })) => {
                self.file = Some(file);
                // A reserve file from a previous run still holds its space.
                self.reserve = if len > 0 { Reserve::Held } else { Reserve::Missing };
                self.inherited_bytes = (len > 0).then_some(len);
                if self.wanted_back {
                    self.release(queue);
                    return self.reserve == Reserve::Missing;
                }
                // Allocate the reserve now if the free space is known. By the next free space
                // check, the device could be full.
                self.restock(queue);
            }
            (TOKEN_RESERVE, Ok(_)) => (self.reserve, self.inherited_bytes) = (Reserve::Held, None),
            (TOKEN_RESERVE, Err(_)) if self.reserve == Reserve::Growing => {
                self.reserve = Reserve::Held
            }
            (TOKEN_RESERVE, Err(DiskError::Full)) => self.reserve = Reserve::Released,
            (TOKEN_RELEASE, Ok(_)) => {
                self.reserve = Reserve::Released;
                return true;
            }
            // Other errors are not fatal: the store continues without the reserve.
            (_, _) => self.reserve = Reserve::Missing,
        }
        false
    }

    /// Allocates the reserve again once there is enough free space.
    fn restock(&mut self, queue: &mut DiskQueue<'_>) {
        let Some(free) = self.free else { return };
        let wanted = self.wanted_reserve(free);
        let plenty = free.free_bytes >= 2 * wanted && !self.is_frugal;
        let absent = matches!(self.reserve, Reserve::Missing | Reserve::Released);
        // All shards extend their files at once.
        let grows = self.reserve == Reserve::Held
            && self.reserve_of(free) < wanted
            && free.free_bytes / self.shards >= 2 * wanted;
        if let (Some(file), true) = (&self.file, (absent || grows) && plenty && wanted > 0) {
            self.reserve = if grows { Reserve::Growing } else { Reserve::Changing };
            let reserve = DiskOp::Allocate { file: file.clone(), position: 0, len: wanted };
            queue.push(TOKEN_RESERVE, reserve);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::AnsweringDisk;

    #[test]
    fn a_smaller_reserve_of_an_earlier_run_grows_and_all_shards_take_at_most_a_quarter() {
        let mut disk = AnsweringDisk::new(1 << 30);
        for (shards, held) in [(1024, 256 << 10), (16, 4 << 20)] {
            let mut space = Space::new(&FileName::new("/data"), ShardId::FIRST, shards, 4 << 20);
            let mut requests = Vec::new();
            space.open(Instant::new(0), &mut DiskQueue::new(0, &mut requests));
            while let Some(request) = requests.pop() {
                let result = disk.answer(request.op);
                space.completed(request.token, result, &mut DiskQueue::new(0, &mut requests));
            }
            assert_eq!(disk.lengths.values().sum::<u64>(), held);
            space.reserved(0, held - 1);
            assert!(space.has_room(1) && !space.has_room(2));
        }
    }

    #[test]
    fn the_reserve_is_set_aside_at_once_in_any_order_of_answers() {
        for is_reversed in [false, true] {
            let mut space = Space::new(&FileName::new("/data"), ShardId::FIRST, 1, 1 << 20);
            let (mut disk, mut requests) = (AnsweringDisk::new(1 << 30), Vec::new());
            space.open(Instant::new(0), &mut DiskQueue::new(0, &mut requests));
            if is_reversed {
                requests.reverse();
            }
            while let Some(request) = requests.pop() {
                let result = disk.answer(request.op);
                space.completed(request.token, result, &mut DiskQueue::new(0, &mut requests));
            }
            assert_eq!(disk.lengths["/data/reserve.0"], 1 << 20, "reversed: {is_reversed}");
        }
    }

    #[test]
    fn where_much_is_free_more_may_wait_than_the_reserve() {
        let mut space = Space::new(&FileName::new("/data"), ShardId::FIRST, 1, 1 << 20);
        let free = |free_bytes| {
            Some(FreeSpace { free_bytes, total_bytes: 1 << 40, ..FreeSpace::default() })
        };
        space.free = free(1 << 30);
        space.reserved(0, 3 << 20);
        assert!(space.has_room(1 << 20) && !space.has_room((1 << 20) + 1));
        space.free = free(8 << 20);
        assert!(!space.has_room(1));
        space.reserved(3 << 20, 0);
        assert!(space.has_room(4 << 20), "one that is larger than all goes alone");
    }
}
