//! Works out the first checkpoint of one replica from Kafka's files.
//!
//! After a clean stop, Kafka's indexes and its last producer snapshot have the state, and only the
//! end of the last segment is read. Otherwise the segments from the recovery point on are read
//! whole, and repaired as Kafka's own recovery would. Any segment that lacks an index is read whole
//! too, and gets new indexes.

use core::ops::Range;

use super::segments::{PartitionFiles, Segment, WalkEnd, Walked};
use crate::disk::Change;
use crate::io::FileName;
use crate::log::{
    AbortedTransaction, FileKind, KeptBatches, LEADER_EPOCHS_FILE, LeaderEpochs, LogCheckpoint,
    LogSettings, METADATA_FILE, Place, SeenTimes, TimeIndex, file_name,
};
use crate::partition::Producers;
use crate::record::{BatchBuilder, BatchHeader, BatchOptions};
use crate::store::{PartitionRecord, partition_metadata};
use crate::types::{
    LeaderEpoch, Now, Offset, PartitionSequence, Position, Timestamp, TopicPartition, Uuid,
};
use crate::{Disk, ImportOptions, Obstacle, ObstacleKind};

/// The rebuilt indexes of all replicas are in memory until the import is known to be possible. This
/// limit keeps those of one segment below 200 KiB.
const INDEX_ENTRIES_MAX: u64 = 8192;
/// Kafka's default for `index.interval.bytes`.
const INDEX_INTERVAL_BYTES_MIN: u64 = 4096;

/// The settings for rebuilding the indexes of a segment of this size.
fn indexing(segment_bytes: u64) -> LogSettings {
    LogSettings {
        segment_bytes,
        segment_age_max: core::time::Duration::MAX,
        index_interval_bytes: (segment_bytes / INDEX_ENTRIES_MAX).max(INDEX_INTERVAL_BYTES_MIN),
        index_bytes_max: u64::MAX,
    }
}

/// A replica as its log directory's files and the metadata log describe it.
#[derive(Clone, Debug)]
pub(super) struct KafkaReplica {
    pub(super) id: TopicPartition,
    pub(super) topic: String,
    pub(super) directory: FileName,
    pub(super) log_directory: Uuid,
    /// Set if `partition.metadata` has the topic id.
    pub(super) has_id: bool,
    /// The offset before which the segments are synced; `None` after a clean stop, when all are.
    pub(super) recovery_point: Option<Offset>,
    pub(super) start_offset: Offset,
    /// `None` if the partition has no other replica.
    pub(super) high_watermark: Option<Offset>,
    pub(super) first_dirty_offset: Offset,
    /// Set if compaction may have left gaps between the offsets.
    pub(super) is_compacted: bool,
}

#[derive(Debug)]
pub(super) struct ImportedReplica {
    pub(super) record: PartitionRecord,
    /// The changes after which the files match `record`. Kafka can still open them.
    pub(super) changes: Vec<Change>,
    pub(super) segment_bytes: u64,
    /// The bytes after the last valid batch that Kafka had not synced.
    pub(super) torn_bytes: u64,
    /// The unread segments without a transaction index, if the replica has had transactions.
    pub(super) unindexed: Vec<Segment>,
}

/// The state at the end of a log.
#[derive(Debug, Default)]
struct LogEnd {
    place: Place,
    offset: Offset,
    first_timestamp: Option<Timestamp>,
    largest: Option<(Timestamp, Offset)>,
    producers: Producers,
    epochs: LeaderEpochs,
    /// The aborted transactions of the last segment.
    aborted: Vec<AbortedTransaction>,
}

impl LogEnd {
    fn empty_at(offset: Offset) -> Self {
        let place = Place { segment_base_offset: offset, position: Position::ZERO };
        Self { place, offset, ..Self::default() }
    }

    fn note_timestamp(&mut self, header: &BatchHeader) {
        let mut seen = SeenTimes { largest: self.largest, ..SeenTimes::default() };
        seen.see(header);
        self.largest = seen.largest;
    }
}

