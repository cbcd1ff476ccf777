//! Schedules compaction on a shard: one partition at a time, in rounds, the dirtiest first. One
//! request or step is in flight at a time, and the byte rate is limited.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{Owner, Store, StoreEvent, StoreFault};
use crate::config::CompactionSettings;
use crate::io::{DiskOp, DiskQueue, DiskResult};
use crate::log::{
    Compaction, CompactionError, CompactionPlan, CompactionWant, CompactionWork, Lack,
};
use crate::partition::Partition;
use crate::planted::{Bug, planted};
use crate::trace::Event;
use crate::types::{Instant, Now, Offset, Timestamp, TopicPartition};

const NANOS: u64 = 1_000_000_000;
/// The compaction key map may use 1/8 of the memory for in-memory tails, so that a small broker
/// stays small.
const MAP_SHARE: usize = 8;
/// Kafka's largest duration, which means that `max.compaction.lag.ms` is unlimited.
const NO_LAG_MAX: Duration = Duration::from_millis(i64::MAX as u64);

/// One shard's share of the `log.cleaner.*` limits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CompactionLimits {
    pub enabled: bool,
    /// Memory limit of the key map.
    pub map_bytes_max: usize,
    /// Limit on bytes read plus bytes written.
    pub bytes_per_second: u64,
    /// The pause when there is nothing to compact.
    pub backoff: Duration,
}

impl CompactionLimits {
    /// Divides the broker's limits among `cores` shards. `tail_bytes_max` also caps the key map.
    pub fn share(settings: &CompactionSettings, cores: usize, tail_bytes_max: usize) -> Self {
        Self {
            enabled: settings.enabled,
            map_bytes_max: (settings.map_bytes_max / cores).min(tail_bytes_max / MAP_SHARE),
            bytes_per_second: settings.bytes_per_second / cores as u64,
            backoff: settings.backoff,
        }
    }
}

/// Why a dirty partition is not being compacted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Skip {
    /// The device has too little room now.
    NoRoom,
    /// A request ran out of space or file descriptors; the compaction is retried.
    Refused,
    /// A batch is damaged or unreadable. No retry happens until a repair or the next startup.
    Damaged,
}

#[derive(Debug)]
struct RunningCompaction {
    slot: u32,
    id: TopicPartition,
    compaction: Compaction,
    /// Set while a request or step is in flight.
    is_asking: bool,
    /// Set once the compaction is abandoned: the temporary files still to remove.
    giving_up: Option<VecDeque<DiskOp>>,
    begun: Instant,
    /// Set if the partition has been removed from the store. A new replica may have the same `id`
    /// and `slot` by now.
    is_orphaned: bool,
}

#[derive(Debug, Default)]
pub(super) struct Compactor {
    /// Time of the last search for work, from which the backoff runs. `None` after a finished
    /// compaction.
    looked: Option<Instant>,
    under_way: Option<RunningCompaction>,
    /// Partitions that have been compacted in the current round.
    served: BTreeSet<TopicPartition>,
    /// Segments replaced since startup.
    replaced: u64,
    /// Partitions whose last compaction was skipped or failed, with the reason.
    skipped: BTreeMap<TopicPartition, Skip>,
}

impl Compactor {
    /// Schedules the first search for work one backoff after `now`.
    pub(super) fn begin(&mut self, now: Instant) {
        self.looked = Some(now);
    }

    pub(super) fn deadline(&self, limits: &CompactionLimits) -> Option<Instant> {
        match &self.under_way {
            Some(under_way) if under_way.is_asking => None,
            Some(under_way) => Some(under_way.next_turn(limits)),
            None if !limits.enabled => None,
            None => {
                Some(self.looked.map_or(Instant::new(0), |looked| looked.after(limits.backoff)))
            }
        }
    }
}

impl RunningCompaction {
    fn give_up(&mut self) {
        let removals = self.compaction.leftovers().into_iter().map(|path| DiskOp::Remove { path });
        self.giving_up.get_or_insert_with(|| removals.collect());
    }

    /// The earliest time at which the rate limit lets the compaction continue.
    fn next_turn(&self, limits: &CompactionLimits) -> Instant {
        let bytes = u128::from(self.compaction.bytes());
        let nanos = bytes * u128::from(NANOS) / u128::from(limits.bytes_per_second.max(1));
        self.begun.after(Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)))
    }
}

/// How much of a partition's log compaction could clean.
#[derive(Clone, Copy, Default)]
struct Dirt {
    segments: usize,
    dirty_bytes: u64,
    bytes: u64,
    /// Set if a record has exceeded `max.compaction.lag.ms`.
    is_late: bool,
}

