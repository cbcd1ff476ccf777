//! Recovers a partition's log at startup. Data up to the checkpoint comes from the segment files,
//! and later data from the write-ahead log.
//!
//! Bytes of the active segment after the checkpointed position are never trusted, even if they look
//! valid. They are truncated and rewritten from the write-ahead log. An earlier check (`survey.rs`)
//! has verified that this broker wrote them.

use core::fmt;
use std::collections::{BTreeMap, BTreeSet};

use super::active::Active;
use super::offset_index::OffsetIndex;
use super::segment::{FileKind, INDEX_BYTES_MAX, SealedSegment, file_name, parse_file_name};
use super::swap::Swap;
use super::time_index::TimeIndex;
use super::{Chunks, Directory, Log, LogSettings, Place, ReadError};
use crate::io::{
    BLOCK_BYTES, DirectoryEntry, DiskDone, DiskError, DiskOp, DiskQueue, DiskResult, EntryKind,
    FileHandle, MemoryRange, OpenMode, round_down_to_block,
};
use crate::planted::{Bug, planted};
use crate::record::{BatchHeader, HEADER_BYTES};
use crate::types::{Offset, Position, Timestamp};

const TOKEN_LIST: u32 = 0;
const TOKEN_OFFSETS: u32 = 1;
const TOKEN_TIMES: u32 = 2;
const TOKEN_OPEN: u32 = 3;
const TOKEN_BLOCK: u32 = 4;
const TOKEN_REMOVE: u32 = 5;
const TOKEN_SHORTEN: u32 = 6;
const TOKEN_SWAP: u32 = 7;
const TOKEN_NAMES: u32 = 8;
const TOKEN_CUT: u32 = 9;
const TOKEN_CUT_SYNC: u32 = 10;

/// The state of a log in a checkpoint.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LogCheckpoint {
    /// Everything before this place is durable in the segments.
    pub synced: Place,
    /// The write-ahead log has the bytes from `synced` up to this place.
    pub logged: Place,
    pub start_offset: Offset,
    /// The log end offset. Some bytes before it may be only in the write-ahead log.
    pub end_offset: Offset,
    /// The largest timestamp in the segment that contains `synced`, and an offset in the batch with
    /// that timestamp.
    pub largest: Option<(Timestamp, Offset)>,
    /// Largest timestamp of the first batch in the segment that contains `synced`, if known.
    pub first_timestamp: Option<Timestamp>,
}

impl LogCheckpoint {
    /// Whether recovery from this checkpoint needs a segment file, and so the partition's
    /// directory. A nonzero base offset alone does not mean that a segment exists: a follower's
    /// empty log may start at any offset.
    pub(super) fn needs_directory(&self) -> bool {
        self.synced.position > Position::ZERO || self.synced.segment_base_offset > self.start_offset
    }
}

/// Segment bytes replayed from the write-ahead log.
#[derive(Clone, Debug)]
pub struct ReplayedBytes {
    pub place: Place,
    pub bytes: MemoryRange,
    /// True for one whole batch, false for a copy of the segment's partial last block.
    pub is_batch: bool,
}

impl ReplayedBytes {
    pub(super) fn end(&self) -> Position {
        self.place.position.plus(self.bytes.len() as u64)
    }
}

/// Why a log cannot be recovered.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RecoveryError {
    /// A disk request failed.
    Disk(DiskError),
    /// The checkpoint relies on a segment file that is missing or too short.
    SegmentLost(Place),
    /// Bytes between the checkpoint and the log end are missing.
    Gap(Place),
    /// Durable bytes are not valid record batches.
    Corrupt(Place),
    /// A compacted segment that was about to be swapped in cannot be read.
    Swap(ReadError),
}

impl RecoveryError {
    /// The underlying disk error, if the failure is one of I/O and not of the data.
    pub fn of_disk(&self) -> Option<DiskError> {
        match self {
            Self::Disk(error) | Self::Swap(ReadError::Disk(error)) => Some(*error),
            _ => None,
        }
    }
}

