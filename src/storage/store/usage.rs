//! The recent load of each partition, by which a shard chooses partitions to transfer.

use super::Store;
use crate::config::TierMode;
use crate::partition::Partition;
use crate::types::TopicPartition;

/// The fixed CPU cost of an append or read, expressed in bytes.
const OPERATION_BYTES: u64 = 32 << 10;
/// A partition counts as busy from this usage on: about one operation between two calls of
/// [`Store::age_usage`].
const BUSY_BYTES: u64 = 3 * OPERATION_BYTES;

#[derive(Debug, Default)]
pub(super) struct Usage {
    /// Each partition's usage in bytes. Stored apart from the partitions, so that decaying all
    /// values does not touch each partition's memory.
    by_slot: Vec<u64>,
    served_bytes: u64,
}

impl Usage {
    pub(super) fn replace(&mut self, slot: u32, bytes: u64) -> u64 {
        self.by_slot.resize(self.by_slot.len().max(slot as usize + 1), 0);
        std::mem::replace(&mut self.by_slot[slot as usize], bytes)
    }

    #[inline]
    pub(super) fn count(&mut self, slot: u32, bytes: u64) {
        let usage = &mut self.by_slot[slot as usize];
        *usage = usage.saturating_add(OPERATION_BYTES + bytes);
        self.served_bytes += bytes;
    }
}

/// Whether a partition may move to another shard. An internal partition must stay on the shard of
/// its coordinator. A compacted partition stays too: a shard compacts one partition at a time, so
/// gathering several on one shard would slow their compaction. A tiered partition stays with the
/// machine that uploads it.
pub(super) fn is_transferable(partition: &Partition) -> bool {
    let settings = &partition.settings;
    !settings.is_internal && !settings.cleanup.compact && settings.tiering == TierMode::Off
}

impl Store {
    /// The bytes appended and read since startup.
    pub fn served_bytes(&self) -> u64 {
        self.usage.served_bytes
    }

    /// Decays each partition's usage by a quarter.
    pub fn age_usage(&mut self) {
        self.usage.by_slot.iter_mut().for_each(|bytes| *bytes -= bytes.div_ceil(4));
    }

    /// The busy, transferable partitions, with their usage.
    pub fn busy_partitions(&self) -> impl Iterator<Item = (TopicPartition, u64)> {
        let busy = self.usage.by_slot.iter().enumerate().filter(|(_, bytes)| **bytes >= BUSY_BYTES);
        busy.filter_map(|(slot, bytes)| {
            let partition = self.partitions.get(slot).filter(|it| is_transferable(it))?;
            Some((partition.id, *bytes))
        })
    }
}
