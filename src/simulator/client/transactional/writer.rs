//! A transactional producer. It writes new records or copies a partition, and retries over new
//! connections. Once fenced, it keeps running as a zombie until a response reveals the fencing.

use super::courier::delay;
use super::cursor::CommittedCursor;
use super::plans::{ProducerStep, TransactionPlan};
use super::requests::{NO_PRODUCER, ProducerSession, fetch_offset, offset_fetched};
use super::{INPUT, MILLISECOND, TIMEOUT_MILLIS_MAX};
use crate::check::{atomic, one_owner};
use crate::client::scripted::{ResponseFrame, Round, Script};
use crate::client::{FLEETING, View};
use crate::prng::Prng;
use crate::protocol::ErrorCode;
use crate::protocol::messages::add_offsets_to_txn::AddOffsetsToTxnResponse;
use crate::protocol::messages::add_partitions_to_txn::AddPartitionsToTxnResponse;
use crate::protocol::messages::end_txn::EndTxnResponse;
use crate::protocol::messages::init_producer_id::InitProducerIdResponse;
use crate::protocol::messages::offset_commit::OffsetCommitResponse;
use crate::protocol::messages::produce::ProduceResponse;
use crate::protocol::messages::txn_offset_commit::TxnOffsetCommitResponse;

const NO_PARTITION: &str = "no partition in a response";

#[derive(Clone, Copy, Debug)]
pub(crate) struct ProducerRole {
    pub(crate) id: &'static str,
    pub(crate) copies: bool,
    /// Set for a second producer with the same transactional id, which occasionally fences the
    /// first. A rival stops when fault injection ends.
    pub(crate) is_rival: bool,
}

/// The result of a `ProducerStep`. If the step has several responses, the worst outcome, which is
/// the highest variant, counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum StepOutcome {
    Unanswered,
    Done,
    Retry,
    Failed,
}

#[derive(Debug)]
pub(crate) struct TransactionWriter {
    client: u32,
    role: ProducerRole,
    plan: TransactionPlan,
    outcome: StepOutcome,
    /// When the current step was first tried.
    step_began: u64,
    transaction_began: u64,
    /// When the last successful InitProducerId was first sent, and when its response arrived.
    initialized: (u64, u64),
    timeout_millis: u64,
    /// Set if a fatal error would be legitimate: since the last InitProducerId, a transaction may
    /// have timed out, received a late marker or written to a deleted topic.
    expects_refusal: bool,
    /// The read position in the input partition, if this producer copies records. `None` until it
    /// has fetched the group's committed offset.
    input: Option<CommittedCursor>,
    /// If set, the producer abandons its transaction when fault injection ends. Otherwise it must
    /// commit one more transaction.
    abandons: bool,
    is_done: bool,
}

impl TransactionWriter {
    pub(crate) fn new(client: u32, role: ProducerRole, prng: &mut Prng) -> Self {
        let mut plan = TransactionPlan::new(client, ProducerSession::new(role.id, prng));
        plan.steps.push_back(ProducerStep::Restart);
        Self {
            client,
            role,
            plan,
            outcome: StepOutcome::Unanswered,
            step_began: 0,
            transaction_began: 0,
            initialized: (0, 0),
            timeout_millis: 0,
            expects_refusal: false,
            input: None,
            abandons: role.is_rival || (!role.copies && prng.percent(40)),
            is_done: false,
        }
    }

    /// Recovers from a failed step: aborts the transaction or requests a new epoch. If the request
    /// for a new epoch was the step that failed, restarts the producer.
    fn recover(&mut self, view: &mut View<'_>) {
        let failed = std::mem::take(&mut self.plan.steps).pop_front();
        match failed {
            Some(ProducerStep::Initialize) => self.plan.steps.push_back(ProducerStep::Restart),
            Some(ProducerStep::End { .. }) => self.plan.steps.push_back(ProducerStep::Initialize),
            _ if view.prng.percent(30) => self.plan.steps.push_back(ProducerStep::Initialize),
            _ => self.plan.abort_in_doubt(),
        }
    }

    fn plan_next(&mut self, view: &mut View<'_>) {
        self.transaction_began = view.now;
        match (self.role.copies, &self.input) {
            (false, _) => self.plan.write(view),
            (true, None) => self.plan.steps.push_back(ProducerStep::FetchOffset),
            (true, Some(_)) => self.plan.steps.push_back(ProducerStep::ReadInput),
        }
    }

