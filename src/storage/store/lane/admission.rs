//! Decides whether an entry has room in a write-ahead log, and keeps the appends that wait for room
//! in their order of arrival.

use std::collections::VecDeque;

use super::{CommitLane, Committer, LaneIndex, with_carried};
use crate::io::MemoryRange;
use crate::record::BatchHeader;
use crate::store::append::AppendClass;
use crate::store::directories::Directories;
use crate::store::output::Outputs;
use crate::store::table::{Claim, PartitionTable};
use crate::store::{AppendError, Reply, StoreConfig, StoreEvent};
use crate::types::{Now, Timestamp, TopicPartition};

/// The reason why appends wait, ordered by the effort needed to resolve it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Lack {
    /// The commit in flight must complete. This is normal under full load.
    Commit,
    /// A checkpoint must free room in the write-ahead log or on the device.
    Checkpoint,
    /// A checkpoint must sync the segments, so that chunks of the in-memory tails can be evicted.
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

/// The appends that wait for room.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    /// Appends that wait for room, in arrival order. New appends queue after them.
    queued: VecDeque<Queued>,
    /// Appends that wait for a reason specific to their partition: it is finishing a move to
    /// another log directory, too many of its bytes await a segment sync, or its lane is full. These
    /// appends do not block appends to other partitions.
    held_back: VecDeque<Queued>,
    /// Set if `Store::has_room` has deferred a request since the last [`StoreEvent::Room`].
    requests_wait: bool,
    /// The most serious shortage that appends have met since the last [`StoreEvent::Room`].
    lack: Option<Lack>,
    /// Bytes needed by the largest waiting append.
    wanted_bytes: usize,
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
}

impl Committer {
    /// Whether an append has room in its lane, on its device and in memory. If not, notes what the
    /// append waits for. `make_memory` evicts chunks, so it runs only if nothing else is lacking.
    #[inline]
    pub(crate) fn admit(
        &mut self,
        (slot, bytes): (u32, usize),
        bypasses: bool,
        make_memory: impl FnOnce(&mut PartitionTable) -> bool,
        directories: &Directories,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) -> bool {
        let index = table[slot].lane();
        let lane = &mut self.lanes[index];
        let mut log_lack = || if bypasses { None } else { lane.lacks(with_carried(bytes)) };
        if index != LaneIndex::FIRST
            && let Some(lack) = log_lack()
        {
            self.wait_for(index, lack, bytes, out);
            return false;
        }
        let lack = match directories.make_space(slot, bytes, table, out) {
            true => log_lack().or_else(|| (!make_memory(table)).then_some(Lack::Memory)),
            false => Some(Lack::Checkpoint),
        };
        let Some(lack) = lack else { return true };
        self.wait_for(LaneIndex::FIRST, lack, with_carried(bytes), out);
        false
    }

    /// Why appends totalling `bytes` must wait, if they must. Appends that will be refused do not.
    pub(crate) fn lacks(
        &mut self,
        bytes: usize,
        make_memory: impl FnOnce() -> bool,
        directories: &Directories,
    ) -> Option<Lack> {
        if directories.are_full() || self.refuses_bytes(LaneIndex::FIRST, bytes) {
            return None;
        }
        self.lanes.first.lacks(bytes).or_else(|| (!make_memory()).then_some(Lack::Memory))
    }

    /// Notes that appends of `bytes` are waiting for the reason `lack`. [`StoreEvent::Room`] is
    /// emitted when they can be retried. A lane other than the first holds back only its own.
    pub(crate) fn wait_for(&mut self, on: LaneIndex, lack: Lack, bytes: usize, out: &mut Outputs) {
        if on == LaneIndex::FIRST {
            self.admission.lack = self.admission.lack.max(Some(lack));
            self.admission.wanted_bytes = self.admission.wanted_bytes.max(bytes);
        } else {
            self.lanes[on].set_shortage(Some((lack, bytes)));
        }
        if lack > Lack::Commit {
            out.figures_mut().shortages += 1;
            out.want_checkpoint();
        }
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
        let partition = &mut table[slot].partition;
        for queue in [&mut self.admission.held_back, &mut self.admission.queued] {
            for queued in queue.iter().filter(|queued| queued.id == partition.id) {
                let Some(reply) = queued.reply else { continue };
                partition.producers.refused(&queued.header, now);
                out.events().push(StoreEvent::Appended(reply, Err(AppendError::NotHere)));
            }
            queue.retain(|queued| queued.id != partition.id);
        }
    }

    /// Moves the held-back appends to the front of the queue for room. They arrived before every
    /// append in that queue, so this keeps the arrival order.
    pub(crate) fn release_appends(&mut self) {
        while let Some(last) = self.admission.held_back.pop_back() {
            self.admission.queued.push_front(last);
            self.admission.lack = self.admission.lack.max(Some(Lack::Commit));
        }
    }

