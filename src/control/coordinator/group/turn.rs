//! The coordinator state that a group may use while it handles one input.

use core::time::Duration;
use std::sync::Arc;

use super::append::{Append, Appends, OffsetChange, Purpose};
use super::cluster::Cluster;
use super::timers::{Timer, Timers};
use super::{AppendFailure, CoordinatorRecord, Effect, ReplyId, Response, Settings, records};
use crate::prng::Prng;
use crate::types::Now;

pub(super) struct Turn<'a> {
    pub(super) now: Now,
    pub(super) settings: &'a Settings,
    pub(super) cluster: &'a Cluster,
    pub(super) prng: &'a mut Prng,
    pub(super) timers: &'a mut Timers,
    pub(super) appends: &'a mut Appends,
    pub(super) out: &'a mut Vec<Effect>,
}

impl Turn<'_> {
    pub(super) fn respond(&mut self, reply: ReplyId, response: Response) {
        self.out.push(Effect::Respond { reply, response });
    }

    /// Responds to the request, if any, that waits for a completed append.
    pub(super) fn answer(&mut self, purpose: &mut Purpose, result: Result<(), AppendFailure>) {
        if let Some((reply, response)) = purpose.answer(result) {
            self.respond(reply, response);
        }
    }

    pub(super) fn set_timer(&mut self, timer: Timer, wait: Duration) {
        self.timers.set(timer, self.now.instant.after(wait));
    }

    /// Cancels a member's timers.
    pub(super) fn forget_member(&mut self, group: &Arc<str>, id: &Arc<str>) {
        self.timers.cancel(&Timer::session(group, id));
        self.timers.cancel(&Timer::progress(group, id));
    }

    /// Requests one append with the records of the offset `changes`, followed by `others`.
    pub(super) fn append(
        &mut self,
        changes: Vec<OffsetChange>,
        others: Vec<CoordinatorRecord>,
        purpose: Purpose,
    ) {
        let of_offsets = changes.iter().map(|change| {
            let OffsetChange { group, topic, partition, value } = change;
            records::offset_record(group, topic, *partition, value.as_ref())
        });
        let records: Vec<CoordinatorRecord> = of_offsets.chain(others).collect();
        assert!(!records.is_empty(), "an append has records");
        let begun = self.now.instant;
        let id = self.appends.begin(Append { changes, purpose, begun });
        self.out.push(Effect::Append { id, records });
    }
}
