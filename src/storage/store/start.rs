//! Recovers partitions at startup from the write-ahead logs of previous runs.

use core::fmt;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::directories::Directories;
use super::output::Outputs;
use super::{Owner, PartitionRecord, synced};
use crate::io::{DiskResult, FileName};
use crate::log::{Chunks, Log, LogCheckpoint, LogRecovery, RecoveryError, ReplayedBytes};
use crate::partition::{Partition, PartitionSettings, first_sequence};
use crate::planted::{Bug, planted};
use crate::record::{BatchHeader, HEADER_BYTES, is_producer_reset};
use crate::types::{LeaderEpoch, Lsn, Map, Now, Offset, ProducerId, TopicPartition, Uuid};
use crate::wal::{EntryKind, EntryMeta, LaneClaim, Replayed, ReplayedEntry};

/// Maximum logs recovered concurrently.
const RECOVERIES_AT_ONCE: usize = 64;

/// One partition's checkpoint record and write-ahead log entries from previous runs.
#[derive(Clone, Debug, Default)]
pub struct PartitionSource {
    /// The newest checkpoint's record.
    pub record: Option<PartitionRecord>,
    /// `record` in its encoded form.
    pub record_bytes: Option<Vec<u8>>,
    /// Entries of the write-ahead logs, unordered.
    pub entries: Vec<ReplayedEntry>,
    /// The replica's generation (its count of removals from this node). Set by
    /// [`PartitionSource::keep_generation`].
    pub generation: u32,
}

impl PartitionSource {
    /// Drops the data of this node's earlier replicas of the partition. `generation` is the current
    /// replica's number; it rises each time the partition is removed from this node. If the current
    /// replica has no checkpoint record, it gets an empty one, which makes recovery remove the
    /// earlier replica's files.
    pub fn keep_generation(&mut self, id: TopicPartition, generation: u32) {
        self.generation = generation;
        let sequence = first_sequence(generation);
        if generation == 0 || planted(Bug::ReviveRemovedReplica) {
            return;
        }
        self.entries.retain(|entry| entry.meta.sequence >= sequence);
        if self.record.as_ref().is_none_or(|record| record.sequence < sequence) {
            self.record = Some(PartitionRecord { id, sequence, ..PartitionRecord::default() });
            self.record_bytes = None;
        }
    }
}

/// The contents of previous runs' write-ahead logs, split into partitions and metadata.
#[derive(Debug, Default)]
pub struct Sources {
    pub partitions: BTreeMap<TopicPartition, PartitionSource>,
    /// Entries of the journal (the node's own record of metadata).
    pub metadata: Vec<ReplayedEntry>,
    /// The id of each write-ahead log, and the last LSN accepted from it.
    pub fences: Vec<(u64, Lsn)>,
    /// Disk bytes of the accepted commits of all write-ahead logs.
    pub logs_bytes: u64,
    /// Set if the logs were cut to make room on a full device.
    pub is_trimmed: bool,
    /// The claims on lanes that have not been read.
    pub lanes: Vec<LaneClaim>,
    /// The ids of the log directories in which the operator has given up a lost lane.
    pub lost_lanes: Vec<Uuid>,
    /// The logs and lanes for which no log of an earlier run is left.
    pub oldest_logs: Vec<u64>,
    /// Set if such a log has lost its only checkpoint. That checkpoint may have been the only one
    /// that knew a partition.
    pub has_lost_checkpoint: bool,
}

/// A checkpoint has a valid CRC, but contains an invalid partition record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DamagedRecord {
    /// Id of the checkpoint's write-ahead log.
    pub wal_id: u64,
}

impl fmt::Display for DamagedRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = crate::wal::directory_name(self.wal_id);
        write!(f, "write-ahead log {name}: the checkpoint has a record that cannot be read")
    }
}

