//! Runs the shard's group and transaction coordinators: one state machine for each partition of
//! `__consumer_offsets` and `__transaction_state` that this shard owns. This layer (the *host*)
//! routes requests and responses, appends records, reports commits and runs timers. `groups.rs` and
//! `transactions.rs` execute the state machines' effects.

use core::any::Any;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::Shard;
use super::coordinator_loading::Loading;
use super::guest::{Guest, GuestEffects, downcast};
use super::verification::PendingVerification;
use crate::coordinator::group::Groups;
use crate::coordinator::transaction::MarkerId;
use crate::coordinator::{APPEND_BYTES_MAX, AppendFailure, AppendId, CoordinatorRecord, ReplyId};
use crate::handlers::CoordinatorKind;
use crate::io::MemoryRange;
use crate::metadata::Topic;
use crate::partitions::{Answer, CoordinatorRequest};
use crate::planted::{Bug, planted};
use crate::record::{BatchBuilder, BatchHeader, BatchOptions, HEADER_BYTES, NewRecord};
use crate::store::{AppendAnswer, AppendError, Batch, Destination, Marker, Outcome, Reply, Store};
use crate::types::{Instant, LeaderEpoch, Now, TopicPartition};

/// Limit on the bytes of coordinator appends that wait for room in the store. Further appends are
/// rejected, and clients retry.
const QUEUED_BYTES_MAX: usize = 16 << 20;

/// A pending operation of the coordinator layer, kept so that its result can be dispatched.
#[derive(Debug)]
pub(super) enum Wait {
    /// A coordinator's append, with its size in bytes if it had to wait for room.
    Append(TopicPartition, AppendId, usize),
    /// A read from a partition whose coordinator is loading.
    Load(TopicPartition),
    /// A marker that the transaction coordinator of this partition has sent.
    SentMarker(TopicPartition, MarkerId),
    /// A marker that is being appended to this partition, and the reply address of its sender.
    ReceivedMarker(TopicPartition, Marker, Reply),
    Verification(Box<PendingVerification>),
    /// A block of producer ids from the controller.
    ProducerIds,
}

/// The coordinator of one partition.
#[derive(Debug)]
pub(super) struct Coordinator {
    pub(super) machine: Box<dyn Guest>,
    /// The leader epoch at takeover. A later epoch means that another broker may have led in
    /// between.
    leader_epoch: Option<LeaderEpoch>,
    /// Load progress; `None` once loaded.
    pub(super) loading: Option<Loading>,
    /// The state machine's deadline, as currently recorded in [`Coordinators::due`].
    due: Option<Instant>,
}

/// All coordinators of a shard.
#[derive(Debug, Default)]
pub(super) struct Coordinators {
    pub(super) by_partition: BTreeMap<TopicPartition, Coordinator>,
    /// The deadlines of all coordinators that have one.
    due: BTreeSet<(Instant, TopicPartition)>,
    /// Partitions whose coordinator is loading and ready to read its next chunk of batches.
    pub(super) to_load: VecDeque<TopicPartition>,
    /// Partitions that could not be read, and when to try again.
    to_retry: BTreeSet<(Instant, TopicPartition)>,
    /// The reply address of each request that a coordinator has not responded to yet.
    asked: BTreeMap<u64, Reply>,
    waits: BTreeMap<u64, Wait>,
    queued_bytes: usize,
    /// Disk reads in flight for loading coordinators, by request token: the key in `waits` and the
    /// number of bytes requested.
    pub(super) reading: BTreeMap<u32, (u64, usize)>,
    /// Transactional ids that wait for a block of producer ids, with their coordinators.
    pub(super) lack_producer_ids: Vec<(TopicPartition, Arc<str>)>,
    /// The last key allocated for `asked` or `waits`.
    next: u64,
}

