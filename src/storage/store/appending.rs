//! The append path. An append reserves room first; after that, only a disk failure can fail it. It
//! is acknowledged when its commit is durable, or earlier by a disk quorum or with
//! `ack.durability=memory`.

use super::append::{AppendClass, AppendRequest};
use super::lane::{Commit, Lack, Lane, LaneIndex, PendingBatch, Queued, ReserveKind, is_bulk};
use super::lost_resets::{awaits_uploaded_markers, lacks_reset};
use super::table::Claim;
use super::{AppendError, Appended, Batch, Outcome, Owner, Reply, Store, StoreEvent, copies};
use crate::io::{FreeSpace, MemoryRange};
use crate::partition::{CopyMode, Marker, Partition, ProducerBatch, ReplicaRole};
use crate::planted::{Bug, planted};
use crate::record::{BatchHeader, Batches, HEADER_BYTES, is_producer_reset, producer_reset};
use crate::types::{LeaderEpoch, Now, Offset, Timestamp, TopicPartition};
use crate::wal::{EntryKind, Logged};

/// Allowance for the entry headers, blocks and chunks that appends need beyond their own bytes.
const ROOM_SLACK_BYTES: usize = 64 << 10;

/// Whether appends wait for the high watermark alone, which may not need the leader's disk.
/// A coordinator's always do: it needs its answers in order, also while a disk quorum opens.
#[inline]
fn answers_by_watermark(partition: &Partition) -> bool {
    match partition.replica.role {
        ReplicaRole::Leader(terms) => terms.quorum_end.is_some() || partition.settings.is_internal,
        _ => false,
    }
}

#[inline]
fn awaits_quorum(partition: &Partition, reply: Option<Reply>) -> bool {
    answers_by_watermark(partition) && reply.is_some_and(|it| !it.is_leader_only())
}

impl Store {
    /// Appends a batch to the partition with the index `slot`.
    #[inline]
    pub fn append(&mut self, slot: u32, request: &AppendRequest<'_>, now: Now) -> Outcome {
        let AppendRequest { class, batch, reply, kept_body } = request;
        match *kept_body {
            Some(body) => self.append_or_queue_as(class, slot, batch, || body.clone(), *reply, now),
            None => self.append_as(class, slot, batch, *reply, now),
        }
    }

    /// Appends a marker, or queues it until there is room.
    pub fn end_transaction(
        &mut self,
        slot: u32,
        marker: Marker,
        reply: Reply,
        now: Now,
    ) -> Outcome {
        let (header, body) = marker.batch(now.timestamp);
        let batch = Batch { header: &header, body: &body, log_append_time: None };
        let kept = || MemoryRange::copy_of(&body);
        self.append_or_queue_as(&AppendClass::Marker(marker), slot, &batch, kept, Some(reply), now)
    }

    /// Appends one partition's validated batches from a fetch response of `response_bytes`. Batches
    /// without room join the same queue as clients' batches. No event follows; the follower polls
    /// [`Store::settlement`].
    ///
    /// # Errors
    ///
    /// A batch was refused, and so were all later ones.
    pub fn append_fetched(
        &mut self,
        slot: u32,
        batches: &[u8],
        response_bytes: usize,
        now: Now,
    ) -> Result<(), AppendError> {
        self.append_at_offsets(slot, batches, response_bytes, None, now)
    }

    /// As [`Store::append_fetched`], on the leader of a topic that is being copied. The batches must
    /// have valid checksums. They get this leader's epoch.
    ///
    /// # Errors
    ///
    /// A batch was refused, and so were all later ones. Only `OutOfOrder` and `TransactionOpen` are
    /// faults of the batches.
    pub fn append_mirrored(
        &mut self,
        slot: u32,
        batches: &[u8],
        response_bytes: usize,
        now: Now,
    ) -> Result<(), AppendError> {
        let epoch = self.epoch_for(slot, CopyMode::Copying)?;
        if self.has_queued_copies(slot) {
            return Err(AppendError::LogEndMoved);
        }
        if !Batches::new(batches).all(|it| copies::has_possible_offsets(it.header())) {
            return Err(AppendError::OutOfOrder);
        }
        self.append_at_offsets(slot, batches, response_bytes, Some(epoch), now)
    }