    fn take_step(&mut self, view: &mut View<'_>, round: &mut Round) {
        let session = self.plan.session;
        let known = &mut view.model.transactions;
        match &mut self.plan.steps[0] {
            ProducerStep::Restart => {
                self.plan.session = ProducerSession::new(session.id, view.prng);
                self.plan.steps.push_back(ProducerStep::Initialize);
                let millis_max = if self.role.is_rival { 300 } else { 20 };
                round.rest_nanos = view.prng.below(millis_max * MILLISECOND);
                self.timeout_millis = TIMEOUT_MILLIS_MAX >> view.prng.below(4);
                self.outcome = StepOutcome::Done;
            }
            ProducerStep::Initialize => {
                known.id(session.id).claims.insert(self.client, u64::MAX);
                session.initialize(round, self.timeout_millis * view.model.pace());
            }
            ProducerStep::FetchOffset => fetch_offset(round, session.id, true),
            ProducerStep::ReadInput => self.input.as_mut().expect("a position").ask(view, round),
            ProducerStep::AddPartition(partition) => session.add_partition(round, *partition),
            ProducerStep::Produce(batches) => {
                batches.retain(|batch| !batch.is_acknowledged);
                batches.iter().for_each(|it| session.produce(round, it.partition, &it.bytes));
            }
            ProducerStep::Delay(batch) => {
                delay(view, |round| session.produce(round, batch.partition, &batch.bytes));
                self.outcome = StepOutcome::Done;
            }
            ProducerStep::AddGroup => session.add_group(round),
            ProducerStep::CommitOffset(index) => {
                let write = &mut known.id(session.id).offsets[*index];
                write.first_sent.get_or_insert(view.now);
                match write.transaction {
                    Some(_) => session.commit_offset(round, write.offset, &index.to_string()),
                    None => session.commit_plain_offset(round, write.offset, &index.to_string()),
                }
            }
            ProducerStep::Pause { nanos } => {
                (round.rest_nanos, self.outcome) = (*nanos, StepOutcome::Done);
            }
            ProducerStep::End { commit } => {
                if *commit {
                    one_owner::commit_sent(known, self.plan.number, self.initialized.1);
                }
                session.end(round, *commit);
            }
        }
    }

    fn step_answered(
        &mut self,
        view: &mut View<'_>,
        frame: &ResponseFrame<'_>,
    ) -> Result<StepOutcome, String> {
        let (api, error) = match self.plan.steps[0] {
            ProducerStep::FetchOffset => {
                let key = (view.model.transactions.topics[INPUT].0, 0);
                let offset = offset_fetched(view, frame, self.role.id, true)?;
                self.input = offset.map(|offset| CommittedCursor::new(INPUT, key, offset.max(0)));
                return Ok(offset.map_or(StepOutcome::Retry, |_| StepOutcome::Done));
            }
            ProducerStep::ReadInput => return self.input_read(view, frame),
            ProducerStep::Produce(_) => return self.produced(view, frame),
            ProducerStep::Initialize => ("InitProducerId", self.initialize_answered(view, frame)?),
            ProducerStep::AddPartition(_) => {
                let response: AddPartitionsToTxnResponse<'_> = frame.decode()?;
                let topics = response.results_by_topic_v3_and_below.iter();
                let result = topics.flat_map(|topic| topic.results_by_partition).next();
                ("AddPartitionsToTxn", result.ok_or(NO_PARTITION)?.partition_error_code)
            }
            ProducerStep::AddGroup => {
                ("AddOffsetsToTxn", frame.decode::<AddOffsetsToTxnResponse>()?.error_code)
            }
            ProducerStep::CommitOffset(index) => {
                ("TxnOffsetCommit", self.offset_committed(view, frame, index)?)
            }
            ProducerStep::End { commit } => ("EndTxn", self.ended(view, frame, commit)?),
            ref step => unreachable!("{step:?} sends no request"),
        };
        self.outcome_of(view, api, error)
    }

    /// Maps an error code to an outcome. A fatal error is accepted only with a known cause, such as
    /// a timeout or a rival producer: broker restarts alone must not make a transaction fail.
    fn outcome_of(
        &self,
        view: &mut View<'_>,
        api: &str,
        error: i16,
    ) -> Result<StepOutcome, String> {
        let mut claims = view.model.transactions.ids[self.role.id].claims.iter();
        let has_rival =
            claims.any(|(other, at)| *other != self.client && *at >= self.initialized.0);
        // Accept a fatal error for InitProducerId: a restarted coordinator does not recognize a
        // retry.
        let recovers = matches!(self.plan.steps[0], ProducerStep::Initialize);
        match ErrorCode::from_code(error) {
            Some(ErrorCode::None) => Ok(StepOutcome::Done),
            Some(
                ErrorCode::ProducerFenced
                | ErrorCode::InvalidProducerEpoch
                | ErrorCode::InvalidProducerIdMapping
                | ErrorCode::InvalidTxnState
                | ErrorCode::TransactionAbortable
                | ErrorCode::UnknownTopicOrPartition,
            ) if self.expects_refusal || has_rival || recovers => Ok(StepOutcome::Failed),
            Some(code) if code.is_retriable() => Ok(StepOutcome::Retry),
            _ if view.model.site.turns_away(error) => Ok(StepOutcome::Failed),
            other => Err(format!("{api} of {:?} got {other:?} ({error})", self.plan.session)),
        }
    }

