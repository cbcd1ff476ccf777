//! Read-only comparison of a partition's files with its checkpoint and the write-ahead log.
//! Recovery truncates all data that those two do not account for, so startup must first verify that
//! such data is only the unacknowledged last writes of the previous run.
//!
//! Only a whole batch with a valid checksum counts as evidence of another writer. A crash can also
//! leave such batches after the log end, but they are recognizable because they continue the log
//! without a gap: see [`Log::pump`](super::Log::pump).

use core::fmt;
use std::collections::{BTreeMap, VecDeque};

use super::segment::{FileKind, file_name, parse_file_name};
use super::{LogCheckpoint, METADATA_FILE, Place, RecoveryError, ReplayedBytes};
use crate::io::{
    BLOCK_BYTES, DirectoryEntry, DiskDone, DiskError, DiskOp, DiskResult, EntryKind, FileHandle,
    FileName, MemoryRange, OpenMode,
};
use crate::record::{Batch, BatchHeader, Batches, BatchesEnd, HEADER_BYTES};
use crate::types::{Offset, Position, Timestamp, Uuid};

/// Name of the file that an operator creates in a partition's directory to abandon its data.
/// Startup then renames the directory and begins the partition empty.
pub const SET_ASIDE_MARKER: &str = "set-aside";
/// Size limit for `partition.metadata`, which has two short lines.
pub const METADATA_BYTES_MAX: u64 = 1 << 10;
const WINDOW_BYTES: usize = 256 << 10;
/// A batch length above this is treated as damage.
const BATCH_BYTES_MAX: usize = 128 << 20;

/// The topic id in the content of a `partition.metadata`.
pub fn topic_id_in(bytes: &[u8]) -> Option<Uuid> {
    let text = String::from_utf8_lossy(bytes);
    text.lines().find_map(|line| line.strip_prefix("topic_id: "))?.trim().parse().ok()
}

/// The data that this broker's previous run may have left after the log end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Leftovers {
    Nothing,
    /// Batches that were never acknowledged.
    Unacknowledged,
    /// Any data, left by an unfinished truncation or by a replica that this node has abandoned.
    Anything,
}

/// Why a partition's files cannot be used.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Misfit {
    /// A segment is missing or too short: the checkpoint relies on bytes up to this place.
    Lost(Place),
    /// The segment at this offset has different batches than the broker wrote.
    Replaced(Offset),
    /// The log should end at this place, but the segment has batches after it.
    Extended(Place),
    /// `partition.metadata` names another topic.
    OtherTopic { found: Uuid, expected: Uuid },
}

impl fmt::Display for Misfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lost(place) => RecoveryError::SegmentLost(*place).fmt(f),
            Self::Replaced(base) => {
                let name = file_name(*base, FileKind::Log);
                write!(f, "{name} has other records than this broker wrote to it")
            }
            Self::Extended(Place { segment_base_offset, position }) => {
                let name = file_name(*segment_base_offset, FileKind::Log);
                write!(f, "{name} has records after byte {position} that this broker did not write")
            }
            Self::OtherTopic { found, expected } => {
                write!(
                    f,
                    "{METADATA_FILE} names the topic id {found}, but the topic has {expected}"
                )
            }
        }
    }
}

/// The result of a [`LogSurvey`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Finding {
    Fits,
    /// These files belong to segments that the broker did not write. The log is complete without them.
    StraySegments(Vec<String>),
    /// The directory belongs to another topic. The log is complete without it.
    StrayDirectory,
    /// The directory has the [`SET_ASIDE_MARKER`].
    GivenUp,
    Misfit(Misfit),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SurveyStage {
    Listing,
    ReadingMetadata,
    Walking,
}

/// Progress of the scan of one segment file.
#[derive(Debug)]
struct Walk {
    place: Place,
    file_bytes: u64,
    file: Option<FileHandle>,
    window_bytes: usize,
}