    /// Whether copied batches wait for room. They may still be refused, without an event.
    pub fn has_queued_copies(&self, slot: u32) -> bool {
        self.table[slot].unsettled.queued > 0
    }

    /// Moves a copy's log start offset towards the source's, up to the high watermark. Returns
    /// whether it has arrived. A tiered log arrives when its manifest is next written.
    pub fn follow_source_start(&mut self, slot: u32, start: Offset, _now: Now) -> bool {
        if self.leads(slot) && self.table[slot].settings.copy.is_copy() && !self.is_stopping {
            let partition = &mut self.table[slot];
            if partition.settings.tiering.is_on() {
                let stored = partition.high_watermark().offset.min(partition.durable_end().offset);
                partition.tier.source_start = partition.tier.source_start.max(start.min(stored));
            } else {
                self.follow_log_start(slot, start);
            }
        }
        self.table[slot].log_start() >= start
    }

    /// Lets an empty copy begin at a higher offset, which must not lie inside a batch of the source.
    /// Call it until it returns `true`.
    ///
    /// A leader's log is never replaced. It gets a reset just before `offset`, because the skipped
    /// offsets may have had markers or a reset. The log start then passes that batch.
    pub fn begin_copy_at(&mut self, slot: u32, offset: Offset, now: Now) -> bool {
        let (start, end) = (self.table[slot].log_start(), self.table[slot].end().offset);
        if start == end && end < offset {
            let reset = producer_reset(offset.plus(-1), Timestamp::NONE);
            // After a refusal, the next call tries again.
            _ = self.append_mirrored(slot, &reset, 0, now);
        }
        self.table[slot].end().offset == offset
            && (self.follow_source_start(slot, offset, now)
                || self.table[slot].tier.source_start >= offset)
    }

    /// Aborts the open transactions of a switching partition, and appends the reset. Call it until
    /// it returns the log end, which the high watermark and the durable end then have to reach.
    ///
    /// # Errors
    ///
    /// A batch was refused. The next call continues there.
    pub fn end_copy(&mut self, slot: u32, now: Now) -> Result<Option<Offset>, AppendError> {
        let (epoch, partition) = (self.epoch_for(slot, CopyMode::Switching)?, &self.table[slot]);
        if !self.has_queued_copies(slot) && !copies::ends_with_reset(partition) {
            let batches =
                partition.producers.closing_batches(partition.end().offset, now.timestamp);
            self.append_at_offsets(slot, &batches, 0, Some(epoch), now)?;
        }
        let has_ended = !self.has_queued_copies(slot) && copies::ends_with_reset(&self.table[slot]);
        Ok(has_ended.then(|| self.table[slot].end().offset))
    }

    /// Appends a reset that the log lacks. A client's batch does that too, but readers need it sooner.
    pub fn renew_reset(&mut self, slot: u32, now: Now) {
        // After a refusal, the next call tries again.
        _ = self.try_renew_reset(slot, now);
    }

    fn try_renew_reset(&mut self, slot: u32, now: Now) -> Result<(), AppendError> {
        while lacks_reset(&self.table[slot])
            && !self.has_queued_copies(slot)
            && !awaits_uploaded_markers(&self.table[slot])
        {
            let partition = &self.table[slot];
            let (end, epoch) = (partition.end().offset, partition.leader_epoch);
            let batches = partition.producers.closing_batches(end, now.timestamp);
            self.append_at_offsets(slot, &batches, 0, Some(epoch), now)?;
        }
        Ok(())
    }

    /// Checks an append to a partition of a mirror's topic.
    #[inline(never)]
    fn admit_to_copy(
        &mut self,
        class: &AppendClass,
        slot: u32,
        header: &BatchHeader,
        now: Now,
    ) -> Result<(), AppendError> {
        let partition = &mut self.table[slot];
        if copies::refuses(class, partition, header) {
            return Err(AppendError::Mirrored);
        }
        let is_marker = matches!(class, AppendClass::Marker(_));
        if class.keeps_offsets()
            || !lacks_reset(partition)
            || is_marker && awaits_uploaded_markers(partition)
        {
            return Ok(());
        }
        let result = self.try_renew_reset(slot, now);
        let partition = &mut self.table[slot];
        // The reset voids the verification of a transaction, and the client's retry repeats that.
        if !lacks_reset(partition) && (is_marker || !header.attributes.is_transactional()) {
            return Ok(());
        }
        partition.producers.refused(header, now);
        result.and(Err(AppendError::AwaitsEarlierBatch))
    }

