//! Sends a client's request to group or transaction coordinators. Each part of the request goes to
//! the shard that owns the coordinator's partition, and the response is written once all parts are
//! answered.

use core::fmt::Debug;
use std::collections::BTreeMap;

use super::context::{Context, Frame, Handled, NextWait, Pending, Step};
use super::coordinator_topics::CoordinatorKind;
use crate::acl::{AclOperation, AclResource};
use crate::coordinator::group::{GroupError, Request, Response};
use crate::coordinator::transaction::{TransactionRequest, TransactionResponse};
use crate::partitions::{Answer, CoordinatorRequest};
use crate::store::AppendAnswer;
use crate::types::TopicPartition;

/// Builds an API's response from coordinator answers of type `A`.
pub(crate) trait Respond<A = Response>: Debug + Send {
    /// Writes the response. `answers` are in the order in which the coordinator requests were sent.
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<A>);

    /// Handles the coordinators' answers. Writes the response and returns `None`, or returns the
    /// next thing that the request waits for.
    fn go_on(&self, ctx: &mut Context<'_>, answers: Vec<A>) -> NextWait {
        self.respond(ctx, answers);
        None
    }
}

/// The response builder of a call, by answer type.
#[derive(Debug)]
pub(crate) enum CallingApi {
    Groups(Box<dyn Respond>),
    Transactions(Box<dyn Respond<TransactionResponse>>),
    Markers(Box<dyn Respond<AppendAnswer>>),
}

/// A client request that waits for answers from coordinators.
#[derive(Debug)]
struct CoordinatorCall {
    request_bytes: usize,
    answers: Vec<Option<Answer>>,
    /// Number of coordinator answers still outstanding.
    waiting: usize,
    api: CallingApi,
}

/// Maximum number of coordinator requests that one client request may cause.
pub(crate) const QUESTIONS_MAX: usize = 100_000;

impl Context<'_> {
    /// Sends each request in `questions` to the coordinator of its partition. Returns the pending
    /// call, or `None` if the response is already written.
    pub(crate) fn call_coordinators(
        &mut self,
        questions: impl IntoIterator<Item = (Option<TopicPartition>, CoordinatorRequest)>,
        api: CallingApi,
    ) -> NextWait {
        self.continue_call(Vec::new(), questions, api)
    }

    /// Like [`Context::call_coordinators`], with `answers` before those to the `questions`.
    fn continue_call(
        &mut self,
        answers: Vec<Option<Answer>>,
        questions: impl IntoIterator<Item = (Option<TopicPartition>, CoordinatorRequest)>,
        api: CallingApi,
    ) -> NextWait {
        let mut call = CoordinatorCall { request_bytes: self.body_bytes, answers, waiting: 0, api };
        for (id, request) in questions {
            let Some(id) = id else {
                call.answers.push(Some(request.without_partition()));
                continue;
            };
            let item = call.answers.len();
            call.answers.push(None);
            call.waiting += 1;
            self.ask_host(id, request, item);
        }
        if call.waiting > 0 { Some(Box::new(call)) } else { call.respond(self) }
    }

    /// Sends `request` to the coordinator of `group`.
    pub(crate) fn ask_group(
        &mut self,
        group: &str,
        request: Request,
        api: impl Respond + 'static,
    ) -> NextWait {
        let question =
            (self.partition_of_group(group), CoordinatorRequest::Groups(Box::new(request)));
        self.call_coordinators([question], CallingApi::Groups(Box::new(api)))
    }

    /// Sends a member's request to the coordinator of `group`, if the client may read the group.
    pub(crate) fn ask_as_member(
        &mut self,
        frame: &Frame<'_>,
        group: &str,
        request: Request,
        api: impl Respond + 'static,
    ) -> Handled {
        if !self.may(frame.requester, AclOperation::Read, AclResource::Group, group) {
            let denied = request.refused(GroupError::GroupAuthorizationFailed);
            return api.go_on(self, vec![denied]).into();
        }
        self.ask_group(group, request, api).into()
    }

    /// Asks the coordinator of each request's transactional id.
    pub(crate) fn ask_transactions(
        &mut self,
        requests: impl IntoIterator<Item = TransactionRequest>,
        api: impl Respond<TransactionResponse> + 'static,
    ) -> NextWait {
        let topics = &self.view.topics;
        let questions = requests.into_iter().map(|request| {
            let key = request.transactional_id().unwrap_or_default();
            let id = CoordinatorKind::Transactions.partition_of(topics, key);
            (id, CoordinatorRequest::Transactions(Box::new(request)))
        });
        self.call_coordinators(questions, CallingApi::Transactions(Box::new(api)))
    }

    /// Serves a request with one part per group. Parts without the permission `operation` are
    /// refused, and the others are sent to their coordinators. `api` gets each answered part's
    /// index in the request, for [`in_order`].
    pub(crate) fn ask_about_groups<T, A: Respond + 'static>(
        &mut self,
        frame: &Frame<'_>,
        operation: AclOperation,
        (parts, group): (impl Iterator<Item = T>, impl Fn(&T) -> &str),
        request: impl Fn(Vec<T>) -> Request,
        api: impl FnOnce(Vec<usize>) -> A,
    ) -> Handled {
        let (mut places, mut denied) = (Vec::new(), Vec::new());
        let mut shares = BTreeMap::<Option<TopicPartition>, Vec<(usize, T)>>::new();
        for (place, part) in parts.enumerate() {
            let group = group(&part);
            if self.may(frame.requester, operation, AclResource::Group, group) {
                shares.entry(self.partition_of_group(group)).or_default().push((place, part));
            } else {
                places.push(place);
                denied.push(part);
            }
        }
        let questions = shares.into_iter().map(|(id, parts)| {
            let (of_share, parts): (Vec<usize>, Vec<T>) = parts.into_iter().unzip();
            places.extend(of_share);
            (id, CoordinatorRequest::Groups(Box::new(request(parts))))
        });
        let questions: Vec<_> = questions.collect();
        let denied = request(denied).refused(GroupError::GroupAuthorizationFailed);
        let answers = vec![Some(Answer::Group(Box::new(denied)))];
        self.continue_call(answers, questions, CallingApi::Groups(Box::new(api(places)))).into()
    }
}

