//! The store's side of replication: acknowledgements and fetches wait here for the high watermark.

use core::ops::RangeInclusive;
use std::collections::BTreeMap;

use super::{AppendError, Appended, Outcome, Reply, Store, StoreEvent};
use crate::partition::{ReplicaRole, Waiter};
use crate::planted::{Bug, planted};
use crate::types::Offset;

/// Appends that are complete locally and wait for other replicas.
#[derive(Debug, Default)]
pub(super) struct Unreplicated {
    /// Set if new and recovered partitions must wait for other replicas.
    pub(super) has_peers: bool,
    /// Pending acknowledgements, by partition index, base offset and arrival order. The arrival
    /// order separates a batch from its retries, which have the same offset.
    answers: BTreeMap<(u32, Offset, u64), (Reply, Appended)>,
    arrivals: u64,
}

impl Unreplicated {
    /// Takes a partition's pending acknowledgements, in order.
    pub(super) fn take(&mut self, slot: u32) -> Vec<(Reply, Appended)> {
        let all = (slot, Offset::ZERO, 0)..(slot + 1, Offset::ZERO, 0);
        self.answers.extract_if(all, |_, _| true).map(|(_, answer)| answer).collect()
    }

    pub(super) fn restore(&mut self, slot: u32, answers: Vec<(Reply, Appended)>) {
        answers.into_iter().for_each(|(reply, appended)| self.add(slot, reply, appended));
    }

    fn add(&mut self, slot: u32, reply: Reply, appended: Appended) {
        self.arrivals += 1;
        self.answers.insert((slot, appended.base_offset, self.arrivals), (reply, appended));
    }
}

impl Store {
    /// Makes partitions added from now on wait for [`Store::set_replicated`], even though the
    /// broker is standalone. Used to simulate followers on a single node.
    pub fn expect_peers(&mut self) {
        self.unreplicated.has_peers = true;
    }

    /// Notes that all other in-sync replicas have the batches before `replicated`; `None` if there
    /// are no other replicas. Ignored during a truncation, which reassigns offsets.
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

    /// Acknowledges an append that is complete locally, or makes it wait for the followers.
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
        let Some(reply) = reply else { return Outcome::Pending };
        let partition = &self.partitions[slot as usize];
        if self.slot(partition.id) != Some(slot) || self.stopping || !self.leads(slot) {
            return Outcome::Answered(Err(AppendError::NotHere));
        }
        if reply.is_leader_only() && partition.replica.role != ReplicaRole::Standalone {
            return Outcome::Answered(Ok(appended));
        }
        self.unreplicated.add(slot, reply, appended);
        Outcome::Pending
    }

    /// Wakes a fetch once the partition's count of bytes below the high watermark reaches the
    /// fetch's threshold, which may be at once.
    pub fn watch(&mut self, slot: u32, waiter: Waiter) {
        let partition = &mut self.partitions[slot as usize];
        if partition.replica.visible_bytes() >= waiter.bytes {
            self.events.push(StoreEvent::Readable(waiter));
        } else {
            partition.replica.waiting.add(waiter);
        }
    }

    /// Like [`Store::watch`], but the threshold is a last stable offset.
    pub fn watch_stable(&mut self, slot: u32, waiter: Waiter) {
        let partition = &mut self.partitions[slot as usize];
        if partition.last_stable().offset.get().cast_unsigned() >= waiter.bytes {
            self.events.push(StoreEvent::Readable(waiter));
        } else {
            partition.replica.waiting_stable.add(waiter);
        }
    }

    /// Acknowledges the appends and wakes the fetches that the high watermark has reached.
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
            partition.replica.wake(last_stable, &mut self.woken);
            self.events.extend(self.woken.drain(..).map(StoreEvent::Readable));
            let shown = partition.high_watermark().offset;
            if partition.replica.followed_high_watermark.take_if(|it| *it < shown).is_some() {
                self.wake_followers(slot);
            }
        }
    }

    /// Wakes every fetch that waits for a partition.
    pub(super) fn wake_all(&mut self, slot: u32) {
        self.partitions[slot as usize].replica.wake_all(&mut self.woken);
        self.events.extend(self.woken.drain(..).map(StoreEvent::Readable));
        self.wake_followers(slot);
    }

    /// Acknowledges appends without waiting for followers. Used only by the planted
    /// [`Bug::KeepWaitingProducers`].
    pub(super) fn acknowledge_unreplicated(&mut self, slot: u32) {
        let answers = self.unreplicated.take(slot).into_iter();
        self.events.extend(answers.map(|(reply, it)| StoreEvent::Appended(reply, Ok(it))));
    }

    /// Fails the appends that wait for followers with `error`. Their batches stay in the log, and
    /// may still be committed.
    pub(super) fn refuse_unreplicated(&mut self, slots: RangeInclusive<u32>, error: AppendError) {
        let all = (*slots.start(), Offset::ZERO, 0)..(*slots.end(), Offset::new(i64::MAX), 0);
        let answers = self.unreplicated.answers.extract_if(all, |_, _| true);
        self.events.extend(answers.map(|(_, (reply, _))| StoreEvent::Appended(reply, Err(error))));
    }
}
