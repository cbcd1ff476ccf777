//! Finds the largest timestamp among the batches that have records and are not deleted in part.
//!
//! A segment's time index is only an upper bound: it also counts deleted records, and batches that
//! compaction has emptied. Usually the batch that the highest entry names confirms that entry.

use std::collections::BTreeSet;

use super::Log;
use super::find::Walk;
use super::read::{ReadError, Step, done};
use crate::record::BatchHeader;
use crate::types::{Offset, Timestamp};

#[derive(Clone, Copy, Debug)]
struct IndexedLargest {
    base: Offset,
    timestamp: Timestamp,
    offset: Offset,
}

#[derive(Debug)]
pub(super) struct LargestSearch {
    best: Timestamp,
    /// The base offsets of the segments in which no batch exceeds `best`.
    searched: BTreeSet<Offset>,
    /// The segment that is being scanned from `offset` on.
    current: Option<IndexedLargest>,
}

impl LargestSearch {
    /// The result is at least `floor`.
    pub(super) fn new(floor: Timestamp) -> Self {
        Self { best: floor, searched: BTreeSet::new(), current: None }
    }

    /// The caller keeps `walk` between the steps, and passes loaded bytes to it.
    pub(super) fn step(
        &mut self,
        log: &Log,
        walk: &mut Option<Walk>,
    ) -> Result<Step<Timestamp>, ReadError> {
        let start = log.start_offset();
        loop {
            if self.current.is_none() {
                self.current = done!(self.next_segment(log)?);
            }
            let Some(current) = &mut self.current else { return Ok(Step::Done(self.best)) };
            let first = start.max(current.base);
            let scan = match walk {
                Some(scan) => scan,
                None => walk.insert(done!(Walk::at(log, current.base, current.offset.max(first)))),
            };
            let is_larger = |it: &BatchHeader| {
                it.max_timestamp > self.best && it.record_count > 0 && it.base_offset >= start
            };
            let found = done!(scan.next_match(log, is_larger)?);
            self.best = found.map_or(self.best, |header| header.max_timestamp);
            match found {
                Some(_) if self.best < current.timestamp => {}
                None if current.offset > first => (current.offset, *walk) = (first, None),
                _ => {
                    self.searched.insert(current.base);
                    (self.current, *walk) = (None, None);
                }
            }
        }
    }

    /// The segment with the highest upper bound above `best`.
    fn next_segment(&self, log: &Log) -> Result<Step<Option<IndexedLargest>>, ReadError> {
        let mut next: Option<IndexedLargest> = None;
        for base in log.bases_from(log.start_offset()).filter(|it| !self.searched.contains(it)) {
            let unknown = log.is_unverified(base).then_some((Timestamp::new(i64::MAX), base));
            if let Some((timestamp, offset)) = done!(log.largest_of(base)).or(unknown)
                && timestamp > next.map_or(self.best, |it| it.timestamp)
            {
                next = Some(IndexedLargest { base, timestamp, offset });
            }
        }
        Ok(Step::Done(next))
    }
}
