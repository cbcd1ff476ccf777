//! Writes `__cluster_metadata-0`. Only one disk request is in flight at a time, so changes become
//! durable in order. Queued appends share one write and sync.

use core::time::Duration;
use std::collections::VecDeque;

use super::layout::{self, segment_name, snapshot_name};
use super::log::LogPoint;
use crate::io::{DiskDone, DiskError, DiskOp, DiskResult, FileHandle, FileName};
use crate::io::{MemoryRange, OpenMode};
use crate::planted::{Bug, planted};
use crate::types::Instant;

const RETRY_AFTER: Duration = Duration::from_millis(100);
/// When the disk is full, the reserve file is shrunk in this many steps rather than at once,
/// because other writers compete for the freed space.
const RESERVE_PARTS: u64 = 8;

#[derive(Debug)]
enum StorageStep {
    CreateDirectory,
    SyncRoot,
    SyncDirectory,
    WriteFile(String, Vec<u8>),
    Rename(String, String),
    Remove(String),
    OpenSegment(i64),
    WriteSegment(u64, Vec<u8>),
    CutSegment(u64),
    SyncSegment,
    MarkCommitted(i64),
    OpenMark,
    SyncMark,
    OpenReserve,
    FillReserve,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum JobPurpose {
    Election,
    /// Makes the log durable up to the given offset.
    Log(i64),
    /// Any other job that must succeed. Like `Election` and `Log` jobs, it is retried.
    Required,
    /// Writes a snapshot that this node has made. Abandoned on an error.
    Snapshot,
    Optional,
}

impl JobPurpose {
    fn is_required(self) -> bool {
        !matches!(self, Self::Snapshot | Self::Optional)
    }
}

#[derive(Debug)]
struct StorageJob {
    purpose: JobPurpose,
    steps: Vec<StorageStep>,
}

#[derive(Debug)]
pub(super) enum StorageOutcome {
    SnapshotWritten,
    SnapshotFailed(DiskError),
    MarkFailed(DiskError),
    /// The disk request failed and will be retried.
    Delayed(DiskError),
    /// The disk is full and the reserve is used up. The request will be retried.
    OutOfSpace,
    Broken(DiskError),
}

#[derive(Debug)]
pub(super) struct QuorumStorage {
    root: FileName,
    pub(super) directory: FileName,
    /// The base offsets that the segments will have once all jobs are done.
    segments: Vec<i64>,
    /// The length of the last segment in bytes.
    segment_len: u64,
    snapshots: Vec<LogPoint>,
    synced: i64,
    queue: VecDeque<StorageJob>,
    /// The job in progress, and the index of its next step.
    current: Option<(StorageJob, usize)>,
    begun_at: Instant,
    /// When the request in flight was made.
    in_flight_since: Option<Instant>,
    retry_at: Option<Instant>,
    segment: Option<FileHandle>,
    mark: Option<FileHandle>,
    reserve: Option<FileHandle>,
    reserve_bytes: u64,
    reserve_parts_left: u64,
    /// Set while the reserve file is being shrunk to free disk space, so that the failed step can
    /// be retried.
    is_making_room: bool,
}

fn replace_file(name: String, bytes: Vec<u8>) -> Vec<StorageStep> {
    let partial = format!("{name}{}", layout::PARTIAL_SUFFIX);
    let write = StorageStep::WriteFile(partial.clone(), bytes);
    vec![write, StorageStep::Rename(partial, name), StorageStep::SyncDirectory]
}

impl QuorumStorage {
    pub(super) fn new(root: FileName, reserve_bytes: u64) -> Self {
        Self {
            directory: root.join(layout::METADATA_DIRECTORY),
            root,
            segments: Vec::new(),
            segment_len: 0,
            snapshots: Vec::new(),
            synced: 0,
            queue: VecDeque::new(),
            current: None,
            begun_at: Instant::default(),
            in_flight_since: None,
            retry_at: None,
            segment: None,
            mark: None,
            reserve: None,
            reserve_bytes,
            reserve_parts_left: 0,
            is_making_room: false,
        }
    }

    /// The offset up to which the log in memory is durable.
    pub(super) fn synced(&self) -> i64 {
        self.synced
    }

    fn purposes(&self) -> impl Iterator<Item = JobPurpose> {
        self.current.iter().map(|(job, _)| job).chain(&self.queue).map(|job| job.purpose)
    }

    pub(super) fn is_storing_election(&self) -> bool {
        self.purposes().any(|purpose| purpose == JobPurpose::Election)
    }

