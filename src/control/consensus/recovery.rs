//! Reads `__cluster_metadata-0` at startup without modifying it.

use std::collections::VecDeque;

use super::batches::{SnapshotContent, inspect};
use super::layout::{self, ElectionState, segment_name, snapshot_name};
use super::log::{LogPoint, MetadataLog};
use crate::io::{DirectoryEntry, DiskDone, DiskError, DiskOp, DiskResult, FileName};
use crate::planted::{Bug, planted};
use crate::record::{Batch, Batches};

#[derive(Clone, Copy, Debug)]
enum RecoveryRead {
    Directory,
    Bootstrap,
    Election,
    Committed,
    Snapshot(LogPoint),
    Segment(i64),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum SegmentScan {
    #[default]
    Intact,
    /// The scan stopped at bytes that are not a valid next batch.
    Ended,
    /// The segments contradict the snapshot: a crash interrupted the snapshot's installation.
    Replaced,
}

#[derive(Debug, Default)]
pub(super) struct QuorumRecovery {
    reads: VecDeque<RecoveryRead>,
    scan: SegmentScan,
    newest_snapshot: Option<LogPoint>,
    damaged_segment: Option<String>,
    pub(super) names: Vec<String>,
    pub(super) segments: Vec<i64>,
    /// The ids of the snapshot files, except those found damaged.
    pub(super) snapshots: Vec<LogPoint>,
    /// The file content and the records of the snapshot at the start of the log.
    pub(super) snapshot: Option<(Vec<u8>, Vec<Vec<u8>>)>,
    pub(super) log: MetadataLog,
    /// The byte position of the log's end in its segment. `None` if no segment continues the
    /// snapshot.
    pub(super) end_position: Option<u64>,
    pub(super) election: Option<ElectionState>,
    pub(super) committed: i64,
    pub(super) bootstrap_records: Vec<Vec<u8>>,
    /// Name and content of each file that is wholly or partly unusable.
    pub(super) rejected: Vec<(String, Vec<u8>)>,
}

impl QuorumRecovery {
    pub(super) fn new() -> Self {
        Self { reads: VecDeque::from([RecoveryRead::Directory]), ..Self::default() }
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.names.iter().any(|other| other == name)
    }

    pub(super) fn has_rejected(&self, name: &str) -> bool {
        self.rejected.iter().any(|(other, _)| other == name)
    }

    /// Whether the files show no sign that this node has ever been part of a quorum.
    pub(super) fn is_empty(&self) -> bool {
        let is_marked = self.has(layout::ELECTION_FILE) || self.has(layout::REPAIR_FILE);
        let has_log = self.log.end() > 0 || !self.log.voter_sets().is_empty();
        !is_marked && !has_log && self.damage().is_none()
    }

    /// Describes any data loss that a power cut cannot explain.
    pub(super) fn damage(&self) -> Option<String> {
        let last = self.log.last();
        if let Some(newest) = self.newest_snapshot
            && self.has_rejected(&snapshot_name(newest))
            && (last < newest || last.end < newest.end.max(1))
        {
            return Some(format!("{} is corrupt", snapshot_name(newest)));
        }
        if last.end < self.committed {
            let (end, committed) = (last.end, self.committed);
            return Some(format!("it is intact up to offset {end}, but {committed} was committed"));
        }
        // Kafka writes a producer snapshot at the end of its log when it stops.
        let closed = self.names.iter().filter_map(|it| it.strip_suffix(".snapshot")?.parse().ok());
        if let Some(closed) = closed.max().filter(|closed: &i64| last.end < *closed)
            && self.scan == SegmentScan::Ended
        {
            let end = last.end;
            return Some(format!(
                "it is intact up to offset {end}, but Kafka closed it at {closed}"
            ));
        }
        self.damaged_segment.clone()
    }

    fn path(root: &FileName, read: RecoveryRead) -> FileName {
        let directory = root.join(layout::METADATA_DIRECTORY);
        match read {
            RecoveryRead::Directory => directory,
            RecoveryRead::Bootstrap => root.join(layout::BOOTSTRAP_FILE),
            RecoveryRead::Election => directory.join(layout::ELECTION_FILE),
            RecoveryRead::Committed => root.join(layout::COMMITTED_FILE),
            RecoveryRead::Snapshot(id) => directory.join(&snapshot_name(id)),
            RecoveryRead::Segment(base) => directory.join(&segment_name(base)),
        }
    }

    /// The next disk read; `None` once all files are read.
    pub(super) fn request(&self, root: &FileName) -> Option<DiskOp> {
        let read = *self.reads.front()?;
        let path = Self::path(root, read);
        Some(match read {
            RecoveryRead::Directory => DiskOp::List { path },
            _ => DiskOp::ReadFile { path, bytes_max: layout::FILE_BYTES_MAX },
        })
    }

