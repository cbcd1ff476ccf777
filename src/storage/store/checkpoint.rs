//! Checkpoints. A checkpoint syncs the segments, records each partition's progress, and frees the
//! write-ahead log files that recovery no longer needs.
//!
//! The order is: sync the changed segments and their file names; capture their partitions' state;
//! wait until the write-ahead log is durable as far as that state relies on it; durably write one
//! of the two alternating checkpoint files (slots); recycle write-ahead log files.

use core::fmt;
use std::collections::VecDeque;

use flatbuffers::FlatBufferBuilder;

use super::append::Lack;
use super::directories::FIRST;
use super::lanes::{Lane, LaneIndex};
use super::stored::StoredPartition;
use super::{Owner, Store, StoreEvent, StoreFault, record};
use crate::io::{DiskError, DiskOp, DiskQueue, DiskResult};
use crate::planted::{Bug, planted};
use crate::types::{Instant, Now, Offset, PartitionSequence};
use crate::wal::{SLOT_NAMES, SlotWriter};

/// Maximum partitions whose segments are synced concurrently.
const SYNCS_AT_ONCE: usize = 16;

/// An early checkpoint covers at least 1/16 of all bytes that were logged since the start.
const WRITTEN_SHARE: u64 = 16;
/// An early checkpoint needs `first_checkpoint_bytes` for each 16 segments that it syncs. With fewer
/// bytes, another log file is cheaper.
const FIRST_CHECKPOINT_SYNCS: u64 = 16;

const TOKEN_SLOT: u32 = 0;
const TOKEN_NAME: u32 = 1;

/// Progress of the current checkpoint.
#[derive(Debug)]
enum Phase {
    Idle,
    /// Syncing segments. Holds the indexes of the partitions whose sync is queued or in flight.
    Syncing {
        waiting: VecDeque<u32>,
        under_way: Vec<u32>,
    },
    /// Waiting until the write-ahead logs are durable as far as the captured state relies on them.
    AwaitingCommit,
    /// Writing the checkpoint file.
    Writing {
        drains: bool,
    },
}

pub(super) struct Checkpointer {
    phase: Phase,
    /// Partitions with changes that no checkpoint has recorded.
    changed: Vec<u32>,
    /// The last checkpoint record of each partition, by the partition's index in the store.
    records: Vec<Option<Vec<u8>>>,
    /// The records that the current checkpoint has replaced, of partitions that log to lanes. They
    /// come back if the lane fails before it has committed what the new records rely on.
    replaced: Vec<(u32, Option<Vec<u8>>)>,
    builder: FlatBufferBuilder<'static>,
    number: u64,
    last_begin: Instant,
    last_end: Instant,
    hurried: bool,
    /// Set if the last write of the checkpoint file found the device full. Meanwhile neither the
    /// logged bytes nor `hurried` trigger a checkpoint.
    refused: bool,
    /// Set if appends waited for a checkpoint that was refused.
    in_vain: bool,
    /// Set once a checkpoint has made the write-ahead logs of previous runs unnecessary.
    drained: bool,
    /// Progress of the final checkpoint at shutdown.
    stop: StopPhase,
    /// Index and sequence number of each partition that the last checkpoint recorded. A partition
    /// whose sequence number stays the same is idle.
    resting: Vec<(u32, PartitionSequence)>,
    /// Generation of the oldest write-ahead log file with metadata entries that are not in a
    /// metadata snapshot yet.
    pub(super) metadata_generation: Option<u64>,
}

impl fmt::Debug for Checkpointer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Checkpointer({:?})", self.phase)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum StopPhase {
    Running,
    Closing,
    Closed,
}

impl Checkpointer {
    pub(super) fn new() -> Self {
        Self {
            phase: Phase::Idle,
            changed: Vec::new(),
            records: Vec::new(),
            replaced: Vec::new(),
            builder: FlatBufferBuilder::new(),
            number: 0,
            last_begin: Instant::new(0),
            last_end: Instant::new(0),
            hurried: false,
            refused: false,
            in_vain: false,
            drained: false,
            stop: StopPhase::Running,
            resting: Vec::new(),
            metadata_generation: None,
        }
    }

    /// Registers a new partition and marks it as changed. Its state may so far be only in a
    /// previous run's write-ahead log, so the next checkpoint must record it.
    pub(super) fn added(&mut self, slot: u32) {
        if self.records.len() <= slot as usize {
            self.records.resize(slot as usize + 1, None);
        }
        self.records[slot as usize] = None;
        self.changed.push(slot);
    }