    /// Whether the log and the election state in memory are fully durable.
    pub(super) fn is_settled(&self) -> bool {
        !self.purposes().any(JobPurpose::is_required)
    }

    pub(super) fn is_in_flight(&self) -> bool {
        self.in_flight_since.is_some()
    }

    pub(super) fn in_flight_since(&self) -> Option<Instant> {
        self.in_flight_since
    }

    pub(super) fn busy_since(&self) -> Option<Instant> {
        self.current.as_ref().map(|_| self.begun_at)
    }

    /// When a failed disk request will be retried, if there is one.
    pub(super) fn retry_at(&self) -> Option<Instant> {
        self.retry_at
    }

    fn push(&mut self, purpose: JobPurpose, steps: Vec<StorageStep>) {
        self.queue.push_back(StorageJob { purpose, steps });
    }

    /// Queues the first jobs after startup. These jobs sync the directories, because the previous
    /// process may have been killed before it synced them.
    pub(super) fn open(&mut self, segments: Vec<i64>, snapshots: Vec<LogPoint>) {
        use StorageStep::{CreateDirectory, FillReserve, OpenReserve, SyncDirectory, SyncRoot};
        (self.segments, self.snapshots) = (segments, snapshots);
        self.push(JobPurpose::Required, vec![CreateDirectory, SyncRoot, SyncDirectory]);
        self.push(JobPurpose::Optional, vec![OpenReserve, FillReserve]);
    }

    pub(super) fn store_election(&mut self, state: Vec<u8>) {
        let steps = replace_file(layout::ELECTION_FILE.to_owned(), state);
        match self.queue.iter_mut().find(|job| job.purpose == JobPurpose::Election) {
            Some(job) => job.steps = steps,
            None => self.push(JobPurpose::Election, steps),
        }
    }

    /// Durably creates or removes an empty marker file.
    pub(super) fn set_flag(&mut self, name: &str, is_set: bool) {
        let name = name.to_owned();
        let step = if is_set {
            StorageStep::WriteFile(name, Vec::new())
        } else {
            StorageStep::Remove(name)
        };
        self.push(JobPurpose::Required, vec![step, StorageStep::SyncDirectory]);
    }

    pub(super) fn remove(&mut self, name: String) {
        self.push(JobPurpose::Optional, vec![StorageStep::Remove(name)]);
    }

    pub(super) fn keep_damaged(&mut self, name: &str, bytes: Vec<u8>) {
        let copy = StorageStep::WriteFile(format!("{name}{}", layout::DAMAGED_SUFFIX), bytes);
        self.push(JobPurpose::Optional, vec![copy]);
    }

    pub(super) fn mark_committed(&mut self, offset: i64) {
        use StorageStep::{MarkCommitted, OpenMark, SyncMark, SyncRoot};
        let steps = match self.mark {
            Some(_) => vec![MarkCommitted(offset), SyncMark],
            None => vec![MarkCommitted(offset), SyncRoot, OpenMark, SyncMark],
        };
        self.push(JobPurpose::Optional, steps);
    }

    /// Appends a batch that ends at `end`, and returns its position.
    pub(super) fn append(&mut self, batch: &[u8], end: i64) -> u64 {
        let position = self.segment_len;
        self.segment_len += batch.len() as u64;
        if let Some(job) = self.queue.back_mut()
            && let Some(StorageStep::WriteSegment(_, bytes)) = job.steps.first_mut()
        {
            bytes.extend_from_slice(batch);
            job.purpose = JobPurpose::Log(end);
        } else {
            let write = StorageStep::WriteSegment(position, batch.to_vec());
            self.push(JobPurpose::Log(end), vec![write, StorageStep::SyncSegment]);
        }
        position
    }

    /// Returns the steps that remove the segments starting after `offset`. They go from last to
    /// first, with a sync after each, so that a power cut leaves no gap in the log.
    fn remove_segments_after(&mut self, offset: i64) -> Vec<StorageStep> {
        let mut steps = Vec::new();
        while let Some(base) = self.segments.pop_if(|base| *base > offset) {
            steps.extend([StorageStep::Remove(segment_name(base)), StorageStep::SyncDirectory]);
        }
        steps
    }