impl Sources {
    /// Merges the replayed write-ahead logs of the first log directory.
    ///
    /// Each run logs a *fence* for every earlier write-ahead log: the last LSN that the run
    /// accepted from it. Entries after a fence are dropped. They were never acknowledged, and their
    /// offsets may have been reused since.
    ///
    /// # Errors
    ///
    /// A checkpoint record is invalid, so the state of its partition is unknown.
    pub fn of(replayed: Vec<(u64, Replayed)>, now: Now) -> Result<Self, DamagedRecord> {
        let mut fences: Map<u64, Lsn> = Map::default();
        let present: BTreeSet<u64> = replayed.iter().map(|(wal_id, _)| *wal_id).collect();
        let mut oldest = present.clone();
        for (own_id, log) in &replayed {
            let set = log.entries.iter().filter(|entry| entry.meta.kind == EntryKind::Fence);
            // A whole log without fences is of the first run. Its entries need no checkpoint.
            let is_whole =
                log.entries.first().map_or(log.slot.is_none(), |it| it.lsn == Lsn::new(1));
            if log.has_files && is_whole && set.clone().next().is_none() {
                oldest.remove(own_id);
            }
            for (wal_id, last) in set.filter_map(|entry| decode_fence(&entry.payload)) {
                let fence = fences.entry(wal_id).or_insert(last);
                *fence = last.min(*fence);
                if present.contains(&wal_id) {
                    oldest.remove(own_id);
                }
            }
        }
        let (mut sources, mut claims) = (Self::default(), BTreeMap::new());
        let fence_of = |wal_id| fences.get(&wal_id).copied().unwrap_or(Lsn::new(u64::MAX));
        for (wal_id, log) in replayed {
            let is_oldest = oldest.contains(&wal_id);
            sources.oldest_logs.extend(is_oldest.then_some(wal_id));
            for claim in log.claims() {
                let claim = claim.ok_or(DamagedRecord { wal_id })?;
                sources.oldest_logs.extend(is_oldest.then_some(claim.wal_id));
                let known = claims.entry(claim.wal_id).or_insert(claim);
                known.first_generation = known.first_generation.max(claim.first_generation);
                known.last = known.last.min(claim.last).min(fence_of(claim.wal_id));
            }
            sources.take_log(wal_id, log, fence_of(wal_id), now)?;
        }
        sources.lanes = claims.into_values().collect();
        sources.drop_truncated();
        Ok(sources)
    }

    /// Merges replayed lanes, and drops their claims.
    ///
    /// # Errors
    ///
    /// A checkpoint record or a logged state is invalid.
    ///
    /// # Panics
    ///
    /// If a lane has no claim.
    pub fn add_lanes(
        &mut self,
        lanes: Vec<(u64, Replayed)>,
        now: Now,
    ) -> Result<(), DamagedRecord> {
        for (wal_id, log) in lanes {
            let claim = self.lanes.iter().position(|claim| claim.wal_id == wal_id);
            let claim = self.lanes.remove(claim.expect("only claimed lanes are read"));
            self.lost_lanes.extend((!log.has_files).then_some(claim.directory));
            self.take_log(wal_id, log, claim.last, now)?;
        }
        self.drop_truncated();
        Ok(())
    }

    fn take_log(
        &mut self,
        wal_id: u64,
        log: Replayed,
        fence: Lsn,
        now: Now,
    ) -> Result<(), DamagedRecord> {
        self.logs_bytes += log.commits_bytes;
        self.has_lost_checkpoint |= log.has_lost_slot && self.oldest_logs.contains(&wal_id);
        for bytes in log.slot.iter().flat_map(|slot| slot.records()) {
            let record = super::record::decode(bytes, now);
            self.take_record(record.ok_or(DamagedRecord { wal_id })?, bytes);
        }
        let mut last = Lsn::new(0);
        for entry in log.entries.into_iter().filter(|entry| entry.lsn <= fence) {
            last = entry.lsn;
            if matches!(entry.meta.kind, EntryKind::State | EntryKind::Truncate) {
                let state = super::record::decode(&entry.payload, now);
                self.take_record(state.ok_or(DamagedRecord { wal_id })?, &entry.payload);
            } else if entry.meta.kind == EntryKind::Synced && synced::outlines(&entry).is_none() {
                return Err(DamagedRecord { wal_id });
            } else {
                self.take_entry(entry);
            }
        }
        self.fences.push((wal_id, last));
        Ok(())
    }

    fn drop_truncated(&mut self) {
        for PartitionSource { record, entries, .. } in self.partitions.values_mut() {
            if let Some(record) = record.as_ref().filter(|_| !planted(Bug::ReplayTruncated)) {
                entries.retain(|entry| entry.meta.sequence >= record.truncation_sequence);
            }
        }
    }

    fn take_entry(&mut self, entry: ReplayedEntry) {
        match entry.meta.kind {
            EntryKind::Metadata => self.metadata.push(entry),
            EntryKind::Fence | EntryKind::Lane => {}
            _ => {
                let id = self.meant(entry.meta.partition);
                self.partitions.entry(id).or_default().entries.push(entry);
            }
        }
    }

