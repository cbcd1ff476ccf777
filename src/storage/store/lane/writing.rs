//! Runs rounds. A round syncs the whole blocks of some partitions in their segments. It then logs,
//! for each, the outlines of the batches and the partial last block. The other partitions' batches
//! are logged whole. All are acknowledged once those entries are durable.
//!
//! Invariant: a partition's entry is added to the write-ahead log only if all of the partition's
//! earlier bytes are in that log or in a synced segment. Recovery therefore finds no gap, and need
//! not verify any segment bytes.

use super::cadence::SyncRound;
use super::deferred::{DeferredPartition, RoundState, SyncGroup};
use super::round::{RoundTerms, is_ripe, light_load_bytes, plan_round};
use super::{Committer, Lack};
use crate::io::BLOCK_BYTES;
use crate::planted::{Bug, planted};
use crate::record::{BatchHeader, HEADER_BYTES};
use crate::store::directories::{Directories, FIRST};
use crate::store::output::Outputs;
use crate::store::table::{PartitionTable, StoredPartition};
use crate::store::{AppendError, DiskPace, DiskShortage, DiskWork, Owner, StoreConfig};
use crate::types::{Instant, Offset};
use crate::wal::EntryKind;

/// Limits on the bytes that wait for the next round, as multiples of `commit_bytes_max`. Further
/// appends are held back, which bounds the duration of a round.
const PARTITION_COMMITS_MAX: usize = 4;
const QUEUE_COMMITS_MAX: usize = 16;
/// A partition that cannot be logged within this number of commits syncs its segment instead.
const BLOCKED_COMMITS_MAX: u64 = 2;

/// Whether the partition's batches may begin to wait for rounds. Its first batch never does:
/// logging that batch reserves the room that is later needed for the segment's partial last block.
fn may_defer(partition: &StoredPartition) -> bool {
    // A new partition writes no segment before its first commit, so a sync would never end. It
    // may need a generation all the same, after a move or a transfer.
    let is_new = partition.log.awaits_first_commit() && partition.end().offset == Offset::ZERO;
    partition.needed_generation().is_some() && !partition.must_carry() && !is_new
}

impl Committer {
    /// Whether a batch waits for a round instead of being logged at once. `is_bulk` is the result
    /// of [`Committer::is_bulk`] for a follower's batch.
    #[inline]
    pub(crate) fn defers(
        &mut self,
        slot: u32,
        header: &BatchHeader,
        is_bulk: bool,
        config: &StoreConfig,
        directories: &Directories,
        table: &mut PartitionTable,
    ) -> bool {
        if self.deferred.has(slot) {
            return true;
        }
        let (partition, bytes) = (&mut table[slot], header.total_bytes());
        let (lane, light) =
            (&mut self.lanes[partition.lane()], light_load_bytes(config.sync_bytes));
        let gains = match lane.disk_pace.shortage {
            DiskShortage::Operations => true,
            // Coordinators' records are small, and much else waits for them.
            DiskShortage::Bytes => !partition.settings.is_internal,
            DiskShortage::Nothing if is_bulk => true,
            _ if bytes >= BLOCK_BYTES.min(config.sync_bytes / 4)
                && partition.acknowledges_from_memory(header) =>
            {
                lane.is_streaming |= bytes + lane.wal().staged().1 >= light / 2;
                lane.is_streaming
            }
            _ if bytes >= config.sync_bytes => {
                let logged = lane.wal().staged().1 + lane.wal().committing_bytes();
                // The log's disk must not limit the throughput of other disks.
                bytes + logged + self.deferred.bytes >= light
                    || !self.lanes.is_beside_wal(partition, directories)
            }
            DiskShortage::Nothing => {
                let wal = lane.wal();
                wal.is_committing()
                    && partition.bytes_since_commit(wal.written().0) >= config.sync_bytes as u64
                    && wal.staged().1 >= light
            }
        };
        gains && may_defer(partition)
    }

