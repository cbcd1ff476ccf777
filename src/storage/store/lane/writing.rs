//! Runs rounds. A round syncs the whole blocks of some partitions in their segments. It then logs,
//! for each, the outlines of the batches and the partial last block. The other partitions' batches
//! are logged whole. All are acknowledged once those entries are durable.
//!
//! Invariant: a partition's entry is added to the write-ahead log only if all of the partition's
//! earlier bytes are in that log or in a synced segment. Recovery therefore finds no gap, and need
//! not verify any segment bytes.

use super::budget::ROUND_TIME_MAX;
use super::cadence::SyncRound;
use super::round::{RoundPlan, RoundTerms, SHARED_SYNCS_MIN, is_ripe, light_load_bytes, patience};
use super::rounds::{DeferredPartition, RoundState, SyncGroup};
use super::{Handovers, Lack, Lane};
use crate::io::BLOCK_BYTES;
use crate::log::Place;
use crate::planted::{Bug, planted};
use crate::record::HEADER_BYTES;
use crate::store::directories::{Directories, FIRST};
use crate::store::output::Outputs;
use crate::store::table::PartitionTable;
use crate::store::{DiskPace, DiskShortage, Owner, StoreConfig};
use crate::types::{Instant, Position};
use crate::wal::EntryKind;

/// Limits on the bytes that wait for the next round, as multiples of `commit_bytes_max`. Further
/// appends are held back, which bounds the duration of a round.
const PARTITION_COMMITS_MAX: usize = 4;
const QUEUE_COMMITS_MAX: usize = 16;
/// Both limits for a disk that a quorum of others has outrun, since no client waits for its round.
const OUTRUN_COMMITS_MAX: usize = 64;
/// A partition that cannot be logged within this number of commits syncs its segment instead.
const BLOCKED_COMMITS_MAX: u64 = 2;
/// A sync also writes the partition's logged bytes that its segment lacks. Clients wait for at most
/// this many times their own bytes; a larger backlog is left to the background.
const BACKLOG_FACTOR_MAX: u64 = 32;

impl Lane {
    /// Whether the partition's appends are held back until the next round begins.
    #[inline]
    pub(crate) fn round_is_full(
        &self,
        slot: u32,
        config: &StoreConfig,
        directories: &Directories,
        table: &PartitionTable,
    ) -> bool {
        if self.rounds.is_empty() {
            return false;
        }
        let Some(queue) = self.rounds.queue_of(&table[slot]) else { return false };
        let (queue, commit) = (&self.rounds.queues[queue], config.wal.commit_bytes_max);
        let own = self.rounds.partitions.get(&slot);
        let is_in_quorum = table[slot].replica.quorum_end().is_some();
        let (own_max, queue_max) = match table[slot].is_outrun() || own.is_none() && is_in_quorum {
            true => (OUTRUN_COMMITS_MAX, OUTRUN_COMMITS_MAX),
            false => (PARTITION_COMMITS_MAX, QUEUE_COMMITS_MAX),
        };
        // Held-back batches occupy memory that all requests share, and one slow disk could exhaust
        // it. On other disks than the first, only the size of the round's entry is limited.
        own.is_some_and(|it| it.waiting.len() * HEADER_BYTES >= commit)
            || directories.share_device(queue.directory, FIRST)
                && (own.is_some_and(|it| it.waiting_bytes >= own_max * commit)
                    || queue.bytes() >= queue_max * commit && !table[slot].settings.is_internal)
    }

    /// Advances the running rounds, and begins those that are due.
    pub(crate) fn continue_rounds(
        &mut self,
        now: Instant,
        is_stopping: bool,
        (config, directories, handovers): (&StoreConfig, &Directories, &Handovers),
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        for queue in 0..self.rounds.queues.len() {
            let is_draining =
                is_stopping || directories.is_full(self.rounds.queues[queue].directory);
            self.rounds.queues[queue].due = None;
            self.advance_rounds(queue, is_draining, now, handovers, table, out);
            if self.is_due(queue, now, is_stopping, config, table) {
                self.begin_round(queue, now, config, table, out);
                self.advance_rounds(queue, is_draining, now, handovers, table, out);
            }
        }
    }