    /// Unregisters a partition. Returns its last checkpoint record.
    pub(super) fn removed(&mut self, slot: u32) -> Option<Vec<u8>> {
        self.replaced.retain(|(replaced, _)| *replaced != slot);
        self.records[slot as usize].take()
    }

    /// Stops syncing a partition's log, but keeps its last checkpoint record.
    pub(super) fn set_aside(&mut self, slot: u32) {
        self.changed.retain(|changed| *changed != slot);
        if let Phase::Syncing { waiting, under_way } = &mut self.phase {
            waiting.retain(|waiting| *waiting != slot);
            under_way.retain(|syncing| *syncing != slot);
        }
    }

    /// Marks a partition as changed since a checkpoint last recorded it.
    pub(super) fn changed(&mut self, slot: u32) {
        self.changed.push(slot);
    }

    /// The reusable builder for checkpoint records.
    pub(super) fn builder(&mut self) -> &mut FlatBufferBuilder<'static> {
        &mut self.builder
    }

    /// The partitions with changes that no checkpoint has recorded.
    pub(super) fn unrecorded(&self) -> &[u32] {
        &self.changed
    }

    /// The last instant at which a checkpoint was running: `now` during one, else the end of the
    /// last one.
    #[inline]
    pub(super) fn ran_until(&self, now: Instant) -> Instant {
        if matches!(self.phase, Phase::Idle) { self.last_end } else { now }
    }

    /// Starts the next checkpoint early, because appends wait for the room that it frees.
    pub(super) fn hurry(&mut self) {
        self.hurried = true;
    }

    /// Allows another checkpoint attempt now that the device may have space. If appends are waiting
    /// (`waits`), the attempt starts at once.
    pub(super) fn retry(&mut self, waits: bool) {
        self.refused = false;
        self.in_vain = false;
        self.hurried |= waits;
    }

    /// Whether this shard no longer needs the write-ahead logs of previous runs.
    pub(super) fn is_drained(&self) -> bool {
        self.drained
    }

    /// Whether a checkpoint has been running for longer than `interval`, as on a stalled disk.
    pub(super) fn is_overdue(&self, now: Instant, interval: core::time::Duration) -> bool {
        !matches!(self.phase, Phase::Idle) && now.since(self.last_begin) > interval
    }

    pub(super) fn is_refused(&self) -> bool {
        self.refused
    }
}

impl Store {
    /// Whether a checkpoint would record anything new.
    fn has_checkpoint_work(&self) -> bool {
        let Checkpointer { refused, changed, .. } = &self.checkpointer;
        !changed.is_empty() || *refused || self.transfers.awaits_checkpoint()
    }

    pub(super) fn checkpoint_deadline(&self) -> Option<Instant> {
        let Checkpointer { resting, phase, last_begin, .. } = &self.checkpointer;
        ((self.has_checkpoint_work() || !resting.is_empty()) && matches!(phase, Phase::Idle))
            .then(|| last_begin.after(self.config.checkpoint_interval))
    }

    /// Sets the generation of the oldest write-ahead log file with metadata entries that are not in
    /// a metadata snapshot yet.
    pub fn set_metadata_generation(&mut self, generation: Option<u64>) {
        let freed = generation > self.checkpointer.metadata_generation || generation.is_none();
        self.checkpointer.metadata_generation = generation;
        if freed && self.waits_for_checkpoint() {
            // A new metadata snapshot has made old write-ahead log files unnecessary. Run a
            // checkpoint now to free them for the waiting appends.
            self.checkpointer.hurry();
        }
    }

    /// Whether appends wait for a checkpoint to free room.
    pub(super) fn waits_for_checkpoint(&self) -> bool {
        let lacks = |lane: &Lane| matches!(lane.shortage, Some((Lack::Checkpoint, _)));
        self.room_wanted > Some(Lack::Commit) || self.lanes.others.iter().any(lacks)
    }

    /// Whether appends to this log wait for a checkpoint.
    #[inline]
    pub(super) fn lacks_checkpoint(&self, lane: LaneIndex) -> bool {
        let lack = match lane {
            LaneIndex::FIRST => self.room_wanted,
            _ => self.lanes[lane].shortage.map(|(lack, _)| lack),
        };
        lack > Some(Lack::Commit)
    }

    /// Whether checkpoints cannot free room in this log because a device is full, so that waiting
    /// appends need disk space first.
    #[inline]
    pub(super) fn checkpoints_are_in_vain(&self, lane: LaneIndex) -> bool {
        self.checkpointer.in_vain
            || self.lanes[lane].checkpoints.in_vain
            || self.lanes.others.iter().any(Lane::is_stuck)
    }