pub(super) fn damaged(segment: &Segment, position: u64) -> Obstacle {
    Obstacle::new(
        ObstacleKind::Damage,
        format!("{} is damaged at byte {position}, although Kafka had synced it", segment.path),
        "restore the file; or, only if another broker leads the partition, move its directory out \
         of the log directories and let Kafka copy it again",
    )
}

struct Examination<'a> {
    disk: Disk<'a>,
    replica: &'a KafkaReplica,
    files: PartitionFiles,
    now: Now,
    torn_bytes: u64,
    unindexed: Vec<Segment>,
}

/// Examines a replica, and changes nothing. With `reads_all`, every batch is checked.
pub(super) fn examine(
    disk: Disk<'_>,
    replica: &KafkaReplica,
    with_lost_aborts: Vec<Offset>,
    ImportOptions { reads_all, now, .. }: ImportOptions,
) -> Result<ImportedReplica, Obstacle> {
    let mut files = PartitionFiles::read(disk, &replica.directory)?;
    files.with_lost_aborts = with_lost_aborts;
    let mut examination =
        Examination { disk, replica, files, now, torn_bytes: 0, unindexed: Vec::new() };
    let mut end = examination.find_end(reads_all)?;
    let first = examination.files.segments.first().map_or(Offset::ZERO, |segment| segment.base);
    let start_offset = replica.start_offset.max(first);
    if end.offset < start_offset {
        end = LogEnd::empty_at(start_offset);
    }
    end.epochs.truncate_start(start_offset);
    end.epochs.truncate_end(end.offset);
    if end.place.position == Position::ZERO && start_offset < end.offset {
        examination.close_last_gap(&end)?;
    }
    let Examination { files, torn_bytes, unindexed, .. } = examination;
    let mut changes = files.changes;
    if !replica.has_id {
        let path = replica.directory.join(METADATA_FILE);
        changes.push(Change::Replace(path, partition_metadata(replica.id.topic)));
    }
    if !changes.is_empty() {
        changes.push(Change::SyncDirectory(replica.directory.clone()));
    }
    let LogEnd { place, offset, first_timestamp, largest, mut producers, epochs, aborted } = end;
    let high_watermark = replica.high_watermark.unwrap_or(offset).clamp(start_offset, offset);
    producers.settle_markers(high_watermark);
    let record = PartitionRecord {
        id: replica.id,
        log_directory: replica.log_directory,
        sequence: PartitionSequence::new(1),
        truncation_sequence: PartitionSequence::new(0),
        high_watermark,
        log: LogCheckpoint {
            synced: place,
            logged: place,
            start_offset,
            end_offset: offset,
            largest,
            first_timestamp,
        },
        epochs,
        producers,
        aborted,
        // Like Kafka's cleaner, distrust an offset that lies outside the log.
        first_dirty_offset: Some(replica.first_dirty_offset)
            .filter(|dirty| *dirty <= offset)
            .unwrap_or(Offset::ZERO),
    };
    let segment_bytes = files.segments.iter().map(|segment| segment.bytes).sum();
    Ok(ImportedReplica { record, changes, segment_bytes, torn_bytes, unindexed })
}

