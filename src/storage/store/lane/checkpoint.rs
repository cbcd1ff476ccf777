//! Checkpoints. A checkpoint syncs the segments, records each partition's progress, and frees the
//! write-ahead log files that recovery no longer needs.
//!
//! The order is: sync the changed segments and their file names; capture their partitions' state;
//! wait until the write-ahead log is durable as far as that state relies on it; durably write one
//! of the two alternating checkpoint files (slots); recycle write-ahead log files.
//!
//! Each lane has its own checkpoints, on its own disk. Only the final checkpoint of a clean stop is
//! shared: the first log writes it for all lanes, so that the next start needs none of them.

use std::collections::VecDeque;

use super::{CommitLane, Committer, LaneIndex};
use crate::io::{DiskError, DiskOp, DiskResult};
use crate::log::Chunks;
use crate::planted::{Bug, planted};
use crate::store::directories::Directories;
use crate::store::output::Outputs;
use crate::store::table::PartitionTable;
use crate::store::{CHECKPOINTS_PER_LOG, DiskShortage, Owner, StoreConfig, StoreEvent};
use crate::types::{Instant, Now, PartitionSequence};
use crate::wal::{SLOT_NAMES, SlotWriter, WalLimits};

/// Maximum partitions whose segments are synced concurrently.
const SYNCS_AT_ONCE: usize = 16;

/// An early checkpoint covers at least 1/16 of all bytes that were logged since the start.
const WRITTEN_SHARE: u64 = 16;
/// An early checkpoint needs `first_checkpoint_bytes` for each 16 segments that it syncs. With fewer
/// bytes, another log file is cheaper.
const FIRST_CHECKPOINT_SYNCS: u64 = 16;
/// A log of at least this many times `first_file_bytes` may be half full before a checkpoint. The other
/// half must hold the file in use, a free file, and the commits during the checkpoint.
const HALF_FILLED_FILES_MIN: u64 = 64;

const TOKEN_SLOT: u32 = 0;
const TOKEN_NAME: u32 = 1;

/// Progress of the current checkpoint.
#[derive(Debug, Default)]
enum Phase {
    #[default]
    Idle,
    /// Syncing segments. Holds the indexes of the partitions whose sync is queued or in flight.
    Syncing { waiting: VecDeque<u32>, under_way: Vec<u32> },
    /// Waiting until the write-ahead log is durable as far as the captured state relies on it.
    AwaitingCommit,
    /// Writing the checkpoint file.
    Writing { drains: bool },
}

/// The checkpoints of one lane.
#[derive(Debug, Default)]
pub(crate) struct Checkpointer {
    phase: Phase,
    /// The last checkpoint record of each partition, by the partition's index in the store.
    records: Vec<Option<Vec<u8>>>,
    /// Set if work waits for the next checkpoint.
    pub(super) is_wanted: bool,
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
    /// No further checkpoint runs.
    Closed,
}

impl Checkpointer {
    /// Unregisters a partition. Returns its last checkpoint record.
    pub(super) fn removed(&mut self, slot: u32) -> Option<Vec<u8>> {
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

    /// Whether this lane no longer needs the write-ahead logs of previous runs.
    pub(super) fn is_drained(&self) -> bool {
        self.drained
    }

    /// Whether a checkpoint has been running for longer than `interval`, as on a stalled disk.
    pub(super) fn is_overdue(&self, now: Instant, interval: core::time::Duration) -> bool {
        !self.is_idle() && now.since(self.last_begin) > interval
    }

    pub(crate) fn is_refused(&self) -> bool {
        self.refused
    }

    pub(crate) fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Idle)
    }

    /// Allows another checkpoint attempt now that the device may have space.
    pub(super) fn retry(&mut self) {
        (self.refused, self.in_vain) = (false, false);
    }

    pub(super) fn awaits_disk(&self) -> bool {
        matches!(self.phase, Phase::Syncing { .. } | Phase::Writing { .. })
    }

    /// The partitions whose segments the running checkpoint has asked to sync.
    pub(super) fn syncing_slots(&self) -> impl Iterator<Item = &u32> {
        let slots = match &self.phase {
            Phase::Syncing { under_way, .. } => Some(under_way),
            _ => None,
        };
        slots.into_iter().flatten()
    }

    /// Ends the lane's checkpoints. Its last durable one stays valid, since no more files are freed.
    pub(super) fn end(&mut self) {
        (self.phase, self.stop) = (Phase::Idle, StopPhase::Closed);
    }

    fn replace_record(&mut self, slot: u32, record: Vec<u8>) {
        self.records.resize(self.records.len().max(slot as usize + 1), None);
        self.records[slot as usize] = Some(record);
    }
}