    /// The partition that an entry belongs to. Always `id`, unless the planted bug is active.
    fn meant(&self, id: TopicPartition) -> TopicPartition {
        let mut known = self.partitions.keys().copied();
        let alike = |other: &TopicPartition| other.partition == id.partition;
        let another = known.find(alike).filter(|_| planted(Bug::IgnoreTopicId));
        another.unwrap_or(id)
    }

    fn take_record(&mut self, record: PartitionRecord, bytes: &[u8]) {
        let source = self.partitions.entry(record.id).or_default();
        let age =
            |record: &PartitionRecord| (record.sequence, record.log.synced, record.high_watermark);
        if source.record.as_ref().is_none_or(|known| age(known) < age(&record)) {
            source.record = Some(record);
            source.record_bytes = Some(bytes.to_vec());
        }
    }
}

pub(super) fn encode_fence(wal_id: u64, last: Lsn) -> [u8; 16] {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&wal_id.to_le_bytes());
    bytes[8..].copy_from_slice(&last.get().to_le_bytes());
    bytes
}

fn decode_fence(bytes: &[u8]) -> Option<(u64, Lsn)> {
    let (wal_id, rest) = bytes.split_first_chunk()?;
    let (last, _) = rest.split_first_chunk()?;
    Some((u64::from_le_bytes(*wal_id), Lsn::new(u64::from_le_bytes(*last))))
}

/// A partition to be recovered.
#[derive(Debug)]
pub struct Returning {
    pub id: TopicPartition,
    pub log_directory: Uuid,
    /// The name of its directory in `log_directory`.
    pub name: String,
    pub settings: PartitionSettings,
    pub leader_epoch: LeaderEpoch,
    pub source: PartitionSource,
    pub has_directory: bool,
}

/// Why a partition cannot be served.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecoveryFault {
    /// The partition's directory.
    pub directory: FileName,
    pub error: RecoveryError,
}

impl fmt::Display for RecoveryFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.directory, self.error)
    }
}

#[derive(Debug)]
struct RunningRecovery {
    recovery: LogRecovery,
    directory: FileName,
    returning: Returning,
}

/// The recovery of all partitions of one shard.
#[derive(Debug, Default)]
pub struct Recovery {
    waiting: VecDeque<Returning>,
    under_way: BTreeMap<u32, RunningRecovery>,
    next_key: u32,
    /// The data of partitions whose log directory has failed meanwhile.
    offline: Vec<PartitionSource>,
    /// Bytes of previous runs' write-ahead logs that count against this shard's log size limit: its
    /// partitions' payloads, or its share of the logs' disk size if larger. The disk size can be
    /// larger because commits are padded to whole blocks.
    earlier_bytes: u64,
    may_have_lost: bool,
}

impl Recovery {
    /// Prepares the recovery of `partitions`. `logs_bytes` is this shard's share of the earlier
    /// write-ahead logs.
    pub fn new(partitions: Vec<Returning>, logs_bytes: u64) -> Self {
        let entries = partitions.iter().flat_map(|returning| &returning.source.entries);
        let payload_bytes: u64 = entries.map(|entry| entry.payload.len() as u64).sum();
        let earlier_bytes = payload_bytes.max(logs_bytes);
        Self { waiting: partitions.into(), earlier_bytes, ..Self::default() }
    }

    /// Whether all partitions have been processed.
    pub fn is_done(&self) -> bool {
        self.waiting.is_empty() && self.under_way.is_empty()
    }

    pub(super) fn earlier_bytes(&self) -> u64 {
        self.earlier_bytes
    }

    /// Whether acknowledged records of some partition may be missing.
    pub(super) fn may_have_lost(&self) -> bool {
        self.may_have_lost
    }

    pub(super) fn take_offline(&mut self) -> Vec<PartitionSource> {
        std::mem::take(&mut self.offline)
    }

