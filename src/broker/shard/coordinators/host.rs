//! Feeds the coordinators and executes their effects.
//!
//! An answer of a coordinator can resume a connection, whose next requests append to the store. The
//! shard therefore delivers each answer before the host executes the coordinator's next effect. The
//! host keeps its remaining work as a stack of [`Step`]s for that. A method that pushes steps must
//! do nothing after them: work that has to follow is pushed first.

use std::collections::VecDeque;
use std::sync::Arc;

use super::guest::{Guest, GuestEffects, effects_of};
use super::{Coordinators, Wait, leader_epoch, led_slot};
use crate::calls::ProducerIds;
use crate::controller;
use crate::coordinator::group::Groups;
use crate::coordinator::share::{ShareEffect, ShareKey, ShareStates};
use crate::coordinator::transaction::Transactions;
use crate::coordinator::{APPEND_BYTES_MAX, AppendFailure, AppendId, CoordinatorRecord, ReplyId};
use crate::io::MemoryRange;
use crate::metadata::Topic;
use crate::metrics::Metrics;
use crate::partitions::{
    Answer, Ask, CoordinatorQuestion, CoordinatorRequest, PartitionService, ShardView,
};
use crate::planted::{Bug, planted};
use crate::record::{BatchBuilder, BatchHeader, BatchOptions, HEADER_BYTES, NewRecord};
use crate::request::CoordinatorKind;
use crate::shard::Effects;
use crate::store::{
    AppendAnswer, AppendClass, AppendError, AppendRequest, Batch, Destination, Outcome, Reply,
};
use crate::types::{Now, Offset, TopicPartition};

/// Limit on the bytes of coordinator appends that wait for room in the store. Further appends are
/// rejected, and clients retry.
const QUEUED_BYTES_MAX: usize = 16 << 20;

/// Work that the host has yet to do for an input.
#[derive(Debug)]
pub(super) enum Step {
    Deliver(Reply, Answer),
    /// Execute the remaining effects of a coordinator, then schedule its timer.
    CarryOut(TopicPartition, GuestEffects),
    /// Find the coordinators whose timers are due.
    RunTimers,
    Tick(TopicPartition),
    TopicDeleted(TopicPartition, Arc<Topic>),
    Unload(TopicPartition),
    AllocateProducerId(TopicPartition, Arc<str>),
    SendShareCalls(ShareKey),
}

/// The coordinators, together with the shard state that they work on.
pub(in crate::shard) struct CoordinatorHost<'a> {
    pub(in crate::shard) coordinators: &'a mut Coordinators,
    pub(in crate::shard) view: &'a ShardView,
    pub(in crate::shard) service: &'a mut PartitionService,
    pub(in crate::shard) producer_ids: &'a mut ProducerIds,
    pub(in crate::shard) effects: &'a mut Effects,
    pub(in crate::shard) metrics: &'a mut Metrics,
}

