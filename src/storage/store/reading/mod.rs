//! Reads and searches that need the disk, and the files and indexes that they keep loaded for later
//! reads.

mod first_record;

use std::collections::VecDeque;

use slab::Slab;

use super::output::Outputs;
use super::table::PartitionTable;
use super::{Owner, Reply, StoreEvent};
use crate::io::{DiskDone, DiskResult, MemoryRange};
use crate::log::{
    AbortedTransaction, BatchRuns, FoundBatch, Load, Log, Part, Parts, Place, Read, ReadError,
    ReadStep, RunSearch, SegmentRange, TimestampSearch,
};
use crate::record::BatchHeader;
use crate::types::{Offset, TopicPartition};

pub(super) use self::first_record::FirstRecordSearch;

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
    Range(SegmentRange),
}

impl LogQuery {
    /// The bytes that count as the partition's load. A fetch has already counted those of a recall.
    #[inline]
    pub(super) fn served_bytes(&self, done: &ReadDone) -> u64 {
        if matches!(self, Self::Range(_)) { 0 } else { done.bytes() }
    }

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
            Self::Range(range) => match range.step(log)? {
                ReadStep::Done(parts) => ReadStep::Done(ReadDone::Parts(parts)),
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
            Self::Range(_) => unreachable!("a range loads only its file"),
        }
    }
}

#[derive(Debug)]
struct Job {
    slot: u32,
    /// The index of the log directory in whose queue the job is.
    directory: usize,
    id: TopicPartition,
    kind: LogQuery,
    reply: Reply,
    waits_for: Option<Load>,
    /// The log's layout version when the load was requested.
    layout: u64,
}

#[derive(Debug, Default)]
struct DirectoryReads {
    queued: VecDeque<u32>,
    at_disk: usize,
}

#[derive(Debug, Default)]
pub(super) struct Reading {
    jobs: Slab<Job>,
    /// One queue for each log directory, so that a hung disk delays only its own reads.
    queues: Vec<DirectoryReads>,
    segments: VecDeque<(u32, Offset)>,
}

impl Reading {
    /// Whether a read or a search of the partition in `slot` is pending.
    pub(super) fn has(&self, slot: u32) -> bool {
        self.jobs.iter().any(|(_, job)| job.slot == slot)
    }

    /// Takes a query that needs the disk. [`StoreEvent::Read`] follows.
    pub(super) fn enqueue(
        &mut self,
        slot: u32,
        kind: LogQuery,
        reply: Reply,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let (id, directory) = (table[slot].id, table[slot].log.log_directory().index);
        self.queues.resize_with(self.queues.len().max(directory + 1), DirectoryReads::default);
        let job = Job { slot, directory, id, kind, reply, waits_for: None, layout: 0 };
        let key = u32::try_from(self.jobs.insert(job)).expect("bounded by connections");
        self.queues[directory].queued.push_back(key);
        self.run_queued(directory, table, out);
    }

    fn run_queued(&mut self, directory: usize, table: &mut PartitionTable, out: &mut Outputs) {
        while self.queues[directory].at_disk < READS_MAX
            && let Some(key) = self.queues[directory].queued.pop_front()
        {
            if let Some(answer) = self.run(key, table, out) {
                let job = self.jobs.remove(key as usize);
                answer
                    .iter()
                    .for_each(|done| table.count_usage(job.slot, job.kind.served_bytes(done)));
                out.events().push(StoreEvent::Read(job.reply, job.id, answer));
            }
        }
    }

    /// Runs a job until it is done or waits for the disk.
    fn run(&mut self, key: u32, table: &PartitionTable, out: &mut Outputs) -> Option<ReadAnswer> {
        let job = &mut self.jobs[key as usize];
        // The partition may have been removed, and its slot reused.
        if table.slot(job.id) != Some(job.slot) {
            return Some(Err(ReadFailure::Gone));
        }
        let log = &table[job.slot].log;
        let load = match job.kind.step(log) {
            Ok(ReadStep::Done(done)) => return Some(Ok(done)),
            Err(error) => return Some(Err(ReadFailure::Segment(error))),
            Ok(ReadStep::Load(load)) => load,
        };
        let Some(op) = log.load(load) else { return Some(Err(ReadFailure::Gone)) };
        (job.waits_for, job.layout) = (Some(load), log.layout());
        self.queues[job.directory].at_disk += 1;
        out.queue(Owner::Read(key)).push(0, op);
        None
    }

    pub(super) fn completed(
        &mut self,
        key: u32,
        result: DiskResult,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let directory = self.jobs[key as usize].directory;
        self.queues[directory].at_disk -= 1;
        let (slot, id) = (self.jobs[key as usize].slot, self.jobs[key as usize].id);
        if table.slot(id) != Some(slot) {
            // The partition is gone, and its slot may have been reused.
            let job = self.jobs.remove(key as usize);
            out.events().push(StoreEvent::Read(job.reply, job.id, Err(ReadFailure::Gone)));
            return self.run_queued(directory, table, out);
        }
        let job = &mut self.jobs[key as usize];
        let load = job.waits_for.take().expect("a load was under way");
        if job.layout != table[slot].log.layout() {
            // Segment files were replaced or removed during the load, so its result may be stale.
            // Discard the result and run the job again.
            self.queues[directory].queued.push_front(key);
            return self.run_queued(directory, table, out);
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
            (load, result) => {
                let failed = table[slot].log.loaded(load, result).err();
                self.remember(slot, load, table);
                failed
            }
        };
        if let Some(error) = failed {
            let job = self.jobs.remove(key as usize);
            let failure = ReadFailure::Segment(error);
            out.events().push(StoreEvent::Read(job.reply, job.id, Err(failure)));
        } else if matches!(self.jobs[key as usize].kind, LogQuery::Search(_) | LogQuery::Header(_))
        {
            // A search may read a whole segment, so let other reads go first.
            self.queues[directory].queued.push_back(key);
        } else {
            self.queues[directory].queued.push_front(key);
        }
        self.run_queued(directory, table, out);
    }

    /// Tracks the segments with loaded files or indexes, and unloads the oldest above the limit.
    pub(super) fn remember(&mut self, slot: u32, load: Load, table: &mut PartitionTable) {
        let (Load::Offsets(base) | Load::Times(base) | Load::Aborted(base) | Load::File(base)) =
            load
        else {
            return;
        };
        if !self.segments.contains(&(slot, base)) {
            self.segments.push_back((slot, base));
        }
        if self.segments.len() > SEGMENTS_MAX
            && let Some((slot, base)) = self.segments.pop_front()
            && let Some(partition) = table.get_mut(slot)
        {
            partition.log.unload(base);
        }
    }

    /// Closes the files and drops the indexes that reads of a partition have loaded.
    pub(super) fn unload_segments(&mut self, slot: u32, table: &mut PartitionTable) {
        let log = &mut table[slot].log;
        let loaded = self.segments.iter().filter(|segment| segment.0 == slot);
        loaded.for_each(|(_, base)| log.unload(*base));
        self.forget_reads_of(slot);
    }

    /// Stops tracking the loaded segments of the partition in `slot`.
    pub(super) fn forget_reads_of(&mut self, slot: u32) {
        self.segments.retain(|segment| segment.0 != slot);
    }
}