/// State machine that compares one partition's files with its checkpoint. It only reads, one
/// request at a time.
#[derive(Debug)]
pub struct LogSurvey {
    directory: FileName,
    topic: Uuid,
    checkpoint: LogCheckpoint,
    logged: BTreeMap<Place, MemoryRange>,
    leftovers: Leftovers,
    /// The log end after replay.
    end: Place,
    end_offset: Offset,
    stage: SurveyStage,
    names: Vec<String>,
    /// The segments that recovery would truncate or remove, oldest first.
    walks: VecDeque<Walk>,
    /// The offset after the last unacknowledged batch that was seen.
    next_offset: Offset,
    /// Set if a segment begins after the log end offset. Such a segment is this broker's own only
    /// if unacknowledged batches lead up to it.
    follows_tail: bool,
    /// Set once a batch in the checkpoint's segment matches the checkpoint's first or largest
    /// timestamp, or the write-ahead log. That identifies the segment as this broker's.
    is_recognized: bool,
    /// Set if the segment's first batch has a timestamp, so the checkpoint should have one too.
    has_timestamps: bool,
    found_topic: Option<Uuid>,
    strays: Vec<Offset>,
    finding: Option<Finding>,
}

impl LogSurvey {
    /// Creates a survey of one partition's directory. `entries` are the partition's replayed
    /// write-ahead log entries, in any order.
    pub fn new(
        (directory, topic): (FileName, Uuid),
        checkpoint: LogCheckpoint,
        entries: impl Iterator<Item = ReplayedBytes>,
        leftovers: Leftovers,
    ) -> Self {
        let (mut end, mut end_offset) = (checkpoint.synced, checkpoint.end_offset);
        let mut logged = BTreeMap::new();
        for entry in entries {
            end = end.max(Place { position: entry.end(), ..entry.place });
            if let Some(header) = BatchHeader::decode(&entry.bytes).ok().filter(|_| entry.is_batch)
            {
                end_offset = end_offset.max(header.next_offset());
            }
            logged.insert(entry.place, entry.bytes);
        }
        Self {
            directory,
            topic,
            checkpoint,
            logged,
            leftovers,
            end,
            end_offset,
            stage: SurveyStage::Listing,
            names: Vec::new(),
            walks: VecDeque::new(),
            next_offset: end_offset,
            follows_tail: false,
            is_recognized: false,
            has_timestamps: false,
            found_topic: None,
            strays: Vec::new(),
            finding: None,
        }
    }

    pub fn directory(&self) -> &FileName {
        &self.directory
    }

    /// The next request; `None` once [`LogSurvey::finding`] is final.
    pub fn ask(&self) -> Option<DiskOp> {
        if self.finding.is_some() {
            return None;
        }
        Some(match self.stage {
            SurveyStage::Listing => DiskOp::List { path: self.directory.clone() },
            SurveyStage::ReadingMetadata => {
                let path = self.directory.join(METADATA_FILE);
                DiskOp::ReadFile { path, bytes_max: METADATA_BYTES_MAX }
            }
            SurveyStage::Walking => {
                let Walk { place, file, window_bytes, .. } = self.walks.front()?;
                let Some(file) = file.clone() else {
                    let name = file_name(place.segment_base_offset, FileKind::Log);
                    let path = self.directory.join(&name);
                    return Some(DiskOp::Open { path, mode: OpenMode::Buffered, create: false });
                };
                DiskOp::Read { file, position: place.position.get(), len: *window_bytes }
            }
        })
    }

    /// Handles a disk result. An unreadable file is skipped here; recovery reports the failing disk
    /// later.
    pub fn completed(&mut self, result: DiskResult) {
        match (self.stage, result) {
            (SurveyStage::Listing, Ok(DiskDone::Listed(entries))) => self.listed(entries),
            (SurveyStage::Listing, Err(DiskError::NotFound))
                if self.checkpoint.needs_directory() =>
            {
                self.finding = Some(Finding::Misfit(Misfit::Lost(self.checkpoint.synced)));
            }
            (SurveyStage::Listing, _) => self.finding = Some(Finding::Fits),
            (SurveyStage::ReadingMetadata, result) => {
                if let Ok(DiskDone::Bytes(bytes)) = result {
                    self.found_topic = topic_id_in(&bytes).filter(|id| *id != self.topic);
                }
                if self.found_topic.is_some() && !self.checkpoint.needs_directory() {
                    self.finding = Some(Finding::StrayDirectory);
                }
                self.stage = SurveyStage::Walking;
            }
            (SurveyStage::Walking, Ok(DiskDone::Opened { file, .. })) => {
                self.walks[0].file = Some(file)
            }
            (SurveyStage::Walking, Ok(DiskDone::Read(bytes))) => {
                if !self.walk(&bytes) {
                    self.walks.pop_front();
                }
            }
            (SurveyStage::Walking, result) => {
                let Some(Walk { place, .. }) = self.walks.pop_front() else { return };
                // The file cannot be checked without read permission. Treat it as another writer's,
                // so that recovery does not remove it.
                if matches!(result, Err(DiskError::Permission)) && place >= self.checkpoint.synced {
                    self.strays.push(place.segment_base_offset);
                }
            }
        }
    }

