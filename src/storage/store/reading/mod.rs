//! Reads and searches that need the disk, and the files and indexes that they keep loaded for later
//! reads.

mod first_record;

use std::collections::VecDeque;

use slab::Slab;

use self::first_record::FirstRecordSearch;
use super::{Owner, Reply, Store, StoreEvent};
use crate::io::{DiskDone, DiskQueue, DiskResult, MemoryRange};
use crate::log::{
    AbortedTransaction, BatchRuns, FoundBatch, Load, Log, Part, Parts, Place, Read, ReadError,
    ReadLimits, ReadStep, RunSearch, TimestampSearch, TimestampTarget,
};
use crate::record::BatchHeader;
use crate::types::{Offset, TopicPartition};

/// Maximum reads with a disk request in flight. Others are queued.
const READS_MAX: usize = 32;
/// Maximum segments whose file and indexes stay loaded.
const SEGMENTS_MAX: usize = 1024;

/// The result of a read or search.
#[derive(Debug)]
pub enum ReadDone {
    /// A part of the log.
    Parts(Parts),
    /// A part of the log with its aborted transactions, if they were requested and there are any.
    WithAborted(Parts, Vec<AbortedTransaction>),
    /// The batch found by a timestamp search. `None` if a timestamp or header search found nothing.
    Found(Option<Box<FoundBatch>>),
    /// The header of the first batch that has records for consumers.
    Header(BatchHeader),
    Runs(Box<BatchRuns>),
}

pub type ReadAnswer = Result<ReadDone, ReadFailure>;

/// Why a read failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadFailure {
    /// The partition or segment is gone.
    Gone,
    /// The segment cannot be read or is damaged.
    Segment(ReadError),
}

/// The immediate outcome of a read.
#[derive(Debug)]
pub enum ReadOutcome {
    Done(ReadAnswer),
    /// [`StoreEvent::Read`] follows.
    Pending,
}

/// A read or search in progress.
#[derive(Debug)]
pub enum LogQuery {
    Read(Read),
    Search(TimestampSearch),
    Header(Box<FirstRecordSearch>),
    Runs(Box<RunSearch>),
}

impl LogQuery {
    pub(crate) fn step(&mut self, log: &Log) -> Result<ReadStep<ReadDone>, ReadError> {
        Ok(match self {
            Self::Read(read) => match read.step(log)? {
                ReadStep::Done(parts) => ReadStep::Done(match read.take_aborted() {
                    aborted if aborted.is_empty() => ReadDone::Parts(parts),
                    aborted => ReadDone::WithAborted(parts, aborted),
                }),
                ReadStep::Load(load) => ReadStep::Load(load),
            },
            Self::Search(search) => match search.step(log)? {
                ReadStep::Done(found) => ReadStep::Done(ReadDone::Found(found.map(Box::new))),
                ReadStep::Load(load) => ReadStep::Load(load),
            },
            Self::Runs(search) => match search.step(log)? {
                ReadStep::Done(runs) => ReadStep::Done(ReadDone::Runs(Box::new(runs))),
                ReadStep::Load(load) => ReadStep::Load(load),
            },
            Self::Header(search) => match search.step(log)? {
                ReadStep::Done(Some(header)) => ReadStep::Done(ReadDone::Header(header)),
                ReadStep::Done(None) => ReadStep::Done(ReadDone::Found(None)),
                ReadStep::Load(load) => ReadStep::Load(load),
            },
        })
    }

    pub(crate) fn loaded(&mut self, load: Load, bytes: MemoryRange) {
        match self {
            Self::Read(read) => read.loaded(load, bytes),
            Self::Header(search) => search.loaded(load, bytes),
            Self::Search(search) => search.loaded(load, bytes),
            Self::Runs(search) => search.loaded(load, bytes),
        }
    }
}

#[derive(Debug)]
struct Job {
    slot: u32,
    id: TopicPartition,
    kind: LogQuery,
    reply: Reply,
    waits_for: Option<Load>,
    /// The log's layout version when the load was requested.
    layout: u64,
}

