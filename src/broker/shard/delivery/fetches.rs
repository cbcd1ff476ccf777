//! Serves the fetches of a share partition: reads the batches of the selected offsets, acquires
//! them, and wakes waiting fetches.

use super::loading::read_failure;
use super::{DeliveryHost, HostedShare, ShareId, ShareStage, not_leader};
use crate::coordinator::share::ShareKey;
use crate::log::{BatchRuns, Part, Read, ReadEnd, ReadLimits, ReadStep, RunLimits, RunSearch};
use crate::partition::{Partition, Waiter};
use crate::partitions::delivery::{
    AcquiredRange, DeliveryAnswer, Demand, Interest, Selection, Supply,
};
use crate::partitions::{Answer, AskError};
use crate::planted::{Bug, planted};
use crate::store::{Reply, Store};
use crate::types::{Offset, ShardId, TopicPartition};

/// The low half of the id under which a share partition waits for new records. No request has such
/// an id, because that half is the request's index.
const WATCH_MARK: u64 = u32::MAX as u64;

#[derive(Debug)]
pub(super) struct QueuedAcquire {
    pub(super) reply: Reply,
    demand: Demand,
    waits: bool,
    had_offer: bool,
}

/// An acquisition that waits for the disk. Others wait for it, since they would select the same
/// offsets.
#[derive(Debug)]
pub(super) struct PendingRead {
    pub(super) acquire: QueuedAcquire,
    selection: Selection,
    is_abandoned: bool,
}

fn watch_id(id: ShareId) -> u64 {
    u64::from(id) << 32 | WATCH_MARK
}

pub(super) fn stop_watching_log(
    shard: ShardId,
    store: &mut Store,
    id: ShareId,
    partition: TopicPartition,
) {
    if let Some(slot) = store.slot(partition) {
        store.partition_mut(slot).replica.unwatch(shard, watch_id(id));
    }
}

fn visible_end(partition: &Partition, share: &HostedShare) -> ReadEnd {
    match share.settings.read_committed {
        true => partition.last_stable(),
        false => partition.high_watermark(),
    }
}