    /// The leader epoch of a partition that is led here and has `mode`.
    fn epoch_for(&self, slot: u32, mode: CopyMode) -> Result<LeaderEpoch, AppendError> {
        match &self.table[slot] {
            _ if !self.leads(slot) => Err(AppendError::NotHere),
            partition if partition.settings.copy != mode => Err(AppendError::Mirrored),
            partition => Ok(partition.leader_epoch),
        }
    }

    /// `led_in` is the epoch of a copy's leader, and `None` on a follower.
    fn append_at_offsets(
        &mut self,
        slot: u32,
        batches: &[u8],
        response_bytes: usize,
        led_in: Option<LeaderEpoch>,
        now: Now,
    ) -> Result<(), AppendError> {
        let is_bulk = is_bulk(batches.len(), response_bytes, &self.config);
        let mut after = self.table[slot].end().offset;
        let (mut position, mut rest) = (0, None);
        for fetched in Batches::new(batches) {
            let (mut header, body) = (*fetched.header(), fetched.stored_section());
            if (led_in.is_some() && !planted(Bug::MirrorKeepsSourceEpoch))
                || planted(Bug::StampFollowerEpoch)
            {
                header.leader_epoch = self.table[slot].leader_epoch;
            }
            let keep = || {
                let (start, copy) = rest
                    .get_or_insert_with(|| (position, MemoryRange::copy_of(&batches[position..])));
                let body_start = position - *start + HEADER_BYTES;
                copy.slice(body_start..body_start + body.len())
            };
            let class = match led_in {
                Some(leader_epoch) => AppendClass::Copy { after, is_bulk, leader_epoch },
                None => AppendClass::Follower { after, is_bulk },
            };
            let batch = Batch { header: &header, body, log_append_time: None };
            let outcome = self.append_or_queue_as(&class, slot, &batch, keep, None, now);
            if let Outcome::Answered(Err(error)) = outcome {
                return Err(error);
            }
            (after, position) = (header.next_offset(), position + header.total_bytes());
            let partition = &mut self.table[slot];
            partition.unsettled.queued += u32::from(outcome == Outcome::NoRoom);
            // After the switch, only an unclean election or a restore may lose the reset.
            if !partition.acknowledges_from_memory(&header) || is_producer_reset(&header) {
                partition.unsettled.end = after;
            }
        }
        Ok(())
    }

    fn append_or_queue_as(
        &mut self,
        class: &AppendClass,
        slot: u32,
        batch: &Batch<'_>,
        body: impl FnOnce() -> MemoryRange,
        reply: Option<Reply>,
        now: Now,
    ) -> Outcome {
        let outcome = self.append_as(class, slot, batch, reply, now);
        if outcome == Outcome::NoRoom {
            let (id, header) = (self.table[slot].id, *batch.header);
            let (class, log_append_time) = (*class, batch.log_append_time);
            self.enqueue(Queued { class, id, header, body: body(), log_append_time, reply });
        }
        outcome
    }

    fn append_as(
        &mut self,
        class: &AppendClass,
        slot: u32,
        batch: &Batch<'_>,
        reply: Option<Reply>,
        now: Now,
    ) -> Outcome {
        let outcome = self.try_append(class, slot, batch, reply, now);
        if let Outcome::Answered(Ok(appended)) = outcome {
            let partition = &self.table[slot];
            let may_be_early = partition.acknowledges_from_memory(batch.header)
                || planted(Bug::AcknowledgeBeforeCommit);
            let is_durable = appended.base_offset < partition.durable_end().offset
                || partition.replica.has_peers()
                    && appended.base_offset < partition.high_watermark().offset;
            assert!(is_durable || may_be_early, "what is acknowledged at once is on disk");
        } else if matches!(outcome, Outcome::NoRoom)
            && self.lanes.refuses_waiting(&self.table[slot])
        {
            if matches!(class, AppendClass::Ordinary) {
                self.table[slot].producers.refused(batch.header, now);
            }
            return Outcome::Answered(Err(AppendError::Stalled));
        }
        outcome
    }

