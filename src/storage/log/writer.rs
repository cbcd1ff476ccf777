//! Writes one segment from the in-memory tail to its file: open, reserve space, write whole blocks,
//! sync. Several writes may be in flight; only the contiguous completed prefix counts as written.

use std::collections::VecDeque;

use super::segment::{FileKind, file_name};
use super::tail::Tail;
use super::token::{Step, Token};
use crate::io::{
    BLOCK_BYTES, Buffer, DiskDone, DiskError, DiskOp, DiskQueue, DiskResult, FileHandle, FileName,
    FreeSpace, MemoryRange, OpenMode, round_down_to_block, round_up_to_block,
};
use crate::planted::{Bug, planted};
use crate::types::{Offset, Position};

/// Maximum writes in flight for one segment.
const WRITES_MAX: usize = 4;
/// While a writer gathers, it copies smaller pieces of chunks together into writes of this size.
const GATHERED_BYTES: u64 = 1 << 20;
/// Size of a segment's first space reservation. Later ones double, up to the maximum.
pub(crate) const RESERVATION_BYTES_MIN: u64 = 64 << 10;
const RESERVATION_BYTES_MAX: u64 = 64 << 20;
/// Any segment may reserve one of this many parts of the free space. Small steps fragment a file.
const FREE_PARTS_MAX: u64 = 1024;
/// Maximum bytes between syncs of a segment that compaction or a move writes. One large sync at the
/// end would stall write-ahead log commits on that device until the whole segment is flushed.
pub(super) const UNSYNCED_BYTES_MAX: u64 = 1 << 20;

#[derive(Debug)]
enum FileState {
    Closed,
    /// The new segment's name is taken by a file that this broker did not write, of this length.
    Occupied(u64),
    /// An open, rename or truncation is in flight. All other requests wait for it.
    Preparing,
    Open(FileHandle),
}

#[derive(Clone, Copy, Debug)]
struct InFlight {
    number: u16,
    start: u64,
    end: u64,
    done: bool,
    /// Set if the write failed on a full device. It is retried when space may be available.
    is_refused: bool,
}

/// How much of the in-memory tail to write to the file. A checkpoint or a roll raises the goal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Goal {
    /// Write full chunks only.
    Chunks,
    /// Write and sync everything before this block-aligned position.
    Durable(u64),
}

#[derive(Debug)]
pub(super) struct SegmentWriter {
    pub(super) base_offset: Offset,
    serial: u16,
    file: FileState,
    /// A handle for reading bytes that have left the in-memory tail, opened on first use.
    pub(super) reader: Option<FileHandle>,
    pending: Option<FileHandle>,
    allocated: u64,
    reserving: Option<u64>,
    /// Set if the last open, reservation or write found the device full.
    starved: bool,
    /// Maximum bytes per disk space reservation. Lowered when the device is full, to leave the
    /// remaining space to other segments.
    step_max: u64,
    /// A second limit on a reservation: see [`SegmentWriter::limit_reservation`].
    free_share: u64,
    submitted: u64,
    in_flight: VecDeque<InFlight>,
    next_write: u16,
    written: u64,
    syncing: Option<u64>,
    synced: u64,
    goal: Goal,
    /// The bytes before this position are written even if their chunk is not full.
    pub(super) wanted: u64,
    /// Set while few, large writes matter more than an even flow.
    pub(super) gathers: bool,
    /// The length to which the file is truncated when opened. Bytes after it are not trusted.
    kept: u64,
    /// Set if reserved space may make the file longer than its data.
    is_longer: bool,
    /// No writes are issued while this is set; see [`SegmentWriter::hold`].
    held: bool,
    /// Set until the segment's file has been created.
    is_new: bool,
    /// If an unexpected file had this segment's name, the name that it was renamed to.
    stray: Option<FileName>,
    /// While unset, the file is opened and space is reserved, but nothing is written.
    may_write: bool,
    /// The number of files created in the directory up to and including this one. The file's name
    /// is durable once a directory sync covers that many.
    named_at: Option<u32>,
}