    fn is_due(
        &mut self,
        queue: usize,
        now: Instant,
        is_stopping: bool,
        config: &StoreConfig,
        table: &PartitionTable,
    ) -> bool {
        let queue = &mut self.rounds.queues[queue];
        if queue.slots().is_empty() {
            return false;
        }
        let (log, pace, credit) = (&self.log, self.budget.pace(), &self.budget.operations);
        let (commits, count) = (queue.bytes() / config.wal.commit_bytes_max, queue.slots().len());
        let mut commits_max = PARTITION_COMMITS_MAX;
        if pace.shortage == DiskShortage::Bytes && now >= queue.logs_until {
            let terms = RoundTerms::of(pace, pace.shortage, config.sync_bytes);
            if is_ripe(queue.bytes(), count, config.sync_bytes)
                && self.budget.available_operations(now) >= terms.round_operations(count)
            {
                return true;
            }
            // One round at a time, so that rounds grow as the disk slows.
            let is_syncing = queue.syncing.iter().any(|round| round.done < round.slots.len());
            if is_syncing || !queue.logging.is_empty() || !log.has_settled(queue.last_lsn) {
                return false;
            }
            commits_max = (commits_max * count).min(QUEUE_COMMITS_MAX);
        } else if queue.is_awaited() {
            // Small batches wait for the commit in flight anyway, and may become worth a sync.
            // On a disk that others have outrun, each round would log them until the log is full.
            let is_large = |slot: &u32| {
                self.rounds.partitions[slot].waiting_bytes >= config.sync_bytes
                    && !table[*slot].is_outrun()
            };
            return !log.wal().is_committing() || queue.slots().iter().any(is_large);
        }
        if is_stopping || self.admission.lacks_checkpoint() || commits >= commits_max {
            return true;
        }
        // The next round probably wants as many operations as the last.
        let latest = queue.last_begin.after(patience(queue.bytes(), pace.assumed));
        let affordable = credit.due(queue.wanted_operations).min(latest);
        let affordable = affordable.max(credit.due(0));
        if now < affordable {
            queue.due = Some(affordable);
            return false;
        }
        queue.has_gathered(now, pace.gap)
    }

    fn begin_round(
        &mut self,
        index: usize,
        now: Instant,
        config: &StoreConfig,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let queue = &mut self.rounds.queues[index];
        let (pace, round_bytes) = (self.budget.pace(), queue.bytes());
        let shortage = match pace.shortage {
            // No client waits, so logging would buy nothing with its bytes.
            DiskShortage::Nothing if !queue.is_awaited() => DiskShortage::Bytes,
            shortage => shortage,
        };
        let enter = |slot: &u32| {
            let it = self.rounds.partitions.get_mut(slot).expect("it is queued");
            it.is_in_round = true;
            let log = &table[*slot].log;
            let (end, backlog) = (log.end(), it.waiting_bytes as u64 * BACKLOG_FACTOR_MAX);
            let position = Position::new(end.position.get().saturating_sub(backlog));
            let is_behind = !log.has_written(Place { position, ..end });
            // A segment without disk space cannot be synced.
            (*slot, if log.is_starved() || is_behind { 0 } else { it.waiting_bytes })
        };
        let mut waiting: Vec<_> = queue.slots().iter().map(enter).collect();
        // A fast disk logs small partitions only because that is faster for a client that waits.
        let assumed = pace.assumed.filter(|_| queue.is_awaited());
        let mut terms = RoundTerms::of(&DiskPace { assumed, ..*pace }, shortage, config.sync_bytes);
        // The syncs on another disk are not the budget's.
        let is_free = queue.is_on_other_disk;
        terms.limit = terms.limit.filter(|_| !is_free);
        // Syncs that a disk can barely afford save little, and each return to them writes the indexes.
        if let Some(limit) = terms.limit.as_mut().filter(|_| self.budget.logs_whole) {
            limit.operations_per_second /= 2;
        }
        let operations = if is_free { u64::MAX } else { self.budget.available_operations(now) };
        let RoundPlan { synced: count, gaining, lacks_operations } =
            terms.plan(operations, &mut waiting);
        queue.wanted_operations = terms.round_operations(if is_free { 0 } else { gaining });
        self.budget.begin_round(if is_free { 0 } else { terms.operations(count) }, now);
        if lacks_operations {
            self.budget.lacks_operations_until = now.after(ROUND_TIME_MAX);
        }
        if lacks_operations || gaining == 0 && round_bytes >= config.wal.commit_bytes_max {
            (queue.logs_until, self.budget.logs_whole) = (now.after(ROUND_TIME_MAX), true);
        }
        self.budget.logs_whole &= count < SHARED_SYNCS_MIN;
        let (synced, logged) = waiting.split_at(count);
        self.rounds.is_streaming &= round_bytes >= light_load_bytes(config.sync_bytes) && count > 0;
        queue.begin(now);
        queue.logging.extend(logged.iter().map(|(slot, _)| *slot));
        // A disk with time to spare lets no partition wait for another.
        let together = if shortage == DiskShortage::Bytes { count.max(1) } else { 1 };
        for part in synced.chunks(together) {
            self.begin_syncs(index, part.iter().map(|(slot, _)| *slot).collect(), now, table, out);
        }
        self.admission.release();
    }