impl CoordinatorHost<'_> {
    /// Runs queued steps until one yields an answer, or until only `depth` steps are left on the
    /// stack. The caller delivers the answer and calls again.
    pub(in crate::shard) fn next_answer(
        &mut self,
        now: Now,
        depth: usize,
    ) -> Option<(Reply, Answer)> {
        while self.coordinators.steps.len() > depth {
            match self.coordinators.steps.pop()? {
                Step::Deliver(reply, answer) => return Some((reply, answer)),
                Step::CarryOut(id, GuestEffects::Groups(effects)) => {
                    self.carry_out_for_groups(now, id, effects)
                }
                Step::CarryOut(id, GuestEffects::Transactions(effects)) => {
                    self.carry_out_for_transactions(now, id, effects)
                }
                Step::CarryOut(id, GuestEffects::ShareStates(effects)) => {
                    self.carry_out_for_share_states(now, id, effects)
                }
                Step::SendShareCalls(key) => self.send_share_calls(now, &key),
                Step::RunTimers => {
                    let due = self.coordinators.due.iter().take_while(|(at, _)| *at <= now.instant);
                    self.push_all(due.map(|(_, id)| Step::Tick(*id)).collect());
                }
                Step::Tick(id) => self.with_guest(id, |guest| guest.tick(now)),
                Step::TopicDeleted(id, topic) => self.drop_topic(now, id, &topic),
                Step::Unload(id) => self.unload(id),
                Step::AllocateProducerId(id, transactional_id) => {
                    self.allocate_producer_id(now, id, transactional_id)
                }
            }
        }
        None
    }

    /// Pushes steps so that they run in the given order.
    pub(super) fn push_all(&mut self, steps: Vec<Step>) {
        self.coordinators.steps.extend(steps.into_iter().rev());
    }

    pub(super) fn deliver(&mut self, reply: Reply, answer: Answer) {
        self.coordinators.steps.push(Step::Deliver(reply, answer));
    }

    pub(super) fn carry_out(&mut self, id: TopicPartition, effects: impl Into<GuestEffects>) {
        self.coordinators.steps.push(Step::CarryOut(id, effects.into()));
    }

    /// Asks a partition of this shard. The answer goes to [`Self::answered`].
    pub(super) fn ask_partition(&mut self, now: Now, id: TopicPartition, ask: Ask, wait: Wait) {
        let reply = self.reply_to_host(wait);
        if let Some(answer) = self.service.at(now, self.view).serve(id, ask, reply) {
            self.deliver(reply, answer);
        }
    }

    /// Calls `input` on the partition's coordinator, if it has one, and executes the resulting
    /// effects.
    pub(super) fn with_guest(
        &mut self,
        id: TopicPartition,
        input: impl FnOnce(&mut dyn Guest) -> GuestEffects,
    ) {
        if let Some(coordinator) = self.coordinators.by_partition.get_mut(&id) {
            let effects = input(&mut *coordinator.machine);
            self.carry_out(id, effects);
        }
    }

    /// Like [`Self::with_guest`], for an input that only coordinators of the type `G` take.
    pub(super) fn with_machine<G: Guest, E>(
        &mut self,
        id: TopicPartition,
        input: impl FnOnce(&mut G, &mut Vec<E>),
    ) where
        VecDeque<E>: Into<GuestEffects>,
    {
        if let Some(machine) = self.coordinators.machine(id) {
            let effects = effects_of(|out| input(machine, out));
            self.carry_out(id, effects);
        }
    }

    /// Handles a coordinator request for a partition of this shard.
    pub(in crate::shard) fn asked(&mut self, now: Now, question: CoordinatorQuestion) {
        let CoordinatorQuestion { id, request, reply } = question;
        match (request, self.coordinators.kind(id)) {
            (CoordinatorRequest::Groups(request), Some(CoordinatorKind::Groups)) => {
                self.report_use(now, &request);
                let reply = self.coordinators.register(reply);
                self.with_machine(id, |it: &mut Groups, out| it.handle(now, *request, reply, out));
            }
            (CoordinatorRequest::Transactions(request), Some(CoordinatorKind::Transactions)) => {
                let reply = self.coordinators.register(reply);
                self.with_machine(id, |it: &mut Transactions, out| {
                    it.handle(now, *request, reply, out)
                });
            }
            (CoordinatorRequest::ShareStates(request), Some(CoordinatorKind::ShareStates)) => {
                let reply = self.coordinators.register(reply);
                self.with_machine(id, |it: &mut ShareStates, out| {
                    it.handle(now, &request, reply, out)
                });
            }
            (CoordinatorRequest::Marker(marker), _) => {
                let wait = Wait::ReceivedMarker(id, marker, reply);
                self.ask_partition(now, id, Ask::EndTransaction(marker), wait);
            }
            (CoordinatorRequest::EndOffset, _) => self.find_end_offset(now, id, reply),
            (CoordinatorRequest::Verify(request), _) => self.verify(now, id, *request, reply),
            (request, _) => self.deliver(reply, request.without_partition()),
        }
    }

    /// Delivers a coordinator's response to the request that waits for it.
    pub(super) fn respond(&mut self, reply: ReplyId, answer: Answer) {
        let reply = self.coordinators.asked.remove(&reply.0);
        self.deliver(reply.expect("each request is answered once"), answer);
    }

    /// Handles an answer for [`Destination::Coordinators`].
    pub(in crate::shard) fn answered(&mut self, now: Now, key: u64, answer: Answer) {
        // Ignore the answer if the coordinator that waited for it has been unloaded.
        let Some(wait) = self.coordinators.take_wait(key) else { return };
        match (wait, answer) {
            (Wait::Append(id, append, _), Answer::Appended(answer)) => {
                self.with_guest(id, |guest| guest.appended(now, append, result_of(answer)));
            }
            (Wait::Load(id), Answer::Read(result)) => self.loading_piece_found(now, id, result),
            (Wait::SentMarker(id, marker), Answer::Appended(answer)) => {
                self.marker_answered(now, id, marker, answer.into());
            }
            (Wait::ReceivedMarker(id, marker, reply), Answer::Appended(answer)) => {
                let is_written = answer.is_ok();
                // Steps form a stack, so this reply goes out after the group coordinator has
                // handled the marker below.
                self.deliver(reply, Answer::Appended(answer));
                if is_written {
                    self.end_group_transaction(id, marker);
                }
            }
            (Wait::GroupShareState(id, call), Answer::ShareState(response)) => {
                self.with_machine(id, |it: &mut Groups, out| {
                    it.share_state_answered(now, &call, response.map(drop), out)
                });
            }
            (Wait::Verification(pending), Answer::Transaction(response)) => {
                self.verification_answered(now, *pending, *response);
            }
            (Wait::ShareCall(key, numbers), Answer::ShareState(response)) => {
                self.share_call_answered(now, &key, numbers, *response);
            }
            // A failure needs no retry: the coordinator prunes again at its next interval.
            (Wait::Pruning(_), Answer::Deleted(_)) => {}
            (wait, answer) => unreachable!("{wait:?} was answered by {answer:?}"),
        }
    }

    /// Handles the controller's answer for [`Destination::Coordinators`].
    pub(in crate::shard) fn commanded(&mut self, now: Now, key: u64, answer: controller::Answer) {
        match (self.coordinators.take_wait(key), answer) {
            (Some(Wait::ShareTopic), answer) => self.share_topic_created(now, answer),
            (_, controller::Answer::ProducerIds(first)) => self.producer_ids_arrived(first),
            (wait, answer) => unreachable!("{wait:?} was answered by {answer:?}"),
        }
    }

    /// Appends records as one batch. Returns its offset or the failure, if known immediately.
    pub(super) fn append_batch(
        &mut self,
        now: Now,
        id: TopicPartition,
        append: AppendId,
        records: &[CoordinatorRecord],
        options: BatchOptions,
        is_decision: bool,
    ) -> Option<Result<Offset, AppendFailure>> {
        let entry = self.view.topics.by_id(id.topic);
        let (Some(slot), Some(entry)) = (self.service.store().slot(id), entry) else {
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
            // Ignore `max.message.bytes` for transaction and share state: lowering it could
            // otherwise keep an open transaction from ending, or stop all acknowledgements.
            _ => APPEND_BYTES_MAX,
        };
        let Some((header, body)) = batch_of(now, records, options, bytes_max) else {
            return Some(Err(AppendFailure::TooLarge));
        };
        let batch = Batch { header: &header, body: &body, log_append_time: None };
        let reply = self.reply_to_host(Wait::Append(id, append, 0));
        let class = if is_decision { AppendClass::Decision } else { AppendClass::Ordinary };
        let request = AppendRequest::kept(class, batch, &body, reply);
        match self.service.store_mut().append(slot, &request, now) {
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
    /// result to [`Self::answered`].
    pub(super) fn reply_to_host(&mut self, wait: Wait) -> Reply {
        Reply::new(self.view.shard, Destination::Coordinators, self.coordinators.wait(wait))
    }

    /// Runs due load steps and coordinator timers.
    pub(in crate::shard) fn tick(&mut self, now: Now) {
        self.coordinators.steps.push(Step::RunTimers);
        if self.coordinators.retry_at.is_some() {
            self.resume_share_calls(now);
        }
        self.load_next_piece(now);
    }

    /// Handles a deleted topic: unloads its coordinators, and removes its offsets and share states.
    pub(in crate::shard) fn topic_deleted(&mut self, topic: &Arc<Topic>) {
        let ids = self.coordinators.by_partition.keys();
        self.push_all(ids.map(|id| Step::TopicDeleted(*id, Arc::clone(topic))).collect());
    }

    fn drop_topic(&mut self, now: Now, id: TopicPartition, topic: &Topic) {
        if id.topic == topic.id {
            self.unload(id);
        } else if self.coordinators.kind(id) == Some(CoordinatorKind::ShareStates) {
            self.with_machine(id, |it: &mut ShareStates, _: &mut Vec<ShareEffect>| {
                it.topic_deleted(topic.id)
            });
        } else if let Some(loading) = self.loading(id) {
            loading.deleted.push(topic.name.to_string());
        } else {
            self.with_machine(id, |it: &mut Groups, out| {
                it.topics_deleted(now, &[&topic.name], out)
            });
        }
    }

    /// Unloads the coordinators of partitions that this shard no longer leads in the same epoch.
    pub(in crate::shard) fn unload_lost(&mut self) {
        if planted(Bug::CoordinateAsFollower) {
            return;
        }
        let (store, image) = (self.service.store(), &self.view.image);
        let lost = self.coordinators.by_partition.iter().filter(|(id, it)| {
            led_slot(store, **id).is_none() || it.leader_epoch != leader_epoch(image, **id)
        });
        self.push_all(lost.map(|(id, _)| Step::Unload(*id)).collect());
    }

    /// Unloads all coordinators at shutdown. Waiting clients are told to find another coordinator.
    pub(in crate::shard) fn unload_all(&mut self) {
        self.push_all(self.coordinators.by_partition.keys().copied().map(Step::Unload).collect());
    }

    fn unload(&mut self, id: TopicPartition) {
        let coordinator = self.coordinators.by_partition.remove(&id).expect("it is there");
        coordinator.due.map(|due| self.coordinators.due.remove(&(due, id)));
        self.coordinators.to_load.retain(|other| *other != id);
        self.coordinators.to_retry.retain(|(_, other)| *other != id);
        self.coordinators.schedule_retries();
        self.coordinators.end_waits(id);
        self.carry_out(id, coordinator.machine.unload());
    }
}

fn result_of(answer: AppendAnswer) -> Result<Offset, AppendFailure> {
    answer.map(|it| it.base_offset).map_err(|error| match error {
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
