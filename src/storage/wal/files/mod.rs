//! The files of one WAL. Each is prepared in advance, filled sequentially, and recycled as a whole.
//!
//! The first write to an allocated block also changes the file system's metadata, which delays a
//! small commit. While commits are small, a new file is therefore filled with zeros. While they are
//! large, it is only allocated: the zeros would double the log's writes, and fall behind it. A
//! throttled disk gets no zeros either, since their burst would stall the commits.

mod resizing;

use std::collections::VecDeque;

use super::WalLimits;
use super::token::{Token, TokenKind};
use crate::io::{
    BLOCK_BYTES, Buffer, DiskDone, DiskError, DiskOp, DiskQueue, DiskResult, FileHandle, FileName,
    MemoryRange, OpenMode,
};
use crate::planted::{Bug, planted};
use crate::types::Lsn;

/// Maximum bytes zeroed by one write.
const ZEROS_BYTES_MAX: u64 = 1 << 20;
/// New files are filled with zeros while the mean commit has at most this size, and at most half
/// of the largest size.
const SMALL_COMMIT_BYTES: usize = 16 << 10;
/// Each commit has a weight of 1/16 in that mean.
const MEAN_COMMITS: u64 = 16;
/// A new file takes at most 1/4 of the device's spare space, so that the log never fills the
/// device.
const SPARE_SHARE: u64 = 4;
/// Minimum number of free files: one for the next appends, and one in reserve for the entries that
/// must be logged before other files can be freed (copies of partial blocks, and metadata).
const FREE_FILES_WANTED: usize = 2;
/// Number of files of the first size, all made at the start: one for appends, and two free ones.
/// All shards get their first appends at once, and would otherwise all begin to write zeros then.
const STARTING_FILES: usize = 1 + FREE_FILES_WANTED;
/// A share of the size limit is at least this many times the size of the first file.
const FIRST_FILES_MIN: u64 = 4;
/// An index into `slots` that refers to no file.
const NO_SLOT: u32 = u32::MAX;

/// A file on disk. Its full length is allocated, and reads as zeros until its first use.
#[derive(Debug)]
struct Slot {
    file: FileHandle,
    /// The number in its name.
    number: u32,
    bytes: u64,
}

/// A file in use.
#[derive(Debug)]
struct Live {
    generation: u64,
    slot: u32,
    /// File position at which the next commit is written.
    end: u64,
    /// Bytes after `end` that are reserved for staged commits.
    reserved: u64,
}

/// A file that is being created.
#[derive(Debug)]
struct Preparing {
    slot: u32,
    bytes: u64,
    /// The length that is zeroed or allocated.
    written: u64,
    file: Option<FileHandle>,
}

/// The room reserved for one commit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Place {
    pub(super) generation: u64,
    /// Set if the commit is the file's first, and so includes the header block.
    pub(super) starts_file: bool,
    reserved: u64,
}

/// Whether an entry may use the reserve of free files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Urgency {
    /// Clients' appends, which wait for room instead of using the reserve.
    Ordinary,
    /// Entries that free room or must not wait: copies of partial blocks, metadata, and log start
    /// offsets.
    MakesRoom,
}

#[derive(Debug)]
pub(super) struct Files {
    directory: FileName,
    limits: WalLimits,
    slots: Vec<Option<Slot>>,
    next_number: u32,
    /// Set while files in use keep the size limit from falling.
    pub(super) is_oversized: bool,
    /// Files that were made beyond the size limit, and have not been given back.
    pub(super) extra_files: usize,
    free: VecDeque<u32>,
    /// Bytes in the free files that are usable for copies of segments' partial last blocks.
    free_carries: u64,
    live: VecDeque<Live>,
    preparing: Option<Preparing>,
    /// Set if the device had no space for another file. [`Files::prepare`] tries again.
    starved: bool,
    /// While this is set, no second file is made as long as the first has room. Other shards may
    /// need the device's last space for their first.
    pub(super) is_frugal: bool,
    /// Set if a file was not made for that reason.
    pub(super) is_postponed: bool,
    /// Disk bytes available for new files.
    spare: u64,
    /// Bytes of previous runs' logs that startup would replay in addition to this one.
    earlier_bytes: u64,
    /// Upper bound, as of the last checkpoint, of the bytes to *carry*: the segments' partial last
    /// blocks, which must be copied into a new file before old files can be freed.
    carried_bytes: u64,
    /// Growth of `carried_bytes` since the last checkpoint.
    carried_since: u64,
    /// Set while an unfinished file is being removed, during which its name cannot be reused.
    removing: bool,
    next_generation: u64,
    /// Moving average of the commits' sizes.
    mean_commit_bytes: u64,
    zeros: MemoryRange,
    pub(super) skips_zeros: bool,
}

