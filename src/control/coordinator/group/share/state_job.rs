//! Runs a share group's calls to the share coordinators.
//!
//! A job has three steps: the catalog records its intent, the calls go out once that record is
//! durable, and the catalog records their results. A group has one job at a time, so that an
//! initialization and a deletion of the same partition cannot overtake each other.

use std::collections::VecDeque;
use std::sync::Arc;

use super::ShareStateOutcome;
use crate::coordinator::group::consumer::Partitions;
use crate::coordinator::group::draft::Draft;
use crate::coordinator::group::kind::Group;
use crate::coordinator::group::turn::Turn;
use crate::coordinator::group::{
    AppendFailure, Effect, GroupError, Groups, ReplyId, Request, Response,
};
use crate::coordinator::share::{ShareCall, ShareFailure, ShareKey, ShareRequest};
use crate::types::{CollectTree as _, Instant, Now, TopicPartition};

/// Identifies a call to a share coordinator, for [`Groups::share_state_answered`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StateCall {
    key: ShareKey,
    job: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum StateTask {
    /// Creates the state of partitions that members subscribe to. No request waits for it.
    Initialize,
    SetOffsets,
    DeleteTopics,
    DeleteGroup,
}

#[derive(Debug)]
pub(crate) struct StateJob {
    id: u64,
    pub(super) task: StateTask,
    begun: Instant,
    /// The administrator's request; `None` once it has timed out.
    pub(super) reply: Option<ReplyId>,
    /// The calls, until the record of the intent is durable.
    unsent: Vec<(TopicPartition, ShareCall)>,
    pub(super) unanswered: Partitions,
    pub(super) succeeded: Partitions,
    pub(super) outcome: ShareStateOutcome,
    /// Requests that wait for the end of the job.
    held: VecDeque<(Request, ReplyId)>,
}

impl StateJob {
    pub(super) fn new(
        turn: &mut Turn<'_>,
        task: StateTask,
        calls: Vec<(TopicPartition, ShareCall)>,
    ) -> Box<Self> {
        Box::new(Self {
            id: turn.prng.next_u64(),
            task,
            begun: turn.now.instant,
            reply: None,
            unanswered: calls.iter().map(|(partition, _)| *partition).collect_tree(),
            unsent: calls,
            succeeded: Partitions::new(),
            outcome: ShareStateOutcome::default(),
            held: VecDeque::new(),
        })
    }

    /// Rejects all waiting requests. The job itself goes on.
    pub(crate) fn refuse(
        &mut self,
        error: GroupError,
    ) -> impl Iterator<Item = (ReplyId, Response)> {
        let own = self.reply.take().map(|it| (it, Response::ChangeShareState(Err(error.into()))));
        let held = self.held.drain(..);
        own.into_iter().chain(held.map(move |(request, reply)| (reply, request.refused(error))))
    }

    /// Whether all calls are answered, or an initialization has taken so long that it is repeated.
    fn is_over(&self, turn: &Turn<'_>) -> bool {
        let retry = self.begun.after(turn.settings.share.initialize_retry_interval);
        self.unanswered.is_empty()
            || (self.task == StateTask::Initialize && turn.now.instant >= retry)
    }
}

impl Groups {
    /// Reports the answer to an [`Effect::AskShareState`].
    pub fn share_state_answered(
        &mut self,
        now: Now,
        call: &StateCall,
        result: Result<(), ShareFailure>,
        out: &mut Vec<Effect>,
    ) {
        let ShareKey { group: id, partition } = &call.key;
        let Some(group) = self.groups.get_mut(id) else { return };
        let Some(job) = group.state_job.as_mut().filter(|job| job.id == call.job) else { return };
        job.unanswered.remove(partition);
        match result {
            Ok(()) => _ = job.succeeded.insert(*partition),
            Err(failure) => _ = job.outcome.failures.insert(*partition, failure),
        }
        // If an append is in flight, its end finishes the job.
        if job.unanswered.is_empty() && group.changing.is_none() {
            self.serve_members(now, id, VecDeque::new(), out);
        }
    }
}

impl Group {
    /// Serves or queues a request that concerns the group's job. Returns any other request.
    pub(crate) fn offer_to_state_job(
        &mut self,
        turn: &mut Turn<'_>,
        draft: &mut Draft,
        request: Request,
        reply: ReplyId,
    ) -> Option<Request> {
        match (request, &mut self.state_job) {
            (Request::ChangeShareState { change, .. }, None) => {
                self.change_share_state(turn, draft, &change, reply);
            }
            (request @ Request::ChangeShareState { .. }, Some(job)) => {
                job.held.push_back((request, reply));
            }
            // The group stays empty while an administrator changes its state.
            (request @ Request::ShareHeartbeat(_), Some(job))
                if job.task != StateTask::Initialize =>
            {
                job.held.push_back((request, reply));
            }
            (request, _) => return Some(request),
        }
        None
    }

    /// Handles the end of the group's append. If it had a job's intent, sends the job's calls or
    /// drops the job.
    pub(crate) fn start_state_job(
        &mut self,
        turn: &mut Turn<'_>,
        result: Result<(), AppendFailure>,
    ) {
        let Some(job) = self.state_job.as_mut().filter(|job| !job.unsent.is_empty()) else {
            return;
        };
        if let Err(failure) = result {
            job.refuse(failure.of_group()).for_each(|(reply, it)| turn.respond(reply, it));
            self.state_job = None;
            return;
        }
        for (partition, call) in core::mem::take(&mut job.unsent) {
            let key = ShareKey { group: Arc::clone(&self.id), partition };
            let id = StateCall { key: key.clone(), job: job.id };
            turn.out.push(Effect::AskShareState(Box::new((id, ShareRequest { key, call }))));
        }
    }

    /// Records the results of a job that is over, and puts the requests that waited for it in front
    /// of `requests`.
    pub(crate) fn finish_state_job(
        &mut self,
        turn: &mut Turn<'_>,
        draft: &mut Draft,
        requests: &mut VecDeque<(Request, ReplyId)>,
    ) {
        if let Some(mut job) = self.state_job.take_if(|job| job.is_over(turn)) {
            job.held.drain(..).rev().for_each(|request| requests.push_front(request));
            self.record_results(turn, draft, *job);
        }
    }
}