    fn try_append(
        &mut self,
        class: &AppendClass,
        slot: u32,
        batch: &Batch<'_>,
        reply: Option<Reply>,
        now: Now,
    ) -> Outcome {
        let partition = &mut self.table[slot];
        if partition.has_claim(Claim::Truncation) {
            partition.producers.refused(batch.header, now);
            return Outcome::Answered(Err(AppendError::NotHere));
        }
        if partition.settings.copy != CopyMode::Writable
            && let Err(error) = self.admit_to_copy(class, slot, batch.header, now)
        {
            return Outcome::Answered(Err(error));
        }
        let partition = &mut self.table[slot];
        if self.roles.checks_appends()
            && let Err(error) =
                self.roles.admit(class, partition, batch.header, reply, now, &mut self.out)
        {
            return Outcome::Answered(Err(error));
        }
        let lane = partition.lane();
        if self.lanes[lane].admission().has_queued() {
            // Wait behind the queued appends. They may include this producer's earlier batches, so
            // checking the sequence number now could report a false gap.
            self.lanes[lane].wait_for(Lack::Commit, 0, &mut self.out);
            return Outcome::NoRoom;
        }
        if self.holds_back(slot) {
            return Outcome::NoRoom;
        }
        match class.check(&mut self.table[slot], batch) {
            Ok(None) => {}
            Ok(Some(original)) => return self.duplicate(slot, batch, original, reply),
            Err(error) if class.keeps_offsets() => return Outcome::Answered(Err(error)),
            Err(error) => {
                return Outcome::Answered(Err(self.soften_refusal(error, slot, batch.header, now)));
            }
        }
        if self.is_stopping {
            self.table[slot].producers.refused(batch.header, now);
            return Outcome::Answered(Err(AppendError::Stopping));
        }
        let bytes = batch.header.total_bytes();
        if self.refuses(slot, bytes) {
            return self.append_to_full_device(class, slot, batch, reply, now);
        }
        let mut is_beside_stall = false;
        if self.lanes.are_several() && !planted(Bug::StalledLaneTakesMemory) {
            if !self.tails.take_share(slot, bytes, &mut self.table) {
                self.lanes[lane].wait_for(Lack::Checkpoint, 0, &mut self.out);
                return Outcome::NoRoom;
            }
            is_beside_stall = self.lanes.iter().any(Lane::is_stalled);
        }
        let is_bulk = class.is_bulk();
        let Self { config, directories, lanes, tails, table, out, .. } = self;
        let lane = &mut lanes[lane];
        let defers =
            lane.defers((slot, &mut table[slot]), batch.header, is_bulk, config, directories);
        // A hung lane may have exceeded its share by a batch. The others still get theirs.
        let make_memory = |table: &mut _| tails.make_memory(slot, bytes, table) || is_beside_stall;
        if !lane.admit((slot, bytes), defers, make_memory, directories, table, out) {
            return Outcome::NoRoom;
        }
        self.append_in_room(class, slot, batch, reply, defers, now)
    }

    /// Whether an append of `bytes` must be refused because it would wait for disk space, which the
    /// store cannot free itself.
    pub(super) fn refuses(&mut self, slot: u32, bytes: usize) -> bool {
        let partition = &self.table[slot];
        let (directory, lane) = (partition.log.log_directory().index, partition.lane());
        self.directories.is_full(directory)
            || self.lanes.claim_lacks_space(lane)
            || self.lanes[lane].refuses_bytes(bytes)
    }

    #[cold]
    fn soften_refusal(
        &mut self,
        error: AppendError,
        slot: u32,
        header: &BatchHeader,
        now: Now,
    ) -> AppendError {
        let error = self.roles.soften_refusal(error, &mut self.table[slot], header, now);
        let is_full =
            error == AppendError::AwaitsEarlierBatch && self.refuses(slot, header.total_bytes());
        if is_full { AppendError::StorageFull } else { error }
    }

    fn holds_back(&self, slot: u32) -> bool {
        self.lane_of(slot).holds_back(slot, &self.config, &self.directories, &self.table)
            && !self.is_stopping
    }

