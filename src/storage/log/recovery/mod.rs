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
use super::{Chunks, Directory, Log, LogSettings, METADATA_FILE, Place, ReadError};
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
const TOKEN_REWRITE: u32 = 6;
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

    /// Notes that the log's last change was a truncation. A kill may have left its removals
    /// unsynced, and a power cut would then bring those segments back among new records.
    pub fn follow_truncation(&mut self) {
        self.has_removed = true;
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
            // If the device is full, an index merely lacks some entries, and the topic id is
            // written at the next start.
            (TOKEN_REWRITE, Ok(_) | Err(DiskError::Full)) => self.removing -= 1,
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
        self.has_removed = false;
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
        self.restore_topic_id(entries, queue);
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

    /// A crash just after the directory was created may have left it without the topic id. After
    /// the topic's deletion, only that id tells its segments from a new topic's of the same name.
    fn restore_topic_id(&mut self, entries: &[DirectoryEntry], queue: &mut DiskQueue<'_>) {
        let whole = self.log.metadata.trim_ascii_end().len() as u64;
        if !entries.iter().any(|entry| entry.name == METADATA_FILE && entry.len >= whole) {
            let (path, bytes) = (self.log.directory.join(METADATA_FILE), self.log.metadata.clone());
            queue.push(TOKEN_REWRITE, DiskOp::WriteFile { path, bytes });
            self.removing += 1;
        }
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
        if !times.leads_to(base, self.checkpoint.and_then(|checkpoint| checkpoint.largest)) {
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
                queue.push(TOKEN_REWRITE, DiskOp::WriteFile { path, bytes });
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
        active.seen.untimed = super::Untimed::Unknown;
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
mod tests;
