//! Reconstructs a partition's state at a truncation offset, from the newest producer snapshot
//! before it and the batches in between. Makes one disk request at a time.
//!
//! Producers wait while an in-sync follower truncates, and reading a segment takes seconds. A
//! replica in a cluster therefore also keeps recent snapshots in memory, called bookmarks.

use super::{Partition, Producers};
use crate::io::{DiskDone, DiskError, DiskOp, DiskResult};
use crate::log::{
    Chunks, FileKind, KeptBatches, ReadError, SegmentMark, SegmentScan, Shortening, file_name,
};
use crate::planted::{Bug, planted};
use crate::record::Batches;
use crate::types::{Now, Offset, Position};

/// Read limit for a producer snapshot file. Even a snapshot with the maximum number of producers is
/// smaller.
const SNAPSHOT_BYTES_MAX: u64 = 1 << 30;
/// A segment that spans more offsets may end with a copied gap that was too wide for an index.
const FAR_GAP_OFFSETS: i64 = 1 << 30;
const BOOKMARKS_PER_SEGMENT: u64 = 1024;
/// Minimum log bytes between two bookmarks (in-memory producer snapshots), per producer. Keeps the
/// cost of the snapshots small compared with the batches.
const BOOKMARK_BYTES_PER_PRODUCER: u64 = 1 << 10;

#[derive(Debug)]
pub(super) struct Bookmark {
    mark: SegmentMark,
    snapshot: Vec<u8>,
}

/// A partition's state from an in-memory snapshot, which saves a truncation from reading the
/// segment from its start.
#[derive(Debug)]
pub struct CutShortcut {
    offset: Offset,
    producers: Producers,
    kept: KeptBatches,
}

#[derive(Debug)]
pub struct CutSearch {
    /// Batches with records at or after this offset are removed.
    offset: Offset,
    /// The segment whose snapshot or batches are read.
    segment: Offset,
    /// `None` while searching for a snapshot.
    scan: Option<SegmentScan>,
    is_done: bool,
    producers: Producers,
    kept: KeptBatches,
}

impl CutSearch {
    /// Starts reconstructing the partition's state at the truncation point `offset`. The
    /// partition's segments must be sealed and must not change during the search.
    pub fn new(partition: &Partition, offset: Offset, shortcut: Option<CutShortcut>) -> Self {
        let log = &partition.log;
        let Some(CutShortcut { producers, kept, .. }) = shortcut.filter(|it| it.offset <= offset)
        else {
            return Self::in_segment(partition, offset, log.segment_of(offset).unwrap_or(offset));
        };
        let scan = log.scan(kept.segment()).expect("it is sealed").starting_at(kept.size());
        Self { offset, segment: kept.segment(), scan: Some(scan), is_done: false, producers, kept }
    }

    fn in_segment(partition: &Partition, offset: Offset, segment: Offset) -> Self {
        let log = &partition.log;
        Self {
            offset,
            segment,
            is_done: log.scan(segment).is_none(),
            scan: None,
            producers: Producers::default(),
            kept: KeptBatches::new(segment),
        }
    }

    /// The next request; `None` when the state is known.
    pub fn ask(&mut self, partition: &Partition) -> Option<DiskOp> {
        let log = &partition.log;
        while !self.is_done || self.step_back(partition) {
            let Some(scan) = &self.scan else {
                let path =
                    log.directory().join(&file_name(self.segment, FileKind::ProducerSnapshot));
                return Some(DiskOp::ReadFile { path, bytes_max: SNAPSHOT_BYTES_MAX });
            };
            if let Some(op) = scan.ask() {
                return Some(op);
            }
            match log.segment_after(self.segment).filter(|next| *next <= self.kept.segment()) {
                Some(next) => (self.segment, self.scan) = (next, log.scan(next)),
                None => self.is_done = true,
            }
        }
        None
    }

    /// Restarts the search in the previous segment if that segment becomes the last one and may
    /// have been compacted. Compaction may have removed its last offsets, and a log must end with a
    /// batch, so the search has to find that batch. Returns true if the search was restarted.
    fn step_back(&mut self, partition: &Partition) -> bool {
        let (log, base) = (&partition.log, self.kept.segment());
        let is_at_base = self.kept.size() == Position::ZERO && base > log.start_offset();
        let may_end_with_gap = |earlier: &Offset| {
            base <= partition.first_dirty_offset || base > earlier.plus(FAR_GAP_OFFSETS)
        };
        let earlier = log.segment_of(base.plus(-1)).filter(|it| is_at_base && may_end_with_gap(it));
        earlier.map(|segment| *self = Self::in_segment(partition, self.offset, segment)).is_some()
    }

