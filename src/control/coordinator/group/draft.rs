//! Batches a group's membership changes into appends.
//!
//! Changes are applied in memory immediately, and their records are collected in a [`Draft`], which
//! becomes one append. Responses are held until that append is durable. Requests that arrive
//! meanwhile are queued, and their changes form the next append. A group therefore has at most one
//! such append in flight, and many members that join at once need few appends. If an append fails,
//! its changes are undone.

use std::collections::VecDeque;
use std::sync::Arc;

use super::append::Purpose;
use super::kind::{Group, Kind};
use super::turn::Turn;
use super::{
    AppendFailure, CoordinatorRecord, GroupError, GroupState, ReplyId, Request, Response, consumer,
    share, streams,
};

/// Size of the records at which a [`Draft`] is full. Further requests wait for the next append.
const DRAFT_BYTES: usize = 256 << 10;

/// A change to a group's membership state: a replayed record, or the inverse of an earlier change.
#[derive(Clone, Debug)]
pub(super) enum KindChange {
    Consumer(consumer::Change),
    Streams(streams::Change),
    Share(share::Change),
    /// Replaces the whole state.
    Kind(Box<Kind>),
}

/// A group's changes that are applied in memory but not yet appended to the log, and the responses
/// that wait for them.
#[derive(Debug, Default)]
pub(super) struct Draft {
    records: Vec<CoordinatorRecord>,
    bytes: usize,
    pub(super) undo: Vec<KindChange>,
    pub(super) answers: Vec<(ReplyId, Response)>,
    /// Set if a classic rebalance must start once these changes are durable.
    pub(super) rebalances: bool,
    /// Set if these changes convert the group to another protocol, so that the first queued request
    /// can be served afterwards.
    pub(super) converts: bool,
}

impl Draft {
    pub(super) fn add(&mut self, record: CoordinatorRecord, undo: Option<KindChange>) {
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

/// A group's changes whose append is in flight, and the requests that wait for that append.
#[derive(Debug)]
pub(super) struct Changing {
    pub(super) undo: Vec<KindChange>,
    answers: Vec<(ReplyId, Response)>,
    rebalances: bool,
    converts: bool,
    /// Requests that arrived during the append.
    held: VecDeque<(Request, ReplyId)>,
    /// The append has timed out, and all waiting requests have been rejected.
    is_late: bool,
}

impl Group {
    /// Runs `change`. If it fails, rolls back everything that it did to the group and to `draft`.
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
    fn take_back(&mut self, turn: &mut Turn<'_>, undo: Vec<KindChange>) {
        if undo.is_empty() {
            return;
        }
        self.kind.stop_timers(turn);
        undo.into_iter().rev().for_each(|undo| self.kind.apply(undo));
        self.kind.start_timers(turn);
        // Undoing a conversion restores a classic group whose waiting requests were rejected and
        // whose rebalance timer was cancelled, so start a new rebalance.
        if let Kind::Classic(group) = &mut self.kind
            && group.state != GroupState::Empty
        {
            group.prepare_rebalance(turn);
        }
    }

    /// Appends the changes in `draft`, or sends its responses immediately if it has no records. The
    /// `held` requests wait for the append; if there is no append, they are returned to the caller.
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
        self.members_changed = turn.now.timestamp;
        turn.append(Vec::new(), records, Purpose::Change { group: Arc::clone(&self.id) });
        VecDeque::new()
    }

    /// Handles the result of appending the group's changes: sends the waiting responses, and undoes
    /// the changes on failure. Returns the requests that were queued during the append.
    pub(super) fn submitted(
        &mut self,
        turn: &mut Turn<'_>,
        result: Result<(), AppendFailure>,
    ) -> VecDeque<(Request, ReplyId)> {
        let mut changing = *self.changing.take().expect("an append ends once");
        // Fail the request that caused the conversion, or it would retry forever while appends
        // fail.
        if let (Err(failure), true) = (result, changing.converts)
            && let Some((request, reply)) = changing.held.pop_front()
        {
            changing.answers.push((reply, request.refused(failure.of_group())));
        }
        // If a shared append was too large, return a retriable error: each request may fit by
        // itself.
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
            // Restart the sessions: heartbeats were rejected since the append timed out.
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
