//! Serves appends, reads and lookups ([`Ask`]) for the partitions of this shard.

use super::Partitions;
use super::job::{Job, JobResult};
use super::leading::PendingDeletion;
use super::questions::{
    ActiveProducer, Answer, Ask, AskError, Bounds, FoundRecord, PartitionSize, ReadResult,
};
use super::tiered::TierAsk;
use crate::controller::schemas_topic;
use crate::log::{FoundBatch, Parts, ReadError, ReadLimits, RunSearch, TimestampTarget};
use crate::partition::{Durability, Partition, ReplicaRole, Timeline, Waiter};
use crate::planted::{Bug, planted};
use crate::store::{
    AppendClass, AppendError, AppendRequest, Batch, DeleteError, Deletion, Outcome, ReadAnswer,
    ReadDone, ReadFailure, ReadOutcome, Reply,
};
use crate::trace::Event;
use crate::types::{LeaderEpoch, Offset, TopicPartition};

impl Partitions<'_> {
    /// Serves a request for a partition of this shard. Returns the answer, or `None` if there is
    /// none yet. A pending answer arrives later, through a store event or a worker's result.
    pub fn serve(&mut self, id: TopicPartition, ask: Ask, reply: Reply) -> Option<Answer> {
        let Some(slot) = self.store.slot(id) else { return not_here(&ask, self.is_offline(id)) };
        match ask {
            Ask::Append { header, body, log_append_time } => {
                let batch = Batch { header: &header, body: &body, log_append_time };
                let request = AppendRequest::kept(AppendClass::Ordinary, batch, &body, reply);
                appended(self.store.append(slot, &request, self.now))
            }
            Ask::EndTransaction(marker) => {
                appended(self.store.end_transaction(slot, marker, reply, self.now))
            }
            Ask::Read {
                offset,
                bytes_max,
                first_whole,
                current_leader_epoch,
                last_fetched_epoch,
                read_committed,
                skips_reset,
            } => {
                let limits = (offset, bytes_max, first_whole, read_committed);
                if skips_reset && self.store.partition(slot).has_reset_at(offset) {
                    return self.read_after_reset(id, slot, limits, current_leader_epoch, reply);
                }
                self.read(slot, limits, (Some(current_leader_epoch), last_fetched_epoch), reply)
            }
            Ask::Watch { fetch, bytes } => {
                let waiter = Waiter { shard: reply.shard, fetch, bytes };
                self.store.watch(slot, waiter);
                None
            }
            Ask::WatchStable { fetch, offset } => {
                let bytes = offset.get().cast_unsigned() + 1;
                self.store.watch_stable(slot, Waiter { shard: reply.shard, fetch, bytes });
                None
            }
            Ask::Unwatch { fetch } => {
                let partition = self.store.partition_mut(slot);
                partition.replica.unwatch(reply.shard, fetch);
                None
            }
            Ask::Replicate(read) => self.read_for_follower(slot, &read, reply),
            other => self.serve_rare(id, slot, other, reply),
        }
    }

    /// Serves the kinds of [`Ask`] that are off the hot path.
    #[inline(never)]
    fn serve_rare(
        &mut self,
        id: TopicPartition,
        slot: u32,
        ask: Ask,
        reply: Reply,
    ) -> Option<Answer> {
        let partition = self.store.partition(slot);
        match ask {
            Ask::RefuseUnreplicated(header) => {
                self.store.partition_mut(slot).producers.refused(&header, self.now);
                Some(AppendError::NotEnoughReplicas.into())
            }
            Ask::RefuseUnchecked(header) => {
                self.store.partition_mut(slot).producers.refused(&header, self.now);
                Some(AppendError::SchemasUnavailable.into())
            }
            Ask::AppendConditionally { header, body } => {
                let batch = Batch { header: &header, body: &body, log_append_time: None };
                let request = AppendRequest::kept(AppendClass::Conditional, batch, &body, reply);
                appended(self.store.append(slot, &request, self.now))
            }
            Ask::ReadFromRack { rack, read } => self.read_from_rack(slot, &rack, &read, reply),
            Ask::ReadRange(range) => match self.store.read_range(slot, *range, reply) {
                ReadOutcome::Done(answer) => self.answer_read(id, reply, answer),
                ReadOutcome::Pending => None,
            },
            Ask::Bounds { current_leader_epoch } => {
                let checked = check_leader(partition, current_leader_epoch);
                Some(Answer::Bounds(checked.map(|()| bounds(partition))))
            }
            Ask::Boundary { boundary, current_leader_epoch } => {
                match check_leader(partition, current_leader_epoch) {
                    Ok(()) => self.find_boundary(slot, boundary, reply),
                    Err(error) => Some(Answer::Found(Err(error))),
                }
            }
            Ask::Latest { current_leader_epoch, is_replica } => {
                let checked = check_leader(partition, current_leader_epoch);
                Some(Answer::Bounds(checked.and_then(|()| latest(partition, is_replica))))
            }
            Ask::Find { target, current_leader_epoch } => {
                match check_leader(partition, current_leader_epoch) {
                    Ok(()) if partition.settings.tiering.is_on() => {
                        self.ask_tier(slot, TierAsk::Find(target), reply)
                    }
                    Ok(()) => self.search_locally(slot, target, reply),
                    Err(error) => Some(Answer::Found(Err(error))),
                }
            }
            Ask::At { offset } => self.look_at(slot, offset, reply),
            Ask::DeleteRecords { .. } | Ask::AwaitDeletion { .. } if !partition.is_leader() => {
                not_here(&ask, false)
            }
            Ask::DeleteRecords { offset } => self.delete_records(slot, offset, reply),
            Ask::AwaitDeletion { offset, until } => {
                self.await_deletion(id, PendingDeletion { offset, until, reply });
                None
            }
            Ask::EpochEnd { epoch, current_leader_epoch } => {
                let checked = check_leader(partition, current_leader_epoch);
                Some(Answer::EpochEnd(checked.map(|()| epoch_end(partition, epoch))))
            }
            Ask::Size => Some(Answer::Size(Ok(self.size(slot)))),
            // As in Kafka, followers answer too, because a client may ask a specific broker.
            Ask::Producers => Some(Answer::Producers(Ok(producers(partition)))),
            other => unreachable!("{other:?} is not rare"),
        }
    }

    /// Serves a consumer that names its rack. The leader may redirect the consumer to a follower. A
    /// follower serves reads only while in sync, and sends the consumer back to the leader if the
    /// offset is invalid.
    fn read_from_rack(
        &mut self,
        slot: u32,
        rack: &str,
        read: &Ask,
        reply: Reply,
    ) -> Option<Answer> {
        let &Ask::Read {
            offset,
            bytes_max,
            first_whole,
            current_leader_epoch,
            last_fetched_epoch,
            read_committed,
            ..
        } = read
        else {
            unreachable!("{read:?} is not a read")
        };
        let partition = self.store.partition(slot);
        if let Err(error) = check_epoch(partition, current_leader_epoch) {
            return Some(Answer::Read(Err(error)));
        }
        let is_valid = check_last_fetched(partition, last_fetched_epoch, offset).is_ok()
            && (partition.log.start_offset()..=partition.end().offset).contains(&offset);
        if let Some(leadership) = self.leading.leaderships.by_partition.get(&partition.id) {
            let nearer = leadership.follower_in_rack(&self.view.image, rack, offset);
            if let Some(follower) =
                nearer.filter(|_| is_valid && self.view.settings.replication.is_rack_aware)
            {
                let bounds = bounds(partition);
                return Some(Answer::Read(Err(AskError::Nearer { bounds, follower })));
            }
        } else {
            let state = self.view.image.partition(partition.id);
            let is_in_sync = state
                .is_some_and(|it| it.in_sync_replicas.contains(&self.view.identity.node))
                && self.store.has_session(self.now.instant);
            if !is_valid || !is_in_sync || self.store.is_truncating(slot) {
                return not_here(read, false);
            }
        }
        let limits = (offset, bytes_max, first_whole, read_committed);
        self.read(slot, limits, (None, last_fetched_epoch), reply)
    }

    #[cold]
    #[inline(never)]
    fn read_after_reset(
        &mut self,
        id: TopicPartition,
        slot: u32,
        (reset, bytes_max, first_whole, read_committed): (Offset, u64, bool, bool),
        current_leader_epoch: LeaderEpoch,
        reply: Reply,
    ) -> Option<Answer> {
        if let Err(error) = check_epoch(self.store.partition(slot), current_leader_epoch) {
            return Some(Answer::Read(Err(error)));
        }
        let read = Ask::own_read(reset.plus(1), bytes_max, first_whole, read_committed);
        let mut answer = self.serve(id, read, reply)?;
        // A fetch from before the newest segment would not wait for records.
        if let Answer::Read(Ok(read)) = &mut answer
            && read.newest_segment == reset.plus(1)
        {
            read.newest_segment = reset;
        }
        Some(answer)
    }

    fn is_offline(&self, id: TopicPartition) -> bool {
        self.view.image.partition(id).is_some_and(|state| self.view.image.is_offline(state))
    }

    /// Reads for a consumer. If `current` is `Some`, only the leader serves the read, and the value
    /// is the leader epoch that the client knows (-1 if unknown). If it is `None`, a follower may
    /// serve the read too.
    #[inline]
    fn read(
        &mut self,
        slot: u32,
        (offset, bytes_max, first_whole, read_committed): (Offset, u64, bool, bool),
        (current, last_fetched): (Option<LeaderEpoch>, LeaderEpoch),
        reply: Reply,
    ) -> Option<Answer> {
        if self.view.topics.has_objectives() {
            self.begin_timeline(slot);
        }
        let partition = self.store.partition(slot);
        let end = if read_committed { partition.last_stable() } else { partition.high_watermark() };
        // This leader has lost contact with the cluster, so new records may be going to another
        // leader. Send a consumer that has read everything to look up the leader again.
        if offset >= end.offset && partition.replica.is_stranded() {
            return Some(Answer::Read(Err(AskError::NotHere)));
        }
        if !self.store.has_session(self.now.instant) && self.may_hide_schemas(partition, current) {
            return Some(Answer::Read(Err(AskError::NotHere)));
        }
        let checked = current
            .map_or(Ok(()), |current| check_leader(partition, current))
            .and_then(|()| check_last_fetched(partition, last_fetched, offset));
        if let Err(error) = checked {
            return Some(Answer::Read(Err(error)));
        }
        if offset < partition.log.start_offset() || offset > partition.end().offset {
            let ask = TierAsk::Read { offset, bytes_max, first_whole, read_committed };
            return match (partition.log_start()..partition.log.start_offset()).contains(&offset) {
                true => self.ask_tier(slot, ask, reply),
                false => Some(self.out_of_range(slot)),
            };
        }
        // An offset between the high watermark and the log end is valid, but returns no records
        // yet.
        if offset >= end.offset || (bytes_max == 0 && !first_whole) {
            return Some(Answer::Read(Ok(read_result(partition, Parts::new()))));
        }
        let id = partition.id;
        let limits = ReadLimits { offset, end, bytes_max, first_whole };
        let outcome = match read_committed {
            true => self.store.read_committed(slot, limits, reply),
            false => self.store.read(slot, limits, reply),
        };
        match outcome {
            ReadOutcome::Done(answer) => self.answer_read(id, reply, answer),
            ReadOutcome::Pending => None,
        }
    }

    /// A registry, which names the leader epoch, takes the high watermark of `_schemas` as proof that
    /// no further schema exists. Without a session, another replica may lead by now.
    #[cold]
    fn may_hide_schemas(&self, partition: &Partition, known: Option<LeaderEpoch>) -> bool {
        let (image, id) = (&self.view.image, partition.id);
        known == Some(partition.leader_epoch)
            && image
                .topic(id.topic)
                .is_some_and(|it| schemas_topic::is_guarded(image, &self.view.settings, &it.name))
            && image.partition(id).is_some_and(|it| it.replicas.len() > 1)
    }

    #[inline(never)]
    fn begin_timeline(&mut self, slot: u32) {
        let partition = self.store.partition_mut(slot);
        if partition.timeline.is_none()
            && partition.is_leader()
            && self.view.topics.times_deliveries(partition.id.topic)
        {
            partition.timeline = Some(Box::new(Timeline::new(partition.end())));
        }
    }

    /// Reads batches of a partition of this shard for a share partition.
    pub fn read_runs(
        &mut self,
        id: TopicPartition,
        search: RunSearch,
        reply: Reply,
    ) -> Option<Answer> {
        let Some(slot) = self.store.slot(id) else {
            return Some(Answer::Read(Err(AskError::NotHere)));
        };
        let partition = self.store.partition(slot);
        if (partition.log_start()..partition.log.start_offset()).contains(&search.offset()) {
            return self.ask_tier(slot, TierAsk::Runs(Box::new(search)), reply);
        }
        match self.store.read_runs(slot, search, reply) {
            ReadOutcome::Done(answer) => self.answer_read(id, reply, answer),
            ReadOutcome::Pending => None,
        }
    }

    /// Finds a record by timestamp in the local log.
    pub fn search_locally(
        &mut self,
        slot: u32,
        target: TimestampTarget,
        reply: Reply,
    ) -> Option<Answer> {
        match self.store.search(slot, target, reply) {
            ReadOutcome::Done(answer) => {
                self.answer_read(self.store.partition(slot).id, reply, answer)
            }
            ReadOutcome::Pending => None,
        }
    }

    fn size(&self, slot: u32) -> PartitionSize {
        let partition = self.store.partition(slot);
        let copied = self.store.moved(partition.id).unwrap_or((0, partition.log.start_offset()));
        PartitionSize {
            bytes: partition.log.size_bytes(),
            copied_bytes: copied.0,
            copy_lag: partition.end().offset.get() - copied.1.get(),
        }
    }

    fn look_at(&mut self, slot: u32, offset: Offset, reply: Reply) -> Option<Answer> {
        let partition = self.store.partition(slot);
        let (id, end) = (partition.id, partition.high_watermark());
        let offset = offset.max(partition.log_start());
        if offset < partition.log.start_offset() {
            return self.ask_tier(slot, TierAsk::At(offset), reply);
        }
        if offset >= end.offset {
            return Some(Answer::Found(Ok(None)));
        }
        let limits = ReadLimits { offset, end, bytes_max: 0, first_whole: false };
        match self.store.read_header(slot, limits, reply) {
            ReadOutcome::Done(answer) => self.answer_read(id, reply, answer),
            ReadOutcome::Pending => None,
        }
    }

    pub(super) fn delete_records(
        &mut self,
        slot: u32,
        offset: Option<Offset>,
        reply: Reply,
    ) -> Option<Answer> {
        let partition = self.store.partition(slot);
        let visible = partition.high_watermark().offset;
        let (wanted, durable) = (offset.unwrap_or(visible), partition.durable_end().offset);
        if partition.settings.durability == Durability::Disk
            && durable < wanted
            && wanted <= visible
        {
            self.leading.unsynced_deletions.push((partition.id, wanted, reply));
            return None;
        }
        let start = offset.unwrap_or(visible.min(durable));
        match partition.settings.tiering.is_on() && (Offset::ZERO..=visible).contains(&start) {
            true => self.ask_tier(slot, TierAsk::Delete(start), reply),
            false => self.delete_locally(slot, offset, reply),
        }
    }

    /// Deletes records from the local log.
    pub fn delete_locally(
        &mut self,
        slot: u32,
        offset: Option<Offset>,
        reply: Reply,
    ) -> Option<Answer> {
        let deleted = match self.store.delete_records(slot, offset, reply) {
            Ok(Deletion::Done(start)) => Ok(start),
            Ok(Deletion::Pending) => return None,
            // A new leader's high watermark may still be below an offset that the previous leader
            // reported. Return a retriable error instead of "out of range".
            Err(_) if self.store.partition(slot).replica.is_catching_up() => Err(AskError::NotHere),
            Err(DeleteError::OffsetOutOfRange) => {
                Err(AskError::OffsetOutOfRange(bounds(self.store.partition(slot))))
            }
            Err(DeleteError::NoRoom | DeleteError::Stopping) => Err(AskError::Storage),
        };
        Some(Answer::Deleted(deleted))
    }

    /// Converts a finished read or search of this shard's store into an answer.
    pub fn read_ended(
        &mut self,
        id: TopicPartition,
        reply: Reply,
        answer: ReadAnswer,
    ) -> Option<Answer> {
        self.leading.read_ended(self.now.instant, reply, &answer);
        self.answer_read(id, reply, answer)
    }

    fn answer_read(
        &mut self,
        id: TopicPartition,
        reply: Reply,
        answer: ReadAnswer,
    ) -> Option<Answer> {
        let Some(slot) = self.store.slot(id) else {
            return Some(Answer::Read(Err(AskError::NotHere)));
        };
        let partition = self.store.partition(slot);
        match answer {
            Ok(ReadDone::Parts(parts)) => Some(Answer::Read(Ok(read_result(partition, parts)))),
            Ok(ReadDone::WithAborted(parts, aborted)) => {
                Some(Answer::Read(Ok(ReadResult { aborted, ..read_result(partition, parts) })))
            }
            Ok(ReadDone::Runs(runs)) => Some(Answer::Runs(runs)),
            Ok(ReadDone::Found(None)) => Some(self.record_found(id, Ok(None))),
            Ok(ReadDone::Found(Some(found))) => self.find_record(id, reply, *found),
            Ok(ReadDone::Header(header)) => {
                let (offset, leader_epoch) = (header.base_offset, header.leader_epoch);
                let timestamp = header.first_timestamp();
                Some(Answer::Found(Ok(Some(FoundRecord { offset, timestamp, leader_epoch }))))
            }
            Err(failure) => {
                let storage = match failure {
                    ReadFailure::Gone | ReadFailure::Segment(ReadError::Truncated) => {
                        AskError::NotHere
                    }
                    // The records have just left the local log. The retry finds them in the bucket.
                    ReadFailure::Segment(ReadError::BelowLogStart)
                        if partition.settings.tiering.is_on() =>
                    {
                        AskError::NotHere
                    }
                    ReadFailure::Segment(ReadError::BelowLogStart) => {
                        AskError::OffsetOutOfRange(bounds(partition))
                    }
                    ReadFailure::Segment(error) => {
                        self.report_damage(id, error);
                        AskError::Storage
                    }
                };
                Some(Answer::Read(Err(storage)))
            }
        }
    }

    /// Finds the matching record within a batch, in a job if the batch is large or compressed.
    fn find_record(
        &mut self,
        id: TopicPartition,
        reply: Reply,
        found: FoundBatch,
    ) -> Option<Answer> {
        let job = Job::find_record(id, reply, found.clone());
        if job.is_small()
            && let JobResult::Found(found) = job.run()
        {
            return Some(self.record_found(id, found));
        }
        // A small batch without a match takes this way too, so that a run of them cannot recurse.
        self.outbound.jobs.push(Job::find_record(id, reply, found));
        self.outbound.record_searches += 1;
        None
    }

    /// Converts the result of a record search into an answer, hiding records at or above the high
    /// watermark.
    pub fn record_found(
        &mut self,
        id: TopicPartition,
        found: Result<Option<FoundRecord>, AskError>,
    ) -> Answer {
        let replica = self.store.slot(id).map(|slot| &self.store.partition(slot).replica);
        let visible = replica.map(|replica| replica.high_watermark().offset);
        Answer::Found(match found.map(|record| record.filter(|it| Some(it.offset) < visible)) {
            Ok(None) if replica.is_some_and(|it| it.is_catching_up()) => {
                Err(AskError::OffsetNotAvailable)
            }
            found => found,
        })
    }

    fn report_damage(&mut self, id: TopicPartition, error: ReadError) {
        let slot = self.store.slot(id).expect("its log was read");
        let directory = self.store.partition(slot).log.directory().to_string();
        self.outbound.events.push(Event::LogDamaged { directory, problem: error.to_string() });
    }
}