    /// Whether enough was logged for a checkpoint. A log grows until it holds the bytes between two
    /// checkpoints, and a new file costs more than a recycled one: it is filled with zeros, or its
    /// commits write metadata. Checkpoints are therefore frequent after a start.
    #[inline]
    fn checkpoint_is_due(&self) -> bool {
        let (logged, first) =
            (self.lanes.uncheckpointed_bytes(), self.config.first_checkpoint_bytes);
        if logged < first {
            return false;
        }
        let written: u64 = self.wals().map(|wal| wal.written().1).sum();
        let syncs = self.checkpointer.changed.len() as u64 * (first / FIRST_CHECKPOINT_SYNCS);
        logged >= (written / WRITTEN_SHARE).max(syncs).min(self.config.checkpoint_bytes)
    }

    /// Whether the next checkpoint is due already while this one runs.
    pub(super) fn checkpoint_is_late(&self) -> bool {
        !matches!(self.checkpointer.phase, Phase::Idle)
            && self.lanes.uncheckpointed_bytes() >= self.config.checkpoint_bytes
    }

    /// Whether all partitions are recovered, so that a checkpoint would omit none.
    fn speaks_for_all(&self) -> bool {
        self.recovered || (planted(Bug::CheckpointBeforeRecovery) && self.is_open())
    }

    pub(super) fn tick_checkpoint(&mut self, now: Now) {
        let due = self.checkpoint_deadline();
        if self.speaks_for_all() && due.is_some_and(|due| due <= now.instant) {
            self.rest_idle();
            self.checkpointer.last_begin = now.instant;
            if self.has_checkpoint_work() {
                self.begin_checkpoint(now);
            }
        }
        self.continue_checkpoint(now);
    }

    /// Starts a checkpoint if one is needed, and advances the current one as far as possible.
    pub(super) fn continue_checkpoint(&mut self, now: Now) {
        if matches!(self.checkpointer.phase, Phase::Idle) {
            let wanted =
                self.checkpointer.hurried || self.checkpoint_is_due() || !self.checkpointer.drained;
            let closing = self.stopping && self.checkpointer.stop != StopPhase::Closed;
            let needed = closing || (wanted && !self.checkpointer.refused);
            if !needed || !self.speaks_for_all() {
                return;
            }
            self.begin_checkpoint(now);
        }
        self.sync_partitions();
        let is_committed = |lane: &Lane| {
            lane.has_settled(lane.checkpoints.awaited)
                || (lane.directory != FIRST && planted(Bug::CheckpointBeforeLane))
        };
        if matches!(self.checkpointer.phase, Phase::AwaitingCommit)
            && self.lanes.iter().all(is_committed)
        {
            self.write_slot();
        }
    }

    fn begin_checkpoint(&mut self, now: Now) {
        assert!(self.speaks_for_all(), "a checkpoint speaks for every partition");
        if self.stopping && self.checkpointer.stop == StopPhase::Running && self.is_quiet() {
            self.close_partitions();
        }
        let checkpointer = &mut self.checkpointer;
        checkpointer.last_begin = now.instant;
        for Lane { wal, checkpoints, .. } in self.lanes.iter_mut() {
            checkpoints.written_bytes = wal.written().1;
            checkpoints.newest_generation = wal.newest_generation();
            checkpoints.free_bytes = wal.free_bytes();
        }
        checkpointer.hurried = false;
        let mut changed = std::mem::take(&mut checkpointer.changed);
        // Also wait for the segment syncs of partitions that bypass the write-ahead log. If such a
        // sync stalls, checkpoints that did not wait would repeat without freeing a file, and each
        // would use up more of the write-ahead log's reserved room.
        let awaits_segment =
            |slot: &u32| self.bypass.awaits_segment(*slot, &self.partitions[*slot as usize].log);
        changed.extend(self.bypass.slots().filter(awaits_segment));
        changed.sort_unstable();
        changed.dedup();
        let waiting = VecDeque::from(changed);
        checkpointer.phase = Phase::Syncing { waiting, under_way: Vec::new() };
    }

    /// Whether no append is waiting to become durable.
    fn is_quiet(&self) -> bool {
        // Appends that a failed lane has lost become durable in an archive.
        self.lanes.open().all(|lane| lane.wal.is_idle())
            && self.bypass.is_empty()
            && !self.offline.is_archiving()
    }

