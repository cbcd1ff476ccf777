//! Checkpoints. A checkpoint syncs the segments, records each partition's progress, and frees the
//! write-ahead log files that recovery no longer needs.
//!
//! The order is: sync the changed segments and their file names; capture their partitions' state;
//! wait until the write-ahead log is durable as far as that state relies on it; durably write one
//! of the two alternating checkpoint files (slots); recycle write-ahead log files.

use core::fmt;
use std::collections::VecDeque;

use flatbuffers::FlatBufferBuilder;

use super::append::Lack;
use super::{Owner, Store, StoreEvent, StoreFault, record};
use crate::io::{DiskError, DiskOp, DiskQueue, DiskResult};
use crate::planted::{Bug, planted};
use crate::types::{Instant, Lsn, Now, Offset, PartitionSequence};
use crate::wal::{SLOT_NAMES, SlotWriter};

/// Maximum partitions whose segments are synced concurrently.
const SYNCS_AT_ONCE: usize = 16;

const TOKEN_SLOT: u32 = 0;
const TOKEN_NAME: u32 = 1;

/// Progress of the current checkpoint.
#[derive(Debug)]
enum Phase {
    Idle,
    /// Syncing segments. Holds the indexes of the partitions whose sync is queued or in flight.
    Syncing {
        waiting: VecDeque<u32>,
        under_way: Vec<u32>,
    },
    /// Waiting until the write-ahead log is durable up to `lsn`, since the captured state relies on
    /// those entries.
    AwaitingCommit {
        lsn: Lsn,
    },
    /// Writing the checkpoint file. Once it is durable, replay starts at the write-ahead log file
    /// `generation`.
    Writing {
        generation: u64,
        drains: bool,
    },
}

pub(super) struct Checkpointer {
    phase: Phase,
    /// Partitions with changes that no checkpoint has recorded.
    changed: Vec<u32>,
    /// The last checkpoint record of each partition, by the partition's index in the store.
    records: Vec<Option<Vec<u8>>>,
    builder: FlatBufferBuilder<'static>,
    number: u64,
    last_begin: Instant,
    last_end: Instant,
    last_bytes: u64,
    /// Generation number of the newest write-ahead log file when the last checkpoint began.
    last_generation: u64,
    /// Free bytes in the write-ahead log when the last checkpoint began.
    last_free_bytes: u64,
    hurried: bool,
    /// Set if the last write of the checkpoint file found the device full. Meanwhile neither the
    /// logged bytes nor `hurried` trigger a checkpoint.
    refused: bool,
    /// Set if the last checkpoint freed nothing for waiting appends, and the device has no room for
    /// more files.
    in_vain: bool,
    /// Set once a checkpoint has made the write-ahead logs of previous runs unnecessary.
    drained: bool,
    /// Progress of the final checkpoint at shutdown.
    stop: StopPhase,
    /// Index and sequence number of each partition that the last checkpoint recorded. A partition
    /// whose sequence number stays the same is idle.
    resting: Vec<(u32, PartitionSequence)>,
    /// Generation of the oldest write-ahead log file with metadata entries that are not in a
    /// metadata snapshot yet.
    metadata_generation: Option<u64>,
}

impl fmt::Debug for Checkpointer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Checkpointer({:?})", self.phase)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum StopPhase {
    Running,
    Closing,
    Closed,
}

impl Checkpointer {
    pub(super) fn new() -> Self {
        Self {
            phase: Phase::Idle,
            changed: Vec::new(),
            records: Vec::new(),
            builder: FlatBufferBuilder::new(),
            number: 0,
            last_begin: Instant::new(0),
            last_end: Instant::new(0),
            last_bytes: 0,
            last_generation: 0,
            last_free_bytes: 0,
            hurried: false,
            refused: false,
            in_vain: false,
            drained: false,
            stop: StopPhase::Running,
            resting: Vec::new(),
            metadata_generation: None,
        }
    }

    /// Registers a new partition and marks it as changed. Its state may so far be only in a
    /// previous run's write-ahead log, so the next checkpoint must record it.
    pub(super) fn added(&mut self, slot: u32) {
        if self.records.len() <= slot as usize {
            self.records.resize(slot as usize + 1, None);
        }
        self.records[slot as usize] = None;
        self.changed.push(slot);
    }

    /// Unregisters a partition. Returns its last checkpoint record.
    pub(super) fn removed(&mut self, slot: u32) -> Option<Vec<u8>> {
        self.records[slot as usize].take()
    }

