//! The store's side of replication: acknowledgements and fetches wait here for the high watermark.

use core::ops::{Range, RangeInclusive};
use std::collections::BTreeMap;

use super::append::PendingAnswer;
use super::output::Outputs;
use super::table::{Claim, PartitionTable};
use super::{AppendError, Appended, Outcome, Reply, StoreEvent};
use crate::partition::{ReplicaRole, Waiter};
use crate::planted::{Bug, planted};
use crate::types::{Instant, Offset};

/// Appends that wait for the high watermark: after the local commit, or at once if a disk quorum
/// may commit them first.
#[derive(Debug, Default)]
pub(super) struct Watermarks {
    /// Pending acknowledgements, by partition index, base offset and arrival order. The arrival
    /// order separates a batch from its retries, which have the same offset.
    answers: BTreeMap<(u32, Offset, u64), PendingAnswer>,
    arrivals: u64,
    /// Scratch buffer for woken fetches. Empty between calls.
    woken: Vec<Waiter>,
}

impl Watermarks {
    /// Takes a partition's pending acknowledgements, in order.
    pub(super) fn take(&mut self, slot: u32) -> Vec<PendingAnswer> {
        let all = (slot, Offset::ZERO, 0)..(slot + 1, Offset::ZERO, 0);
        self.answers.extract_if(all, |_, _| true).map(|(_, answer)| answer).collect()
    }

    pub(super) fn restore(&mut self, slot: u32, answers: Vec<PendingAnswer>) {
        answers.into_iter().for_each(|(reply, appended)| self.add(slot, reply, appended));
    }

    fn add(&mut self, slot: u32, reply: Reply, appended: Appended) {
        self.arrivals += 1;
        self.answers.insert((slot, appended.base_offset, self.arrivals), (reply, appended));
    }

    pub(super) fn set_replicated(
        &mut self,
        slot: u32,
        replicated: Option<Offset>,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        if table[slot].has_claim(Claim::Truncation) {
            return;
        }
        let partition = &mut table[slot];
        let before = partition.high_watermark().offset;
        partition.set_replicated(replicated);
        if partition.high_watermark().offset > before && partition.is_recorded() {
            table.mark_changed(slot);
        }
        self.show(slot, table, out);
    }

    /// Acknowledges an append that is complete locally, or makes it wait for the followers.
    #[inline]
    pub(super) fn acknowledge(
        &mut self,
        slot: u32,
        reply: Option<Reply>,
        appended: Appended,
        is_stopping: bool,
        table: &PartitionTable,
    ) -> Outcome {
        let replica = &table[slot].replica;
        if !replica.awaits_peers(appended.base_offset) || planted(Bug::AcknowledgeUnreplicated) {
            return Outcome::Answered(Ok(appended));
        }
        self.await_peers(slot, reply, appended, is_stopping, table)
    }

    /// Notes that the batches in `offsets` have reached the local disk, for the answers that have
    /// waited here since their append.
    pub(super) fn stored(
        &mut self,
        slot: u32,
        offsets: Range<Offset>,
        now: Instant,
        checkpoint_until: Instant,
    ) {
        for (_, (_, it)) in self.answers.range_mut((slot, offsets.start, 0)..(slot, offsets.end, 0))
        {
            (it.at.1, it.checkpoint_until) = (now, checkpoint_until);
        }
    }

    fn await_peers(
        &mut self,
        slot: u32,
        reply: Option<Reply>,
        appended: Appended,
        is_stopping: bool,
        table: &PartitionTable,
    ) -> Outcome {
        let Some(reply) = reply else { return Outcome::Pending };
        let partition = &table[slot];
        let leads = partition.is_leader() && !partition.has_claim(Claim::Truncation);
        if !table.is_listed(slot) || is_stopping || !leads {
            return Outcome::Answered(Err(AppendError::NotHere));
        }
        if reply.is_leader_only() && partition.replica.role != ReplicaRole::Standalone {
            return Outcome::Answered(Ok(appended));
        }
        self.add(slot, reply, appended);
        Outcome::Pending
    }

    /// Acknowledges the appends and wakes the fetches that the high watermark has reached.
    #[inline]
    pub(super) fn show(&mut self, slot: u32, table: &mut PartitionTable, out: &mut Outputs) {
        let partition = &mut table[slot];
        if !self.answers.is_empty() {
            let below = (slot, Offset::ZERO, 0)..(slot, partition.high_watermark().offset, 0);
            let answers = self.answers.extract_if(below, |_, _| true);
            let follower = partition.replica.slowest_follower;
            out.events().extend(answers.map(|(_, (reply, it))| {
                StoreEvent::Appended(reply, Ok(Appended { follower, ..it }))
            }));
        }
        if partition.replica.is_watched() {
            let last_stable = partition.last_stable().offset;
            partition.replica.wake(last_stable, &mut self.woken);
            out.events().extend(self.woken.drain(..).map(StoreEvent::Readable));
            let shown = partition.high_watermark().offset;
            if partition.replica.followed_high_watermark.take_if(|it| *it < shown).is_some() {
                out.wake_followers(&mut table[slot]);
            }
        }
    }

    /// Wakes every fetch that waits for a partition.
    pub(super) fn wake_all(&mut self, slot: u32, table: &mut PartitionTable, out: &mut Outputs) {
        table[slot].replica.wake_all(&mut self.woken);
        out.events().extend(self.woken.drain(..).map(StoreEvent::Readable));
        out.wake_followers(&mut table[slot]);
    }

    /// Acknowledges appends without waiting for followers. Used only by the planted
    /// [`Bug::KeepWaitingProducers`].
    fn acknowledge_unreplicated(&mut self, slot: u32, out: &mut Outputs) {
        let answers = self.take(slot).into_iter();
        out.events().extend(answers.map(|(reply, it)| StoreEvent::Appended(reply, Ok(it))));
    }

    /// Fails the appends that wait for followers with `error`. Their batches stay in the log, and
    /// may still be committed.
    pub(super) fn refuse_unreplicated(
        &mut self,
        slots: RangeInclusive<u32>,
        error: AppendError,
        out: &mut Outputs,
    ) {
        let all = (*slots.start(), Offset::ZERO, 0)..(*slots.end(), Offset::new(i64::MAX), 0);
        let answers = self.answers.extract_if(all, |_, _| true);
        out.refuse(answers.map(|(_, answer)| answer), error);
    }

    /// Makes a replica a follower, and freezes its high watermark.
    pub(super) fn resign(&mut self, slot: u32, table: &mut PartitionTable, out: &mut Outputs) {
        let partition = &mut table[slot];
        partition.replica.role = ReplicaRole::Follower;
        partition.replica.has_refused_leader_only = false;
        // A truncation may give the offsets below it to other records.
        partition.tier.source_start = Offset::ZERO;
        partition.unsettled.end = partition.end().offset;
        let high_watermark = partition.high_watermark().offset;
        self.set_replicated(slot, Some(high_watermark), table, out);
        if planted(Bug::KeepWaitingProducers) {
            self.acknowledge_unreplicated(slot, out);
        }
    }
}
