//! Checkpoints. A checkpoint syncs the segments, records each partition's progress, and frees the
//! write-ahead log files that recovery no longer needs.
//!
//! The order is: sync the changed segments and their file names; capture their partitions' state;
//! wait until the write-ahead log is durable as far as that state relies on it; durably write one
//! of the two alternating checkpoint files (slots); recycle write-ahead log files.

use std::collections::VecDeque;

use super::budget::DURABLE_OPERATIONS;
use super::{Handovers, Lane};
use crate::io::{BLOCK_BYTES, DiskError, DiskOp, DiskResult};
use crate::log::Chunks;
use crate::planted::{Bug, planted};
use crate::store::directories::Directories;
use crate::store::output::Outputs;
use crate::store::table::PartitionTable;
use crate::store::{CHECKPOINTS_PER_LOG, Owner, StoreConfig};
use crate::types::{Instant, Lsn, Now, PartitionSequence};
use crate::wal::{SLOT_NAMES, SlotWriter, WalLimits};

/// Maximum partitions whose segments are synced concurrently.
const SYNCS_AT_ONCE: usize = 16;

/// An early checkpoint covers at least 1/16 of all bytes that were logged since the start.
const WRITTEN_SHARE: u64 = 16;
/// An early checkpoint needs `first_checkpoint_bytes` for each 16 segments that it syncs. With fewer
/// bytes, another log file is cheaper.
const FIRST_CHECKPOINT_SYNCS: u64 = 16;
/// Checkpoints take at most this part of the disk's operations, unless the log fills.
const OPERATIONS_SHARE: u32 = 8;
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
pub(crate) struct Checkpoints {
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
    /// The number of the shard's other lanes, which share the limit on the size of its logs.
    other_lanes: u64,
    pub(super) files: CheckpointFiles,
    /// Set once a checkpoint has made the write-ahead logs of previous runs unnecessary.
    drained: bool,
    stop: StopPhase,
    /// Index and sequence number of each partition that the last checkpoint recorded. A partition
    /// whose sequence number stays the same is idle.
    resting: Vec<(u32, PartitionSequence)>,
    /// Generation of the oldest write-ahead log file with metadata entries that are not in a
    /// metadata snapshot yet.
    pub(super) metadata_generation: Option<u64>,
}

/// What the checkpoints know of the files of the write-ahead log.
#[derive(Debug, Default)]
pub(super) struct CheckpointFiles {
    /// The log's written bytes and free bytes when the last checkpoint began.
    written_bytes: u64,
    pub(super) free_bytes: u64,
    /// Partial blocks are copied out of the files before this generation, and never into them. It
    /// rises only while the reserve is intact, or once those files are freed. Repeated checkpoints
    /// therefore copy no partition into the reserve twice.
    pub(super) first_recent_generation: u64,
    /// The current checkpoint relies on the entries up to this one.
    awaited: Lsn,
    /// The generation with which replay starts by the checkpoint that is being written.
    pub(super) next_generation: u64,
    /// Set if the last checkpoint freed nothing for waiting appends, and the device has no room for
    /// more files.
    pub(super) freed_nothing: bool,
}

/// The progress of the final checkpoint.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum StopPhase {
    #[default]
    Running,
    /// The segments are sealed, so the current checkpoint is the last.
    Closing,
    /// No further checkpoint runs.
    Closed,
}

impl Checkpoints {
    /// Starts the next checkpoint early.
    pub(crate) fn want(&mut self) {
        self.is_wanted = true;
    }

    /// Withdraws the wish for an early checkpoint, and returns whether there was one.
    pub(crate) fn take_want(&mut self) -> bool {
        std::mem::take(&mut self.is_wanted)
    }

    pub(crate) fn set_other_lanes(&mut self, count: u64) {
        self.other_lanes = count;
    }

    pub(super) fn lanes(&self) -> u64 {
        self.other_lanes + 1
    }

    pub(crate) fn stop_phase(&self) -> StopPhase {
        self.stop
    }

    /// The last record of each partition.
    pub(crate) fn records(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.records.iter().flatten()
    }

    /// Whether the current checkpoint has all its states, and its file is not yet being written.
    pub(crate) fn is_captured(&self) -> bool {
        matches!(self.phase, Phase::AwaitingCommit)
    }

    /// Whether checkpoints cannot free room in the log because its device is full, so that waiting
    /// appends need disk space first.
    #[inline]
    pub(super) fn are_in_vain(&self) -> bool {
        self.in_vain || self.files.freed_nothing
    }