/// Restores request order for the answers to parts that [`Context::ask_about_groups`] has split.
pub(crate) fn in_order<T>(places: &[usize], answers: impl Iterator<Item = T>) -> Vec<T> {
    let mut placed = Vec::with_capacity(places.len());
    placed.extend(places.iter().copied().zip(answers));
    placed.sort_unstable_by_key(|(place, _)| *place);
    placed.into_iter().map(|(_, answer)| answer).collect()
}

/// Returns the only element of `answers`, for a call that sent a single coordinator request.
pub(crate) fn only<A>(answers: Vec<A>) -> A {
    let mut answers = answers.into_iter();
    let only = answers.next().expect("a question was asked");
    assert!(answers.next().is_none(), "one question was asked");
    only
}

impl CoordinatorCall {
    /// Writes the response, unless there is more to wait for.
    fn respond(&mut self, ctx: &mut Context<'_>) -> NextWait {
        let (mut groups, mut transactions, mut markers) = (Vec::new(), Vec::new(), Vec::new());
        for answer in self.answers.drain(..) {
            match answer.expect("all have answered") {
                Answer::Group(response) => groups.push(*response),
                Answer::Transaction(response) => transactions.push(*response),
                Answer::Appended(answer) => markers.push(answer),
                other => unreachable!("a coordinator answered {other:?}"),
            }
        }
        match &self.api {
            CallingApi::Groups(api) => api.go_on(ctx, groups),
            CallingApi::Transactions(api) => api.go_on(ctx, transactions),
            CallingApi::Markers(api) => api.go_on(ctx, markers),
        }
    }
}

impl Pending for CoordinatorCall {
    fn answered(&mut self, ctx: &mut Context<'_>, item: u32, answer: Answer) -> Step {
        let place = &mut self.answers[item as usize];
        assert!(place.is_none(), "each question is answered once");
        *place = Some(answer);
        self.waiting -= 1;
        if self.waiting > 0 {
            return Step::Waiting;
        }
        self.respond(ctx).into()
    }

    /// Approximate memory use.
    fn memory_bytes(&self) -> Option<usize> {
        Some(self.request_bytes + size_of_val(&*self.answers))
    }
}