impl SegmentWriter {
    /// Creates a writer for the segment at `base_offset` that keeps the first `synced` bytes of its
    /// file.
    pub(super) fn new(base_offset: Offset, serial: u16, synced: u64) -> Self {
        let whole = round_down_to_block(synced);
        Self {
            base_offset,
            serial,
            file: FileState::Closed,
            reader: None,
            pending: None,
            // Bytes already on disk need no reservation.
            allocated: whole,
            reserving: None,
            starved: false,
            step_max: RESERVATION_BYTES_MAX,
            free_share: RESERVATION_BYTES_MAX,
            submitted: whole,
            in_flight: VecDeque::new(),
            next_write: 0,
            written: whole,
            syncing: None,
            synced,
            goal: Goal::Chunks,
            wanted: 0,
            gathers: false,
            kept: synced,
            is_longer: false,
            held: false,
            is_new: synced == 0,
            stray: None,
            may_write: true,
            named_at: None,
        }
    }

    /// Defers writes until [`SegmentWriter::release`]. The partial last block left by a clean stop
    /// must not be rewritten before the write-ahead log has a copy of it.
    pub(super) fn hold(&mut self) {
        self.held = true;
        self.synced = round_down_to_block(self.synced);
    }

    /// Resumes writes once the write-ahead log has the partial block.
    pub(super) fn release(&mut self) {
        self.held = false;
    }

    pub(super) fn allow_writes(&mut self, may_write: bool) {
        self.may_write = may_write;
    }

    /// Records the file length found by recovery.
    pub(super) fn found(&mut self, file_bytes: u64) {
        self.is_longer = file_bytes > self.kept;
    }

    /// Whether the file may have reserved space after its data.
    pub(super) fn is_longer(&self) -> bool {
        self.is_longer
    }

    /// Records how many files had been created in the directory when this file was created.
    pub(super) fn set_named_at(&mut self, count: u32) {
        self.named_at.get_or_insert(count);
    }

    /// The number of file creations that a directory sync must cover to make this file's name
    /// durable.
    pub(super) fn named_at(&self) -> Option<u32> {
        self.named_at
    }

    /// Identifies this writer in request tokens.
    pub(super) fn serial(&self) -> u16 {
        self.serial
    }

    /// Number of bytes that are durable in the file.
    pub(super) fn synced(&self) -> u64 {
        if planted(Bug::CountUnsynced) { self.written } else { self.synced }
    }

    /// Number of bytes for which the file system has allocated space.
    pub(super) fn allocated(&self) -> u64 {
        self.allocated
    }

    pub(super) fn is_starved(&self) -> bool {
        self.starved
    }

    /// The file, if it is open for writing.
    pub(super) fn file(&self) -> Option<&FileHandle> {
        match &self.file {
            FileState::Open(file) => Some(file),
            _ => None,
        }
    }

    pub(super) fn set_goal(&mut self, goal: Goal) {
        self.goal = goal;
    }

    pub(super) fn durable_goal(&self) -> u64 {
        match self.goal {
            Goal::Chunks => 0,
            Goal::Durable(end) => end,
        }
    }

    pub(super) fn reached_goal(&self) -> bool {
        self.synced >= self.durable_goal()
    }

    pub(super) fn written(&self) -> u64 {
        self.written
    }

    /// The position up to which writes have begun, or will begin without further appends.
    #[inline]
    pub(super) fn asked(&self) -> u64 {
        self.submitted.max(self.wanted)
    }

    /// The size of this writer's write in flight that has the token.
    pub(super) fn bytes_of(&self, token: Token) -> Option<u64> {
        let write = self.in_flight.iter().find(|write| write.number == token.number)?;
        (token.serial == self.serial).then_some(write.end - write.start)
    }

    /// Whether this writer has no request in flight.
    pub(super) fn is_quiet(&self) -> bool {
        self.in_flight.is_empty()
            && self.syncing.is_none()
            && self.reserving.is_none()
            && !matches!(self.file, FileState::Preparing)
    }

    fn token(&self, step: Step) -> u32 {
        Token { step, serial: self.serial, number: 0 }.encode()
    }

