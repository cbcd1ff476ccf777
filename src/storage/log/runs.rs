//! Finds the whole batches that hold given ranges of offsets, for share groups.
//!
//! A run of batches is located by its first and its last batch, so the cost does not grow with the
//! number of batches. Only ranges with aborted transactions are walked batch by batch. Like every
//! read, the search returns a [`Load`] instead of blocking.

use super::read::{BatchSearch, Cursor, Load, Parts, ReadError, Step, done};
use super::transaction_index::AbortedSearch;
use super::{Log, Place};
use crate::io::MemoryRange;
use crate::record::BatchHeader;
use crate::types::Offset;

/// A range of offsets to read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WantedOffsets {
    pub first: Offset,
    /// The number of offsets, not counting a gap in front of the first batch.
    pub count: i64,
    /// No offset from here on is wanted. At most the high watermark.
    pub end: Offset,
    /// A run ends with the batch that completes this many offsets.
    pub run_offsets: i64,
}

/// Consecutive batches of one segment.
#[derive(Clone, Debug)]
pub struct BatchRun {
    pub first: Offset,
    /// The offset after the last batch.
    pub end: Offset,
    /// Set if the batches belong to aborted transactions. Such a run has no `parts`.
    pub is_aborted: bool,
    pub parts: Parts,
    place: Place,
    bytes: u64,
}

impl BatchRun {
    /// A run without bytes.
    pub fn new(first: Offset, end: Offset, is_aborted: bool) -> Self {
        Self { first, end, is_aborted, parts: Parts::new(), place: Place::default(), bytes: 0 }
    }
}

#[derive(Clone, Debug, Default)]
pub struct BatchRuns {
    /// In the order of their offsets.
    pub runs: Vec<BatchRun>,
    /// A wanted offset below this one that is in no run has no record.
    pub reached: Offset,
}

impl BatchRuns {
    /// Total size of the runs that are not aborted.
    pub fn bytes(&self) -> u64 {
        self.runs.iter().filter(|run| !run.is_aborted).map(|run| run.bytes).sum()
    }
}

#[derive(Clone, Copy, Debug)]
pub struct RunLimits {
    pub bytes_max: u64,
    /// The first batch is returned however large it is.
    pub first_whole: bool,
    /// Whether to mark the batches of aborted transactions.
    pub read_committed: bool,
}

type LocatedBatch = (Place, BatchHeader);

/// The progress within one [`WantedOffsets`].
#[derive(Debug, Default)]
struct RangeProgress {
    /// The end of the wanted offsets; known once the first batch is found.
    end: Option<Offset>,
    /// The first batch of the next run.
    head: Option<LocatedBatch>,
    aborted: AbortedSearch,
    has_aborted_list: bool,
}

#[derive(Debug, Default)]
struct RunProgress {
    found: BatchRuns,
    /// Total size of the runs that are not aborted.
    bytes: u64,
    /// The index of the current range.
    index: usize,
    range: RangeProgress,
    /// Set after a run has exceeded the byte limit. Shorter runs then approach the limit.
    run_offsets_max: Option<i64>,
    search: BatchSearch,
    /// The offset that `search` looks for, and the offset after the batch that it has found.
    searched: (Option<Offset>, Option<Offset>),
}

/// A search for batch runs in progress.
#[derive(Debug)]
pub struct RunSearch {
    wanted: Vec<WantedOffsets>,
    limits: RunLimits,
    /// The log's layout version when the search began. The search restarts if the version changes.
    layout: Option<u64>,
    progress: RunProgress,
}

impl RunSearch {
    /// `wanted` must be in ascending order and must not overlap.
    pub fn new(wanted: Vec<WantedOffsets>, limits: RunLimits) -> Self {
        Self { wanted, limits, layout: None, progress: RunProgress::default() }
    }

    /// The first wanted offset.
    pub fn offset(&self) -> Offset {
        self.wanted.first().map_or(Offset::ZERO, |wanted| wanted.first)
    }

    /// Drops the wanted offsets from `end` on, and lowers the size limit. Call it before the first
    /// step.
    pub fn limit(&mut self, end: Offset, bytes_max: u64) {
        self.wanted.retain(|wanted| wanted.first < end);
        self.wanted.iter_mut().for_each(|wanted| wanted.end = wanted.end.min(end));
        self.limits.bytes_max = self.limits.bytes_max.min(bytes_max);
    }

    /// Supplies the bytes read for a [`Load::Bytes`].
    pub fn loaded(&mut self, load: Load, bytes: MemoryRange) {
        if let Some(cursor) = &mut self.progress.search.cursor {
            cursor.loaded(load, bytes);
        }
    }

    /// Advances the search as far as possible without I/O.
    ///
    /// # Errors
    ///
    /// A segment is corrupt or unreadable, or wanted offsets have been deleted.
    pub fn step(&mut self, log: &Log) -> Result<Step<BatchRuns>, ReadError> {
        if self.layout.replace(log.layout).is_some_and(|before| before != log.layout) {
            self.progress = RunProgress::default();
        }
        if self.wanted.last().is_some_and(|wanted| wanted.end > log.end_offset) {
            return Err(ReadError::Truncated);
        }
        if self.offset() < log.start_offset {
            return Err(ReadError::BelowLogStart);
        }
        let progress = &mut self.progress;
        while let Some(wanted) = self.wanted.get(progress.index) {
            match done!(progress.next_run(log, wanted, self.limits)?) {
                RunOutcome::Continues => {}
                RunOutcome::RangeEnded => {
                    (progress.index, progress.range) = (progress.index + 1, Default::default());
                }
                RunOutcome::Full => progress.index = self.wanted.len(),
            }
        }
        for run in &mut progress.found.runs {
            if !run.is_aborted && run.parts.is_empty() {
                run.parts = done!(log.parts(run.place, run.bytes)?);
            }
        }
        Ok(Step::Done(std::mem::take(&mut progress.found)))
    }
}