    /// Defers a request of `bytes` that meets a `lack`, or that would overtake deferred requests.
    /// Returns whether the request may proceed.
    pub(crate) fn admit_request(
        &mut self,
        lack: Option<Lack>,
        bytes: usize,
        out: &mut Outputs,
    ) -> bool {
        let lack = lack.or(self.admission.requests_wait.then_some(Lack::Commit));
        let Some(lack) = lack else { return true };
        self.admission.requests_wait = true;
        self.wait_for(LaneIndex::FIRST, lack, bytes, out);
        false
    }

    /// Queues an append. `is_held_back` means that its partition has a reason of its own to wait.
    pub(crate) fn enqueue(&mut self, queued: Queued, is_held_back: bool) {
        if self.admission.queued.is_empty() && is_held_back {
            return self.admission.held_back.push_back(queued);
        }
        self.admission.lack = self.admission.lack.max(Some(Lack::Commit));
        self.admission.queued.push_back(queued);
    }

    /// Takes the queue for another attempt. [`Committer::end_retry`] must follow.
    pub(crate) fn begin_retry(&mut self) -> VecDeque<Queued> {
        (self.admission.lack, self.admission.wanted_bytes) = (None, 0);
        std::mem::take(&mut self.admission.queued)
    }

    /// Takes back the appends that still have no room, and wakes the deferred requests.
    pub(crate) fn end_retry(&mut self, rest: VecDeque<Queued>, out: &mut Outputs) {
        self.admission.queued = rest;
        if std::mem::take(&mut self.admission.requests_wait) || self.admission.lack.is_none() {
            out.events().push(StoreEvent::Room);
        }
    }

    /// The room from which waiting appends are worth retrying.
    pub(crate) fn retry_bytes(&self, config: &StoreConfig) -> usize {
        let mut bytes = ROOM_BYTES.min(config.wal.commit_bytes_max);
        if self.lanes.first.wal().is_starved() {
            // The write-ahead log cannot grow, so a retry helps only once the largest waiting
            // append fits in the existing files.
            bytes = bytes.max(self.admission.wanted_bytes);
        }
        bytes
    }

    /// Whether `bytes` would wait for room in a write-ahead log that itself waits for disk space.
    /// Without the first log's commits, no checkpoint frees room in any log.
    pub(crate) fn refuses_bytes(&mut self, lane: LaneIndex, bytes: usize) -> bool {
        self.lanes.first.lacks_space()
            || self.lanes[lane].lacks_space()
            || (self.checkpoints_are_in_vain(lane)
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
        self.lanes[partition.lane()].shortage().is_some()
            || partition.has_claim(Claim::MoveEnd)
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
        let is_device_full = match lane {
            LaneIndex::FIRST => directories.are_full(),
            _ => directories.is_full(self.lanes[lane].directory()),
        };
        let is_full = is_device_full || self.checkpoints_are_in_vain(lane);
        let has_room = self.lanes[lane].has_urgent_room(bytes, is_full);
        // Only a checkpoint frees write-ahead log room, and on an idle shard no append would
        // request one.
        if !has_room && !self.lacks_checkpoint(lane) {
            self.wait_for(lane, Lack::Checkpoint, bytes, out);
        }
        has_room
    }

    /// Retries the appends that a lane has held back, once they can succeed or must be refused.
    pub(crate) fn tick_lanes(&mut self, directories: &Directories, out: &mut Outputs) {
        for index in self.lanes.other_indexes() {
            let Some((before, bytes)) = self.lanes[index].shortage() else { continue };
            let is_full = directories.is_full(self.lanes[index].directory());
            let is_refused = is_full || self.refuses_bytes(index, bytes);
            match self.lanes[index].lacks(with_carried(bytes)).filter(|_| !is_refused) {
                Some(lack) if lack > before => self.wait_for(index, lack, bytes, out),
                Some(_) => {}
                None => {
                    self.lanes[index].set_shortage(None);
                    self.release_appends();
                }
            }
        }
    }

    /// Whether appends wait for a checkpoint to free room.
    pub(super) fn waits_for_checkpoint(&self) -> bool {
        let lacks = |lane: &CommitLane| matches!(lane.shortage(), Some((Lack::Checkpoint, _)));
        self.admission.lack() > Some(Lack::Commit) || self.lanes.others.iter().any(lacks)
    }

    /// Whether appends to this log wait for a checkpoint.
    #[inline]
    pub(super) fn lacks_checkpoint(&self, lane: LaneIndex) -> bool {
        let lack = match lane {
            LaneIndex::FIRST => self.admission.lack(),
            _ => self.lanes[lane].shortage().map(|(lack, _)| lack),
        };
        lack > Some(Lack::Commit)
    }
}