impl fmt::Display for RecoveryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (what, place) = match self {
            Self::Disk(error) => return write!(f, "cannot be read: {error}"),
            Self::Swap(error) => return write!(f, "a compacted segment {error}"),
            Self::SegmentLost(place) => ("is missing or too short: it should reach byte", place),
            Self::Gap(place) => ("lacks acknowledged bytes at", place),
            Self::Corrupt(place) => ("is damaged at byte", place),
        };
        let name = file_name(place.segment_base_offset, FileKind::Log);
        write!(f, "{name} {what} {}", place.position)
    }
}

impl From<DiskError> for RecoveryError {
    fn from(error: DiskError) -> Self {
        Self::Disk(error)
    }
}

/// State machine that recovers one log. Drive it with [`LogRecovery::start`] and
/// [`LogRecovery::completed`].
#[derive(Debug)]
pub struct LogRecovery {
    log: Log,
    checkpoint: Option<LogCheckpoint>,
    entries: Vec<ReplayedBytes>,
    /// Segment files to remove, oldest first.
    stale_segments: Vec<String>,
    /// Files were removed since the directory was synced.
    has_removed: bool,
    removing: usize,
    offsets: Option<OffsetIndex>,
    times: Option<TimeIndex>,
    opened: bool,
    /// The last segment's file, open while its last block is being read.
    file: Option<FileHandle>,
    /// Cleanup of an interrupted compaction.
    swap: Option<Swap>,
    /// Length of the last segment's file.
    file_bytes: u64,
    /// Lengths of the offset index and time index files.
    index_bytes: (usize, usize),
    /// The segments that have a transaction index.
    transaction_indexes: BTreeSet<Offset>,
    settings: LogSettings,
}

impl LogRecovery {
    /// Prepares the recovery of `log`, which must be new and empty. `entries` are in sequence
    /// order.
    pub fn new(
        log: Log,
        checkpoint: Option<LogCheckpoint>,
        entries: Vec<ReplayedBytes>,
        settings: LogSettings,
    ) -> Self {
        Self {
            log,
            checkpoint,
            entries,
            stale_segments: Vec::new(),
            has_removed: false,
            removing: 0,
            offsets: None,
            times: None,
            opened: false,
            file: None,
            swap: None,
            file_bytes: 0,
            index_bytes: (0, 0),
            transaction_indexes: BTreeSet::new(),
            settings,
        }
    }

    /// Queues the first disk request.
    pub fn start(&mut self, queue: &mut DiskQueue<'_>) {
        queue.push(TOKEN_LIST, DiskOp::List { path: self.log.directory.clone() });
    }

    /// The place up to which the segment files are trusted. The write-ahead log has all later
    /// bytes.
    fn synced(&self) -> Place {
        let first = || self.entries.first().map(|entry| entry.place.segment_base_offset);
        self.checkpoint.map_or_else(
            || Place { segment_base_offset: first().unwrap_or_default(), ..Place::default() },
            |checkpoint| checkpoint.synced,
        )
    }

    /// Handles a disk result and queues the next request. Returns the log once it is recovered.
    ///
    /// # Errors
    ///
    /// Acknowledged bytes are lost or damaged; the log must not be served.
    pub fn completed(
        &mut self,
        token: u32,
        result: DiskResult,
        chunks: &mut Chunks,
        queue: &mut DiskQueue<'_>,
    ) -> Result<Option<Log>, RecoveryError> {
        match (token, result) {
            (TOKEN_SWAP, result) => self.swap.as_mut().expect("it asked").completed(result)?,
            (TOKEN_LIST, Ok(DiskDone::Listed(entries))) => self.listed(&entries, queue)?,
            (TOKEN_LIST, Err(DiskError::NotFound)) => self.without_directory()?,
            (TOKEN_REMOVE, Ok(_) | Err(DiskError::NotFound)) => self.removing -= 1,
            // If the device is full, the rewritten index merely lacks some entries. That is
            // harmless.
            (TOKEN_SHORTEN, Ok(_) | Err(DiskError::Full)) => self.removing -= 1,
            (TOKEN_OFFSETS | TOKEN_TIMES, Err(DiskError::NotFound)) => {
                self.take_index(token, &[]);
            }
            (TOKEN_OFFSETS | TOKEN_TIMES, Ok(DiskDone::Bytes(bytes))) => {
                self.take_index(token, &bytes);
            }
            (TOKEN_NAMES, Ok(_)) => self.removing -= 1,
            (TOKEN_OPEN | TOKEN_CUT | TOKEN_CUT_SYNC, Ok(done)) => {
                self.read_last_block(token, done, queue);
                return Ok(None);
            }
            (TOKEN_BLOCK, Ok(DiskDone::Read(block))) => {
                let synced = self.synced();
                let kept = usize::try_from(synced.position.get() % BLOCK_BYTES as u64);
                let kept = kept.expect("below a block");
                let block = block.get(..kept).ok_or(RecoveryError::SegmentLost(synced))?;
                return self.rebuild(block, chunks).map(Some);
            }
            (_, Err(error)) => return Err(error.into()),
            (token, Ok(done)) => unreachable!("token {token} was answered by {done:?}"),
        }
        self.ask(chunks, queue)
    }

