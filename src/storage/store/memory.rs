//! The memory of the tails: an append takes it from partitions whose chunks are in their segments.

use super::{Owner, Store};
use crate::io::{BLOCK_BYTES, DiskQueue};
use crate::log::ChunkSize;
use crate::planted::{Bug, planted};
use crate::types::Instant;

/// How many partitions one append asks for memory.
const EVICTIONS_MAX: usize = 64;
/// Evictions that are tried for each filled chunk while the tails grow too fast.
const GROWTH_EVICTIONS_MAX: usize = 8;

impl Store {
    /// Whether there is memory for `bytes` more, in smaller chunks if need be.
    pub(super) fn make_memory(&mut self, slot: u32, bytes: usize) -> bool {
        let memory = self.partitions[slot as usize].log.memory_needed(bytes);
        let forced = planted(Bug::IgnoreMemory);
        if forced || self.chunks.has_room(memory) || self.evict(memory) {
            return true;
        }
        let log = &mut self.partitions[slot as usize].log;
        log.limit_chunks(ChunkSize::SMALLEST);
        // A batch that is larger goes over the bound, alone.
        let memory = log.memory_needed(bytes).min(self.chunks.bytes_max() / 2);
        self.chunks.has_room(memory) || self.memory_is_least()
    }

    /// Memory is short: every partition gives up what its segment has, and the rest of what it
    /// does not fill.
    pub(super) fn relieve(&mut self) {
        self.grown.clear();
        for (slot, partition) in &mut self.partitions {
            partition.log.rest(&mut self.chunks);
            let slot = u32::try_from(slot).expect("few partitions");
            self.grown.extend(core::iter::repeat_n(slot, partition.log.full_chunks()));
        }
    }

    /// Gives up chunks that are in their segments, the oldest first, until `bytes` are free.
    pub(super) fn evict(&mut self, bytes: usize) -> bool {
        for _ in 0..self.grown.len().min(EVICTIONS_MAX) {
            self.evict_oldest();
            if self.chunks.has_room(bytes) {
                return true;
            }
        }
        self.chunks.has_room(bytes) || self.memory_is_least()
    }

    /// Whether no partition can give up more, as each keeps a block that is not full: were the bound
    /// kept then, nothing could ever be appended.
    fn memory_is_least(&self) -> bool {
        self.chunks.bytes_used() <= self.partitions.len() * BLOCK_BYTES
    }

    /// Notes whose memory can be had, once for each full chunk behind the first `known`.
    pub(super) fn note_full_chunks(&mut self, slot: u32, known: usize) {
        let full = self.partitions[slot as usize].log.full_chunks();
        self.grown.extend(core::iter::repeat_n(slot, full.saturating_sub(known)));
    }

    /// Gives up the oldest chunks for reuse while the tails grow faster than [`Chunks::excess_bytes`] allows.
    /// Chunks that are not synced stay, so appends never wait for this.
    ///
    /// [`Chunks::excess_bytes`]: crate::log::Chunks::excess_bytes
    fn limit_growth(&mut self, now: Instant) {
        for _ in 0..GROWTH_EVICTIONS_MAX {
            if self.chunks.excess_bytes(now) == 0 || !self.evict_oldest() {
                break;
            }
        }
    }

    /// Returns `false` if no partition has a full chunk.
    fn evict_oldest(&mut self) -> bool {
        let Some(slot) = self.grown.pop_front() else { return false };
        if let Some(partition) = self.partitions.get_mut(slot as usize)
            && !partition.log.evict(&mut self.chunks)
            && partition.log.full_chunks() > 0
        {
            self.grown.push_back(slot);
        }
        true
    }

    pub(super) fn chunk_filled(&mut self, slot: u32, now: Instant) {
        self.limit_growth(now);
        let busy = self.checkpointer.changed_count().max(1);
        let partition = &mut self.partitions[slot as usize];
        let size = self.chunks.affordable(ChunkSize::LARGEST, busy);
        partition.log.limit_chunks(size);
        let mut queue = DiskQueue::new(Owner::Log(slot).encode(), &mut self.requests);
        partition.log.pump(&mut queue);
    }
}