fn appended(outcome: Outcome) -> Option<Answer> {
    match outcome {
        Outcome::Answered(answer) => Some(Answer::Appended(answer)),
        Outcome::Pending | Outcome::NoRoom => None,
    }
}

fn not_here(ask: &Ask, is_offline: bool) -> Option<Answer> {
    let error = if is_offline { AskError::Storage } else { AskError::NotHere };
    match ask {
        Ask::Append { .. } | Ask::EndTransaction(_) if is_offline => {
            Some(AppendError::Offline.into())
        }
        Ask::Append { .. }
        | Ask::AppendConditionally { .. }
        | Ask::EndTransaction(_)
        | Ask::RefuseUnchecked(_) => Some(AppendError::NotHere.into()),
        Ask::RefuseUnreplicated(_) => Some(AppendError::NotEnoughReplicas.into()),
        Ask::Read { .. } | Ask::ReadFromRack { .. } | Ask::ReadRange(_) | Ask::Replicate(_) => {
            Some(Answer::Read(Err(error)))
        }
        Ask::Bounds { .. } | Ask::Latest { .. } => Some(Answer::Bounds(Err(error))),
        Ask::Find { .. } | Ask::At { .. } | Ask::Boundary { .. } => Some(Answer::Found(Err(error))),
        Ask::EpochEnd { .. } => Some(Answer::EpochEnd(Err(error))),
        Ask::DeleteRecords { .. } | Ask::AwaitDeletion { .. } => Some(Answer::Deleted(Err(error))),
        Ask::Size => Some(Answer::Size(Err(error))),
        Ask::Producers => Some(Answer::Producers(Err(error))),
        Ask::Watch { .. } | Ask::WatchStable { .. } | Ask::Unwatch { .. } => None,
    }
}

