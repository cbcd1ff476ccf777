//! Compaction of one log. It maps each key in the dirty part to its latest offset, rewrites the
//! segments without superseded records, merging them where they fit, and swaps in the new segments.
//!
//! The state machine makes one request at a time. Its driver runs the steps that decode batches off
//! the core. New segments use Kafka's suffixes: `.cleaned` while being written, `.swap` once
//! complete and durable. Startup removes `.cleaned` files and completes the swap of `.swap` files.
//! The old files are removed during the swap, so a crash never loses or duplicates a record.

mod filter;
mod latest_offsets;
mod segments;
mod step;
#[cfg(test)]
mod tests;
mod transactions;

use core::ops::RangeInclusive;
use core::time::Duration;
use std::collections::VecDeque;
use std::sync::Arc;

use self::filter::KeepRules;
use self::latest_offsets::LatestOffsets;
use self::segments::{Group, groups};
use self::step::Task;
use super::indexer::SegmentIndexer;
use super::segment::{
    FileKind, INDEX_BYTES_MAX, INDEXES, REPLACED_INDEXES, SealedSegment, cleaned_name, file_name,
    swap_name,
};
use super::writer::UNSYNCED_BYTES_MAX;
use super::{AbortedTransaction, LogSettings, ReadError, SegmentScan};
use crate::io::{
    DiskDone, DiskError, DiskOp, DiskResult, FileHandle, FileName, MemoryRange, OpenMode,
};
use crate::planted::{Bug, planted};
use crate::types::{Map, Offset, Position, ProducerId, Timestamp};

pub use self::step::{CompactionStep, CompactionWork};

/// The segments to compact and the settings for the pass.
#[derive(Clone, Debug)]
pub struct CompactionPlan {
    /// The partition's directory.
    pub directory: FileName,
    /// Base offset, end offset and size of each segment, from the log's first to the last that may
    /// be compacted.
    pub segments: Vec<(Offset, Offset, Position)>,
    /// The first offset that no earlier compaction has scanned.
    pub first_dirty_offset: Offset,
    /// Memory limit of the key map.
    pub map_bytes_max: usize,
    /// Index interval and size limits for the new segments.
    pub settings: LogSettings,
    /// Start time of the pass.
    pub now: Timestamp,
    /// `delete.retention.ms`.
    pub delete_retention: Duration,
    /// If set, tombstones and markers are kept regardless of age.
    pub has_lagging_replica: bool,
    /// The last offsets of the latest batches of each producer that may still write.
    pub last_of_producers: Map<ProducerId, RangeInclusive<Offset>>,
    /// Base offsets of all segments with a transaction index, including those after the compacted
    /// range.
    pub transaction_indexes: Vec<Offset>,
    /// Aborted transactions that are not yet in a transaction index file.
    pub recently_aborted: Vec<AbortedTransaction>,
}

impl CompactionPlan {
    fn end_offset(&self) -> Offset {
        self.segments.last().map_or(Offset::ZERO, |segment| segment.1)
    }

    /// Free disk space needed, in bytes: each merged segment is written before the segments that it
    /// replaces are removed.
    pub fn room_needed(&self) -> u64 {
        let sizes = || self.segments.iter().map(|segment| segment.2.get());
        let group = sizes().max().unwrap_or(0).max(self.settings.segment_bytes);
        group.min(sizes().sum())
    }
}

/// Why a log cannot be compacted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CompactionError {
    /// A segment cannot be read.
    Read(ReadError),
    /// The batch at this offset is damaged.
    Damaged(Offset),
    /// The device is full, or too many files are open. Nothing has changed, so a retry is safe.
    Later(DiskError),
    /// The disk failed while segments were written or put in place.
    Disk(DiskError),
}

impl From<ReadError> for CompactionError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Disk(error @ DiskError::TooManyOpenFiles) => Self::Later(error),
            error => Self::Read(error),
        }
    }
}

