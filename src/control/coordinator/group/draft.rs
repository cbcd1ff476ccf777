//! Batches membership changes into appends.
//!
//! Changes are applied in memory immediately, and their records go into one append. Responses are
//! held until that append is durable. Requests that arrive meanwhile are queued, and their changes
//! form the next append. A group therefore has one such append in flight, and many simultaneous
//! members cost little more than one. If an append fails, its changes are undone.

use std::collections::VecDeque;
use std::sync::Arc;

use super::append::Purpose;
use super::kind::{Group, Kind};
use super::turn::Turn;
use super::{
    AppendFailure, CoordinatorRecord, GroupError, GroupState, ReplyId, Request, Response, consumer,
    streams,
};

/// Record bytes at which a draft is full. Further requests wait for the next draft.
const DRAFT_BYTES: usize = 256 << 10;

/// The inverse of a change.
#[derive(Clone, Debug)]
pub(super) enum Undo {
    Consumer(consumer::Change),
    Streams(streams::Change),
    /// Restores the group as it was before a protocol conversion.
    Kind(Box<Kind>),
}

/// Changes that are not yet appended, and the responses that depend on them.
#[derive(Debug, Default)]
pub(super) struct Draft {
    records: Vec<CoordinatorRecord>,
    bytes: usize,
    pub(super) undo: Vec<Undo>,
    pub(super) answers: Vec<(ReplyId, Response)>,
    /// Start a classic rebalance once the draft is durable.
    pub(super) rebalances: bool,
    /// The draft converts the group's protocol on behalf of the first held request.
    pub(super) converts: bool,
}

impl Draft {
    pub(super) fn add(&mut self, record: CoordinatorRecord, undo: Option<Undo>) {
        self.bytes += record.key.len() + record.value.as_ref().map_or(0, Vec::len);
        self.records.push(record);
        self.undo.extend(undo);
    }

    pub(super) fn record_count(&self) -> usize {
        self.records.len()
    }

    /// Whether further changes should go into the next append.
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= DRAFT_BYTES
    }
}

/// A draft whose append is in flight, and the requests that wait for it.
#[derive(Debug)]
pub(super) struct Changing {
    pub(super) undo: Vec<Undo>,
    answers: Vec<(ReplyId, Response)>,
    rebalances: bool,
    converts: bool,
    /// Requests that arrived during the append.
    held: VecDeque<(Request, ReplyId)>,
    /// The append has timed out, and all waiting requests have been rejected.
    is_late: bool,
}

impl Group {
    /// Runs `change`, and rolls back its effects on the group and the draft if it fails.
    pub(super) fn attempt<T, E>(
        &mut self,
        turn: &mut Turn<'_>,
        draft: &mut Draft,
        change: impl FnOnce(&mut Self, &mut Turn<'_>, &mut Draft) -> Result<T, E>,
    ) -> Result<T, E> {
        let (records, undo, bytes) = (draft.records.len(), draft.undo.len(), draft.bytes);
        let result = change(self, turn, draft);
        if result.is_err() {
            draft.records.truncate(records);
            draft.bytes = bytes;
            self.take_back(turn, draft.undo.split_off(undo));
        }
        result
    }

    /// Rolls back changes, newest first.
    fn take_back(&mut self, turn: &mut Turn<'_>, undo: Vec<Undo>) {
        if undo.is_empty() {
            return;
        }
        self.kind.stop_timers(turn);
        undo.into_iter().rev().for_each(|undo| self.kind.undo(undo));
        self.kind.start_timers(turn);
        // The conversion rejected the classic group's waiting requests and cancelled its rebalance
        // timer, so rebalance. A group that was rebalancing without members becomes empty.
        if let Kind::Classic(group) = &mut self.kind
            && group.state != GroupState::Empty
        {
            group.prepare_rebalance(turn);
        }
    }

    /// Appends a draft, or responds immediately if it has no records. Returns the `held` requests
    /// if they need not wait for an append.
    pub(super) fn submit(
        &mut self,
        turn: &mut Turn<'_>,
        draft: Draft,
        held: VecDeque<(Request, ReplyId)>,
    ) -> VecDeque<(Request, ReplyId)> {
        let Draft { records, undo, answers, rebalances, converts, .. } = draft;
        if records.is_empty() {
            answers.into_iter().for_each(|(reply, response)| turn.respond(reply, response));
            return held;
        }
        let changing = Changing { undo, answers, rebalances, converts, held, is_late: false };
        self.changing = Some(Box::new(changing));
        turn.append(Vec::new(), records, Purpose::Change { group: Arc::clone(&self.id) });
        VecDeque::new()
    }

    /// Handles the result of a draft's append. Returns the requests that were held during the
    /// append.
    pub(super) fn submitted(
        &mut self,
        turn: &mut Turn<'_>,
        result: Result<(), AppendFailure>,
    ) -> VecDeque<(Request, ReplyId)> {
        let mut changing = *self.changing.take().expect("an append ends once");
        // Fail the request: a retry would repeat the append, which a full log rejects at once.
        if let (Err(failure), true) = (result, changing.converts)
            && let Some((request, reply)) = changing.held.pop_front()
        {
            changing.answers.push((reply, request.refused(failure.of_group())));
        }
        // If several requests shared an oversized append, let them retry: one may be the cause.
        let is_shared = changing.answers.len() > 1;
        for (reply, response) in changing.answers {
            let response = match result {
                Ok(()) => response,
                Err(AppendFailure::TooLarge) if is_shared => {
                    response.instead(GroupError::CoordinatorNotAvailable)
                }
                Err(failure) => response.instead(failure.of_group()),
            };
            turn.respond(reply, response);
        }
        if result.is_err() {
            self.take_back(turn, changing.undo);
        } else if let Kind::Classic(group) = &mut self.kind
            && changing.rebalances
        {
            group.prepare_rebalance(turn);
        } else if changing.is_late {
            // Heartbeats were rejected meanwhile, so no session was renewed.
            self.kind.start_timers(turn);
        }
        changing.held
    }
}

impl Changing {
    /// Queues a request until the append completes, or rejects it if the append has timed out.
    pub(super) fn hold(&mut self, turn: &mut Turn<'_>, request: Request, reply: ReplyId) {
        match self.is_late {
            false => self.held.push_back((request, reply)),
            true => turn.respond(reply, request.refused(GroupError::CoordinatorNotAvailable)),
        }
    }

    /// Rejects all waiting requests. The changes still take effect if the append becomes durable
    /// later.
    pub(super) fn refuse(
        &mut self,
        error: GroupError,
    ) -> impl Iterator<Item = (ReplyId, Response)> {
        self.is_late = true;
        let answers = self.answers.drain(..);
        let answers = answers.map(move |(reply, response)| (reply, response.instead(error)));
        let held = self.held.drain(..);
        answers.chain(held.map(move |(request, reply)| (reply, request.refused(error))))
    }
}
