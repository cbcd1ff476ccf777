//! Memory for the in-memory tails (each partition's newest records). An append makes room by
//! evicting chunks that are durable in their segments.

use super::{Owner, Store};
use crate::io::{BLOCK_BYTES, DiskQueue};
use crate::log::ChunkSize;
use crate::planted::{Bug, planted};
use crate::types::Instant;

/// Maximum evictions that one append attempts.
const EVICTIONS_MAX: usize = 64;
/// Maximum evictions that one call of `limit_growth` attempts.
const GROWTH_EVICTIONS_MAX: usize = 8;

impl Store {
    /// Tries to free enough memory to append `bytes`, falling back to smaller chunks. Returns
    /// whether the append may proceed.
    pub(super) fn make_memory(&mut self, slot: u32, bytes: usize) -> bool {
        let memory = self.partitions[slot as usize].log.memory_needed(bytes);
        let forced = planted(Bug::IgnoreMemory);
        if forced || self.chunks.has_room(memory) || self.evict(memory) {
            return true;
        }
        let log = &mut self.partitions[slot as usize].log;
        log.limit_chunks(ChunkSize::SMALLEST);
        // Require at most half the memory to be free, or a huge batch might never fit. One such
        // batch at a time may therefore exceed the limit.
        let memory = log.memory_needed(bytes).min(self.chunks.bytes_max() / 2);
        self.chunks.has_room(memory) || self.memory_is_least()
    }

    /// Under memory pressure: evicts all durable chunks of all partitions, and shrinks their last
    /// chunks.
    pub(super) fn relieve(&mut self) {
        self.grown.clear();
        for (slot, partition) in &mut self.partitions {
            partition.log.rest(&mut self.chunks);
            let slot = u32::try_from(slot).expect("few partitions");
            self.grown.extend(core::iter::repeat_n(slot, partition.log.full_chunks()));
        }
    }

    /// Evicts durable chunks, oldest first, until `bytes` are free. Returns whether the append may
    /// proceed.
    pub(super) fn evict(&mut self, bytes: usize) -> bool {
        for _ in 0..self.grown.len().min(EVICTIONS_MAX) {
            self.evict_oldest();
            if self.chunks.has_room(bytes) {
                return true;
            }
        }
        self.chunks.has_room(bytes) || self.memory_is_least()
    }

    /// Whether the in-memory tails are at their minimum of one block per partition. Nothing more
    /// can be evicted then. Appends must proceed despite the memory limit, or they would wait
    /// forever.
    fn memory_is_least(&self) -> bool {
        self.chunks.bytes_used() <= self.partitions.len() * BLOCK_BYTES
    }

    /// Adds the partition's newly filled chunks to the eviction queue. `known` is the number of
    /// full chunks that are queued already.
    pub(super) fn note_full_chunks(&mut self, slot: u32, known: usize) {
        let full = self.partitions[slot as usize].log.full_chunks();
        self.grown.extend(core::iter::repeat_n(slot, full.saturating_sub(known)));
    }

    /// Slows the growth of the in-memory tails: while they exceed their allowed growth
    /// ([`Chunks::excess_bytes`]), evicts the oldest chunks so that their memory is reused.
    /// Unsynced chunks are skipped, so appends never wait for this.
    ///
    /// [`Chunks::excess_bytes`]: crate::log::Chunks::excess_bytes
    fn limit_growth(&mut self, now: Instant) {
        for _ in 0..GROWTH_EVICTIONS_MAX {
            if self.chunks.excess_bytes(now) == 0 || !self.evict_oldest() {
                break;
            }
        }
    }

    /// Tries to evict the oldest full chunk. Returns `false` if no partition has a full chunk.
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
        let busy = self.checkpointer.unrecorded().len().max(1);
        let partition = &mut self.partitions[slot as usize];
        let size = self.chunks.affordable(ChunkSize::LARGEST, busy);
        partition.log.limit_chunks(size);
        let mut queue = DiskQueue::new(Owner::Log(slot).encode(), &mut self.requests);
        partition.log.pump(&mut queue);
    }
}