    /// Whether `bytes` of one partition in a follower's fetch response are worth a sync. The
    /// response shows the load before any commit does.
    pub(crate) fn is_bulk(bytes: usize, response_bytes: usize, config: &StoreConfig) -> bool {
        bytes >= config.sync_bytes && response_bytes >= light_load_bytes(config.sync_bytes)
    }

    /// Whether the partition's appends are held back until the next round begins.
    #[inline]
    pub(crate) fn round_is_full(
        &self,
        slot: u32,
        config: &StoreConfig,
        directories: &Directories,
        table: &PartitionTable,
    ) -> bool {
        if self.deferred.is_empty() {
            return false;
        }
        let Some(queue) = self.deferred.queue_of(&table[slot]) else { return false };
        let (queue, commit) = (&self.deferred.queues[queue], config.wal.commit_bytes_max);
        let own = self.deferred.partitions.get(&slot);
        // Held-back batches occupy memory that all requests share, and one slow disk could exhaust
        // it. On other disks than the first, only the size of the round's entry is limited.
        own.is_some_and(|it| it.waiting.len() * HEADER_BYTES >= commit)
            || directories.share_device(queue.directory, FIRST)
                && (own.is_some_and(|it| it.waiting_bytes >= PARTITION_COMMITS_MAX * commit)
                    || queue.bytes() >= QUEUE_COMMITS_MAX * commit
                        && !table[slot].settings.is_internal)
    }

    #[inline]
    pub(crate) fn has_deferred(&self) -> bool {
        !self.deferred.is_empty()
    }

    #[inline]
    pub(crate) fn round_deadline(&self) -> Option<Instant> {
        self.deferred.deadline()
    }

    /// Advances the running rounds, and begins those that are due.
    pub(crate) fn continue_rounds(
        &mut self,
        now: Instant,
        is_stopping: bool,
        config: &StoreConfig,
        directories: &Directories,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        for queue in 0..self.deferred.queues.len() {
            let is_draining =
                is_stopping || directories.is_full(self.deferred.queues[queue].directory);
            self.deferred.queues[queue].due = None;
            self.advance_rounds(queue, is_draining, now, table, out);
            if self.is_due(queue, now, is_stopping, config) {
                self.begin_round(queue, now, config, table, out);
                self.advance_rounds(queue, is_draining, now, table, out);
            }
        }
    }

    fn is_due(
        &mut self,
        queue: usize,
        now: Instant,
        is_stopping: bool,
        config: &StoreConfig,
    ) -> bool {
        let lacks_checkpoint = self.lacks_checkpoint(self.deferred.queues[queue].lane);
        let queue = &mut self.deferred.queues[queue];
        if queue.slots().is_empty() {
            return false;
        }
        let lane = &self.lanes[queue.lane];
        let commits = queue.bytes() / config.wal.commit_bytes_max;
        let mut commits_max = PARTITION_COMMITS_MAX;
        if lane.disk_pace.shortage != DiskShortage::Nothing {
            // One round at a time, so that rounds grow as the disk slows.
            let is_syncing = queue.syncing.iter().any(|round| round.done < round.slots.len());
            if is_syncing || !queue.logging.is_empty() || !lane.has_settled(queue.last_lsn) {
                return false;
            }
            if lane.disk_pace.shortage == DiskShortage::Bytes
                && is_ripe(queue.bytes(), queue.slots().len(), config.sync_bytes)
            {
                return true;
            }
            commits_max = (commits_max * queue.slots().len()).min(QUEUE_COMMITS_MAX);
        } else if queue.is_awaited() {
            // Small batches wait for the commit in flight anyway, and may become worth a sync.
            let is_large = |slot| self.deferred.partitions[slot].waiting_bytes >= config.sync_bytes;
            return !lane.wal().is_committing() || queue.slots().iter().any(is_large);
        }
        is_stopping
            || lacks_checkpoint
            || commits >= commits_max
            || queue.has_gathered(now, lane.disk_pace.gap)
    }