    /// Queues the next request for reading the segment's partial last block. A file that extends
    /// past the checkpoint is first truncated and synced.
    ///
    /// If the file stayed too long, the next shutdown would seal the segment again and rewrite that
    /// block. A torn write would then lose data, because the write-ahead log has no copy of the
    /// block.
    fn read_last_block(&mut self, token: u32, done: DiskDone, queue: &mut DiskQueue<'_>) {
        if let DiskDone::Opened { file, .. } = done {
            self.file = Some(file);
        }
        let (file, len) = (self.file.clone().expect("opened"), self.synced().position.get());
        if self.file_bytes > len {
            self.file_bytes = len;
            queue.push(TOKEN_CUT, DiskOp::SetLength { file, len });
        } else if token == TOKEN_CUT {
            queue.push(TOKEN_CUT_SYNC, DiskOp::Sync { file });
        } else {
            let position = round_down_to_block(len);
            queue.push(TOKEN_BLOCK, DiskOp::Read { file, position, len: BLOCK_BYTES });
        }
    }

    fn without_directory(&mut self) -> Result<(), RecoveryError> {
        if self.checkpoint.is_some_and(|it| it.needs_directory()) {
            return Err(RecoveryError::SegmentLost(self.synced()));
        }
        self.offsets = Some(OffsetIndex::default());
        self.times = Some(TimeIndex::default());
        Ok(())
    }

    fn listed(
        &mut self,
        entries: &[DirectoryEntry],
        queue: &mut DiskQueue<'_>,
    ) -> Result<(), RecoveryError> {
        self.swap = Swap::of(&self.log.directory, entries);
        if self.swap.is_some() {
            return Ok(());
        }
        self.log.directory_state = Directory::Present;
        // The previous run may not have synced the directory, so count one name as not durable.
        self.log.names.created = 1;
        let synced = self.synced();
        let active = synced.segment_base_offset;
        let (mut logs, mut stale) = (BTreeMap::new(), Vec::new());
        for entry in entries.iter().filter(|entry| entry.kind == EntryKind::File) {
            let Some((base, kind)) = parse_file_name(&entry.name) else { continue };
            // A producer snapshot is named after the next segment's base offset, so a valid one may
            // have a higher offset than the active segment.
            let newest =
                if kind == FileKind::ProducerSnapshot { self.newest_base() } else { active };
            let is_aborted = kind == FileKind::TransactionIndex;
            let is_data = is_aborted || kind == FileKind::Log;
            if base > newest || (is_data && base == active && synced.position == Position::ZERO) {
                let list =
                    if kind == FileKind::Log { &mut self.stale_segments } else { &mut stale };
                list.push(entry.name.clone());
            } else if is_aborted {
                self.transaction_indexes.insert(base);
            } else if kind == FileKind::Log {
                logs.insert(base, entry.len);
            }
        }
        let len = logs.remove(&active).unwrap_or(0);
        if len < synced.position.get() {
            return Err(RecoveryError::SegmentLost(synced));
        }
        self.file_bytes = len;
        self.believe(len);
        let ends: Vec<Offset> = logs.keys().copied().skip(1).chain([active]).collect();
        for ((base, size), end) in logs.into_iter().zip(ends) {
            let aborted = (!self.transaction_indexes.contains(&base)).then(Vec::new);
            let segment = SealedSegment::new(base, end, Position::new(size));
            self.log.sealed.push_back(SealedSegment { aborted, ..segment });
        }
        stale.extend(self.stale_segments.pop());
        stale.iter().for_each(|name| self.remove(name, queue));
        for (kind, token) in
            [(FileKind::OffsetIndex, TOKEN_OFFSETS), (FileKind::TimeIndex, TOKEN_TIMES)]
        {
            let path = self.log.directory.join(&file_name(active, kind));
            queue.push(token, DiskOp::ReadFile { path, bytes_max: INDEX_BYTES_MAX });
        }
        Ok(())
    }