    /// Truncates the log to offset `end`, which is at byte `position` of its segment.
    pub(super) fn truncate(&mut self, end: i64, position: u64) {
        let mut steps = self.remove_segments_after(end);
        let base = *self.segments.last().expect("a segment holds the end of the log");
        steps.extend([StorageStep::OpenSegment(base), StorageStep::CutSegment(position)]);
        if self.segment.is_some() || !planted(Bug::QuorumSkipsSyncAtStart) {
            steps.push(StorageStep::SyncSegment);
        }
        (self.segment_len, self.synced) = (position, self.synced.min(end));
        self.push(JobPurpose::Log(end), steps);
    }

    /// Replaces all segments with an empty one at the end of the latest snapshot.
    pub(super) fn restart_at(&mut self, end: i64) {
        let mut steps = self.remove_segments_after(-1);
        steps.extend(self.begin_segment(end));
        self.synced = 0;
        self.push(JobPurpose::Log(end), steps);
        self.remove_before(end);
    }

    fn begin_segment(&mut self, base: i64) -> Vec<StorageStep> {
        self.segments.push(base);
        self.segment_len = 0;
        vec![StorageStep::OpenSegment(base), StorageStep::SyncDirectory]
    }

    /// Stores a snapshot that replaces the whole log.
    pub(super) fn install_snapshot(&mut self, id: LogPoint, bytes: Vec<u8>) {
        self.snapshots.push(id);
        self.push(JobPurpose::Required, replace_file(snapshot_name(id), bytes));
        self.restart_at(id.end);
    }

    pub(super) fn write_snapshot(&mut self, id: LogPoint, bytes: Vec<u8>) {
        self.snapshots.push(id);
        self.push(JobPurpose::Snapshot, replace_file(snapshot_name(id), bytes));
    }

    /// Starts a new segment at `end`, and removes the files that only cover offsets before `start`.
    pub(super) fn clean(&mut self, start: i64, end: i64) {
        self.remove_before(start);
        if self.segment_len > 0 {
            let steps = self.begin_segment(end);
            self.push(JobPurpose::Required, steps);
        }
        if self.reserve_parts_left < RESERVE_PARTS {
            let steps = vec![StorageStep::OpenReserve, StorageStep::FillReserve];
            self.push(JobPurpose::Optional, steps);
        }
    }

    fn remove_before(&mut self, start: i64) {
        let count = self.segments.partition_point(|base| *base <= start).saturating_sub(1);
        let mut names: Vec<_> = self.segments.drain(..count).map(segment_name).collect();
        names.extend(self.snapshots.extract_if(.., |id| id.end < start).map(snapshot_name));
        names.into_iter().for_each(|name| self.remove(name));
    }

    pub(super) fn next_request(&mut self, now: Instant) -> Option<DiskOp> {
        if self.is_in_flight() || self.retry_at.is_some_and(|at| now < at) {
            return None;
        }
        if self.current.is_none() {
            self.current = Some((self.queue.pop_front()?, 0));
            self.begun_at = now;
        }
        (self.in_flight_since, self.retry_at) = (Some(now), None);
        self.current.as_ref().map(|(job, step)| self.request_for(&job.steps[*step]))
    }

    fn request_for(&self, step: &StorageStep) -> DiskOp {
        let path = |name: &str| self.directory.join(name);
        let open =
            |name: &str| DiskOp::Open { path: path(name), mode: OpenMode::Buffered, create: true };
        let segment = || self.segment.clone().expect("an earlier step has opened the segment");
        let reserve = || self.reserve.clone().expect("an earlier step has opened the reserve");
        match step {
            _ if self.is_making_room => {
                DiskOp::SetLength { file: reserve(), len: self.reserve_left() }
            }
            StorageStep::CreateDirectory => {
                DiskOp::CreateDirectory { path: self.directory.clone() }
            }
            StorageStep::SyncRoot => DiskOp::SyncDirectory { path: self.root.clone() },
            StorageStep::SyncDirectory => DiskOp::SyncDirectory { path: self.directory.clone() },
            StorageStep::WriteFile(name, bytes) => {
                DiskOp::WriteFile { path: path(name), bytes: bytes.clone() }
            }
            StorageStep::Rename(from, to) => DiskOp::Rename { from: path(from), to: path(to) },
            StorageStep::Remove(name) => DiskOp::Remove { path: path(name) },
            StorageStep::OpenSegment(base) => open(&segment_name(*base)),
            StorageStep::WriteSegment(position, bytes) => {
                let bytes = MemoryRange::copy_of(bytes);
                DiskOp::Write { file: segment(), position: *position, bytes }
            }
            StorageStep::CutSegment(len) => DiskOp::SetLength { file: segment(), len: *len },
            StorageStep::SyncSegment => DiskOp::Sync { file: segment() },
            StorageStep::MarkCommitted(offset) => {
                let bytes = layout::encode_committed(*offset);
                DiskOp::WriteAt { path: self.root.join(layout::COMMITTED_FILE), position: 0, bytes }
            }
            StorageStep::OpenMark => {
                let path = self.root.join(layout::COMMITTED_FILE);
                DiskOp::Open { path, mode: OpenMode::Buffered, create: false }
            }
            StorageStep::SyncMark => {
                DiskOp::Sync { file: self.mark.clone().expect("an earlier step has opened it") }
            }
            StorageStep::OpenReserve => open(layout::RESERVE_FILE),
            StorageStep::FillReserve => {
                DiskOp::Allocate { file: reserve(), position: 0, len: self.reserve_bytes }
            }
        }
    }

