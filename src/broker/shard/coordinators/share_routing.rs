//! Takes the calls of `Outbound::ask_share_state` to their share coordinators, on this broker or
//! another, and creates `__share_group_state` for the first call.

use core::ops::Range;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use super::host::Step;
use super::remote::{RemoteItem, ShareItem, UNCONFIRMED};
use super::share_queue::{CallOutcome, ShareAttempt, ShareQueue};
use super::{CoordinatorHost, Wait};
use crate::controller;
use crate::coordinator::share::{ShareCall, ShareFailure, ShareKey, ShareRequest, ShareResponse};
use crate::partitions::{Answer, CoordinatorRequest};
use crate::protocol::ErrorCode;
use crate::request::CoordinatorKind;
use crate::store::Reply;
use crate::types::{Instant, Now};

const KIND: CoordinatorKind = CoordinatorKind::ShareStates;
/// Limit on the unanswered calls of a shard. Further calls fail at once.
const CALLS_MAX: usize = 200_000;
/// Summaries fail from this number of calls on, so that describing groups cannot crowd out
/// acknowledgements.
const SUMMARIES_UNTIL: usize = CALLS_MAX / 2;
/// The pause after an attempt to create the topic.
const CREATION_PAUSE: Duration = Duration::from_secs(1);

const TOO_MANY_CALLS: ShareFailure = ShareFailure::constant(
    ErrorCode::CoordinatorNotAvailable,
    "Too many requests wait for share coordinators.",
);

/// The unanswered calls of a shard.
#[derive(Debug, Default)]
pub(super) struct ShareRouting {
    /// No queue is empty.
    queues: BTreeMap<ShareKey, ShareQueue>,
    calls: usize,
    /// The queues that pause after a failure.
    paused: BTreeSet<(Instant, ShareKey)>,
    /// The earliest time for the next attempt to create the topic.
    create_at: Instant,
    /// Why the last attempt to create the topic has failed.
    creation_problem: Option<String>,
}

impl ShareRouting {
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.paused.first().map(|(at, _)| *at)
    }

    /// Removes the next queue whose pause has ended from the paused ones.
    fn take_due(&mut self, now: Instant) -> Option<ShareKey> {
        self.deadline().filter(|at| *at <= now)?;
        self.paused.pop_first().map(|(_, key)| key)
    }
}

