//! Memory for the in-memory tails (each partition's newest records). An append makes room by
//! evicting chunks that are durable in their segments.
//!
//! A chunk is *pinned* until its disk has synced it. Each lane may pin an equal share of the memory,
//! so a hung disk leaves the others theirs. Durable chunks may use all of the memory.

use std::collections::VecDeque;

use super::Owner;
use super::lane::LaneIndex;
use super::output::Outputs;
use super::table::PartitionTable;
use crate::io::BLOCK_BYTES;
use crate::log::{ChunkSize, Chunks, Log};
use crate::partition::Prepared;
use crate::planted::{Bug, planted};
use crate::types::{Instant, Now};

/// Maximum evictions that one append attempts.
const EVICTIONS_MAX: usize = 64;
/// Maximum evictions that one call of `limit_growth` attempts.
const GROWTH_EVICTIONS_MAX: usize = 8;

/// Maximum eviction rounds to make room for a transfer. An idle store's memory is full of evictable
/// chunks, and one round frees only some.
const EVICTION_ROUNDS: usize = 16;

/// The memory that one reduction of the limit frees at most, which keeps the turn short.
const SHRINK_BYTES_MAX: usize = 16 << 20;
const SHRINK_EVICTIONS_MAX: usize = 1024;

/// A lane near its bound evicts 1/8 of the chunks at a time, until 1/8 of its share is free.
const SHARE_STEPS: usize = 8;

/// A lane's use of its share of the memory. Appends draw on a credit, so that the lane's partitions
/// are counted only when that runs out.
#[derive(Clone, Copy, Debug, Default)]
struct LaneMemory {
    credit_bytes: usize,
    /// Set if the last count found no room, and the disk has completed nothing since.
    is_exhausted: bool,
}

/// An upper bound of a log's pinned memory, apart from the one block that every log keeps.
fn pinned_bytes(log: &Log) -> usize {
    let (synced, end) = (log.synced(), log.end());
    let mut bytes = log.tail_bytes();
    if synced.segment_base_offset == end.segment_base_offset {
        let unsynced = end.position.get().saturating_sub(synced.position.get()) as usize;
        bytes = bytes.min(unsynced + 2 * ChunkSize::LARGEST.bytes());
    }
    bytes.saturating_sub(BLOCK_BYTES)
}

#[derive(Debug)]
pub(super) struct Tails {
    chunks: Chunks,
    /// The eviction queue. Holds the partition's index for each full chunk, in the order in which
    /// the chunks filled.
    grown: VecDeque<u32>,
    lanes: Vec<LaneMemory>,
}