fn small_commit_bytes(limits: &WalLimits) -> u64 {
    SMALL_COMMIT_BYTES.min(limits.commit_bytes_max / 2) as u64
}

impl WalLimits {
    pub fn bytes_min(&self) -> u64 {
        FIRST_FILES_MIN * self.first_file_bytes
    }
}

impl Files {
    pub(super) fn new(directory: FileName, limits: &WalLimits) -> Self {
        let zeros_bytes = ZEROS_BYTES_MAX.min(limits.first_file_bytes) as usize;
        let mut zeros = Buffer::with_capacity(zeros_bytes);
        // A new buffer reads as zeros. Writing them would make its pages resident.
        zeros.advance(zeros_bytes);
        // Round file sizes up to a multiple of the zero buffer, which is always written whole.
        let whole = |bytes: u64| bytes.next_multiple_of(zeros_bytes as u64);
        let first_file_bytes = whole(limits.first_file_bytes);
        let file_bytes_max = whole(limits.file_bytes_max);
        Self {
            directory,
            limits: WalLimits { first_file_bytes, file_bytes_max, ..*limits },
            slots: Vec::new(),
            next_number: 0,
            is_oversized: false,
            extra_files: 0,
            free: VecDeque::new(),
            free_carries: 0,
            live: VecDeque::new(),
            preparing: None,
            starved: false,
            is_frugal: false,
            is_postponed: false,
            // Assume unlimited space until the first free space check. If the device is full,
            // creating a file fails, which is handled too.
            spare: u64::MAX,
            earlier_bytes: 0,
            carried_bytes: 0,
            carried_since: 0,
            removing: false,
            next_generation: 1,
            mean_commit_bytes: 0,
            zeros: zeros.range(0..zeros_bytes),
            skips_zeros: false,
        }
    }

    /// Total size of all files, live or free.
    pub(super) fn total_bytes(&self) -> u64 {
        self.slots.iter().flatten().map(|slot| slot.bytes).sum()
    }

    /// Bytes of the files that replay would have to read.
    pub(super) fn live_bytes(&self) -> u64 {
        self.live.iter().map(|live| live.end).sum()
    }

    /// Bytes that can be written before a file must be recycled, including the reserve.
    pub(super) fn free_bytes(&self) -> u64 {
        let current = self.live.back().map_or(0, |live| self.bytes_left(live));
        current + self.free.iter().map(|slot| self.slot(*slot).bytes).sum::<u64>()
    }

    pub(super) fn oldest_generation(&self) -> u64 {
        self.live.front().map_or(self.next_generation, |live| live.generation)
    }

    pub(super) fn newest_generation(&self) -> u64 {
        self.live.back().map_or(self.next_generation, |live| live.generation)
    }

    /// Whether old files should be recycled: few files are free, or none can hold a commit of
    /// `wanted` bytes.
    pub(super) fn wants_files(&self, wanted: u64) -> bool {
        self.is_oversized
            || self.extra_files > 0
            || self.free.len() < FREE_FILES_WANTED
            || self.free_slot(wanted, Urgency::Ordinary).is_none()
    }

    pub(super) fn is_starved(&self) -> bool {
        self.starved
    }

    pub(super) fn has_files(&self) -> bool {
        !self.live.is_empty() || !self.free.is_empty()
    }

    fn slot(&self, slot: u32) -> &Slot {
        self.slots[slot as usize].as_ref().expect("free and live slots are prepared")
    }

    fn bytes_left(&self, live: &Live) -> u64 {
        self.slot(live.slot).bytes - live.end - live.reserved
    }

    fn free_slot(&self, bytes: u64, urgency: Urgency) -> Option<usize> {
        let needed = bytes + BLOCK_BYTES as u64;
        self.free.iter().position(|slot| {
            let file_bytes = self.slot(*slot).bytes;
            file_bytes >= needed
                && (urgency == Urgency::MakesRoom || self.has_reserve(*slot, file_bytes - needed))
        })
    }