    /// Seals the active segment of every partition for shutdown.
    fn close_partitions(&mut self) {
        self.checkpointer.stop = StopPhase::Closing;
        let slots: Vec<u32> = self.slots_in_order();
        for slot in &slots {
            let partition = &mut self.partitions[*slot as usize];
            let snapshot = partition.producers.segment_snapshot(partition.settings.tiering);
            let snapshot = (!partition.producers.is_empty()).then_some(snapshot);
            let mut queue = DiskQueue::new(Owner::Log(*slot).encode(), &mut self.requests);
            partition.log.stop(snapshot, &mut queue);
        }
        self.checkpointer.changed = slots;
    }

    /// The indexes of all partitions that are online and not deleted.
    fn slots_in_order(&self) -> Vec<u32> {
        let slots = self.partitions.iter().filter_map(|(slot, partition)| {
            let slot = u32::try_from(slot).expect("few");
            let is_online = self.directories.is_online(partition.log.log_directory());
            // A deleted partition stays in `partitions` until its last commit completes.
            (is_online && self.slots.get(&partition.id) == Some(&slot)).then_some(slot)
        });
        slots.collect()
    }

    fn sync_partitions(&mut self) {
        let Phase::Syncing { waiting, under_way } = &mut self.checkpointer.phase else { return };
        let mut taken = Vec::new();
        loop {
            while under_way.len() < SYNCS_AT_ONCE
                && let Some(slot) = waiting.pop_front()
            {
                if !self.bypass.has(slot) {
                    let mut queue = DiskQueue::new(Owner::Log(slot).encode(), &mut self.requests);
                    self.partitions[slot as usize].log.sync(&mut queue);
                }
                under_way.push(slot);
            }
            // A partition that bypasses the write-ahead log may always have new unsynced appends.
            // So wait only for its current segment sync, not until all its bytes are synced.
            let is_synced = |slot: &u32| {
                let log = &self.partitions[*slot as usize].log;
                match self.bypass.has(*slot) {
                    true => !self.bypass.awaits_segment(*slot, log),
                    false => log.is_synced(),
                }
            };
            let Some(at) = under_way.iter().position(is_synced) else { break };
            taken.push(under_way.swap_remove(at));
        }
        let done = waiting.is_empty() && under_way.is_empty();
        for slot in taken {
            self.settle_lane(slot);
            self.take_state(slot);
            self.carry_old_block(slot);
        }
        if done {
            self.slots_in_order().into_iter().for_each(|slot| self.carry_old_block(slot));
            self.lanes.iter_mut().for_each(|lane| lane.checkpoints.awaited = lane.wal.last_lsn());
            self.checkpointer.phase = Phase::AwaitingCommit;
        }
    }

    /// Records the state of a partition whose segments have been synced for this checkpoint.
    fn take_state(&mut self, slot: u32) {
        if self.bypass.has(slot) {
            if let Some(state) = self.take_logged_state(slot) {
                self.replace_record(slot, state);
            }
            return self.checkpointer.changed.push(slot);
        }
        self.bypass.recorded(slot);
        self.partitions[slot as usize].recorded();
        let record = self.record_of(slot);
        self.replace_record(slot, record);
        let partition = &self.partitions[slot as usize];
        self.checkpointer.resting.push((slot, partition.sequence));
        if !partition.log.is_clean() {
            // A new segment was started during the sync and is not synced yet. Keep the partition
            // marked as changed, so that the next checkpoint syncs it even without further appends.
            self.checkpointer.changed.push(slot);
        }
    }

    fn replace_record(&mut self, slot: u32, record: Vec<u8>) {
        let previous = self.checkpointer.records[slot as usize].replace(record);
        if self.partitions[slot as usize].lane != LaneIndex::FIRST {
            self.checkpointer.replaced.push((slot, previous));
        }
    }

    /// Restores the previous records of a failed lane's partitions. All logs then keep their files
    /// until those partitions are archived: the lane may also have lost a copy of a partial block
    /// whose original is in an earlier log.
    pub(super) fn withdraw_records(&mut self, lane: LaneIndex) {
        let Checkpointer { replaced, records, .. } = &mut self.checkpointer;
        let is_in_lane = |slot: u32| self.partitions[slot as usize].lane == lane;
        for (slot, previous) in replaced.extract_if(.., |(slot, _)| is_in_lane(*slot)) {
            records[slot as usize] = previous;
        }
        let partitions = self.partitions.iter_mut().map(|(_, partition)| partition);
        partitions.filter(|partition| partition.lane == lane).for_each(StoredPartition::arrived);
    }

    /// The state of a partition as a checkpoint would take it now.
    pub(super) fn record_of(&mut self, slot: u32) -> Vec<u8> {
        let partition = &self.partitions[slot as usize];
        let log = partition.log.checkpoint();
        record::encode(&mut self.checkpointer.builder, partition, &log, partition.sequence)
    }

