//! Creates transaction coordinators and executes their effects: appends, markers, producer ids and
//! metrics.

use std::collections::VecDeque;
use std::sync::Arc;

use super::{CoordinatorHost, Step, Wait};
use crate::calls::broker::RemoteSubject;
use crate::controller::Command;
use crate::coordinator::transaction::{
    MarkerId, TransactionEffect, TransactionNotice, Transactions,
};
use crate::partitions::{Answer, CoordinatorRequest, ShardView};
use crate::record::BatchOptions;
use crate::store::{AppendAnswer, AppendError, Marker};
use crate::trace::{Event, TransactionEvent};
use crate::types::{Now, ProducerId, TopicPartition};

/// The state of all transactional ids may use up to 1/4 as much memory as `memory.bytes`. This
/// memory comes in addition to `memory.bytes`.
const MEMORY_SHARE: usize = 4;
/// Transactional ids are truncated to this many characters in log lines.
const LOGGED_ID_CHARS_MAX: usize = 200;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum MarkerOutcome {
    Written,
    ProducerFenced,
    CoordinatorFenced,
    /// The partition is mirrored, and has no open transaction of this cluster.
    Mirrored,
    Failed,
}

impl From<AppendAnswer> for MarkerOutcome {
    fn from(answer: AppendAnswer) -> Self {
        match answer {
            Ok(_) => Self::Written,
            Err(AppendError::OldProducerEpoch { .. }) => Self::ProducerFenced,
            Err(AppendError::OldCoordinatorEpoch) => Self::CoordinatorFenced,
            Err(AppendError::Mirrored) => Self::Mirrored,
            Err(_) => Self::Failed,
        }
    }
}

/// Creates the coordinator of one partition. `partitions` is the topic's partition count.
pub(super) fn new_guest(view: &ShardView, partitions: usize) -> Box<Transactions> {
    let (settings, image) = (&view.settings, Arc::clone(&view.image));
    let memory_bytes_max = settings.storage.memory_bytes / MEMORY_SHARE / partitions;
    Box::new(Transactions::new(settings.transactions, image, memory_bytes_max))
}

impl CoordinatorHost<'_> {
    /// Executes a transaction coordinator's first effect, and queues the remaining effects as a
    /// `Step`.
    pub(super) fn carry_out_for_transactions(
        &mut self,
        now: Now,
        id: TopicPartition,
        mut effects: VecDeque<TransactionEffect>,
    ) {
        let Some(effect) = effects.pop_front() else { return self.coordinators.schedule(id) };
        self.carry_out(id, effects);
        match effect {
            TransactionEffect::Respond { reply, response } => {
                self.respond(reply, Answer::Transaction(Box::new(response)));
            }
            TransactionEffect::Append { id: append, record, is_decision } => {
                let options = BatchOptions::default();
                if let Some(result) =
                    self.append_batch(now, id, append, &[record], options, is_decision)
                {
                    self.with_guest(id, |guest| guest.appended(now, append, result));
                }
            }
            TransactionEffect::WriteMarker {
                id: sent,
                partition,
                producer,
                committed,
                protocol,
            } => {
                let state = self.view.image.partition(id).expect("it is coordinated here");
                let marker = Marker {
                    producer_id: producer.id,
                    producer_epoch: producer.epoch,
                    committed,
                    coordinator_epoch: state.leader_epoch.get(),
                    transaction_version: protocol.level(),
                };
                let reply = self.reply_to_host(Wait::SentMarker(id, sent));
                if !self.ask_remote(partition, RemoteSubject::Marker(marker), partition, reply.key)
                {
                    self.service.outbound().ask_host(
                        partition,
                        CoordinatorRequest::Marker(marker),
                        reply,
                    );
                }
            }
            TransactionEffect::AllocateProducerId(transactional_id) => {
                self.allocate_producer_id(now, id, transactional_id);
            }
            TransactionEffect::Notice(notice) => self.take_notice(notice),
        }
    }

    /// Handles a marker's outcome. A marker with a fenced producer epoch counts as done: it can
    /// never be written, and the newer epoch's marker ends the transaction. Other failures are
    /// retried while this shard is the coordinator.
    pub(super) fn marker_answered(
        &mut self,
        now: Now,
        id: TopicPartition,
        marker: MarkerId,
        outcome: MarkerOutcome,
    ) {
        if matches!(outcome, MarkerOutcome::ProducerFenced | MarkerOutcome::CoordinatorFenced) {
            let transactional_id = logged(&marker.transactional_id);
            let partition = format!("{}-{}", marker.partition.0, marker.partition.1);
            self.log_transactions(TransactionEvent::MarkerFenced { transactional_id, partition });
        }
        let is_done = match outcome {
            MarkerOutcome::Written | MarkerOutcome::ProducerFenced => true,
            // A deposed leader may not know yet that the topic was switched.
            MarkerOutcome::Mirrored => {
                let topic = self.view.topics.by_name(&marker.partition.0);
                topic.is_some_and(|it| it.settings.is_mirrored())
            }
            MarkerOutcome::CoordinatorFenced | MarkerOutcome::Failed => false,
        };
        self.with_machine(id, |it: &mut Transactions, out| {
            it.marker_answered(now, marker, is_done, out)
        });
    }

    pub(super) fn allocate_producer_id(
        &mut self,
        now: Now,
        id: TopicPartition,
        transactional_id: Arc<str>,
    ) {
        if let Some(producer_id) = self.producer_ids.take() {
            return self.with_machine(id, |it: &mut Transactions, out| {
                it.producer_id_allocated(now, &transactional_id, producer_id, out);
            });
        }
        if self.coordinators.lack_producer_ids.is_empty() {
            let reply = self.reply_to_host(Wait::ProducerIds);
            self.service.outbound().commands.push((reply, Command::AllocateProducerIds));
        }
        self.coordinators.lack_producer_ids.push((id, transactional_id));
    }

    /// Handles a block of producer ids from the controller.
    pub(super) fn producer_ids_arrived(&mut self, first: ProducerId) {
        self.producer_ids.refill(first);
        let waiting = std::mem::take(&mut self.coordinators.lack_producer_ids).into_iter();
        self.push_all(waiting.map(|(id, name)| Step::AllocateProducerId(id, name)).collect());
    }

    fn take_notice(&mut self, notice: TransactionNotice) {
        let metrics = &mut self.metrics;
        match notice {
            TransactionNotice::Ended { committed: true } => metrics.transactions_committed += 1,
            TransactionNotice::Ended { committed: false } => metrics.transactions_aborted += 1,
            TransactionNotice::IdExpired => metrics.transactional_ids_expired += 1,
            TransactionNotice::IdExpiredEarly => metrics.transactional_ids_expired_early += 1,
            TransactionNotice::TimedOut { transactional_id, timeout_ms } => {
                metrics.transactions_timed_out += 1;
                let transactional_id = logged(&transactional_id);
                self.log_transactions(TransactionEvent::TimedOut { transactional_id, timeout_ms });
            }
            TransactionNotice::MemoryFull => self.log_transactions(TransactionEvent::MemoryFull),
        }
    }

    pub(super) fn log_transactions(&mut self, event: TransactionEvent) {
        self.effects.log(Event::Transactions(event));
    }
}

fn logged(transactional_id: &str) -> String {
    transactional_id.chars().take(LOGGED_ID_CHARS_MAX).collect()
}
