//! The share coordinator's uncommitted records, and the responses that wait for them.

use std::collections::{BTreeMap, VecDeque};

use super::ShareEffect;
use super::entry::ShareEntry;
use super::request::{ShareFailure, ShareKey, ShareResponse};
use crate::coordinator::{AppendId, CoordinatorRecord, ReplyId};
use crate::types::Instant;

/// An append takes no further records once it has this size.
const APPEND_BYTES: usize = 512 << 10;
/// Limit on the memory of uncommitted changes and of the responses that wait for them.
const PENDING_BYTES_MAX: usize = 16 << 20;

/// The changes of one append to one share partition.
#[derive(Debug)]
pub(super) struct KeyChange {
    /// The entry before the append, for a rollback.
    pub(super) before: Option<ShareEntry>,
    /// The last record of the append that makes all earlier records redundant.
    pub(super) restart: Option<Restart>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Restart {
    Snapshot,
    Tombstone,
}

#[derive(Debug)]
pub(super) struct ShareAppend {
    id: AppendId,
    /// Empty once the append is sent.
    records: Vec<CoordinatorRecord>,
    pub(super) changes: BTreeMap<ShareKey, KeyChange>,
    /// The size of the records and of the entries in `changes`.
    bytes: usize,
}

#[derive(Debug)]
struct HeldResponse {
    /// The newest append at the time of the request.
    append: AppendId,
    until: Instant,
    reply: ReplyId,
    response: ShareResponse,
}

impl HeldResponse {
    fn memory_bytes(&self) -> usize {
        let state = self.response.as_ref().ok().and_then(Option::as_ref);
        size_of::<Self>() + state.map_or(0, |it| size_of_val(&*it.batches))
    }
}

/// Appends and responses are both in order: a response leaves after all earlier changes are
/// committed.
#[derive(Debug, Default)]
pub(super) struct ShareAppends {
    appends: VecDeque<ShareAppend>,
    /// The first `sent` of `appends` are in flight.
    sent: usize,
    next: u64,
    held: VecDeque<HeldResponse>,
    pending_bytes: usize,
}

impl ShareAppends {
    pub(super) fn is_empty(&self) -> bool {
        self.appends.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.pending_bytes > PENDING_BYTES_MAX
    }

    /// Whether records that no request waits for may be added.
    pub(super) fn has_room_to_spare(&self) -> bool {
        self.pending_bytes < APPEND_BYTES
    }

    /// Adds a record to the next append. `before` is the entry that the record replaces.
    pub(super) fn push(
        &mut self,
        key: &ShareKey,
        record: CoordinatorRecord,
        restart: Option<Restart>,
        before: Option<ShareEntry>,
    ) {
        let has_unsent = self.sent < self.appends.len();
        if !has_unsent || self.appends.back().is_some_and(|it| it.bytes >= APPEND_BYTES) {
            let (id, records, changes) = (AppendId(self.next), Vec::new(), BTreeMap::new());
            self.next += 1;
            self.appends.push_back(ShareAppend { id, records, changes, bytes: 0 });
        }
        let append = self.appends.back_mut().expect("there is an unsent append");
        let mut bytes = record.key.len() + record.value.as_ref().map_or(0, Vec::len);
        append.records.push(record);
        if let Some(change) = append.changes.get_mut(key) {
            change.restart = restart.or(change.restart);
        } else {
            bytes += before.as_ref().map_or(size_of::<KeyChange>(), |it| it.memory_bytes(key));
            append.changes.insert(key.clone(), KeyChange { before, restart });
        }
        append.bytes += bytes;
        self.pending_bytes += bytes;
    }

    /// Holds a response until all changes so far are committed, or until the time `until`.
    pub(super) fn hold(&mut self, reply: ReplyId, response: ShareResponse, until: Instant) {
        let append = self.appends.back().expect("only uncommitted changes hold a response").id;
        let held = HeldResponse { append, until, reply, response };
        self.pending_bytes += held.memory_bytes();
        self.held.push_back(held);
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        if self.sent < self.appends.len() {
            return Some(Instant::new(0));
        }
        self.held.front().map(|it| it.until)
    }

    /// Sends one append only: if it fails at once, no later append depends on it yet.
    pub(super) fn send_next(&mut self, out: &mut Vec<ShareEffect>) {
        if let Some(append) = self.appends.get_mut(self.sent) {
            self.sent += 1;
            let records = core::mem::take(&mut append.records);
            out.push(ShareEffect::Append { id: append.id, records });
        }
    }

    /// Removes a committed append and releases its responses. Returns `None` if the append was
    /// rolled back with an earlier one.
    pub(super) fn commit(
        &mut self,
        id: AppendId,
        out: &mut Vec<ShareEffect>,
    ) -> Option<ShareAppend> {
        let place = self.appends.iter().position(|it| it.id == id)?;
        assert_eq!(place, 0, "the log is committed in its order");
        let append = self.appends.pop_front()?;
        self.sent -= 1;
        self.pending_bytes -= append.bytes;
        while let Some(held) = self.held.pop_front_if(|it| it.append <= id) {
            self.release(held, None, out);
        }
        Some(append)
    }

    /// Removes a failed append and all later ones, which build on it, and fails their responses.
    /// Returns the appends, oldest first.
    pub(super) fn fail(
        &mut self,
        id: AppendId,
        failure: &ShareFailure,
        out: &mut Vec<ShareEffect>,
    ) -> VecDeque<ShareAppend> {
        let Some(place) = self.appends.iter().position(|it| it.id == id) else {
            return VecDeque::new();
        };
        let failed = self.appends.split_off(place);
        self.sent = place;
        self.pending_bytes -= failed.iter().map(|it| it.bytes).sum::<usize>();
        let kept = self.held.partition_point(|it| it.append < id);
        for held in self.held.split_off(kept) {
            self.release(held, Some(failure), out);
        }
        failed
    }

    /// Fails the responses whose time ends at or before `now`. Their appends stay in flight.
    pub(super) fn give_up(
        &mut self,
        now: Instant,
        failure: &ShareFailure,
        out: &mut Vec<ShareEffect>,
    ) {
        while let Some(held) = self.held.pop_front_if(|it| it.until <= now) {
            self.release(held, Some(failure), out);
        }
    }

    fn release(
        &mut self,
        held: HeldResponse,
        failure: Option<&ShareFailure>,
        out: &mut Vec<ShareEffect>,
    ) {
        self.pending_bytes -= held.memory_bytes();
        let response = failure.map_or(held.response, |it| Err(it.clone()));
        out.push(ShareEffect::Respond { reply: held.reply, response });
    }
}