    /// Queues all requests that are possible now. `end` is the segment's size, including the bytes
    /// that are only in memory.
    pub(super) fn pump(
        &mut self,
        directory: &FileName,
        tail: &Tail,
        end: u64,
        queue: &mut DiskQueue<'_>,
    ) {
        let full = tail.full_chunks_end(self.base_offset).map_or(0, Position::get);
        let needed = self.wanted.max(self.durable_goal());
        let target = needed.max(full);
        let is_refused = self.in_flight.iter().any(|write| write.is_refused);
        if self.held || (self.submitted >= target && self.reached_goal() && !is_refused) {
            return;
        }
        match &self.file {
            FileState::Closed if self.starved => {}
            FileState::Closed | FileState::Occupied(_) => self.open(directory, queue),
            FileState::Preparing => {}
            FileState::Open(file) => {
                let file = file.clone();
                self.reserve(&file, target.max(end), queue);
                if !self.may_write {
                    return;
                }
                if is_refused && !self.starved {
                    self.write_refused(&file, tail, queue);
                }
                let is_small = self.gathers && full < self.submitted.max(needed) + GATHERED_BYTES;
                self.write(&file, tail, if is_small { needed } else { target }, queue);
                self.sync(&file, queue);
            }
        }
    }

    /// Reserves space after `end`, even if there is nothing to write.
    pub(super) fn reserve_ahead(
        &mut self,
        directory: &FileName,
        end: u64,
        queue: &mut DiskQueue<'_>,
    ) {
        self.open(directory, queue);
        if let FileState::Open(file) = &self.file {
            let file = file.clone();
            self.reserve(&file, end, queue);
        }
    }

    fn reserve(&mut self, file: &FileHandle, end: u64, queue: &mut DiskQueue<'_>) {
        let step = self.allocated.min(self.free_share).clamp(RESERVATION_BYTES_MIN, self.step_max);
        let ahead = self.allocated.saturating_sub(end);
        if self.reserving.is_some() || self.starved || ahead > step / 2 {
            return;
        }
        let target = round_up_to_block((self.allocated + step).max(end + step / 2));
        self.reserving = Some(target);
        self.is_longer = true;
        let (position, len) = (self.allocated, target - self.allocated);
        let allocate = DiskOp::Allocate { file: file.clone(), position, len };
        queue.push(self.token(Step::Reserve), allocate);
    }

    fn write(&mut self, file: &FileHandle, tail: &Tail, target: u64, queue: &mut DiskQueue<'_>) {
        let target = target.min(self.allocated);
        while self.submitted < target && self.in_flight.len() < WRITES_MAX {
            let position = Position::new(self.submitted);
            let mut ranges = tail.ranges_from(self.base_offset, position, target - self.submitted);
            let mut bytes = ranges.next().expect("unwritten bytes stay in the tail");
            if self.gathers && bytes.len() as u64 <= GATHERED_BYTES / 4 {
                let len = (target - self.submitted).min(GATHERED_BYTES);
                bytes = contiguous(tail, self.base_offset, position, len);
            }
            assert!(bytes.len().is_multiple_of(BLOCK_BYTES), "only whole blocks are written");
            let number = self.next_write;
            self.next_write = number.wrapping_add(1) & Token::NUMBER_MAX;
            let token = Token { step: Step::Write, serial: self.serial, number };
            let start = self.submitted;
            self.submitted += bytes.len() as u64;
            let end = self.submitted;
            self.in_flight.push_back(InFlight {
                number,
                start,
                end,
                done: false,
                is_refused: false,
            });
            let position = position.get();
            queue.push(token.encode(), DiskOp::Write { file: file.clone(), position, bytes });
        }
    }

    /// Retries the writes that failed because the device was full. That can happen despite the
    /// reservation: a copy-on-write file system needs new space even to overwrite an allocated
    /// block.
    fn write_refused(&mut self, file: &FileHandle, tail: &Tail, queue: &mut DiskQueue<'_>) {
        let (base, serial) = (self.base_offset, self.serial);
        for write in self.in_flight.iter_mut().filter(|write| write.is_refused) {
            write.is_refused = false;
            let (position, len) = (write.start, write.end - write.start);
            let bytes = contiguous(tail, base, Position::new(position), len);
            assert_eq!(bytes.len() as u64, len, "as it was asked for before");
            let token = Token { step: Step::Write, serial, number: write.number };
            queue.push(token.encode(), DiskOp::Write { file: file.clone(), position, bytes });
        }
    }

    fn sync(&mut self, file: &FileHandle, queue: &mut DiskQueue<'_>) {
        let Goal::Durable(goal) = self.goal else { return };
        if self.syncing.is_none() && self.written >= goal && self.synced < goal {
            self.syncing = Some(self.written);
            queue.push(self.token(Step::Sync), DiskOp::Sync { file: file.clone() });
        }
    }