    fn initialize_answered(
        &mut self,
        view: &mut View<'_>,
        frame: &ResponseFrame<'_>,
    ) -> Result<i16, String> {
        let response: InitProducerIdResponse = frame.decode()?;
        if response.error_code == 0 {
            self.take_epoch(view, (response.producer_id, response.producer_epoch))?;
            self.initialized = (self.step_began, view.now);
            (self.input, self.expects_refusal) = (None, false);
            let known = view.model.transactions.id(self.role.id);
            known.claims.insert(self.client, view.now);
            one_owner::initialized(known, self.step_began);
        }
        Ok(response.error_code)
    }

    fn take_epoch(&mut self, view: &mut View<'_>, next: (i64, i16)) -> Result<(), String> {
        let before = std::mem::replace(&mut self.plan.session.producer, next);
        // A producer must never get epoch `i16::MAX`: the coordinator needs that epoch to fence the
        // producer.
        if !(0..i16::MAX).contains(&next.1) || (next.0 == before.0 && next.1 <= before.1) {
            return Err(format!("{} got the id and epoch {next:?} after {before:?}", self.role.id));
        }
        let is_exhausted = before != NO_PRODUCER && next.0 != before.0;
        view.model.transactions.counts.exhausted += u64::from(is_exhausted);
        self.plan.sequences.clear();
        self.plan.reused.clear();
        Ok(())
    }

    fn input_read(
        &mut self,
        view: &mut View<'_>,
        frame: &ResponseFrame<'_>,
    ) -> Result<StepOutcome, String> {
        let input = self.input.as_mut().expect("a position");
        let offsets = input.answered(view, frame)?;
        if offsets.is_empty() {
            if view.winding_down && input.is_at_end {
                view.model.transactions.id(self.role.id).copied_to = Some(input.position);
                self.is_done = true;
            }
            return Ok(StepOutcome::Retry);
        }
        self.transaction_began = view.now;
        self.plan.copy(view, &offsets, input.position);
        Ok(StepOutcome::Done)
    }

    fn produced(
        &mut self,
        view: &mut View<'_>,
        frame: &ResponseFrame<'_>,
    ) -> Result<StepOutcome, String> {
        let response: ProduceResponse<'_> = frame.decode()?;
        let result = response.responses.iter().flat_map(|topic| topic.partition_responses).next();
        let result = result.ok_or(NO_PARTITION)?;
        let ProducerStep::Produce(batches) = &mut self.plan.steps[0] else {
            unreachable!("the caller has matched the step")
        };
        let partition = batches[frame.place].partition;
        match ErrorCode::from_code(result.error_code) {
            Some(ErrorCode::None) => {}
            _ if partition.0 == FLEETING => return Ok(StepOutcome::Failed),
            // The broker may be unable to tell the new batch from a retry, and the batches after it
            // then have a gap. The transaction aborts, so nothing is lost.
            Some(ErrorCode::UnknownProducerId | ErrorCode::OutOfOrderSequenceNumber)
                if self.plan.reused.contains(&partition) =>
            {
                return Ok(StepOutcome::Failed);
            }
            // An earlier batch has failed permanently, so this gap in the sequence numbers is
            // expected.
            Some(ErrorCode::OutOfOrderSequenceNumber) if self.outcome == StepOutcome::Failed => {
                return Ok(StepOutcome::Failed);
            }
            // A late marker gives an expired producer an earlier epoch. As in Kafka, the current epoch
            // must then begin at sequence 0.
            Some(ErrorCode::OutOfOrderSequenceNumber)
                if view.model.transactions.producers_expire
                    && view.model.transactions.ids[self.role.id]
                        .late_markers
                        .contains(&partition) =>
            {
                return Ok(StepOutcome::Failed);
            }
            // This can happen to a fenced producer. If a log truncation removes the marker that
            // fenced it, the broker restores its state from a snapshot that has only its last
            // batch. So treat this error like a fencing error.
            Some(ErrorCode::OutOfOrderSequenceNumber) if view.model.has_replicas => {
                let fenced = ErrorCode::InvalidProducerEpoch.code();
                return self.outcome_of(view, "Produce (out of order)", fenced);
            }
            _ => return self.outcome_of(view, "Produce", result.error_code),
        }
        let batch = &mut batches[frame.place];
        batch.is_acknowledged = true;
        // Record the acknowledgement, except for the topic that gets recreated: the response does
        // not show whether the old or the new topic took the batch.
        if let Some((topic, _)) = view.model.transactions.topics.get(partition.0) {
            view.model.acknowledge((*topic, partition.1), result.base_offset, &batch.records);
            let session = self.plan.session;
            if session.is_v2() && view.prng.percent(3) {
                delay(view, |round| session.produce(round, partition, &batch.bytes));
            }
        }
        let is_complete = batches.iter().all(|batch| batch.is_acknowledged);
        Ok(if is_complete { StepOutcome::Done } else { StepOutcome::Unanswered })
    }