impl CoordinatorHost<'_> {
    /// Takes the calls that were queued with `Outbound::ask_share_state`.
    pub(in crate::shard) fn route_share_calls(&mut self, now: Now) {
        let mut steps = Vec::new();
        let routing = &mut self.coordinators.share_routing;
        for (ShareRequest { key, call }, reply) in self.service.outbound().share_questions.drain(..)
        {
            let calls_max = if call == ShareCall::Summary { SUMMARIES_UNTIL } else { CALLS_MAX };
            if routing.calls >= calls_max {
                steps.push(answer_step((reply, Err(TOO_MANY_CALLS))));
                continue;
            }
            routing.calls += 1;
            let queue = routing.queues.entry(key.clone()).or_default();
            // An earlier step or the answer to an attempt sends the calls that wait already.
            if !queue.has_unsent() {
                steps.push(Step::SendShareCalls(key));
            }
            queue.push(now.instant, call, reply);
        }
        self.push_all(steps);
    }

    /// Repeats the calls whose pause has ended.
    pub(super) fn resume_share_calls(&mut self, now: Now) {
        let mut steps = Vec::new();
        let routing = &mut self.coordinators.share_routing;
        while let Some(key) = routing.take_due(now.instant) {
            routing.queues.get_mut(&key).expect("a paused queue stays").resume();
            steps.push(Step::SendShareCalls(key));
        }
        self.coordinators.schedule_retries();
        self.push_all(steps);
    }

    /// Sends the calls of a share partition, as far as their order allows.
    pub(super) fn send_share_calls(&mut self, now: Now, key: &ShareKey) {
        if !self.coordinators.share_routing.queues.get(key).is_some_and(ShareQueue::has_unsent) {
            return;
        }
        let id = KIND.partition_of(&self.view.topics, &key.to_string());
        let remote = id.and_then(|id| self.remote_leader(id));
        while let Some(queue) = self.coordinators.share_routing.queues.get_mut(key)
            && let Some(attempt) = queue.next_attempt(id.is_some() && remote.is_none())
        {
            let ShareAttempt { numbers, call, until } = attempt;
            let Some(id) = id else {
                let failure = self.create_share_topic(now);
                return self.share_call_answered(now, key, numbers, Err(failure));
            };
            let reply = self.reply_to_host(Wait::ShareCall(key.clone(), numbers));
            let request = ShareRequest { key: key.clone(), call };
            if let Some(broker) = remote {
                let item = ShareItem { request, until, wait: reply.key };
                self.coordinators.remote.push(broker, RemoteItem::Share(item));
            } else {
                let request = CoordinatorRequest::ShareStates(Box::new(request));
                self.service.outbound().ask_host(id, request, reply);
            }
        }
    }

    /// Handles a coordinator's response, or the failure to reach the coordinator.
    pub(super) fn share_call_answered(
        &mut self,
        now: Now,
        key: &ShareKey,
        numbers: Range<u64>,
        response: ShareResponse,
    ) {
        let outcome = match response {
            Err(failure) if self.is_transient(key, &failure) => CallOutcome::Transient(failure),
            response => CallOutcome::Final(response),
        };
        let routing = &mut self.coordinators.share_routing;
        let queue = routing.queues.get_mut(key).expect("a queue outlasts its attempts");
        let mut answers = Vec::new();
        let pause = queue.answered(now.instant, numbers, outcome, &mut answers);
        routing.calls -= answers.len();
        if let Some(pause) = pause {
            routing.paused.insert((now.instant.after(pause), key.clone()));
            self.coordinators.schedule_retries();
        } else if queue.is_empty() {
            routing.queues.remove(key);
        } else if queue.has_unsent() {
            self.coordinators.steps.push(Step::SendShareCalls(key.clone()));
        }
        self.metrics.share_state_failures +=
            answers.iter().filter(|it| it.1.is_err()).count() as u64;
        self.coordinators.steps.extend(answers.into_iter().rev().map(answer_step));
    }

    fn is_transient(&self, key: &ShareKey, failure: &ShareFailure) -> bool {
        match failure.code {
            _ if self.view.stopping || *failure == UNCONFIRMED => false,
            ErrorCode::NotCoordinator
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable => true,
            // The coordinator has not learned of a new topic yet.
            ErrorCode::UnknownTopicOrPartition => {
                self.view.image.partition(key.partition).is_some()
            }
            _ => false,
        }
    }

    /// Asks the controller for the topic, unless that was done recently. Returns the failure for
    /// the call that needs the topic.
    fn create_share_topic(&mut self, now: Now) -> ShareFailure {
        if self.coordinators.share_routing.create_at <= now.instant && !self.view.stopping {
            self.coordinators.share_routing.create_at = Instant::new(u64::MAX);
            let reply = self.reply_to_host(Wait::ShareTopic);
            let command = KIND.creation(&self.view.settings, &self.view.image);
            self.service.outbound().commands.push((reply, command));
        }
        let message = match &self.coordinators.share_routing.creation_problem {
            Some(problem) => format!("{} cannot be created: {problem}", KIND.topic_name()),
            None => format!("{} is being created.", KIND.topic_name()),
        };
        ShareFailure::new(ErrorCode::CoordinatorNotAvailable, message)
    }

    /// Handles the controller's answer. The calls find the topic at their next attempt.
    pub(super) fn share_topic_created(&mut self, now: Now, answer: controller::Answer) {
        let routing = &mut self.coordinators.share_routing;
        routing.create_at = now.instant.after(CREATION_PAUSE);
        routing.creation_problem = KIND.created(answer, &mut self.service.outbound().events).err();
    }
}

fn answer_step((reply, response): (Reply, ShareResponse)) -> Step {
    Step::Deliver(reply, Answer::ShareState(Box::new(response)))
}
