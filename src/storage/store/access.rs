//! Passes the shard's questions and settings to the machines that own the state.

use core::time::Duration;

use super::lane::{Lack, Lane, LaneIndex};
use super::reading::FirstRecordSearch;
use super::table::{Claim, Unsettled};
use super::{
    AppendBarrier, CHECKPOINTS_PER_LOG, CompactionLimits, DirectorySpace, DiskPace, DiskWork,
    LogQuery, ReadFailure, ReadOutcome, Reply, Skip, Store, StoreEvent, StoreFigures,
};
use crate::config::CompactionSettings;
use crate::log::{
    LogDirectory, Parts, Read, ReadLimits, ReadStep, Recall, RecallRead, RunSearch, SegmentRange,
    TimestampSearch, TimestampTarget,
};
use crate::partition::{Partition, Waiter};
use crate::planted::{Bug, planted};
use crate::types::{Instant, Lsn, Offset, TopicPartition, Uuid};
use crate::wal::{LaneClaim, Wal};

/// See [`Store::settlement`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Settlement {
    /// The disk has only this range of offsets.
    Pending {
        durable_start: Offset,
        durable_end: Offset,
        /// Whether all changes are in the log. If not, fetched batches wait for room.
        is_appended: bool,
    },
    Settled,
}

impl Settlement {
    pub fn is_settled(self) -> bool {
        self == Self::Settled
    }
}

/// Which of the records that were synced a start may not have found. A later value is worse.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum MissingRecords {
    None,
    /// Those in log directories that are offline, or were replaced.
    Offline,
    Unknown,
}

impl Store {
    pub fn slot(&self, id: TopicPartition) -> Option<u32> {
        self.table.slot(id)
    }

    /// The partition in `slot`.
    ///
    /// # Panics
    ///
    /// If the slot is empty.
    pub fn partition(&self, slot: u32) -> &Partition {
        &self.table[slot]
    }

    /// The partition in `slot`.
    ///
    /// # Panics
    ///
    /// If the slot is empty.
    pub fn partition_mut(&mut self, slot: u32) -> &mut Partition {
        &mut self.table[slot]
    }

    pub fn partitions(&self) -> impl Iterator<Item = &Partition> {
        self.table.iter().map(|(_, stored)| &stored.partition)
    }

    /// The bytes appended and read since startup.
    pub fn served_bytes(&self) -> u64 {
        self.table.served_bytes()
    }

    /// Decays each partition's usage by a quarter. On a disk at its limit usage decays far more
    /// slowly, because a partition with few appends then still takes many of the disk's writes.
    pub fn age_usage(&mut self) {
        self.table.age_usage(if self.has_disk_shortage() { 64 } else { 4 });
    }

    /// The busy, transferable partitions, with their usage.
    pub fn busy_partitions(&self) -> impl Iterator<Item = (TopicPartition, u64)> {
        self.table.busy_partitions()
    }

    /// Whether clients and coordinators may append to the partition.
    pub fn leads(&self, slot: u32) -> bool {
        self.table[slot].is_leader() && !self.is_truncating(slot)
    }

    #[inline]
    pub fn is_truncating(&self, slot: u32) -> bool {
        !self.truncations.is_empty() && self.table.has_claim(slot, Claim::Truncation)
    }

    /// Whether the partition is finishing a move to another log directory, which pauses its
    /// appends. The fetcher must not append then: the batches would wait for the move, and stall
    /// all other partitions of that fetcher.
    pub fn is_ending_move(&self, slot: u32) -> bool {
        self.table.get(slot).is_some_and(|partition| partition.is_paused())
    }

    /// How far the changes of a follower's log are stored. The leader takes the offsets of a fetch
    /// as acknowledged.
    pub fn settlement(&self, slot: u32) -> Settlement {
        let partition = &self.table[slot];
        let Unsettled { queued, end, log_start, earlier_start } = partition.unsettled;
        let durable_end = partition.durable_end().offset;
        let has_start = self.lane_of(slot).wal().durable_lsn() >= log_start;
        let is_durable = durable_end >= end.min(partition.end().offset) && has_start;
        let is_appended = queued == 0;
        if is_appended && (is_durable || planted(Bug::FetchBeforeCommit)) {
            return Settlement::Settled;
        }
        let durable_start = if has_start { partition.log.start_offset() } else { earlier_start };
        Settlement::Pending { durable_start, durable_end, is_appended }
    }