    /// Handles a disk result.
    ///
    /// # Errors
    ///
    /// The disk failed, and no further appends may be acknowledged. A full device is not an error
    /// for an open, a reservation or a write: see [`SegmentWriter::retry`].
    pub(super) fn completed(
        &mut self,
        token: Token,
        result: DiskResult,
        queue: &mut DiskQueue<'_>,
    ) -> Result<(), DiskError> {
        match (token.step, result) {
            (Step::Reserve, Err(DiskError::Full)) => {
                self.reserving = None;
                self.starved = true;
                self.step_max = RESERVATION_BYTES_MIN;
            }
            (Step::Open, Ok(DiskDone::Opened { len, .. })) if self.is_new && len > 0 => {
                (self.file, self.named_at) = (FileState::Occupied(len), None);
            }
            (Step::SetAside, Ok(_)) => (self.file, self.named_at) = (FileState::Closed, None),
            (Step::Open, Err(DiskError::Full)) => {
                self.file = FileState::Closed;
                self.starved = true;
            }
            (Step::Write, Err(DiskError::Full)) => {
                let write = self.in_flight.iter_mut().find(|write| write.number == token.number);
                write.expect("asked for").is_refused = true;
                self.starved = true;
            }
            (_, Err(error)) => return Err(error),
            (Step::Open, Ok(DiskDone::Opened { file, len })) => {
                // Bytes after the durable length are never trusted: truncate and rewrite them.
                let kept = self.kept;
                if len > kept {
                    let cut = DiskOp::SetLength { file: file.clone(), len: kept };
                    queue.push(self.token(Step::Cut), cut);
                    self.pending = Some(file);
                } else {
                    assert_eq!(len, kept, "a segment lost bytes that were synced");
                    self.opened(file);
                }
            }
            (Step::Cut, Ok(_)) => {
                let file = self.pending.take().expect("opened before it was cut");
                self.opened(file);
            }
            (Step::Reserve, Ok(_)) => {
                self.allocated = self.reserving.take().expect("asked for");
                self.step_max = (2 * self.step_max).min(RESERVATION_BYTES_MAX);
            }
            (Step::Write, Ok(_)) => {
                let write = self.in_flight.iter_mut().find(|write| write.number == token.number);
                write.expect("asked for").done = true;
                while let Some(first) = self.in_flight.front().filter(|write| write.done) {
                    self.written = first.end;
                    self.in_flight.pop_front();
                }
            }
            (Step::Sync, Ok(_)) => self.synced = self.syncing.take().expect("asked for"),
            (step, Ok(done)) => unreachable!("{step:?} was answered by {done:?}"),
        }
        Ok(())
    }

    fn opened(&mut self, file: FileHandle) {
        self.allocated = round_down_to_block(self.kept);
        self.file = FileState::Open(file);
        self.is_new = false;
    }

    /// Limits the next reservation by the segment's share of the device. All segments together then
    /// take at most half of the free space in one step, or a fixed small part of it each.
    pub(super) fn limit_reservation(&mut self, free: FreeSpace) {
        let parts = free.total_bytes / self.allocated.max(1);
        self.free_share = free.free_bytes / parts.saturating_mul(2).clamp(2, FREE_PARTS_MAX);
        if free.free_bytes == 0 {
            self.step_max = RESERVATION_BYTES_MIN;
        }
    }

    /// Allows new attempts after the device was full.
    pub(super) fn retry(&mut self) {
        self.starved = false;
    }

    /// Opens the file, if it is closed.
    pub(super) fn open(&mut self, directory: &FileName, queue: &mut DiskQueue<'_>) {
        let path = || directory.join(&file_name(self.base_offset, FileKind::Log));
        match self.file {
            FileState::Closed => {
                let open = DiskOp::Open { path: path(), mode: OpenMode::Direct, create: true };
                queue.push(self.token(Step::Open), open);
            }
            FileState::Occupied(len) => {
                let (from, to) = (path(), FileName::new(&format!("{}.{len:x}-stray", path())));
                self.stray = Some(to.clone());
                queue.push(self.token(Step::SetAside), DiskOp::Rename { from, to });
            }
            FileState::Preparing | FileState::Open(_) => return,
        }
        self.file = FileState::Preparing;
    }