impl Coordinators {
    fn next(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    /// Registers a pending operation, and returns the key under which its result will arrive.
    pub(super) fn wait(&mut self, wait: Wait) -> u64 {
        let key = self.next();
        self.waits.insert(key, wait);
        key
    }

    pub(super) fn take_wait(&mut self, key: u64) -> Option<Wait> {
        let wait = self.waits.remove(&key);
        if let Some(Wait::Append(_, _, queued_bytes)) = wait {
            self.queued_bytes -= queued_bytes;
        }
        wait
    }

    /// Whether a transaction verification for partition `id` is waiting for the transaction
    /// coordinator.
    pub(super) fn is_verifying(&self, id: TopicPartition) -> bool {
        self.waits.values().any(|wait| matches!(wait, Wait::Verification(it) if it.id == id))
    }

    /// Forgets the pending appends, reads and sent markers of a partition's coordinator.
    fn end_waits(&mut self, id: TopicPartition) {
        let of_partition = self.waits.iter().filter(|(_, wait)| match wait {
            Wait::Append(of, ..) | Wait::Load(of) | Wait::SentMarker(of, _) => *of == id,
            Wait::ReceivedMarker(..) | Wait::Verification(_) | Wait::ProducerIds => false,
        });
        let keys: Vec<u64> = of_partition.map(|(key, _)| *key).collect();
        for key in keys {
            self.take_wait(key);
        }
    }

    /// Updates the partition's entry in `due` from its coordinator's current deadline.
    pub(super) fn schedule(&mut self, id: TopicPartition) {
        let Some(coordinator) = self.by_partition.get_mut(&id) else { return };
        let next = coordinator.machine.deadline();
        let before = std::mem::replace(&mut coordinator.due, next);
        if before != next {
            before.map(|before| self.due.remove(&(before, id)));
            next.map(|next| self.due.insert((next, id)));
        }
    }

    /// Returns the partition's coordinator state machine, if it has the type `G`.
    pub(super) fn machine<G: Guest>(&mut self, id: TopicPartition) -> Option<&mut G> {
        downcast(&mut *self.by_partition.get_mut(&id)?.machine)
    }

    /// Iterates over all coordinator state machines of the type `G`.
    pub(super) fn machines<G: Guest>(&self) -> impl Iterator<Item = &G> {
        self.by_partition.values().filter_map(|it| (&*it.machine as &dyn Any).downcast_ref())
    }

    pub(super) fn kind(&self, id: TopicPartition) -> Option<CoordinatorKind> {
        self.by_partition.get(&id).map(|coordinator| coordinator.machine.kind())
    }

    /// Stores a request's reply address, and returns the id with which the coordinator will respond
    /// to the request.
    fn register(&mut self, reply: Reply) -> ReplyId {
        let key = self.next();
        self.asked.insert(key, reply);
        ReplyId(key)
    }

    /// Schedules the load of a partition to continue after `pause`.
    pub(super) fn retry_later(&mut self, now: Instant, pause: Duration, id: TopicPartition) {
        self.to_retry.insert((now.after(pause), id));
    }

    /// Queues the partitions whose retry is due for loading.
    pub(super) fn retry_due(&mut self, now: Instant) {
        let due = self.to_retry.extract_if(.., |(instant, _)| *instant <= now);
        self.to_load.extend(due.map(|(_, id)| id));
    }

    /// When the next load step or coordinator timer is due.
    pub(super) fn deadline(&self) -> Option<Instant> {
        if !self.to_load.is_empty() {
            return Some(Instant::new(0));
        }
        match (self.due.first(), self.to_retry.first()) {
            (Some(due), Some(retry)) => Some(due.0.min(retry.0)),
            (due, retry) => due.or(retry).map(|(instant, _)| *instant),
        }
    }
}

impl Shard {
    /// Starts a coordinator for each partition of the internal topics that this shard leads and
    /// does not coordinate yet.
    pub(super) fn coordinate_all(&mut self) {
        for kind in [CoordinatorKind::Groups, CoordinatorKind::Transactions] {
            let Some(entry) = self.parts.topics.by_name(kind.topic_name()) else { continue };
            let partitions = entry.topic.partitions.len();
            for id in super::images::partitions_of(&entry.topic) {
                self.coordinate(id, kind, partitions);
            }
        }
    }