/// The slots of a lane's partitions that are neither deleted nor offline.
fn served_by(lane: LaneIndex, directories: &Directories, table: &PartitionTable) -> Vec<u32> {
    let mut slots = table.listed_in(|place| directories.is_online(place));
    slots.retain(|slot| table[*slot].lane() == lane);
    slots
}

impl Committer {
    /// Starts a lane's next checkpoint early. The first log stands in for a closed lane.
    pub(crate) fn want_checkpoint(&mut self, lane: LaneIndex, out: &mut Outputs) {
        if !self.lanes.are_several() {
            return out.want_checkpoint();
        }
        let lane = if self.lanes[lane].is_closed() { LaneIndex::FIRST } else { lane };
        self.lanes[lane].checkpointer.is_wanted = true;
    }

    /// Whether a checkpoint would record anything new.
    #[inline]
    pub(crate) fn has_checkpoint_work(&self, lane: LaneIndex, table: &PartitionTable) -> bool {
        !table.changed(lane).is_empty()
            || self.lanes[lane].checkpointer.refused
            || self.handovers.awaits_checkpoint(lane)
    }

    #[inline]
    pub(crate) fn checkpoint_deadline(
        &self,
        lane: LaneIndex,
        config: &StoreConfig,
        table: &PartitionTable,
    ) -> Option<Instant> {
        let Checkpointer { resting, phase, last_begin, stop, .. } = &self.lanes[lane].checkpointer;
        let has_work = self.has_checkpoint_work(lane, table) || !resting.is_empty();
        (has_work && matches!(phase, Phase::Idle) && *stop != StopPhase::Closed)
            .then(|| last_begin.after(config.checkpoint_interval))
    }

    pub(crate) fn set_metadata_generation(&mut self, generation: Option<u64>, out: &mut Outputs) {
        let checkpointer = &mut self.lanes.first.checkpointer;
        let freed = generation > checkpointer.metadata_generation || generation.is_none();
        checkpointer.metadata_generation = generation;
        if freed && self.lacks_checkpoint(LaneIndex::FIRST) {
            // A new metadata snapshot has made old write-ahead log files unnecessary. Run a
            // checkpoint now to free them for the waiting appends.
            self.want_checkpoint(LaneIndex::FIRST, out);
        }
    }

    /// Whether checkpoints cannot free room in this log because its device is full, so that waiting
    /// appends need disk space first.
    #[inline]
    pub(super) fn checkpoints_are_in_vain(&self, lane: LaneIndex) -> bool {
        self.lanes[lane].checkpointer.in_vain || self.lanes[lane].checkpoints().in_vain
    }

    /// Whether enough was logged for a checkpoint. A log grows until it holds the bytes between two
    /// checkpoints, and a new file costs more than a recycled one: it is filled with zeros, or its
    /// commits write metadata. Checkpoints are therefore frequent after a start.
    #[inline]
    fn checkpoint_is_due(
        &self,
        lane: LaneIndex,
        config: &StoreConfig,
        table: &PartitionTable,
    ) -> bool {
        let (logged, first) =
            (self.lanes.uncheckpointed_bytes(lane), config.first_checkpoint_bytes);
        if logged < first {
            return false;
        }
        if self.lanes[lane].disk_pace.shortage == DiskShortage::Operations {
            return logged >= self.checkpoint_bytes(lane, config);
        }
        let written = self.lanes[lane].wal().written().1;
        let syncs = table.changed(lane).len() as u64 * (first / FIRST_CHECKPOINT_SYNCS);
        logged >= (written / WRITTEN_SHARE).max(syncs).min(config.checkpoint_bytes)
    }