    fn append_in_room(
        &mut self,
        class: &AppendClass,
        slot: u32,
        batch: &Batch<'_>,
        reply: Option<Reply>,
        defers: bool,
        now: Now,
    ) -> Outcome {
        let partition = &self.table[slot];
        let prepared = match class {
            AppendClass::Follower { .. } | AppendClass::Copy { .. } => {
                partition.place(*batch.header)
            }
            _ => partition.prepare(batch.header, batch.log_append_time),
        };
        let (head, unreserved) = (prepared.header.encode(), partition.log.unreserved_bytes());
        let lane = &mut self.lanes[partition.lane()];
        let checkpoint_until = lane.checkpoints().ran_until(now.instant);
        lane.append(slot, &prepared, (&head, batch.body), defers, &mut self.table);
        let (table, out) = (&mut self.table, &mut self.out);
        self.tails.append(slot, &prepared, (&head, batch.body), now, table, out);
        let partition = &self.table[slot];
        let space = self.directories.space_of(partition.log.log_directory());
        space.reserved(unreserved, partition.log.unreserved_bytes());
        let appended = Appended {
            base_offset: prepared.header.base_offset,
            log_append_time: batch.log_append_time.unwrap_or(Timestamp::NONE),
            log_start_offset: partition.log_start(),
            at: (now.instant, now.instant),
            checkpoint_until,
            follower: None,
        };
        let early = partition.acknowledges_from_memory(batch.header)
            || planted(Bug::AcknowledgeBeforeCommit);
        let end = partition.end();
        let is_for_quorum = awaits_quorum(partition, reply);
        let answer = reply.filter(|_| !early && !is_for_quorum).map(|reply| (reply, appended));
        let (place, bytes) = (prepared.place, prepared.header.total_bytes());
        let is_maintained = partition.settings.cleanup.compact || self.moves.involves(partition.id);
        lane.budget_mut().count_batch(bytes, is_maintained);
        let (append, stored) =
            (PendingBatch { place, bytes, end, answer }, (&prepared.header, batch.body));
        let early_at = early.then_some(now.instant);
        lane.await_durable((slot, partition), append, Some(stored), defers, early_at);
        if !defers {
            let bytes_min = lane.budget().behind_bytes();
            self.table[slot]
                .log
                .write_whole_blocks(bytes_min, &mut self.out.queue(Owner::Log(slot)));
        }
        self.out.figures_mut().appended_bytes += bytes as u64;
        self.table.count_usage(slot, bytes as u64);
        if early {
            self.watermarks.show(slot, &mut self.table, &mut self.out);
        }
        if early || is_for_quorum {
            self.acknowledge(slot, reply, appended)
        } else {
            Outcome::Pending
        }
    }

    /// Handles a retry of a batch that is already in the log. The retry is acknowledged only when
    /// the original batch could be.
    fn duplicate(
        &mut self,
        slot: u32,
        batch: &Batch<'_>,
        original: ProducerBatch,
        reply: Option<Reply>,
    ) -> Outcome {
        let base_offset = original.base_offset();
        let log_append_time = batch.log_append_time.map_or(Timestamp::NONE, |_| original.timestamp);
        let partition = &self.table[slot];
        let log_start_offset = partition.log_start();
        let appended =
            Appended { base_offset, log_append_time, log_start_offset, ..Appended::default() };
        let (end, durable) = (partition.end(), partition.durable_end());
        let memory = partition.acknowledges_from_memory(batch.header);
        let is_here = memory || base_offset < durable.offset;
        if planted(Bug::AnswerDuplicateEarly)
            || (is_here && planted(Bug::AnswerDuplicateUnreplicated))
        {
            return Outcome::Answered(Ok(appended));
        }
        if is_here || awaits_quorum(partition, reply) {
            return self.acknowledge(slot, reply, appended);
        }
        let answer = reply.map(|reply| (reply, appended));
        let lane = &mut self.lanes[partition.lane()];
        let (append, defers) = (PendingBatch::without_bytes(end, answer), lane.rounds().has(slot));
        lane.await_durable((slot, partition), append, None, defers, None);
        Outcome::Pending
    }

