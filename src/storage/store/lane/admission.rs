//! Decides whether an entry has room in a write-ahead log, and keeps the appends that wait for room
//! in their order of arrival. Each lane has its own queue.

use std::collections::VecDeque;

use super::commit::with_carried;
use super::{Lane, LaneIndex};
use crate::io::MemoryRange;
use crate::record::BatchHeader;
use crate::store::append::AppendClass;
use crate::store::directories::Directories;
use crate::store::output::Outputs;
use crate::store::table::PartitionTable;
use crate::store::{AppendError, Reply, StoreConfig, StoreEvent};
use crate::types::{Now, Timestamp, TopicPartition};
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
    pub(crate) fn len(&self) -> usize {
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

    /// Whether appends wait for a checkpoint.
    #[inline]
    pub(crate) fn lacks_checkpoint(&self) -> bool {
        self.lack > Some(Lack::Commit)
    }

    /// Moves the held-back appends to the front of the queue for room. They arrived before every
    /// append in that queue, so this keeps the arrival order.
    pub(crate) fn release(&mut self) {
        while let Some(last) = self.held_back.pop_back() {
            self.queued.push_front(last);
            self.lack = self.lack.max(Some(Lack::Commit));
        }
    }

    /// Takes a partition's appends, oldest first.
    pub(crate) fn take(&mut self, id: TopicPartition) -> VecDeque<Queued> {
        let mut taken = VecDeque::new();
        for queue in [&mut self.held_back, &mut self.queued] {
            let (mut own, others) = queue.drain(..).partition(|queued| queued.id == id);
            *queue = others;
            taken.append(&mut own);
        }
        taken
    }

    pub(crate) fn hold_back(&mut self, appends: VecDeque<Queued>) {
        self.held_back.extend(appends);
    }

    /// Refuses a partition's queued appends, which belong to a leadership that has ended.
    pub(crate) fn refuse(
        &mut self,
        slot: u32,
        now: Now,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let partition = &mut table[slot];
        partition.unsettled.queued = 0;
        for queued in self.take(partition.id) {
            let Some(reply) = queued.reply else { continue };
            partition.producers.refused(&queued.header, now);
            out.events().push(StoreEvent::Appended(reply, Err(AppendError::NotHere)));
        }
    }

    /// Queues an append. `is_held_back` means that its partition has a reason of its own to wait.
    pub(crate) fn enqueue(&mut self, queued: Queued, is_held_back: bool) {
        if self.queued.is_empty() && is_held_back {
            return self.held_back.push_back(queued);
        }
        self.lack = self.lack.max(Some(Lack::Commit));
        self.queued.push_back(queued);
    }

    /// Takes the queue for another attempt. [`Admission::end_retry`] must follow.
    pub(crate) fn begin_retry(&mut self) -> VecDeque<Queued> {
        (self.lack, self.wanted_bytes) = (None, 0);
        std::mem::take(&mut self.queued)
    }

    /// Takes back the appends that still have no room, and wakes the deferred requests.
    pub(crate) fn end_retry(&mut self, rest: VecDeque<Queued>, out: &mut Outputs) {
        self.queued = rest;
        if std::mem::take(&mut self.requests_wait) || self.lack.is_none() {
            out.events().push(StoreEvent::Room);
        }
    }
}

