//! One transactional id: its state, its waiting requests, its outstanding markers and its timers.

use core::time::Duration;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use super::metadata::PartitionName;
use super::shortage::IdleAge;
use super::transitions::Obstacle;
use super::{
    ProducerRequest, TransactionEffect, TransactionError, TransactionMetadata, TransactionNotice,
    TransactionProtocol, TransactionResponse, TransactionStatus,
};
use crate::config::TransactionSettings;
use crate::coordinator::{ReplyId, TransactionalProducer};
use crate::metadata::Image;
use crate::planted::{Bug, planted};
use crate::types::{Instant, Now, ProducerId, Timestamp, TopicPartition};

/// How long a request waits for the end of the previous transaction.
const BUSY_WAIT: Duration = Duration::from_secs(1);
/// Maximum time that a response waits for the state change that it reports to be committed to the
/// log.
pub(super) const COMMIT_WAIT: Duration = Duration::from_secs(5);
/// Delay before retrying a failed append or marker write. It doubles with each further failure.
const RETRY_PAUSE: Duration = Duration::from_millis(25);
const RETRY_DOUBLINGS_MAX: u8 = 5;
/// Estimated memory per transactional id in the coordinator's maps, on top of the entry itself and
/// the id's text.
const INDEX_BYTES: usize = 160;
/// Estimated ratio between the size of a transaction's partition list in memory and its encoded
/// size.
const PARTITION_MEMORY_FACTOR: usize = 8;

/// The coordinator state that an entry may use during one call.
pub(super) struct TransactionTurn<'a> {
    pub(super) now: Now,
    pub(super) settings: &'a TransactionSettings,
    pub(super) image: &'a Image,
    /// Whether the memory limit allows adding partitions to transactions.
    pub(super) has_memory: bool,
    pub(super) out: &'a mut Vec<TransactionEffect>,
}

impl TransactionTurn<'_> {
    pub(super) fn notice(&mut self, notice: TransactionNotice) {
        self.out.push(TransactionEffect::Notice(notice));
    }
}

/// A request that has to wait, for example for the previous transaction to end (see
/// [`Obstacle::Busy`]).
#[derive(Debug)]
struct DeferredRequest {
    reply: ReplyId,
    request: ProducerRequest,
    until: Instant,
}

/// A response that is held until `revision` of the transactional id's state is committed to the
/// log.
#[derive(Debug)]
struct HeldResponse {
    reply: ReplyId,
    response: TransactionResponse,
    revision: u64,
    until: Instant,
}

/// The `EndTxn` request that decided a transaction's outcome, kept to answer retries. A retry
/// succeeds as soon as the `PrepareCommit` or `PrepareAbort` record is committed. It does not wait
/// for the transaction to complete, which a full disk could prevent.
#[derive(Clone, Copy, Debug)]
struct Decision {
    request: (TransactionalProducer, bool, TransactionProtocol),
    granted: TransactionalProducer,
    revision: u64,
}