    pub(super) fn answered(&mut self, now: Instant, result: DiskResult) -> Option<StorageOutcome> {
        self.in_flight_since = None;
        if core::mem::take(&mut self.is_making_room) {
            return None;
        }
        let (job, step) = self.current.take().expect("a request was in flight");
        match (&job.steps[step], result) {
            (StorageStep::OpenReserve, Ok(DiskDone::Opened { file, .. })) => {
                // Count the reserve as fully allocated already: even a failed allocation may take
                // space.
                (self.reserve, self.reserve_parts_left) = (Some(file), RESERVE_PARTS);
            }
            (StorageStep::OpenMark, Ok(DiskDone::Opened { file, .. })) => self.mark = Some(file),
            (_, Ok(DiskDone::Opened { file, .. })) => self.segment = Some(file),
            (_, Ok(_)) | (StorageStep::Remove(_), Err(DiskError::NotFound)) => {}
            (_, Err(error)) => return self.refused(now, job, step, error),
        }
        match job.purpose {
            _ if step + 1 < job.steps.len() => self.current = Some((job, step + 1)),
            JobPurpose::Log(end) => self.synced = end,
            JobPurpose::Snapshot => return Some(StorageOutcome::SnapshotWritten),
            _ => {}
        }
        None
    }

    /// Whether an optional job may take disk space from the reserve file. Only a snapshot may,
    /// because it lets older segments be deleted, and only if it needs less than half of the
    /// remaining reserve.
    fn may_borrow(&self, job: &StorageJob) -> bool {
        let fits = matches!(&job.steps[0], StorageStep::WriteFile(_, bytes) if (bytes.len() as u64) < self.reserve_left() / 2);
        fits && job.purpose == JobPurpose::Snapshot
    }

    fn reserve_left(&self) -> u64 {
        self.reserve_bytes / RESERVE_PARTS * self.reserve_parts_left
    }

    fn refused(
        &mut self,
        now: Instant,
        job: StorageJob,
        step: usize,
        error: DiskError,
    ) -> Option<StorageOutcome> {
        if matches!(job.steps[0], StorageStep::MarkCommitted(_)) {
            return Some(StorageOutcome::MarkFailed(error));
        }
        let borrows = error == DiskError::Full && self.may_borrow(&job);
        if !job.purpose.is_required() && !borrows {
            // Remove the partial file first: it may hold the space that the next job needs.
            if let StorageStep::WriteFile(name, _) = &job.steps[0] {
                let steps = vec![StorageStep::Remove(name.clone())];
                self.queue.push_front(StorageJob { purpose: JobPurpose::Optional, steps });
            }
            let is_snapshot = job.purpose == JobPurpose::Snapshot;
            return is_snapshot.then_some(StorageOutcome::SnapshotFailed(error));
        }
        // The kernel may drop dirty pages after a failed sync, so repeat the write too.
        let is_sync = matches!(job.steps[step], StorageStep::SyncSegment);
        self.current = Some((job, step - usize::from(is_sync)));
        match error {
            DiskError::Full if self.reserve_parts_left > 0 => {
                self.reserve_parts_left -= 1;
                self.is_making_room = true;
            }
            DiskError::Full => {
                self.retry_at = Some(now.after(RETRY_AFTER));
                return Some(StorageOutcome::OutOfSpace);
            }
            DiskError::TooManyOpenFiles => self.retry_at = Some(now.after(RETRY_AFTER)),
            _ => return Some(StorageOutcome::Broken(error)),
        }
        Some(StorageOutcome::Delayed(error))
    }
}
