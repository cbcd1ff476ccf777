//! The active segment, and the segment that is being sealed after a roll.

use core::time::Duration;
use std::collections::VecDeque;
use std::sync::Arc;

use super::offset_index::{self, OffsetIndex};
use super::segment::{FileKind, SealedSegment, file_name};
use super::time_index::{self, TimeIndex};
use super::token::{Step, Token};
use super::transaction_index::{self, AbortedTransaction};
use super::untimed::{SeenTimes, Untimed};
use super::writer::{Goal, SegmentWriter};
use crate::io::{DiskOp, DiskQueue, FileName, round_down_to_block, round_up_to_block};
use crate::planted::{Bug, planted};
use crate::record::BatchHeader;
use crate::types::{Offset, Position, Timestamp};

/// The resolved topic settings that a log needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogSettings {
    /// `segment.bytes`: a batch that would make the segment larger starts a new one.
    pub segment_bytes: u64,
    /// `segment.ms` less this partition's share of `segment.jitter.ms`.
    pub segment_age_max: Duration,
    /// `index.interval.bytes`: a batch is indexed if it starts more than this many bytes after the
    /// last indexed batch.
    pub index_interval_bytes: u64,
    /// `segment.index.bytes`: a full index starts a new segment.
    pub index_bytes_max: u64,
}

/// Minimum number of new index entries before they are saved to the index file. Bounds the data
/// that a restart must scan to restore unsaved entries.
const SAVED_ENTRIES: usize = 128;

/// The segment that is appended to.
#[derive(Debug)]
pub(super) struct Active {
    pub(super) writer: SegmentWriter,
    /// Bytes appended so far.
    pub(super) size: Position,
    pub(super) offsets: OffsetIndex,
    pub(super) times: TimeIndex,
    saved_offsets: usize,
    saved_times: usize,
    pub(super) bytes_since_entry: u64,
    pub(super) seen: SeenTimes,
    /// When this run appended the first batch without a time. Such batches end no segment by
    /// `segment.ms` when they arrive, so retention ends it that long after this time.
    pub(super) untimed_since: Option<Timestamp>,
    /// Largest timestamp of the first batch. The age for `segment.ms` is measured from it.
    first_timestamp: Option<Timestamp>,
    /// Set if a previous run left a transaction index file for this segment. The file may list
    /// abort markers that were lost in a power cut, so sealing must rewrite it.
    pub(super) has_transaction_index: bool,
}

impl Active {
    pub(super) fn new(base: Offset, serial: u16) -> Self {
        Self::recovered(base, serial, Position::ZERO, OffsetIndex::default(), TimeIndex::default())
    }

    /// Resumes a segment that is on disk up to `synced`, with its recovered indexes.
    pub(super) fn recovered(
        base: Offset,
        serial: u16,
        synced: Position,
        offsets: OffsetIndex,
        times: TimeIndex,
    ) -> Self {
        let untimed = if synced > Position::ZERO { Untimed::Unknown } else { Untimed::Absent };
        let seen = SeenTimes { largest: times.last(base), untimed };
        Self {
            writer: SegmentWriter::new(base, serial, synced.get()),
            size: synced,
            saved_offsets: offsets.entries().len(),
            saved_times: times.len(),
            offsets,
            times,
            bytes_since_entry: 0,
            seen,
            untimed_since: None,
            first_timestamp: None,
            has_transaction_index: false,
        }
    }

    pub(super) fn base(&self) -> Offset {
        self.writer.base_offset
    }

    /// End of the bytes that are durable and will not be rewritten. The position is normally
    /// block-aligned. Between a clean stop and the next append, it is the segment's exact size.
    pub(super) fn synced(&self) -> Position {
        let synced = Position::new(self.writer.synced());
        if synced >= self.size {
            return self.size;
        }
        synced.min(Position::new(round_down_to_block(self.size.get())))
    }

    /// Whether a batch has to start a new segment (as Kafka's `LogSegment.shouldRoll`).
    pub(super) fn is_full_for(&self, header: &BatchHeader, settings: &LogSettings) -> bool {
        let too_far = header.last_offset().get() - self.base().get() > i64::from(i32::MAX);
        if self.size == Position::ZERO {
            return too_far;
        }
        let bytes = header.total_bytes() as u64;
        let too_large = self.size.get() + bytes > settings.segment_bytes;
        let too_old = self.first_timestamp.is_some_and(|first| {
            let age = header.max_timestamp.get().saturating_sub(first.get());
            u64::try_from(age)
                .is_ok_and(|age| u128::from(age) > settings.segment_age_max.as_millis())
        });
        let offsets_full = self.offsets.bytes() + offset_index::ENTRY_BYTES;
        let times_full = self.times.bytes() + time_index::ENTRY_BYTES;
        let index_full = offsets_full.max(times_full) as u64 > settings.index_bytes_max;
        too_large || too_old || too_far || index_full
    }