    /// Handles the result of a disk request.
    ///
    /// # Errors
    ///
    /// A file cannot be read, or a segment is damaged.
    pub fn completed(
        &mut self,
        partition: &Partition,
        result: DiskResult,
        now: Now,
    ) -> Result<(), ReadError> {
        let Some(scan) = &mut self.scan else { return self.snapshot_read(partition, result, now) };
        let bytes = scan.completed(result)?;
        for batch in Batches::new(bytes.as_deref().unwrap_or_default()) {
            let header = batch.header();
            if header.last_offset() >= self.offset {
                self.is_done = true;
                break;
            }
            let aborted = self.producers.appended(header, batch.stored_section(), now);
            if self.segment == self.kept.segment() {
                self.kept.add(header, aborted, &partition.settings.log);
            }
        }
        self.producers.settle_markers(self.offset);
        Ok(())
    }

    fn snapshot_read(
        &mut self,
        partition: &Partition,
        result: DiskResult,
        now: Now,
    ) -> Result<(), ReadError> {
        let producers = match result {
            Ok(DiskDone::Bytes(bytes)) => Producers::from_snapshot(&bytes, now),
            Ok(_) | Err(DiskError::NotFound) => None,
            Err(error) => return Err(ReadError::Disk(error)),
        };
        match (producers, partition.log.segment_of(self.segment.plus(-1))) {
            (None, Some(earlier)) => self.segment = earlier,
            (producers, _) => {
                self.producers = producers.unwrap_or_default();
                self.scan = partition.log.scan(self.segment);
            }
        }
        Ok(())
    }

    /// The numbers of producers and aborted transactions found so far.
    pub fn counts(&self) -> (usize, usize) {
        (self.producers.len(), self.kept.aborted_count())
    }
}

impl Partition {
    /// Saves a bookmark at the log end: an in-memory producer snapshot that speeds up truncation.
    /// Does nothing if too few bytes were appended after the previous bookmark, or if that bookmark
    /// is still above the high watermark.
    pub fn set_bookmark(&mut self) {
        let end = self.end.place;
        self.bookmarks.retain(|it| it.mark.place.segment_base_offset == end.segment_base_offset);
        let last = self.bookmarks.last().map(|it| &it.mark);
        let distance = (self.settings.log.segment_bytes / BOOKMARKS_PER_SEGMENT)
            .max(self.producers.len() as u64 * BOOKMARK_BYTES_PER_PRODUCER);
        if end.position <= last.map_or(Position::ZERO, |it| it.place.position).plus(distance)
            || last.is_some_and(|it| it.offset > self.high_watermark().offset)
        {
            return;
        }
        self.bookmarks.drain(..self.bookmarks.len().saturating_sub(1));
        let bookmark = |mark| Bookmark { mark, snapshot: self.producers.snapshot() };
        self.bookmarks.extend(self.log.mark().map(bookmark));
    }

    /// Drops all bookmarks (in-memory producer snapshots) and returns the state of the last one at
    /// or before `offset`. Call it before the active segment is sealed.
    pub fn take_shortcut(&mut self, offset: Offset, now: Now) -> Option<CutShortcut> {
        let Bookmark { mark, snapshot } =
            self.bookmarks.drain(..).rfind(|it| it.mark.offset <= offset)?;
        let kept = self.log.batches_before(&mark)?;
        Some(CutShortcut {
            offset: mark.offset,
            producers: Producers::from_snapshot(&snapshot, now)?,
            kept,
        })
    }

    /// Truncates the partition in memory to the state that the finished search `found` has
    /// reconstructed.
    pub fn truncate(&mut self, found: CutSearch, chunks: &mut Chunks, now: Now) -> Shortening {
        assert!(found.is_done && self.durable_end.offset == self.end.offset);
        if !planted(Bug::KeepTruncatedProducers) {
            self.producers.truncate(found.offset, found.producers, now);
        }
        let snapshot = self.producers.segment_snapshot(self.settings.tiering);
        let shortening = self.log.truncate(found.kept, snapshot, chunks);
        let end = self.log.end_offset();
        (self.end.offset, self.end.place) = (end, self.log.end());
        self.durable_end = self.end;
        self.epochs.truncate_end(end);
        self.first_dirty_offset = self.first_dirty_offset.min(end);
        self.replica.truncate(end);
        shortening
    }

    /// Drops all records and epochs in memory, and restarts the log at `start` with `producers`.
    pub fn begin_anew(
        &mut self,
        start: Offset,
        producers: Producers,
        chunks: &mut Chunks,
    ) -> Shortening {
        assert_eq!(self.durable_end.offset, self.end.offset);
        let shortening = self.log.begin_anew(start, chunks);
        (self.end.offset, self.end.place) = (start, self.log.end());
        self.durable_end = self.end;
        (self.producers, self.epochs) = (producers, Default::default());
        self.first_dirty_offset = start;
        self.replica.begin_anew(start);
        shortening
    }
}