    /// Handles an append while the device is full. The append succeeds or is refused at once. It
    /// never waits for space, because it would block all appends queued after it.
    fn append_to_full_device(
        &mut self,
        class: &AppendClass,
        slot: u32,
        batch: &Batch<'_>,
        reply: Option<Reply>,
        now: Now,
    ) -> Outcome {
        let Self { directories, tails, table, .. } = self;
        let (header, bytes, lane) = (batch.header, batch.header.total_bytes(), table[slot].lane());
        let make_memory = |table: &mut _| tails.make_memory(slot, bytes, table);
        let reserve = self.lanes[lane].choose_reserve(class, slot, header, make_memory, table);
        let borrows = reserve == Some(ReserveKind::Device);
        if reserve.is_none()
            || borrows && !directories.lend_reserve(slot, &table[slot].log, bytes as u64)
        {
            let partition = &mut self.table[slot];
            if matches!(class, AppendClass::Ordinary) {
                partition.producers.refused(header, now);
                partition.replica.has_refused_leader_only |=
                    reply.is_some_and(Reply::is_leader_only);
            }
            if !self.directories.space_of(partition.log.log_directory()).is_full() {
                self.lanes[lane].refused_batch(now.instant);
            }
            return Outcome::Answered(Err(AppendError::StorageFull));
        }
        // Proceed even if no memory can be freed. A transaction must be able to end, and on a full
        // device checkpoints may never free memory.
        self.tails.make_memory(slot, bytes, &mut self.table);
        let defers = self.lanes[lane].rounds().has(slot);
        if !defers {
            self.lanes[lane].use_reserve(bytes);
        }
        let outcome = self.append_in_room(class, slot, batch, reply, defers, now);
        let log = &mut self.table[slot].log;
        log.limit_reservations(FreeSpace::default());
        if borrows && !log.has_reserved(0) {
            log.reserve(0, &mut self.out.queue(Owner::Log(slot)));
        }
        outcome
    }

    /// Acknowledges the appends that a log's latest commit made durable, and makes them visible.
    pub(super) fn wal_committed(&mut self, lane: LaneIndex, now: Now) {
        while let Some(commit) = self.lanes[lane].next_durable() {
            let Commit { slot, end, answer, releases, .. } = commit;
            let partition = &mut self.table[slot];
            let is_online = self.directories.is_online(partition.log.log_directory());
            let releases = releases && !planted(Bug::ForgetRelease);
            if (releases || partition.log.awaits_first_commit()) && is_online {
                partition.log.release(&mut self.out.queue(Owner::Log(slot)));
            }
            let stored = partition.durable_end().offset..end.offset;
            partition.set_durable_end(end);
            partition.time_progress(now.instant);
            if answer.is_none() && answers_by_watermark(partition) {
                let checkpoint_until = self.lanes[lane].checkpoints().ran_until(now.instant);
                self.watermarks.stored(slot, stored, now.instant, checkpoint_until);
            }
            self.watermarks.show(slot, &mut self.table, &mut self.out);
            if let Some((reply, mut appended)) = answer {
                appended.at.1 = now.instant;
                appended.checkpoint_until = self.lanes[lane].checkpoints().ran_until(now.instant);
                if let Outcome::Answered(answer) = self.acknowledge(slot, Some(reply), appended) {
                    self.out.events().push(StoreEvent::Appended(reply, answer));
                }
            }
        }
    }

    #[inline]
    fn acknowledge(&mut self, slot: u32, reply: Option<Reply>, appended: Appended) -> Outcome {
        self.watermarks.acknowledge(slot, reply, appended, self.is_stopping, &self.table)
    }

    /// Queues an append until there is room; [`StoreEvent::Appended`] follows.
    pub fn queue(
        &mut self,
        id: TopicPartition,
        header: BatchHeader,
        body: MemoryRange,
        log_append_time: Option<Timestamp>,
        reply: Reply,
    ) {
        let (class, reply) = (AppendClass::Ordinary, Some(reply));
        self.enqueue(Queued { class, id, header, body, log_append_time, reply });
    }

    fn enqueue(&mut self, queued: Queued) {
        let slot = self.slot(queued.id);
        let lane = slot.map_or(LaneIndex::FIRST, |slot| self.table[slot].lane());
        // The next retry refuses an append that would wait for a hung disk.
        let is_held_back = slot
            .is_some_and(|it| self.holds_back(it) && !self.lanes.refuses_waiting(&self.table[it]));
        self.lanes[lane].admission_mut().enqueue(queued, is_held_back);
    }

    /// Refuses a partition's queued appends, which belong to a leadership that has ended.
    pub(super) fn refuse_queued(&mut self, slot: u32, now: Now) {
        let admission = self.lanes[self.table[slot].lane()].admission_mut();
        admission.refuse(slot, now, &mut self.table, &mut self.out);
    }

