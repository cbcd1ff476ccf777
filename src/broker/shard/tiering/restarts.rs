//! Lets a log begin after the uploaded records: an empty follower's, or that of a leader that lacks
//! some of them.

use core::time::Duration;

use super::{Recipient, TieringHost};
use crate::metadata::{RefillReport, refill_name};
use crate::tier::{BucketResult, EndLookup, EndStep, TierConflict, UploadedEnd};
use crate::trace::Event;
use crate::types::{Instant, LeaderEpoch, NodeId, TopicPartition};

/// A follower that can copy the leader's local log instead waits this many times
/// `remote.fetch.max.wait.ms`.
const FETCH_WAITS: u32 = 10;
/// A request to the controller may be dropped, and groups wait for it.
const REPORT_PAUSE: Duration = Duration::from_millis(100);

/// The lookup has failed or timed out.
#[derive(Debug)]
pub(super) struct Unanswered;

type LookupResult = Result<Option<UploadedEnd>, Unanswered>;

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
        let (keys, activation) = (self.keys().partition(id), self.view.image.activation(id.topic));
        let (lookup, op) = EndLookup::begin(keys, self.tiering.ownership.incarnation(), activation);
        let wait = match followed {
            Some(_) => FETCH_WAITS * self.settings.fetch_wait_max,
            None => self.settings.lookup_wait_max,
        };
        let (serial, until) = (self.tiering.next_number(), self.now.instant.after(wait));
        self.take_restart(id);
        self.tiering.restarts.insert(id, PendingRestart { lookup, serial, until, followed });
        // The leaders of a read-only copy have all its own records on their disks.
        if followed.is_some() && self.is_read_only() {
            return self.end_restart(id, Ok(None));
        }
        // A lookup that was given up and repeated would only lengthen the bucket's queue.
        if followed.is_none() || !self.has_gap(id) {
            self.tiering.restarts_due.insert((until, id));
        }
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
            Some(EndStep::Done(Ok(end))) => self.end_restart(id, Ok(end)),
            Some(EndStep::Done(Err(problem))) => {
                self.report(
                    id,
                    &format!("cannot begin a log after the uploaded records: {problem}"),
                );
                self.end_restart(id, Err(Unanswered));
            }
        }
    }

    fn has_gap(&self, id: TopicPartition) -> bool {
        let store = self.service.store();
        store.slot(id).is_some_and(|slot| store.partition(slot).tier.gap_end.is_some())
    }

    /// Pauses a follower with a gap, if the bucket may have producers that the lookup did not yield.
    fn defers(&mut self, id: TopicPartition, epoch: LeaderEpoch, found: &LookupResult) -> bool {
        let claimed_in = match found {
            _ if !self.has_gap(id) => return false,
            Err(Unanswered) => None,
            Ok(Some(end)) if end.producers.is_some() && end.leader_epoch != epoch => {
                Some(end.leader_epoch)
            }
            Ok(_) => return false,
        };
        let pause_max = self.view.settings.replication.fetch_backoff;
        if !self.following.back_off(self.now.instant, id, pause_max) {
            return true;
        }
        // If no metadata explains a later epoch, the leader is fenced and will never claim.
        if claimed_in > Some(epoch) {
            return false;
        }
        self.report(
            id,
            "a replica waits for the producer state: check that this broker can read the bucket, \
             and that the leader can write to it",
        );
        true
    }

    /// Restarts the log at the uploaded end if that is still right, and lets the replica go on.
    pub(super) fn end_restart(&mut self, id: TopicPartition, mut found: LookupResult) {
        let Some(PendingRestart { followed, .. }) = self.take_restart(id) else { return };
        let store = self.service.store();
        let Some(slot) = store.slot(id).filter(|slot| !store.is_truncating(*slot)) else { return };
        let Some((_, epoch)) = followed else {
            let is_held = self.tiering.leaders.get(&id).is_some_and(|it| it.held_until.is_some());
            if let Ok(Some(mut end)) = found
                && is_held
                && self.hosted_slot(id).is_some()
            {
                self.tiering.leaders.get_mut(&id).expect("it is held").lost_markers =
                    core::mem::take(&mut end.markers);
                self.restart_log(id, slot, end);
                self.hurry_leader(id);
            }
            return;
        };
        if self.following.leader_of(id) != followed {
            return;
        }
        // Another cluster's leader can have the same epoch, and other records.
        if matches!(found, Ok(Some(_))) {
            match self.tiering.ownership.is_prefix_foreign() {
                Some(true) => found = Ok(None),
                Some(false) => {}
                // Without a gap, the leader's local log is the way around a bucket that refuses.
                None if self.tiering.ownership.obstacle.is_some() && !self.has_gap(id) => {
                    found = Ok(None);
                }
                None => {
                    let pause_max = self.view.settings.replication.fetch_backoff;
                    self.following.back_off(self.now.instant, id, pause_max);
                    return;
                }
            }
        }
        if self.defers(id, epoch, &found) {
            return;
        }
        let partition = self.service.partition_mut(slot);
        partition.tier.has_looked = true;
        let (start, own_end) = (partition.log.start_offset(), partition.end().offset);
        let needs_producers = start == own_end || partition.tier.gap_end == Some(own_end);
        // Only a manifest that the leader has claimed is known to agree with its log.
        let gains = |end: &UploadedEnd| {
            (end.offset > own_end || (end.offset == own_end && needs_producers))
                && end.leader_epoch == epoch
                && end.producers.is_some()
                && partition.settings.tiering.is_on()
        };
        let now = self.now;
        match found.ok().flatten().filter(gains) {
            Some(end) => self.restart_log(id, slot, end),
            None => _ = self.roles().truncated(now, id),
        }
    }

    /// Tells the controller where a log continues that has lost local records, once that is final.
    /// Returns when to look again. See [`BUCKET_REFILL`](crate::metadata::BUCKET_REFILL).
    pub(super) fn report_refill(&mut self, id: TopicPartition, slot: u32) -> Option<Instant> {
        let hosted = self.tiering.leaders.get_mut(&id).filter(|it| it.held_until.is_none())?;
        let (epoch, partition) = (self.view.image.refill_epoch(id)?, self.service.partition(slot));
        let (machine, end) = (&hosted.machine, partition.end().offset);
        let first_new = partition.epochs.entries().iter().find(|entry| entry.0 >= epoch);
        let offset = first_new.map_or(end, |entry| entry.1);
        // Until its first append, a log that lacks uploaded records may still begin after them.
        let has_them = (machine.has_compared() || machine.matches_manifest())
            && !matches!(machine.conflict(), Some(TierConflict::Behind { .. }));
        (has_them || offset < end || !partition.settings.tiering.is_on()).then_some(())?;
        if hosted.report_due > self.now.instant {
            return Some(hosted.report_due);
        }
        let due = self.now.instant.after(REPORT_PAUSE);
        hosted.report_due = due;
        self.swap(refill_name(id), RefillReport { offset, at: self.now.timestamp }.to_string());
        Some(due)
    }

    fn restart_log(&mut self, id: TopicPartition, slot: u32, end: UploadedEnd) {
        self.roles().give_up(id);
        let (directory, offset) = (self.service.partition(slot).log.directory(), end.offset);
        self.effects.log(Event::Cluster(format!(
            "{directory}: the log begins at {offset}, after the records in tiered storage"
        )));
        let mut producers = end.producers.unwrap_or_default();
        // A disk from a backup hands out the uploaded producers' ids again. A new producer's first
        // batch would then pass for a retry, and be acknowledged without being stored.
        if !self.view.cluster.is_member && self.service.partition(slot).generation > 0 {
            producers.expire(self.now, Duration::ZERO);
        }
        self.service.store_mut().begin_after_uploaded(slot, offset, producers, self.now);
    }
}
