//! Drives the jobs, and routes their outputs to the other machines.

use core::time::Duration;

use super::directories::DirectoryFault;
use super::jobs::retention::{LOOKS_PER_TURN, find_expired, must_seal, tiering_lack};
use super::jobs::truncation::TruncationWant;
use super::output::JobOutput;
use super::{
    AppendError, DeleteError, Deletion, JobCounts, Owner, Reply, Store, StoreEvent, StoreFault,
};
use crate::io::DiskResult;
use crate::log::{CompactionWork, Expired};
use crate::partition::{Durability, Producers};
use crate::types::{Instant, Now, Offset, TopicPartition, Uuid};

impl Store {
    /// Routes the outputs that jobs have queued. Call it directly after each call of a job that may
    /// queue one, so that no other effect overtakes them.
    pub(super) fn route_jobs(&mut self) {
        while let Some(output) = self.out.next_of_jobs() {
            match output {
                JobOutput::SealLog(slot) => self.seal_log(slot),
                JobOutput::Loaded(slot, load) => self.reading.remember(slot, load, &mut self.table),
                JobOutput::LetGo => self.continue_leaving(),
                JobOutput::Damaged(id, start) => self.scrubber.check_next(id, start),
                JobOutput::Repaired(id) => self.compactor.retry_compaction_of(id),
                JobOutput::Copied(slot) => {
                    let Self { lanes, moves, directories, table, out, .. } = self;
                    let is_durable = lanes[table[slot].lane()].has_durable_entries(slot, table);
                    if moves.copied(is_durable, table, out)
                        && lanes.leave_lane(slot, directories, table, out)
                    {
                        moves.state_logged(table);
                    }
                }
                JobOutput::ReleaseAppends => self.lanes.release_appends(),
                JobOutput::MoveEnded(slot) => {
                    self.lanes.move_ended();
                    self.lanes.settle_lane(slot, self.is_stopping, &mut self.table);
                }
                JobOutput::RemoveDirectory { index, parent, name }
                    if self.directories.is_online(self.directories.place(index)) =>
                {
                    let out = &mut self.out;
                    self.removals.put_away(parent, &name, &self.moves.unique(), None, out);
                }
                JobOutput::RemoveDirectory { .. } | JobOutput::NameFreed => {
                    self.report_free_names()
                }
            }
        }
    }

    /// Routes a job's outputs, and then its failure, if any.
    fn route_result(&mut self, result: Result<(), DirectoryFault>) -> Result<(), StoreFault> {
        self.route_jobs();
        result.or_else(|DirectoryFault(index, error)| self.directory_failed(index, error))
    }

    pub(super) fn job_completed(
        &mut self,
        owner: Owner,
        token: u32,
        result: DiskResult,
        now: Now,
    ) -> Result<(), StoreFault> {
        self.table.request_completed(owner);
        let mut checks_again = false;
        let result = match owner {
            Owner::Retention(slot) => {
                checks_again =
                    self.retention.completed(slot, result, &mut self.table, &mut self.out);
                Ok(())
            }
            Owner::Compaction(_) => self.compactor.completed(result, &self.table, &mut self.out),
            Owner::Truncation(slot) => {
                self.truncations.completed(slot, result, now, &self.table, &mut self.out)
            }
            Owner::Scrub(slot) => {
                self.scrubber.completed(slot, result, &self.config, &mut self.table, &mut self.out)
            }
            Owner::Move(_) => {
                self.moves.completed(token, result, now, &mut self.table, &mut self.out)
            }
            Owner::Removal(key) => self.removals.completed(key, token, result, &mut self.out),
            _ => unreachable!("{owner:?} is not the store's"),
        };
        self.route_result(result)?;
        match owner {
            Owner::Retention(slot) if checks_again => self.check_retention(slot, now),
            Owner::Compaction(_) => {
                self.continue_compaction(now);
                self.continue_leaving();
            }
            Owner::Removal(_) => self.report_free_names(),
            _ => {}
        }
        Ok(())
    }

    fn report_free_names(&mut self) {
        if !self.is_removing() {
            self.out.events().push(StoreEvent::Removed);
        }
    }

    /// Starts sealing the active segment, unless a segment is already being sealed. Does nothing if
    /// the write-ahead log lacks room for that; the caller tries again later.
    pub fn seal_log(&mut self, slot: u32) {
        if !self.table[slot].log.is_sealing()
            && self.lanes[self.table[slot].lane()].may_end_active(slot, &mut self.table)
        {
            self.directories.end_active(slot, &mut self.table, &mut self.out);
            // Sealing may have copied the segment's partial last block into the write-ahead log.
            // Mark the partition as changed, so that a checkpoint frees the room of that copy.
            self.table.mark_changed(slot);
        }
    }

    pub(super) fn continue_sealing(&mut self) {
        if self.removals.is_sealing() && !self.is_stopping {
            let is_deferring = |slot| self.lanes.iter().any(|lane| lane.rounds().has(slot));
            self.removals.continue_sealing(is_deferring, &mut self.table, &mut self.out);
            self.route_jobs();
        }
    }

