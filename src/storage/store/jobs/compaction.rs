//! Schedules compaction on a shard: one partition at a time, in rounds, the dirtiest first. One
//! request or step is in flight at a time, and the byte rate is limited.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::rate::{JobPace, rate_beside};
use crate::config::CompactionSettings;
use crate::io::{DiskOp, DiskResult};
use crate::log::{
    Chunks, Compaction, CompactionError, CompactionPlan, CompactionWant, CompactionWork, Lack,
};
use crate::partition::Partition;
use crate::planted::{Bug, planted};
use crate::store::directories::{Directories, DirectoryFault};
use crate::store::output::{JobOutput, Outputs};
use crate::store::table::{Claim, PartitionTable};
use crate::store::{Owner, StoreConfig, StoreEvent};
use crate::trace::Event;
use crate::types::{ColdSort as _, Instant, Now, Offset, Timestamp, TopicPartition};

/// The compaction key map may use 1/8 of the memory for in-memory tails, so that a small broker
/// stays small.
const MAP_SHARE: usize = 8;
/// Kafka's largest duration, which means that `max.compaction.lag.ms` is unlimited.
const NO_LAG_MAX: Duration = Duration::from_millis(i64::MAX as u64);

/// The `log.cleaner.*` limits for one shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CompactionLimits {
    pub enabled: bool,
    /// Memory limit of the key map.
    pub map_bytes_max: usize,
    /// The whole broker's limit on bytes read plus bytes written.
    pub bytes_per_second: u64,
    /// The pause when there is nothing to compact.
    pub backoff: Duration,
}

impl CompactionLimits {
    /// Divides the key map's memory among `cores` shards. `tail_bytes_max` also caps it.
    pub fn share(settings: &CompactionSettings, cores: usize, tail_bytes_max: usize) -> Self {
        Self {
            enabled: settings.enabled,
            map_bytes_max: (settings.map_bytes_max / cores).min(tail_bytes_max / MAP_SHARE),
            bytes_per_second: settings.bytes_per_second,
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
    planned_end: Option<Offset>,
    map_bytes_max: usize,
    /// Set while a request or step is in flight.
    is_asking: bool,
    /// Set once the compaction is abandoned: the temporary files still to remove.
    giving_up: Option<VecDeque<DiskOp>>,
    begun: Instant,
    pace: JobPace,
    /// Set if the partition has been removed from the store. A new replica may have the same `id`
    /// and `slot` by now.
    is_orphaned: bool,
}

impl RunningCompaction {
    fn give_up(&mut self) {
        let removals = self.compaction.leftovers().into_iter().map(|path| DiskOp::Remove { path });
        self.giving_up.get_or_insert_with(|| removals.collect());
    }

    /// The earliest time at which the rate limit lets the compaction continue.
    fn next_turn(&self) -> Instant {
        self.pace.next_turn(self.compaction.bytes())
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
            let largest = segment.newest_time(Some(horizon)).err();
            largest.or(first.filter(|_| is_bounded && segment.first_timestamp.is_none()))
        })
    }