#[inline]
fn check_leader(partition: &Partition, known: LeaderEpoch) -> Result<(), AskError> {
    check_epoch(partition, known)?;
    if partition.is_leader() { Ok(()) } else { Err(AskError::NotHere) }
}

/// Rejects a client with a different leader epoch, so that it looks up the leader again (KIP-320).
#[inline]
pub(super) fn check_epoch(partition: &Partition, known: LeaderEpoch) -> Result<(), AskError> {
    match known.get() {
        ..0 => Ok(()),
        epoch if epoch < partition.leader_epoch.get() => Err(AskError::FencedLeaderEpoch),
        epoch if epoch > partition.leader_epoch.get() => Err(AskError::UnknownLeaderEpoch),
        _ => Ok(()),
    }
}

/// Checks the client's last fetched epoch, and reports where its log diverges from this one
/// (KIP-595).
#[inline]
pub(super) fn check_last_fetched(
    partition: &Partition,
    last_fetched: LeaderEpoch,
    offset: Offset,
) -> Result<(), AskError> {
    if last_fetched < LeaderEpoch::new(0) {
        return Ok(());
    }
    let end = epoch_end_in_log(partition, last_fetched);
    let bounds = bounds(partition);
    match end {
        Some(_) if offset < bounds.log_start => Err(AskError::OffsetOutOfRange(bounds)),
        Some((epoch, end)) if epoch < last_fetched || end < offset => {
            Err(AskError::Diverging { bounds, epoch, end })
        }
        Some(_) => Ok(()),
        None => Err(AskError::OffsetOutOfRange(bounds)),
    }
}