/// The markers of an ending transaction that are not committed yet.
#[derive(Debug, Default)]
struct MissingMarkers {
    unsent: Vec<PartitionName>,
    sent: BTreeSet<PartitionName>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SpareProducerId {
    None,
    Requested,
    Granted(ProducerId),
}

#[derive(Debug)]
pub(super) struct TransactionEntry {
    pub(super) id: Arc<str>,
    /// The newest state, which may not be committed to the log yet.
    pub(super) metadata: TransactionMetadata,
    /// The previous producer id and epoch, if the latest `InitProducerId` replaced them at the
    /// producer's own request (KIP-360). Used to recognize a retry of that request. The value is
    /// not stored in the log, so a retry after a restart is fenced, as in Kafka.
    pub(super) renewed: Option<TransactionalProducer>,
    /// Counts the changes of `metadata`.
    revision: u64,
    appended_revision: u64,
    committed_revision: u64,
    appends_in_flight: u32,
    deferred: VecDeque<DeferredRequest>,
    held: VecDeque<HeldResponse>,
    /// The markers still to be written. Set from when the `PrepareCommit` or `PrepareAbort` record
    /// is committed until the transaction is complete.
    markers: Option<Box<MissingMarkers>>,
    spare: SpareProducerId,
    decision: Option<Box<Decision>>,
    /// When the open transaction times out, or else when the idle transactional id expires.
    expires: Option<Instant>,
    /// From this time on, the idle transactional id may be expired ahead of `expires` to free
    /// memory.
    expendable_from: Instant,
    /// After a failure, no record or marker is sent before this time.
    paused_until: Option<Instant>,
    failures: u8,
}

impl TransactionEntry {
    /// Creates an entry whose state is already committed.
    pub(super) fn new(id: Arc<str>, metadata: TransactionMetadata) -> Self {
        Self {
            id,
            metadata,
            renewed: None,
            revision: 0,
            appended_revision: 0,
            committed_revision: 0,
            appends_in_flight: 0,
            deferred: VecDeque::new(),
            held: VecDeque::new(),
            markers: None,
            decision: None,
            spare: SpareProducerId::None,
            expires: None,
            expendable_from: Instant::new(0),
            paused_until: None,
            failures: 0,
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let partitions = self.metadata.partitions.encoded_bytes() * PARTITION_MEMORY_FACTOR;
        size_of::<Self>() + INDEX_BYTES + self.id.len() + partitions
    }

    /// Whether the entry can be dropped.
    pub(super) fn is_vacant(&self) -> bool {
        self.metadata.status == TransactionStatus::Dead
            && self.committed_revision == self.revision
            && self.appends_in_flight == 0
            && self.deferred.is_empty()
            && self.spare != SpareProducerId::Requested
    }

    /// Whether the transactional id has expired, but its tombstone is not committed yet.
    pub(super) fn awaits_tombstone(&self) -> bool {
        self.metadata.status == TransactionStatus::Dead && self.committed_revision < self.revision
    }

    /// The sort key that decides which idle transactional ids are expired first when memory is
    /// short. `None` while this id has an open or ending transaction, or a pending request.
    pub(super) fn idle_age(&self) -> Option<IdleAge> {
        let is_idle = self.metadata.status.is_idle()
            && self.deferred.is_empty()
            && self.held.is_empty()
            && self.spare != SpareProducerId::Requested;
        is_idle.then_some((self.expendable_from, self.metadata.updated))
    }

    /// When the entry needs its next tick. If its state has changes that are not yet appended, the
    /// tick is due immediately.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let append = (self.appended_revision < self.revision).then_some(Instant::new(0));
        let deadlines = [
            self.paused_until.or(append),
            self.deferred.front().map(|request| request.until),
            self.held.front().map(|response| response.until),
            self.expires.filter(|_| self.spare != SpareProducerId::Requested),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// After loading from the log, restarts the transaction timeout or id expiry, less the time
    /// that has already passed.
    pub(super) fn loaded(&mut self, turn: &TransactionTurn<'_>) {
        let age = |now: Timestamp, since: Timestamp| millis(now.get().saturating_sub(since.get()));
        let elapsed = match self.metadata.status {
            TransactionStatus::Ongoing => age(turn.now.timestamp, self.metadata.started),
            _ => age(turn.now.trusted, self.metadata.updated),
        };
        self.start_clock(turn, elapsed);
        if self.metadata.status.is_ending() && planted(Bug::ForgetMarkers) {
            self.markers = Some(Box::default());
        }
    }

    /// Sets the deadline for the transaction timeout or the id's expiry. It is rounded up to a
    /// multiple of the interval at which Kafka checks these deadlines.
    fn start_clock(&mut self, turn: &TransactionTurn<'_>, elapsed: Duration) {
        let settings = turn.settings;
        let limit = match self.metadata.status {
            TransactionStatus::Ongoing if planted(Bug::NeverTimeOut) => None,
            TransactionStatus::Ongoing => {
                Some((millis(self.metadata.timeout_ms.into()), settings.timeout_check_interval))
            }
            status if status.is_idle() => {
                let left = settings.id_expiry_min.saturating_sub(elapsed);
                self.expendable_from = turn.now.instant.after(left);
                Some((settings.id_expiry, settings.expiry_check_interval))
            }
            _ => None,
        };
        self.expires = limit.map(|(limit, interval)| {
            let exact = turn.now.instant.after(limit.saturating_sub(elapsed));
            Instant::new(exact.get().next_multiple_of(interval.as_nanos() as u64))
        });
    }

    pub(super) fn enter(&mut self, turn: &TransactionTurn<'_>, status: TransactionStatus) {
        self.metadata.status = status;
        self.start_clock(turn, Duration::ZERO);
        self.changed(turn);
    }

    pub(super) fn changed(&mut self, turn: &TransactionTurn<'_>) {
        self.metadata.updated = turn.now.timestamp;
        self.revision += 1;
    }

    /// Takes an unused producer id. If this entry has none, emits `AllocateProducerId` and returns
    /// `Busy`.
    pub(super) fn take_producer_id(
        &mut self,
        turn: &mut TransactionTurn<'_>,
    ) -> Result<ProducerId, Obstacle> {
        match std::mem::replace(&mut self.spare, SpareProducerId::Requested) {
            SpareProducerId::Granted(id) => {
                self.spare = SpareProducerId::None;
                return Ok(id);
            }
            SpareProducerId::None => {
                turn.out.push(TransactionEffect::AllocateProducerId(Arc::clone(&self.id)));
            }
            SpareProducerId::Requested => {}
        }
        Err(Obstacle::Busy)
    }

    pub(super) fn producer_id_allocated(&mut self, id: ProducerId) {
        self.spare = SpareProducerId::Granted(id);
    }

    /// Serves or defers a request. Requests that change the state are decided in order of arrival.
    pub(super) fn handle(
        &mut self,
        turn: &mut TransactionTurn<'_>,
        request: ProducerRequest,
        reply: ReplyId,
    ) {
        if let Some(granted) = self.repeated_decision(&request) {
            let response = TransactionResponse::Granted(granted);
            return turn.out.push(TransactionEffect::Respond { reply, response });
        }
        let is_next = self.deferred.is_empty() || matches!(request, ProducerRequest::Verify { .. });
        if !is_next || !self.serve(turn, &request, reply) {
            let until = turn.now.instant.after(BUSY_WAIT);
            self.deferred.push_back(DeferredRequest { reply, request, until });
        }
    }

    /// If `request` retries an `EndTxn` whose decision is committed, returns the same result again.
    fn repeated_decision(&self, request: &ProducerRequest) -> Option<TransactionalProducer> {
        let ProducerRequest::End { producer, commit, protocol } = *request else { return None };
        let decision = self.decision.as_ref()?;
        // Allow one later revision: the one that completes the transaction.
        let is_latest = self.revision <= decision.revision + 1;
        let is_committed = self.committed_revision >= decision.revision;
        (decision.request == (producer, commit, protocol) && is_committed && is_latest)
            .then_some(decision.granted)
    }

    /// Decides a request, and sends or holds its response. Returns false if the request must be
    /// deferred.
    fn serve(
        &mut self,
        turn: &mut TransactionTurn<'_>,
        request: &ProducerRequest,
        reply: ReplyId,
    ) -> bool {
        let response = match self.decide(turn, request) {
            Ok(granted) => {
                if let ProducerRequest::End { producer, commit, protocol } = *request
                    && self.metadata.status.is_ending()
                {
                    let (request, revision) = ((producer, commit, protocol), self.revision);
                    self.decision = Some(Box::new(Decision { request, granted, revision }));
                }
                TransactionResponse::Granted(granted)
            }
            Err(Obstacle::Refused(error)) => TransactionResponse::Refused(error),
            Err(Obstacle::Busy) => return false,
        };
        let is_early = match request {
            ProducerRequest::Init { .. } => false,
            ProducerRequest::End { .. } => planted(Bug::EndBeforePrepare),
            _ => planted(Bug::VerifyBeforeCommit),
        };
        if self.committed_revision == self.revision || is_early {
            turn.out.push(TransactionEffect::Respond { reply, response });
        } else {
            let (revision, until) = (self.revision, turn.now.instant.after(COMMIT_WAIT));
            self.held.push_back(HeldResponse { reply, response, revision, until });
        }
        true
    }

    /// Continues after any input: sends the markers that are due, and serves the deferred requests
    /// that no longer have to wait.
    pub(super) fn advance(&mut self, turn: &mut TransactionTurn<'_>) {
        if self.metadata.status.is_ending() && self.committed_revision == self.revision {
            self.send_markers(turn);
        }
        while let Some(next) = self.deferred.pop_front() {
            if !self.serve(turn, &next.request, next.reply) {
                return self.deferred.push_front(next);
            }
        }
        // Free the queues' memory: `memory_bytes` does not count it, and most ids stay idle.
        self.deferred.shrink_to_fit();
        if self.held.is_empty() {
            self.held.shrink_to_fit();
        }
    }

    /// Sends the markers that are missing, and completes the transaction if there are none.
    fn send_markers(&mut self, turn: &mut TransactionTurn<'_>) {
        let metadata = &self.metadata;
        let markers = self.markers.get_or_insert_with(|| {
            let unsent = metadata.partitions.iter().collect();
            Box::new(MissingMarkers { unsent, sent: BTreeSet::new() })
        });
        if self.paused_until.is_some() {
            return;
        }
        for name in markers.unsent.drain(..) {
            let topic = turn.image.topic_named(&name.0);
            let id = topic.map(|topic| TopicPartition { topic: topic.id, partition: name.1 });
            // The records of a deleted topic need no marker.
            let Some(partition) = id.filter(|id| turn.image.partition(*id).is_some()) else {
                continue;
            };
            markers.sent.insert(name.clone());
            turn.out.push(TransactionEffect::WriteMarker {
                id: super::MarkerId { transactional_id: Arc::clone(&self.id), partition: name },
                partition,
                producer: metadata.producer,
                committed: metadata.status == TransactionStatus::PrepareCommit,
                protocol: metadata.protocol,
            });
        }
        if markers.sent.is_empty() || planted(Bug::CompleteBeforeMarkers) {
            self.markers = None;
            self.complete(turn);
        }
    }

    pub(super) fn marker_answered(&mut self, now: Now, partition: PartitionName, is_done: bool) {
        let Some(markers) = &mut self.markers else { return };
        if markers.sent.remove(&partition) && !is_done {
            markers.unsent.push(partition);
            self.pause(now);
        }
    }

    fn pause(&mut self, now: Now) {
        if self.paused_until.is_none() {
            self.paused_until = Some(now.instant.after(RETRY_PAUSE * (1 << self.failures)));
            self.failures = RETRY_DOUBLINGS_MAX.min(self.failures + 1);
        }
    }

    /// If the state has changes to append now, marks them as in flight and returns their revision.
    pub(super) fn begin_append(&mut self) -> Option<u64> {
        if self.appended_revision == self.revision || self.paused_until.is_some() {
            return None;
        }
        self.appended_revision = self.revision;
        self.appends_in_flight += 1;
        Some(self.revision)
    }

    pub(super) fn committed(&mut self, revision: u64, out: &mut Vec<TransactionEffect>) {
        self.committed_revision = self.committed_revision.max(revision);
        self.appends_in_flight -= 1;
        self.failures = 0;
        self.decision.take_if(|decision| decision.revision < revision);
        while let Some(held) = self.held.pop_front_if(|held| held.revision <= revision) {
            out.push(TransactionEffect::Respond { reply: held.reply, response: held.response });
        }
    }

    /// Handles a failed append. The state is never rolled back: it is appended again, and clients
    /// retry until it is committed.
    pub(super) fn append_failed(
        &mut self,
        turn: &mut TransactionTurn<'_>,
        error: TransactionError,
    ) {
        self.appends_in_flight -= 1;
        self.appended_revision = self.committed_revision;
        self.pause(turn.now);
        turn.out.extend(self.held.drain(..).map(|it| TransactionEffect::refusal(it.reply, error)));
    }

    pub(super) fn tick(&mut self, turn: &mut TransactionTurn<'_>) {
        let now = turn.now.instant;
        self.paused_until.take_if(|until| *until <= now);
        while let Some(late) = self.deferred.pop_front_if(|request| request.until <= now) {
            turn.out.push(TransactionEffect::refusal(late.reply, TransactionError::Concurrent));
        }
        while let Some(late) = self.held.pop_front_if(|response| response.until <= now) {
            turn.out.push(TransactionEffect::refusal(late.reply, TransactionError::Unavailable));
        }
        if self.expires.is_none_or(|expires| now < expires) {
            return;
        }
        if self.metadata.status != TransactionStatus::Ongoing {
            self.expire(turn);
        } else if self.prepare(turn, false, TransactionProtocol::V2).is_ok() {
            let (transactional_id, timeout_ms) = (Arc::clone(&self.id), self.metadata.timeout_ms);
            turn.notice(TransactionNotice::TimedOut { transactional_id, timeout_ms });
        }
    }

    /// Expires an idle transactional id. Its tombstone is appended by the next tick.
    pub(super) fn expire(&mut self, turn: &mut TransactionTurn<'_>) {
        (self.metadata, self.renewed) = (TransactionMetadata::dead(), None);
        self.enter(turn, TransactionStatus::Dead);
        turn.notice(TransactionNotice::IdExpired);
    }

    /// The state for `DescribeTransactions`. An ending transaction lists only the partitions that
    /// still lack a marker.
    pub(super) fn describe(&self) -> TransactionMetadata {
        let mut described = self.metadata.clone();
        if let Some(markers) = &self.markers {
            described.partitions = markers.unsent.iter().chain(&markers.sent).cloned().collect();
        }
        described
    }

    /// The requests that have no response yet.
    pub(super) fn waiting(&self) -> impl Iterator<Item = ReplyId> {
        self.held.iter().map(|it| it.reply).chain(self.deferred.iter().map(|it| it.reply))
    }
}

fn millis(number: i64) -> Duration {
    Duration::from_millis(u64::try_from(number).unwrap_or(0))
}