/// `now` minus `lag`, saturating.
fn before(now: Timestamp, lag: Duration) -> Timestamp {
    let millis = i64::try_from(lag.as_millis()).unwrap_or(i64::MAX);
    Timestamp::new(now.get().saturating_sub(millis))
}

impl Partition {
    /// The next segment timestamp to load from disk, if one is missing. Dirty segments are checked
    /// against the compaction lag limits by their timestamps, which are not in memory for segments
    /// found at startup.
    pub(super) fn compaction_lack(&self, now: Timestamp) -> Option<Lack> {
        let cleanup = &self.settings.cleanup;
        let by_age =
            cleanup.compaction_lag_min > Duration::ZERO || cleanup.compaction_lag_max < NO_LAG_MAX;
        if !cleanup.compact || !by_age {
            return None;
        }
        let horizon = before(now, cleanup.compaction_lag_min);
        let is_bounded = cleanup.compaction_lag_max < NO_LAG_MAX;
        let mut dirty = self.log.compactable().filter(|it| it.end_offset > self.first_dirty_offset);
        dirty.find_map(|segment| {
            let first = Some(Lack::First(segment.base_offset));
            let largest = segment.largest_timestamp(Some(horizon)).err();
            largest.or(first.filter(|_| is_bounded && segment.first_timestamp.is_none()))
        })
    }

    /// The dirty fraction of the bytes that could be compacted now; `None` if the topic is not
    /// compacted.
    pub fn dirty_ratio(&self, now: Timestamp) -> Option<f64> {
        self.settings.cleanup.compact.then(|| Dirt::of(self, now).ratio())
    }
}

impl Dirt {
    fn of(partition: &Partition, now: Timestamp) -> Self {
        let cleanup = &partition.settings.cleanup;
        let stable = if planted(Bug::CompactPastStable) {
            partition.high_watermark()
        } else {
            partition.last_stable()
        };
        let durable = partition.durable_end().offset;
        let visible =
            if planted(Bug::CompactUnreplicated) { durable } else { stable.offset.min(durable) };
        let lag_min = cleanup.compaction_lag_min;
        let (young, late) = (before(now, lag_min), before(now, cleanup.compaction_lag_max));
        let (mut dirt, mut all) = (Self::default(), Self::default());
        // Compact only below the last stable offset and the durable end. A record beyond them could
        // still be aborted or lost, so it must not supersede an older one. Also leave at least one
        // record after the compacted segments, so that the log always ends with a batch.
        for segment in partition.log.compactable().take_while(|it| it.end_offset < visible) {
            let dirty = segment.end_offset > partition.first_dirty_offset;
            let largest = segment.largest_timestamp(Some(young));
            all.segments += 1;
            all.bytes += segment.size.get();
            if dirty {
                all.dirty_bytes += segment.size.get();
                // A segment's compaction lag counts from its first batch.
                all.is_late |= matches!(segment.first_timestamp, Some(Some(first)) if first < late);
            }
            match largest {
                _ if !dirty || lag_min == Duration::ZERO => dirt = all,
                Ok(Some(largest)) if largest < young => dirt = all,
                // A segment without timestamps is as old as the next one.
                Ok(None) => {}
                _ => break,
            }
        }
        dirt
    }

    /// The dirty fraction of the compactable bytes.
    fn ratio(&self) -> f64 {
        if self.bytes == 0 { 0.0 } else { self.dirty_bytes as f64 / self.bytes as f64 }
    }

    fn is_enough(&self, partition: &Partition) -> bool {
        let min = partition.settings.cleanup.dirty_ratio_min;
        self.dirty_bytes > 0 && (self.is_late || self.ratio() > min)
    }
}

impl Store {
    /// Sets this shard's compaction limits to its share among `cores`.
    pub fn set_compaction(&mut self, settings: &CompactionSettings, cores: usize) {
        let tail_bytes_max = self.config.tail_bytes_max;
        self.config.compaction = CompactionLimits::share(settings, cores, tail_bytes_max);
    }

    /// Abandons a partition's compaction, unless it is swapping in a segment.
    pub(super) fn interrupt_compaction(&mut self, slot: u32) {
        if let Some(it) = &mut self.compactor.under_way
            && it.slot == slot
            && it.compaction.can_be_given_up()
        {
            it.give_up();
        }
    }

    pub(super) fn retry_compaction_of(&mut self, id: TopicPartition) {
        self.compactor.skipped.remove(&id);
    }

    /// Drops the compaction state of a removed partition.
    pub(super) fn forget_compaction_of(&mut self, id: TopicPartition) {
        self.compactor.skipped.remove(&id);
        self.compactor.served.remove(&id);
        if let Some(under_way) = &mut self.compactor.under_way {
            under_way.is_orphaned |= under_way.id == id;
        }
    }

