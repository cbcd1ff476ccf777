//! Makes the changes of partitions durable: the write-ahead logs, the appends that wait for them or
//! for rounds, and the checkpoints that free them.
//!
//! A [`CommitLane`] has the log, the waiting appends and the checkpoints of one disk, and waits for
//! no other lane. The [`Committer`] routes between the lanes.

mod admission;
mod cadence;
mod checkpoint;
mod commit;
mod deferred;
mod dispatch;
mod full;
mod handover;
mod meter;
mod pace;
mod recycling;
mod round;
mod scheduler;
mod set;
mod stall;
mod writing;

use self::admission::Admission;
use self::checkpoint::Checkpointer;
use self::commit::{LaneWriter, with_carried};
use self::deferred::Deferred;
use self::handover::Handovers;
use self::set::Lanes;
use self::stall::{StallChecks, StallWatch};
use super::directories::Directories;
use super::output::Outputs;
use super::table::{Claim, PartitionTable};
use super::{AppendError, StoreConfig, record};
use crate::io::{DiskError, DiskResult};
use crate::types::{Instant, Lsn, Now, Offset};
use crate::wal::EntryKind;

pub(super) use self::admission::{Lack, Queued};
pub(super) use self::commit::{Commit, CommitLane};
pub(super) use self::deferred::PendingBatch;
pub(super) use self::full::ReserveKind;
pub(super) use self::set::LaneIndex;

#[derive(Debug)]
pub(super) struct Committer {
    lanes: Lanes,
    deferred: Deferred,
    stalls: StallChecks,
    handovers: Handovers,
}

impl Committer {
    pub(super) fn new(config: &StoreConfig) -> Self {
        Self {
            lanes: Lanes::new(config),
            deferred: Deferred::default(),
            stalls: StallChecks::default(),
            handovers: Handovers::default(),
        }
    }

    #[inline]
    pub(super) fn lanes(&self) -> &Lanes {
        &self.lanes
    }

    #[cfg(test)]
    pub(super) fn first_lane(&mut self) -> &mut CommitLane {
        &mut self.lanes.first
    }

    #[cfg(test)]
    pub(super) fn admission(&self) -> &Admission {
        &self.lanes.first.admission
    }

    #[cfg(test)]
    pub(super) fn checkpointer(&self) -> &Checkpointer {
        &self.lanes.first.checkpointer
    }

    /// When the next checkpoint or check for stalls is due.
    #[inline]
    pub(super) fn upkeep_deadline(
        &self,
        config: &StoreConfig,
        table: &PartitionTable,
    ) -> Option<Instant> {
        if !self.lanes.are_several() {
            return self.checkpoint_deadline(LaneIndex::FIRST, config, table);
        }
        let due = self.lanes.indexes().filter_map(|it| self.checkpoint_deadline(it, config, table));
        due.chain([self.stalls.next]).min()
    }

    fn has_deferred_in(&self, lane: LaneIndex, table: &PartitionTable) -> bool {
        self.deferred.slots().any(|slot| table[slot].lane() == lane)
    }

    /// Whether the write-ahead log lacks some of the partition's appends.
    pub(super) fn is_deferring(&self, slot: u32) -> bool {
        self.deferred.has(slot)
    }

    /// Whether all appends of the partition are durable.
    pub(super) fn is_committed(&self, slot: u32, table: &PartitionTable) -> bool {
        !self.deferred.has(slot) && !self.lanes[table[slot].lane()].awaits_commit_of(slot)
    }

    /// Whether all changes of the partition are in a write-ahead log, and durable there.
    pub(super) fn has_durable_entries(&self, slot: u32, table: &PartitionTable) -> bool {
        self.is_committed(slot, table)
            && !table[slot].has_claim(Claim::LogStart)
            && !table[slot].has_claim(Claim::Truncation)
    }

    pub(super) fn awaits_disk(&self) -> bool {
        (self.lanes.open().any(|lane| lane.wal().is_committing()) || !self.deferred.is_empty())
            && !self.lanes.open().any(CommitLane::lacks_space)
    }

    pub(super) fn waiting_appends(&self) -> (usize, usize) {
        let committing: usize = self.lanes.iter().map(CommitLane::waiting_count).sum();
        (committing + self.deferred.waiting(), self.lanes.iter().map(|it| it.admission.len()).sum())
    }