    fn begin_syncs(
        &mut self,
        queue: usize,
        slots: Vec<u32>,
        now: Instant,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let queue = &mut self.rounds.queues[queue];
        for slot in slots.iter().copied() {
            let it = self.rounds.partitions.get_mut(&slot).expect("it is in a round");
            it.waiting_bytes = 0;
            let (progress, sequence) = (table[slot].log.checkpoint_to_come(), table[slot].sequence);
            let state = it.wants_state.then(|| (sequence, table.next_record_of(slot, &progress)));
            let (batches, block) =
                (std::mem::take(&mut it.waiting), table[slot].log.partial_block());
            it.group = Some(SyncGroup { batches, progress, block, state, payload_bytes: 0 });
            table[slot].log.write_whole_blocks(0, &mut out.queue(Owner::Log(slot)));
        }
        queue.syncing.push(SyncRound { slots, done: 0, is_written: false, begun: now });
    }

    /// `is_draining` means that new appends are refused, so that only a few rounds can follow.
    fn advance_rounds(
        &mut self,
        queue: usize,
        is_draining: bool,
        now: Instant,
        handovers: &Handovers,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        loop {
            let mut again = Vec::new();
            let mut rounds = std::mem::take(&mut self.rounds.queues[queue].syncing);
            rounds.retain_mut(|round| {
                if self.advance_syncs(round, now, table, out) {
                    round.slots.retain(|slot| {
                        let may_renew = is_draining || self.may_renew(&table[*slot], handovers);
                        !self.end_sync(*slot, may_renew, &mut again, table)
                    });
                    round.done = round.slots.len();
                }
                !round.slots.is_empty()
            });
            self.rounds.queues[queue].syncing = rounds;
            self.continue_logging(queue, &mut again, table);
            if again.is_empty() {
                return;
            }
            // An earlier sync may already cover these. No disk result would then end their round.
            self.begin_syncs(queue, again, now, table, out);
            self.admission.release();
        }
    }

    /// Returns whether all segments of the round are synced, or lack the disk space for it.
    fn advance_syncs(
        &mut self,
        round: &mut SyncRound,
        now: Instant,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) -> bool {
        let goal = |slot: &u32| {
            self.rounds.partitions[slot].group.as_ref().expect("it syncs").progress.synced
        };
        if round.done == round.slots.len() || planted(Bug::LogUnsynced) {
            return true;
        }
        let queue = &self.rounds.queues[self.rounds.partitions[&round.slots[0]].queue];
        if !queue.is_on_other_disk {
            self.budget.waited(round.begun, now);
        }
        loop {
            let is_done = |slot: &&u32| {
                let (log, goal) = (&table[**slot].log, goal(slot));
                log.synced() >= goal
                    || log.is_starved()
                    || !round.is_written && log.has_written(goal)
            };
            round.done += round.slots[round.done..].iter().take_while(is_done).count();
            if round.done < round.slots.len() || round.is_written {
                return round.done == round.slots.len();
            }
            (round.done, round.is_written) = (0, true);
            for slot in &round.slots {
                table[*slot].log.sync_to(goal(slot), &mut out.queue(Owner::Log(*slot)));
            }
        }
    }

    /// Logs the entries for a partition's synced batches. Returns `false` if they wait for room.
    /// Adds the partition to `again` if it needs another sync first. With `may_renew`, the entries may
    /// use the reserve.
    fn end_sync(
        &mut self,
        slot: u32,
        may_renew: bool,
        again: &mut Vec<u32>,
        table: &mut PartitionTable,
    ) -> bool {
        let (partition, it) = (&table[slot], self.rounds.partitions.get_mut(&slot).expect("syncs"));
        let group = it.group.as_mut().expect("it syncs");
        if partition.log.synced() < group.progress.synced && !planted(Bug::LogUnsynced) {
            it.dissolve_group();
            self.rounds.queues[it.queue].logging.push_back(slot);
            return true;
        }
        // The log start offset may have moved during the sync.
        group.state.take_if(|(sequence, _)| *sequence != partition.sequence);
        group.progress.start_offset = partition.log.start_offset();
        let payload = (group.payload_bytes == 0).then(|| group.encode());
        let bytes = group.payload_bytes + 2 * BLOCK_BYTES;
        if let Some(lack) = self.log.lacks(bytes) {
            it.lacks_room = lack > Lack::Commit;
            self.checkpoints.is_wanted |= it.lacks_room;
            if it.lacks_room && it.wants_state && group.state.is_none() {
                it.dissolve_group();
                again.push(slot);
                return true;
            }
            // With a state for the checkpoint, these entries stand in for the partition's carried
            // block, and may use the room that is reserved for it.
            if group.state.is_none() || !may_renew || !self.log.has_reserve(bytes) {
                return false;
            }
        }
        // Otherwise a crash could keep the outlines but lose the records in the partial block.
        self.log.keep_together(bytes);
        let payload = payload.unwrap_or_else(|| group.encode());
        self.log_synced(slot, &payload, table);
        self.rounds.leave_round(slot);
        true
    }