    fn remove(&mut self, name: &str, queue: &mut DiskQueue<'_>) {
        queue.push(TOKEN_REMOVE, DiskOp::Remove { path: self.log.directory.join(name) });
        self.removing += 1;
        self.has_removed = true;
    }

    /// Does nothing unless the simulator has planted the bug of trusting bytes after the
    /// checkpoint.
    fn believe(&mut self, len: u64) {
        if !planted(Bug::BelieveSegment) {
            return;
        }
        let base = self.synced().segment_base_offset;
        let inside = |entry: &&ReplayedBytes| entry.place.segment_base_offset == base;
        let logged = self.entries.iter().filter(inside).map(|entry| entry.end().get()).max();
        let end = Position::new(round_down_to_block(len.min(logged.unwrap_or(0))));
        if let Some(checkpoint) = &mut self.checkpoint {
            checkpoint.synced.position = checkpoint.synced.position.max(end);
        }
    }

    fn newest_base(&self) -> Offset {
        let replayed = self.entries.iter().map(|entry| entry.place.segment_base_offset).max();
        replayed.unwrap_or_default().max(self.synced().segment_base_offset)
    }

    fn take_index(&mut self, token: u32, bytes: &[u8]) {
        let Place { segment_base_offset: base, position } = self.synced();
        let (limit, end) = match planted(Bug::TrustIndex) {
            true => (Position::new(u64::MAX), Offset::new(i64::MAX)),
            false => (position, self.synced_end_offset()),
        };
        if token == TOKEN_OFFSETS {
            self.offsets = Some(OffsetIndex::parse(bytes, base, limit, end));
            self.index_bytes.0 = bytes.len();
        } else {
            self.times = Some(TimeIndex::parse(bytes, base, end));
            self.index_bytes.1 = bytes.len();
        }
    }

    /// An upper bound for the offsets of the batches that begin before [`Self::synced`]. Index
    /// entries at or beyond this offset are stale.
    fn synced_end_offset(&self) -> Offset {
        let synced = self.synced();
        let behind = self.entries.iter().find(|it| it.is_batch && it.place >= synced);
        let next = behind.and_then(|it| Some(BatchHeader::decode(&it.bytes).ok()?.base_offset));
        let end = self.checkpoint.map_or(Offset::ZERO, |checkpoint| checkpoint.end_offset);
        next.map_or(end, |next| next.min(end))
    }

    /// Removes the index entries after the checkpoint from the index files. Those entries may refer
    /// to batches lost in a power cut. They must go now: once new batches take the same positions,
    /// a later restart could not tell that the entries are stale.
    fn shorten_indexes(&mut self, queue: &mut DiskQueue<'_>) {
        let base = self.synced().segment_base_offset;
        let (Some(offsets), Some(times)) = (&self.offsets, &mut self.times) else { return };
        // Entries are added to both indexes together, so drop time entries that lie after the last
        // offset entry.
        times.keep_to(offsets.entries().last().map(|entry| entry.0));
        // The checkpoint stores the segment's largest timestamp. A time index with an even larger
        // one does not match the segment, so discard it.
        let largest = self.checkpoint.and_then(|checkpoint| checkpoint.largest);
        if times.last(base).map(|it| it.0) > largest.map(|it| it.0) {
            *times = TimeIndex::default();
        }
        let believed = [
            (FileKind::OffsetIndex, offsets.encode(0..offsets.entries().len()), self.index_bytes.0),
            (FileKind::TimeIndex, times.encode(0..times.len()), self.index_bytes.1),
        ];
        self.index_bytes = (0, 0);
        for (kind, bytes, file_bytes) in believed {
            if bytes.len() < file_bytes {
                let path = self.log.directory.join(&file_name(base, kind));
                queue.push(TOKEN_SHORTEN, DiskOp::WriteFile { path, bytes });
                self.removing += 1;
            }
        }
    }