#[derive(Debug, Default)]
pub(super) struct Reading {
    jobs: Slab<Job>,
    queued: VecDeque<u32>,
    at_disk: usize,
    segments: VecDeque<(u32, Offset)>,
}

impl Reading {
    /// Whether a read or a search of the partition in `slot` is pending.
    pub(super) fn has(&self, slot: u32) -> bool {
        self.jobs.iter().any(|(_, job)| job.slot == slot)
    }
}

impl ReadDone {
    #[inline]
    pub fn bytes(&self) -> u64 {
        match self {
            Self::Parts(parts) | Self::WithAborted(parts, _) => parts.iter().map(Part::len).sum(),
            Self::Runs(found) => found.bytes(),
            Self::Found(_) | Self::Header(_) => 0,
        }
    }
}

impl Store {
    /// Reads a part of the log of `slot`.
    pub fn read(&mut self, slot: u32, limits: ReadLimits, reply: Reply) -> ReadOutcome {
        self.start_job(slot, LogQuery::Read(Read::new(limits)), reply)
    }

    /// Like [`Store::read`], but also returns the aborted transactions among the records.
    pub fn read_committed(&mut self, slot: u32, limits: ReadLimits, reply: Reply) -> ReadOutcome {
        self.start_job(slot, LogQuery::Read(Read::with_aborted(limits)), reply)
    }

    /// Reads the whole batches that hold ranges of offsets.
    pub fn read_runs(&mut self, slot: u32, search: RunSearch, reply: Reply) -> ReadOutcome {
        self.start_job(slot, LogQuery::Runs(Box::new(search)), reply)
    }

    /// Looks for a timestamp in the log of `slot`.
    pub fn search(&mut self, slot: u32, target: TimestampTarget, reply: Reply) -> ReadOutcome {
        self.start_job(slot, LogQuery::Search(TimestampSearch::new(target)), reply)
    }

    /// Reads the header of the first batch at or after `limits.offset` that is neither a
    /// transaction marker nor aborted.
    pub fn read_header(&mut self, slot: u32, limits: ReadLimits, reply: Reply) -> ReadOutcome {
        let search = FirstRecordSearch::new(limits.offset, limits.end.offset);
        self.start_job(slot, LogQuery::Header(Box::new(search)), reply)
    }

    fn start_job(&mut self, slot: u32, mut kind: LogQuery, reply: Reply) -> ReadOutcome {
        let log = &self.partitions[slot as usize].log;
        match kind.step(log) {
            Ok(ReadStep::Done(done)) => {
                self.usage.count(slot, done.bytes());
                return ReadOutcome::Done(Ok(done));
            }
            Err(error) => return ReadOutcome::Done(Err(ReadFailure::Segment(error))),
            Ok(ReadStep::Load(_)) => {}
        }
        match &kind {
            LogQuery::Read(read) => self.note_cold_read(slot, read.offset()),
            LogQuery::Runs(search) => self.note_cold_read(slot, search.offset()),
            LogQuery::Search(_) | LogQuery::Header(_) => {}
        }
        let id = self.partitions[slot as usize].id;
        let job = Job { slot, id, kind, reply, waits_for: None, layout: 0 };
        let key = u32::try_from(self.reading.jobs.insert(job)).expect("bounded by connections");
        self.reading.queued.push_back(key);
        self.run_queued();
        ReadOutcome::Pending
    }

    fn run_queued(&mut self) {
        while self.reading.at_disk < READS_MAX
            && let Some(key) = self.reading.queued.pop_front()
        {
            if let Some(answer) = self.run(key) {
                let job = self.reading.jobs.remove(key as usize);
                answer.iter().for_each(|done| self.usage.count(job.slot, done.bytes()));
                self.events.push(StoreEvent::Read(job.reply, job.id, answer));
            }
        }
    }

