//! Emits committed records to the node that runs this quorum, and bounds the log's size with
//! snapshots.

use core::time::Duration;

use super::batches::{SnapshotContent, collect_values, inspect};
use super::log::{LogPoint, MetadataLog};
use super::{Quorum, QuorumEvent, QuorumPhase, REPORT_INTERVAL};
use crate::io::DiskError;
use crate::planted::{Bug, planted};
use crate::record::Batch;
use crate::types::{Instant, Now, Offset};

/// Committed batches are merged into one event up to this size, because each event makes the node
/// build a new metadata image.
const EVENT_BYTES: usize = 1 << 20;
const MARK_INTERVAL: Duration = Duration::from_millis(250);
const SNAPSHOT_REMINDER: Duration = Duration::from_secs(1);
/// A new snapshot is requested once the log exceeds both this size and twice the last snapshot's
/// size. Startup time then depends on the size of the metadata, not on its history.
const REPLAY_BYTES: usize = 512 << 10;

#[derive(Debug)]
pub(super) struct SnapshotFile {
    pub(super) id: LogPoint,
    pub(super) bytes: Vec<u8>,
}

#[derive(Debug, Default)]
pub(super) struct CommitProgress {
    pub(super) high_watermark: Option<i64>,
    /// End offset of the records already emitted in events, or waiting in `loaded` to be emitted.
    pub(super) delivered: i64,
    /// The records of the snapshot at the log's start, held back until that snapshot is durable.
    loaded: Option<Vec<Vec<u8>>>,
    /// The committed offset last recorded in the file `metadata-committed-offset`.
    pub(super) marked: i64,
    mark_at: Instant,
    /// The latest snapshot. Excludes the snapshot at offset 0, which is never replicated.
    pub(super) snapshot: Option<SnapshotFile>,
    writing: Option<SnapshotFile>,
    bytes_since_snapshot: u64,
    snapshot_at: Option<Instant>,
    remind_at: Instant,
}

impl CommitProgress {
    /// The highest offset of this node's log that is known to be committed.
    pub(super) fn known(&self) -> i64 {
        self.high_watermark.unwrap_or(0).max(self.delivered).max(self.marked)
    }

    pub(super) fn raise(&mut self, high_watermark: i64) {
        self.high_watermark = self.high_watermark.max(Some(high_watermark));
    }

    fn snapshot_end(&self) -> i64 {
        self.snapshot.as_ref().map_or(0, |snapshot| snapshot.id.end)
    }
}

impl Quorum {
    /// Appends a batch if it is intact and continues the log.
    pub(super) fn append_batch(&mut self, batch: &Batch<'_>) -> bool {
        let point = LogPoint::after(batch);
        let fits = self.log.is_continued_by(batch) && point.epoch <= self.election.epoch;
        let Some(controls) = inspect(batch).filter(|_| fits) else { return false };
        let position = self.storage.append(batch.bytes(), point.end);
        self.log.push(batch, position, controls.voters);
        self.changed();
        true
    }

    pub(super) fn deliver(&mut self) {
        if self.storage.synced() < self.commits.delivered {
            return;
        }
        if let Some(records) = self.commits.loaded.take() {
            let LogPoint { epoch, end } = self.log.start();
            self.events.push_back(QuorumEvent::Snapshot { end: Offset::new(end), epoch, records });
        }
        let limit = self.commits.high_watermark.unwrap_or(0).min(self.storage.synced());
        let mut batches = (self.log.since(self.commits.delivered))
            .take_while(|logged| logged.point.end <= limit)
            .map(|logged| logged.batch())
            .peekable();
        let is_data = |batch: &Batch<'_>| !batch.header().attributes.is_control();
        let (mut records, mut bytes) = (Vec::new(), 0);
        while let Some(batch) = batches.next() {
            collect_values(&batch, &mut records);
            bytes += batch.bytes().len();
            if bytes < EVENT_BYTES && is_data(&batch) && batches.peek().is_some_and(is_data) {
                continue;
            }
            let LogPoint { epoch, end } = LogPoint::after(&batch);
            self.commits.delivered = end;
            self.commits.bytes_since_snapshot += core::mem::take(&mut bytes) as u64;
            let records = core::mem::take(&mut records);
            self.events.push_back(QuorumEvent::Committed { end: Offset::new(end), epoch, records });
        }
        drop(batches);
        // Record a voter change's commit at once. Otherwise startup could discard a damaged change
        // as a torn write, and bring back the old voter set.
        let unmarked = self.commits.marked + 1..=self.commits.delivered;
        let has_voters = self.log.voter_sets().iter().any(|(end, _)| unmarked.contains(end));
        if has_voters || !unmarked.is_empty() && self.is_due(self.commits.mark_at) {
            self.mark_committed();
        }
        self.ask_for_snapshot();
    }