impl core::fmt::Display for CompactionError {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Read(error) => write!(f, "{error}"),
            Self::Damaged(offset) => write!(f, "the batch at offset {offset} cannot be read"),
            Self::Later(error) | Self::Disk(error) => write!(f, "{error}"),
        }
    }
}

/// The next action that a compaction needs from its driver.
#[derive(Debug)]
pub enum CompactionWant {
    /// Run this disk request and pass the result to [`Compaction::completed`].
    Disk(DiskOp),
    /// Run this step and pass the result to [`Compaction::computed`].
    Step(CompactionStep),
    /// Replace the segments with these base offsets by the new segment now, because the old files
    /// are removed next. Then call [`Compaction::ask`] again.
    Replace(Vec<Offset>, Box<SealedSegment>),
    /// The pass has finished and scanned all records before this offset.
    Done(Offset),
}

#[derive(Debug)]
enum Phase {
    /// Reading the transaction indexes.
    ReadAborted,
    /// Scanning the dirty segments to build the key map.
    See,
    /// Rewriting a group of segments.
    Keep(Keep),
    /// Swapping in the new segment that replaces a group of segments.
    Place(Placing),
}

#[derive(Debug)]
struct Keep {
    group: Group,
    /// Index in `group` of the segment being read.
    at: usize,
    file: Option<FileHandle>,
    opened: bool,
    output: Option<SegmentIndexer>,
    unwritten: Option<MemoryRange>,
    written: u64,
    synced: u64,
}

impl Keep {
    fn wants_sync(&self) -> bool {
        self.written - self.synced >= UNSYNCED_BYTES_MAX
    }
}

#[derive(Debug)]
struct Placing {
    group: Group,
    steps: VecDeque<DiskOp>,
    replacement: Option<SealedSegment>,
    replaced: bool,
}

/// A compaction in progress.
#[derive(Debug)]
pub struct Compaction {
    plan: CompactionPlan,
    rules: KeepRules,
    phase: Phase,
    scan: Option<SegmentScan>,
    /// Index in the plan of the dirty segment being scanned for keys.
    seeing: usize,
    /// Batches that have been read but not yet passed to a step.
    batches: Option<MemoryRange>,
    latest: Option<Box<LatestOffsets>>,
    /// Set once the key map has reached its memory limit.
    is_full: bool,
    groups: VecDeque<Group>,
    /// Bytes read and written so far.
    bytes: u64,
}

impl Compaction {
    pub fn new(plan: CompactionPlan) -> Self {
        let rules = KeepRules {
            now: plan.now,
            delete_retention: plan.delete_retention,
            has_lagging_replica: plan.has_lagging_replica,
            last_of_producers: Arc::new(plan.last_of_producers.clone()),
        };
        let first = plan.first_dirty_offset;
        let mut latest = LatestOffsets::new(first, plan.map_bytes_max);
        latest.transactions.add_aborted(&plan.recently_aborted, plan.end_offset());
        let seeing = plan.segments.iter().take_while(|segment| segment.1 <= first).count();
        Self {
            plan,
            rules,
            phase: Phase::ReadAborted,
            scan: None,
            seeing,
            batches: None,
            latest: Some(Box::new(latest)),
            is_full: false,
            groups: VecDeque::new(),
            bytes: 0,
        }
    }