    /// Unregisters a partition. Returns its last checkpoint record.
    pub(crate) fn removed(&mut self, slot: u32) -> Option<Vec<u8>> {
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
    pub(crate) fn is_drained(&self) -> bool {
        self.drained
    }

    /// Whether a checkpoint has been running for longer than `interval`, as on a stalled disk.
    pub(super) fn is_overdue(&self, now: Instant, interval: core::time::Duration) -> bool {
        !self.is_idle() && now.since(self.last_begin) > interval
    }

    pub(crate) fn is_refused(&self) -> bool {
        self.refused
    }

    #[inline]
    pub(crate) fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Idle)
    }

    /// Allows another checkpoint attempt now that the device may have space.
    pub(super) fn retry(&mut self) {
        (self.refused, self.in_vain, self.files.freed_nothing) = (false, false, false);
    }

    pub(crate) fn awaits_disk(&self) -> bool {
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
    pub(crate) fn end(&mut self) {
        (self.phase, self.stop) = (Phase::Idle, StopPhase::Closed);
    }

    /// Begins the next checkpoint interval. Releases the memory and files of partitions that have
    /// been idle since the last checkpoint.
    pub(crate) fn begin_interval(
        &mut self,
        now: Instant,
        chunks: &mut Chunks,
        table: &mut PartitionTable,
    ) {
        self.last_begin = now;
        for (slot, sequence) in std::mem::take(&mut self.resting) {
            if let Some(partition) = table.get_mut(slot)
                && partition.sequence == sequence
            {
                partition.log.rest_if_small(chunks);
            }
        }
    }

    fn replace_record(&mut self, slot: u32, record: Vec<u8>) {
        self.records.resize(self.records.len().max(slot as usize + 1), None);
        self.records[slot as usize] = Some(record);
    }
}

impl Lane {
    /// The slots of the lane's partitions that are neither deleted nor offline.
    fn served(&self, directories: &Directories, table: &PartitionTable) -> Vec<u32> {
        let mut slots = table.listed_in(|place| directories.is_online(place));
        slots.retain(|slot| table[*slot].lane() == self.index);
        slots
    }

    /// Whether a checkpoint would record anything new.
    #[inline]
    pub(crate) fn has_checkpoint_work(
        &self,
        handovers: &Handovers,
        table: &PartitionTable,
    ) -> bool {
        !table.changed(self.index).is_empty()
            || self.checkpoints.refused
            || handovers.awaits_checkpoint(self.index)
    }

    #[inline]
    pub(crate) fn checkpoint_deadline(
        &self,
        config: &StoreConfig,
        handovers: &Handovers,
        table: &PartitionTable,
    ) -> Option<Instant> {
        let Checkpoints { resting, phase, last_begin, stop, .. } = &self.checkpoints;
        let has_work = self.has_checkpoint_work(handovers, table) || !resting.is_empty();
        (has_work && matches!(phase, Phase::Idle) && *stop != StopPhase::Closed)
            .then(|| last_begin.after(config.checkpoint_interval))
    }

    pub(crate) fn set_metadata_generation(&mut self, generation: Option<u64>) {
        let checkpoints = &mut self.checkpoints;
        let freed = generation > checkpoints.metadata_generation || generation.is_none();
        checkpoints.metadata_generation = generation;
        // A new metadata snapshot has made old write-ahead log files unnecessary. Run a checkpoint
        // now to free them for the waiting appends.
        checkpoints.is_wanted |= freed && self.admission.lacks_checkpoint();
    }

    /// The bytes that the log took since the last checkpoint began. Each of many logs has only a small
    /// share of the size limit, so its bytes count more.
    #[inline]
    fn uncheckpointed_bytes(&self) -> u64 {
        let bytes = self.wal().written().1 - self.checkpoints.files.written_bytes;
        match self.checkpoints.other_lanes {
            0 => bytes,
            others => bytes * (others + 1) / 2,
        }
    }

    /// Whether enough was logged for a checkpoint. A log grows until it holds the bytes between two
    /// checkpoints, and a new file costs more than a recycled one: it is filled with zeros, or its
    /// commits write metadata. Checkpoints are therefore frequent after a start.
    #[inline]
    fn checkpoint_is_due(
        &self,
        now: Instant,
        config: &StoreConfig,
        table: &PartitionTable,
    ) -> bool {
        let (logged, first) = (self.uncheckpointed_bytes(), config.first_checkpoint_bytes);
        if logged < first {
            return false;
        }
        let changed = table.changed(self.index).len() as u64;
        let cost = self.budget.operations.time_for(changed * (1 + DURABLE_OPERATIONS));
        if now.since(self.checkpoints.last_begin) < cost * OPERATIONS_SHARE {
            return logged >= self.rare_checkpoint_bytes(config);
        }
        let written = self.wal().written().1;
        let syncs = changed * (first / FIRST_CHECKPOINT_SYNCS);
        logged >= (written / WRITTEN_SHARE).max(syncs).min(config.checkpoint_bytes)
    }