    fn ask(
        &mut self,
        chunks: &mut Chunks,
        queue: &mut DiskQueue<'_>,
    ) -> Result<Option<Log>, RecoveryError> {
        if let Some(swap) = &mut self.swap {
            let Some(op) = swap.ask() else {
                // The cleanup is done: list the directory again.
                self.swap = None;
                self.start(queue);
                return Ok(None);
            };
            queue.push(TOKEN_SWAP, op);
            return Ok(None);
        }
        if self.removing == 0 && std::mem::take(&mut self.has_removed) {
            // Sync the removals, or a power cut could bring an old segment back among new ones.
            self.removing += 1;
            queue.push(TOKEN_NAMES, DiskOp::SyncDirectory { path: self.log.directory.clone() });
        }
        // Remove stale segments newest first, and sync each removal. Otherwise a crash could leave
        // a gap between segments, and startup would conclude that this broker had not written the
        // later ones.
        if self.removing == 0
            && let Some(name) = self.stale_segments.pop()
        {
            self.remove(&name, queue);
        }
        self.shorten_indexes(queue);
        if self.offsets.is_none() || self.times.is_none() || self.removing > 0 || self.opened {
            return Ok(None);
        }
        let Place { segment_base_offset: base, position: synced } = self.synced();
        if synced.get().is_multiple_of(BLOCK_BYTES as u64) {
            return self.rebuild(&[], chunks).map(Some);
        }
        // The segment ends within a block, as after a clean stop. Appends rewrite that whole block,
        // so its existing bytes must be loaded into memory.
        if let Some(block) = self.carried_block() {
            return self.rebuild(&block, chunks).map(Some);
        }
        self.opened = true;
        let path = self.log.directory.join(&file_name(base, FileKind::Log));
        queue.push(TOKEN_OPEN, DiskOp::Open { path, mode: OpenMode::Direct, create: false });
        Ok(None)
    }

    /// The synced bytes of the segment's partial last block, if the write-ahead log has a copy of
    /// them. That copy is safer than the segment file: after making the copy, the previous run may
    /// have been rewriting the block in the segment when the power failed.
    fn carried_block(&self) -> Option<MemoryRange> {
        let synced = self.synced();
        let start = Position::new(round_down_to_block(synced.position.get()));
        let place = Place { position: start, ..synced };
        let has_it =
            |it: &&ReplayedBytes| !it.is_batch && it.place == place && it.end() >= synced.position;
        let carried = self.entries.iter().find(has_it)?;
        Some(carried.bytes.slice(0..(synced.position.get() - start.get()) as usize))
    }

    /// Builds the log from the files read and the replayed entries.
    fn rebuild(&mut self, block: &[u8], chunks: &mut Chunks) -> Result<Log, RecoveryError> {
        let fresh = Log::new(&self.log.parent, "", Vec::new());
        let mut log = std::mem::replace(&mut self.log, fresh);
        let Place { segment_base_offset: base, position } = self.synced();
        log.start_offset = self.checkpoint.map_or(Offset::ZERO, |it| it.start_offset);
        log.end_offset = base;
        log.awaits_first_commit &= self.entries.is_empty()
            && self.checkpoint.is_none_or(|it| it.end_offset == Offset::ZERO);
        log.checkpointed = self.checkpoint.map_or(Offset::ZERO, |_| base);
        // Resume the segment at `base` only if it has data. Otherwise the next append creates it.
        let begun = self.entries.iter().any(|it| it.place.segment_base_offset >= base);
        if begun || (position > Position::ZERO && self.checkpoint.is_some()) {
            let offsets = self.offsets.take().expect("read");
            let times = self.times.take().expect("read");
            let serial = log.take_serial();
            let mut active = Active::recovered(base, serial, position, offsets, times);
            active.writer.found(self.file_bytes);
            active.has_transaction_index = self.transaction_indexes.contains(&base);
            if position > Position::ZERO {
                // The file's name is already durable: checkpoints count no bytes of a file before
                // that.
                log.names.own_durable = true;
                active.writer.set_named_at(0);
            }
            if let Some(LogCheckpoint { largest, first_timestamp, .. }) = self.checkpoint {
                active.set_timestamps(largest, first_timestamp);
            }
            log.active = Some(active);
            let start = Position::new(round_down_to_block(position.get()));
            log.tail.resume(base, start, block, chunks);
        }
        if log.active.is_none() && self.checkpoint.is_some() {
            log.stopped = Some(self.synced());
        }
        // Collects the ends of entries that follow a gap, left by recycled write-ahead log files. A
        // later entry, the copy of the segment's partial last block, must supply the skipped bytes.
        let mut uncovered: Vec<Place> = Vec::new();
        for entry in std::mem::take(&mut self.entries) {
            log.replay(&entry, &self.settings, chunks, &mut uncovered)?;
        }
        // Replay silently drops a corrupt last commit as a torn write. To detect the loss of a
        // commit that the checkpoint includes, require the log to reach the checkpoint's end.
        uncovered.extend(self.checkpoint.map(|checkpoint| checkpoint.logged));
        covered(&log, &uncovered)?;
        Ok(log)
    }
}