    fn begin_round(
        &mut self,
        index: usize,
        now: Instant,
        config: &StoreConfig,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let queue = &mut self.deferred.queues[index];
        let (lane, round_bytes) = (&mut self.lanes[queue.lane], queue.bytes());
        let shortage = match lane.disk_pace.shortage {
            // No client waits, so logging would buy nothing with its bytes.
            DiskShortage::Nothing if !queue.is_awaited() => DiskShortage::Bytes,
            shortage => shortage,
        };
        let enter = |slot: &u32| {
            let it = self.deferred.partitions.get_mut(slot).expect("it is queued");
            it.is_in_round = true;
            // A segment without disk space cannot be synced.
            (*slot, if table[*slot].log.is_starved() { 0 } else { it.waiting_bytes })
        };
        let mut waiting: Vec<_> = queue.slots().iter().map(enter).collect();
        let terms = RoundTerms::of(DiskPace { shortage, ..lane.disk_pace }, config.sync_bytes);
        let count = plan_round(terms, &mut waiting);
        lane.meter.round_begun();
        let (synced, logged) = waiting.split_at(count);
        lane.is_streaming &= round_bytes >= light_load_bytes(config.sync_bytes) && count > 0;
        queue.begin(now);
        queue.logging.extend(logged.iter().map(|(slot, _)| *slot));
        // A disk with time to spare lets no partition wait for another.
        let together = if shortage == DiskShortage::Nothing { 1 } else { count.max(1) };
        for part in synced.chunks(together) {
            self.begin_syncs(index, part.iter().map(|(slot, _)| *slot).collect(), now, table, out);
        }
        self.release_appends();
    }

    fn begin_syncs(
        &mut self,
        queue: usize,
        slots: Vec<u32>,
        now: Instant,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let queue = &mut self.deferred.queues[queue];
        for slot in slots.iter().copied() {
            let it = self.deferred.partitions.get_mut(&slot).expect("it is in a round");
            self.lanes[queue.lane].meter.skipped_log(std::mem::take(&mut it.waiting_bytes));
            let (progress, sequence) = (table[slot].log.checkpoint_to_come(), table[slot].sequence);
            let state = it.wants_state.then(|| (sequence, table.next_record_of(slot, &progress)));
            let (batches, block) =
                (std::mem::take(&mut it.waiting), table[slot].log.partial_block());
            it.group = Some(SyncGroup { batches, progress, block, state, payload_bytes: 0 });
            table[slot].log.write_whole_blocks(&mut out.queue(Owner::Log(slot)));
        }
        queue.syncing.push(SyncRound { slots, done: 0, is_written: false, begun: now });
    }