pub(super) fn read_result(partition: &Partition, parts: Parts) -> ReadResult {
    let end = partition.last_stable();
    let known = end.place.map(|place| place.segment_base_offset);
    let segment = known.or_else(|| partition.log.segment_of(end.offset));
    let newest_segment = segment.unwrap_or(partition.log.start_offset());
    let (bounds, visible_bytes) = (bounds(partition), partition.replica.visible_bytes());
    ReadResult { bounds, parts, aborted: Vec::new(), visible_bytes, newest_segment }
}

pub(super) fn bounds(partition: &Partition) -> Bounds {
    Bounds {
        log_start: partition.log_start(),
        local_log_start: partition.log.start_offset(),
        high_watermark: partition.high_watermark().offset,
        last_stable: partition.last_stable().offset,
        leader_epoch: partition.leader_epoch,
    }
}

fn latest(partition: &Partition, is_replica: bool) -> Result<Bounds, AskError> {
    let (bounds, end) = (bounds(partition), partition.end().offset);
    if is_replica {
        return Ok(Bounds { high_watermark: end, last_stable: end, ..bounds });
    }
    let is_early = partition.replica.is_catching_up() && !planted(Bug::ListOffsetsTooEarly);
    if is_early { Err(AskError::OffsetNotAvailable) } else { Ok(bounds) }
}

