//! The store's side of replication: answers wait here for the high watermark, and a follower appends its
//! leader's batches as they are.

use core::ops::RangeInclusive;
use std::collections::BTreeMap;

use super::append::AppendClass;
use super::{AppendError, Appended, Batch, Outcome, Reply, Store, StoreEvent};
use crate::partition::Waiter;
use crate::planted::{Bug, planted};
use crate::types::{Now, Offset};

/// Appends that are done here and missing on other replicas.
#[derive(Debug, Default)]
pub(super) struct Unreplicated {
    /// New and recovered partitions have other replicas.
    pub(super) has_peers: bool,
    /// By slot, base offset and arrival: a batch and its retries have the same offset.
    answers: BTreeMap<(u32, Offset, u64), (Reply, Appended)>,
    arrivals: u64,
}

impl Store {
    /// Partitions that are added from now on wait for [`Store::set_replicated`].
    pub fn expect_peers(&mut self) {
        self.unreplicated.has_peers = true;
    }

    /// Notes that all other in-sync replicas have the batches before an offset; `None` if there are no other
    /// replicas. It is ignored during a truncation, which gives offsets a new meaning.
    pub fn set_replicated(&mut self, slot: u32, replicated: Option<Offset>) {
        if self.is_truncating(slot) {
            return;
        }
        let partition = &mut self.partitions[slot as usize];
        let before = partition.high_watermark().offset;
        partition.set_replicated(replicated);
        if partition.high_watermark().offset > before && partition.is_recorded() {
            self.checkpointer.changed(slot);
        }
        self.show(slot);
    }

    /// Appends a batch with the offsets and the epoch that its leader gave it. No event follows: a follower
    /// goes by the durable end.
    pub fn append_as_follower(&mut self, slot: u32, batch: &Batch<'_>, now: Now) -> Outcome {
        self.append_as(&AppendClass::Follower, slot, batch, None, now)
    }

    /// Decides about an append that has all it needs from this replica.
    #[inline]
    pub(super) fn acknowledge(
        &mut self,
        slot: u32,
        reply: Option<Reply>,
        appended: Appended,
    ) -> Outcome {
        let replica = &self.partitions[slot as usize].replica;
        if !replica.awaits_peers(appended.base_offset) || planted(Bug::AcknowledgeUnreplicated) {
            return Outcome::Answered(Ok(appended));
        }
        self.await_peers(slot, reply, appended)
    }

    fn await_peers(&mut self, slot: u32, reply: Option<Reply>, appended: Appended) -> Outcome {
        let is_here = self.slot(self.partitions[slot as usize].id) == Some(slot);
        if !is_here || self.stopping || self.is_truncating(slot) {
            return Outcome::Answered(Err(AppendError::NotHere));
        }
        let Unreplicated { answers, arrivals, .. } = &mut self.unreplicated;
        *arrivals += 1;
        answers.extend(
            reply.map(|reply| ((slot, appended.base_offset, *arrivals), (reply, appended))),
        );
        Outcome::Pending
    }

    /// Tells a fetch when a partition shows as much as it waits for; at once if it does already.
    pub fn watch(&mut self, slot: u32, waiter: Waiter) {
        let partition = &mut self.partitions[slot as usize];
        if partition.replica.visible_bytes() >= waiter.bytes {
            self.events.push(StoreEvent::Readable(waiter));
        } else {
            partition.replica.waiting.add(waiter);
        }
    }

    /// The same for a fetch that waits until the last stable offset reaches an offset.
    pub fn watch_stable(&mut self, slot: u32, waiter: Waiter) {
        let partition = &mut self.partitions[slot as usize];
        if partition.last_stable().offset.get().cast_unsigned() >= waiter.bytes {
            self.events.push(StoreEvent::Readable(waiter));
        } else {
            partition.replica.waiting_stable.add(waiter);
        }
    }

    /// Answers the producers and wakes the fetches that the high watermark has reached.
    #[inline]
    pub(super) fn show(&mut self, slot: u32) {
        let partition = &mut self.partitions[slot as usize];
        if !self.unreplicated.answers.is_empty() {
            let below = (slot, Offset::ZERO, 0)..(slot, partition.high_watermark().offset, 0);
            let answers = self.unreplicated.answers.extract_if(below, |_, _| true);
            self.events.extend(answers.map(|(_, (reply, it))| StoreEvent::Appended(reply, Ok(it))));
        }
        if partition.replica.is_watched() {
            let last_stable = partition.last_stable().offset;
            partition.replica.wake(last_stable, &mut self.commits.woken);
            self.events.extend(self.commits.woken.drain(..).map(StoreEvent::Readable));
        }
    }

    /// Tells waiting producers to look for the leader. Their batches may or may not become final.
    pub(super) fn refuse_unreplicated(&mut self, slots: RangeInclusive<u32>, error: AppendError) {
        let all = (*slots.start(), Offset::ZERO, 0)..(*slots.end(), Offset::new(i64::MAX), 0);
        let answers = self.unreplicated.answers.extract_if(all, |_, _| true);
        self.events.extend(answers.map(|(_, (reply, _))| StoreEvent::Appended(reply, Err(error))));
    }
}
