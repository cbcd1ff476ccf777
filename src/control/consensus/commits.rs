//! Emits committed records to the node that runs this quorum, and bounds the log's size with
//! snapshots.

use core::time::Duration;
use std::collections::VecDeque;

use super::QuorumEvent;
use super::batches::{SnapshotContent, collect_values};
use super::clock::{QuorumClock, REPORT_INTERVAL};
use super::log::{LogPoint, MetadataLog};
use super::storage::QuorumStorage;
use crate::planted::{Bug, planted};
use crate::record::Batch;
use crate::types::{Instant, Offset};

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
    snapshot_bytes: u64,
    snapshot_interval: Duration,
}

impl CommitProgress {
    pub(super) fn new(snapshot_bytes: u64, snapshot_interval: Duration) -> Self {
        Self { snapshot_bytes, snapshot_interval, ..Self::default() }
    }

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

    pub(super) fn deliver(
        &mut self,
        log: &MetadataLog,
        storage: &mut QuorumStorage,
        clock: &mut QuorumClock,
        events: &mut VecDeque<QuorumEvent>,
    ) {
        if storage.synced() < self.delivered {
            return;
        }
        if let Some(records) = self.loaded.take() {
            let LogPoint { epoch, end } = log.start();
            events.push_back(QuorumEvent::Snapshot { end: Offset::new(end), epoch, records });
        }
        let limit = self.high_watermark.unwrap_or(0).min(storage.synced());
        let mut batches = (log.since(self.delivered))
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
            self.delivered = end;
            self.bytes_since_snapshot += core::mem::take(&mut bytes) as u64;
            let records = core::mem::take(&mut records);
            events.push_back(QuorumEvent::Committed { end: Offset::new(end), epoch, records });
        }
        // Record a voter change's commit at once. Otherwise startup could discard a damaged change
        // as a torn write, and bring back the old voter set.
        let unmarked = self.marked + 1..=self.delivered;
        let has_voters = log.voter_sets().iter().any(|(end, _)| unmarked.contains(end));
        if has_voters || !unmarked.is_empty() && clock.is_due(self.mark_at) {
            self.mark_committed(storage, clock.now());
        }
        self.ask_for_snapshot(clock, events);
    }

    pub(super) fn mark_committed(&mut self, storage: &mut QuorumStorage, now: Instant) {
        if self.marked < self.delivered {
            self.marked = self.delivered;
            self.mark_at = now.after(MARK_INTERVAL);
            storage.mark_committed(self.marked);
        }
    }

    fn ask_for_snapshot(&mut self, clock: &mut QuorumClock, events: &mut VecDeque<QuorumEvent>) {
        if self.writing.is_some() || self.delivered <= self.snapshot_end() {
            return;
        }
        let size = self.snapshot.as_ref().map_or(0, |snapshot| snapshot.bytes.len());
        let bytes_max = self.snapshot_bytes.min(REPLAY_BYTES.max(2 * size) as u64);
        let is_wanted = self.bytes_since_snapshot >= bytes_max
            || self.snapshot_at.is_some_and(|at| clock.is_due(at));
        if is_wanted && clock.is_due(self.remind_at) {
            self.remind_at = clock.after(SNAPSHOT_REMINDER);
            events.push_back(QuorumEvent::WantsSnapshot);
        }
    }

    pub(super) fn schedule_snapshot(&mut self, log: &MetadataLog, now: Instant) {
        let interval = self.snapshot_interval;
        self.snapshot_at = (!interval.is_zero()).then(|| now.after(interval));
        self.remind_at = now;
        let since = log.since(self.snapshot_end());
        let since = since.take_while(|logged| logged.point.end <= self.delivered);
        self.bytes_since_snapshot = since.map(|logged| logged.bytes.len() as u64).sum();
    }

    pub(super) fn write_snapshot(
        &mut self,
        log: &MetadataLog,
        storage: &mut QuorumStorage,
        end: i64,
        records: Vec<Vec<u8>>,
    ) {
        if self.writing.is_some() || end <= self.snapshot_end() {
            return;
        }
        let last = log.since(end - 1).next();
        let last = last.filter(|last| last.point.end == end && end <= self.delivered);
        let last = last.expect("a snapshot ends with a committed batch");
        let voters_end = if planted(Bug::QuorumSnapshotsLatestVoters) { i64::MAX } else { end };
        let content = SnapshotContent { voters: log.voters_at(voters_end).cloned(), records };
        let bytes = content.encode(last.point.epoch, last.batch().header().max_timestamp);
        storage.write_snapshot(last.point, bytes.clone());
        self.writing = Some(SnapshotFile { id: last.point, bytes });
    }

    /// Trims the log after a snapshot is written. The log since the previous snapshot is kept, for
    /// slightly lagging followers and in case startup finds the latest snapshot damaged.
    pub(super) fn snapshot_written(
        &mut self,
        log: &mut MetadataLog,
        storage: &mut QuorumStorage,
        now: Instant,
    ) {
        let written = self.writing.take().expect("a snapshot was being written");
        if written.id.end <= self.snapshot_end() {
            return;
        }
        if let Some(previous) = self.snapshot.replace(written) {
            log.start_at(previous.id);
        }
        storage.clean(log.start().end, log.end());
        self.schedule_snapshot(log, now);
    }

    pub(super) fn snapshot_failed(&mut self, clock: &mut QuorumClock) {
        (self.writing, self.remind_at) = (None, clock.after(REPORT_INTERVAL));
    }

    /// Adopts the snapshot at the start of the log.
    pub(super) fn start_from(&mut self, snapshot: SnapshotFile, records: Vec<Vec<u8>>) {
        (self.delivered, self.loaded) = (snapshot.id.end, Some(records));
        self.snapshot = Some(snapshot);
    }
}
