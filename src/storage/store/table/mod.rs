//! The partitions of a store, by slot. Every machine may borrow the table.
//!
//! A deleted or offline partition is no longer *listed*: its id does not find it. It keeps its slot
//! until its last request and commit have completed.

mod claims;
mod stored;

use core::fmt;
use core::ops::{Index, IndexMut};

use flatbuffers::FlatBufferBuilder;
use slab::Slab;

use super::lane::LaneIndex;
use super::output::Outputs;
use super::{Owner, record};
use crate::config::TierMode;
use crate::log::{LogCheckpoint, LogDirectory};
use crate::partition::Partition;
use crate::types::{Map, TopicPartition};

pub(super) use self::claims::Claim;
pub(super) use self::stored::{StoredPartition, Unsettled};

/// The fixed CPU cost of an append or read, expressed in bytes.
const OPERATION_BYTES: u64 = 32 << 10;
/// A partition counts as busy from this usage on: about one operation between two calls of
/// [`PartitionTable::age_usage`].
const BUSY_BYTES: u64 = 3 * OPERATION_BYTES;

/// Whether a partition may move to another shard. An internal partition must stay on the shard of
/// its coordinator. A compacted partition stays too: a shard compacts one partition at a time, so
/// gathering several on one shard would slow their compaction. A tiered partition stays with the
/// machine that uploads it.
pub(super) fn is_transferable(partition: &Partition) -> bool {
    let settings = &partition.settings;
    !settings.is_internal && !settings.cleanup.compact && settings.tiering == TierMode::Off
}

#[derive(Clone, Copy, Default)]
struct RequestCounts {
    of_log: u32,
    of_jobs: u32,
}

#[derive(Default)]
pub(super) struct PartitionTable {
    partitions: Slab<StoredPartition>,
    slots: Map<TopicPartition, u32>,
    /// Partitions with changes that no checkpoint has recorded, by lane.
    changed: Vec<Vec<u32>>,
    /// The disk requests in flight, by slot.
    outstanding: Vec<RequestCounts>,
    /// Each partition's recent load in bytes. Stored apart from the partitions, so that decaying
    /// all values does not touch each partition's memory.
    usage: Vec<u64>,
    served_bytes: u64,
    builder: FlatBufferBuilder<'static>,
}

impl fmt::Debug for PartitionTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.partitions.fmt(f)
    }
}

impl Index<u32> for PartitionTable {
    type Output = StoredPartition;

    #[inline]
    fn index(&self, slot: u32) -> &StoredPartition {
        &self.partitions[slot as usize]
    }
}

impl IndexMut<u32> for PartitionTable {
    #[inline]
    fn index_mut(&mut self, slot: u32) -> &mut StoredPartition {
        &mut self.partitions[slot as usize]
    }
}

impl PartitionTable {
    /// Adds a partition and marks it as changed. Its state may so far be only in a previous run's
    /// write-ahead log, so the next checkpoint must record it.
    pub(super) fn insert(&mut self, mut partition: Partition, lane: LaneIndex) -> u32 {
        let id = partition.id;
        partition.log.set_partition(id);
        let index = self.partitions.insert(StoredPartition::new(partition, lane));
        let slot = u32::try_from(index).expect("few partitions");
        assert!(self.slots.insert(id, slot).is_none(), "a partition is added once");
        self.mark_changed(slot);
        self.outstanding.resize(self.outstanding.len().max(index + 1), RequestCounts::default());
        self.usage.resize(self.outstanding.len(), 0);
        self.usage[index] = 0;
        slot
    }

    pub(super) fn unlist(&mut self, slot: u32) {
        self.slots.remove(&self.partitions[slot as usize].id);
        self.unmark_changed(slot);
    }

    /// Frees the slot of an unlisted partition.
    pub(super) fn remove(&mut self, slot: u32) -> Partition {
        self.partitions.remove(slot as usize).partition
    }

    pub(super) fn slot(&self, id: TopicPartition) -> Option<u32> {
        self.slots.get(&id).copied()
    }

    pub(super) fn is_listed(&self, slot: u32) -> bool {
        self.slot(self[slot].id) == Some(slot)
    }

    #[inline]
    pub(super) fn get(&self, slot: u32) -> Option<&StoredPartition> {
        self.partitions.get(slot as usize)
    }

    pub(super) fn get_mut(&mut self, slot: u32) -> Option<&mut StoredPartition> {
        self.partitions.get_mut(slot as usize)
    }