    /// Returns the partition's index in the store, if this shard is currently serving as its
    /// leader.
    pub(super) fn led_slot(&self, id: TopicPartition) -> Option<u32> {
        let store = &self.parts.store;
        store.slot(id).filter(|it| store.leads(*it) && !store.partition(*it).replica.is_stranded())
    }

    fn leader_epoch(&self, id: TopicPartition) -> Option<LeaderEpoch> {
        self.parts.image.partition(id).map(|state| state.leader_epoch)
    }

    /// Starts loading the coordinator of a led partition. `partitions` is the topic's partition
    /// count.
    fn coordinate(&mut self, id: TopicPartition, kind: CoordinatorKind, partitions: usize) {
        let Some(slot) = self.led_slot(id) else { return };
        if self.stopping || self.coordinators.by_partition.contains_key(&id) {
            return;
        }
        let partition = self.parts.store.partition(slot);
        let end = if planted(Bug::LoadToHighWatermark) {
            partition.high_watermark().offset
        } else {
            partition.end().offset
        };
        let loading = Some(Loading::new(partition.log.start_offset(), end));
        let machine: Box<dyn Guest> = match kind {
            CoordinatorKind::Groups => self.new_groups(),
            CoordinatorKind::Transactions => self.new_transactions(partitions),
        };
        self.coordinators.by_partition.insert(
            id,
            Coordinator { machine, leader_epoch: self.leader_epoch(id), loading, due: None },
        );
        self.coordinators.to_load.push_back(id);
    }

    /// Passes the new metadata image to all coordinators, and changed settings to the group
    /// coordinators.
    pub(super) fn tell_coordinators(&mut self, topics_created: bool, configured: bool) {
        let settings = configured.then(|| self.settings_of_groups());
        let image = &self.parts.image;
        for coordinator in self.coordinators.by_partition.values_mut() {
            coordinator.machine.metadata_changed(image, topics_created);
            if let Some(settings) = &settings
                && let Some(groups) = downcast::<Groups>(&mut *coordinator.machine)
            {
                groups.configure(settings.clone());
            }
        }
    }

    /// Calls `input` on the partition's coordinator, if it has one, and executes the resulting
    /// effects.
    pub(super) fn with_guest(
        &mut self,
        now: Now,
        id: TopicPartition,
        input: impl FnOnce(&mut dyn Guest) -> Box<dyn GuestEffects>,
    ) {
        if let Some(coordinator) = self.coordinators.by_partition.get_mut(&id) {
            input(&mut *coordinator.machine).carry_out(self, now, id);
        }
    }

    /// Handles a coordinator request for a partition of this shard.
    pub(super) fn host_asked(
        &mut self,
        now: Now,
        id: TopicPartition,
        request: CoordinatorRequest,
        reply: Reply,
    ) {
        match (request, self.coordinators.kind(id)) {
            (CoordinatorRequest::Groups(request), Some(CoordinatorKind::Groups)) => {
                let reply = self.coordinators.register(reply);
                self.with_groups(now, id, |groups, out| groups.handle(now, *request, reply, out));
            }
            (CoordinatorRequest::Transactions(request), Some(CoordinatorKind::Transactions)) => {
                let reply = self.coordinators.register(reply);
                self.with_transactions(now, id, |it, out| it.handle(now, *request, reply, out));
            }
            (CoordinatorRequest::Marker(marker), _) => self.append_marker(now, id, marker, reply),
            (CoordinatorRequest::Verify(request), _) => self.verify(now, id, *request, reply),
            (request, _) => self.deliver(now, reply, request.without_partition()),
        }
    }

    /// Delivers a coordinator's response to the request that waits for it.
    pub(super) fn host_respond(&mut self, now: Now, reply: ReplyId, answer: Answer) {
        let reply = self.coordinators.asked.remove(&reply.0);
        self.deliver(now, reply.expect("each request is answered once"), answer);
    }