    /// Checks partitions until one needs a disk request.
    pub(super) fn tick_retention(&mut self, now: Now) {
        if !self.is_recovered || self.is_stopping {
            return;
        }
        self.retention.tick(now, &self.config, &self.table, &mut self.out);
        for _ in 0..LOOKS_PER_TURN {
            let Some(id) = self.retention.next_partition() else { break };
            if let Some(slot) = self.slot(id) {
                self.renew_reset(slot, now);
                self.check_retention(slot, now);
            }
        }
    }

    fn check_retention(&mut self, slot: u32, now: Now) {
        // Remove segments below the log start offset, such as those a previous run left behind.
        self.table[slot].log.remove_old(&mut self.out.queue(Owner::Log(slot)));
        let (expired, lack) = find_expired(&self.table[slot], now);
        if let Some(expired) = expired {
            self.expire(slot, &expired);
        }
        let lack = lack.or_else(|| tiering_lack(&self.table[slot], now));
        if must_seal(&self.table[slot], lack, now) {
            self.seal_log(slot);
        }
        if let Some(lack) = lack {
            self.retention.find_out(slot, lack, &mut self.table, &mut self.out);
        }
    }

    fn expire(&mut self, slot: u32, expired: &Expired) {
        // If the write-ahead log has no room to seal the active segment, the next check retries.
        if expired.with_active
            && !self.lanes[self.table[slot].lane()].may_end_active(slot, &mut self.table)
        {
            return;
        }
        let moved = self.move_log_start(slot, expired.start_offset, None);
        if moved && expired.with_active {
            self.directories.end_active(slot, &mut self.table, &mut self.out);
        }
    }

    /// Logs a new log start offset. Returns `false` if that is not possible now.
    fn move_log_start(&mut self, slot: u32, start: Offset, reply: Option<Reply>) -> bool {
        let Self { directories, table, out, .. } = self;
        let lane = &mut self.lanes[table[slot].lane()];
        let Some(lsn) = lane.log_start_offset(slot, start, directories, table, out) else {
            return false;
        };
        self.deletions.logged(slot, start, lsn, reply, &mut self.table);
        true
    }

    /// Deletes the records before `offset`, or all visible records for `None`.
    ///
    /// # Errors
    ///
    /// The offset is out of range, or the log cannot be changed now.
    pub fn delete_records(
        &mut self,
        slot: u32,
        offset: Option<Offset>,
        reply: Reply,
    ) -> Result<Deletion, DeleteError> {
        let partition = &self.table[slot];
        let visible = partition.high_watermark().offset;
        let known = if self.lane_of(slot).rounds().has(slot) {
            partition.durable_end().offset.min(visible)
        } else {
            visible
        };
        let start = offset.unwrap_or(known);
        if start < Offset::ZERO || start > visible {
            return Err(DeleteError::OffsetOutOfRange);
        }
        if self.is_stopping {
            return Err(DeleteError::Stopping);
        }
        if start > partition.log.start_offset() {
            let moved = self.move_log_start(slot, start, Some(reply));
            return if moved { Ok(Deletion::Pending) } else { Err(DeleteError::NoRoom) };
        }
        Ok(self.deletions.repeat(partition, reply))
    }

    /// Moves the log start offset towards the leader's, up to the high watermark. Returns `false` if the
    /// write-ahead log has no room for that.
    pub fn follow_log_start(&mut self, slot: u32, leader_start: Offset) -> bool {
        let partition = &self.table[slot];
        let mut start = leader_start.min(partition.high_watermark().offset);
        if partition.settings.durability == Durability::Disk {
            start = start.min(partition.durable_end().offset);
        }
        start <= partition.log.start_offset() || self.move_log_start(slot, start, None)
    }

    /// A count of one for each job that this shard has work for.
    pub fn running_jobs(&self) -> JobCounts {
        JobCounts {
            scrubs: self.scrubber.has_work().into(),
            moves: self.moves.is_running().into(),
            compactions: self.compactor.compacting().is_some().into(),
        }
    }

    /// Divides each job's rate between this shard and the `others` that run the job.
    pub fn share_rates(&mut self, others: JobCounts) {
        self.scrubber.share_with(others.scrubs);
        self.moves.share_with(others.moves);
        self.compactor.share_with(others.compactions);
    }

    /// Continues the current compaction, or looks for the next one.
    pub(super) fn tick_compaction(&mut self, now: Now) {
        let limits = self.config.compaction;
        let due = self.compactor.deadline(&limits).is_some_and(|due| due <= now.instant);
        if self.is_recovered && due {
            if self.compactor.compacting().is_none() && self.moves.end_wait_for_compaction() {
                self.continue_moves(now);
            }
            let Self { config, directories, table, out, .. } = self;
            self.compactor.begin_next(self.roles.is_member(), now, config, directories, table, out);
            self.continue_compaction(now);
        }
    }

    /// Handles the result of a compaction step.
    ///
    /// # Errors
    ///
    /// The disk failed while segments were being swapped.
    pub fn compaction_computed(
        &mut self,
        id: TopicPartition,
        work: CompactionWork,
        now: Now,
    ) -> Result<(), StoreFault> {
        let result = self.compactor.computed(id, work, &self.table, &mut self.out);
        self.route_result(result)?;
        self.continue_compaction(now);
        Ok(())
    }