    /// The partition that is being compacted.
    pub fn compacting(&self) -> Option<TopicPartition> {
        self.compactor.under_way.as_ref().map(|under_way| under_way.id)
    }

    /// The dirty partitions that are not being compacted, with the reason.
    pub fn not_compacted(&self) -> impl Iterator<Item = (TopicPartition, Skip)> {
        self.compactor.skipped.iter().map(|(id, skip)| (*id, *skip))
    }

    /// Segments that compaction has replaced since startup.
    pub fn segments_compacted(&self) -> u64 {
        self.compactor.replaced
    }

    /// Continues the current compaction, or looks for the next one.
    pub(super) fn tick_compaction(&mut self, now: Now) {
        let limits = self.config.compaction;
        let due = self.compactor.deadline(&limits).is_some_and(|due| due <= now.instant);
        if !self.recovered || !due {
            return;
        }
        if self.compactor.under_way.is_none() {
            self.compactor.looked = Some(now.instant);
            let Some((slot, plan)) = self.next_compaction(now) else { return };
            self.begin_compaction(slot, plan, now);
        }
        self.continue_compaction(now);
    }

    /// Picks the highest-priority partition whose device has room for its compaction, so that a
    /// large partition does not block the others.
    fn next_compaction(&mut self, now: Now) -> Option<(u32, CompactionPlan)> {
        for slot in self.in_turn(now) {
            let plan = self.plan_compaction(slot, now);
            let partition = &self.partitions[slot as usize];
            let space = self.directories.space_of(partition.log.log_directory());
            if space.spare_bytes() >= plan.room_needed() {
                if !self.compactor.served.insert(partition.id) {
                    self.compactor.served = BTreeSet::from([partition.id]);
                }
                return Some((slot, plan));
            }
            if self.compactor.skipped.insert(partition.id, Skip::NoRoom) == Some(Skip::NoRoom) {
                continue;
            }
            self.events.push(StoreEvent::Log(Event::NotCompacted {
                directory: plan.directory.to_string(),
                problem: "the device has too little room".to_owned(),
                again: true,
            }));
        }
        None
    }

    /// The partitions that are dirty enough, in priority order: those not yet compacted in this
    /// round, then overdue ones, then the dirtiest. Without rounds, partitions that get dirty
    /// quickly, such as those of `__consumer_offsets`, would starve the others.
    fn in_turn(&self, now: Now) -> Vec<u32> {
        let mut dirty: Vec<((bool, bool, f64), u32)> = Vec::new();
        for (slot, partition) in &self.partitions {
            let wanted =
                partition.settings.cleanup.compact && self.slot(partition.id) == Some(slot as u32);
            let is_damaged = self.compactor.skipped.get(&partition.id) == Some(&Skip::Damaged);
            if !wanted
                || is_damaged
                || partition.log.is_claimed()
                || self.is_truncating(slot as u32)
            {
                continue;
            }
            let dirt = Dirt::of(partition, now.trusted);
            if dirt.is_enough(partition) {
                let waits = !self.compactor.served.contains(&partition.id);
                let key = (waits, dirt.is_late, dirt.ratio());
                dirty.push((key, u32::try_from(slot).expect("few")));
            }
        }
        dirty.sort_by(|(a, _), (b, _)| b.partial_cmp(a).expect("ratios are numbers"));
        dirty.into_iter().map(|(_, slot)| slot).collect()
    }

    fn plan_compaction(&self, slot: u32, now: Now) -> CompactionPlan {
        let partition = &self.partitions[slot as usize];
        let count = Dirt::of(partition, now.trusted).segments;
        let segments = partition.log.compactable().take(count);
        let producers = partition.producers.sorted();
        CompactionPlan {
            directory: partition.log.directory().clone(),
            segments: segments.map(|it| (it.base_offset, it.end_offset, it.size)).collect(),
            first_dirty_offset: partition.first_dirty_offset,
            map_bytes_max: self.config.compaction.map_bytes_max,
            settings: partition.settings.log,
            now: now.trusted,
            delete_retention: partition.settings.cleanup.delete_retention,
            has_lagging_replica: self.roles.is_member && !partition.replica.are_all_in_sync,
            last_of_producers: producers
                .into_iter()
                .filter_map(|(id, entry)| Some((id, entry.last_offset()?)))
                .collect(),
            transaction_indexes: partition.log.transaction_indexes(),
            recently_aborted: partition.log.recently_aborted(Offset::ZERO).to_vec(),
        }
    }