    pub fn finding(self) -> Finding {
        // A wrong topic id in `partition.metadata` is ignored if the segment is recognized as this
        // broker's. After a crash, earlier releases could leave a deleted topic's id in that file.
        let other = self.found_topic.filter(|_| !self.is_recognized);
        let is_stray = |name: &String| {
            parse_file_name(name).is_some_and(|(base, kind)| {
                kind != FileKind::ProducerSnapshot && self.strays.contains(&base)
            })
        };
        match (self.finding, other) {
            (Some(Finding::Misfit(_)) | None, Some(found)) => {
                Finding::Misfit(Misfit::OtherTopic { found, expected: self.topic })
            }
            (Some(finding), _) => finding,
            (None, None) if self.strays.is_empty() => Finding::Fits,
            (None, None) => {
                Finding::StraySegments(self.names.into_iter().filter(is_stray).collect())
            }
        }
    }

    fn listed(&mut self, entries: Vec<DirectoryEntry>) {
        let synced = self.checkpoint.synced;
        let mut active_bytes = 0;
        for DirectoryEntry { name, kind, len } in entries {
            if let Some((base, FileKind::Log)) = parse_file_name(&name)
                && kind == EntryKind::File
                && base >= synced.segment_base_offset
                && len > 0
            {
                if base == synced.segment_base_offset {
                    active_bytes = len;
                }
                self.follows_tail |= base > self.end_offset;
                let place = Place { segment_base_offset: base, position: Position::ZERO };
                let walk = Walk { place, file_bytes: len, file: None, window_bytes: BLOCK_BYTES };
                self.walks.push_back(walk);
            }
            self.names.push(name);
        }
        if self.leftovers == Leftovers::Anything {
            self.walks.retain(|walk| walk.place < synced);
            self.follows_tail = false;
        }
        self.stage = SurveyStage::ReadingMetadata;
        if self.names.iter().any(|name| name == SET_ASIDE_MARKER) {
            self.finding = Some(Finding::GivenUp);
        } else if active_bytes < synced.position.get() {
            self.finding = Some(Finding::Misfit(Misfit::Lost(synced)));
        }
    }

    /// Checks the bytes at the current position. Returns false when the segment needs no more
    /// reads.
    fn walk(&mut self, bytes: &[u8]) -> bool {
        let Walk { place, file_bytes, window_bytes, .. } = self.walks[0];
        let is_first = place.position == Position::ZERO;
        // Fast path: if the first batch's header matches the checkpoint, this broker wrote the
        // segment, and the rest of the batch need not be read.
        if let Some(header) = BatchHeader::decode(bytes).ok().filter(|_| is_first)
            && place < self.checkpoint.synced
            && self.is_named_timestamp(header.max_timestamp)
            && !self.contradicts(place, &bytes[..bytes.len().min(header.total_bytes())])
        {
            self.is_recognized = true;
            let position = Position::new(header.total_bytes() as u64);
            return self.go_on(Place { position, ..place });
        }
        let mut batches = Batches::new(bytes);
        for batch in batches.by_ref() {
            let at = self.walks[0].place;
            let after = Place { position: at.position.plus(batch.bytes().len() as u64), ..at };
            if !batch.checksum_holds() || !self.take(&batch, at, after) || !self.go_on(after) {
                return false;
            }
            if self.walks[0].place != after {
                return true;
            }
        }
        if batches.position() > 0 {
            return true;
        }
        let Some(BatchesEnd::Partial { bytes_needed }) = batches.end() else { return false };
        self.walks[0].window_bytes = bytes_needed;
        (window_bytes + 1..=BATCH_BYTES_MAX).contains(&bytes_needed)
            && place.position.get() + bytes_needed as u64 <= file_bytes
    }

