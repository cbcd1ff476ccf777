//! Checkpoints. A checkpoint syncs the segments, records each partition's progress, and frees the
//! write-ahead log files that recovery no longer needs.
//!
//! The order is: sync the changed segments and their file names; capture their partitions' state;
//! wait until the write-ahead log is durable as far as that state relies on it; durably write one
//! of the two alternating checkpoint files (slots); recycle write-ahead log files.

use std::collections::VecDeque;

use super::{CommitLane, Committer, LaneIndex};
use crate::io::{DiskError, DiskOp, DiskResult};
use crate::log::Chunks;
use crate::planted::{Bug, planted};
use crate::store::directories::{Directories, FIRST};
use crate::store::output::Outputs;
use crate::store::table::{PartitionTable, StoredPartition};
use crate::store::{Owner, StoreConfig, StoreEvent, StoreFault};
use crate::types::{Instant, Now, PartitionSequence};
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
#[derive(Debug, Default)]
enum Phase {
    #[default]
    Idle,
    /// Syncing segments. Holds the indexes of the partitions whose sync is queued or in flight.
    Syncing { waiting: VecDeque<u32>, under_way: Vec<u32> },
    /// Waiting until the write-ahead logs are durable as far as the captured state relies on them.
    AwaitingCommit,
    /// Writing the checkpoint file.
    Writing { drains: bool },
}

#[derive(Debug, Default)]
pub(crate) struct Checkpointer {
    phase: Phase,
    /// The last checkpoint record of each partition, by the partition's index in the store.
    records: Vec<Option<Vec<u8>>>,
    /// The records that the current checkpoint has replaced, of partitions that log to lanes. They
    /// come back if the lane fails before it has committed what the new records rely on.
    replaced: Vec<(u32, Option<Vec<u8>>)>,
    number: u64,
    last_begin: Instant,
    last_end: Instant,
    /// Set if the last write of the checkpoint file found the device full. Meanwhile neither the
    /// logged bytes nor waiting appends trigger a checkpoint.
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

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum StopPhase {
    #[default]
    Running,
    Closing,
    Closed,
}

impl Checkpointer {
    /// Unregisters a partition. Returns its last checkpoint record.
    pub(super) fn removed(&mut self, slot: u32) -> Option<Vec<u8>> {
        self.replaced.retain(|(replaced, _)| *replaced != slot);
        self.records.get_mut(slot as usize)?.take()
    }

    /// Stops syncing a partition's log, but keeps its last checkpoint record.
    pub(super) fn set_aside(&mut self, slot: u32) {
        if let Phase::Syncing { waiting, under_way } = &mut self.phase {
            waiting.retain(|waiting| *waiting != slot);
            under_way.retain(|syncing| *syncing != slot);
        }
    }

    /// The last instant at which a checkpoint was running: `now` during one, else the end of the
    /// last one.
    #[inline]
    pub(crate) fn ran_until(&self, now: Instant) -> Instant {
        if self.is_idle() { self.last_end } else { now }
    }

    /// Whether this shard no longer needs the write-ahead logs of previous runs.
    pub(super) fn is_drained(&self) -> bool {
        self.drained
    }

    /// Whether a checkpoint has been running for longer than `interval`, as on a stalled disk.
    pub(super) fn is_overdue(&self, now: Instant, interval: core::time::Duration) -> bool {
        !self.is_idle() && now.since(self.last_begin) > interval
    }

    pub(super) fn is_refused(&self) -> bool {
        self.refused
    }

    pub(crate) fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Idle)
    }

    /// Allows another checkpoint attempt now that the device may have space.
    pub(super) fn retry(&mut self) {
        (self.refused, self.in_vain) = (false, false);
    }

    fn replace_record(&mut self, slot: u32, record: Vec<u8>, table: &PartitionTable) {
        self.records.resize(self.records.len().max(slot as usize + 1), None);
        let previous = self.records[slot as usize].replace(record);
        if table[slot].lane() != LaneIndex::FIRST {
            self.replaced.push((slot, previous));
        }
    }

    /// Restores the previous records of a failed lane's partitions. All logs then keep their files
    /// until those partitions are archived: the lane may also have lost a copy of a partial block
    /// whose original is in an earlier log.
    pub(super) fn withdraw_records(&mut self, lane: LaneIndex, table: &mut PartitionTable) {
        let Self { replaced, records, .. } = self;
        let is_in_lane = |slot: u32| table[slot].lane() == lane;
        for (slot, previous) in replaced.extract_if(.., |(slot, _)| is_in_lane(*slot)) {
            records[slot as usize] = previous;
        }
        let partitions = table.iter_mut().map(|(_, partition)| partition);
        partitions.filter(|partition| partition.lane() == lane).for_each(StoredPartition::arrived);
    }
}