    /// Whether the free files other than `taken` have room for a copy of every segment's partial
    /// last block. Old files can be recycled only after those blocks are copied. If the device has
    /// no space for more files, the `left` unused bytes of the newest file count as room too.
    fn has_reserve(&self, taken: u32, left: u64) -> bool {
        let (mut others, mut room) = (self.free.len(), self.free_carries);
        if taken != NO_SLOT {
            (others, room) = (others - 1, room - self.carries(self.slot(taken).bytes));
        }
        if self.starved {
            // Metadata entries also need room but are not counted in `carried`, so require a
            // minimum even if there are no blocks to copy.
            let least = self.carries(self.limits.first_file_bytes) / 2;
            let carried = self.carried_bytes + self.carried_since;
            return room + self.carries(left) >= carried.max(least);
        }
        others > 0 && room >= self.carried_bytes
    }

    /// How much of `bytes` of file space can be counted on for copies of segments' partial last
    /// blocks. The size of one commit is subtracted, because the end of a file stays empty if no
    /// whole commit fits there.
    fn carries(&self, bytes: u64) -> u64 {
        bytes.saturating_sub((self.limits.commit_bytes_max + 2 * BLOCK_BYTES) as u64)
    }

    /// Sets the bytes to keep free for copies of segments' partial last blocks. Those blocks must
    /// be copied into a new WAL file before older WAL files can be recycled.
    pub(super) fn set_carried_bytes(&mut self, bytes: u64) {
        (self.carried_bytes, self.carried_since) = (bytes, 0);
    }

    /// Adds to the bytes kept free for copies of segments' partial last blocks.
    pub(super) fn add_carried_bytes(&mut self, bytes: u64) {
        self.carried_since += bytes;
    }

    /// The size limit of all WAL files together. The configured limit is meant for appends, so room
    /// for the copies of segments' partial last blocks is added to it. That room is added three
    /// times: for the previous checkpoint's copies, for the next checkpoint's, and for unused file
    /// ends.
    fn bytes_max(&self) -> u64 {
        self.limits.bytes_max + 3 * self.carried_bytes
    }

    /// Whether there is room for a commit of at most `bytes`, a multiple of the block size.
    pub(super) fn has_place(&self, bytes: u64, urgency: Urgency) -> bool {
        let waits = self.is_reserve_in_use(bytes) || self.waits_for_earlier(bytes);
        if urgency == Urgency::Ordinary && waits {
            return false;
        }
        self.live.back().is_some_and(|live| self.bytes_left(live) >= bytes)
            || self.free_slot(bytes, urgency).is_some()
    }

    /// Whether writing another `bytes` to the newest file would use the reserve: the room kept for
    /// copying each segment's partial last block before old files are recycled. Clients' appends
    /// must then wait, because they could create even more blocks to copy.
    pub(super) fn is_reserve_in_use(&self, bytes: u64) -> bool {
        let left = self.live.back().map_or(0, |live| self.bytes_left(live));
        self.live.len() > 1 && !self.has_reserve(NO_SLOT, left.saturating_sub(bytes))
    }

    /// Whether a commit of `bytes` leaves enough room to copy every segment's partial last block,
    /// which is required before old files can be recycled. Files that may still be created count as
    /// room.
    pub(super) fn can_carry_after(&self, bytes: u64) -> bool {
        let left = self.live.back().map_or(0, |live| self.bytes_left(live));
        let file_bytes = self.limits.file_bytes_max;
        let further = self.bytes_max().saturating_sub(self.total_bytes()) / file_bytes;
        // If the commit does not fit in the current file, the rest of that file stays unused.
        let current = if left >= bytes { self.carries(left) } else { 0 };
        let room = current + self.free_carries + further * self.carries(file_bytes);
        let carried = self.carried_bytes + self.carried_since;
        carried == 0 || room >= carried + bytes || self.has_place(bytes, Urgency::Ordinary)
    }

    /// Whether writing another `bytes` would exceed the size limit when the WALs of previous runs
    /// are counted too. Without this check, each quick restart would add another WAL, and the data
    /// to replay would grow without bound.
    fn waits_for_earlier(&self, bytes: u64) -> bool {
        if self.earlier_bytes == 0 {
            return false;
        }
        let reserved: u64 = self.live.iter().map(|live| live.reserved).sum();
        self.earlier_bytes + self.live_bytes() + reserved + bytes > self.bytes_max()
    }