    fn log_synced(&mut self, slot: u32, payload: &[u8], table: &mut PartitionTable) {
        let it = self.rounds.partitions.get_mut(&slot).expect("it syncs");
        let SyncGroup { mut batches, progress, block, state, .. } =
            it.group.take().expect("it syncs");
        // A duplicate has no entry of its own, so no later commit would answer it.
        let synced_count = batches.len();
        batches
            .extend(std::iter::from_fn(|| it.waiting.pop_front_if(|(batch, _)| batch.bytes == 0)));
        if batches.len() > synced_count {
            // Duplicates alone may have filled the next round, which now never begins.
            self.admission.release();
        }
        let (partition, queue) = (table.change(slot), &mut self.rounds.queues[it.queue]);
        let entry = partition.next_entry(EntryKind::Synced, progress.synced);
        let mut logged = self.log.log_urgent(&entry, payload);
        let block = block.filter(|_| !planted(Bug::ForgetRestOfGroup));
        if let Some((place, bytes)) = &block {
            logged = self.log.log_urgent(&partition.next_entry(EntryKind::Carry, *place), bytes);
        }
        partition.state_logged(logged.generation, block.map(|(place, _)| place));
        queue.left(batches.len());
        (queue.last_lsn, it.lacks_room) = (logged.lsn, false);
        for (batch, _) in batches {
            self.rounds.bytes -= batch.bytes;
            self.log.await_last(slot, batch.end, batch.answer);
        }
        if let Some((_, bytes)) = state {
            it.wants_state = false;
            let (generation, segment) = (logged.generation, progress.synced.segment_base_offset);
            self.rounds.states.insert(slot, RoundState { bytes, generation, segment });
            self.checkpoints.is_wanted |= self.admission.lacks_checkpoint();
        }
    }

    /// Logs the partitions that are not worth a sync. Adds those that find no room to `again`.
    fn continue_logging(&mut self, index: usize, again: &mut Vec<u32>, table: &mut PartitionTable) {
        while let Some(slot) = self.rounds.queues[index].logging.front().copied() {
            let lack = self.log_whole(slot, table);
            let queue = &mut self.rounds.queues[index];
            let commits = self.log.wal().written().0;
            if lack == Some(Lack::Commit)
                && commits < *queue.blocked_at.get_or_insert(commits) + BLOCKED_COMMITS_MAX
            {
                return;
            }
            queue.logging.pop_front();
            queue.blocked_at = None;
            match lack.is_none() || table[slot].log.is_starved() {
                true => self.rounds.leave_round(slot),
                false => again.push(slot),
            }
        }
    }

    /// Logs a partition's waiting batches. If some do not fit, returns the reason.
    fn log_whole(&mut self, slot: u32, table: &mut PartitionTable) -> Option<Lack> {
        let DeferredPartition { queue, waiting, waiting_bytes, .. } =
            self.rounds.partitions.get_mut(&slot).expect("it is in a round");
        let queue = &mut self.rounds.queues[*queue];
        let (count, mut lack) = (waiting.len(), None);
        while let Some((batch, _)) = waiting.front() {
            if batch.bytes > 0 {
                lack = self.log.log_from_tail(slot, batch, table);
            }
            if lack.is_some() {
                break;
            }
            self.log.await_last(slot, batch.end, batch.answer);
            *waiting_bytes -= batch.bytes;
            self.rounds.bytes -= batch.bytes;
            waiting.pop_front();
        }
        if waiting.len() < count {
            queue.left(count - waiting.len());
            queue.last_lsn = self.log.wal().last_lsn();
            self.admission.release();
        }
        self.checkpoints.is_wanted |= lack > Some(Lack::Commit);
        lack
    }
}
