//! Decides whether an entry has room in a write-ahead log, and keeps the appends that wait for room
//! in their order of arrival. Each lane has its own queue.

use core::time::Duration;
use std::collections::VecDeque;

use super::stall::stall_event;
use super::{Committer, LaneIndex, with_carried};
use crate::io::MemoryRange;
use crate::record::BatchHeader;
use crate::store::append::AppendClass;
use crate::store::directories::Directories;
use crate::store::output::Outputs;
use crate::store::table::{PartitionTable, StoredPartition};
use crate::store::{AppendError, Owner, Reply, StoreConfig, StoreEvent};
use crate::types::{Instant, Now, Timestamp, TopicPartition};
use crate::wal::RoomWatch;

/// The reason why appends wait, ordered by the effort needed to resolve it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Lack {
    /// The commit in flight must complete. This is normal under full load.
    Commit,
    /// The lane's checkpoint must free room in its log, its share of memory or its device.
    Checkpoint,
    /// All lanes must sync their segments, so that chunks of the in-memory tails can be evicted.
    Memory,
}

/// Free bytes required in the write-ahead log and in memory before waiting appends are retried.
const ROOM_BYTES: usize = 1 << 20;

/// An append that waits for room, with a copy of its body.
#[derive(Debug)]
pub(crate) struct Queued {
    pub(crate) class: AppendClass,
    pub(crate) id: TopicPartition,
    pub(crate) header: BatchHeader,
    pub(crate) body: MemoryRange,
    pub(crate) log_append_time: Option<Timestamp>,
    pub(crate) reply: Option<Reply>,
}

/// The appends that wait for room in one lane.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    /// Appends that wait for room, in arrival order. New appends queue after them.
    queued: VecDeque<Queued>,
    /// Appends that wait for a reason specific to their partition: it is finishing a move to
    /// another log directory, or too many of its bytes await a segment sync. These appends do not
    /// block appends to other partitions.
    held_back: VecDeque<Queued>,
    /// Set if `Store::has_room` has deferred a request since the last [`StoreEvent::Room`].
    requests_wait: bool,
    /// The most serious shortage that appends have met since the last [`StoreEvent::Room`].
    lack: Option<Lack>,
    /// Bytes needed by the largest waiting append.
    pub(super) wanted_bytes: usize,
    pub(super) room: RoomWatch,
}

impl Admission {
    pub(super) fn len(&self) -> usize {
        self.queued.len() + self.held_back.len()
    }

    pub(crate) fn has_queued_for(&self, id: TopicPartition) -> bool {
        self.queued.iter().chain(&self.held_back).any(|queued| queued.id == id)
    }

    /// Whether appends wait for room.
    pub(crate) fn has_queued(&self) -> bool {
        !self.queued.is_empty()
    }

    pub(crate) fn lack(&self) -> Option<Lack> {
        self.lack
    }

    /// Moves the held-back appends to the front of the queue for room. They arrived before every
    /// append in that queue, so this keeps the arrival order.
    fn release(&mut self) {
        while let Some(last) = self.held_back.pop_back() {
            self.queued.push_front(last);
            self.lack = self.lack.max(Some(Lack::Commit));
        }
    }

    /// Takes a partition's appends, oldest first.
    pub(super) fn take(&mut self, id: TopicPartition) -> VecDeque<Queued> {
        let mut taken = VecDeque::new();
        for queue in [&mut self.held_back, &mut self.queued] {
            let (mut own, others) = queue.drain(..).partition(|queued| queued.id == id);
            *queue = others;
            taken.append(&mut own);
        }
        taken
    }

    pub(super) fn hold_back(&mut self, appends: VecDeque<Queued>) {
        self.held_back.extend(appends);
    }
}

impl Committer {
    /// Whether an append has room in its lane, on its device and in memory. If not, notes what the
    /// append waits for. `make_memory` evicts chunks, so it runs only if nothing else is lacking.
    #[inline]
    pub(crate) fn admit(
        &mut self,
        (slot, bytes): (u32, usize),
        defers: bool,
        make_memory: impl FnOnce(&mut PartitionTable) -> bool,
        directories: &Directories,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) -> bool {
        let index = table[slot].lane();
        let lane = &mut self.lanes[index];
        let mut log_lack = || if defers { None } else { lane.lacks(with_carried(bytes)) };
        let lack = match directories.make_space(slot, bytes, table, out) {
            true => log_lack().or_else(|| (!make_memory(table)).then_some(Lack::Memory)),
            false => Some(Lack::Checkpoint),
        };
        let Some(lack) = lack else { return true };
        self.wait_for(index, lack, with_carried(bytes), out);
        false
    }

    #[inline]
    fn is_device_full(&self, lane: LaneIndex, directories: &Directories) -> bool {
        match lane {
            LaneIndex::FIRST => directories.are_full(),
            _ => directories.is_full(self.lanes[lane].directory()),
        }
    }