    pub(super) fn share_limit(&mut self, logs: u64) {
        let WalLimits { bytes_max, first_file_bytes, file_bytes_max, .. } = &mut self.limits;
        *bytes_max = (*bytes_max / logs).max(FIRST_FILES_MIN * *first_file_bytes).min(*bytes_max);
        let half = (*bytes_max / 2).next_multiple_of(self.zeros.len() as u64);
        *file_bytes_max = half.min(*file_bytes_max);
    }

    pub(super) fn earlier_bytes(&self) -> u64 {
        self.earlier_bytes
    }

    pub(super) fn set_earlier_bytes(&mut self, bytes: u64) {
        self.earlier_bytes = bytes;
    }

    /// Reserves room for a commit of at most `bytes`, after all earlier reservations.
    pub(super) fn reserve(&mut self, bytes: u64, urgency: Urgency) -> Option<Place> {
        assert!(bytes.is_multiple_of(BLOCK_BYTES as u64));
        let fits = self.live.back().is_some_and(|live| self.bytes_left(live) >= bytes);
        let mut starts_file = false;
        if !fits {
            let index = self.free_slot(bytes, urgency)?;
            let slot = self.free.remove(index).expect("just found");
            self.free_carries -= self.carries(self.slot(slot).bytes);
            let generation = self.next_generation;
            self.next_generation += 1;
            self.live.push_back(Live { generation, slot, end: 0, reserved: 0 });
            starts_file = true;
        }
        let live = self.live.back_mut().expect("checked or pushed");
        let reserved = if starts_file { bytes + BLOCK_BYTES as u64 } else { bytes };
        live.reserved += reserved;
        Some(Place { generation: live.generation, starts_file, reserved })
    }

    /// Converts a reservation into a commit of `bytes`. Returns its file and position.
    pub(super) fn seal(&mut self, place: Place, bytes: u64) -> (FileHandle, u64) {
        assert!(bytes <= place.reserved);
        let oldest = self.oldest_generation();
        let index = usize::try_from(place.generation - oldest).expect("a live generation");
        let live = &mut self.live[index];
        assert_eq!(live.generation, place.generation);
        let position = live.end;
        assert_eq!(position == 0, place.starts_file);
        live.end += bytes;
        // One huge commit among small ones, as after a stall, must not leave a file without zeros.
        let counted = bytes.min(2 * small_commit_bytes(&self.limits));
        self.mean_commit_bytes =
            (self.mean_commit_bytes * (MEAN_COMMITS - 1) + counted) / MEAN_COMMITS;
        live.reserved -= place.reserved;
        let slot = live.slot;
        (self.slot(slot).file.clone(), position)
    }

    /// The full length of the file that a generation is written to, for its header.
    pub(super) fn file_bytes(&self, generation: u64) -> u64 {
        let index = usize::try_from(generation - self.oldest_generation()).expect("live");
        self.slot(self.live[index].slot).bytes
    }

    /// Frees all files with a generation below `generation`, except the newest. Returns whether any
    /// was freed.
    pub(super) fn recycle(&mut self, generation: u64) -> bool {
        let free = self.free.len();
        while self.live.len() > 1 {
            let oldest = self.live.front().expect("more than one");
            let kept = generation + u64::from(planted(Bug::RecycleOffByOne));
            if oldest.generation >= kept || oldest.reserved > 0 {
                break;
            }
            let slot = oldest.slot;
            self.live.pop_front();
            self.release(slot);
        }
        self.free.len() > free
    }

    fn release(&mut self, slot: u32) {
        self.free.push_back(slot);
        self.free_carries += self.carries(self.slot(slot).bytes);
    }

    /// Sets the device's spare bytes, less the unwritten part of the file being prepared.
    pub(super) fn set_spare(&mut self, bytes: u64) {
        let left =
            self.preparing.as_ref().map_or(0, |made| made.bytes.saturating_sub(made.written));
        self.spare = bytes.saturating_sub(left);
    }