    /// Stops syncing a partition's log, but keeps its last checkpoint record.
    pub(super) fn set_aside(&mut self, slot: u32) {
        self.changed.retain(|changed| *changed != slot);
        if let Phase::Syncing { waiting, under_way } = &mut self.phase {
            waiting.retain(|waiting| *waiting != slot);
            under_way.retain(|syncing| *syncing != slot);
        }
    }

    /// Marks a partition as changed since a checkpoint last recorded it.
    pub(super) fn changed(&mut self, slot: u32) {
        self.changed.push(slot);
    }

    /// The reusable builder for checkpoint records.
    pub(super) fn builder(&mut self) -> &mut FlatBufferBuilder<'static> {
        &mut self.builder
    }

    pub(super) fn changed_count(&self) -> usize {
        self.changed.len()
    }

    /// The last instant at which a checkpoint was running: `now` during one, else the end of the
    /// last one.
    #[inline]
    pub(super) fn ran_until(&self, now: Instant) -> Instant {
        if matches!(self.phase, Phase::Idle) { self.last_end } else { now }
    }

    /// Starts the next checkpoint early, because appends wait for the room that it frees.
    pub(super) fn hurry(&mut self) {
        self.hurried = true;
    }

    /// Whether checkpoints cannot free room because the device is full, so that waiting appends
    /// need disk space first.
    pub(super) fn is_in_vain(&self) -> bool {
        self.in_vain
    }

    /// Allows another checkpoint attempt now that the device may have space. If appends are waiting
    /// (`waits`), the attempt starts at once.
    pub(super) fn retry(&mut self, waits: bool) {
        self.refused = false;
        self.in_vain = false;
        self.hurried |= waits;
    }

    /// Whether this shard no longer needs the write-ahead logs of previous runs.
    pub(super) fn is_drained(&self) -> bool {
        self.drained
    }

    /// Whether a checkpoint has been running for longer than `interval`, as on a stalled disk.
    pub(super) fn is_overdue(&self, now: Instant, interval: core::time::Duration) -> bool {
        !matches!(self.phase, Phase::Idle) && now.since(self.last_begin) > interval
    }

    pub(super) fn is_refused(&self) -> bool {
        self.refused
    }
}

impl Store {
    /// Whether a checkpoint would record anything new.
    fn has_checkpoint_work(&self) -> bool {
        let Checkpointer { refused, changed, .. } = &self.checkpointer;
        !changed.is_empty() || *refused || self.transfers.awaits_checkpoint()
    }

    pub(super) fn checkpoint_deadline(&self) -> Option<Instant> {
        let Checkpointer { resting, phase, last_begin, .. } = &self.checkpointer;
        ((self.has_checkpoint_work() || !resting.is_empty()) && matches!(phase, Phase::Idle))
            .then(|| last_begin.after(self.config.checkpoint_interval))
    }

    /// Sets the generation of the oldest write-ahead log file with metadata entries that are not in
    /// a metadata snapshot yet.
    pub fn set_metadata_generation(&mut self, generation: Option<u64>) {
        let freed = generation > self.checkpointer.metadata_generation || generation.is_none();
        self.checkpointer.metadata_generation = generation;
        if freed && self.waits_for_checkpoint() {
            // A new metadata snapshot has made old write-ahead log files unnecessary. Run a
            // checkpoint now to free them for the waiting appends.
            self.checkpointer.hurry();
        }
    }

    /// Whether appends wait for a checkpoint to free room.
    pub(super) fn waits_for_checkpoint(&self) -> bool {
        self.room_wanted > Some(Lack::Commit)
    }

    /// Whether the next checkpoint is due already while this one runs.
    pub(super) fn checkpoint_is_late(&self) -> bool {
        !matches!(self.checkpointer.phase, Phase::Idle)
            && self.wal.written().1 - self.checkpointer.last_bytes >= self.config.checkpoint_bytes
    }

    /// Whether all partitions are recovered, so that a checkpoint would omit none.
    fn speaks_for_all(&self) -> bool {
        self.recovered || (planted(Bug::CheckpointBeforeRecovery) && self.is_open())
    }

    pub(super) fn tick_checkpoint(&mut self, now: Now) {
        let due = self.checkpoint_deadline();
        if self.speaks_for_all() && due.is_some_and(|due| due <= now.instant) {
            self.rest_idle();
            self.checkpointer.last_begin = now.instant;
            if self.has_checkpoint_work() {
                self.begin_checkpoint(now);
            }
        }
        self.continue_checkpoint(now);
    }