    /// Reads a part of the log of `slot`.
    pub fn read(&mut self, slot: u32, limits: ReadLimits, reply: Reply) -> ReadOutcome {
        self.query(slot, LogQuery::Read(Read::new(limits)), reply)
    }

    /// Like [`Store::read`], but also returns the aborted transactions among the records.
    pub fn read_committed(&mut self, slot: u32, limits: ReadLimits, reply: Reply) -> ReadOutcome {
        self.query(slot, LogQuery::Read(Read::with_aborted(limits)), reply)
    }

    /// Reads the whole batches that hold ranges of offsets.
    pub fn read_runs(&mut self, slot: u32, search: RunSearch, reply: Reply) -> ReadOutcome {
        self.query(slot, LogQuery::Runs(Box::new(search)), reply)
    }

    /// Finds the bytes of evicted chunks again, for a [`RecallRead`] of any shard.
    pub fn read_range(&mut self, slot: u32, range: SegmentRange, reply: Reply) -> ReadOutcome {
        self.query(slot, LogQuery::Range(range), reply)
    }

    /// Looks for a timestamp in the log of `slot`.
    pub fn search(&mut self, slot: u32, target: TimestampTarget, reply: Reply) -> ReadOutcome {
        self.query(slot, LogQuery::Search(TimestampSearch::new(target)), reply)
    }

    /// Reads the header of the first batch at or after `limits.offset` that is neither a
    /// transaction marker nor aborted.
    pub fn read_header(&mut self, slot: u32, limits: ReadLimits, reply: Reply) -> ReadOutcome {
        let search = FirstRecordSearch::new(limits.offset, limits.end.offset);
        self.query(slot, LogQuery::Header(Box::new(search)), reply)
    }

    fn query(&mut self, slot: u32, mut kind: LogQuery, reply: Reply) -> ReadOutcome {
        let log = &self.table[slot].log;
        match kind.step(log) {
            Ok(ReadStep::Done(done)) => {
                self.table.count_usage(slot, kind.served_bytes(&done));
                return ReadOutcome::Done(Ok(done));
            }
            Err(error) => return ReadOutcome::Done(Err(ReadFailure::Segment(error))),
            Ok(ReadStep::Load(_)) => {}
        }
        match &kind {
            LogQuery::Read(read) => {
                self.scrubber.note_cold_read(slot, read.offset(), &mut self.table)
            }
            LogQuery::Runs(search) => {
                self.scrubber.note_cold_read(slot, search.offset(), &mut self.table)
            }
            LogQuery::Search(_) | LogQuery::Header(_) | LogQuery::Range(_) => {}
        }
        self.reading.enqueue(slot, kind, reply, &mut self.table, &mut self.out);
        ReadOutcome::Pending
    }

    /// Wakes a fetch once the partition's count of bytes below the high watermark reaches the
    /// fetch's threshold, which may be at once.
    pub fn watch(&mut self, slot: u32, waiter: Waiter) {
        let partition = &mut self.table[slot];
        if partition.replica.visible_bytes() >= waiter.bytes {
            self.out.events().push(StoreEvent::Readable(waiter));
        } else {
            partition.replica.waiting.add(waiter);
        }
    }

    /// Like [`Store::watch`], but the threshold is a last stable offset.
    pub fn watch_stable(&mut self, slot: u32, waiter: Waiter) {
        let partition = &mut self.table[slot];
        if partition.last_stable().offset.get().cast_unsigned() >= waiter.bytes {
            self.out.events().push(StoreEvent::Readable(waiter));
        } else {
            partition.replica.waiting_stable.add(waiter);
        }
    }

    /// Notes that all other in-sync replicas have the batches before `replicated`; `None` if there
    /// are no other replicas. Ignored during a truncation, which reassigns offsets.
    pub fn set_replicated(&mut self, slot: u32, replicated: Option<Offset>) {
        self.watermarks.set_replicated(slot, replicated, &mut self.table, &mut self.out);
    }