    /// Handles an answer for [`Destination::Coordinators`].
    pub(super) fn host_answered(&mut self, now: Now, key: u64, answer: Answer) {
        // The coordinator that waited may have been unloaded.
        let Some(wait) = self.coordinators.take_wait(key) else { return };
        match (wait, answer) {
            (Wait::Append(id, append, _), Answer::Appended(answer)) => {
                self.with_guest(now, id, |guest| guest.appended(now, append, result_of(answer)));
            }
            (Wait::Load(id), Answer::Read(result)) => self.loading_piece_found(now, id, result),
            (Wait::SentMarker(id, marker), Answer::Appended(answer)) => {
                self.marker_answered(now, id, marker, answer.into());
            }
            (Wait::ReceivedMarker(id, marker, reply), Answer::Appended(answer)) => {
                if answer.is_ok() {
                    self.end_group_transaction(now, id, marker);
                }
                self.deliver(now, reply, Answer::Appended(answer));
            }
            (Wait::Verification(pending), Answer::Transaction(response)) => {
                self.verification_answered(now, *pending, *response);
            }
            (wait, answer) => unreachable!("{wait:?} was answered by {answer:?}"),
        }
    }

    /// Appends records as one batch. Returns the result if it is known immediately.
    pub(super) fn append_records(
        &mut self,
        now: Now,
        id: TopicPartition,
        append: AppendId,
        records: &[CoordinatorRecord],
        options: BatchOptions,
        is_decision: bool,
    ) -> Option<Result<(), AppendFailure>> {
        let entry = self.parts.topics.by_id(id.topic);
        let (Some(slot), Some(entry)) = (self.parts.store.slot(id), entry) else {
            return Some(Err(AppendFailure::NotLeader));
        };
        if self.coordinators.queued_bytes > QUEUED_BYTES_MAX {
            return Some(Err(AppendFailure::Unavailable));
        }
        let bytes_max = match self.coordinators.kind(id) {
            Some(CoordinatorKind::Groups) => entry.settings.message_bytes_max.min(APPEND_BYTES_MAX),
            _ if entry.lacks_replicas(id.partition.get()) => {
                return Some(Err(AppendFailure::Unavailable));
            }
            // A lowered `max.message.bytes` must not keep an open transaction from ending.
            _ => APPEND_BYTES_MAX,
        };
        let Some((header, body)) = batch_of(now, records, options, bytes_max) else {
            return Some(Err(AppendFailure::TooLarge));
        };
        let batch = Batch { header: &header, body: &body, log_append_time: None };
        let reply = self.reply_to_host(Wait::Append(id, append, 0));
        let store_append =
            if is_decision { Store::append_decision } else { Store::append_or_queue };
        match store_append(&mut self.parts.store, slot, &batch, &body, reply, now) {
            Outcome::Pending => None,
            Outcome::NoRoom => {
                self.coordinators.queued_bytes += body.len();
                self.coordinators.waits.insert(reply.key, Wait::Append(id, append, body.len()));
                None
            }
            Outcome::Answered(answer) => {
                self.coordinators.take_wait(reply.key);
                Some(result_of(answer))
            }
        }
    }

    /// Registers `wait` as a pending operation, and returns the reply address that routes its
    /// result to [`Shard::host_answered`].
    pub(super) fn reply_to_host(&mut self, wait: Wait) -> Reply {
        Reply::new(self.parts.shard, Destination::Coordinators, self.coordinators.wait(wait))
    }

    /// Runs due load steps and coordinator timers.
    pub(super) fn tick_coordinators(&mut self, now: Now) {
        if self.coordinators.deadline().is_none_or(|due| due > now.instant) {
            return;
        }
        self.load_next_piece(now);
        let due = self.coordinators.due.iter().take_while(|(at, _)| *at <= now.instant);
        let ids: Vec<TopicPartition> = due.map(|(_, id)| *id).collect();
        for id in ids {
            self.with_guest(now, id, |guest| guest.tick(now));
        }
    }