    /// Starts recovering the next waiting partitions. Returns early with a partition that has
    /// nothing to recover; call it again then.
    pub(super) fn advance(
        &mut self,
        directories: &Directories,
        out: &mut Outputs,
    ) -> Option<Partition> {
        while self.under_way.len() < RECOVERIES_AT_ONCE
            && let Some(mut returning) = self.waiting.pop_front()
        {
            if directories.log_directory(returning.log_directory).is_none() {
                self.offline.push(returning.source);
                continue;
            }
            let log = directories.new_log(returning.log_directory, returning.id, &returning.name);
            let nothing = returning.source.record.is_none() && returning.source.entries.is_empty();
            if nothing && !returning.has_directory {
                let (id, epoch) = (returning.id, returning.leader_epoch);
                return Some(Partition::new(id, log, epoch, returning.settings));
            }
            // The partition has a directory, but no checkpoint or write-ahead log mentions it. A
            // write-ahead log may have been deleted, together with acknowledged records.
            self.may_have_lost |= returning.has_directory && returning.source.is_empty();
            sort(&mut returning.source.entries);
            let directory = log.directory().clone();
            // A log whose first batch follows a far gap begins with an empty segment at offset 0.
            let first = returning.source.entries.first();
            let after_gap = first.filter(|it| it.meta.segment_base_offset > Offset::ZERO);
            let checkpoint =
                returning.source.progress().or(after_gap.map(|_| LogCheckpoint::default()));
            let bytes = returning.source.entries.iter().filter_map(replayed_bytes).collect();
            let settings = returning.settings.log;
            let mut machine = LogRecovery::new(log, checkpoint, bytes, settings);
            if returning.source.ends_with_truncation() {
                machine.follow_truncation();
            }
            let key = self.next_key;
            self.next_key += 1;
            machine.start(&mut out.queue(Owner::Recovery(key)));
            self.under_way.insert(key, RunningRecovery { recovery: machine, directory, returning });
        }
        None
    }

    /// The log directory of a running recovery.
    pub(super) fn home_of(&self, key: u32) -> Option<Uuid> {
        self.under_way.get(&key).map(|it| it.returning.log_directory)
    }

    /// Handles a disk result. Returns the partition once it is recovered.
    pub(super) fn completed(
        &mut self,
        key: u32,
        token: u32,
        result: DiskResult,
        now: Now,
        chunks: &mut Chunks,
        out: &mut Outputs,
    ) -> Result<Option<Partition>, RecoveryFault> {
        let under_way = self.under_way.get_mut(&key).expect("it asked");
        let mut queue = out.queue(Owner::Recovery(key));
        let step = under_way.recovery.completed(token, result, chunks, &mut queue);
        let fault = |error| RecoveryFault { directory: under_way.directory.clone(), error };
        let Some(log) = step.map_err(fault)? else { return Ok(None) };
        let RunningRecovery { returning, directory, .. } =
            self.under_way.remove(&key).expect("still there");
        restore(log, returning, now).map(Some).map_err(|error| RecoveryFault { directory, error })
    }

    /// Ends a recovery whose log directory has failed.
    pub(super) fn give_up(&mut self, key: u32) {
        let under_way = self.under_way.remove(&key).expect("still there");
        self.offline.push(under_way.returning.source);
    }
}

/// The offset in an [`EntryKind::LogStart`] entry.
fn decode_log_start(payload: &[u8]) -> Option<Offset> {
    let offset = i64::from_le_bytes(*payload.first_chunk()?);
    (offset >= 0).then(|| Offset::new(offset))
}

/// Sorts entries by the partition's sequence number. A copy of a partial last block comes after the
/// appends whose bytes it contains.
fn sort(entries: &mut [ReplayedEntry]) {
    let last = if planted(Bug::SortCarriedFirst) { EntryKind::Append } else { EntryKind::Carry };
    entries.sort_by_key(|entry| (entry.meta.sequence, entry.meta.kind == last));
}

pub(super) fn replayed_bytes(entry: &ReplayedEntry) -> Option<ReplayedBytes> {
    let EntryMeta { kind, segment_base_offset, position, .. } = entry.meta;
    let place = crate::log::Place { segment_base_offset, position };
    let bytes = entry.payload.clone();
    match kind {
        EntryKind::Append => Some(ReplayedBytes { place, bytes, is_batch: true }),
        EntryKind::Carry => Some(ReplayedBytes { place, bytes, is_batch: false }),
        _ => None,
    }
}

/// Builds a partition from its checkpoint state and the entries logged after it.
fn restore(mut log: Log, returning: Returning, now: Now) -> Result<Partition, RecoveryError> {
    let Returning { id, settings, leader_epoch, source, .. } = returning;
    let mut state = source.record.unwrap_or_default();
    for entry in &source.entries {
        if entry.meta.sequence > state.sequence {
            apply(&mut state, entry, now)?;
        }
    }
    if state.log.end_offset < log.end_offset() {
        return Err(RecoveryError::Corrupt(log.end()));
    }
    log.set_end_offset(state.log.end_offset);
    if !planted(Bug::ForgetAbortedAtRestart) {
        log.restore_aborted(state.aborted);
    }
    if !planted(Bug::ForgetLogStart) {
        log.set_start_offset(state.log.start_offset);
    }
    let mut partition = Partition::new(id, log, leader_epoch, settings);
    partition.sequence = state.sequence;
    partition.truncation_sequence = state.truncation_sequence;
    if !planted(Bug::LoseProducers) {
        partition.producers = state.producers;
    }
    partition.epochs = state.epochs;
    partition.first_dirty_offset = state.first_dirty_offset;
    let is_wrong = planted(Bug::RestartAtLogEnd);
    partition.set_replicated(Some(if is_wrong {
        state.log.end_offset
    } else {
        state.high_watermark
    }));
    Ok(partition.of_generation(source.generation))
}