    pub(super) fn mark_committed(&mut self) {
        if self.commits.marked < self.commits.delivered {
            self.commits.marked = self.commits.delivered;
            self.commits.mark_at = self.now.instant.after(MARK_INTERVAL);
            self.storage.mark_committed(self.commits.marked);
        }
    }

    fn ask_for_snapshot(&mut self) {
        if self.commits.writing.is_some() || self.commits.delivered <= self.commits.snapshot_end() {
            return;
        }
        let size = self.commits.snapshot.as_ref().map_or(0, |snapshot| snapshot.bytes.len());
        let bytes_max = self.settings.snapshot_bytes.min(REPLAY_BYTES.max(2 * size) as u64);
        let is_wanted = self.commits.bytes_since_snapshot >= bytes_max
            || self.commits.snapshot_at.is_some_and(|at| self.is_due(at));
        if is_wanted && self.is_due(self.commits.remind_at) {
            self.commits.remind_at = self.after(SNAPSHOT_REMINDER);
            self.events.push_back(QuorumEvent::WantsSnapshot);
        }
    }

    pub(super) fn schedule_snapshot(&mut self) {
        let interval = self.settings.snapshot_interval;
        self.commits.snapshot_at = (!interval.is_zero()).then(|| self.now.instant.after(interval));
        self.commits.remind_at = self.now.instant;
        let since = self.log.since(self.commits.snapshot_end());
        let since = since.take_while(|logged| logged.point.end <= self.commits.delivered);
        self.commits.bytes_since_snapshot = since.map(|logged| logged.bytes.len() as u64).sum();
    }

    /// Writes `records` as the snapshot of the metadata at `end`, which must be the end offset of
    /// an emitted event. The epoch is taken from the log.
    ///
    /// # Panics
    ///
    /// If `end` is not the end of a committed batch.
    pub fn write_snapshot(&mut self, now: Now, end: Offset, _epoch: i32, records: Vec<Vec<u8>>) {
        self.begin_input(now);
        let end = end.get();
        let is_running = matches!(self.phase, QuorumPhase::Running);
        if !is_running || self.commits.writing.is_some() || end <= self.commits.snapshot_end() {
            return;
        }
        let last = self.log.since(end - 1).next();
        let last = last.filter(|last| last.point.end == end && end <= self.commits.delivered);
        let last = last.expect("a snapshot ends with a committed batch");
        let voters_end = if planted(Bug::QuorumSnapshotsLatestVoters) { i64::MAX } else { end };
        let content = SnapshotContent { voters: self.log.voters_at(voters_end).cloned(), records };
        let bytes = content.encode(last.point.epoch, last.batch().header().max_timestamp);
        self.storage.write_snapshot(last.point, bytes.clone());
        self.commits.writing = Some(SnapshotFile { id: last.point, bytes });
    }

    /// Trims the log after a snapshot is written. The log since the previous snapshot is kept, for
    /// slightly lagging followers and in case startup finds the latest snapshot damaged.
    pub(super) fn snapshot_written(&mut self) {
        let written = self.commits.writing.take().expect("a snapshot was being written");
        if written.id.end <= self.commits.snapshot_end() {
            return;
        }
        if let Some(previous) = self.commits.snapshot.replace(written) {
            self.log.start_at(previous.id);
        }
        self.storage.clean(self.log.start().end, self.log.end());
        self.schedule_snapshot();
    }

    pub(super) fn snapshot_failed(&mut self, error: DiskError) {
        self.commits.writing = None;
        self.commits.remind_at = self.after(REPORT_INTERVAL);
        let directory = &self.storage.directory;
        self.warn(format!("could not write a metadata snapshot in {directory}: {error}"));
    }

    /// Replaces the whole log with a snapshot.
    pub(super) fn install_snapshot(&mut self, file: SnapshotFile, content: SnapshotContent) {
        self.storage.install_snapshot(file.id, file.bytes.clone());
        self.log = MetadataLog::new(file.id, content.voters);
        self.start_from_snapshot(file.bytes, content.records);
        self.schedule_snapshot();
    }

    /// Adopts the snapshot at the start of the log.
    pub(super) fn start_from_snapshot(&mut self, bytes: Vec<u8>, records: Vec<Vec<u8>>) {
        let id = self.log.start();
        if id.end > 0 {
            self.commits.snapshot = Some(SnapshotFile { id, bytes });
            (self.commits.delivered, self.commits.loaded) = (id.end, Some(records));
        } else if !records.is_empty() {
            self.founding.bootstrap_records = records;
        }
    }
}