impl Lane {
    /// Whether an append has room in the log, on its device and in memory. If not, notes what the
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
        let mut log_lack = || if defers { None } else { self.log.lacks(with_carried(bytes)) };
        let lack = match directories.make_space(slot, bytes, table, out) {
            true => log_lack().or_else(|| (!make_memory(table)).then_some(Lack::Memory)),
            false => Some(Lack::Checkpoint),
        };
        let Some(lack) = lack else { return true };
        self.wait_for(lack, with_carried(bytes), out);
        false
    }

    #[inline]
    fn is_device_full(&self, directories: &Directories) -> bool {
        match self.index {
            // This lane also serves the directories that have none.
            LaneIndex::FIRST => directories.are_full(),
            _ => directories.is_full(self.log.directory()),
        }
    }

    /// Why appends totalling `bytes` must wait, if they must. Appends that will be refused do not.
    #[inline]
    pub(crate) fn lacks(
        &mut self,
        bytes: usize,
        make_memory: impl FnOnce() -> bool,
        directories: &Directories,
    ) -> Option<Lack> {
        if self.is_device_full(directories) || self.log.is_closed() || self.refuses_bytes(bytes) {
            return None;
        }
        self.log.lacks(bytes).or_else(|| (!make_memory()).then_some(Lack::Memory))
    }

    /// Notes that appends of `bytes` are waiting for the reason `lack`. [`StoreEvent::Room`] is
    /// emitted when they can be retried.
    pub(crate) fn wait_for(&mut self, lack: Lack, bytes: usize, out: &mut Outputs) {
        let admission = &mut self.admission;
        admission.lack = admission.lack.max(Some(lack));
        admission.wanted_bytes = admission.wanted_bytes.max(bytes);
        match lack {
            Lack::Commit => return,
            Lack::Checkpoint => self.checkpoints.want(),
            Lack::Memory => out.want_checkpoint(),
        }
        out.figures_mut().shortages += 1;
    }

    /// Defers a request of `bytes` that meets a `lack`, or that would overtake deferred requests.
    /// Returns whether the request may proceed.
    #[inline]
    pub(crate) fn admit_request(
        &mut self,
        lack: Option<Lack>,
        bytes: usize,
        out: &mut Outputs,
    ) -> bool {
        let lack = lack.or(self.admission.requests_wait.then_some(Lack::Commit));
        let Some(lack) = lack else { return true };
        self.admission.requests_wait = true;
        self.wait_for(lack, bytes, out);
        false
    }

    /// The room from which waiting appends are worth retrying.
    pub(crate) fn retry_bytes(&self, config: &StoreConfig) -> usize {
        let bytes = ROOM_BYTES.min(config.wal.commit_bytes_max);
        // If the write-ahead log cannot grow, a retry helps only once the largest waiting append
        // fits in the existing files.
        if self.wal().is_starved() { bytes.max(self.admission.wanted_bytes) } else { bytes }
    }

    /// Whether `bytes` would wait for room in a write-ahead log that cannot make any.
    #[inline]
    pub(crate) fn refuses_bytes(&mut self, bytes: usize) -> bool {
        self.log.lacks_space()
            || ((self.checkpoints.are_in_vain() || self.admission.room.is_blocked())
                && self.log.lacks(with_carried(bytes)) == Some(Lack::Checkpoint))
    }

    /// Whether appends to this partition must wait for a reason that does not affect other
    /// partitions.
    #[inline]
    pub(crate) fn holds_back(
        &self,
        slot: u32,
        config: &StoreConfig,
        directories: &Directories,
        table: &PartitionTable,
    ) -> bool {
        self.watch.is_refusing()
            || table[slot].is_paused()
            || self.round_is_full(slot, config, directories, table)
    }

    /// Whether the log has room for an entry of `bytes` that overtakes waiting appends.
    pub(crate) fn has_urgent_room(
        &mut self,
        bytes: usize,
        directories: &Directories,
        out: &mut Outputs,
    ) -> bool {
        // On a full device the entry may use the write-ahead log's reserved room, because the entry
        // may record a deletion that frees disk space.
        let is_full = self.is_device_full(directories) || self.checkpoints.are_in_vain();
        let has_room = self.log.has_urgent_room(bytes, is_full);
        // Only a checkpoint frees write-ahead log room, and on an idle shard no append would
        // request one.
        if !has_room && !self.admission.lacks_checkpoint() {
            self.wait_for(Lack::Checkpoint, bytes, out);
        }
        has_room
    }

    /// Whether an append without room is refused, because it would wait for a hung disk.
    pub(crate) fn refuses_waiting(&mut self) -> bool {
        self.watch.refuses()
    }
}