    /// Checks a valid batch. Returns false if it proves that this broker did not write the segment.
    fn take(&mut self, batch: &Batch<'_>, at: Place, after: Place) -> bool {
        let (header, base, synced) =
            (batch.header(), at.segment_base_offset, self.checkpoint.synced);
        let is_first = at.position == Position::ZERO;
        let is_relied_on = base == synced.segment_base_offset && synced.position > Position::ZERO;
        let is_strict = self.leftovers == Leftovers::Nothing;
        if is_relied_on {
            self.is_recognized |= self.is_named_timestamp(header.max_timestamp);
            self.has_timestamps |= is_first && header.max_timestamp.known().is_some();
            self.is_recognized |= self.is_unrecognized() && self.has_logged_header(at, batch);
        }
        // After a crash, compare only the first batch with the write-ahead log. Later batches may
        // differ harmlessly, as unacknowledged writes left by an earlier crash.
        let is_suspect = is_relied_on && self.is_unrecognized();
        let is_replaced = ((is_first || is_strict || is_suspect)
            && self.contradicts(at, batch.bytes()))
            || (is_suspect && after >= self.end)
            || (is_first && !is_relied_on && at < self.end && !self.logged.contains_key(&at));
        let is_extended = after > self.end
            && (is_strict
                || (is_first
                    && at >= self.end
                    && ![self.end_offset, self.next_offset].contains(&base)));
        match (is_replaced, is_extended) {
            (false, false) if after > self.end => self.next_offset = header.next_offset(),
            (false, false) => {}
            _ if !is_relied_on => self.strays.push(base),
            (true, _) => self.finding = Some(Finding::Misfit(Misfit::Replaced(base))),
            (false, true) => self.finding = Some(Finding::Misfit(Misfit::Extended(self.end))),
        }
        !is_replaced && !is_extended
    }

    /// Chooses the next batch to check after the one that ends at `after`. Returns false if there
    /// is none.
    fn go_on(&mut self, after: Place) -> bool {
        let synced = self.checkpoint.synced;
        let searches =
            after.segment_base_offset == synced.segment_base_offset && self.is_unrecognized();
        let walk = &mut self.walks[0];
        let file_end = Place { position: Position::new(walk.file_bytes), ..after };
        let compares = self.leftovers == Leftovers::Nothing && file_end > synced;
        walk.window_bytes = WINDOW_BYTES;
        walk.place = match searches || compares {
            true => after,
            false if self.follows_tail => after.max(self.end),
            false => return false,
        };
        walk.place < file_end
    }

    fn is_named_timestamp(&self, timestamp: Timestamp) -> bool {
        let LogCheckpoint { first_timestamp, largest, .. } = self.checkpoint;
        first_timestamp == Some(timestamp) || largest.is_some_and(|(it, _)| it == timestamp)
    }

    /// Whether no batch read so far has the first or the largest timestamp stored in the
    /// checkpoint. The match need not be the segment's first batch. After a truncation or an
    /// upgrade, the checkpoint's `first_timestamp` may come from a later batch, even one that is
    /// only in the write-ahead log.
    fn is_unrecognized(&self) -> bool {
        self.has_timestamps && self.checkpoint.first_timestamp.is_some() && !self.is_recognized
    }

    /// Whether the write-ahead log has this batch's header, and thus its checksum, for this place.
    fn has_logged_header(&self, at: Place, batch: &Batch<'_>) -> bool {
        self.logged.range(Place { position: Position::ZERO, ..at }..=at).rev().any(
            |(place, logged)| {
                let rest = logged.get((at.position.get() - place.position.get()) as usize..);
                rest.is_some_and(|it| it.starts_with(&batch.bytes()[..HEADER_BYTES]))
            },
        )
    }

    /// Whether the write-ahead log has different bytes for this place.
    fn contradicts(&self, at: Place, bytes: &[u8]) -> bool {
        let end = Place { position: at.position.plus(bytes.len() as u64), ..at };
        self.logged.range(at..end).any(|(place, logged)| {
            let found = &bytes[(place.position.get() - at.position.get()) as usize..];
            let len = found.len().min(logged.len());
            found[..len] != logged[..len]
        })
    }
}

#[cfg(test)]
mod tests;