    /// Starts a checkpoint if one is needed, and advances the current one as far as possible.
    pub(super) fn continue_checkpoint(&mut self, now: Now) {
        if matches!(self.checkpointer.phase, Phase::Idle) {
            let logged = self.wal.written().1 - self.checkpointer.last_bytes;
            let wanted = self.checkpointer.hurried
                || logged >= self.config.checkpoint_bytes
                || !self.checkpointer.drained;
            let closing = self.stopping && self.checkpointer.stop != StopPhase::Closed;
            let needed = closing || (wanted && !self.checkpointer.refused);
            if !needed || !self.speaks_for_all() {
                return;
            }
            self.begin_checkpoint(now);
        }
        self.sync_partitions();
        if let Phase::AwaitingCommit { lsn } = self.checkpointer.phase
            && self.wal.durable_lsn() >= lsn
        {
            self.write_slot();
        }
    }

    fn begin_checkpoint(&mut self, now: Now) {
        assert!(self.speaks_for_all(), "a checkpoint speaks for every partition");
        if self.stopping && self.checkpointer.stop == StopPhase::Running && self.is_quiet() {
            self.close_partitions();
        }
        let checkpointer = &mut self.checkpointer;
        checkpointer.last_begin = now.instant;
        checkpointer.last_bytes = self.wal.written().1;
        checkpointer.last_generation = self.wal.newest_generation();
        checkpointer.last_free_bytes = self.wal.free_bytes();
        checkpointer.hurried = false;
        let mut changed = std::mem::take(&mut checkpointer.changed);
        // Also wait for the segment syncs of partitions that bypass the write-ahead log. If such a
        // sync stalls, checkpoints that did not wait would repeat without freeing a file, and each
        // would use up more of the write-ahead log's reserved room.
        let awaits_segment =
            |slot: &u32| self.bypass.awaits_segment(*slot, &self.partitions[*slot as usize].log);
        changed.extend(self.bypass.slots().filter(awaits_segment));
        changed.sort_unstable();
        changed.dedup();
        let waiting = VecDeque::from(changed);
        checkpointer.phase = Phase::Syncing { waiting, under_way: Vec::new() };
    }

    /// Whether no append is waiting to become durable.
    fn is_quiet(&self) -> bool {
        self.wal.is_idle() && self.bypass.is_empty()
    }

    /// Seals the active segment of every partition for shutdown.
    fn close_partitions(&mut self) {
        self.checkpointer.stop = StopPhase::Closing;
        let slots: Vec<u32> = self.slots_in_order();
        for slot in &slots {
            let partition = &mut self.partitions[*slot as usize];
            let snapshot = partition.producers.snapshot();
            let snapshot = (!partition.producers.is_empty()).then_some(snapshot);
            let mut queue = DiskQueue::new(Owner::Log(*slot).encode(), &mut self.requests);
            partition.log.stop(snapshot, &mut queue);
        }
        self.checkpointer.changed = slots;
    }

    /// The indexes of all partitions that are online and not deleted.
    fn slots_in_order(&self) -> Vec<u32> {
        let slots = self.partitions.iter().filter_map(|(slot, partition)| {
            let slot = u32::try_from(slot).expect("few");
            let is_online = self.directories.is_online(partition.log.log_directory());
            // A deleted partition stays in `partitions` until its last commit completes.
            (is_online && self.slots.get(&partition.id) == Some(&slot)).then_some(slot)
        });
        slots.collect()
    }

    fn sync_partitions(&mut self) {
        let Phase::Syncing { waiting, under_way } = &mut self.checkpointer.phase else { return };
        let mut taken = Vec::new();
        loop {
            while under_way.len() < SYNCS_AT_ONCE
                && let Some(slot) = waiting.pop_front()
            {
                if !self.bypass.has(slot) {
                    let mut queue = DiskQueue::new(Owner::Log(slot).encode(), &mut self.requests);
                    self.partitions[slot as usize].log.sync(&mut queue);
                }
                under_way.push(slot);
            }
            // A partition that bypasses the write-ahead log may always have new unsynced appends.
            // So wait only for its current segment sync, not until all its bytes are synced.
            let is_synced = |slot: &u32| {
                let log = &self.partitions[*slot as usize].log;
                match self.bypass.has(*slot) {
                    true => !self.bypass.awaits_segment(*slot, log),
                    false => log.is_synced(),
                }
            };
            let Some(at) = under_way.iter().position(is_synced) else { break };
            taken.push(under_way.swap_remove(at));
        }
        let done = waiting.is_empty() && under_way.is_empty();
        for slot in taken {
            self.take_state(slot);
            self.carry_old_block(slot);
        }
        if done {
            self.slots_in_order().into_iter().for_each(|slot| self.carry_old_block(slot));
            self.checkpointer.phase = Phase::AwaitingCommit { lsn: self.wal.last_lsn() };
        }
    }

