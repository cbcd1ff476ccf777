//! Lets a log begin after the uploaded records: an empty follower's, or that of a leader that lacks
//! some of them.

use super::{Recipient, TieringHost};
use crate::tier::{BucketResult, EndLookup, EndStep, UploadedEnd};
use crate::trace::Event;
use crate::types::{Instant, LeaderEpoch, NodeId, TopicPartition};

/// A follower gives a lookup this many times `remote.fetch.max.wait.ms`.
const FETCH_WAITS: u32 = 10;

#[derive(Debug)]
pub(super) struct PendingRestart {
    lookup: EndLookup,
    serial: u64,
    until: Instant,
    /// The leader that the replica follows; `None` if it is the leader.
    followed: Option<(NodeId, LeaderEpoch)>,
}

impl TieringHost<'_> {
    pub(super) fn begin_skip(&mut self, id: TopicPartition) {
        if let Some(leader) = self.following.leader_of(id) {
            self.begin_restart(id, Some(leader));
        }
    }

    pub(super) fn begin_restart(
        &mut self,
        id: TopicPartition,
        followed: Option<(NodeId, LeaderEpoch)>,
    ) {
        if self.tiering.restarts.get(&id).is_some_and(|it| it.followed == followed) {
            return;
        }
        let (lookup, op) = EndLookup::begin(self.keys().partition(id));
        let wait = match followed {
            Some(_) => FETCH_WAITS * self.settings.fetch_wait_max,
            None => self.settings.lookup_wait_max,
        };
        let (serial, until) = (self.tiering.next_number(), self.now.instant.after(wait));
        self.take_restart(id);
        self.tiering.restarts.insert(id, PendingRestart { lookup, serial, until, followed });
        self.tiering.restarts_due.insert((until, id));
        self.ask_bucket(Recipient::Restart(id, serial), op);
    }

    fn take_restart(&mut self, id: TopicPartition) -> Option<PendingRestart> {
        let restart = self.tiering.restarts.remove(&id)?;
        self.tiering.restarts_due.remove(&(restart.until, id));
        Some(restart)
    }

    pub(super) fn restart_answered(
        &mut self,
        id: TopicPartition,
        serial: u64,
        result: BucketResult,
    ) {
        let restart = self.tiering.restarts.get_mut(&id).filter(|it| it.serial == serial);
        match restart.map(|it| it.lookup.completed(result, self.now)) {
            None => {}
            Some(EndStep::Ask(op)) => self.ask_bucket(Recipient::Restart(id, serial), op),
            Some(EndStep::Done(Ok(end))) => self.end_restart(id, end),
            Some(EndStep::Done(Err(problem))) => {
                self.report(
                    id,
                    &format!("cannot begin a log after the uploaded records: {problem}"),
                );
                self.fail_restart(id);
            }
        }
    }

    /// Ends a lookup that has failed or timed out.
    pub(super) fn fail_restart(&mut self, id: TopicPartition) {
        if let Some(slot) = self.parts.store.slot(id) {
            self.parts.store.partition_mut(slot).tier.asked_start = None;
        }
        self.end_restart(id, None);
    }

    /// Restarts the log at `end` if that is still right, and lets the replica go on.
    fn end_restart(&mut self, id: TopicPartition, end: Option<UploadedEnd>) {
        let Some(PendingRestart { followed, .. }) = self.take_restart(id) else { return };
        let store = &self.parts.store;
        let Some(slot) = store.slot(id).filter(|slot| !store.is_truncating(*slot)) else { return };
        let Some((_, epoch)) = followed else {
            let is_held = self.tiering.leaders.get(&id).is_some_and(|it| it.held_until.is_some());
            if let Some(end) = end.filter(|_| is_held && self.hosted_slot(id).is_some()) {
                self.restart_log(id, slot, end);
                self.hurry_leader(id);
            }
            return;
        };
        if self.following.leader_of(id) != followed {
            return;
        }
        let partition = self.parts.store.partition_mut(slot);
        partition.tier.has_looked = true;
        if end.as_ref().is_some_and(|it| it.leader_epoch != epoch && it.producers.is_some()) {
            partition.tier.asked_start = None;
        }
        let (start, own_end) = (partition.log.start_offset(), partition.end().offset);
        // Only a manifest that the leader has claimed is known to agree with its log.
        let gains = |end: &UploadedEnd| {
            (end.offset > own_end || (end.offset == own_end && start == own_end))
                && end.leader_epoch == epoch
                && end.producers.is_some()
                && partition.settings.tiering.is_on()
        };
        let now = self.now;
        match end.filter(gains) {
            Some(end) => self.restart_log(id, slot, end),
            None => _ = self.roles().truncated(now, id),
        }
    }

    fn restart_log(&mut self, id: TopicPartition, slot: u32, end: UploadedEnd) {
        self.roles().give_up(id);
        let (directory, offset) = (self.parts.store.partition(slot).log.directory(), end.offset);
        self.effects.log(Event::Cluster(format!(
            "{directory}: the log begins at {offset}, after the records in tiered storage"
        )));
        let producers = end.producers.unwrap_or_default();
        self.parts.store.begin_after_uploaded(slot, offset, producers, self.now);
    }
}