    pub(super) fn answered(&mut self, root: &FileName, result: DiskResult) -> Result<(), String> {
        let read = self.reads.pop_front().expect("a read was in flight");
        match (read, result) {
            (_, Ok(DiskDone::Listed(entries))) => self.listed(entries),
            (_, Ok(DiskDone::Bytes(bytes))) => self.file_read(read, bytes),
            (_, Ok(other)) => unreachable!("{other:?} answers no read"),
            (RecoveryRead::Directory, Err(DiskError::NotFound)) => self.listed(Vec::new()),
            (RecoveryRead::Bootstrap | RecoveryRead::Committed, Err(DiskError::NotFound)) => {}
            (_, Err(error)) => {
                return Err(format!("could not read {}: {error}", Self::path(root, read)));
            }
        }
        Ok(())
    }

    fn listed(&mut self, entries: Vec<DirectoryEntry>) {
        for DirectoryEntry { name, .. } in entries {
            self.segments.extend(layout::parse_segment_name(&name));
            self.snapshots.extend(layout::parse_snapshot_name(&name));
            self.reads.extend((name == layout::ELECTION_FILE).then_some(RecoveryRead::Election));
            self.names.push(name);
        }
        self.newest_snapshot = self.snapshots.last().copied();
        self.reads.extend([RecoveryRead::Committed, RecoveryRead::Bootstrap]);
        self.read_snapshot();
    }

    fn read_snapshot(&mut self) {
        match self.snapshots.last() {
            Some(id) => self.reads.push_back(RecoveryRead::Snapshot(*id)),
            None => self.read_segments(),
        }
    }

    fn read_segments(&mut self) {
        let first = self.segments.partition_point(|base| *base <= self.log.end()).saturating_sub(1);
        self.reads.extend(self.segments[first..].iter().copied().map(RecoveryRead::Segment));
    }

    fn file_read(&mut self, read: RecoveryRead, bytes: Vec<u8>) {
        match read {
            RecoveryRead::Directory => unreachable!("a directory is listed"),
            RecoveryRead::Bootstrap => match SnapshotContent::decode(&bytes) {
                Some(content) => self.bootstrap_records = content.records,
                None => self.rejected.push((layout::BOOTSTRAP_FILE.to_owned(), bytes)),
            },
            RecoveryRead::Election => self.election = ElectionState::decode(&bytes),
            RecoveryRead::Committed => {
                self.committed = layout::decode_committed(&bytes).unwrap_or(0);
            }
            RecoveryRead::Snapshot(id) => {
                let Some(content) = SnapshotContent::decode(&bytes) else {
                    self.snapshots.pop();
                    self.rejected.push((snapshot_name(id), bytes));
                    return self.read_snapshot();
                };
                self.log = MetadataLog::new(id, content.voters);
                self.snapshot = Some((bytes, content.records));
                self.read_segments();
            }
            RecoveryRead::Segment(base) => self.segment_read(base, bytes),
        }
    }

    fn segment_read(&mut self, base: i64, bytes: Vec<u8>) {
        let (name, end) = (segment_name(base), self.log.end());
        if self.scan == SegmentScan::Replaced {
            return;
        }
        // A segment is synced before the next one is created, so only the last can be torn.
        if base == end || (base < end && self.end_position.is_none()) {
            self.scan = self.scan_segment(base, &bytes);
        } else {
            self.scan = SegmentScan::Ended;
            self.damaged_segment = Some(format!("{name} does not follow offset {end}"));
        }
        if self.scan == SegmentScan::Ended {
            self.rejected.push((name, bytes));
        }
    }

    fn scan_segment(&mut self, base: i64, bytes: &[u8]) -> SegmentScan {
        let start = self.log.start();
        if base == self.log.end() {
            self.end_position = Some(0);
        }
        let (mut next, mut position) = (base, 0);
        let mut epoch = (base > start.end).then(|| self.log.last().epoch);
        for batch in Batches::new(bytes) {
            let Some(controls) = inspect(&batch).filter(|_| self.is_plausible(&batch, next, epoch))
            else {
                break;
            };
            let (point, after) = (LogPoint::after(&batch), position + batch.bytes().len() as u64);
            if self.log.is_continued_by(&batch) {
                self.log.push(&batch, position, controls.voters);
            } else if point.end >= start.end
                && point != start
                && !planted(Bug::QuorumKeepsLogBeforeSnapshot)
            {
                self.end_position = None;
                return SegmentScan::Replaced;
            }
            if point.end >= start.end || planted(Bug::QuorumKeepsLogBeforeSnapshot) {
                self.end_position = Some(after);
            }
            (next, epoch, position) = (point.end, Some(point.epoch), after);
        }
        if position == bytes.len() as u64 { SegmentScan::Intact } else { SegmentScan::Ended }
    }

    /// Checks a batch's offset and epoch, which the checksum does not cover. The epoch may rise
    /// only at a control batch, and never above the epoch in `quorum-state`, which is written
    /// before the log.
    fn is_plausible(&self, batch: &Batch<'_>, offset: i64, previous_epoch: Option<i32>) -> bool {
        let (header, epoch) = (batch.header(), batch.header().leader_epoch.get());
        let is_control = header.attributes.is_control();
        header.base_offset.get() == offset
            && self.election.is_none_or(|state| epoch <= state.epoch)
            && previous_epoch.is_none_or(|before| epoch == before || (epoch > before && is_control))
    }
}