    /// Runs a lane's queued appends until room runs out.
    pub(super) fn retry_appends(&mut self, lane: LaneIndex, now: Now) {
        if !self.lanes[lane].admission().has_queued() && !self.has_room_again(lane) {
            return;
        }
        let mut queued = self.lanes[lane].admission_mut().begin_retry();
        while let Some(next) = queued.pop_front() {
            let Queued { header, body, log_append_time, reply, .. } = &next;
            let batch = Batch { header, body, log_append_time: *log_append_time };
            let slot = self.slot(next.id);
            let outcome = match slot {
                Some(slot) => self.append_as(&next.class, slot, &batch, *reply, now),
                None => Outcome::Answered(Err(AppendError::NotHere)),
            };
            if let Some(slot) = slot.filter(|_| reply.is_none() && outcome != Outcome::NoRoom) {
                // Only fetched and copied batches are queued without a reply.
                self.table[slot].unsettled.queued -= 1;
            }
            match outcome {
                Outcome::Answered(answer) => {
                    let event = reply.map(|reply| StoreEvent::Appended(reply, answer));
                    self.out.events().extend(event);
                }
                Outcome::Pending => {}
                Outcome::NoRoom if slot.is_some_and(|it| self.holds_back(it)) => {
                    self.lanes[lane].admission_mut().enqueue(next, true);
                }
                Outcome::NoRoom => {
                    queued.push_front(next);
                    break;
                }
            }
        }
        self.lanes[lane].admission_mut().end_retry(queued, &mut self.out);
    }

    /// Whether a request with appends totalling `bytes` may proceed: its appends have room, will be
    /// refused at once, or will join the queue. If not, the request is deferred until
    /// [`StoreEvent::Room`].
    ///
    /// If appends are queued, the request joins them. It does not wait for an empty queue, because
    /// other cores could keep the queue filled forever. If the queue is empty and earlier requests
    /// were deferred, this request is deferred too, so that it cannot take their room.
    ///
    /// With several lanes no request is deferred, because it may be for a lane that has room.
    pub fn has_room(&mut self, bytes: usize) -> bool {
        let lanes = &self.lanes;
        if lanes.are_several() || lanes[LaneIndex::FIRST].admission().has_queued() {
            return true;
        }
        // Ask for at most half the memory, or a huge request might never proceed. Its batches then
        // wait for room one by one.
        let bytes = (bytes + ROOM_SLACK_BYTES).min(self.tails.chunks().bytes_max() / 2);
        let make_memory = || self.tails.make_free(bytes, &mut self.table);
        let lack = self.lanes.lacks(LaneIndex::FIRST, bytes, make_memory, &self.directories);
        self.lanes[LaneIndex::FIRST].admit_request(lack, bytes, &mut self.out)
    }

    /// Whether waiting appends are worth retrying now.
    fn has_room_again(&mut self, lane: LaneIndex) -> bool {
        let bytes =
            self.lanes[lane].retry_bytes(&self.config).min(self.tails.chunks().bytes_max() / 2);
        let make_memory = || self.tails.make_free(bytes, &mut self.table);
        let lack = self.lanes.lacks(lane, bytes, make_memory, &self.directories);
        if let Some(lack) = lack
            && Some(lack) > self.lanes[lane].admission().lack()
        {
            // The shortage that appends waited for is resolved, but a more serious one remains.
            self.lanes[lane].wait_for(lack, 0, &mut self.out);
        }
        lack.is_none()
    }

    /// Whether the first write-ahead log has room for a metadata entry of `bytes`. If not, retry in
    /// a later event loop turn.
    pub fn has_metadata_room(&mut self, bytes: usize) -> bool {
        self.lanes[LaneIndex::FIRST].has_urgent_room(bytes, &self.directories, &mut self.out)
    }

    /// Logs a metadata entry, which belongs to no partition. It is durable when
    /// [`Wal::durable_lsn`](crate::wal::Wal::durable_lsn) reaches its LSN.
    ///
    /// # Panics
    ///
    /// If there is no room.
    pub fn log_metadata(&mut self, entry: &[u8]) -> Logged {
        self.lanes[LaneIndex::FIRST].log_entry(EntryKind::Metadata, entry)
    }
}