    /// Records the state of a partition whose segments have been synced for this checkpoint.
    fn take_state(&mut self, slot: u32) {
        if self.bypass.has(slot) {
            if let Some(state) = self.take_logged_state(slot) {
                self.checkpointer.records[slot as usize] = Some(state);
            }
            return self.checkpointer.changed.push(slot);
        }
        self.bypass.recorded(slot);
        self.partitions[slot as usize].recorded();
        self.checkpointer.records[slot as usize] = Some(self.record_of(slot));
        let partition = &self.partitions[slot as usize];
        self.checkpointer.resting.push((slot, partition.sequence));
        if !partition.log.is_clean() {
            // A new segment was started during the sync and is not synced yet. Keep the partition
            // marked as changed, so that the next checkpoint syncs it even without further appends.
            self.checkpointer.changed.push(slot);
        }
    }

    /// The state of a partition as a checkpoint would take it now.
    pub(super) fn record_of(&mut self, slot: u32) -> Vec<u8> {
        let partition = &self.partitions[slot as usize];
        let log = partition.log.checkpoint();
        record::encode(&mut self.checkpointer.builder, partition, &log, partition.sequence)
    }

    /// Copies a segment's partial last block into the newest write-ahead log file, if the partition
    /// needs an older write-ahead log file only for that block. The older file can then be
    /// recycled.
    fn carry_old_block(&mut self, slot: u32) {
        // A file counts as old if it precedes the one that was newest when this checkpoint began.
        // So a block that this checkpoint has already copied is not copied again.
        let Checkpointer { last_generation, drained, metadata_generation, .. } = self.checkpointer;
        let partition = &self.partitions[slot as usize];
        let needed =
            partition.needed_generation().filter(|needed| *needed < last_generation.max(1));
        let Some(needed) = needed else { return };
        // Copying helps only if the oldest write-ahead log file can then be recycled. It cannot
        // while recovery needs previous runs' logs, or metadata or a transfer needs that file.
        let oldest = self.wal.oldest_generation();
        let mut kept = metadata_generation.into_iter().chain(self.transfers.kept_generation());
        let frees = drained && kept.all(|generation| generation > oldest);
        let old = needed == 0 || (frees && self.wal.wants_files());
        if old && self.bypass.has(slot) {
            self.bypass.want_state(slot);
        } else if old && partition.is_recorded() && partition.log.is_clean() {
            self.carry(slot, false);
        }
    }

    /// Releases the memory and files of partitions that have been idle since the last checkpoint.
    fn rest_idle(&mut self) {
        for (slot, sequence) in std::mem::take(&mut self.checkpointer.resting) {
            if let Some(partition) = self.partitions.get_mut(slot as usize)
                && partition.sequence == sequence
            {
                partition.log.rest_if_small(&mut self.chunks);
            }
        }
    }

    fn write_slot(&mut self) {
        self.cover_arrivals();
        let needed =
            || self.partitions.iter().filter_map(|(_, partition)| partition.needed_generation());
        self.wal.set_carried(needed().count() + self.marker_reserve());
        // The final checkpoint points past the newest write-ahead log file, so that startup replays
        // nothing after a clean stop.
        let closed = u64::from(self.checkpointer.stop == StopPhase::Closing);
        let newest = self.wal.newest_generation() + closed;
        let metadata = self.checkpointer.metadata_generation;
        if metadata.is_some_and(|generation| generation < newest) {
            self.events.push(StoreEvent::MetadataIsOld);
        }
        let departed = self.transfers.departed_generation();
        let needed = needed().chain(metadata).chain(departed).min().unwrap_or(newest);
        // Generation 0 stands for the write-ahead logs of previous runs. This checkpoint makes them
        // unnecessary if nothing needs that generation.
        let drains = needed > 0;
        let mut generation = needed.max(self.wal.oldest_generation());
        if planted(Bug::RecycleBeforeSync) {
            generation = newest;
        }
        let checkpointer = &mut self.checkpointer;
        checkpointer.number += 1;
        let mut writer = SlotWriter::default();
        let records = checkpointer.records.iter().flatten().chain(self.transfers.kept_records());
        records.for_each(|record| writer.push(record));
        let bytes = writer.finish(self.wal.id(), checkpointer.number, generation);
        let slots = if planted(Bug::OverwriteSlot) { 1 } else { SLOT_NAMES.len() as u64 };
        let name = SLOT_NAMES[(checkpointer.number % slots) as usize];
        let path = self.wal.directory().join(name);
        checkpointer.phase = Phase::Writing { generation, drains };
        let mut queue = DiskQueue::new(Owner::Checkpoint.encode(), &mut self.requests);
        queue.push(TOKEN_SLOT, DiskOp::WriteFile { path, bytes });
    }

