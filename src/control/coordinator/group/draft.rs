//! Changes of a group's members on their way into the log.
//!
//! They are made in memory at once, and their records go into one append. Until that is durable,
//! answers wait, and whoever asks the group something waits behind them; what has to be changed then
//! is one append again. So a group has one append under way, and members that come at the same time
//! cost little more than one. If the log does not take an append, its changes are undone.

use std::collections::VecDeque;
use std::sync::Arc;

use super::append::Purpose;
use super::kind::{Group, Kind};
use super::turn::Turn;
use super::{
    AppendFailure, CoordinatorRecord, GroupError, ReplyId, Request, Response, consumer, streams,
};

/// Bytes of records after which a draft is appended and others wait for the next.
const DRAFT_BYTES: usize = 256 << 10;

/// What takes back a change.
#[derive(Clone, Debug)]
pub(super) enum Undo {
    Consumer(consumer::Change),
    Streams(streams::Change),
    /// The group was of another kind.
    Kind(Box<Kind>),
}

/// What members have changed, and are to be told.
#[derive(Debug, Default)]
pub(super) struct Draft {
    records: Vec<CoordinatorRecord>,
    bytes: usize,
    pub(super) undo: Vec<Undo>,
    pub(super) answers: Vec<(ReplyId, Response)>,
    /// The members have to gather for the classic protocol when this is durable.
    pub(super) rebalances: bool,
    /// It converts the group for the first request that waits behind it.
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

    /// Whether no more should come into the same append.
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= DRAFT_BYTES
    }
}

/// An append under way, and who waits for it.
#[derive(Debug)]
pub(super) struct Changing {
    pub(super) undo: Vec<Undo>,
    answers: Vec<(ReplyId, Response)>,
    rebalances: bool,
    converts: bool,
    /// Requests that came meanwhile.
    held: VecDeque<(Request, ReplyId)>,
    /// It takes too long: nobody waits for it any more.
    is_late: bool,
}

impl Group {
    /// Does something that may change the members. If it fails, nothing has changed.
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

    /// Takes changes back.
    fn take_back(&mut self, turn: &mut Turn<'_>, undo: Vec<Undo>) {
        if undo.is_empty() {
            return;
        }
        self.kind.stop_timers(turn);
        undo.into_iter().rev().for_each(|undo| self.kind.undo(undo));
        self.kind.start_timers(turn);
        // A classic group had sent everybody who waited away.
        if let Kind::Classic(group) = &mut self.kind
            && !group.members.is_empty()
        {
            group.prepare_rebalance(turn);
        }
    }

    /// Appends a draft, or answers at once if nothing has changed; answers the requests that can go
    /// on at once.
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

    /// A draft is durable, or never will be; answers who waited behind it.
    pub(super) fn submitted(
        &mut self,
        turn: &mut Turn<'_>,
        result: Result<(), AppendFailure>,
    ) -> VecDeque<(Request, ReplyId)> {
        let mut changing = *self.changing.take().expect("an append ends once");
        // Served again, the request would cause the same append, and a full log refuses that at once.
        if let (Err(failure), true) = (result, changing.converts)
            && let Some((request, reply)) = changing.held.pop_front()
        {
            changing.answers.push((reply, request.refused(failure.of_group())));
        }
        // One of several requests may be too large, and the others are not to blame.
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
            // Heartbeats were refused meanwhile, so that no session was renewed.
            self.kind.start_timers(turn);
        }
        changing.held
    }
}

impl Changing {
    /// Lets a request wait until the log has taken what is before it, unless that takes too long.
    pub(super) fn hold(&mut self, turn: &mut Turn<'_>, request: Request, reply: ReplyId) {
        match self.is_late {
            false => self.held.push_back((request, reply)),
            true => turn.respond(reply, request.refused(GroupError::CoordinatorNotAvailable)),
        }
    }

    /// Refuses everybody who waits. What becomes durable nevertheless is true from then on.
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