    /// Starts creating another file in any of these cases:
    /// - There are fewer than [`STARTING_FILES`], and the device has plenty of space.
    /// - No free file is available for appends, and the size limit allows one more.
    /// - Fewer than two files can hold a commit of `wanted` bytes. Consecutive commits of that size
    ///   need two files, because the newest file is never recycled.
    pub(super) fn prepare(&mut self, wanted: u64, queue: &mut DiskQueue<'_>) {
        self.starved = false;
        self.prepare_more(wanted, queue);
    }

    pub(super) fn prepare_more(&mut self, wanted: u64, queue: &mut DiskQueue<'_>) {
        self.prepare_file(wanted, self.live.len() > 1, queue);
    }

    /// `can_recycle` means that a checkpoint will free a file.
    fn prepare_file(&mut self, wanted: u64, can_recycle: bool, queue: &mut DiskQueue<'_>) {
        if self.preparing.is_some() || self.starved || self.removing {
            return;
        }
        let count = self.file_count();
        self.is_postponed =
            self.is_frugal && count == 1 && self.has_place(wanted, Urgency::MakesRoom);
        if self.is_postponed {
            return;
        }
        let needed = wanted + BLOCK_BYTES as u64;
        let holds = |slot: &Slot| slot.bytes >= needed;
        let large_enough = self.slots.iter().flatten().filter(|slot| holds(slot)).count();
        let too_small = large_enough < FREE_FILES_WANTED;
        let is_starting =
            count < STARTING_FILES && self.spare / SPARE_SHARE >= self.limits.first_file_bytes;
        if !too_small && !is_starting && self.free_slot(wanted, Urgency::Ordinary).is_some() {
            return;
        }
        let mut bytes = self.next_file_bytes();
        let full = self.total_bytes() + bytes > self.bytes_max();
        let is_stuck = !can_recycle && !self.has_place(wanted, Urgency::MakesRoom);
        let must_hold = too_small || is_stuck;
        if must_hold && count > 0 {
            // Once over the size limit, round up to a multiple of the maximum file size. Otherwise
            // each slightly larger commit would add yet another file.
            let step = if full { self.limits.file_bytes_max } else { self.zeros.len() as u64 };
            bytes = needed.next_multiple_of(step).max(bytes);
        }
        // At the size limit, wait for a checkpoint to free a file. If none can, as when only the
        // newest file is in use, exceed the limit instead. Waiting would then have no end.
        let is_extra = full && count > FREE_FILES_WANTED && !too_small;
        if is_extra && can_recycle {
            return;
        }
        // Limit the file to the device's spare space, except the first: the WAL cannot work without
        // it.
        if count > 0 {
            let zeros = self.zeros.len() as u64;
            let affordable = self.spare / SPARE_SHARE / zeros * zeros;
            let needed = if must_hold { needed.next_multiple_of(zeros) } else { 0 };
            bytes = bytes.min(affordable).max(needed).max(self.limits.first_file_bytes);
            if bytes > self.spare {
                self.starved = true;
                return;
            }
        }
        self.spare = self.spare.saturating_sub(bytes);
        self.extra_files += usize::from(is_extra);
        self.slots.resize_with(self.slots.len().max(count + 1), || None);
        let made = self.slots.iter().position(Option::is_none).expect("one is vacant") as u32;
        let path = self.path(self.next_number);
        self.preparing = Some(Preparing { slot: made, bytes, written: 0, file: None });
        let open = DiskOp::Open { path, mode: OpenMode::Direct, create: true };
        queue.push(Token::new(TokenKind::OpenToZero, made).get(), open);
    }

    /// After the starting files, each file is larger than the last. A quiet broker then has only
    /// small files, and a busy broker still needs only a few.
    fn next_file_bytes(&self) -> u64 {
        let WalLimits { first_file_bytes, file_bytes_max, .. } = self.limits;
        let steps = (self.file_count() + 2).saturating_sub(STARTING_FILES).max(1) as u64;
        let grown = first_file_bytes.saturating_mul(steps).min(file_bytes_max);
        // The smallest size limit has room for a fourth file only if that does not grow.
        let is_tight =
            self.file_count() == STARTING_FILES && self.total_bytes() + grown > self.bytes_max();
        if is_tight { first_file_bytes } else { grown }
    }

    fn file_count(&self) -> usize {
        self.free.len() + self.live.len()
    }

    fn path(&self, number: u32) -> FileName {
        self.directory.join(&format!("{number:02}.wal"))
    }