    /// Releases the memory and files of partitions that have been idle since the last checkpoint.
    fn rest_idle(&mut self) {
        for (slot, sequence) in std::mem::take(&mut self.checkpointer.resting) {
            if let Some(partition) = self.partitions.get_mut(slot as usize)
                && partition.sequence == sequence
            {
                partition.log.rest_if_small(&mut self.chunks);
            }
        }
    }

    fn write_slot(&mut self) {
        self.cover_arrivals();
        let (drains, claims) = self.plan_replay(self.checkpointer.stop == StopPhase::Closing);
        let Lane { wal, checkpoints, .. } = &self.lanes.first;
        let checkpointer = &mut self.checkpointer;
        checkpointer.number += 1;
        checkpointer.replaced.clear();
        let mut writer = SlotWriter::default();
        let records = checkpointer.records.iter().flatten().chain(self.transfers.kept_records());
        records.for_each(|record| writer.push(record));
        claims.iter().for_each(|claim| writer.claim(claim));
        let bytes = writer.finish(wal.id(), checkpointer.number, checkpoints.next_generation);
        let slots = if planted(Bug::OverwriteSlot) { 1 } else { SLOT_NAMES.len() as u64 };
        let name = SLOT_NAMES[(checkpointer.number % slots) as usize];
        let path = wal.directory().join(name);
        checkpointer.phase = Phase::Writing { drains };
        let mut queue = DiskQueue::new(Owner::Checkpoint.encode(), &mut self.requests);
        queue.push(TOKEN_SLOT, DiskOp::WriteFile { path, bytes });
    }

    pub(super) fn checkpoint_completed(
        &mut self,
        token: u32,
        result: DiskResult,
        now: Now,
    ) -> Result<(), StoreFault> {
        let refused = matches!(result, Err(DiskError::Full));
        if refused && self.checkpointer.stop == StopPhase::Running {
            // The device is full. The previous checkpoint stays valid; retry when there is space.
            self.checkpointer.number -= 1;
            self.checkpointer.phase = Phase::Idle;
            self.checkpointer.refused = true;
            self.checkpointer.in_vain = self.waits_for_checkpoint();
            return Ok(());
        }
        result.map_err(StoreFault::Checkpoint)?;
        self.checkpointer.refused = false;
        if token == TOKEN_SLOT && self.checkpointer.number <= SLOT_NAMES.len() as u64 {
            let path = self.wal().directory().clone();
            let mut queue = DiskQueue::new(Owner::Checkpoint.encode(), &mut self.requests);
            queue.push(TOKEN_NAME, DiskOp::SyncDirectory { path });
            return Ok(());
        }
        let Phase::Writing { drains } = self.checkpointer.phase else {
            unreachable!("a slot was being written")
        };
        self.figures.checkpointed(self.checkpointer.last_begin, now.instant);
        self.checkpointer.last_end = now.instant;
        self.checkpointer.phase = Phase::Idle;
        self.checkpointer.in_vain = false;
        self.lanes.indexes().for_each(|lane| self.recycle(lane));
        if drains && !self.checkpointer.drained {
            self.checkpointer.drained = true;
            self.lanes.iter_mut().for_each(|lane| lane.wal.set_earlier_bytes(0));
            self.events.push(StoreEvent::Drained);
        }
        self.release_sources();
        if self.checkpointer.stop == StopPhase::Closing {
            self.checkpointer.stop = StopPhase::Closed;
            self.events.push(StoreEvent::Stopped);
        }
        if self.room_wanted == Some(Lack::Memory)
            && !self.chunks.has_room(self.chunks.bytes_max() / 2)
        {
            self.relieve();
        }
        self.segments_recorded();
        self.expire_producers(now);
        Ok(())
    }

    /// Tells each log which of its segments the durable checkpoint refers to. Recovery no longer
    /// needs earlier segments.
    fn segments_recorded(&mut self) {
        for (slot, partition) in &mut self.partitions {
            if !self.directories.is_online(partition.log.log_directory()) {
                continue;
            }
            let owner = Owner::Log(u32::try_from(slot).expect("few"));
            let mut queue = DiskQueue::new(owner.encode(), &mut self.requests);
            let segment = partition.recorded_segment();
            if segment > Offset::ZERO {
                partition.log.set_checkpointed(segment, &mut queue);
            }
        }
    }

    fn expire_producers(&mut self, now: Now) {
        for (_, partition) in &mut self.partitions {
            partition.producers.expire(now, self.config.producer_expiry);
        }
    }
}