    /// Why appends totalling `bytes` must wait, if they must. Appends that will be refused do not.
    #[inline]
    pub(crate) fn lacks(
        &mut self,
        lane: LaneIndex,
        bytes: usize,
        make_memory: impl FnOnce() -> bool,
        directories: &Directories,
    ) -> Option<Lack> {
        if self.is_device_full(lane, directories)
            || self.lanes[lane].is_closed()
            || self.refuses_bytes(lane, bytes)
        {
            return None;
        }
        self.lanes[lane].lacks(bytes).or_else(|| (!make_memory()).then_some(Lack::Memory))
    }

    /// Notes that appends of `bytes` are waiting for the reason `lack`. [`StoreEvent::Room`] is
    /// emitted when they can be retried.
    pub(crate) fn wait_for(&mut self, on: LaneIndex, lack: Lack, bytes: usize, out: &mut Outputs) {
        let admission = &mut self.lanes[on].admission;
        admission.lack = admission.lack.max(Some(lack));
        admission.wanted_bytes = admission.wanted_bytes.max(bytes);
        match lack {
            Lack::Commit => return,
            Lack::Checkpoint => self.want_checkpoint(on, out),
            Lack::Memory => out.want_checkpoint(),
        }
        out.figures_mut().shortages += 1;
    }

    /// Refuses a partition's queued appends, which belong to a leadership that has ended.
    pub(crate) fn refuse_queued(
        &mut self,
        slot: u32,
        now: Now,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        table[slot].unsettled.queued = 0;
        let partition = &mut table[slot];
        for queued in self.lanes[partition.lane()].admission.take(partition.id) {
            let Some(reply) = queued.reply else { continue };
            partition.producers.refused(&queued.header, now);
            out.events().push(StoreEvent::Appended(reply, Err(AppendError::NotHere)));
        }
    }

    /// Lets all held-back appends try again.
    pub(crate) fn release_appends(&mut self) {
        self.lanes.iter_mut().for_each(|lane| lane.admission.release());
    }

    /// Defers a request of `bytes` that meets a `lack`, or that would overtake deferred requests.
    /// Returns whether the request may proceed.
    pub(crate) fn admit_request(
        &mut self,
        lack: Option<Lack>,
        bytes: usize,
        out: &mut Outputs,
    ) -> bool {
        let lack = lack.or(self.lanes.first.admission.requests_wait.then_some(Lack::Commit));
        let Some(lack) = lack else { return true };
        self.lanes.first.admission.requests_wait = true;
        self.wait_for(LaneIndex::FIRST, lack, bytes, out);
        false
    }

    /// Queues an append. `is_held_back` means that its partition has a reason of its own to wait.
    pub(crate) fn enqueue(&mut self, lane: LaneIndex, queued: Queued, is_held_back: bool) {
        let admission = &mut self.lanes[lane].admission;
        if admission.queued.is_empty() && is_held_back {
            return admission.held_back.push_back(queued);
        }
        admission.lack = admission.lack.max(Some(Lack::Commit));
        admission.queued.push_back(queued);
    }

    /// Takes the queue for another attempt. [`Committer::end_retry`] must follow.
    pub(crate) fn begin_retry(&mut self, lane: LaneIndex) -> VecDeque<Queued> {
        let admission = &mut self.lanes[lane].admission;
        (admission.lack, admission.wanted_bytes) = (None, 0);
        std::mem::take(&mut admission.queued)
    }

    /// Takes back the appends that still have no room, and wakes the deferred requests.
    pub(crate) fn end_retry(&mut self, lane: LaneIndex, rest: VecDeque<Queued>, out: &mut Outputs) {
        let admission = &mut self.lanes[lane].admission;
        admission.queued = rest;
        if std::mem::take(&mut admission.requests_wait) || admission.lack.is_none() {
            out.events().push(StoreEvent::Room);
        }
    }

    /// The room from which waiting appends are worth retrying.
    pub(crate) fn retry_bytes(&self, lane: LaneIndex, config: &StoreConfig) -> usize {
        let mut bytes = ROOM_BYTES.min(config.wal.commit_bytes_max);
        if self.lanes[lane].wal().is_starved() {
            // The write-ahead log cannot grow, so a retry helps only once the largest waiting
            // append fits in the existing files.
            bytes = bytes.max(self.lanes[lane].admission.wanted_bytes);
        }
        bytes
    }

    /// Whether `bytes` would wait for room in a write-ahead log that cannot make any.
    pub(crate) fn refuses_bytes(&mut self, lane: LaneIndex, bytes: usize) -> bool {
        self.claim_lacks_space(lane)
            || self.lanes[lane].lacks_space()
            || ((self.checkpoints_are_in_vain(lane)
                || self.lanes[lane].admission.room.is_blocked())
                && self.lanes[lane].lacks(with_carried(bytes)) == Some(Lack::Checkpoint))
    }