    fn continue_compaction(&mut self, now: Now) {
        if !self.is_stopping {
            let Self { config, table, out, .. } = self;
            self.compactor.advance(now, config, self.tails.chunks_mut(), table, out);
        }
    }

    pub fn begin_scrubbing(&mut self, now: Instant, bytes_per_second: u64, interval: Duration) {
        self.scrubber.begin(now, bytes_per_second, interval);
    }

    pub fn tick_scrubbing(&mut self, now: Instant) {
        self.scrubber.tick(now, &self.config, &mut self.table, &mut self.out);
    }

    /// Schedules a priority check of the batches from `offset` on.
    pub fn suspect(&mut self, id: TopicPartition, offset: Offset) {
        self.scrubber.suspect(id, offset);
    }

    /// Supplies the response to [`StoreEvent::WantsCopy`]. `batches` is empty if the replica sent
    /// none.
    pub fn copy_arrived(&mut self, batches: &[u8]) {
        self.scrubber.copy_arrived(batches);
    }

    /// Sets the log directory that a partition is to be moved to, if any.
    pub fn want_move(&mut self, id: TopicPartition, target: Option<Uuid>) {
        self.moves.want_move(id, target, &mut self.table, &mut self.out);
        self.route_jobs();
    }

    /// Continues the current move, or begins one.
    pub(super) fn continue_moves(&mut self, now: Now) {
        if self.moves.is_idle() || self.is_stopping || !self.is_recovered {
            return;
        }
        if self.moves.is_due(now.instant) && !self.is_removing() {
            self.moves.begin_move(now, &self.directories, &mut self.table, &mut self.out);
        }
        self.moves.advance(now, &self.directories, &mut self.table, &mut self.out);
        self.route_jobs();
    }

    /// Applies the metadata's decision on [`Store::undecided_move`]: the partition continues in the
    /// new or the old directory. If that directory has failed, the partition goes offline.
    pub fn end_move(&mut self, is_moved: bool, now: Now) {
        let slot =
            self.moves.end_move(is_moved, now, &self.directories, &mut self.table, &mut self.out);
        self.route_jobs();
        if !self.is_online(slot) {
            self.take_partition_offline(slot);
            self.continue_offline();
        }
    }

    /// Removes the batches with records at or after `offset`. [`StoreEvent::Truncated`] follows,
    /// unless the partition is deleted, goes offline, or the store stops.
    pub fn truncate(&mut self, slot: u32, offset: Offset, now: Now) {
        self.truncations.truncate(slot, offset, &mut self.table);
        self.watermarks.refuse_unreplicated(slot..=slot, AppendError::NotHere, &mut self.out);
        self.refuse_queued(slot, now);
    }

    /// Removes all records and restarts the log at `start`, which may be any offset. Completes like
    /// a truncation.
    pub fn begin_anew(&mut self, slot: u32, start: Offset, now: Now) {
        self.begin_after_uploaded(slot, start, Producers::default(), now);
    }

    /// Like [`Store::begin_anew`], for a log whose earlier records and their `producers` are in
    /// tiered storage.
    pub fn begin_after_uploaded(&mut self, slot: u32, end: Offset, producers: Producers, now: Now) {
        self.truncate(slot, end, now);
        self.truncations.begin_anew(slot, end, producers);
    }

    /// Makes the truncation that was just asked for keep the records that it cuts, as stray files.
    pub fn keep_cut_records(&mut self, slot: u32) {
        self.truncations.keep_records(slot);
    }

    pub(super) fn continue_truncations(&mut self, now: Now) {
        let mut running = self.truncations.running_slots().into_iter();
        while let Some(slot) = running.next().or_else(|| self.truncations.begin_next()) {
            while self.step_truncation(slot, now) {}
        }
    }

    /// Serves a truncation's next need. Returns `false` once the truncation waits or has ended.
    fn step_truncation(&mut self, slot: u32, now: Now) -> bool {
        let durable = self.lane_of(slot).wal().durable_lsn();
        let durable = self.lane_of(slot).is_committed(slot).then_some(durable);
        match self.truncations.advance(slot, durable, &mut self.table, &mut self.out) {
            Some(TruncationWant::Segments) => {
                self.moves.interrupt_move(slot, &mut self.table, &mut self.out);
                self.route_jobs();
                self.compactor.interrupt_compaction(slot);
                self.truncations.claim_segments(slot, now, &mut self.table)
            }
            Some(TruncationWant::SealLog) => {
                self.seal_log(slot);
                false
            }
            Some(TruncationWant::LogEntry(bytes)) => {
                let has_room = self.lanes[self.table[slot].lane()].has_state_room(bytes);
                if has_room {
                    let Self { table, out, .. } = self;
                    let kind =
                        self.truncations.apply(slot, now, self.tails.chunks_mut(), table, out);
                    let lsn =
                        self.lanes[self.table[slot].lane()].log_state(slot, kind, &mut self.table);
                    self.truncations.logged(slot, lsn);
                }
                has_room
            }
            None => false,
        }
    }
}