    /// Whether appends wait for a checkpoint, or `checkpoint_bytes` were logged while this one runs.
    #[inline]
    pub(super) fn checkpoint_is_late(&self, lane: LaneIndex, config: &StoreConfig) -> bool {
        self.lacks_checkpoint(lane)
            || (!self.lanes[lane].checkpointer.is_idle()
                && self.lanes.uncheckpointed_bytes(lane) >= config.checkpoint_bytes)
    }

    /// A checkpoint syncs each changed partition. A disk that is short of operations therefore lets
    /// a small log fill further than the usual eighth.
    fn checkpoint_bytes(&self, lane: LaneIndex, config: &StoreConfig) -> u64 {
        let is_small = config.checkpoint_bytes == config.wal.bytes_max / CHECKPOINTS_PER_LOG;
        let WalLimits { bytes_max, first_file_bytes, .. } = config.wal;
        let has_many_files =
            bytes_max / first_file_bytes >= HALF_FILLED_FILES_MIN && !self.lanes.are_several();
        match self.lanes[lane].disk_pace.shortage {
            DiskShortage::Operations if is_small => bytes_max / if has_many_files { 2 } else { 3 },
            _ => config.checkpoint_bytes,
        }
    }

    /// Whether a checkpoint should begin before its interval has passed.
    #[inline]
    pub(crate) fn needs_checkpoint(
        &self,
        lane: LaneIndex,
        is_stopping: bool,
        config: &StoreConfig,
        table: &PartitionTable,
        out: &Outputs,
    ) -> bool {
        let Checkpointer { drained, stop, refused, is_wanted, .. } = self.lanes[lane].checkpointer;
        let wanted = is_wanted
            || out.wants_checkpoint()
            || self.checkpoint_is_due(lane, config, table)
            || !drained;
        // A stop repeats checkpoints until all appends are durable, which a hung disk prevents.
        let stops = is_stopping && !self.lanes.iter().any(CommitLane::is_stalled);
        (stops || (wanted && !refused)) && stop != StopPhase::Closed
    }

    /// Advances a lane's current checkpoint as far as possible.
    pub(crate) fn advance_checkpoint(
        &mut self,
        index: LaneIndex,
        directories: &Directories,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        self.sync_partitions(index, directories, table, out);
        let (lane, is_first) = (&self.lanes[index], index == LaneIndex::FIRST);
        let is_committed = |lane: &CommitLane| lane.has_settled(lane.checkpoints().awaited);
        let is_behind = |it: &CommitLane| !is_committed(it) || it.checkpointer.awaits_disk();
        if !matches!(lane.checkpointer.phase, Phase::AwaitingCommit)
            || !(is_committed(lane) || (!is_first && planted(Bug::CheckpointBeforeLane)))
            || !self.lanes.may_commit(index)
            || (planted(Bug::LaneWaitsForOthers) && self.lanes.iter().any(is_behind))
        {
            return;
        }
        let has_ended = |it: &CommitLane| it.checkpointer.stop == StopPhase::Closed;
        match lane.checkpointer.stop {
            StopPhase::Closing if !is_first => self.lanes[index].checkpointer.end(),
            StopPhase::Closing if !self.lanes.others.iter().all(has_ended) => {}
            _ => self.write_slot(index, directories, table, out),
        }
    }

    pub(crate) fn begin_checkpoint(
        &mut self,
        lane: LaneIndex,
        now: Now,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        self.lanes.iter_mut().for_each(|it| it.checkpointer.is_wanted |= out.wants_checkpoint());
        out.checkpoint_begun();
        self.lanes[lane].checkpoint_begun();
        let checkpointer = &mut self.lanes[lane].checkpointer;
        (checkpointer.last_begin, checkpointer.is_wanted) = (now.instant, false);
        let mut changed = table.replace_changed(lane, Vec::new());
        // Also wait for the segment syncs of partitions that wait for a round. If such a
        // sync stalls, checkpoints that did not wait would repeat without freeing a file, and each
        // would use up more of the write-ahead log's reserved room.
        let awaits_state = |slot: &u32| self.deferred.awaits_state(*slot, &table[*slot].log);
        changed.extend(self.deferred.slots().filter(awaits_state));
        changed.retain(|slot| table[*slot].lane() == lane);
        changed.sort_unstable();
        changed.dedup();
        let waiting = VecDeque::from(changed);
        checkpointer.phase = Phase::Syncing { waiting, under_way: Vec::new() };
    }