impl Tails {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            chunks: Chunks::new(bytes_max),
            grown: VecDeque::new(),
            lanes: vec![LaneMemory::default()],
        }
    }

    pub(super) fn share_among(&mut self, lanes: usize) {
        self.lanes = vec![LaneMemory::default(); lanes];
    }

    /// Moves the limit towards `target`, as far as chunks can be evicted. Returns the limit.
    pub(super) fn resize(&mut self, target: usize, table: &mut PartitionTable) -> usize {
        let before = self.chunks.bytes_max();
        let limit = if target < before { self.shrink(target, table).min(before) } else { target };
        self.chunks.set_bytes_max(limit);
        self.lanes.fill(LaneMemory::default());
        limit
    }

    /// Evicts chunks above `target`. Returns the least limit that the remaining ones allow.
    fn shrink(&mut self, target: usize, table: &mut PartitionTable) -> usize {
        let goal = target.max(self.chunks.bytes_used().saturating_sub(SHRINK_BYTES_MAX));
        let freed = self.chunks.bytes_max().saturating_sub(goal);
        for _ in 0..self.grown.len().min(SHRINK_EVICTIONS_MAX) {
            if self.chunks.has_room(freed) {
                break;
            }
            self.evict_oldest(table);
        }
        if !self.chunks.has_room(freed) && self.grown.is_empty() && !self.memory_is_least(table) {
            self.relieve(table);
        }
        // The fullest lane must stay within its share, or it would take that of the others.
        let mut pinned = vec![0; self.lanes.len()];
        for (_, partition) in table.iter().take_while(|_| self.lanes.len() > 1) {
            pinned[partition.lane().get()] += pinned_bytes(&partition.log) * self.lanes.len();
        }
        pinned.into_iter().fold(target.max(self.chunks.bytes_used()), usize::max)
    }

    /// Notes that a lane has got a partition, whose memory its credit does not include.
    pub(super) fn recount(&mut self, lane: LaneIndex) {
        self.lanes[lane.get()] = LaneMemory::default();
    }

    pub(super) fn lane_progressed(&mut self, lane: LaneIndex) {
        self.lanes.get_mut(lane.get()).into_iter().for_each(|it| it.is_exhausted = false);
    }

    /// Charges an append to its lane's share. Returns `false` if the lane must sync segments first.
    pub(super) fn take_share(
        &mut self,
        slot: u32,
        bytes: usize,
        table: &mut PartitionTable,
    ) -> bool {
        let (lane, bytes) = (table[slot].lane(), table[slot].log.memory_needed(bytes).max(bytes));
        let LaneMemory { mut credit_bytes, is_exhausted } = self.lanes[lane.get()];
        if credit_bytes < bytes && !is_exhausted {
            credit_bytes = self.free_share(lane, bytes, table);
        }
        let left = credit_bytes.checked_sub(bytes);
        self.lanes[lane.get()] =
            LaneMemory { credit_bytes: left.unwrap_or(0), is_exhausted: left.is_none() };
        left.is_some()
    }

    /// Counts the free bytes of a lane's share. The count may include durable chunks, so those are
    /// evicted before an append of `bytes` has to wait.
    fn free_share(&mut self, lane: LaneIndex, bytes: usize, table: &mut PartitionTable) -> usize {
        let share = self.chunks.bytes_max() / self.lanes.len();
        let count = |table: &PartitionTable| {
            share.saturating_sub(table.in_lane(lane).map(|it| pinned_bytes(&it.log)).sum())
        };
        let (mut free, step) = (count(table), self.grown.len().div_ceil(SHARE_STEPS));
        while free < bytes + share / SHARE_STEPS && self.evict_from(lane, step, table) {
            free = count(table);
        }
        if free >= bytes {
            return free;
        }
        let mut is_clean = true;
        for (_, partition) in table.iter_mut().filter(|(_, it)| it.lane() == lane) {
            match partition.log.is_clean() {
                true if pinned_bytes(&partition.log) > 0 => partition.log.rest(&mut self.chunks),
                true => {}
                false => is_clean = false,
            }
        }
        // A lane with nothing to sync takes one batch of any size, which could otherwise never fit.
        count(table).max(if is_clean { bytes } else { 0 })
    }

    /// Evicts up to `count` of a lane's oldest durable chunks. Returns whether there was any.
    fn evict_from(&mut self, lane: LaneIndex, count: usize, table: &mut PartitionTable) -> bool {
        let mut left = count;
        self.grown.retain(|slot| {
            let own = table.get_mut(*slot).filter(|it| left > 0 && it.lane() == lane);
            let Some(partition) = own else { return true };
            let is_evicted = partition.log.evict(&mut self.chunks);
            left -= usize::from(is_evicted);
            !is_evicted && partition.log.full_chunks() > 0
        });
        left < count
    }

    pub(super) fn chunks(&self) -> &Chunks {
        &self.chunks
    }

    /// The pool, for the operations of a log that take or return chunks.
    pub(super) fn chunks_mut(&mut self) -> &mut Chunks {
        &mut self.chunks
    }

    /// Copies a batch into its partition's tail.
    #[inline]
    pub(super) fn append(
        &mut self,
        slot: u32,
        prepared: &Prepared,
        bytes: (&[u8], &[u8]),
        now: Now,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let partition = &mut table[slot].partition;
        let full_chunks = partition.log.full_chunks();
        let (producers, header) = (&partition.producers, &prepared.header);
        // A new segment gets a producer snapshot even if there are no producers. Without one, a
        // truncation would have to scan earlier segments to rebuild the producer state.
        let snapshot = || Some(producers.segment_snapshot(partition.settings.tiering));
        let filled = partition.log.append(
            prepared.place,
            header,
            bytes,
            &partition.settings.log,
            snapshot,
            &mut self.chunks,
            now.instant,
        );
        partition.appended(prepared, bytes.1, now);
        self.note_full_chunks(slot, full_chunks, table);
        if filled {
            self.chunk_filled(slot, now.instant, table, out);
        }
    }

    /// Evicts chunks unless `bytes` are free. Returns whether an append may proceed.
    #[inline]
    pub(super) fn make_free(&mut self, bytes: usize, table: &mut PartitionTable) -> bool {
        self.chunks.has_room(bytes) || self.evict(bytes, table)
    }

    /// Sets `bytes` aside for tails that arrive from another shard, if they fit within the limit.
    pub(super) fn reserve(&mut self, bytes: usize, table: &mut PartitionTable) -> bool {
        let has_room = (0..EVICTION_ROUNDS)
            .any(|_| self.make_free(bytes, table) && self.chunks.has_room(bytes));
        if has_room {
            self.chunks.count(bytes);
        }
        has_room
    }

    /// Tries to free enough memory to append `bytes`, falling back to smaller chunks. Returns
    /// whether the append may proceed.
    pub(super) fn make_memory(
        &mut self,
        slot: u32,
        bytes: usize,
        table: &mut PartitionTable,
    ) -> bool {
        let memory = table[slot].log.memory_needed(bytes);
        let forced = planted(Bug::IgnoreMemory);
        if forced || self.make_free(memory, table) {
            return true;
        }
        let log = &mut table[slot].log;
        log.limit_chunks(ChunkSize::SMALLEST);
        // Require at most half the memory to be free, or a huge batch might never fit. One such
        // batch at a time may therefore exceed the limit.
        let memory = log.memory_needed(bytes).min(self.chunks.bytes_max() / 2);
        self.chunks.has_room(memory) || self.memory_is_least(table)
    }

    /// Under memory pressure: evicts all durable chunks of all partitions, and shrinks their last
    /// chunks.
    pub(super) fn relieve(&mut self, table: &mut PartitionTable) {
        self.grown.clear();
        for (slot, partition) in table.iter_mut() {
            partition.log.rest(&mut self.chunks);
            self.grown.extend(core::iter::repeat_n(slot, partition.log.full_chunks()));
        }
    }

    /// Evicts durable chunks, oldest first, until `bytes` are free. Returns whether the append may
    /// proceed.
    fn evict(&mut self, bytes: usize, table: &mut PartitionTable) -> bool {
        // A hung lane may have any number of pinned chunks at the front of the queue.
        let attempts = if self.lanes.len() > 1 { usize::MAX } else { EVICTIONS_MAX };
        for _ in 0..self.grown.len().min(attempts) {
            self.evict_oldest(table);
            if self.chunks.has_room(bytes) {
                return true;
            }
        }
        self.chunks.has_room(bytes) || self.memory_is_least(table)
    }

    /// Whether the in-memory tails are at their minimum of one block per partition. Nothing more
    /// can be evicted then. Appends must proceed despite the memory limit, or they would wait
    /// forever. The chunks that slow readers may keep do not change that.
    fn memory_is_least(&self, table: &PartitionTable) -> bool {
        self.chunks.bytes_used() - self.chunks.lasting_held_bytes() <= table.len() * BLOCK_BYTES
    }

    /// Adds the partition's newly filled chunks to the eviction queue. `known` is the number of
    /// full chunks that are queued already.
    pub(super) fn note_full_chunks(&mut self, slot: u32, known: usize, table: &PartitionTable) {
        let full = table[slot].log.full_chunks();
        self.grown.extend(core::iter::repeat_n(slot, full.saturating_sub(known)));
    }

    /// Slows the growth of the in-memory tails: while they exceed their allowed growth
    /// ([`Chunks::excess_bytes`]), evicts the oldest chunks so that their memory is reused.
    /// Unsynced chunks are skipped, so appends never wait for this.
    ///
    /// [`Chunks::excess_bytes`]: crate::log::Chunks::excess_bytes
    fn limit_growth(&mut self, now: Instant, table: &mut PartitionTable) {
        for _ in 0..GROWTH_EVICTIONS_MAX {
            if self.chunks.excess_bytes(now) == 0 || !self.evict_oldest(table) {
                break;
            }
        }
    }

    /// Tries to evict the oldest full chunk. Returns `false` if no partition has a full chunk.
    fn evict_oldest(&mut self, table: &mut PartitionTable) -> bool {
        let Some(slot) = self.grown.pop_front() else { return false };
        if let Some(partition) = table.get_mut(slot)
            && !partition.log.evict(&mut self.chunks)
            && partition.log.full_chunks() > 0
        {
            self.grown.push_back(slot);
        }
        true
    }

    fn chunk_filled(
        &mut self,
        slot: u32,
        now: Instant,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        self.limit_growth(now, table);
        let busy = table.changed(table[slot].lane()).len().max(1) * self.lanes.len();
        let partition = &mut table[slot];
        let size = self.chunks.affordable(ChunkSize::LARGEST, busy);
        partition.log.limit_chunks(size);
        partition.log.pump(&mut out.queue(Owner::Log(slot)));
    }
}