impl Committer {
    /// Starts a new partition without a checkpoint record, also if its slot was used before.
    pub(crate) fn added(&mut self, slot: u32) {
        self.checkpointer.records.get_mut(slot as usize).and_then(Option::take);
    }

    /// Whether a checkpoint would record anything new.
    pub(crate) fn has_checkpoint_work(&self, table: &PartitionTable) -> bool {
        !table.changed().is_empty()
            || self.checkpointer.refused
            || self.handovers.awaits_checkpoint()
    }

    pub(crate) fn checkpoint_deadline(
        &self,
        config: &StoreConfig,
        table: &PartitionTable,
    ) -> Option<Instant> {
        let Checkpointer { resting, phase, last_begin, .. } = &self.checkpointer;
        ((self.has_checkpoint_work(table) || !resting.is_empty()) && matches!(phase, Phase::Idle))
            .then(|| last_begin.after(config.checkpoint_interval))
    }

    pub(crate) fn set_metadata_generation(&mut self, generation: Option<u64>, out: &mut Outputs) {
        let freed = generation > self.checkpointer.metadata_generation || generation.is_none();
        self.checkpointer.metadata_generation = generation;
        if freed && self.waits_for_checkpoint() {
            // A new metadata snapshot has made old write-ahead log files unnecessary. Run a
            // checkpoint now to free them for the waiting appends.
            out.want_checkpoint();
        }
    }

    /// Whether checkpoints cannot free room in this log because a device is full, so that waiting
    /// appends need disk space first.
    #[inline]
    pub(super) fn checkpoints_are_in_vain(&self, lane: LaneIndex) -> bool {
        self.checkpointer.in_vain
            || self.lanes[lane].checkpoints().in_vain
            || self.lanes.others.iter().any(CommitLane::is_stuck)
    }

    /// Whether enough was logged for a checkpoint. A log grows until it holds the bytes between two
    /// checkpoints, and a new file costs more than a recycled one: it is filled with zeros, or its
    /// commits write metadata. Checkpoints are therefore frequent after a start.
    #[inline]
    fn checkpoint_is_due(&self, config: &StoreConfig, table: &PartitionTable) -> bool {
        let (logged, first) = (self.lanes.uncheckpointed_bytes(), config.first_checkpoint_bytes);
        if logged < first {
            return false;
        }
        let written: u64 = self.lanes.iter().map(|lane| lane.wal().written().1).sum();
        let syncs = table.changed().len() as u64 * (first / FIRST_CHECKPOINT_SYNCS);
        logged >= (written / WRITTEN_SHARE).max(syncs).min(config.checkpoint_bytes)
    }

    /// Whether the next checkpoint is due already while this one runs.
    pub(super) fn checkpoint_is_late(&self, config: &StoreConfig) -> bool {
        !matches!(self.checkpointer.phase, Phase::Idle)
            && self.lanes.uncheckpointed_bytes() >= config.checkpoint_bytes
    }

    /// Whether a checkpoint should begin before its interval has passed.
    #[inline]
    pub(crate) fn needs_checkpoint(
        &self,
        is_stopping: bool,
        config: &StoreConfig,
        table: &PartitionTable,
        out: &Outputs,
    ) -> bool {
        let Checkpointer { drained, stop, refused, .. } = self.checkpointer;
        let wanted = out.wants_checkpoint() || self.checkpoint_is_due(config, table) || !drained;
        (is_stopping && stop != StopPhase::Closed) || (wanted && !refused)
    }

    /// Advances the current checkpoint as far as possible.
    pub(crate) fn advance_checkpoint(
        &mut self,
        is_stopping: bool,
        directories: &Directories,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        self.sync_partitions(is_stopping, directories, table, out);
        let is_committed = |lane: &CommitLane| {
            lane.has_settled(lane.checkpoints().awaited)
                || (lane.directory() != FIRST && planted(Bug::CheckpointBeforeLane))
        };
        if matches!(self.checkpointer.phase, Phase::AwaitingCommit)
            && self.lanes.iter().all(is_committed)
        {
            self.write_slot(directories, table, out);
        }
    }