    /// Bytes read and written so far.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    fn scan_of(&self, (base, _, size): (Offset, Offset, Position)) -> SegmentScan {
        let path = self.plan.directory.join(&file_name(base, FileKind::Log));
        SegmentScan::new(path, base, size)
    }

    /// Returns the next action. Call it only after the previous action has completed.
    pub fn ask(&mut self) -> CompactionWant {
        loop {
            let want = match self.phase {
                Phase::ReadAborted => self.ask_for_aborted(),
                Phase::See => self.ask_to_see(),
                Phase::Keep(_) => self.ask_to_keep(),
                Phase::Place(_) => self.ask_to_place(),
            };
            if let Some(want) = want {
                return want;
            }
        }
    }

    fn step(&mut self, task: Task, bytes: MemoryRange) -> CompactionWant {
        let latest = self.latest.take().expect("no other step is under way");
        CompactionWant::Step(CompactionStep { bytes, latest, task })
    }

    fn ask_for_aborted(&mut self) -> Option<CompactionWant> {
        let Some(base) = self.plan.transaction_indexes.last() else {
            self.phase = Phase::See;
            return None;
        };
        let path = self.plan.directory.join(&file_name(*base, FileKind::TransactionIndex));
        Some(CompactionWant::Disk(DiskOp::ReadFile { path, bytes_max: INDEX_BYTES_MAX }))
    }

    fn aborted_read(&mut self, result: DiskResult) -> Result<(), CompactionError> {
        let base = self.plan.transaction_indexes.pop().expect("it asked");
        let DiskDone::Bytes(bytes) = result.map_err(ReadError::Disk)? else {
            unreachable!("a whole file was asked for")
        };
        let entries =
            AbortedTransaction::parse_index(&bytes).ok_or(ReadError::CorruptAborted(base))?;
        let latest = self.latest.as_mut().expect("no step is running");
        latest.transactions.add_aborted(&entries, self.plan.end_offset());
        Ok(())
    }

    fn ask_to_see(&mut self) -> Option<CompactionWant> {
        if let Some(bytes) = self.batches.take() {
            return Some(self.step(Task::See, bytes));
        }
        let segment = self.plan.segments.get(self.seeing).copied();
        let Some(segment) = segment.filter(|_| !self.is_full) else {
            let end = self.latest.as_ref().expect("no step is under way").end();
            self.groups = groups(&self.plan.segments, end, &self.plan.settings);
            self.next_group();
            return None;
        };
        if self.scan.is_none() {
            self.scan = Some(self.scan_of(segment));
        }
        let op = self.scan.as_ref().and_then(SegmentScan::ask);
        if op.is_none() {
            self.scan = None;
            self.seeing += 1;
            // Count the whole segment as scanned, even if an earlier compaction has removed its
            // last offsets.
            self.latest.as_mut().expect("no step is under way").reach(segment.1);
        }
        op.map(CompactionWant::Disk)
    }

    fn next_group(&mut self) {
        self.scan = None;
        // An empty group signals that the pass is done.
        let group = self.groups.pop_front().unwrap_or_default();
        self.phase = Phase::Keep(Keep {
            group,
            at: 0,
            file: None,
            opened: false,
            output: Some(SegmentIndexer::default()),
            unwritten: None,
            written: 0,
            synced: 0,
        });
    }

    fn ask_to_keep(&mut self) -> Option<CompactionWant> {
        let rules = self.rules.clone();
        let Phase::Keep(keep) = &mut self.phase else { unreachable!("it keeps") };
        let Some((base, ..)) = keep.group.first().copied() else {
            let end = self.latest.as_ref().expect("no step is under way").end();
            return Some(CompactionWant::Done(end));
        };
        let Some(file) = keep.file.clone() else {
            let path = self.plan.directory.join(&cleaned_name(base, FileKind::Log));
            let open = DiskOp::Open { path, mode: OpenMode::Buffered, create: true };
            return Some(CompactionWant::Disk(open));
        };
        if !keep.opened {
            // Empty the `.cleaned` file, since an earlier attempt may have left data in it.
            return Some(CompactionWant::Disk(DiskOp::SetLength { file, len: 0 }));
        }
        if let Some(bytes) = keep.unwritten.clone() {
            let position = keep.written;
            return Some(CompactionWant::Disk(DiskOp::Write { file, position, bytes }));
        }
        if keep.wants_sync() {
            return Some(CompactionWant::Disk(DiskOp::Sync { file }));
        }
        if let Some(bytes) = self.batches.take() {
            let output = keep.output.take().expect("no step is under way");
            let task = Task::Keep { rules, base, settings: self.plan.settings, output };
            return Some(self.step(task, bytes));
        }
        let Some(segment) = keep.group.get(keep.at).copied() else {
            self.begin_placing();
            return None;
        };
        if self.scan.is_none() {
            let scan = self.scan_of(segment);
            self.scan = Some(scan);
        }
        let op = self.scan.as_ref().and_then(SegmentScan::ask);
        if op.is_none() {
            let Phase::Keep(keep) = &mut self.phase else { unreachable!("it keeps") };
            self.scan = None;
            keep.at += 1;
        }
        op.map(CompactionWant::Disk)
    }

    /// Queues the disk requests that make a fully written new segment durable and rename its files
    /// to `.swap`.
    fn begin_placing(&mut self) {
        let placeholder = Phase::See;
        let Phase::Keep(keep) = std::mem::replace(&mut self.phase, placeholder) else {
            unreachable!("it keeps")
        };
        let directory = &self.plan.directory;
        let (base, ..) = keep.group[0];
        let (_, end, _) = keep.group[keep.group.len() - 1];
        let output = keep.output.expect("no step is under way");
        let size = Position::new(keep.written);
        let (replacement, indexes) = output.finish(base, end, size);
        let mut steps = VecDeque::new();
        let file = keep.file.expect("written to");
        if !planted(Bug::SwapUnsynced) {
            steps.push_back(DiskOp::Sync { file });
        }
        for (kind, bytes) in INDEXES.into_iter().zip(indexes) {
            let path = directory.join(&cleaned_name(base, kind));
            steps.push_back(DiskOp::WriteFile { path, bytes });
        }
        // Open the new segment for readers before the rename, while a failure can still cancel the
        // compaction. Once the file is named `.swap`, startup would complete the swap.
        let path = directory.join(&cleaned_name(base, FileKind::Log));
        steps.push_back(DiskOp::Open { path, mode: OpenMode::ReadOnly, create: false });
        // Rename the `.log` file last: startup takes its `.swap` name as proof that the indexes are
        // complete too.
        for kind in [FileKind::OffsetIndex, FileKind::TimeIndex, FileKind::Log] {
            let from = directory.join(&cleaned_name(base, kind));
            steps.push_back(DiskOp::Rename { from, to: directory.join(&swap_name(base, kind)) });
        }
        steps.push_back(DiskOp::SyncDirectory { path: directory.clone() });
        let replacement = Some(replacement);
        self.phase =
            Phase::Place(Placing { group: keep.group, steps, replacement, replaced: false });
    }

    /// The disk requests that follow the log's switch to the new segment: remove the old files,
    /// then give the new files their final names.
    fn steps_after(directory: &FileName, group: &Group) -> VecDeque<DiskOp> {
        let (base, ..) = group[0];
        let mut steps = VecDeque::new();
        let mut remove = |name: String| {
            let path = directory.join(&name);
            steps.push_back(DiskOp::Remove { path });
        };
        // The first segment's old log file is not removed: the rename of the new one overwrites it.
        REPLACED_INDEXES.into_iter().for_each(|kind| remove(file_name(base, kind)));
        for (other, ..) in &group[1..] {
            FileKind::ALL.into_iter().for_each(|kind| remove(file_name(*other, kind)));
        }
        steps.push_back(DiskOp::SyncDirectory { path: directory.clone() });
        for kind in [FileKind::OffsetIndex, FileKind::TimeIndex, FileKind::Log] {
            let (from, to) = (swap_name(base, kind), file_name(base, kind));
            let (from, to) = (directory.join(&from), directory.join(&to));
            steps.push_back(DiskOp::Rename { from, to });
        }
        steps.push_back(DiskOp::SyncDirectory { path: directory.clone() });
        steps
    }

    fn ask_to_place(&mut self) -> Option<CompactionWant> {
        let Phase::Place(placing) = &mut self.phase else { unreachable!("it places") };
        if let Some(op) = placing.steps.pop_front() {
            return Some(CompactionWant::Disk(op));
        }
        if placing.replaced {
            self.next_group();
            return None;
        }
        placing.replaced = true;
        placing.steps = Self::steps_after(&self.plan.directory, &placing.group);
        let old = placing.group.iter().map(|segment| segment.0).collect();
        let new = placing.replacement.take().expect("replaced once");
        Some(CompactionWant::Replace(old, Box::new(new)))
    }

    /// Handles the result of a disk request.
    ///
    /// # Errors
    ///
    /// The compaction cannot continue. After [`CompactionError::Disk`] the state on disk is
    /// unknown.
    pub fn completed(&mut self, result: DiskResult) -> Result<(), CompactionError> {
        match &mut self.phase {
            Phase::ReadAborted => self.aborted_read(result),
            Phase::See => self.scanned(result),
            Phase::Keep(keep)
                if keep.file.is_none() || !keep.opened || keep.unwritten.is_some() =>
            {
                let done = result.map_err(failed)?;
                match done {
                    DiskDone::Opened { file, .. } => keep.file = Some(file),
                    _ if !keep.opened => keep.opened = true,
                    _ => {
                        let bytes = keep.unwritten.take().expect("written");
                        keep.written += bytes.len() as u64;
                        self.bytes += bytes.len() as u64;
                    }
                }
                Ok(())
            }
            Phase::Keep(keep) if keep.wants_sync() => {
                result.map_err(failed)?;
                keep.synced = keep.written;
                Ok(())
            }
            Phase::Keep(_) => self.scanned(result),
            Phase::Place(placing) => match result {
                Ok(DiskDone::Opened { file, .. }) => {
                    let replacement = placing.replacement.as_mut().expect("not in place yet");
                    replacement.file = Some(file);
                    Ok(())
                }
                Ok(_) => Ok(()),
                Err(DiskError::NotFound) if placing.replaced => Ok(()),
                // The sync of the `.swap` names, or a later request, has failed. The swap may
                // already be durable, so the compaction can no longer be cancelled.
                Err(error) if placing.replaced || placing.steps.is_empty() => {
                    Err(CompactionError::Disk(error))
                }
                Err(error) => Err(failed(error)),
            },
        }
    }

    fn scanned(&mut self, result: DiskResult) -> Result<(), CompactionError> {
        let scan = self.scan.as_mut().expect("it asked");
        self.batches = scan.completed(result)?;
        self.bytes += self.batches.as_ref().map_or(0, |bytes| bytes.len() as u64);
        Ok(())
    }

    /// Handles the result of a step.
    ///
    /// # Errors
    ///
    /// A batch is damaged.
    pub fn computed(&mut self, work: CompactionWork) -> Result<(), CompactionError> {
        let CompactionWork { latest, result } = work;
        self.latest = Some(latest);
        match result? {
            step::Brought::Seen { all } => self.is_full = !all,
            step::Brought::Kept { bytes, output } => {
                let Phase::Keep(keep) = &mut self.phase else { unreachable!("it keeps") };
                keep.output = Some(output);
                keep.unwritten = (!bytes.is_empty()).then_some(bytes);
            }
        }
        Ok(())
    }

    /// Whether the compaction can be abandoned now by removing its [`Compaction::leftovers`].
    pub fn can_be_given_up(&self) -> bool {
        !matches!(self.phase, Phase::Place(_))
    }

    /// The temporary files to remove if the compaction is abandoned.
    pub fn leftovers(&self) -> Vec<FileName> {
        let group = match &self.phase {
            Phase::ReadAborted | Phase::See => return Vec::new(),
            Phase::Keep(keep) => &keep.group,
            Phase::Place(placing) => &placing.group,
        };
        let Some((base, ..)) = group.first() else { return Vec::new() };
        let cleaned = [FileKind::OffsetIndex, FileKind::TimeIndex, FileKind::Log]
            .map(|kind| cleaned_name(*base, kind));
        let renamed = INDEXES.map(|kind| swap_name(*base, kind));
        cleaned.iter().chain(&renamed).map(|name| self.plan.directory.join(name)).collect()
    }
}

/// Classifies a disk error that occurred before the log was changed.
fn failed(error: DiskError) -> CompactionError {
    match error {
        DiskError::Full | DiskError::TooManyOpenFiles => CompactionError::Later(error),
        error => CompactionError::Disk(error),
    }
}