    /// Handles a disk result for the file being prepared. Returns whether the file is now ready.
    pub(super) fn prepared(
        &mut self,
        kind: TokenKind,
        result: DiskResult,
        queue: &mut DiskQueue<'_>,
    ) -> Result<bool, DiskError> {
        let done = match result {
            Ok(done) => done,
            Err(DiskError::Full) => {
                self.abandon(queue);
                return Ok(false);
            }
            Err(error) => return Err(error),
        };
        let preparing = self.preparing.as_mut().expect("asked for");
        match (kind, done) {
            (TokenKind::OpenToZero, DiskDone::Opened { file, .. }) => preparing.file = Some(file),
            (TokenKind::Zero, _) => preparing.written += self.zeros.len() as u64,
            (TokenKind::Allocate, _) => preparing.written = preparing.bytes,
            (TokenKind::SyncZeros, _) => {
                preparing.file = None;
                if planted(Bug::ForgetWalDirectory) {
                    let kind = TokenKind::SyncName;
                    return self.prepared(kind, Ok(DiskDone::Done), queue);
                }
                let token = Token::new(TokenKind::SyncName, preparing.slot);
                queue.push(token.get(), DiskOp::SyncDirectory { path: self.directory.clone() });
                return Ok(false);
            }
            (TokenKind::SyncName, _) => {
                let (slot, is_synced) = (preparing.slot, !planted(Bug::CommitWithoutSync));
                let mode = if is_synced { OpenMode::DirectSync } else { OpenMode::Direct };
                let open = DiskOp::Open { path: self.path(self.next_number), mode, create: false };
                queue.push(Token::new(TokenKind::OpenToCommit, slot).get(), open);
                return Ok(false);
            }
            (TokenKind::OpenToCommit, DiskDone::Opened { file, len }) => {
                let Preparing { slot, bytes, .. } = self.preparing.take().expect("present");
                assert_eq!(len, bytes, "a WAL file was extended to its length");
                self.slots[slot as usize] = Some(Slot { file, number: self.next_number, bytes });
                self.next_number += 1;
                self.release(slot);
                return Ok(true);
            }
            (kind, done) => unreachable!("{kind:?} was answered by {done:?}"),
        }
        self.extend(queue);
        Ok(false)
    }

    /// Requests the next step towards the full length of the file being prepared.
    fn extend(&mut self, queue: &mut DiskQueue<'_>) {
        let preparing = self.preparing.as_ref().expect("being made");
        let file = preparing.file.clone().expect("open while it is extended");
        let slot = preparing.slot;
        if preparing.written >= preparing.bytes {
            queue.push(Token::new(TokenKind::SyncZeros, slot).get(), DiskOp::Sync { file });
            return;
        }
        let (position, len) = (preparing.written, preparing.bytes - preparing.written);
        let has_large_commits = self.mean_commit_bytes > small_commit_bytes(&self.limits);
        let (kind, op) = match has_large_commits || self.skips_zeros {
            true => (TokenKind::Allocate, DiskOp::Allocate { file, position, len }),
            false => (TokenKind::Zero, DiskOp::Write { file, position, bytes: self.zeros.clone() }),
        };
        queue.push(Token::new(kind, slot).get(), op);
    }

    /// Removes an unfinished file to release its space.
    fn abandon(&mut self, queue: &mut DiskQueue<'_>) {
        let Preparing { slot, .. } = self.preparing.take().expect("being made");
        self.starved = true;
        self.removing = true;
        let remove = DiskOp::Remove { path: self.path(self.next_number) };
        queue.push(Token::new(TokenKind::Abandoned, slot).get(), remove);
    }

    /// Resumes preparing files once the unfinished file has been removed.
    pub(super) fn abandoned(&mut self, wanted: u64, queue: &mut DiskQueue<'_>) {
        self.removing = false;
        self.prepare_more(wanted, queue);
    }

    /// Pads a file header with zeros to a whole block.
    pub(super) fn first_block(header: [u8; 48]) -> [u8; BLOCK_BYTES] {
        let mut block = [0; BLOCK_BYTES];
        block[..header.len()].copy_from_slice(&header);
        block
    }
}

/// Identifies a logged entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Logged {
    pub lsn: Lsn,
    /// The generation of the file that the entry goes to.
    pub generation: u64,
}

#[cfg(test)]
mod tests;