    pub(crate) fn begin_checkpoint(
        &mut self,
        now: Now,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let checkpointer = &mut self.checkpointer;
        checkpointer.last_begin = now.instant;
        self.lanes.iter_mut().for_each(CommitLane::checkpoint_begun);
        out.checkpoint_begun();
        let mut changed = table.replace_changed(Vec::new());
        // Also wait for the segment syncs of partitions that bypass the write-ahead log. If such a
        // sync stalls, checkpoints that did not wait would repeat without freeing a file, and each
        // would use up more of the write-ahead log's reserved room.
        let awaits_segment = |slot: &u32| self.bypass.awaits_segment(*slot, &table[*slot].log);
        changed.extend(self.bypass.slots().filter(awaits_segment));
        changed.sort_unstable();
        changed.dedup();
        let waiting = VecDeque::from(changed);
        checkpointer.phase = Phase::Syncing { waiting, under_way: Vec::new() };
    }

    /// Seals the active segment of every partition for shutdown, once all appends are durable.
    pub(crate) fn close_partitions(
        &mut self,
        directories: &Directories,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let is_quiet = self.lanes.open().all(|lane| lane.wal().is_idle()) && self.bypass.is_empty();
        if self.checkpointer.stop != StopPhase::Running || !is_quiet {
            return;
        }
        self.checkpointer.stop = StopPhase::Closing;
        let slots: Vec<u32> = table.listed_in(|place| directories.is_online(place));
        for slot in &slots {
            let partition = &mut table[*slot];
            let snapshot = partition.producers.segment_snapshot(partition.settings.tiering);
            let snapshot = (!partition.producers.is_empty()).then_some(snapshot);
            partition.log.stop(snapshot, &mut out.queue(Owner::Log(*slot)));
        }
        table.replace_changed(slots);
    }

    fn sync_partitions(
        &mut self,
        is_stopping: bool,
        directories: &Directories,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let Phase::Syncing { waiting, under_way } = &mut self.checkpointer.phase else { return };
        let mut taken = Vec::new();
        loop {
            while under_way.len() < SYNCS_AT_ONCE
                && let Some(slot) = waiting.pop_front()
            {
                if !self.bypass.is_syncing(slot) {
                    table[slot].log.sync(&mut out.queue(Owner::Log(slot)));
                }
                under_way.push(slot);
            }
            under_way.iter().for_each(|slot| self.bypass.want_state(*slot));
            // A partition that bypasses the write-ahead log may always have new unsynced appends.
            // So wait only for its current segment sync, not until all its bytes are synced.
            let is_synced = |slot: &u32| {
                let log = &table[*slot].log;
                match self.bypass.has(*slot) && !planted(Bug::RecordPendingBatches) {
                    true => !self.bypass.awaits_segment(*slot, log),
                    false => log.is_synced(),
                }
            };
            let Some(at) = under_way.iter().position(is_synced) else { break };
            taken.push(under_way.swap_remove(at));
        }
        let done = waiting.is_empty() && under_way.is_empty();
        for slot in taken {
            self.settle_lane(slot, is_stopping, table);
            self.take_state(slot, table);
            self.carry_old_block(slot, table);
        }
        if done {
            let slots = table.listed_in(|place| directories.is_online(place));
            slots.into_iter().for_each(|slot| self.carry_old_block(slot, table));
            self.lanes.iter_mut().for_each(CommitLane::states_captured);
            self.checkpointer.phase = Phase::AwaitingCommit;
        }
    }

    /// Records the state of a partition whose segments have been synced for this checkpoint.
    fn take_state(&mut self, slot: u32, table: &mut PartitionTable) {
        if self.bypass.has(slot) && !planted(Bug::RecordPendingBatches) {
            if let Some(state) = self.bypass.take_logged_state(slot, table) {
                self.checkpointer.replace_record(slot, state, table);
            }
            return table.mark_changed(slot);
        }
        self.bypass.recorded(slot);
        table[slot].recorded();
        let record = table.record_of(slot);
        self.checkpointer.replace_record(slot, record, table);
        let partition = &table[slot];
        self.checkpointer.resting.push((slot, partition.sequence));
        if !partition.log.is_clean() {
            // A new segment was started during the sync and is not synced yet. Keep the partition
            // marked as changed, so that the next checkpoint syncs it even without further appends.
            table.mark_changed(slot);
        }
    }