    /// Seals the active segments of a lane's partitions for shutdown, once the appends of all lanes
    /// are durable.
    pub(crate) fn close_partitions(
        &mut self,
        lane: LaneIndex,
        directories: &Directories,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let is_quiet =
            self.lanes.open().all(|lane| lane.wal().is_idle()) && self.deferred.is_empty();
        if self.lanes[lane].checkpointer.stop != StopPhase::Running
            || !is_quiet
            || self.handovers.delays_stop(lane)
        {
            return;
        }
        self.lanes[lane].checkpointer.stop = StopPhase::Closing;
        let slots = served_by(lane, directories, table);
        for slot in &slots {
            let partition = &mut table[*slot];
            let snapshot = partition.producers.segment_snapshot(partition.settings.tiering);
            let snapshot = (!partition.producers.is_empty()).then_some(snapshot);
            partition.log.stop(snapshot, &mut out.queue(Owner::Log(*slot)));
        }
        table.replace_changed(lane, slots);
    }

    fn sync_partitions(
        &mut self,
        lane: LaneIndex,
        directories: &Directories,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let Phase::Syncing { waiting, under_way } = &mut self.lanes[lane].checkpointer.phase else {
            return;
        };
        let mut taken = Vec::new();
        loop {
            while under_way.len() < SYNCS_AT_ONCE
                && let Some(slot) = waiting.pop_front()
            {
                if !self.deferred.is_syncing(slot) {
                    table[slot].log.sync(&mut out.queue(Owner::Log(slot)));
                }
                under_way.push(slot);
            }
            under_way.iter().for_each(|slot| self.deferred.want_state(*slot));
            // A partition that waits for a round may always have new unsynced appends.
            // So wait only for its current segment sync, not until all its bytes are synced.
            let is_synced = |slot: &u32| {
                let log = &table[*slot].log;
                match self.deferred.has(*slot) && !planted(Bug::RecordPendingBatches) {
                    true => !self.deferred.awaits_state(*slot, log),
                    false => log.is_synced(),
                }
            };
            let Some(at) = under_way.iter().position(is_synced) else { break };
            taken.push(under_way.swap_remove(at));
        }
        let done = waiting.is_empty() && under_way.is_empty();
        for slot in taken {
            self.take_state(slot, table);
            self.carry_old_block(slot, table);
        }
        if done {
            let slots = served_by(lane, directories, table);
            slots.into_iter().for_each(|slot| self.carry_old_block(slot, table));
            if lane == LaneIndex::FIRST {
                self.lanes.carry_fences();
            }
            self.lanes[lane].states_captured();
            self.lanes[lane].checkpointer.phase = Phase::AwaitingCommit;
        }
    }

    /// Records the state of a partition whose segments have been synced for this checkpoint.
    fn take_state(&mut self, slot: u32, table: &mut PartitionTable) {
        let checkpointer = &mut self.lanes[table[slot].lane()].checkpointer;
        if self.deferred.has(slot) && !planted(Bug::RecordPendingBatches) {
            if let Some(state) = self.deferred.take_state(slot, table) {
                checkpointer.replace_record(slot, state);
            }
            return table.mark_changed(slot);
        }
        self.deferred.recorded(slot);
        table[slot].recorded();
        checkpointer.replace_record(slot, table.record_of(slot));
        let partition = &table[slot];
        checkpointer.resting.push((slot, partition.sequence));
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
        lane: LaneIndex,
        now: Instant,
        chunks: &mut Chunks,
        table: &mut PartitionTable,
    ) {
        let checkpointer = &mut self.lanes[lane].checkpointer;
        checkpointer.last_begin = now;
        for (slot, sequence) in std::mem::take(&mut checkpointer.resting) {
            if let Some(partition) = table.get_mut(slot)
                && partition.sequence == sequence
            {
                partition.log.rest_if_small(chunks);
            }
        }
    }