    pub(in crate::store) fn compaction_awaits_checkpoint(&self) -> bool {
        self.settings.cleanup.compact && self.log.awaits_second_checkpoint()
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
            let largest = segment.newest_time(Some(young));
            all.segments += 1;
            all.bytes += segment.size.get();
            if dirty {
                all.dirty_bytes += segment.size.get();
                // A segment's compaction lag counts from its first batch, if that has a time.
                let first = segment.first_timestamp.and_then(|it| it.or(largest.ok().flatten()));
                all.is_late |= first.is_some_and(|first| first < late);
            }
            match largest {
                _ if !dirty || lag_min == Duration::ZERO => dirt = all,
                Ok(Some(largest)) if largest < young => dirt = all,
                // A segment without records is as old as the next one.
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

#[derive(Debug, Default)]
pub(crate) struct Compactor {
    /// Time of the last search for work, from which the backoff runs. `None` after a finished
    /// compaction.
    looked: Option<Instant>,
    under_way: Option<RunningCompaction>,
    /// Partitions that have been compacted in the current round.
    served: BTreeSet<TopicPartition>,
    /// Segments replaced since startup.
    replaced: u64,
    /// The other shards with which this one shares the rate.
    other_shards: u32,
    /// Replaces the shard's share of the memory for keys.
    map_bytes_max: Option<usize>,
    pub(in crate::store) short_passes: u64,
    /// Partitions whose last compaction was skipped or failed, with the reason.
    skipped: BTreeMap<TopicPartition, Skip>,
}

impl Compactor {
    pub(crate) fn share_with(&mut self, other_shards: u32) {
        self.other_shards = other_shards;
    }

    /// Sets the memory for the keys of the next compaction. Returns the memory that is claimed now.
    pub(crate) fn resize_map(&mut self, bytes: usize) -> usize {
        self.map_bytes_max = Some(bytes);
        self.under_way.as_ref().map_or(bytes, |it| it.map_bytes_max.max(bytes))
    }

    fn rate(&self, limits: &CompactionLimits) -> u64 {
        rate_beside(self.other_shards, limits.bytes_per_second)
    }

    /// Schedules the first search for work one backoff after `now`.
    pub(crate) fn begin(&mut self, now: Instant) {
        self.looked = Some(now);
    }

    pub(crate) fn deadline(&self, limits: &CompactionLimits) -> Option<Instant> {
        match &self.under_way {
            Some(under_way) if under_way.is_asking => None,
            Some(under_way) if !under_way.pace.has_rate(self.rate(limits)) => Some(Instant::new(0)),
            Some(under_way) => Some(under_way.next_turn()),
            None if !limits.enabled => None,
            None => {
                Some(self.looked.map_or(Instant::new(0), |looked| looked.after(limits.backoff)))
            }
        }
    }

    /// Abandons a partition's compaction, unless it is swapping in a segment.
    pub(crate) fn interrupt_compaction(&mut self, slot: u32) {
        if let Some(it) = &mut self.under_way
            && it.slot == slot
            && it.compaction.can_be_given_up()
        {
            it.give_up();
        }
    }

    pub(crate) fn retry_compaction_of(&mut self, id: TopicPartition) {
        self.skipped.remove(&id);
    }

    /// Drops the compaction state of a removed partition.
    pub(crate) fn forget_compaction_of(&mut self, id: TopicPartition) {
        self.skipped.remove(&id);
        self.served.remove(&id);
        if let Some(under_way) = &mut self.under_way {
            under_way.is_orphaned |= under_way.id == id;
        }
    }

    pub(crate) fn compacting(&self) -> Option<TopicPartition> {
        self.under_way.as_ref().map(|under_way| under_way.id)
    }

    pub(crate) fn not_compacted(&self) -> impl Iterator<Item = (TopicPartition, Skip)> {
        self.skipped.iter().map(|(id, skip)| (*id, *skip))
    }

    pub(crate) fn segments_compacted(&self) -> u64 {
        self.replaced
    }

    /// Unless a compaction runs, begins that of the highest-priority partition whose device has
    /// room for it, so that a large partition does not block the others.
    pub(crate) fn begin_next(
        &mut self,
        is_member: bool,
        now: Now,
        config: &StoreConfig,
        directories: &Directories,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        if self.under_way.is_some() {
            return;
        }
        self.looked = Some(now.instant);
        ask_for_second_checkpoints(directories, table);
        for slot in self.in_turn(now, table) {
            let partition = &table[slot];
            let map_bytes_max = self.map_bytes_max.unwrap_or(config.compaction.map_bytes_max);
            let plan = plan_compaction(partition, map_bytes_max, is_member, now);
            if directories.spare_bytes(partition.log.log_directory().index) >= plan.room_needed() {
                if !self.served.insert(partition.id) {
                    self.served = BTreeSet::from([partition.id]);
                }
                return self.begin_compaction(slot, plan, now, table);
            }
            if self.skipped.insert(partition.id, Skip::NoRoom) == Some(Skip::NoRoom) {
                continue;
            }
            out.log(Event::NotCompacted {
                directory: plan.directory.to_string(),
                problem: "the device has too little room".to_owned(),
                again: true,
            });
        }
    }

    /// The partitions that are dirty enough, in priority order: those not yet compacted in this
    /// round, then overdue ones, then the dirtiest. Without rounds, partitions that get dirty
    /// quickly, such as those of `__consumer_offsets`, would starve the others.
    fn in_turn(&self, now: Now, table: &PartitionTable) -> Vec<u32> {
        let mut dirty: Vec<((bool, bool, f64), u32)> = Vec::new();
        for (slot, partition) in table.iter() {
            let wanted = partition.settings.cleanup.compact && table.is_listed(slot);
            let is_damaged = self.skipped.get(&partition.id) == Some(&Skip::Damaged);
            if !wanted || is_damaged || !partition.has_free_segments() {
                continue;
            }
            let dirt = Dirt::of(partition, now.trusted);
            if dirt.is_enough(partition) {
                let waits = !self.served.contains(&partition.id);
                let key = (waits, dirt.is_late, dirt.ratio());
                dirty.push((key, slot));
            }
        }
        dirty.cold_sort_by(|(a, _), (b, _)| b.partial_cmp(a).expect("ratios are numbers"));
        dirty.into_iter().map(|(_, slot)| slot).collect()
    }

    fn begin_compaction(
        &mut self,
        slot: u32,
        plan: CompactionPlan,
        now: Now,
        table: &mut PartitionTable,
    ) {
        let partition = &mut table[slot];
        partition.claim(Claim::Compaction);
        self.skipped.remove(&partition.id);
        self.under_way = Some(RunningCompaction {
            slot,
            id: partition.id,
            map_bytes_max: plan.map_bytes_max,
            planned_end: plan.segments.last().map(|(_, end, _)| *end),
            compaction: Compaction::new(plan),
            is_asking: false,
            giving_up: None,
            begun: now.instant,
            // `advance` sets the rate.
            pace: JobPace::new(now.instant, 0),
            is_orphaned: false,
        });
    }

    pub(crate) fn advance(
        &mut self,
        now: Now,
        config: &StoreConfig,
        chunks: &mut Chunks,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let rate = self.rate(&config.compaction);
        if let Some(it) = &mut self.under_way {
            it.pace.set_rate(rate, it.compaction.bytes(), now.instant);
        }
        while let Some(under_way) = &mut self.under_way
            && !under_way.is_asking
            && under_way.next_turn() <= now.instant
        {
            let slot = under_way.slot;
            if under_way.is_orphaned {
                // The partition was deleted. Its temporary files are removed with its directory.
                self.under_way = None;
                return;
            }
            if let Some(removals) = &mut under_way.giving_up {
                match removals.pop_front() {
                    Some(op) => self.ask_for_compaction(op, out),
                    None => self.compaction_ended(slot, table),
                }
                return;
            }
            match under_way.compaction.ask() {
                CompactionWant::Disk(op) => self.ask_for_compaction(op, out),
                CompactionWant::Step(step) => {
                    under_way.is_asking = true;
                    out.events().push(StoreEvent::Compact(under_way.id, Box::new(step)));
                }
                CompactionWant::Replace(old, new) => {
                    let log = &mut table[slot].log;
                    log.replace(&old, *new, chunks);
                    self.replaced += old.len() as u64;
                }
                CompactionWant::Done(end) => {
                    self.short_passes += u64::from(Some(end) < under_way.planned_end);
                    out.figures_mut().compacted(under_way.begun, now);
                    self.compaction_ended(slot, table);
                    let partition = &mut table[slot];
                    partition.first_dirty_offset = partition.first_dirty_offset.max(end);
                    // Have the next checkpoint record the new first dirty offset. Otherwise an idle
                    // partition would be compacted again after every crash.
                    table.mark_changed(slot);
                    // Skip the backoff: there may be more to do.
                    self.looked = None;
                    return;
                }
            }
        }
    }

    fn compaction_ended(&mut self, slot: u32, table: &mut PartitionTable) {
        self.under_way = None;
        table[slot].release(Claim::Compaction);
    }

    fn ask_for_compaction(&mut self, op: DiskOp, out: &mut Outputs) {
        let under_way = self.under_way.as_mut().expect("it asks");
        under_way.is_asking = true;
        out.queue(Owner::Compaction(under_way.slot)).push(0, op);
    }

    pub(crate) fn completed(
        &mut self,
        result: DiskResult,
        table: &PartitionTable,
        out: &mut Outputs,
    ) -> Result<(), DirectoryFault> {
        let under_way = self.under_way.as_mut().expect("it asked");
        under_way.is_asking = false;
        if !under_way.is_orphaned && under_way.giving_up.is_none() {
            let completed = under_way.compaction.completed(result);
            self.compaction_went(completed, table, out)?;
        }
        Ok(())
    }

    pub(crate) fn computed(
        &mut self,
        id: TopicPartition,
        work: CompactionWork,
        table: &PartitionTable,
        out: &mut Outputs,
    ) -> Result<(), DirectoryFault> {
        let Some(under_way) = &mut self.under_way else { return Ok(()) };
        assert_eq!(under_way.id, id, "one compaction is under way");
        under_way.is_asking = false;
        if !under_way.is_orphaned {
            let computed = under_way.compaction.computed(work);
            self.compaction_went(computed, table, out)?;
        }
        Ok(())
    }

    fn compaction_went(
        &mut self,
        went: Result<(), CompactionError>,
        table: &PartitionTable,
        out: &mut Outputs,
    ) -> Result<(), DirectoryFault> {
        let Err(error) = went else { return Ok(()) };
        let under_way = self.under_way.as_mut().expect("it went");
        let log = &table[under_way.slot].log;
        let directory = log.directory();
        let skip = match error {
            CompactionError::Disk(error) => {
                return Err(DirectoryFault(log.log_directory().index, error));
            }
            CompactionError::Later(_) => Skip::Refused,
            CompactionError::Read(_) | CompactionError::Damaged(_) => {
                out.ask(JobOutput::Damaged(under_way.id, log.start_offset()));
                Skip::Damaged
            }
        };
        self.skipped.insert(under_way.id, skip);
        out.log(Event::NotCompacted {
            directory: directory.to_string(),
            problem: error.to_string(),
            again: matches!(error, CompactionError::Later(_)),
        });
        under_way.give_up();
        Ok(())
    }
}

/// An idle lane has no next checkpoint, which a topic may need once it is set to be compacted.
fn ask_for_second_checkpoints(directories: &Directories, table: &mut PartitionTable) {
    let waiting = table.iter().filter(|(slot, partition)| {
        partition.compaction_awaits_checkpoint()
            && table.is_listed(*slot)
            && directories.is_online(partition.log.log_directory())
    });
    for slot in waiting.map(|(slot, _)| slot).collect::<Vec<_>>() {
        if table.changed(table[slot].lane()).is_empty() {
            table.mark_changed(slot);
        }
    }
}

fn plan_compaction(
    partition: &Partition,
    map_bytes_max: usize,
    is_member: bool,
    now: Now,
) -> CompactionPlan {
    let count = Dirt::of(partition, now.trusted).segments;
    let segments = partition.log.compactable().take(count);
    let producers = partition.producers.sorted();
    CompactionPlan {
        directory: partition.log.directory().clone(),
        segments: segments.map(|it| (it.base_offset, it.end_offset, it.size)).collect(),
        first_dirty_offset: partition.first_dirty_offset,
        map_bytes_max,
        settings: partition.settings.log,
        now: now.trusted,
        delete_retention: partition.settings.cleanup.delete_retention,
        has_lagging_replica: is_member && !partition.replica.are_all_in_sync,
        last_of_producers: producers
            .into_iter()
            .filter_map(|(id, entry)| {
                let last = entry.last_offset()?;
                Some((id, entry.batches.first().map_or(last, |it| it.last_offset)..=last))
            })
            .collect(),
        transaction_indexes: partition.log.transaction_indexes(),
        recently_aborted: partition.log.recently_aborted(Offset::ZERO).to_vec(),
    }
}