impl DeliveryHost<'_> {
    pub(super) fn acquire(
        &mut self,
        key: &ShareKey,
        generation: u64,
        demand: Demand,
        waits: bool,
        reply: Reply,
    ) {
        self.with_fetched_share(key, generation, reply, |host, share| {
            let had_offer = share.waiting.remove(reply);
            let acquire = QueuedAcquire { reply, demand, waits, had_offer };
            let is_ready = share.reading.is_none() && host.unoffered_records(share) > 0;
            match waits && !(is_ready || had_offer && share.machine().is_some()) {
                true => host.supply_nothing(share, &acquire),
                false => share.queued.push_back(acquire),
            }
        });
    }

    pub(super) fn watch(
        &mut self,
        key: &ShareKey,
        generation: u64,
        interest: Interest,
        reply: Reply,
    ) {
        self.with_fetched_share(key, generation, reply, |host, share| {
            let had_offer = share.waiting.remove(reply);
            let is_free = share.reading.is_none() && host.unoffered_records(share) > 0;
            let bytes = if is_free { host.offered_bytes(share, interest.bytes_min) } else { 0 };
            match bytes >= interest.threshold_bytes {
                true => share.waiting.offer(reply, interest),
                false => share.waiting.park(reply, interest, had_offer),
            }
            host.delivery.answer(reply, DeliveryAnswer::Supplied(Ok(Supply::offer(bytes))));
        });
    }

    pub(super) fn unwatch(&mut self, key: &ShareKey, reply: Reply) {
        let Some(id) = self.delivery.id_of(key) else { return };
        self.with_share(id, |_, share| {
            share.waiting.remove(reply);
            share.queued.retain(|acquire| acquire.reply != reply);
            if let Some(read) = &mut share.reading {
                read.is_abandoned |= read.acquire.reply == reply;
            }
            Ok(())
        });
    }

    /// Handles the store's wake-up for the waiter `fetch`, if that is a share partition.
    pub(in crate::shard) fn log_grew(&mut self, fetch: u64) {
        if fetch & WATCH_MARK == WATCH_MARK {
            self.with_share((fetch >> 32) as ShareId, |_, _| Ok(()));
        }
    }

    fn with_fetched_share(
        &mut self,
        key: &ShareKey,
        generation: u64,
        reply: Reply,
        input: impl FnOnce(&mut Self, &mut HostedShare),
    ) {
        let served = self.share_for_fetch(key, generation).and_then(|id| {
            let is_there = self.with_share(id, |host, share| {
                share.last_used = host.now.instant;
                input(host, share);
                Ok(())
            });
            if is_there { Ok(()) } else { Err(not_leader()) }
        });
        if let Err(failure) = served {
            self.unwatch(key, reply);
            self.delivery.answer(reply, DeliveryAnswer::Supplied(Err(failure)));
        }
    }

    fn partition_of(&self, share: &HostedShare) -> Option<&Partition> {
        self.led_slot(share.key.partition).map(|slot| self.service.partition(slot))
    }

    /// The number of records that can be acquired and are not offered to a fetch. Must not be called
    /// while a read is pending.
    fn unoffered_records(&self, share: &mut HostedShare) -> i64 {
        let Some(partition) = self.partition_of(share) else { return 0 };
        let end = visible_end(partition, share).offset;
        let Some(machine) = share.machine() else { return 0 };
        machine.follow_log_start(partition.log_start(), self.now.instant);
        machine.acquirable_records(end) - share.waiting.offered_records()
    }

    /// The size of the log from the next offset to deliver, as far as it is below `bytes_min`. Older
    /// records count as enough, because measuring them would take a disk read.
    fn offered_bytes(&self, share: &HostedShare, bytes_min: u64) -> u64 {
        let (Some(partition), ShareStage::Loaded(machine), 2..) =
            (self.partition_of(share), &share.stage, bytes_min)
        else {
            return u64::MAX;
        };
        let (log, offset, end) =
            (&partition.log, machine.next_offset(), visible_end(partition, share));
        let limits = ReadLimits { offset, end, bytes_max: bytes_min, first_whole: true };
        match Read::new(limits).step(log) {
            Ok(ReadStep::Done(parts)) if log.segment_of(offset) == log.segment_of(end.offset) => {
                parts.iter().map(Part::len).sum()
            }
            _ => u64::MAX,
        }
    }

    /// Runs the queued acquisitions, and wakes the waiting fetches that there are records for.
    pub(super) fn serve_fetches(&mut self, share: &mut HostedShare) {
        if share.machine().is_none() {
            return;
        }
        while share.reading.is_none()
            && let Some(acquire) = share.queued.pop_front()
        {
            self.begin_read(share, acquire);
        }
        if share.reading.is_some() || !share.waiting.has_waiting() {
            return;
        }
        let mut records = self.unoffered_records(share);
        let bytes =
            if records > 0 { self.offered_bytes(share, share.waiting.bytes_min()) } else { 0 };
        while records > 0
            && let Some((fetch, taken)) = share.waiting.wake_next(bytes)
        {
            self.delivery.answer(fetch, DeliveryAnswer::Woken(Ok(bytes)));
            records -= taken;
        }
        if share.waiting.has_waiting() {
            self.watch_log(share);
        }
    }

    fn watch_log(&mut self, share: &HostedShare) {
        let Some(slot) = self.led_slot(share.key.partition) else { return };
        let (shard, fetch, store) = (self.view.shard, watch_id(share.id), self.service.store_mut());
        let partition = store.partition(slot);
        if share.settings.read_committed {
            let bytes = partition.last_stable().offset.get().cast_unsigned() + 1;
            store.watch_stable(slot, Waiter { shard, fetch, bytes });
        } else {
            let bytes = partition.replica.visible_bytes() + 1;
            store.watch(slot, Waiter { shard, fetch, bytes });
        }
    }

    fn begin_read(&mut self, share: &mut HostedShare, acquire: QueuedAcquire) {
        let id = share.key.partition;
        let mut selection = Selection::default();
        if let Some(partition) = self.partition_of(share) {
            let end = visible_end(partition, share).offset;
            if let Some(machine) = share.machine() {
                machine.follow_log_start(partition.log_start(), self.now.instant);
                selection = machine.select(&acquire.demand, end);
            }
        }
        if selection.is_empty() {
            self.supply_nothing(share, &acquire);
            return;
        }
        let Demand { bytes_max, first_whole, .. } = acquire.demand;
        let read_committed = share.settings.read_committed && !planted(Bug::ShareDeliverAborted);
        let limits = RunLimits { bytes_max, first_whole, read_committed };
        let search = RunSearch::new(selection.wanted(&acquire.demand), limits);
        share.reading = Some(PendingRead { acquire, selection, is_abandoned: false });
        let reply = self.reply_to(share.id);
        if let Some(answer) = self.service.at(self.now, self.view).read_runs(id, search, reply) {
            self.read_ended(share, answer);
        }
    }

    fn supply_nothing(&mut self, share: &mut HostedShare, acquire: &QueuedAcquire) {
        if acquire.waits {
            let records_max = acquire.demand.records_max;
            let interest = Interest { records_max, threshold_bytes: 1, bytes_min: 1 };
            share.waiting.park(acquire.reply, interest, acquire.had_offer);
        }
        self.delivery.answer(acquire.reply, DeliveryAnswer::Supplied(Ok(Supply::default())));
    }

    pub(super) fn read_ended(&mut self, share: &mut HostedShare, answer: Answer) {
        let Some(read) = share.reading.take().filter(|read| !read.is_abandoned) else {
            return;
        };
        let supply = match answer {
            Answer::Runs(found) => Ok(self.lock_records(share, &read, *found)),
            // The log start has moved. The next attempt follows it.
            Answer::Read(Err(AskError::OffsetOutOfRange(_))) => Ok(Supply::offer(u64::MAX)),
            Answer::Read(Err(error)) => Err(read_failure(error)),
            other => unreachable!("a search for batches was answered by {other:?}"),
        };
        self.delivery.answer(read.acquire.reply, DeliveryAnswer::Supplied(supply));
    }

    fn lock_records(
        &mut self,
        share: &mut HostedShare,
        read: &PendingRead,
        found: BatchRuns,
    ) -> Supply {
        let (demand, now) = (&read.acquire.demand, self.now.instant);
        let machine = share.machine();
        let ranges = machine.map(|it| it.acquire(demand, &read.selection, &found, now));
        let ranges = ranges.unwrap_or_default();
        if ranges.is_empty() {
            // The offsets had no records to deliver, but later ones may.
            return Supply::offer(u64::MAX);
        }
        let again = ranges.iter().filter(|range| range.delivery_count > 1);
        let redelivered: u64 = again.map(AcquiredRange::records).sum();
        self.metrics.shares.acquired += ranges.iter().map(AcquiredRange::records).sum::<u64>();
        self.metrics.shares.redelivered += redelivered;
        share.redelivered += redelivered;
        let is_acquired = |first: Offset, end: Offset| {
            let next = ranges.partition_point(|range| range.last < first);
            ranges.get(next).is_some_and(|range| range.first < end)
        };
        let sent = found.runs.into_iter().filter(|run| is_acquired(run.first, run.end));
        let parts = sent.flat_map(|run| run.parts).collect();
        Supply { ranges, parts, offered_bytes: 0 }
    }
}