    /// Begins the next checkpoint interval. Releases the memory and files of partitions that have
    /// been idle since the last checkpoint.
    pub(crate) fn begin_interval(
        &mut self,
        now: Instant,
        chunks: &mut Chunks,
        table: &mut PartitionTable,
    ) {
        self.checkpointer.last_begin = now;
        for (slot, sequence) in std::mem::take(&mut self.checkpointer.resting) {
            if let Some(partition) = table.get_mut(slot)
                && partition.sequence == sequence
            {
                partition.log.rest_if_small(chunks);
            }
        }
    }

    fn write_slot(&mut self, directories: &Directories, table: &PartitionTable, out: &mut Outputs) {
        self.handovers.cover_arrivals(table);
        let (drains, claims) =
            self.plan_replay(self.checkpointer.stop == StopPhase::Closing, directories, table, out);
        let (wal, checkpoints) = (self.lanes.first.wal(), self.lanes.first.checkpoints());
        let checkpointer = &mut self.checkpointer;
        checkpointer.number += 1;
        checkpointer.replaced.clear();
        let mut writer = SlotWriter::default();
        let records = checkpointer.records.iter().flatten().chain(self.handovers.kept_records());
        records.for_each(|record| writer.push(record));
        claims.iter().for_each(|claim| writer.claim(claim));
        let bytes = writer.finish(wal.id(), checkpointer.number, checkpoints.next_generation);
        let slots = if planted(Bug::OverwriteSlot) { 1 } else { SLOT_NAMES.len() as u64 };
        let name = SLOT_NAMES[(checkpointer.number % slots) as usize];
        let path = wal.directory().join(name);
        checkpointer.phase = Phase::Writing { drains };
        let mut queue = out.queue(Owner::Checkpoint);
        queue.push(TOKEN_SLOT, DiskOp::WriteFile { path, bytes });
    }

    /// Handles a disk result. Returns whether the checkpoint has become durable.
    pub(crate) fn checkpoint_completed(
        &mut self,
        token: u32,
        result: DiskResult,
        now: Now,
        is_stopping: bool,
        table: &PartitionTable,
        out: &mut Outputs,
    ) -> Result<bool, StoreFault> {
        let refused = matches!(result, Err(DiskError::Full));
        if refused && self.checkpointer.stop == StopPhase::Running {
            // The device is full. The previous checkpoint stays valid; retry when there is space.
            self.checkpointer.number -= 1;
            self.checkpointer.phase = Phase::Idle;
            self.checkpointer.refused = true;
            self.checkpointer.in_vain = self.waits_for_checkpoint();
            return Ok(false);
        }
        result.map_err(StoreFault::Checkpoint)?;
        self.checkpointer.refused = false;
        if token == TOKEN_SLOT && self.checkpointer.number <= SLOT_NAMES.len() as u64 {
            let path = self.lanes.first.wal().directory().clone();
            let mut queue = out.queue(Owner::Checkpoint);
            queue.push(TOKEN_NAME, DiskOp::SyncDirectory { path });
            return Ok(false);
        }
        let Phase::Writing { drains } = self.checkpointer.phase else {
            unreachable!("a slot was being written")
        };
        out.figures_mut().checkpointed(self.checkpointer.last_begin, now.instant);
        self.checkpointer.last_end = now.instant;
        self.checkpointer.phase = Phase::Idle;
        self.checkpointer.in_vain = false;
        self.lanes.indexes().for_each(|lane| self.recycle(lane, table, out));
        if drains && !self.checkpointer.drained {
            self.checkpointer.drained = true;
            self.lanes.iter_mut().for_each(|lane| lane.set_earlier_bytes(0));
            out.events().push(StoreEvent::Drained);
        }
        self.release_sources(is_stopping, out);
        if self.checkpointer.stop == StopPhase::Closing {
            self.checkpointer.stop = StopPhase::Closed;
            out.events().push(StoreEvent::Stopped);
        }
        Ok(true)
    }
}