    /// Handles a deleted topic: unloads its coordinators, and removes its offsets from all groups.
    pub(super) fn coordinators_without_topic(&mut self, now: Now, topic: &Topic) {
        let ids: Vec<TopicPartition> = self.coordinators.by_partition.keys().copied().collect();
        for id in ids {
            if id.topic == topic.id {
                self.uncoordinate(now, id);
            } else if let Some(loading) = self.loading(id) {
                loading.deleted.push(topic.name.to_string());
            } else {
                self.with_groups(now, id, |it, out| it.topics_deleted(now, &[&topic.name], out));
            }
        }
    }

    /// Unloads the coordinators of partitions that this shard no longer leads in the same epoch.
    pub(super) fn uncoordinate_lost(&mut self, now: Now) {
        if planted(Bug::CoordinateAsFollower) {
            return;
        }
        let all = self.coordinators.by_partition.iter();
        let gone = all.filter(|(id, it)| {
            self.led_slot(**id).is_none() || it.leader_epoch != self.leader_epoch(**id)
        });
        let gone: Vec<TopicPartition> = gone.map(|(id, _)| *id).collect();
        for id in gone {
            self.uncoordinate(now, id);
        }
    }

    /// Unloads all coordinators at shutdown. Waiting clients are told to find another coordinator.
    pub(super) fn uncoordinate_all(&mut self, now: Now) {
        let ids: Vec<TopicPartition> = self.coordinators.by_partition.keys().copied().collect();
        for id in ids {
            self.uncoordinate(now, id);
        }
    }

    fn uncoordinate(&mut self, now: Now, id: TopicPartition) {
        let coordinator = self.coordinators.by_partition.remove(&id).expect("it is there");
        coordinator.due.map(|due| self.coordinators.due.remove(&(due, id)));
        self.coordinators.to_load.retain(|other| *other != id);
        self.coordinators.to_retry.retain(|(_, other)| *other != id);
        self.coordinators.end_waits(id);
        coordinator.machine.unload().carry_out(self, now, id);
    }
}

fn result_of(answer: AppendAnswer) -> Result<(), AppendFailure> {
    answer.map(drop).map_err(|error| match error {
        AppendError::LargerThanSegment { .. } => AppendFailure::TooLarge,
        AppendError::NotHere | AppendError::Offline | AppendError::Stopping => {
            AppendFailure::NotLeader
        }
        AppendError::OldProducerEpoch { .. } => AppendFailure::FencedProducer,
        AppendError::NotInTransaction => AppendFailure::NotInTransaction,
        _ => AppendFailure::Unavailable,
    })
}

/// Builds one batch from `records`. Returns `None` if the uncompressed size exceeds `bytes_max`,
/// since the batch must fit in memory when it is read back.
fn batch_of(
    now: Now,
    records: &[CoordinatorRecord],
    options: BatchOptions,
    bytes_max: usize,
) -> Option<(BatchHeader, MemoryRange)> {
    let mut builder = BatchBuilder::new(options);
    for record in records {
        let timestamp = now.timestamp;
        let (key, value) = (Some(&record.key[..]), record.value.as_deref());
        builder.append(&NewRecord { timestamp, key, value, headers: &[] }).ok()?;
    }
    if builder.total_bytes() > bytes_max {
        return None;
    }
    let mut bytes = Vec::new();
    let header = builder.finish(&mut bytes).ok()?;
    Some((header, MemoryRange::copy_of(&bytes[HEADER_BYTES..])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_that_could_not_be_read_is_read_again_after_a_while() {
        let (mut coordinators, id) = (Coordinators::default(), TopicPartition::default());
        let failed = Instant::new(7);
        let pause = Duration::from_secs(5);
        coordinators.retry_later(failed, pause, id);
        let due = failed.after(pause);
        assert_eq!(coordinators.deadline(), Some(due));
        coordinators.retry_due(Instant::new(due.get() - 1));
        assert!(coordinators.to_load.is_empty());
        coordinators.retry_due(due);
        assert_eq!(coordinators.to_load, [id]);
        coordinators.to_load.clear();
        assert_eq!(coordinators.deadline(), None, "once for each failure");
    }
}