/// Returns the latest leader epoch up to `epoch`, and its end offset. In a cluster or a tiered
/// topic, if the log has no record of such an epoch and `epoch` is older than the current one,
/// returns `epoch` with the log end offset.
fn epoch_end_in_log(partition: &Partition, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
    let (current, end) = (partition.leader_epoch, partition.end().offset);
    let may_lack_epochs =
        partition.replica.role != ReplicaRole::Standalone || partition.settings.tiering.is_on();
    let is_earlier = may_lack_epochs && epoch < current;
    partition.epochs.end_of(epoch, current, end).or(is_earlier.then_some((epoch, end)))
}

/// Returns the end offset of `epoch` as reported to clients. On a standalone broker, the result is
/// at most the high watermark. In a cluster, it may be as high as the log end. A new leader's high
/// watermark can lag, and a consumer would mistake that lower offset for a truncation.
fn epoch_end(partition: &Partition, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
    if partition.replica.role != ReplicaRole::Standalone {
        return epoch_end_in_log(partition, epoch).filter(|_| epoch.get() >= 0);
    }
    let end = partition.high_watermark().offset;
    let found = partition.epochs.end_of(epoch, partition.leader_epoch, end);
    found.or_else(|| epoch_end_in_log(partition, epoch).filter(|_| epoch.get() >= 0))
}

fn producers(partition: &Partition) -> Vec<ActiveProducer> {
    let producers = partition.producers.sorted().into_iter();
    producers
        .map(|(id, entry)| ActiveProducer {
            id,
            epoch: entry.epoch,
            last_sequence: entry.batches.last().map_or(-1, |batch| batch.last_sequence),
            last_timestamp: entry.last_timestamp,
            coordinator_epoch: entry.coordinator_epoch,
            transaction_first_offset: entry.transaction_first_offset,
        })
        .collect()
}
