//! Finds a partition's state at the offset where it is truncated: from the newest producer snapshot before
//! that offset and the batches in between. One disk request at a time.

use super::{Partition, Producers};
use crate::io::{DiskDone, DiskError, DiskOp, DiskResult};
use crate::log::{Chunks, FileKind, KeptBatches, ReadError, SegmentScan, Shortening, file_name};
use crate::planted::{Bug, planted};
use crate::record::Batches;
use crate::types::{Now, Offset};

/// More than the snapshot of the most producers that a partition remembers.
const SNAPSHOT_BYTES_MAX: u64 = 1 << 30;

#[derive(Debug)]
pub struct CutSearch {
    /// Batches that reach this offset go.
    offset: Offset,
    /// The segment whose snapshot or batches are read.
    segment: Offset,
    /// None while a snapshot is looked for.
    scan: Option<SegmentScan>,
    is_done: bool,
    producers: Producers,
    kept: KeptBatches,
}

impl CutSearch {
    /// The partition's segments have to be sealed, and to stay as they are.
    pub fn new(partition: &Partition, offset: Offset) -> Self {
        let log = &partition.log;
        let segment = log.segment_of(offset).unwrap_or(offset);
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
        while !self.is_done {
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

    /// # Errors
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

    /// The numbers of producers and of aborted transactions that it has found.
    pub fn counts(&self) -> (usize, usize) {
        (self.producers.len(), self.kept.aborted_count())
    }
}

impl Partition {
    /// Cuts the partition in memory, by a search that is done.
    pub fn truncate(&mut self, found: CutSearch, chunks: &mut Chunks, now: Now) -> Shortening {
        assert!(found.is_done && self.durable_end.offset == self.end.offset);
        if !planted(Bug::KeepTruncatedProducers) {
            self.producers.truncate(found.offset, found.producers, now);
        }
        let shortening = self.log.truncate(found.kept, self.producers.snapshot(), chunks);
        let end = self.log.end_offset();
        (self.end.offset, self.end.place) = (end, self.log.end());
        self.durable_end = self.end;
        self.epochs.truncate_end(end);
        self.first_dirty_offset = self.first_dirty_offset.min(end);
        self.replica.truncate(end);
        shortening
    }

    /// Drops all records, producers and epochs in memory. The log goes on at `start`.
    pub fn begin_anew(&mut self, start: Offset, chunks: &mut Chunks) -> Shortening {
        assert_eq!(self.durable_end.offset, self.end.offset);
        let shortening = self.log.begin_anew(start, chunks);
        (self.end.offset, self.end.place) = (start, self.log.end());
        self.durable_end = self.end;
        (self.producers, self.epochs) = Default::default();
        self.first_dirty_offset = start;
        self.replica.begin_anew(start);
        shortening
    }
}