    pub(super) fn len(&self) -> usize {
        self.partitions.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (u32, &StoredPartition)> {
        self.partitions.iter().map(|(slot, partition)| (slot as u32, partition))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (u32, &mut StoredPartition)> {
        self.partitions.iter_mut().map(|(slot, partition)| (slot as u32, partition))
    }

    /// The slots of the listed partitions in the chosen log directories, in ascending order.
    pub(super) fn listed_in(&self, is_chosen: impl Fn(&LogDirectory) -> bool) -> Vec<u32> {
        let inside = self.iter().filter(|(_, it)| is_chosen(it.log.log_directory()));
        inside.map(|(slot, _)| slot).filter(|slot| self.is_listed(*slot)).collect()
    }

    /// Whether the slot has a partition with this claim.
    #[inline]
    pub(super) fn has_claim(&self, slot: u32, claim: Claim) -> bool {
        self.get(slot).is_some_and(|partition| partition.has_claim(claim))
    }

    /// Has the next checkpoint record the partition.
    pub(super) fn mark_changed(&mut self, slot: u32) {
        self.changed_mut(self[slot].lane()).push(slot);
    }

    pub(super) fn unmark_changed(&mut self, slot: u32) {
        self.changed_mut(self[slot].lane()).retain(|changed| *changed != slot);
    }

    /// Borrows a partition to log a change. Only its first change after a checkpoint marks it.
    #[inline]
    pub(super) fn change(&mut self, slot: u32) -> &mut StoredPartition {
        if self[slot].is_recorded() {
            self.mark_changed(slot);
        }
        &mut self[slot]
    }

    #[inline]
    pub(super) fn changed(&self, lane: LaneIndex) -> &[u32] {
        self.changed.get(lane.get()).map_or(&[], Vec::as_slice)
    }

    fn changed_mut(&mut self, lane: LaneIndex) -> &mut Vec<u32> {
        self.changed.resize_with(self.changed.len().max(lane.get() + 1), Vec::new);
        &mut self.changed[lane.get()]
    }

    pub(super) fn replace_changed(&mut self, lane: LaneIndex, slots: Vec<u32>) -> Vec<u32> {
        std::mem::replace(self.changed_mut(lane), slots)
    }

    /// Whether any lane other than the first has been in use.
    pub(super) fn has_several_lanes(&self) -> bool {
        self.changed.len() > 1
    }

    /// The partitions that log to a lane, including unlisted ones.
    pub(super) fn in_lane(&self, lane: LaneIndex) -> impl Iterator<Item = &StoredPartition> {
        self.iter().map(|(_, it)| it).filter(move |it| it.lane() == lane)
    }

    /// The state of a partition as a checkpoint would take it now.
    pub(super) fn record_of(&mut self, slot: u32) -> Vec<u8> {
        let partition = &self.partitions[slot as usize];
        let log = partition.log.checkpoint();
        record::encode(&mut self.builder, partition, &log, partition.sequence)
    }

    /// The state of a partition with the progress `log`, to be logged as its next change.
    pub(super) fn next_record_of(&mut self, slot: u32, log: &LogCheckpoint) -> Vec<u8> {
        let partition = &self.partitions[slot as usize];
        record::encode(&mut self.builder, partition, log, partition.sequence.next())
    }

    pub(super) fn request_sent(&mut self, owner: Owner) {
        if let Some(count) = self.outstanding_of(owner) {
            *count += 1;
        }
    }

    pub(super) fn request_completed(&mut self, owner: Owner) {
        if let Some(count) = self.outstanding_of(owner) {
            *count -= 1;
        }
    }

    fn outstanding_of(&mut self, owner: Owner) -> Option<&mut u32> {
        let counts = &mut self.outstanding[owner.slot()? as usize];
        Some(if matches!(owner, Owner::Log(_)) { &mut counts.of_log } else { &mut counts.of_jobs })
    }

    /// Whether a partition's log has requests in flight. Those of its jobs do not count.
    pub(super) fn log_awaits_disk(&self, slot: u32) -> bool {
        self.outstanding[slot as usize].of_log > 0
    }

    /// Whether a partition has uncompleted requests, including those not yet submitted.
    pub(super) fn awaits_disk(&self, slot: u32, out: &Outputs) -> bool {
        let RequestCounts { of_log, of_jobs } = self.outstanding[slot as usize];
        of_log + of_jobs > 0 || out.has_request_of(slot)
    }

    pub(super) fn replace_usage(&mut self, slot: u32, bytes: u64) -> u64 {
        std::mem::replace(&mut self.usage[slot as usize], bytes)
    }

    #[inline]
    pub(super) fn count_usage(&mut self, slot: u32, bytes: u64) {
        let usage = &mut self.usage[slot as usize];
        *usage = usage.saturating_add(OPERATION_BYTES + bytes);
        self.served_bytes += bytes;
    }

    pub(super) fn served_bytes(&self) -> u64 {
        self.served_bytes
    }

    pub(super) fn age_usage(&mut self, divisor: u64) {
        self.usage.iter_mut().for_each(|bytes| *bytes -= bytes.div_ceil(divisor));
    }

    pub(super) fn busy_partitions(&self) -> impl Iterator<Item = (TopicPartition, u64)> {
        let busy = self.usage.iter().enumerate().filter(|(_, bytes)| **bytes >= BUSY_BYTES);
        busy.filter_map(|(slot, bytes)| {
            let partition = self.partitions.get(slot).filter(|it| is_transferable(it))?;
            Some((partition.id, *bytes))
        })
    }
}