    fn offset_committed(
        &self,
        view: &mut View<'_>,
        frame: &ResponseFrame<'_>,
        index: usize,
    ) -> Result<i16, String> {
        let write = &mut view.model.transactions.id(self.role.id).offsets[index];
        let error = if write.transaction.is_some() {
            let topics = frame.decode::<TxnOffsetCommitResponse<'_>>()?.topics;
            topics.iter().flat_map(|topic| topic.partitions).next().ok_or(NO_PARTITION)?.error_code
        } else {
            let topics = frame.decode::<OffsetCommitResponse<'_>>()?.topics;
            topics.iter().flat_map(|topic| topic.partitions).next().ok_or(NO_PARTITION)?.error_code
        };
        write.acknowledged = (error == 0).then_some(view.now);
        Ok(error)
    }

    fn ended(
        &mut self,
        view: &mut View<'_>,
        frame: &ResponseFrame<'_>,
        commit: bool,
    ) -> Result<i16, String> {
        let response: EndTxnResponse = frame.decode()?;
        if response.error_code != 0 {
            return Ok(response.error_code);
        }
        let verb = if commit { "committed" } else { "aborted" };
        atomic::observe(view.model, self.plan.number, commit, || format!("EndTxn has {verb} it"));
        if !commit || view.prng.percent(30) {
            self.input = None;
        }
        self.is_done = view.winding_down && commit && !self.role.copies;
        if self.plan.session.is_v2() {
            self.repeat_end_late(view, commit);
            self.take_epoch(view, (response.producer_id, response.producer_epoch))?;
        }
        Ok(0)
    }

    /// Sometimes sends a late duplicate of EndTxn or of a transaction marker. Under transaction
    /// version 2, the duplicate must not end the next transaction.
    fn repeat_end_late(&mut self, view: &mut View<'_>, commit: bool) {
        let session = self.plan.session;
        let epoch = view.model.transactions.coordinator_epochs.get(&session.producer.0).copied();
        match (view.prng.below(10), self.plan.partitions.last(), epoch) {
            (0, ..) => delay(view, |round| session.end(round, commit)),
            (1, Some(partition), Some(epoch)) => {
                delay(view, |round| session.write_marker(round, *partition, commit, epoch));
                view.model.transactions.id(self.role.id).late_markers.insert(*partition);
                self.expects_refusal = true;
            }
            _ => {}
        }
    }
}

impl Script for TransactionWriter {
    fn ask(&mut self, view: &mut View<'_>, round: &mut Round) {
        self.is_done |= view.winding_down && self.abandons;
        if self.is_done || view.model.transactions.topics.is_empty() {
            round.rest_nanos = if self.is_done { 1000 * MILLISECOND } else { 2 * MILLISECOND };
            return;
        }
        match std::mem::replace(&mut self.outcome, StepOutcome::Unanswered) {
            StepOutcome::Unanswered => return self.take_step(view, round),
            StepOutcome::Retry => {
                let backoff = MILLISECOND + (view.now - self.step_began) / 8;
                round.rest_nanos = view.prng.below(backoff);
                return;
            }
            StepOutcome::Done => drop(self.plan.steps.pop_front()),
            StepOutcome::Failed => self.recover(view),
        }
        self.step_began = view.now;
        if self.plan.steps.is_empty() {
            self.plan_next(view);
        }
    }

    fn answered(&mut self, view: &mut View<'_>, frame: &ResponseFrame<'_>) -> Result<(), String> {
        // Round the age up: the coordinator counts whole milliseconds, so it may abort slightly
        // early.
        let age_millis = (view.now - self.transaction_began) / MILLISECOND + 1;
        self.expects_refusal |=
            age_millis >= self.timeout_millis || self.plan.partitions.contains(&(FLEETING, 0));
        // If the nodes' clocks differ, a new coordinator may overestimate the age and abort at any
        // time.
        self.expects_refusal |= view.model.transactions.clocks_differ;
        self.outcome = self.step_answered(view, frame)?.max(self.outcome);
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.is_done
    }
}