enum RunOutcome {
    Continues,
    RangeEnded,
    /// The next batch exceeds the byte limit.
    Full,
}

impl RunProgress {
    fn next_run(
        &mut self,
        log: &Log,
        wanted: &WantedOffsets,
        limits: RunLimits,
    ) -> Result<Step<RunOutcome>, ReadError> {
        let from = wanted.first.max(self.found.reached);
        let end_after = |first: Offset| wanted.end.min(first.plus(wanted.count));
        if from > wanted.first {
            // The previous range's last batch reaches into this range.
            self.range.end.get_or_insert(end_after(wanted.first));
        }
        let end = self.range.end.unwrap_or(wanted.end);
        if from >= end {
            return Ok(Step::Done(RunOutcome::RangeEnded));
        }
        let (place, header) = match self.range.head {
            Some(head) => head,
            None => done!(self.locate(log, from)?),
        };
        self.range.head = Some((place, header));
        if header.base_offset >= end {
            self.found.reached = end;
            return Ok(Step::Done(RunOutcome::RangeEnded));
        }
        let first = from.max(header.base_offset);
        let end = *self.range.end.get_or_insert(end_after(first));
        if limits.read_committed && !self.range.has_aborted_list {
            done!(self.range.aborted.step(log, first, end));
            self.range.has_aborted_list = true;
        }
        let aborted = &self.range.aborted.found;
        let is_aborted = aborted.iter().any(|transaction| transaction.contains(&header));
        let offsets = match aborted.is_empty() {
            true => wanted.run_offsets.min(self.run_offsets_max.unwrap_or(i64::MAX)),
            false => 1,
        };
        let offsets = offsets.min(end.get() - first.get());
        let (run_end, bytes) =
            done!(self.run_end(log, (place, header), first.plus(offsets - 1))?);
        if !is_aborted && self.bytes + bytes > limits.bytes_max {
            if bytes > header.total_bytes() as u64 {
                self.run_offsets_max = Some((offsets / 2).max(1));
                return Ok(Step::Done(RunOutcome::Continues));
            }
            if self.bytes > 0 || !limits.first_whole {
                return Ok(Step::Done(RunOutcome::Full));
            }
        }
        let run = BatchRun::new(header.base_offset, run_end, is_aborted);
        self.add(BatchRun { place, bytes, ..run }, wanted.run_offsets);
        Ok(Step::Done(RunOutcome::Continues))
    }

    /// The end offset and the size of the run from the batch `head` to the offset `last`.
    fn run_end(
        &mut self,
        log: &Log,
        (place, header): LocatedBatch,
        last: Offset,
    ) -> Result<Step<(Offset, u64)>, ReadError> {
        if last <= header.last_offset() {
            return Ok(Step::Done((header.next_offset(), header.total_bytes() as u64)));
        }
        let (segment, corrupt) = (place.segment_base_offset, ReadError::Corrupt(place));
        let (at, found) = done!(self.locate(log, last)?);
        let (end, position) = if at.segment_base_offset != segment {
            let end = log.segment_end_offset(segment).min(last.plus(1));
            (end.max(header.next_offset()), log.segment_size(segment).ok_or(corrupt)?)
        } else if found.base_offset > last {
            (last.plus(1), at.position)
        } else {
            (found.next_offset(), at.position.plus(found.total_bytes() as u64))
        };
        let bytes = position.get().saturating_sub(place.position.get());
        match bytes < header.total_bytes() as u64 {
            true => Err(corrupt),
            false => Ok(Step::Done((end, bytes))),
        }
    }

    /// Finds the batch that holds `offset`, or the next one.
    fn locate(&mut self, log: &Log, offset: Offset) -> Result<Step<LocatedBatch>, ReadError> {
        if self.searched.0 != Some(offset) {
            // A search for the next batch continues in the bytes that are loaded.
            if self.searched.1 != Some(offset) {
                self.search = BatchSearch::default();
            }
            self.searched = (Some(offset), None);
        }
        let (place, bytes) = done!(self.search.step(log, offset)?);
        let header = done!(self.search.cursor.get_or_insert(Cursor::at(place)).header(log)?);
        // A damaged offset must not pass for a gap, whose records would never be delivered.
        let size = log.segment_size(place.segment_base_offset).unwrap_or_default();
        if header.last_offset() >= log.end_offset || place.position.plus(bytes) > size {
            return Err(ReadError::Corrupt(place));
        }
        self.searched.1 = Some(header.next_offset());
        Ok(Step::Done((place, header)))
    }

    fn add(&mut self, run: BatchRun, run_offsets: i64) {
        self.bytes += if run.is_aborted { 0 } else { run.bytes };
        (self.found.reached, self.range.head) = (run.end, None);
        let continues = |last: &&mut BatchRun| {
            let after = Place { position: last.place.position.plus(last.bytes), ..last.place };
            after == run.place
                && last.is_aborted == run.is_aborted
                && run.first.get() - last.first.get() < run_offsets
        };
        match self.found.runs.last_mut().filter(continues) {
            Some(last) => (last.end, last.bytes) = (run.end, last.bytes + run.bytes),
            None => self.found.runs.push(run),
        }
    }
}