    fn begin_compaction(&mut self, slot: u32, plan: CompactionPlan, now: Now) {
        let partition = &mut self.partitions[slot as usize];
        partition.log.claim(true);
        self.compactor.skipped.remove(&partition.id);
        self.compactor.under_way = Some(RunningCompaction {
            slot,
            id: partition.id,
            compaction: Compaction::new(plan),
            is_asking: false,
            giving_up: None,
            begun: now.instant,
            is_orphaned: false,
        });
    }

    fn continue_compaction(&mut self, now: Now) {
        let limits = self.config.compaction;
        while !self.stopping
            && let Some(under_way) = &mut self.compactor.under_way
            && !under_way.is_asking
            && under_way.next_turn(&limits) <= now.instant
        {
            let slot = under_way.slot;
            if under_way.is_orphaned {
                // The partition was deleted. Its temporary files are removed with its directory.
                self.compactor.under_way = None;
                return;
            }
            if let Some(removals) = &mut under_way.giving_up {
                match removals.pop_front() {
                    Some(op) => self.ask_for_compaction(op),
                    None => self.compaction_ended(slot),
                }
                return;
            }
            match under_way.compaction.ask() {
                CompactionWant::Disk(op) => self.ask_for_compaction(op),
                CompactionWant::Step(step) => {
                    under_way.is_asking = true;
                    self.events.push(StoreEvent::Compact(under_way.id, Box::new(step)));
                }
                CompactionWant::Replace(old, new) => {
                    let log = &mut self.partitions[slot as usize].log;
                    log.replace(&old, *new, &mut self.chunks);
                    self.compactor.replaced += old.len() as u64;
                }
                CompactionWant::Done(end) => {
                    self.figures.compacted(under_way.begun, now);
                    self.compaction_ended(slot);
                    let partition = &mut self.partitions[slot as usize];
                    partition.first_dirty_offset = partition.first_dirty_offset.max(end);
                    // Have the next checkpoint record the new first dirty offset. Otherwise an idle
                    // partition would be compacted again after every crash.
                    self.checkpointer.changed(slot);
                    // Skip the backoff: there may be more to do.
                    self.compactor.looked = None;
                    return;
                }
            }
        }
    }

    fn compaction_ended(&mut self, slot: u32) {
        self.compactor.under_way = None;
        self.partitions[slot as usize].log.claim(false);
    }

    fn ask_for_compaction(&mut self, op: DiskOp) {
        let under_way = self.compactor.under_way.as_mut().expect("it asks");
        under_way.is_asking = true;
        let owner = Owner::Compaction(under_way.slot).encode();
        DiskQueue::new(owner, &mut self.requests).push(0, op);
    }

    pub(super) fn compaction_completed(
        &mut self,
        slot: u32,
        result: DiskResult,
        now: Now,
    ) -> Result<(), StoreFault> {
        self.outstanding[slot as usize] -= 1;
        let under_way = self.compactor.under_way.as_mut().expect("it asked");
        under_way.is_asking = false;
        if !under_way.is_orphaned && under_way.giving_up.is_none() {
            let completed = under_way.compaction.completed(result);
            self.compaction_went(completed)?;
        }
        self.continue_compaction(now);
        self.continue_leaving();
        Ok(())
    }

    /// Handles the result of a compaction step.
    ///
    /// # Errors
    ///
    /// The disk failed while segments were being swapped.
    pub fn compaction_computed(
        &mut self,
        id: TopicPartition,
        work: CompactionWork,
        now: Now,
    ) -> Result<(), StoreFault> {
        let Some(under_way) = &mut self.compactor.under_way else { return Ok(()) };
        assert_eq!(under_way.id, id, "one compaction is under way");
        under_way.is_asking = false;
        if !under_way.is_orphaned {
            let computed = under_way.compaction.computed(work);
            self.compaction_went(computed)?;
        }
        self.continue_compaction(now);
        Ok(())
    }

    fn compaction_went(&mut self, went: Result<(), CompactionError>) -> Result<(), StoreFault> {
        let Err(error) = went else { return Ok(()) };
        let under_way = self.compactor.under_way.as_mut().expect("it went");
        let log = &self.partitions[under_way.slot as usize].log;
        let directory = log.directory();
        let skip = match error {
            CompactionError::Disk(error) => {
                return self.directory_failed(log.log_directory().index, error);
            }
            CompactionError::Later(_) => Skip::Refused,
            CompactionError::Read(_) | CompactionError::Damaged(_) => {
                self.scrubber.check_next(under_way.id, log.start_offset());
                Skip::Damaged
            }
        };
        self.compactor.skipped.insert(under_way.id, skip);
        self.events.push(StoreEvent::Log(Event::NotCompacted {
            directory: directory.to_string(),
            problem: error.to_string(),
            again: matches!(error, CompactionError::Later(_)),
        }));
        under_way.give_up();
        Ok(())
    }
}