    pub(super) fn checkpoint_completed(
        &mut self,
        token: u32,
        result: DiskResult,
        now: Now,
    ) -> Result<(), StoreFault> {
        let refused = matches!(result, Err(DiskError::Full));
        if refused && self.checkpointer.stop == StopPhase::Running {
            // The device is full. The previous checkpoint stays valid; retry when there is space.
            self.checkpointer.number -= 1;
            self.checkpointer.phase = Phase::Idle;
            self.checkpointer.refused = true;
            self.checkpointer.in_vain = self.waits_for_checkpoint();
            return Ok(());
        }
        result.map_err(StoreFault::Checkpoint)?;
        self.checkpointer.refused = false;
        if token == TOKEN_SLOT && self.checkpointer.number <= SLOT_NAMES.len() as u64 {
            let path = self.wal.directory().clone();
            let mut queue = DiskQueue::new(Owner::Checkpoint.encode(), &mut self.requests);
            queue.push(TOKEN_NAME, DiskOp::SyncDirectory { path });
            return Ok(());
        }
        let Phase::Writing { generation, drains } = self.checkpointer.phase else {
            unreachable!("a slot was being written")
        };
        let freed = self.wal.recycle(generation);
        self.figures.checkpointed(self.checkpointer.last_begin, now.instant);
        self.checkpointer.last_end = now.instant;
        self.checkpointer.phase = Phase::Idle;
        // Do not give up on freeing room while partitions bypass the write-ahead log: once they log
        // their state, a later checkpoint can recycle the files that they still need.
        let is_last = self.bypass.is_empty() && self.wal.is_starved();
        // Another checkpoint is worth trying if this one increased the free room in the write-ahead
        // log, or if some partitions still have unrecorded changes.
        let has_gained = freed && self.wal.free_bytes() > self.checkpointer.last_free_bytes;
        let another_helps = has_gained || !self.checkpointer.changed.is_empty();
        if self.waits_for_checkpoint() && another_helps && self.wal.wants_files() {
            self.checkpointer.hurry();
        }
        self.checkpointer.in_vain = self.waits_for_checkpoint() && is_last && !another_helps;
        if drains && !self.checkpointer.drained {
            self.checkpointer.drained = true;
            self.wal.set_earlier_bytes(0);
            self.events.push(StoreEvent::Drained);
        }
        self.release_sources();
        if self.checkpointer.stop == StopPhase::Closing {
            self.checkpointer.stop = StopPhase::Closed;
            self.events.push(StoreEvent::Stopped);
        }
        if self.room_wanted == Some(Lack::Memory)
            && !self.chunks.has_room(self.chunks.bytes_max() / 2)
        {
            self.relieve();
        }
        self.segments_recorded();
        self.expire_producers(now);
        Ok(())
    }

    /// Tells each log which of its segments the durable checkpoint refers to. Recovery no longer
    /// needs earlier segments.
    fn segments_recorded(&mut self) {
        for (slot, partition) in &mut self.partitions {
            if !self.directories.is_online(partition.log.log_directory()) {
                continue;
            }
            let owner = Owner::Log(u32::try_from(slot).expect("few"));
            let mut queue = DiskQueue::new(owner.encode(), &mut self.requests);
            let segment = partition.recorded_segment();
            if segment > Offset::ZERO {
                partition.log.set_checkpointed(segment, &mut queue);
            }
        }
    }

    fn expire_producers(&mut self, now: Now) {
        for (_, partition) in &mut self.partitions {
            partition.producers.expire(now, self.config.producer_expiry);
        }
    }
}