    /// Makes partitions added from now on wait for [`Store::set_replicated`], even though the
    /// broker is standalone. Used to simulate followers on a single node.
    pub fn expect_peers(&mut self) {
        self.roles.expect_peers();
    }

    /// Sets the interval of the checks for hung disks. Used to simulate them in little time.
    pub fn set_stall_interval(&mut self, interval: Duration) {
        self.lanes.set_stall_interval(interval);
    }

    /// Puts the store in cluster mode: partitions added from now on are followers until
    /// [`Store::lead`].
    pub fn join_cluster(&mut self) {
        self.roles.join_cluster();
    }

    pub fn set_session(&mut self, until: Instant) {
        self.roles.set_session(until);
    }

    /// Whether the broker's controller session is valid. Always true for a standalone broker.
    pub fn has_session(&self, now: Instant) -> bool {
        self.roles.has_session(now)
    }

    /// Sets or lifts the barrier for all partitions.
    pub fn bar_all(&mut self, barrier: Option<AppendBarrier>) {
        self.roles.bar_all(barrier);
    }

    /// Sets or lifts the barrier of one partition.
    pub fn bar(&mut self, id: TopicPartition, barrier: Option<AppendBarrier>) {
        self.roles.bar(id, barrier);
    }

    /// Queues a notification if followers wait for the partition to change.
    pub fn wake_followers(&mut self, slot: u32) {
        self.out.wake_followers(&mut self.table[slot]);
    }

    pub fn has_news_for_followers(&self) -> bool {
        self.out.has_news_for_followers()
    }

    /// The next partition that has changed while followers waited for it.
    pub fn next_news_for_followers(&mut self) -> Option<TopicPartition> {
        self.out.next_news_for_followers()
    }

    /// Pending events, for the shard to drain.
    pub fn events(&mut self) -> &mut Vec<StoreEvent> {
        self.out.events()
    }

    pub fn figures(&self) -> &StoreFigures {
        self.out.figures()
    }

    /// Sets the NUMA node on which this shard runs. Call it before adding partitions.
    pub fn set_numa_node(&mut self, node: u16) {
        self.tails.chunks_mut().numa_node = node;
    }

    /// Sets how long idle producers are remembered.
    pub fn set_producer_expiry(&mut self, expiry: Duration) {
        self.config.producer_expiry = expiry;
    }

    /// Memory held by the in-memory tails, in bytes.
    pub fn tail_bytes(&self) -> usize {
        self.tails.chunks().bytes_used()
    }

    /// The memory limit of the in-memory tails. One large append may take the usage above this
    /// limit.
    pub fn tail_bytes_max(&self) -> usize {
        self.tails.chunks().bytes_max()
    }

    /// The part of [`Store::tail_bytes`] that is evicted, and that readers still refer to.
    pub fn held_bytes(&self) -> usize {
        self.tails.chunks().held_bytes()
    }

    /// When to call [`Store::begin_recall`], and then [`Store::take_recall`].
    #[inline]
    pub fn recall_deadline(&self) -> Option<Instant> {
        self.tails.chunks().recall_deadline()
    }

    /// Returns the ranges to read, so that slow readers can do without their chunks.
    pub fn begin_recall(&mut self, now: Instant) -> Vec<RecallRead> {
        self.tails.chunks_mut().begin_recall(now)
    }

    /// Takes the result of a [`RecallRead`]; `None` if it has failed.
    pub fn recall_read(&mut self, key: u64, parts: Option<Parts>) {
        self.tails.chunks_mut().recall_read(key, parts);
    }

    /// Returns the chunks that the readers of all shards have to release.
    pub fn take_recall(&mut self, now: Instant) -> Recall {
        self.tails.chunks_mut().take_recall(now)
    }

    /// Whether appends wait for the memory of the tails.
    pub fn lacks_memory(&self) -> bool {
        self.lanes.iter().any(|lane| lane.admission().lack() == Some(Lack::Memory))
    }

    /// Whether the store can accept appends.
    pub fn is_open(&self) -> bool {
        self.lanes.are_ready()
    }

    pub fn missing_records(&self) -> MissingRecords {
        self.missing
    }

    /// The lane that has the partition's entries.
    #[inline]
    pub(super) fn lane_of(&self, slot: u32) -> &Lane {
        &self.lanes[self.table[slot].lane()]
    }