    /// A checkpoint syncs each changed partition. A disk that is short of operations therefore lets
    /// a small log fill further than the usual eighth.
    fn rare_checkpoint_bytes(&self, config: &StoreConfig) -> u64 {
        let WalLimits { bytes_max, first_file_bytes, .. } = config.wal;
        if config.checkpoint_bytes != bytes_max / CHECKPOINTS_PER_LOG {
            return config.checkpoint_bytes;
        }
        let has_many_files = bytes_max / first_file_bytes >= HALF_FILLED_FILES_MIN
            && self.checkpoints.other_lanes == 0;
        bytes_max / if has_many_files { 2 } else { 3 }
    }

    /// Whether a checkpoint should begin before its interval has passed. `stops` asks for one in any
    /// case, until the final one has ended.
    #[inline]
    pub(crate) fn needs_checkpoint(
        &self,
        now: Instant,
        stops: bool,
        config: &StoreConfig,
        table: &PartitionTable,
        out: &Outputs,
    ) -> bool {
        let Checkpoints { drained, stop, refused, is_wanted, .. } = self.checkpoints;
        let wanted = is_wanted
            || out.wants_checkpoint()
            || self.checkpoint_is_due(now, config, table)
            || !drained;
        (stops || (wanted && !refused)) && stop != StopPhase::Closed
    }

    pub(crate) fn begin_checkpoint(&mut self, now: Now, table: &mut PartitionTable) {
        let (wal, checkpoints) = (self.log.wal(), &mut self.checkpoints);
        let files = &mut checkpoints.files;
        (files.written_bytes, files.free_bytes) = (wal.written().1, wal.free_bytes());
        if wal.can_carry_all() || files.first_recent_generation <= wal.oldest_generation() {
            files.first_recent_generation = wal.newest_generation();
        }
        (checkpoints.last_begin, checkpoints.is_wanted) = (now.instant, false);
        let mut changed = table.replace_changed(self.index, Vec::new());
        // Also wait for the segment syncs of partitions that wait for a round. If such a
        // sync stalls, checkpoints that did not wait would repeat without freeing a file, and each
        // would use up more of the write-ahead log's reserved room.
        let awaits_state = |slot: &u32| self.rounds.awaits_state(*slot, &table[*slot].log);
        changed.extend(self.rounds.slots().filter(awaits_state));
        changed.retain(|slot| table[*slot].lane() == self.index);
        changed.sort_unstable();
        changed.dedup();
        let waiting = VecDeque::from(changed);
        checkpoints.phase = Phase::Syncing { waiting, under_way: Vec::new() };
    }

    /// Seals the active segments for shutdown. The next checkpoint is the final one.
    pub(crate) fn close_partitions(
        &mut self,
        directories: &Directories,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        self.checkpoints.stop = StopPhase::Closing;
        let slots = self.served(directories, table);
        for slot in &slots {
            let partition = &mut table[*slot];
            let snapshot = partition.producers.segment_snapshot(partition.settings.tiering);
            let snapshot = (!partition.producers.is_empty()).then_some(snapshot);
            partition.log.stop(snapshot, &mut out.queue(Owner::Log(*slot)));
        }
        table.replace_changed(self.index, slots);
    }

    /// Advances the syncs of the current checkpoint, and records the partitions that are synced.
    /// Returns `true` once all are. [`Lane::end_capture`] must then follow.
    pub(crate) fn sync_partitions(
        &mut self,
        directories: &Directories,
        handovers: &Handovers,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) -> bool {
        let Phase::Syncing { waiting, under_way } = &mut self.checkpoints.phase else {
            return false;
        };
        let mut taken = Vec::new();
        loop {
            while under_way.len() < SYNCS_AT_ONCE
                && let Some(slot) = waiting.pop_front()
            {
                if !self.rounds.is_syncing(slot) {
                    table[slot].log.sync(&mut out.queue(Owner::Log(slot)));
                }
                under_way.push(slot);
            }
            under_way.iter().for_each(|slot| self.rounds.want_state(*slot));
            // A partition that waits for a round may always have new unsynced appends.
            // So wait only for its current segment sync, not until all its bytes are synced.
            let is_synced = |slot: &u32| {
                let log = &table[*slot].log;
                match self.rounds.has(*slot) && !planted(Bug::RecordPendingBatches) {
                    true => !self.rounds.awaits_state(*slot, log),
                    false => log.is_synced(),
                }
            };
            let Some(at) = under_way.iter().position(is_synced) else { break };
            taken.push(under_way.swap_remove(at));
        }
        let is_done = waiting.is_empty() && under_way.is_empty();
        for slot in taken {
            self.take_state(slot, table);
            self.carry_old_block(slot, handovers, table);
        }
        if is_done {
            for slot in self.served(directories, table) {
                self.carry_old_block(slot, handovers, table);
            }
        }
        is_done
    }