/// Fails with [`RecoveryError::Gap`] unless the log reaches all of `ends`.
fn covered(log: &Log, ends: &[Place]) -> Result<(), RecoveryError> {
    let end = log.end();
    let reaches = ends.iter().all(|place| *place <= end);
    if reaches { Ok(()) } else { Err(RecoveryError::Gap(end)) }
}

impl Log {
    /// Appends an entry from the write-ahead log to this log. An entry that begins after this log's
    /// end cannot be appended: its end is added to `uncovered`, for the caller to check later.
    fn replay(
        &mut self,
        entry: &ReplayedBytes,
        settings: &LogSettings,
        chunks: &mut Chunks,
        uncovered: &mut Vec<Place>,
    ) -> Result<(), RecoveryError> {
        let end = self.end();
        let Place { segment_base_offset, position } = entry.place;
        if segment_base_offset < end.segment_base_offset {
            return Ok(());
        }
        if segment_base_offset > end.segment_base_offset {
            if position != Position::ZERO {
                return Err(RecoveryError::Gap(entry.place));
            }
            covered(self, uncovered)?;
            uncovered.clear();
            self.roll(segment_base_offset, || None, chunks);
        }
        let end = self.end();
        if entry.end() <= end.position {
            return Ok(());
        }
        if position > end.position {
            uncovered.push(Place { position: entry.end(), ..end });
            return Ok(());
        }
        let known = usize::try_from(end.position.get() - position.get()).expect("within the entry");
        if entry.is_batch && known == 0 {
            let header = BatchHeader::decode(&entry.bytes)
                .map_err(|_| RecoveryError::Corrupt(entry.place))?;
            let (head, body) = entry.bytes.split_at(HEADER_BYTES);
            self.end_offset = header.base_offset;
            self.append_bytes(&header, head, body, settings, chunks);
        } else {
            self.append_raw(&entry.bytes[known..], chunks);
        }
        Ok(())
    }

    /// Appends bytes that are not the start of a batch.
    fn append_raw(&mut self, bytes: &[u8], chunks: &mut Chunks) {
        let active = self.active.as_mut().expect("recovery has begun a segment");
        active.size = active.size.plus(bytes.len() as u64);
        self.tail.append_raw(bytes, chunks);
    }

    /// Sets the log start offset found by recovery.
    pub fn set_start_offset(&mut self, start_offset: Offset) {
        self.start_offset = start_offset;
        self.removals.committed(start_offset);
    }