    /// Takes the new name of an unexpected file that was renamed because it had this segment's
    /// name.
    pub(super) fn take_stray(&mut self) -> Option<FileName> {
        self.stray.take()
    }

    /// Closes the file if all of its writes are synced.
    pub(super) fn close_if_clean(&mut self) {
        if self.is_quiet() && !self.held && self.synced >= self.submitted {
            self.file = FileState::Closed;
            // `hold` rounds `synced` down, but a checkpoint may still rely on the partial block.
            self.kept = self.kept.max(self.synced);
        }
    }
}

/// Bytes of a segment in one range. They are copied if they span several chunks.
fn contiguous(tail: &Tail, base: Offset, position: Position, len: u64) -> MemoryRange {
    let ranges = tail.ranges(base, position, len);
    if let [only] = &ranges[..] {
        return only.clone();
    }
    let mut buffer = Buffer::with_capacity(len as usize);
    ranges.iter().for_each(|range| buffer.extend(range));
    buffer.range(0..buffer.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::{AnsweringDisk, DiskRequest};

    /// Opens the segment's file and makes one reservation. Returns the bytes requested.
    fn reserve(writer: &mut SegmentWriter, disk: &mut AnsweringDisk, full: bool) -> Option<u64> {
        let mut requests = Vec::new();
        let directory = FileName::new("t-0");
        for _ in 0..2 {
            let end = writer.allocated();
            writer.reserve_ahead(&directory, end, &mut DiskQueue::new(0, &mut requests));
            let DiskRequest { token, op, .. } = requests.pop()?;
            let reserved = if let DiskOp::Allocate { len, .. } = &op { Some(*len) } else { None };
            let full = full && reserved.is_some();
            let answer = if full { Err(DiskError::Full) } else { disk.answer(op) };
            let mut queue = DiskQueue::new(0, &mut requests);
            writer.completed(Token::decode(token), answer, &mut queue).unwrap();
            if reserved.is_some() {
                return reserved;
            }
        }
        None
    }

    #[test]
    fn a_reservation_that_found_no_space_is_tried_again_with_little() {
        let mut disk = AnsweringDisk::new(1 << 40);
        let mut writer = SegmentWriter::new(Offset::ZERO, 0, 0);
        while writer.allocated() < 2 * RESERVATION_BYTES_MAX {
            reserve(&mut writer, &mut disk, false).unwrap();
        }
        assert!(reserve(&mut writer, &mut disk, true) >= Some(RESERVATION_BYTES_MAX));
        assert!(writer.is_starved() && reserve(&mut writer, &mut disk, false).is_none());
        writer.retry();
        let reserved = [0; 3].map(|_| reserve(&mut writer, &mut disk, false).unwrap());
        assert!(reserved[0] <= 2 * RESERVATION_BYTES_MIN, "{reserved:?}");
        assert!(reserved.is_sorted() && reserved[0] < reserved[2], "{reserved:?}");
    }

    #[test]
    fn a_file_with_the_name_of_a_new_segment_is_kept() {
        let mut disk = AnsweringDisk::new(1 << 40);
        let path = format!("t-0/{}", file_name(Offset::ZERO, FileKind::Log));
        disk.lengths.insert(path.clone(), 0x77);
        let mut writer = SegmentWriter::new(Offset::ZERO, 0, 0);
        assert!((0..2).any(|_| reserve(&mut writer, &mut disk, false).is_some()));
        assert_eq!(disk.lengths[&*writer.take_stray().unwrap()], 0x77);
        assert_eq!(disk.lengths[&path], writer.allocated());
    }

    #[test]
    fn the_last_block_of_a_clean_stop_stays_in_a_file_that_is_opened_again() {
        let mut disk = AnsweringDisk::new(1 << 40);
        let path = format!("t-0/{}", file_name(Offset::ZERO, FileKind::Log));
        disk.lengths.insert(path.clone(), 10_000);
        let mut writer = SegmentWriter::new(Offset::ZERO, 0, 10_000);
        writer.hold();
        writer.release();
        writer.close_if_clean();
        reserve(&mut writer, &mut disk, true);
        assert_eq!(disk.lengths[&path], 10_000);
    }

    #[test]
    fn what_an_earlier_life_brought_to_disk_needs_no_room() {
        let writer = SegmentWriter::new(Offset::ZERO, 0, 10_000);
        assert_eq!(writer.allocated(), 8192);
    }
}