    /// Lets the checkpoint rely on all entries that the log has now.
    pub(crate) fn end_capture(&mut self) {
        self.checkpoints.files.awaited = self.wal().last_lsn();
        self.checkpoints.phase = Phase::AwaitingCommit;
    }

    /// Whether the entries that the checkpoint relies on are durable.
    pub(crate) fn has_committed_capture(&self) -> bool {
        self.log.has_settled(self.checkpoints.files.awaited)
    }

    /// Records the state of a partition whose segments have been synced for this checkpoint.
    fn take_state(&mut self, slot: u32, table: &mut PartitionTable) {
        let checkpoints = &mut self.checkpoints;
        if self.rounds.has(slot) && !planted(Bug::RecordPendingBatches) {
            if let Some(state) = self.rounds.take_state(slot, table) {
                checkpoints.replace_record(slot, state);
            }
            return table.mark_changed(slot);
        }
        self.rounds.recorded(slot);
        table[slot].recorded();
        checkpoints.replace_record(slot, table.record_of(slot));
        let partition = &table[slot];
        checkpoints.resting.push((slot, partition.sequence));
        if !partition.log.is_clean() {
            // A new segment was started during the sync and is not synced yet. Keep the partition
            // marked as changed, so that the next checkpoint syncs it even without further appends.
            table.mark_changed(slot);
        }
    }

    /// Writes the checkpoint file. `drains` means that its partitions need no logs of previous runs.
    pub(crate) fn write_checkpoint(
        &mut self,
        content: SlotWriter,
        drains: bool,
        out: &mut Outputs,
    ) {
        let (wal, checkpoints) = (self.log.wal(), &mut self.checkpoints);
        checkpoints.number += 1;
        checkpoints.phase = Phase::Writing { drains };
        let bytes = content.finish(wal.id(), checkpoints.number, checkpoints.files.next_generation);
        let slots = if planted(Bug::OverwriteSlot) { 1 } else { SLOT_NAMES.len() as u64 };
        let path = wal.directory().join(SLOT_NAMES[(checkpoints.number % slots) as usize]);
        self.index.checkpoint_queue(out).push(TOKEN_SLOT, DiskOp::WriteFile { path, bytes });
    }

    /// Handles a disk result of the checkpoint file. Once the checkpoint is durable, frees files of
    /// the log, and returns whether the checkpoint drains.
    pub(crate) fn checkpoint_completed(
        &mut self,
        (token, result): (u32, DiskResult),
        now: Now,
        is_stopping: bool,
        handovers: &mut Handovers,
        table: &PartitionTable,
        out: &mut Outputs,
    ) -> Result<Option<bool>, DiskError> {
        let checkpoints = &mut self.checkpoints;
        if matches!(result, Err(DiskError::Full)) && checkpoints.stop != StopPhase::Closing {
            // The device is full. The previous checkpoint stays valid; retry when there is space.
            checkpoints.number -= 1;
            checkpoints.phase = Phase::Idle;
            (checkpoints.refused, checkpoints.in_vain) = (true, self.admission.lacks_checkpoint());
            return Ok(None);
        }
        result?;
        checkpoints.refused = false;
        if token == TOKEN_SLOT && checkpoints.number <= SLOT_NAMES.len() as u64 {
            let path = self.log.wal().directory().clone();
            self.index.checkpoint_queue(out).push(TOKEN_NAME, DiskOp::SyncDirectory { path });
            return Ok(None);
        }
        let Phase::Writing { drains } = std::mem::take(&mut checkpoints.phase) else {
            unreachable!("a slot was being written")
        };
        out.figures_mut().checkpointed(checkpoints.last_begin, now.instant);
        (checkpoints.last_end, checkpoints.in_vain) = (now.instant, false);
        self.recycle(now.instant, handovers, table, out);
        let hurries = handovers.release_sources(self.index, self.admission.lacks_checkpoint(), out);
        self.checkpoints.is_wanted |= hurries && !is_stopping;
        Ok(Some(drains))
    }

    /// Notes that the lane no longer needs the logs of previous runs. Returns whether that is news.
    pub(crate) fn drained(&mut self) -> bool {
        self.log.wal_mut().set_earlier_bytes(0);
        !std::mem::replace(&mut self.checkpoints.drained, true)
    }

    /// Whether the lane works well enough to take more partitions.
    pub(crate) fn takes_arrivals(&mut self, now: Instant, config: &StoreConfig) -> bool {
        self.checkpoints.is_drained()
            && !self.checkpoints.is_refused()
            && !self.log.lacks_space()
            && !self.wal().is_starved()
            && self.log.lacks(BLOCK_BYTES).is_none()
            && !self.is_stalled()
            && !self.checkpoints.is_overdue(now, config.checkpoint_interval)
    }
}