    /// Sets the log end offset found by recovery.
    pub fn set_end_offset(&mut self, end_offset: Offset) {
        assert!(self.end_offset <= end_offset);
        self.end_offset = end_offset;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::{AnsweringDisk, DiskRequest, FileName};
    use crate::log::LogDirectory;
    use crate::record::{BatchBuilder, BatchOptions, NewRecord};
    use crate::types::Uuid;

    const LOG: &str = "d/t-0/00000000000000000000.log";

    /// A checkpoint that ends at offset 10 and is synced up to `synced`.
    fn synced_to(synced: Place) -> LogCheckpoint {
        let largest = Some((Timestamp::new(500), Offset::new(9)));
        LogCheckpoint {
            synced,
            logged: synced,
            start_offset: Offset::ZERO,
            end_offset: Offset::new(10),
            largest,
            first_timestamp: Some(Timestamp::new(300)),
        }
    }

    const TWO_BLOCKS: Place =
        Place { segment_base_offset: Offset::ZERO, position: Position::new(8192) };

    /// Recovers a log with the given indexes. Its first segment file is 64 KiB long.
    fn recovered(
        disk: &mut AnsweringDisk,
        (checkpoint, entries): (LogCheckpoint, Vec<ReplayedBytes>),
        (offsets, times): (&OffsetIndex, &TimeIndex),
    ) -> Log {
        let mut requests = Vec::new();
        let directory = LogDirectory { index: 0, id: Uuid::ZERO, path: FileName::new("d") };
        disk.lengths.insert(LOG.to_owned(), 1 << 16);
        let new = Log::new(&directory, "t-0", Vec::new());
        let mut recovery = LogRecovery::new(new, Some(checkpoint), entries, SETTINGS);
        let mut chunks = Chunks::new(1 << 24);
        recovery.start(&mut DiskQueue::new(0, &mut requests));
        loop {
            let DiskRequest { token, op, .. } = requests.pop().expect("it is not done");
            let result = match op {
                DiskOp::List { .. } => {
                    let name = "00000000000000000000.log".to_owned();
                    let entry = DirectoryEntry { name, kind: EntryKind::File, len: 1 << 16 };
                    Ok(DiskDone::Listed(vec![entry]))
                }
                DiskOp::ReadFile { .. } if token == TOKEN_OFFSETS => {
                    Ok(DiskDone::Bytes(offsets.encode(0..offsets.entries().len())))
                }
                DiskOp::ReadFile { .. } => Ok(DiskDone::Bytes(times.encode(0..times.len()))),
                op => disk.answer(op),
            };
            let mut queue = DiskQueue::new(0, &mut requests);
            if let Some(log) = recovery.completed(token, result, &mut chunks, &mut queue).unwrap() {
                return log;
            }
        }
    }

    const SETTINGS: LogSettings = LogSettings {
        segment_bytes: 1 << 20,
        segment_age_max: core::time::Duration::MAX,
        index_interval_bytes: 4096,
        index_bytes_max: 1 << 20,
    };

    /// A killed broker leaves reserved space after its last block. If the records end at a block
    /// boundary, the next stop has nothing to write but must still release that space.
    #[test]
    fn room_that_an_earlier_life_reserved_goes_when_the_broker_stops() {
        let (mut disk, mut requests) = (AnsweringDisk::new(1 << 30), Vec::new());
        let indexes = (&OffsetIndex::default(), &TimeIndex::default());
        let mut log = recovered(&mut disk, (synced_to(TWO_BLOCKS), Vec::new()), indexes);
        log.stop(None, &mut DiskQueue::new(0, &mut requests));
        while let Some(DiskRequest { token, op, .. }) = requests.pop() {
            let result = disk.answer(op);
            log.completed(token, result, &mut DiskQueue::new(0, &mut requests)).unwrap();
        }
        assert!(log.is_synced());
        assert_eq!(disk.lengths[LOG], 8192);
    }

    #[test]
    #[should_panic(expected = "Gap")]
    fn a_log_without_the_bytes_that_its_checkpoint_counts_on_is_not_served() {
        let logged = Place { position: Position::new(8192 + 100), ..TWO_BLOCKS };
        let checkpoint = LogCheckpoint { logged, ..synced_to(TWO_BLOCKS) };
        let indexes = (&OffsetIndex::default(), &TimeIndex::default());
        recovered(&mut AnsweringDisk::new(1 << 30), (checkpoint, Vec::new()), indexes);
    }

    /// `segment.ms` counts from the first batch, across restarts.
    #[test]
    fn a_segment_stays_as_old_as_it_is() {
        let (mut builder, mut bytes) = (BatchBuilder::new(BatchOptions::default()), Vec::new());
        let (timestamp, value) = (Timestamp::new(0), Some(&b"value"[..]));
        builder.append(&NewRecord { timestamp, key: None, value, headers: &[] }).unwrap();
        builder.finish(&mut bytes).unwrap();
        let mut header = BatchHeader::decode(&bytes).unwrap();
        let settings =
            LogSettings { segment_age_max: core::time::Duration::from_millis(50), ..SETTINGS };
        let mut times = TimeIndex::default();
        times.push(Offset::ZERO, Timestamp::new(290), Offset::new(4));
        for (first_timestamp, first) in [(Some(Timestamp::new(300)), 300), (None, 290)] {
            let mut disk = AnsweringDisk::new(1 << 30);
            let checkpoint = LogCheckpoint { first_timestamp, ..synced_to(TWO_BLOCKS) };
            let mut offsets = OffsetIndex::default();
            offsets.push(Offset::ZERO, Offset::new(4), Position::new(2000));
            let log = recovered(&mut disk, (checkpoint, Vec::new()), (&offsets, &times));
            let active = log.active.expect("it has bytes");
            for (age, is_full) in [(50, false), (51, true)] {
                header.max_timestamp = Timestamp::new(first + age);
                header.base_offset = Offset::new(10);
                assert_eq!(active.is_full_for(&header, &settings), is_full, "{first} {age}");
            }
        }
    }

    /// After a clean stop, the next run copies the partial last block into the write-ahead log
    /// before it rewrites that block in the segment.
    #[test]
    fn the_last_block_of_a_clean_stop_is_taken_from_the_log_where_that_has_it_again() {
        let (mut disk, block) = (AnsweringDisk::new(1 << 30), [7; 100]);
        let indexes = (&OffsetIndex::default(), &TimeIndex::default());
        let end = Place { position: Position::new(8192 + 100), ..TWO_BLOCKS };
        let bytes = MemoryRange::copy_of(&block);
        let carried = ReplayedBytes { place: TWO_BLOCKS, bytes, is_batch: false };
        // The segment file has zeros in that block, so the bytes must come from the logged copy.
        let log = recovered(&mut disk, (synced_to(end), vec![carried]), indexes);
        assert_eq!(log.partial_block(), Some((TWO_BLOCKS, block.to_vec())));
    }

    /// A crash, a copy or an operator may leave index files that do not match the segment.
    #[test]
    fn index_entries_behind_the_end_of_the_log_are_not_believed() {
        for (offsets_to, timestamps_to) in [(9, 500), (1000, 500), (9, 9000)] {
            let (mut offsets, mut times) = (OffsetIndex::default(), TimeIndex::default());
            for (offset, position, timestamp) in [(4, 2000, 400), (offsets_to, 4096, timestamps_to)]
            {
                let offset = Offset::new(offset);
                offsets.push(Offset::ZERO, offset, Position::new(position));
                times.push(Offset::ZERO, Timestamp::new(timestamp), offset);
            }
            let mut disk = AnsweringDisk::new(1 << 30);
            let checkpoint = synced_to(TWO_BLOCKS);
            let log = recovered(&mut disk, (checkpoint, Vec::new()), (&offsets, &times));
            let mut active = log.active.expect("it has bytes");
            let lengths = (active.offsets.entries().len(), active.times.len());
            let expected = match (offsets_to, timestamps_to) {
                (9, 500) => (2, 2),
                (9, _) => (2, 0),
                _ => (1, 1),
            };
            assert_eq!(lengths, expected, "{offsets_to} {timestamps_to}");
            // The next entry can be added after the remaining ones.
            active.offsets.push(Offset::ZERO, Offset::new(10), Position::new(8192));
        }
    }
    /// The write-ahead log still has batches of a segment that was sealed before the broker was
    /// killed.
    #[test]
    fn entries_of_a_segment_that_has_ended_begin_none() {
        let synced = Place { segment_base_offset: Offset::new(10), ..Place::default() };
        let bytes = MemoryRange::copy_of(&[0; 4096]);
        let entry = ReplayedBytes { place: Place::default(), bytes, is_batch: true };
        let mut disk = AnsweringDisk::new(1 << 30);
        let indexes = (&OffsetIndex::default(), &TimeIndex::default());
        let log = recovered(&mut disk, (synced_to(synced), vec![entry]), indexes);
        assert!(log.active.is_none(), "the next append would seal an empty one of the same name");
        assert_eq!((log.sealed.len(), log.end()), (1, synced));
    }
}