    fn write_slot(
        &mut self,
        index: LaneIndex,
        directories: &Directories,
        table: &PartitionTable,
        out: &mut Outputs,
    ) {
        let is_final = self.lanes[index].checkpointer.stop == StopPhase::Closing;
        self.handovers.cover_arrivals(index, &self.lanes, table);
        let drains = self.plan_replay(index, is_final, table, out);
        let mut writer = SlotWriter::default();
        // The records of a closed lane may rely on a commit that has failed.
        let is_included =
            |it: &LaneIndex| *it == index || (is_final && !self.lanes[*it].is_closed());
        for lane in self.lanes.indexes().filter(is_included) {
            let records = self.lanes[lane].checkpointer.records.iter().flatten();
            records.chain(self.handovers.kept_records(lane)).for_each(|record| writer.push(record));
        }
        if index == LaneIndex::FIRST {
            self.claims(is_final, directories, table).iter().for_each(|claim| writer.claim(claim));
        }
        let lane = &mut self.lanes[index];
        lane.checkpointer.number += 1;
        lane.checkpointer.phase = Phase::Writing { drains };
        let (wal, number) = (lane.wal(), lane.checkpointer.number);
        let bytes = writer.finish(wal.id(), number, lane.checkpoints().next_generation);
        let slots = if planted(Bug::OverwriteSlot) { 1 } else { SLOT_NAMES.len() as u64 };
        let path = wal.directory().join(SLOT_NAMES[(number % slots) as usize]);
        index.checkpoint_queue(out).push(TOKEN_SLOT, DiskOp::WriteFile { path, bytes });
    }

    /// Handles a disk result of an open lane. Returns whether the checkpoint has become durable.
    pub(crate) fn checkpoint_completed(
        &mut self,
        (lane, token): (LaneIndex, u32),
        result: DiskResult,
        now: Now,
        is_stopping: bool,
        table: &PartitionTable,
        out: &mut Outputs,
    ) -> Result<bool, DiskError> {
        let is_awaited = self.lacks_checkpoint(lane);
        let checkpointer = &mut self.lanes[lane].checkpointer;
        let is_final = checkpointer.stop == StopPhase::Closing;
        if matches!(result, Err(DiskError::Full)) && !is_final {
            // The device is full. The previous checkpoint stays valid; retry when there is space.
            checkpointer.number -= 1;
            checkpointer.phase = Phase::Idle;
            (checkpointer.refused, checkpointer.in_vain) = (true, is_awaited);
            return Ok(false);
        }
        result?;
        checkpointer.refused = false;
        if token == TOKEN_SLOT && checkpointer.number <= SLOT_NAMES.len() as u64 {
            let path = self.lanes[lane].wal().directory().clone();
            lane.checkpoint_queue(out).push(TOKEN_NAME, DiskOp::SyncDirectory { path });
            return Ok(false);
        }
        let Phase::Writing { drains } = std::mem::take(&mut checkpointer.phase) else {
            unreachable!("a slot was being written")
        };
        out.figures_mut().checkpointed(checkpointer.last_begin, now.instant);
        (checkpointer.last_end, checkpointer.in_vain) = (now.instant, false);
        self.recycle(lane, table, out);
        self.release_sources(lane, is_stopping, out);
        for index in self.lanes.indexes() {
            let is_spent = self.lanes[index].is_closed() && !self.is_in_use(index, table);
            if is_spent || (drains && (index == lane || is_final)) {
                self.drained(index, out);
            }
        }
        if is_final {
            self.lanes[lane].checkpointer.end();
            out.events().push(StoreEvent::Stopped);
        }
        Ok(true)
    }

    /// Notes that a lane no longer needs the logs of previous runs.
    fn drained(&mut self, lane: LaneIndex, out: &mut Outputs) {
        let was_drained = std::mem::replace(&mut self.lanes[lane].checkpointer.drained, true);
        self.lanes[lane].set_earlier_bytes(0);
        if !was_drained && self.lanes.iter().all(|it| it.checkpointer.drained) {
            out.events().push(StoreEvent::Drained);
        }
    }
}