    /// `is_draining` means that new appends are refused, so that only a few rounds can follow.
    fn advance_rounds(
        &mut self,
        queue: usize,
        is_draining: bool,
        now: Instant,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        loop {
            let mut again = Vec::new();
            let mut rounds = std::mem::take(&mut self.deferred.queues[queue].syncing);
            rounds.retain_mut(|round| {
                if self.advance_syncs(round, now, table, out) {
                    round
                        .slots
                        .retain(|slot| !self.end_sync(*slot, is_draining, &mut again, table, out));
                    round.done = round.slots.len();
                }
                !round.slots.is_empty()
            });
            self.deferred.queues[queue].syncing = rounds;
            self.continue_logging(queue, &mut again, table, out);
            if again.is_empty() {
                return;
            }
            // An earlier sync may already cover these. No disk result would then end their round.
            self.begin_syncs(queue, again, now, table, out);
            self.release_appends();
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
            self.deferred.partitions[slot].group.as_ref().expect("it syncs").progress.synced
        };
        if round.done == round.slots.len() || planted(Bug::LogUnsynced) {
            return true;
        }
        let queue = &self.deferred.queues[self.deferred.partitions[&round.slots[0]].queue];
        if !queue.is_on_other_disk {
            self.lanes[queue.lane].meter.waited(round.begun, now);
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
    /// Adds the partition to `again` if it needs another sync first.
    fn end_sync(
        &mut self,
        slot: u32,
        is_draining: bool,
        again: &mut Vec<u32>,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) -> bool {
        let may_renew = is_draining || self.may_renew(&table[slot]);
        let (partition, it) =
            (&table[slot], self.deferred.partitions.get_mut(&slot).expect("syncs"));
        let group = it.group.as_mut().expect("it syncs");
        if partition.log.synced() < group.progress.synced && !planted(Bug::LogUnsynced) {
            it.dissolve_group();
            self.deferred.queues[it.queue].logging.push_back(slot);
            return true;
        }
        // The log start offset may have moved during the sync.
        group.state.take_if(|(sequence, _)| *sequence != partition.sequence);
        group.progress.start_offset = partition.log.start_offset();
        let payload = (group.payload_bytes == 0).then(|| group.encode());
        let (lane, bytes) =
            (&mut self.lanes[partition.lane()], group.payload_bytes + 2 * BLOCK_BYTES);
        if let Some(lack) = lane.lacks(bytes) {
            it.lacks_room = lack > Lack::Commit;
            lane.checkpointer.is_wanted |= it.lacks_room;
            if it.lacks_room && it.wants_state && group.state.is_none() {
                it.dissolve_group();
                again.push(slot);
                return true;
            }
            // With a state for the checkpoint, these entries stand in for the partition's carried
            // block, and may use the room that is reserved for it.
            if group.state.is_none() || !may_renew || !lane.has_reserve(bytes) {
                return false;
            }
        }
        // Otherwise a crash could keep the outlines but lose the records in the partial block.
        lane.keep_together(bytes);
        let payload = payload.unwrap_or_else(|| group.encode());
        self.log_synced(slot, &payload, table, out);
        self.deferred.leave_round(slot);
        true
    }

    fn log_synced(
        &mut self,
        slot: u32,
        payload: &[u8],
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let it = self.deferred.partitions.get_mut(&slot).expect("it syncs");
        let SyncGroup { mut batches, progress, block, state, .. } =
            it.group.take().expect("it syncs");
        // A duplicate has no entry of its own, so no later commit would answer it.
        batches
            .extend(std::iter::from_fn(|| it.waiting.pop_front_if(|(batch, _)| batch.bytes == 0)));
        let (partition, queue) = (table.change(slot), &mut self.deferred.queues[it.queue]);
        let (index, lane) = (queue.lane, &mut self.lanes[queue.lane]);
        let entry = partition.next_entry(EntryKind::Synced, progress.synced);
        let mut logged = lane.log_urgent(&entry, payload);
        let block = block.filter(|_| !planted(Bug::ForgetRestOfGroup));
        if let Some((place, bytes)) = &block {
            logged = lane.log_urgent(&partition.next_entry(EntryKind::Carry, *place), bytes);
        }
        partition.state_logged(logged.generation, block.map(|(place, _)| place));
        queue.left(batches.len());
        (queue.last_lsn, it.lacks_room) = (logged.lsn, false);
        for (batch, _) in batches {
            self.deferred.bytes -= batch.bytes;
            lane.await_last(slot, batch.end, batch.answer);
        }
        if let Some((_, bytes)) = state {
            it.wants_state = false;
            let (generation, segment) = (logged.generation, progress.synced.segment_base_offset);
            self.deferred.states.insert(slot, RoundState { bytes, generation, segment });
            if self.lacks_checkpoint(index) {
                self.want_checkpoint(table[slot].lane(), out);
            }
        }
    }

    /// Logs the partitions that are not worth a sync. Adds those that find no room to `again`.
    fn continue_logging(
        &mut self,
        index: usize,
        again: &mut Vec<u32>,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        while let Some(slot) = self.deferred.queues[index].logging.front().copied() {
            let lack = self.log_whole(slot, table, out);
            let queue = &mut self.deferred.queues[index];
            let commits = self.lanes[queue.lane].wal().written().0;
            if lack == Some(Lack::Commit)
                && commits < *queue.blocked_at.get_or_insert(commits) + BLOCKED_COMMITS_MAX
            {
                return;
            }
            queue.logging.pop_front();
            queue.blocked_at = None;
            match lack.is_none() || table[slot].log.is_starved() {
                true => self.deferred.leave_round(slot),
                false => again.push(slot),
            }
        }
    }

    /// Logs a partition's waiting batches. If some do not fit, returns the reason.
    fn log_whole(
        &mut self,
        slot: u32,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) -> Option<Lack> {
        let DeferredPartition { queue, waiting, waiting_bytes, .. } =
            self.deferred.partitions.get_mut(&slot).expect("it is in a round");
        let queue = &mut self.deferred.queues[*queue];
        let (lane, count, mut lack) = (&mut self.lanes[queue.lane], waiting.len(), None);
        while let Some((batch, _)) = waiting.front() {
            if batch.bytes > 0 {
                lack = lane.log_from_tail(slot, batch, table);
            }
            if lack.is_some() {
                break;
            }
            lane.await_last(slot, batch.end, batch.answer);
            *waiting_bytes -= batch.bytes;
            self.deferred.bytes -= batch.bytes;
            waiting.pop_front();
        }
        if waiting.len() < count {
            queue.left(count - waiting.len());
            queue.last_lsn = lane.wal().last_lsn();
            self.release_appends();
        }
        if lack > Some(Lack::Commit) {
            self.want_checkpoint(table[slot].lane(), out);
        }
        lack
    }

    /// Whether a partition's state of `bytes` can be logged now. It waits for room like an append.
    pub(crate) fn has_state_room(
        &mut self,
        slot: u32,
        bytes: usize,
        table: &PartitionTable,
        out: &mut Outputs,
    ) -> bool {
        let lack = self.lanes[table[slot].lane()].lacks(bytes);
        if lack > Some(Lack::Commit) {
            self.want_checkpoint(table[slot].lane(), out);
        }
        lack.is_none()
    }

    /// Fails the deferred batches of a partition that is deleted or offline.
    pub(super) fn fail_deferred(
        &mut self,
        slot: u32,
        error: AppendError,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        if self.deferred.fail(slot, error, out) {
            // The state in memory includes the failed appends, but the last logged state does not.
            // Advance the sequence number, so that two different states never share one.
            let partition = &mut table[slot];
            partition.sequence = partition.sequence.next();
            self.release_appends();
        }
    }

    /// Counts a request of a partition's log that is about to complete.
    pub(crate) fn count_request(&mut self, partition: &StoredPartition, token: u32) {
        if let Some(bytes) = partition.log.bytes_of_request(token) {
            self.lanes[partition.lane()].meter.wrote_segment(bytes);
        }
    }

    /// Passes each lane's device number and its work to `gauge`, and follows the answer.
    pub(crate) fn pace_disks(
        &mut self,
        now: Instant,
        directories: &Directories,
        gauge: &mut dyn FnMut(u64, &DiskWork) -> DiskPace,
    ) {
        for queue in &mut self.deferred.queues {
            queue.is_on_other_disk =
                !directories.share_device(queue.directory, self.lanes[queue.lane].directory());
        }
        for lane in self.lanes.iter_mut() {
            if lane.awaits_commit() {
                lane.meter.waited(lane.commit_begun(), now);
            }
            let device = directories.device(lane.directory()).unwrap_or_default();
            let holds_maintenance = lane.scheduler().holds_maintenance();
            let pace = gauge(device, &DiskWork { holds_maintenance, ..lane.meter.take() });
            lane.follow(pace);
        }
    }

    pub(crate) fn disk_pace(
        &self,
        directory: usize,
        directories: &Directories,
    ) -> Option<DiskPace> {
        Some(self.lanes[self.lanes.lane_beside(directory, directories)?].disk_pace)
    }

    pub(crate) fn has_disk_shortage(&self) -> bool {
        self.lanes.open().any(|lane| lane.disk_pace.wants_few_logs)
    }
}