    /// Borrows a lane for one append, whose room is reserved.
    #[inline]
    pub(super) fn writer(&mut self, lane: LaneIndex, defers: bool) -> LaneWriter<'_> {
        LaneWriter { lane: &mut self.lanes[lane], deferred: defers.then_some(&mut self.deferred) }
    }

    #[inline]
    pub(super) fn next_durable(&mut self, lane: LaneIndex) -> Option<Commit> {
        self.lanes[lane].next_durable()
    }

    /// Prepares for sealing the active segment. Sealing rewrites the segment's partial last block,
    /// so the block is first copied into the write-ahead log if it has no other durable copy.
    /// Returns `false` if the write-ahead log has no room for the copy.
    pub(super) fn may_end_active(&mut self, slot: u32, table: &mut PartitionTable) -> bool {
        let partition = &mut table[slot];
        !partition.must_carry()
            || self.lanes[partition.lane()].carry(slot, partition, true).is_some()
    }

    /// Logs a new log start offset. Returns `None` if that is not possible now.
    pub(super) fn log_start_offset(
        &mut self,
        slot: u32,
        start: Offset,
        directories: &Directories,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) -> Option<Lsn> {
        let payload = start.get().to_le_bytes();
        // Do not move the log start past records that wait for a round and are not yet
        // durable. After a crash, the log start could otherwise be beyond the log end.
        let is_known = start <= table[slot].durable_end().offset;
        let lane = table[slot].lane();
        if (self.deferred.has(slot) && !is_known)
            || table[slot].has_claim(Claim::Truncation)
            || !self.has_urgent_room(lane, payload.len(), directories, out)
        {
            return None;
        }
        let partition = table.change(slot);
        let meta = partition.next_entry(EntryKind::LogStart, partition.log.end());
        let logged = self.lanes[lane].log_urgent(&meta, &payload);
        partition.log_start_moved(start, logged.generation);
        partition.unsettled.log_start = logged.lsn;
        out.wake_followers(partition);
        Some(logged.lsn)
    }

    /// Logs the state of a partition whose bytes are all synced.
    pub(super) fn log_state(
        &mut self,
        slot: u32,
        kind: EntryKind,
        table: &mut PartitionTable,
    ) -> Lsn {
        if kind == EntryKind::Truncate {
            self.deferred.recorded(slot);
        }
        let log = table[slot].log.checkpoint();
        let state = table.next_record_of(slot, &log);
        let partition = &mut table[slot];
        let meta = partition.next_entry(kind, log.synced);
        let logged = self.lanes[partition.lane()].log_urgent(&meta, &state);
        partition.state_logged(logged.generation, None);
        table.mark_changed(slot);
        logged.lsn
    }

    /// Makes a partition whose entries are durable independent of its directory's lane, by logging
    /// its state to the first log. Returns `false` if that log has no room.
    pub(super) fn leave_lane(
        &mut self,
        slot: u32,
        directories: &Directories,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) -> bool {
        let bytes = record::bytes_max(&table[slot], 0, 0);
        let has_room = self.has_urgent_room(LaneIndex::FIRST, bytes, directories, out);
        if has_room {
            self.change_lane(slot, LaneIndex::FIRST, table);
            self.log_state(slot, EntryKind::State, table);
            self.lanes.first.await_last(slot, table[slot].end(), None);
        }
        has_room
    }

    /// Begins the commits that are due. Returns whether any has begun.
    #[inline]
    pub(super) fn begin_commits(&mut self, now: Now, is_stopping: bool, out: &mut Outputs) -> bool {
        let mut has_begun = self.lanes.first.begin_commit(
            now.instant,
            is_stopping,
            &mut LaneIndex::FIRST.queue(out),
        );
        for index in self.lanes.other_indexes() {
            has_begun |= self.lanes.may_commit(index)
                && self.lanes[index].begin_commit(now.instant, is_stopping, &mut index.queue(out));
        }
        has_begun
    }

    /// Handles a disk result of an open log. Returns whether a commit has become durable.
    pub(super) fn wal_completed(
        &mut self,
        index: LaneIndex,
        token: u32,
        result: DiskResult,
        now: Instant,
        out: &mut Outputs,
    ) -> Result<bool, DiskError> {
        let lane = &mut self.lanes[index];
        let durable = lane.completed(token, result, now, &mut index.queue(out))?;
        if let Some(bytes) = durable {
            out.figures_mut().committed(lane.commit_begun(), now);
            lane.meter.committed(bytes, lane.commit_begun(), now);
        }
        Ok(durable.is_some())
    }

    /// Retries the work of a directory's log that failed because the device was full.
    pub(super) fn lane_has_space(&mut self, directory: usize, spare_bytes: u64, out: &mut Outputs) {
        let index = self.lanes.of_directory(directory);
        let lane = &mut self.lanes[index];
        if lane.directory() != directory {
            return;
        }
        lane.retry(spare_bytes, &mut index.queue(out));
        lane.checkpointer.retry();
        if self.lacks_checkpoint(index) {
            self.want_checkpoint(index, out);
        }
    }

    /// Closes the lane of a failed directory, and fails the appends that waited for its commits.
    pub(super) fn close_lane(&mut self, directory: usize, out: &mut Outputs) {
        let index = self.lanes.of_directory(directory);
        if index == LaneIndex::FIRST {
            return;
        }
        self.lanes[index].close(out);
        self.handovers.lane_closed(index);
        self.want_checkpoint(LaneIndex::FIRST, out);
        self.release_appends();
    }

    /// Ends the work on a deleted or offline partition. Checkpoints keep its last record.
    pub(super) fn retire(
        &mut self,
        slot: u32,
        error: AppendError,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        self.fail_deferred(slot, error, table, out);
        let checkpointer = &mut self.lanes[table[slot].lane()].checkpointer;
        checkpointer.set_aside(slot);
        if error == AppendError::Offline && !checkpointer.is_drained() {
            // Until the archive is durable, only a previous run's log may have the record.
            table[slot].arrived();
        }
    }

    /// Leaves a partition out of all further checkpoints.
    pub(super) fn forget_record(&mut self, slot: u32) {
        self.lanes.iter_mut().for_each(|lane| _ = lane.checkpointer.removed(slot));
    }

    /// Whether a deleted partition, whose entries end at `lsn`, no longer waits for its lane.
    pub(super) fn let_go(
        &mut self,
        slot: u32,
        lane: LaneIndex,
        lsn: Lsn,
        out: &mut Outputs,
    ) -> bool {
        let lane = &mut self.lanes[lane];
        if lane.is_stuck() {
            // Only this removal may free the space for which the commit waits.
            lane.drop_commits_of(slot, out);
        }
        lane.has_settled(lsn) || lane.is_stuck()
    }
}