    /// Whether appends to this partition must wait for a reason that does not affect other
    /// partitions.
    pub(crate) fn holds_back(
        &self,
        slot: u32,
        config: &StoreConfig,
        directories: &Directories,
        table: &PartitionTable,
    ) -> bool {
        let partition = &table[slot];
        self.lanes[partition.lane()].watch.is_refusing()
            || partition.is_paused()
            || self.round_is_full(slot, config, directories, table)
    }

    /// Whether a log has room for an entry of `bytes` that overtakes waiting appends.
    pub(crate) fn has_urgent_room(
        &mut self,
        lane: LaneIndex,
        bytes: usize,
        directories: &Directories,
        out: &mut Outputs,
    ) -> bool {
        // On a full device the entry may use the write-ahead log's reserved room, because the entry
        // may record a deletion that frees disk space.
        let is_full = self.is_device_full(lane, directories) || self.checkpoints_are_in_vain(lane);
        let has_room = self.lanes[lane].has_urgent_room(bytes, is_full);
        // Only a checkpoint frees write-ahead log room, and on an idle shard no append would
        // request one.
        if !has_room && !self.lacks_checkpoint(lane) {
            self.wait_for(lane, Lack::Checkpoint, bytes, out);
        }
        has_room
    }

    /// Whether appends to this log wait for a checkpoint.
    #[inline]
    pub(super) fn lacks_checkpoint(&self, lane: LaneIndex) -> bool {
        self.lanes[lane].admission.lack > Some(Lack::Commit)
    }

    /// Whether an append without room is refused, because it would wait for a hung disk or for
    /// a slow move.
    pub(crate) fn refuses_waiting(&mut self, partition: &StoredPartition) -> bool {
        self.lanes[partition.lane()].watch.refuses()
            || (partition.is_paused() && self.stalls.pause.is_stalled())
    }

    /// Notes a disk result. Returns the lane whose writes have made progress, if any. Reads do not
    /// count: the page cache and a frozen file system still serve them.
    pub(crate) fn disk_responded(
        &mut self,
        owner: Owner,
        table: &PartitionTable,
    ) -> Option<LaneIndex> {
        let lane = match owner {
            Owner::Log(slot) => table[slot].lane(),
            Owner::Wal | Owner::Lane(_) | Owner::Checkpoint | Owner::LaneCheckpoint(_) => {
                LaneIndex::of(owner)
            }
            _ => return None,
        };
        self.lanes[lane].watch.progressed();
        Some(lane)
    }

    /// Only this counts as the progress of a pause. A move that crawls holds back as many batches
    /// as one that stands still.
    pub(crate) fn move_ended(&mut self) {
        self.stalls.pause.progressed();
    }

    pub(crate) fn set_stall_interval(&mut self, interval: Duration) {
        self.stalls.interval = interval;
    }

    /// Looks for hung disks, if that is due. `is_moving` means that a move pauses appends.
    pub(crate) fn check_stalls(
        &mut self,
        now: Instant,
        is_moving: bool,
        directories: &Directories,
        table: &PartitionTable,
        out: &mut Outputs,
    ) {
        if now < self.stalls.next {
            return;
        }
        self.stalls.next = now.after(self.stalls.interval);
        if self.stalls.pause.check(is_moving || self.handovers.has_unsettled()).is_some() {
            self.release_appends();
        }
        for index in self.lanes.indexes() {
            let is_pending = self.awaits_own_disk(index, directories, table)
                || self.awaits_segments(index, table);
            let lane = &mut self.lanes[index];
            if let Some(is_stalled) = lane.watch.check(is_pending) {
                out.log(stall_event(&directories.place(lane.directory()).path, is_stalled));
                lane.admission.release();
            }
        }
    }

    /// Whether a lane has pending writes that wait neither for space nor for another lane.
    fn awaits_own_disk(
        &self,
        index: LaneIndex,
        directories: &Directories,
        table: &PartitionTable,
    ) -> bool {
        let lane = &self.lanes[index];
        let mut full = directories.spaces().filter(|it| it.is_full);
        let may_write = self.lanes.may_commit(index)
            && !lane.lacks_space()
            && !full.any(|it| self.lanes.of_directory(it.directory.index) == index);
        lane.awaits_commit()
            || (may_write
                && (lane.checkpointer.awaits_disk() || self.has_deferred_in(index, table)))
    }

    /// Whether a lane's round or checkpoint waits for segments that have their space. Only this shows
    /// that a full disk hangs, since it gets no commits.
    fn awaits_segments(&self, index: LaneIndex, table: &PartitionTable) -> bool {
        let queues = self.deferred.queues.iter().filter(|it| it.lane == index);
        let rounds = queues.flat_map(|it| &it.syncing).flat_map(|it| &it.slots[it.done..]);
        let mut slots = rounds.chain(self.lanes[index].checkpointer.syncing_slots());
        slots.any(|slot| table.log_awaits_disk(*slot) && !table[*slot].log.is_starved())
    }
}
