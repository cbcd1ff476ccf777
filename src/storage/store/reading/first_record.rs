//! Finds the first batch with records for a consumer, to compute a group's lag in time.
//!
//! Markers, aborted records and batches emptied by compaction never reach an application, so a
//! group with only those left does not lag.

use crate::io::MemoryRange;
use crate::log::{AbortedTransaction, Load, Log, Read, ReadEnd, ReadError, ReadLimits, ReadStep};
use crate::record::BatchHeader;
use crate::types::Offset;

/// Maximum batches that one search skips. At this limit, the next batch is returned even if it has
/// no records for consumers.
const SKIPPED_MAX: usize = 4096;

/// A search for the first batch in an offset range that has records for consumers. It reads only
/// batch headers and transaction indexes.
#[derive(Debug)]
pub struct FirstRecordSearch {
    end: Offset,
    /// Reads the next header or, if there is a `candidate`, the aborted transactions that overlap
    /// it.
    read: Read,
    /// A transactional batch that may be aborted.
    candidate: Option<BatchHeader>,
    /// The aborted transactions that overlap the last candidate.
    aborted: Vec<AbortedTransaction>,
    skipped: usize,
}

fn limits(offset: Offset, end: Offset) -> ReadLimits {
    ReadLimits {
        offset,
        end: ReadEnd { offset: end, place: None },
        bytes_max: 0,
        first_whole: true,
    }
}

impl FirstRecordSearch {
    pub(crate) fn new(offset: Offset, end: Offset) -> Self {
        let read = Read::new(limits(offset, end));
        Self { end, read, candidate: None, aborted: Vec::new(), skipped: 0 }
    }

    /// Advances as far as possible without I/O. The result is `None` if no batch before the end has
    /// records.
    pub(super) fn step(&mut self, log: &Log) -> Result<ReadStep<Option<BatchHeader>>, ReadError> {
        // The log was truncated during the search. Report that here, because the next read would
        // mistake the missing batches for damage.
        if self.end > log.end_offset() {
            return Err(ReadError::Truncated);
        }
        while self.read.offset() < self.end {
            let header = if let Some(header) = self.candidate {
                if let ReadStep::Load(load) = self.read.step(log)? {
                    return Ok(ReadStep::Load(load));
                }
                (self.aborted, self.candidate) = (self.read.take_aborted(), None);
                header
            } else {
                let header = match self.read.header_step(log)? {
                    ReadStep::Done(header) if header.base_offset >= self.end => break,
                    ReadStep::Done(header) => header,
                    ReadStep::Load(load) => return Ok(ReadStep::Load(load)),
                };
                if header.attributes.is_transactional() && !self.is_hidden(&header) {
                    self.read =
                        Read::with_aborted(limits(self.read.offset(), header.next_offset()));
                    self.candidate = Some(header);
                    continue;
                }
                header
            };
            if !self.is_hidden(&header) || self.skipped == SKIPPED_MAX {
                return Ok(ReadStep::Done(Some(header)));
            }
            self.skipped += 1;
            self.read = Read::new(limits(header.next_offset(), self.end));
        }
        Ok(ReadStep::Done(None))
    }

    /// Supplies the bytes read for a [`Load::Bytes`].
    pub(super) fn loaded(&mut self, load: Load, bytes: MemoryRange) {
        self.read.loaded(load, bytes);
    }

    fn is_hidden(&self, header: &BatchHeader) -> bool {
        header.attributes.is_control()
            || header.record_count == 0
            || self.aborted.iter().any(|aborted| aborted.contains(header))
    }
}