/// Applies an entry that was logged after the checkpoint to the checkpoint's state.
fn apply(
    state: &mut PartitionRecord,
    entry: &ReplayedEntry,
    now: Now,
) -> Result<(), RecoveryError> {
    let EntryMeta { kind, sequence, segment_base_offset, position, .. } = entry.meta;
    let place = crate::log::Place { segment_base_offset, position };
    // Detect a missing entry by its sequence number. A gap in the offsets proves nothing, because a
    // follower's log may have valid gaps.
    let (follows, log) = (sequence == state.sequence.next(), &mut state.log);
    match kind {
        EntryKind::Append => {
            let header =
                BatchHeader::decode(&entry.payload).map_err(|_| RecoveryError::Corrupt(place))?;
            apply_batch(state, &header, &entry.payload[HEADER_BYTES..], now)
                .filter(|()| follows)
                .ok_or(RecoveryError::Gap(place))?;
        }
        EntryKind::Synced if !follows => return Err(RecoveryError::Gap(place)),
        EntryKind::Synced => {
            for mut batch in synced::outlines(entry).ok_or(RecoveryError::Corrupt(place))? {
                if planted(Bug::ForgetSyncedProducers) {
                    batch.header.producer_id = ProducerId::new(-1);
                }
                apply_batch(state, &batch.header, &batch.body, now)
                    .ok_or(RecoveryError::Gap(place))?;
            }
            // The earlier segments are sealed, with their transaction indexes.
            state.aborted.retain(|it| it.marker_offset >= segment_base_offset);
        }
        EntryKind::LogStart => {
            let start = decode_log_start(&entry.payload);
            let start = start.filter(|start| follows && *start <= log.end_offset);
            log.start_offset = start.ok_or(RecoveryError::Gap(place))?.max(log.start_offset);
            state.epochs.truncate_start(log.start_offset);
        }
        _ => return Ok(()),
    }
    state.sequence = sequence;
    Ok(())
}

/// Returns `None` if the batch does not continue the log.
fn apply_batch(
    state: &mut PartitionRecord,
    header: &BatchHeader,
    body: &[u8],
    now: Now,
) -> Option<()> {
    let is_gap = header.base_offset > state.log.end_offset && planted(Bug::RefuseGaps);
    (header.base_offset >= state.log.end_offset && !is_gap).then(|| {
        if planted(Bug::MirrorResetNotReplayed) && is_producer_reset(header) {
            state.producers.restore_reset(header.base_offset);
        } else {
            state.aborted.extend(state.producers.appended(header, body, now));
        }
        state.epochs.assign(header.leader_epoch, header.base_offset);
        state.log.end_offset = header.next_offset();
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::MemoryRange;
    use crate::planted::plant;
    use crate::types::{Offset, PartitionIndex, PartitionSequence, Position};

    fn sorted(unsorted: [(u64, EntryKind); 3]) -> [(u64, EntryKind); 3] {
        let mut entries = unsorted.map(|(sequence, kind)| ReplayedEntry {
            meta: EntryMeta {
                kind,
                partition: TopicPartition { topic: Uuid::ZERO, partition: PartitionIndex::new(0) },
                sequence: PartitionSequence::new(sequence),
                segment_base_offset: Offset::ZERO,
                position: Position::ZERO,
            },
            lsn: Lsn::new(0),
            payload: MemoryRange::copy_of(&[]),
        });
        sort(&mut entries);
        entries.map(|entry| (entry.meta.sequence.get(), entry.meta.kind))
    }

    /// A logged copy of a segment's partial last block holds raw bytes. If it were replayed before
    /// the batches in it, those batches would get no index entries.
    #[test]
    fn a_carried_block_is_replayed_after_the_batches_that_it_holds() {
        let [first, block, second] =
            [(1, EntryKind::Append), (1, EntryKind::Carry), (2, EntryKind::Append)];
        assert_eq!(sorted([second, block, first]), [first, block, second]);
        plant(Some(Bug::SortCarriedFirst));
        let wrong = sorted([second, block, first]);
        plant(None);
        assert_ne!(wrong, [first, block, second]);
    }
}