    /// The write-ahead log in the first log directory.
    pub fn wal(&self) -> &Wal {
        self.lanes[LaneIndex::FIRST].wal()
    }

    #[inline]
    pub fn has_several_lanes(&self) -> bool {
        self.lanes.are_several()
    }

    /// All write-ahead logs of this shard, starting with that in the first log directory.
    pub fn wals(&self) -> impl Iterator<Item = &Wal> {
        self.lanes.iter().map(Lane::wal)
    }

    /// The id and the last durable entry of the log whose commit has been in flight for the longest
    /// time. It stays the same while a disk stalls.
    pub fn commit_progress(&self) -> (u64, Lsn) {
        self.lanes.commit_progress()
    }

    /// Keeps the claims of previous runs on the lanes of offline directories.
    pub fn inherit_claims(&mut self, claims: Vec<LaneClaim>) {
        self.lanes.inherit_claims(claims);
    }

    /// Passes each disk's device number and this shard's work on it to `budget`, and follows the
    /// answer.
    pub fn pace_disks(&mut self, now: Instant, budget: &mut dyn FnMut(u64, &DiskWork) -> DiskPace) {
        if self.is_recovered {
            for lane in self.lanes.iter_mut() {
                lane.pace_disk(now, &self.config, &self.directories, budget);
            }
        }
    }

    /// Returns `None` if the directory's write-ahead log is on another disk.
    pub fn disk_pace(&self, directory: &LogDirectory) -> Option<DiskPace> {
        Some(*self.lanes[self.lanes.beside(directory.index, &self.directories)?].budget().pace())
    }

    pub fn has_disk_shortage(&self) -> bool {
        self.lanes.open().any(|lane| lane.budget().pace().wants_few_logs)
    }

    /// Slows compaction, scrubbing and moves down to a floor until `until`.
    pub fn yield_until(&mut self, until: Instant) {
        for budget in self.lanes.iter_mut().map(|lane| lane.budget_mut()) {
            budget.yields_until = budget.yields_until.max(until);
        }
    }

    #[inline]
    pub fn is_yielding(&self, now: Instant) -> bool {
        now < self.lanes[LaneIndex::FIRST].budget().yields_until
    }

    /// Sets the generation of the oldest write-ahead log file with metadata entries that are not in
    /// a metadata snapshot yet.
    pub fn set_metadata_generation(&mut self, generation: Option<u64>) {
        self.lanes[LaneIndex::FIRST].set_metadata_generation(generation);
    }

    /// Whether a commit is in flight on a device that has space for it.
    pub fn awaits_disk(&self) -> bool {
        self.lanes.awaits_disk() && !self.has_full_directory()
    }

    /// Returns the number of appends that are not yet durable, and the number that wait for room.
    pub fn waiting_appends(&self) -> (usize, usize) {
        let pending = |lane: &Lane| lane.log().waiting_count() + lane.rounds().waiting();
        let queued = |lane: &Lane| lane.admission().len();
        (self.lanes.iter().map(pending).sum(), self.lanes.iter().map(queued).sum())
    }