impl Examination<'_> {
    fn find_end(&mut self, reads_all: bool) -> Result<LogEnd, Obstacle> {
        let Some(last) = self.files.segments.len().checked_sub(1) else {
            return Ok(LogEnd::default());
        };
        let unsynced = self.replica.recovery_point.map(|offset| self.files.floor(offset));
        let live = self.files.floor(self.replica.start_offset);
        let synced = self.files.segments.iter().take(unsynced.unwrap_or(last + 1)).skip(live);
        let (mut producers, mut verdict) = (Producers::default(), Ok(()));
        let mut has_transactions = false;
        for segment in synced.clone() {
            match self.check_synced(segment, reads_all.then_some(&mut producers)) {
                Ok(is_transactional) => has_transactions |= is_transactional,
                // The newest obstacle counts, so that one cure covers all segments of old messages.
                Err(obstacle) => (producers, verdict) = (Producers::default(), Err(obstacle)),
            }
        }
        verdict?;
        if !reads_all && (has_transactions || self.files_suggest_transactions()?) {
            for segment in synced.filter(|it| !self.files.lacks_index(it)) {
                if self.aborted_in(segment)?.is_none_or(|entries| entries.is_empty()) {
                    self.unindexed.push(segment.clone());
                }
            }
        }
        self.rebuild_indexes(live..unsynced.unwrap_or(last))?;
        let epochs = self.disk.read_file(&self.files.directory.join(LEADER_EPOCHS_FILE))?;
        let epochs = epochs.and_then(|bytes| LeaderEpochs::parse(&bytes));
        if let (None, Some(epochs)) = (unsynced, &epochs)
            && !self.files.lacks_index(&self.files.segments[last])
            && let Some(end) = self.closed_end(&self.files.segments[last], epochs.clone())?
        {
            return Ok(end);
        }
        self.recover_from(unsynced.unwrap_or(last), epochs)
    }

    /// Whether a transaction index or a producer snapshot shows a transaction, or the snapshots
    /// are missing or damaged.
    fn files_suggest_transactions(&self) -> Result<bool, Obstacle> {
        let files = &self.files;
        let has_index = |it| files.index_of(it, FileKind::TransactionIndex).is_some();
        if files.snapshots.is_empty() || files.segments.iter().any(has_index) {
            return Ok(true);
        }
        for offset in files.snapshots.iter().rev() {
            let Some(producers) = self.snapshot(*offset)? else { return Ok(true) };
            let has_marker = producers.sorted().iter().any(|(_, it)| it.coordinator_epoch >= 0);
            if has_marker || producers.open_transaction_count() > 0 {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn old_format(&self, segment: &Segment, format: u8) -> Obstacle {
        let (KafkaReplica { topic, id, .. }, place) =
            (self.replica, format!("in {}", segment.path));
        let end = self.files.segments.iter().map(|it| it.base).find(|base| *base > segment.base);
        Obstacle::old_message_format((topic, id.partition.get()), format, &place, end)
    }

    /// Checks a segment that needs no recovery. Damage refuses only a full check: after the import,
    /// the scrubber finds it and repairs it from another replica. A full check passes the
    /// `producers` of the earlier segments, and compares the abort markers with the index.
    /// Returns whether the first batch is transactional.
    fn check_synced(
        &self,
        segment: &Segment,
        producers: Option<&mut Producers>,
    ) -> Result<bool, Obstacle> {
        let is_transactional = match segment.first_header(self.disk)? {
            Err(WalkEnd::OldFormat(format)) => return Err(self.old_format(segment, format)),
            first => first.is_ok_and(|it| it.attributes.is_transactional()),
        };
        let Some(producers) = producers else { return Ok(is_transactional) };
        let indexed = self.aborted_in(segment)?;
        let (mut is_complete, indexed) = (indexed.is_some(), indexed.unwrap_or_default());
        let walked = segment.walk(self.disk, 0, |batch| {
            let header = batch.header();
            // The cleaner may drop the entry of a transaction that has no records left.
            if header.record_count == 0 || header.next_offset() <= self.replica.start_offset {
                return;
            }
            if let Some(found) = producers.appended(header, batch.stored_section(), self.now) {
                let at = indexed.binary_search_by_key(&found.marker_offset, |it| it.marker_offset);
                is_complete &= at.is_ok();
            }
            producers.settle_markers(header.next_offset());
        })?;
        self.check_whole(segment, walked)?;
        let offsets = self.files.index_of(segment, FileKind::OffsetIndex);
        match offsets.filter(|_| !is_complete && !self.files.lacks_index(segment)) {
            None => Ok(is_transactional),
            Some(offsets) => Err(Obstacle::new(
                ObstacleKind::Damage,
                format!(
                    "{} is damaged or missing, so consumers would get aborted records",
                    self.files.path(segment.base, FileKind::TransactionIndex)
                ),
                format!("run `rm {offsets}`: either program then rebuilds the segment's indexes"),
            )),
        }
    }

    fn check_whole(&self, segment: &Segment, walked: Walked) -> Result<(), Obstacle> {
        match walked.end {
            WalkEnd::Whole => Ok(()),
            WalkEnd::OldFormat(format) => Err(self.old_format(segment, format)),
            WalkEnd::Invalid => Err(damaged(segment, walked.position)),
        }
    }

    /// Plans new indexes for the `sealed` segments that lack one. A transaction may begin in an
    /// earlier segment, so the reading starts at a producer snapshot.
    fn rebuild_indexes(&mut self, sealed: Range<usize>) -> Result<(), Obstacle> {
        let (segments, mut changes) = (&self.files.segments, Vec::new());
        let (mut end, mut unread) = (LogEnd::default(), sealed.start);
        for index in sealed.filter(|index| self.files.lacks_index(&segments[*index])) {
            let (known, producers) = self.snapshot_before(segments[index].base)?;
            if known >= end.offset {
                (end.producers, unread) = (producers, unread.max(self.files.floor(known)));
            }
            for segment in &segments[unread..=index] {
                let (walked, batches) = self.replay(segment, known, &mut end)?;
                self.check_whole(segment, walked)?;
                if self.files.lacks_index(segment) {
                    self.plan_indexes(batches, true, &mut changes);
                }
            }
            unread = index + 1;
        }
        self.files.changes.extend(changes);
        Ok(())
    }

    /// The entries of a segment's transaction index; `None` if the index is damaged.
    fn aborted_in(&self, segment: &Segment) -> Result<Option<Vec<AbortedTransaction>>, Obstacle> {
        let path = self.files.index_of(segment, FileKind::TransactionIndex);
        let bytes = path.map(|path| self.disk.read_file(&path)).transpose()?;
        Ok(AbortedTransaction::parse_index(&bytes.flatten().unwrap_or_default()))
    }

    /// The content of a segment's small file; empty if the file is missing.
    fn read(&self, base: Offset, kind: FileKind) -> Result<Vec<u8>, Obstacle> {
        if !self.files.names.contains(&file_name(base, kind)) {
            return Ok(Vec::new());
        }
        Ok(self.disk.read_file(&self.files.path(base, kind))?.unwrap_or_default())
    }

    /// Takes the log's end from the files that Kafka completes at a clean stop. Returns `None` if
    /// they do not agree with the last batches.
    fn closed_end(&self, last: &Segment, epochs: LeaderEpochs) -> Result<Option<LogEnd>, Obstacle> {
        let (mut end, mut epoch) = (LogEnd { epochs, ..LogEnd::empty_at(last.base) }, None);
        let tail = self.files.walk_tail(self.disk, last, |header| {
            end.note_timestamp(header);
            epoch = Some(header.leader_epoch).filter(|epoch| epoch.get() >= 0);
        })?;
        let Some(Walked { position, next_offset, .. }) = tail else { return Ok(None) };
        (end.place.position, end.offset) = (Position::new(position), next_offset);
        let times = self.read(last.base, FileKind::TimeIndex)?;
        let largest = TimeIndex::parse(&times, last.base, end.offset).last(last.base);
        let timestamp = |entry: Option<(Timestamp, Offset)>| entry.map(|(timestamp, _)| timestamp);
        let is_deleted = end.offset <= self.replica.start_offset;
        if timestamp(largest) < timestamp(end.largest)
            || (epoch.is_some() && !is_deleted && end.epochs.epoch_at(end.offset.plus(-1)) != epoch)
        {
            return Ok(None);
        }
        end.largest = largest;
        match last.first_header(self.disk)? {
            Ok(first) => end.first_timestamp = first.max_timestamp.known(),
            Err(WalkEnd::Whole) => {}
            Err(_) => return Ok(None),
        }
        let producers = match self.files.snapshots.is_empty() {
            true => Some(Producers::default()),
            false => self.snapshot(end.offset)?,
        };
        let found = producers.zip(self.aborted_in(last)?);
        Ok(found.map(|(producers, aborted)| LogEnd { producers, aborted, ..end }))
    }

    fn snapshot(&self, offset: Offset) -> Result<Option<Producers>, Obstacle> {
        Ok(Producers::from_snapshot(&self.read(offset, FileKind::ProducerSnapshot)?, self.now))
    }

    /// The newest intact producer snapshot at or before `offset`, with its own offset.
    fn snapshot_before(&self, offset: Offset) -> Result<(Offset, Producers), Obstacle> {
        for at in self.files.snapshots.iter().rev().filter(|at| **at <= offset) {
            if let Some(producers) = self.snapshot(*at)? {
                return Ok((*at, producers));
            }
        }
        Ok((Offset::ZERO, Producers::default()))
    }

    /// Reads the segments from index `rebuilt` on, and plans new indexes for them. Earlier segments
    /// are read only if a producer snapshot or the leader epochs are missing.
    fn recover_from(
        &mut self,
        rebuilt: usize,
        epochs: Option<LeaderEpochs>,
    ) -> Result<LogEnd, Obstacle> {
        let (known, producers) = self.snapshot_before(self.files.segments[rebuilt].base)?;
        let from = self.files.floor(if epochs.is_some() { known } else { Offset::ZERO });
        let from = from.max(self.files.floor(self.replica.start_offset)).min(rebuilt);
        let mut end = LogEnd { producers, epochs: epochs.unwrap_or_default(), ..LogEnd::default() };
        end.epochs.truncate_end(self.files.segments[from].base);
        let (mut changes, mut kept) = (Vec::new(), self.files.segments.len());
        for (index, segment) in self.files.segments.iter().enumerate().skip(from) {
            if index > rebuilt && self.follows_lost_batches(segment, end.offset) {
                kept = index;
                break;
            }
            let (walked, batches) = self.replay(segment, known, &mut end)?;
            let is_synced = self.replica.recovery_point.is_none_or(|at| walked.next_offset < at);
            match walked.end {
                WalkEnd::OldFormat(format) => return Err(self.old_format(segment, format)),
                WalkEnd::Invalid if is_synced || index < rebuilt => {
                    return Err(damaged(segment, walked.position));
                }
                WalkEnd::Invalid | WalkEnd::Whole => {}
            }
            if index >= rebuilt {
                let path = self.files.path(segment.base, FileKind::Log);
                changes.push(Change::SyncFile(path, walked.position));
                end.aborted =
                    self.plan_indexes(batches, self.files.lacks_index(segment), &mut changes);
            }
            if walked.end == WalkEnd::Invalid {
                (self.torn_bytes, kept) = (segment.bytes - walked.position, index + 1);
                break;
            }
        }
        self.set_aside_from(kept);
        self.files.changes.extend(changes);
        Ok(end)
    }

    /// Whether a power cut has taken whole batches between `end` and the segment. Keeping that
    /// segment would hide the gap from the leader, which could otherwise fill it.
    fn follows_lost_batches(&self, segment: &Segment, end: Offset) -> bool {
        let KafkaReplica { high_watermark, is_compacted, start_offset, .. } = *self.replica;
        high_watermark.is_some() && !is_compacted && segment.base > end.max(start_offset)
    }

    /// Advances `end` through a segment. Its producers already include the batches before `known`.
    fn replay(
        &self,
        segment: &Segment,
        known: Offset,
        end: &mut LogEnd,
    ) -> Result<(Walked, KeptBatches), Obstacle> {
        let (mut batches, settings) = (KeptBatches::new(segment.base), indexing(segment.bytes));
        let settled = self.replica.high_watermark.unwrap_or(Offset::new(i64::MAX));
        (end.first_timestamp, end.largest) = (None, None);
        let walked = segment.walk(self.disk, 0, |batch| {
            let header = batch.header();
            let aborted = (header.base_offset >= known)
                .then(|| end.producers.appended(header, batch.stored_section(), self.now));
            end.producers.settle_markers(settled);
            if batches.size() == Position::ZERO {
                end.first_timestamp = header.max_timestamp.known();
            }
            batches.add(header, aborted.flatten(), &settings);
            end.note_timestamp(header);
            if header.leader_epoch.get() >= 0 {
                end.epochs.assign(header.leader_epoch, header.base_offset);
            }
        })?;
        end.place = Place { segment_base_offset: segment.base, position: batches.size() };
        end.offset = walked.next_offset;
        Ok((walked, batches))
    }

    /// Plans the indexes of a segment, and returns its aborted transactions.
    fn plan_indexes(
        &self,
        batches: KeptBatches,
        lacks_index: bool,
        out: &mut Vec<Change>,
    ) -> Vec<AbortedTransaction> {
        let base = batches.segment();
        let ([offsets, times], aborted) = batches.into_indexes();
        let transactions = self.files.path(base, FileKind::TransactionIndex);
        out.push(match aborted.is_empty() {
            true => Change::Remove(transactions),
            false => Change::Replace(transactions, AbortedTransaction::encode_index(&aborted)),
        });
        // Once the other two indexes exist, both programs believe the transaction index.
        out.extend(lacks_index.then(|| Change::SyncDirectory(self.files.directory.clone())));
        out.extend([
            Change::Replace(self.files.path(base, FileKind::OffsetIndex), offsets),
            Change::Replace(self.files.path(base, FileKind::TimeIndex), times),
        ]);
        aborted
    }

    /// Plans to take the segments from index `first` on out of the log. They go newest first, and
    /// before the torn segment is cut: a crash must not leave a log that looks whole around a gap.
    fn set_aside_from(&mut self, first: usize) {
        for segment in self.files.segments.split_off(first).into_iter().rev() {
            let (files, path) = (&self.files, self.files.path(segment.base, FileKind::Log));
            let name =
                |number| format!("{}.{number}-stray", file_name(segment.base, FileKind::Log));
            let free = (0..).map(name).find(|name| !files.names.contains(name)).expect("one is");
            let indexes = [FileKind::OffsetIndex, FileKind::TimeIndex, FileKind::TransactionIndex];
            let mut changes =
                indexes.map(|kind| Change::Remove(files.path(segment.base, kind))).to_vec();
            let sync = Change::SyncDirectory(files.directory.clone());
            let removal = match segment.bytes {
                0 => Change::Remove(path),
                _ => Change::Rename(path, files.directory.join(&free)),
            };
            changes.extend([sync.clone(), removal, sync]);
            self.files.changes.extend(changes);
            self.torn_bytes += segment.bytes;
        }
    }

    /// Millstream's logs end with a batch, but Kafka's cleaner may have removed the last batches
    /// before an empty active segment. Plans an empty batch for the last offset then, as later
    /// releases of Kafka keep one.
    fn close_last_gap(&mut self, end: &LogEnd) -> Result<(), Obstacle> {
        let mut earlier = self.files.segments.iter().filter(|it| it.base < end.offset);
        if let Some(segment) = earlier.rfind(|segment| segment.bytes > 0) {
            let walked = match self.files.walk_tail(self.disk, segment, |_| {})? {
                Some(walked) => walked,
                None => segment.walk(self.disk, 0, |_| {})?,
            };
            if walked.end != WalkEnd::Whole || walked.next_offset >= end.offset {
                return Ok(());
            }
        }
        let base_offset = end.offset.plus(-1);
        let leader_epoch = end.epochs.epoch_at(base_offset).unwrap_or(LeaderEpoch::UNKNOWN);
        let options = BatchOptions { base_offset, leader_epoch, ..BatchOptions::default() };
        let (mut builder, mut bytes) = (BatchBuilder::new(options), Vec::new());
        builder.extend_to(base_offset).expect("it has no record");
        let header = builder.finish(&mut bytes).expect("it is empty");
        let (mut batches, mut changes) = (KeptBatches::new(base_offset), Vec::new());
        batches.add(&header, None, &indexing(0));
        self.plan_indexes(batches, false, &mut changes);
        changes.push(Change::Replace(self.files.path(base_offset, FileKind::Log), bytes));
        self.files.changes.extend(changes);
        Ok(())
    }
}