    /// Updates the size, timestamps and indexes for an appended batch.
    pub(super) fn appended(&mut self, header: &BatchHeader, settings: &LogSettings) {
        let bytes = header.total_bytes() as u64;
        if self.first_timestamp.is_none() {
            self.first_timestamp = header.max_timestamp.known();
        }
        self.seen.see(header);
        if self.bytes_since_entry > settings.index_interval_bytes {
            self.offsets.push(self.base(), header.last_offset(), self.size);
            if let Some((largest, offset)) = self.seen.largest {
                self.times.push(self.base(), largest, offset);
            }
            self.bytes_since_entry = 0;
        }
        self.bytes_since_entry += bytes;
        self.size = self.size.plus(bytes);
    }

    /// Restores the segment's largest timestamp and its first batch's timestamp from a checkpoint.
    /// `largest` is ignored if the time index has a larger timestamp. `first` is `None` in
    /// checkpoints that the earliest releases wrote.
    pub(super) fn set_timestamps(
        &mut self,
        largest: Option<(Timestamp, Offset)>,
        first: Option<Timestamp>,
    ) {
        let timestamp = |largest: Option<(Timestamp, Offset)>| largest.map(|(at, _)| at);
        if timestamp(largest) > timestamp(self.seen.largest) {
            self.seen.largest = largest;
        }
        self.first_timestamp = first.or(self.times.first()).or(timestamp(self.seen.largest));
    }

    /// The first batch's largest timestamp.
    pub(super) fn first_timestamp(&self) -> Option<Timestamp> {
        self.first_timestamp
    }

    /// The segment's largest timestamp, and an offset at or after the record that has it.
    pub(super) fn largest(&self) -> Option<(Timestamp, Offset)> {
        self.seen.largest
    }

    /// Saves index entries to the index files, so that a restart need not rebuild them. Only
    /// entries for batches before `durable_end` are saved. A power cut may lose later batches, and
    /// their entries would then point at the wrong data.
    pub(super) fn save_indexes(
        &mut self,
        directory: &FileName,
        durable_end: Position,
        queue: &mut DiskQueue<'_>,
    ) {
        let offsets_end = self.offsets.count_before(durable_end);
        if offsets_end < self.saved_offsets + SAVED_ENTRIES {
            return;
        }
        let last = self.offsets.entries()[offsets_end - 1].0;
        let times_end = self.times.count_to(last).max(self.saved_times);
        let mut save = |kind, position: usize, bytes| {
            let path = directory.join(&file_name(self.writer.base_offset, kind));
            let token = Token { step: Step::SaveIndex, serial: 0, number: 0 };
            queue.push(token.encode(), DiskOp::WriteAt { path, position: position as u64, bytes });
        };
        let from = self.saved_offsets;
        let bytes = self.offsets.encode(from..offsets_end);
        save(FileKind::OffsetIndex, from * offset_index::ENTRY_BYTES, bytes);
        let from = self.saved_times;
        let bytes = self.times.encode(from..times_end);
        save(FileKind::TimeIndex, from * time_index::ENTRY_BYTES, bytes);
        self.saved_offsets = offsets_end;
        self.saved_times = times_end;
    }