    /// The log directories that can be used.
    pub fn directories(&self) -> impl Iterator<Item = DirectorySpace<'_>> {
        self.directories.spaces()
    }

    /// The log directory with this id, if it is online.
    pub fn log_directory(&self, id: Uuid) -> Option<&LogDirectory> {
        self.directories.log_directory(id)
    }

    /// Makes room for a writer outside the store. These directories keep refusing appends until
    /// their reserves are allocated again.
    pub fn release_reserves_of_full_directories(&mut self) {
        self.directories.release_full_reserves(&mut self.out);
    }

    pub(super) fn is_online(&self, slot: u32) -> bool {
        self.directories.is_online(self.table[slot].log.log_directory())
    }

    pub fn has_full_directory(&self) -> bool {
        !self.directories.all_have_room(u64::MAX, None)
    }

    /// The log directories that refuse clients' records. A full write-ahead log affects all that
    /// log to it.
    pub fn refusing_directories(&self, now: Instant) -> impl Iterator<Item = Uuid> {
        let refuses = move |it: &DirectorySpace<'_>| {
            let lane = self.lanes.of_directory(it.directory.index);
            it.is_full || self.lanes[lane].log().is_full(now) || self.lanes.claim_lacks_space(lane)
        };
        self.directories().filter(refuses).map(|it| it.directory.id)
    }

    /// Whether all data of offline partitions is durably archived.
    pub fn is_kept(&self) -> bool {
        self.offline.is_settled()
    }

    /// Whether the directory name of any deleted partition is not yet free for reuse.
    pub fn is_removing(&self) -> bool {
        self.removals.is_removing() || self.moves.is_ending()
    }

    /// Sets this shard's compaction limits to its share among `cores`.
    pub fn set_compaction(&mut self, settings: &CompactionSettings, cores: usize) {
        let tail_bytes_max = self.config.tail_bytes_max;
        self.config.compaction = CompactionLimits::share(settings, cores, tail_bytes_max);
    }

    /// The partition that is being compacted.
    pub fn compacting(&self) -> Option<TopicPartition> {
        self.compactor.compacting()
    }

    /// The dirty partitions that are not being compacted, with the reason.
    pub fn not_compacted(&self) -> impl Iterator<Item = (TopicPartition, Skip)> {
        self.compactor.not_compacted()
    }

    /// Segments that compaction has replaced since startup.
    pub fn segments_compacted(&self) -> u64 {
        self.compactor.segments_compacted()
    }

    /// The number of places that are damaged and not repaired.
    pub fn damaged_places(&self) -> usize {
        self.scrubber.damaged_places()
    }

    /// When [`Store::tick_scrubbing`] has something to do.
    pub fn scrubbing_deadline(&self) -> Option<Instant> {
        self.scrubber.deadline()
    }

    /// Sets the rate limit for moves.
    pub fn set_move_rate(&mut self, bytes_per_second: u64) {
        self.moves.set_move_rate(bytes_per_second);
    }

    /// The bytes copied so far of a moving partition, and the offset that the copy has reached.
    pub fn moved(&self, id: TopicPartition) -> Option<(u64, Offset)> {
        self.moves.moved(id)
    }

    /// Number of partitions moved to another log directory since startup.
    pub fn partitions_moved(&self) -> u64 {
        self.moves.partitions_moved()
    }

    /// The partition that is complete in both directories, and the id of its target directory.
    pub fn undecided_move(&self) -> Option<(TopicPartition, Uuid)> {
        self.moves.undecided_move()
    }
}

/// The limits that shards lend to each other. A `resize` method moves a limit towards a target, and
/// returns the new limit. That stays above the target while its bytes are in use.
impl Store {
    /// Whether the start is over, and the stop has not begun.
    pub fn may_resize(&self) -> bool {
        self.is_recovered && !self.is_stopping && self.is_open()
    }

    /// The memory for tails of a shard that neither lends nor borrows.
    pub fn tail_share_bytes(&self) -> usize {
        self.config.tail_bytes_max
    }

    pub fn resize_tails(&mut self, target: usize) -> usize {
        self.tails.resize(target, &mut self.table)
    }

    /// The least disk space for the write-ahead logs.
    pub fn logs_bytes_min(&self) -> u64 {
        self.config.wal.bytes_min() * self.lanes.len() as u64
    }

    pub fn logs_target_bytes(&self) -> u64 {
        self.config.wal.bytes_max
    }

    pub fn resize_logs(&mut self, target: u64, checkpoint_bytes_max: u64) -> u64 {
        let Self { lanes, config, table, out, .. } = self;
        config.wal.bytes_max = target;
        config.checkpoint_bytes = checkpoint_bytes_max.min(target / CHECKPOINTS_PER_LOG);
        let each = (target / lanes.len() as u64).max(config.wal.bytes_min());
        target + lanes.resize(each, table, out)
    }

    /// The memory for a compaction's keys of a shard that neither lends nor borrows.
    pub fn key_map_share_bytes(&self) -> usize {
        self.config.compaction.map_bytes_max
    }

    /// The number of compactions that ended early, for lack of memory for keys.
    pub fn short_compactions(&self) -> u64 {
        self.compactor.short_passes
    }

    pub fn resize_key_map(&mut self, target: usize) -> usize {
        self.compactor.resize_map(target)
    }
}