    /// Runs a job until it is done or waits for the disk.
    fn run(&mut self, key: u32) -> Option<ReadAnswer> {
        let job = &mut self.reading.jobs[key as usize];
        // The partition may have been removed, and its slot reused.
        if self.slots.get(&job.id) != Some(&job.slot) {
            return Some(Err(ReadFailure::Gone));
        }
        let log = &self.partitions[job.slot as usize].log;
        let load = match job.kind.step(log) {
            Ok(ReadStep::Done(done)) => return Some(Ok(done)),
            Err(error) => return Some(Err(ReadFailure::Segment(error))),
            Ok(ReadStep::Load(load)) => load,
        };
        let Some(op) = log.load(load) else { return Some(Err(ReadFailure::Gone)) };
        (job.waits_for, job.layout) = (Some(load), log.layout());
        self.reading.at_disk += 1;
        DiskQueue::new(Owner::Read(key).encode(), &mut self.requests).push(0, op);
        None
    }

    pub(super) fn read_completed(&mut self, key: u32, result: DiskResult) {
        self.reading.at_disk -= 1;
        let (slot, id) = (self.reading.jobs[key as usize].slot, self.reading.jobs[key as usize].id);
        if self.slot(id) != Some(slot) {
            // The partition is gone, and its slot may have been reused.
            let job = self.reading.jobs.remove(key as usize);
            self.events.push(StoreEvent::Read(job.reply, job.id, Err(ReadFailure::Gone)));
            return self.run_queued();
        }
        let job = &mut self.reading.jobs[key as usize];
        let load = job.waits_for.take().expect("a load was under way");
        let slot = job.slot;
        if job.layout != self.partitions[slot as usize].log.layout() {
            // Segment files were replaced or removed during the load, so its result may be stale.
            // Discard the result and run the job again.
            self.reading.queued.push_front(key);
            return self.run_queued();
        }
        let failed = match (load, result) {
            (Load::Bytes { segment_base_offset, position, len }, Ok(DiskDone::Read(bytes))) => {
                let is_short = bytes.len() < len;
                job.kind.loaded(load, bytes);
                // A short read means that another process truncated the file. Report damage,
                // because a retry would return no more bytes.
                is_short.then_some(ReadError::Corrupt(Place { segment_base_offset, position }))
            }
            (Load::Bytes { .. }, Err(error)) => Some(ReadError::Disk(error)),
            (load, result) => match self.partitions.get_mut(slot as usize) {
                Some(partition) => {
                    let failed = partition.log.loaded(load, result).err();
                    self.remember(slot, load);
                    failed
                }
                None => None,
            },
        };
        if let Some(error) = failed {
            let job = self.reading.jobs.remove(key as usize);
            let failure = ReadFailure::Segment(error);
            self.events.push(StoreEvent::Read(job.reply, job.id, Err(failure)));
        } else if matches!(
            self.reading.jobs[key as usize].kind,
            LogQuery::Search(_) | LogQuery::Header(_)
        ) {
            // A search may read a whole segment, so let other reads go first.
            self.reading.queued.push_back(key);
        } else {
            self.reading.queued.push_front(key);
        }
        self.run_queued();
    }

    /// Tracks the segments with loaded files or indexes, and unloads the oldest above the limit.
    pub(super) fn remember(&mut self, slot: u32, load: Load) {
        let (Load::Offsets(base) | Load::Times(base) | Load::Aborted(base) | Load::File(base)) =
            load
        else {
            return;
        };
        if !self.reading.segments.contains(&(slot, base)) {
            self.reading.segments.push_back((slot, base));
        }
        if self.reading.segments.len() > SEGMENTS_MAX
            && let Some((slot, base)) = self.reading.segments.pop_front()
            && let Some(partition) = self.partitions.get_mut(slot as usize)
        {
            partition.log.unload(base);
        }
    }

    /// Closes the files and drops the indexes that reads of a partition have loaded.
    pub(super) fn unload_segments(&mut self, slot: u32) {
        let log = &mut self.partitions[slot as usize].log;
        let loaded = self.reading.segments.iter().filter(|segment| segment.0 == slot);
        loaded.for_each(|(_, base)| log.unload(*base));
        self.forget_reads_of(slot);
    }

    /// Stops tracking the loaded segments of the partition in `slot`.
    pub(super) fn forget_reads_of(&mut self, slot: u32) {
        self.reading.segments.retain(|segment| segment.0 != slot);
    }
}