    /// Closes the segment for appends and starts sealing it.
    pub(super) fn seal(mut self, end_offset: Offset, snapshot: Option<Vec<u8>>) -> Sealing {
        if let Some((largest, offset)) = self.seen.largest {
            self.times.push(self.base(), largest, offset);
        }
        let mut files = VecDeque::from([
            (
                FileKind::OffsetIndex,
                self.base(),
                self.offsets.encode(0..self.offsets.entries().len()),
            ),
            (FileKind::TimeIndex, self.base(), self.times.encode(0..self.times.len())),
        ]);
        // Kafka names a producer snapshot after the base offset of the next segment.
        files.extend(snapshot.map(|bytes| (FileKind::ProducerSnapshot, end_offset, bytes)));
        let size = self.size;
        let mut writer = self.writer;
        writer.set_goal(Goal::Durable(round_up_to_block(size.get())));
        let (offsets, times) = (Arc::new(self.offsets), Arc::new(self.times));
        let stage = SealingStage::Data;
        Sealing {
            writer,
            size,
            end_offset,
            offsets,
            times,
            first_timestamp: self.first_timestamp,
            untimed: self.seen.untimed,
            has_transaction_index: self.has_transaction_index,
            files,
            stage,
            refused: false,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SealingStage {
    /// Writing the last blocks, padded with zeros.
    Data,
    /// Truncating the file to its exact length.
    Length,
    /// Syncing the new length.
    LengthSync,
    /// Writing the indexes and the producer snapshot.
    Files,
    /// Waiting for a directory sync that covers this many file creations (see `Names`).
    Names(u32),
}

/// A rolled segment that is not yet complete on disk: its last bytes, exact length, indexes and
/// producer snapshot are still being written.
#[derive(Debug)]
pub(super) struct Sealing {
    pub(super) writer: SegmentWriter,
    pub(super) size: Position,
    pub(super) end_offset: Offset,
    pub(super) offsets: Arc<OffsetIndex>,
    pub(super) times: Arc<TimeIndex>,
    pub(super) first_timestamp: Option<Timestamp>,
    pub(super) untimed: Untimed,
    has_transaction_index: bool,
    files: VecDeque<(FileKind, Offset, Vec<u8>)>,
    stage: SealingStage,
    /// Set if writing an index or the producer snapshot failed because the device was full.
    refused: bool,
}

impl Sealing {
    pub(super) fn base(&self) -> Offset {
        self.writer.base_offset
    }

    /// Adds the transaction index to the files to write. `aborted` may include entries of other
    /// segments.
    pub(super) fn index_aborted(&mut self, aborted: &[AbortedTransaction]) {
        assert!(self.is_writing_data());
        let own = transaction_index::from(aborted, self.base());
        let own = &own[..own.partition_point(|entry| entry.marker_offset < self.end_offset)];
        self.has_transaction_index |= !own.is_empty() && !planted(Bug::LoseAbortedAtRoll);
        if self.has_transaction_index {
            let bytes = AbortedTransaction::encode_index(own);
            self.files.retain(|(kind, ..)| *kind != FileKind::TransactionIndex);
            self.files.push_back((FileKind::TransactionIndex, self.base(), bytes));
        }
    }

    /// If the only remaining sealing step is a directory sync, returns the number of file creations
    /// that this sync must make durable.
    pub(super) fn awaits_names(&self) -> Option<u32> {
        match self.stage {
            SealingStage::Names(count) => Some(count),
            _ => None,
        }
    }

    /// End of the whole blocks that are durable and will not be rewritten.
    pub(super) fn synced(&self) -> Position {
        Position::new(self.writer.synced().min(round_down_to_block(self.size.get())))
    }

    /// Queues the next sealing step once the previous one has completed. `names` is the running
    /// count of file creations in the partition's directory.
    pub(super) fn advance(
        &mut self,
        directory: &FileName,
        names: &mut u32,
        queue: &mut DiskQueue<'_>,
    ) {
        let serial = self.writer.serial();
        let token = |step| Token { step, serial, number: 0 }.encode();
        match self.stage {
            SealingStage::Data if self.writer.reached_goal() && self.writer.is_quiet() => {
                let Some(file) = self.writer.file().cloned() else {
                    return self.writer.open(directory, queue);
                };
                self.stage = SealingStage::Length;
                let len = self.size.get();
                queue.push(token(Step::Finish), DiskOp::SetLength { file, len });
            }
            SealingStage::Length => {
                self.stage = SealingStage::LengthSync;
                let file = self.writer.file().expect("written").clone();
                queue.push(token(Step::Finish), DiskOp::Sync { file });
            }
            SealingStage::LengthSync => self.write_file(directory, queue),
            SealingStage::Files => {
                self.files.pop_front();
                if self.files.is_empty() {
                    *names += 1;
                    self.stage = SealingStage::Names(*names);
                } else {
                    self.write_file(directory, queue);
                }
            }
            SealingStage::Data | SealingStage::Names(_) => {}
        }
    }

    fn write_file(&mut self, directory: &FileName, queue: &mut DiskQueue<'_>) {
        self.stage = SealingStage::Files;
        let (kind, base, bytes) = self.files.front().expect("a segment has two indexes at least");
        let path = directory.join(&file_name(*base, *kind));
        let write = DiskOp::WriteFile { path, bytes: bytes.clone() };
        let token = Token { step: Step::Finish, serial: self.writer.serial(), number: 0 };
        queue.push(token.encode(), write);
    }

    /// Handles a write that failed on a full device. Returns true if the write was of an index or
    /// the producer snapshot, which can be retried.
    pub(super) fn refused(&mut self) -> bool {
        self.refused = self.stage == SealingStage::Files;
        self.refused
    }

    /// Retries the file write that failed on a full device, if any.
    pub(super) fn retry(&mut self, directory: &FileName, queue: &mut DiskQueue<'_>) {
        if core::mem::take(&mut self.refused) {
            self.write_file(directory, queue);
        }
    }

    pub(super) fn is_writing_data(&self) -> bool {
        self.stage == SealingStage::Data
    }

    pub(super) fn into_sealed(self) -> SealedSegment {
        let mut sealed = SealedSegment::new(self.base(), self.end_offset, self.size);
        sealed.largest = Some(self.times.last(self.writer.base_offset));
        sealed.first_timestamp = Some(self.first_timestamp);
        sealed.untimed = self.untimed;
        sealed.aborted = (!self.has_transaction_index).then(Vec::new);
        // The indexes are dropped to save memory. A read loads them from their files on demand.
        sealed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Indexes are loaded and accounted for on demand: an unread log must not use more memory with
    /// each segment.
    #[test]
    fn a_sealed_segment_keeps_no_index_in_memory() {
        let mut active = Active::new(Offset::new(7), 0);
        active.set_timestamps(Some((Timestamp::new(5), Offset::new(8))), None);
        let sealed = active.seal(Offset::new(9), None).into_sealed();
        assert!(sealed.offsets.is_none() && sealed.times.is_none());
        assert_eq!(sealed.untimed, Untimed::Absent);
        assert_eq!(sealed.largest, Some(Some((Timestamp::new(5), Offset::new(8)))));
    }
}
