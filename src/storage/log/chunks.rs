//! A shard's pool of chunks, the buffers that hold each partition's newest records (its in-memory
//! tail). Chunks come in a few sizes, are reused, and have a bounded total.

use core::time::Duration;

use super::held::{ChunkOrigin, HeldChunks, RecallRead};
use super::read::Parts;
use super::recall::Recall;
use crate::io::{BLOCK_BYTES, Buffer};
use crate::types::Instant;

/// Chunk sizes, each four times the previous one. A busy partition moves up to larger sizes.
const SIZES: [usize; 5] = [BLOCK_BYTES, 16 << 10, 64 << 10, 256 << 10, 1 << 20];

/// Memory that a shard's in-memory tails may use right away, in bytes. Beyond that they grow at a
/// limited rate, so fast producers reuse chunks: faulting in a new page costs more than receiving
/// and writing its bytes.
const FIRST_BYTES: usize = 64 << 20;
const GROWTH_BYTES_PER_MILLISECOND: usize = 4 << 10;
/// Longest time over which the in-memory tails can accumulate unused allowance for growth.
const GROWTH_SAVED_MAX: Duration = Duration::from_secs(1);
/// Bytes of other chunks that must be taken between two new chunks of the largest size. Those are
/// in huge pages, each of which is faulted in at once, and partitions with equal loads need their
/// chunks at the same moment. Without this spacing they would stall the shard together.
const NEW_LARGEST_SPACING_BYTES: usize = 1 << 20;

/// Returned chunks are sorted into the free lists in groups of this many. Each time, as many held
/// chunks are looked at, so that an append's cost does not grow with their number.
const COLLECTED_MAX: usize = 64;

/// A chunk size class: an index into `SIZES`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct ChunkSize(u8);

impl ChunkSize {
    /// One block, the size for an idle partition.
    pub const SMALLEST: Self = Self(0);

    /// The size for a busy partition.
    pub const LARGEST: Self = Self(SIZES.len() as u8 - 1);

    /// The largest size that is at most `bytes`, or else the smallest size.
    pub fn filled_by(bytes: usize) -> Self {
        let filled = SIZES.iter().take_while(|size| **size <= bytes).count();
        Self(filled.saturating_sub(1) as u8)
    }

    /// The next larger size.
    #[must_use]
    pub fn larger(self) -> Self {
        Self((self.0 + 1).min(SIZES.len() as u8 - 1))
    }

    pub fn bytes(self) -> usize {
        SIZES[usize::from(self.0)]
    }
}

/// All chunk memory of a shard. A returned chunk is `held`, and counts as used, while a send or
/// write still refers to it.
#[derive(Debug)]
pub struct Chunks {
    bytes_max: usize,
    bytes_used: usize,
    free: [Vec<Buffer>; SIZES.len()],
    free_bytes: usize,
    /// Returned chunks without readers, each with the NUMA node of its memory. They count as used
    /// until they are collected.
    retired: Vec<(Buffer, u16)>,
    held: HeldChunks,
    /// The NUMA node of this shard, on which its new chunks are.
    pub numa_node: u16,
    /// Bytes that the in-memory tails may use at present. Grows over time; last raised at
    /// `raised_at`.
    allowed_bytes: usize,
    raised_at: Instant,
    /// What remains of [`NEW_LARGEST_SPACING_BYTES`].
    spacing_bytes: usize,
}

impl Chunks {
    /// Creates a pool limited to `bytes_max`.
    pub fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            bytes_used: 0,
            free: Default::default(),
            free_bytes: 0,
            retired: Vec::new(),
            held: HeldChunks::default(),
            numa_node: 0,
            allowed_bytes: FIRST_BYTES,
            raised_at: Instant::new(0),
            spacing_bytes: 0,
        }
    }

    /// Bytes held by in-memory tails and by pending sends and writes.
    pub fn bytes_used(&self) -> usize {
        self.bytes_used
    }

    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    pub fn set_bytes_max(&mut self, bytes: usize) {
        self.bytes_max = bytes;
        self.held.watch(bytes);
        self.allowed_bytes = self.allowed_bytes.min(bytes.max(FIRST_BYTES));
        let kept = self.free_bytes_max();
        for free in &mut self.free {
            while let Some(dropped) = free.pop_if(|_| self.free_bytes > kept) {
                self.free_bytes -= dropped.capacity();
            }
        }
    }

    /// Whether chunks totalling `bytes` can be taken without evicting any.
    pub fn has_room(&mut self, bytes: usize) -> bool {
        if self.bytes_used + bytes > self.bytes_max {
            self.collect();
        }
        self.bytes_used + bytes <= self.bytes_max
    }

    /// Bytes in use beyond `allowed_bytes`, after raising that allowance for the time up to `now`.
    pub fn excess_bytes(&mut self, now: Instant) -> usize {
        if self.bytes_used <= self.allowed_bytes {
            return 0;
        }
        self.collect();
        let millis = now.since(self.raised_at).min(GROWTH_SAVED_MAX).as_millis() as usize;
        if millis > 0 {
            self.allowed_bytes += millis * GROWTH_BYTES_PER_MILLISECOND;
            self.raised_at = now;
        }
        self.bytes_used.saturating_sub(self.allowed_bytes)
    }

    /// The largest chunk size, up to `wanted`, that all `partitions` can use at once: one chunk for
    /// each must fit in a quarter of the pool's limit. The more partitions are busy, the smaller
    /// their chunks are.
    pub fn affordable(&self, wanted: ChunkSize, partitions: usize) -> ChunkSize {
        let share = self.bytes_max / (4 * partitions.max(1));
        let fits = |size: &usize| *size <= share;
        let climbed = SIZES.iter().take_while(|size| fits(size)).count().max(1) - 1;
        wanted.min(ChunkSize(climbed as u8))
    }

    /// Returns an empty chunk, even above the limit. Appenders check [`Chunks::has_room`] first.
    /// A request for the largest size may return the next smaller size.
    pub fn take(&mut self, size: ChunkSize) -> Buffer {
        let chunk = match self.reuse(size) {
            Some(chunk) => chunk,
            // Huge pages are too costly for chunks that cannot be kept for reuse.
            None if size == ChunkSize::LARGEST && size.bytes() <= self.free_bytes_max() => {
                return self.take_new_largest();
            }
            None => Buffer::with_capacity(size.bytes()),
        };
        self.bytes_used += size.bytes();
        self.spacing_bytes = self.spacing_bytes.saturating_sub(size.bytes());
        chunk
    }

    fn reuse(&mut self, size: ChunkSize) -> Option<Buffer> {
        if self.free[usize::from(size.0)].is_empty() {
            self.collect();
        }
        let chunk = self.free[usize::from(size.0)].pop()?;
        self.free_bytes -= size.bytes();
        Some(chunk)
    }

    fn take_new_largest(&mut self) -> Buffer {
        let (bytes, smaller) = (ChunkSize::LARGEST.bytes(), ChunkSize(ChunkSize::LARGEST.0 - 1));
        if self.spacing_bytes > 0 {
            return self.take(smaller);
        }
        // The new chunk replaces smaller ones that stood in for it. They would fill the free lists.
        for _ in 0..bytes / smaller.bytes() {
            drop(self.reuse(smaller));
        }
        self.bytes_used += bytes;
        self.spacing_bytes = NEW_LARGEST_SPACING_BYTES;
        Buffer::contiguous(bytes)
    }

    /// Adds chunks that were transferred from another shard to this pool's usage.
    pub fn count(&mut self, bytes: usize) {
        self.bytes_used += bytes;
    }

    /// Subtracts chunks that are transferred to another shard from this pool's usage.
    pub fn discount(&mut self, bytes: usize) {
        self.bytes_used -= bytes;
    }

    /// Returns a chunk to the pool. A chunk from another NUMA node, which came with a transferred
    /// partition, is not reused. `origin` is `None` if the log has dropped the chunk's bytes.
    pub(super) fn give(&mut self, buffer: Buffer, numa_node: u16, origin: Option<ChunkOrigin>) {
        if buffer.is_unshared() {
            self.retired.push((buffer, numa_node));
        } else {
            self.held.hold(buffer, numa_node, origin);
            self.held.watch(self.bytes_max);
        }
        if self.retired.len() > COLLECTED_MAX {
            self.collect();
        }
    }

    /// The part of [`Chunks::bytes_used`] that only readers keep.
    pub fn held_bytes(&self) -> usize {
        self.held.bytes()
    }

    /// The part of [`Chunks::held_bytes`] that no recall may take back.
    pub fn lasting_held_bytes(&self) -> usize {
        self.held.bytes().min(HeldChunks::lasting_bytes_max(self.bytes_max))
    }

    /// When to call [`Chunks::begin_recall`], and then [`Chunks::take_recall`].
    #[inline]
    pub fn recall_deadline(&self) -> Option<Instant> {
        self.held.review_at()
    }

    /// Returns the ranges to read, so that readers can do without their chunks.
    pub fn begin_recall(&mut self, now: Instant) -> Vec<RecallRead> {
        self.collect_among(self.held.len());
        self.held.begin_reads(now, self.bytes_max)
    }

    /// Takes the result of a [`RecallRead`]; `None` if it has failed.
    pub fn recall_read(&mut self, key: u64, parts: Option<Parts>) {
        self.held.answered(key, parts);
    }

    /// Returns the chunks that the readers of all shards have to release.
    pub fn take_recall(&mut self, now: Instant) -> Recall {
        let (recall, given_up_bytes) = self.held.take_recall(now, self.bytes_max);
        self.bytes_used -= given_up_bytes;
        recall
    }

    /// Up to 1/8 of the limit is kept for reuse; the rest goes back to the system.
    fn free_bytes_max(&self) -> usize {
        self.bytes_max / 8
    }

    /// Drops smaller free chunks until one of the largest size can be kept: it is far more costly
    /// to replace.
    fn make_room_for_largest(&mut self) {
        let bytes_max = self.free_bytes_max().saturating_sub(ChunkSize::LARGEST.bytes());
        for free in &mut self.free[..usize::from(ChunkSize::LARGEST.0)] {
            while let Some(dropped) = free.pop_if(|_| self.free_bytes > bytes_max) {
                self.free_bytes -= dropped.capacity();
            }
        }
    }

    fn collect(&mut self) {
        self.collect_among(self.held.len().min(COLLECTED_MAX));
    }

    /// Frees the retired chunks, and those of the next `held` chunks that have no reader left.
    fn collect_among(&mut self, held: usize) {
        self.retired.extend((0..held).filter_map(|_| self.held.take_next_released()));
        let mut retired = core::mem::take(&mut self.retired);
        for (mut buffer, numa_node) in retired.drain(..) {
            self.bytes_used -= buffer.capacity();
            let size = SIZES.iter().position(|size| *size == buffer.capacity());
            if buffer.is_contiguous() {
                self.make_room_for_largest();
            }
            if let Some(size) = size
                && numa_node == self.numa_node
                && self.free_bytes + buffer.capacity() <= self.free_bytes_max()
            {
                self.free_bytes += buffer.capacity();
                buffer.clear();
                self.free[size].push(buffer);
            }
        }
        self.retired = retired;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_counts_until_the_last_reader_is_gone() {
        let mut chunks = Chunks::new(8 * BLOCK_BYTES);
        let mut chunk = chunks.take(ChunkSize::SMALLEST);
        chunk.extend(b"abc");
        let reader = chunk.range(0..3);
        chunks.give(chunk, 0, None);
        assert!(!chunks.has_room(8 * BLOCK_BYTES));
        assert_eq!(chunks.bytes_used(), BLOCK_BYTES);
        drop(reader);
        assert!(chunks.has_room(8 * BLOCK_BYTES));
        assert!(chunks.take(ChunkSize::SMALLEST).is_empty(), "a used chunk comes back empty");
    }

    #[test]
    fn a_chunk_from_another_numa_node_is_not_reused() {
        for (numa_node, kept_bytes) in [(0, BLOCK_BYTES), (1, 0)] {
            let mut chunks = Chunks::new(8 * BLOCK_BYTES);
            let chunk = chunks.take(ChunkSize::SMALLEST);
            chunks.give(chunk, numa_node, None);
            assert!(chunks.has_room(8 * BLOCK_BYTES));
            assert_eq!(chunks.free_bytes, kept_bytes);
        }
    }

    #[test]
    fn a_large_append_fills_large_chunks() {
        let bytes = |bytes| ChunkSize::filled_by(bytes).bytes();
        assert_eq!((bytes(0), bytes(5000), bytes(16 << 10)), (4096, 4096, 16 << 10));
        assert_eq!((bytes((1 << 20) - 1), bytes(90 << 20)), (256 << 10, 1 << 20));
    }

    #[test]
    fn new_huge_pages_are_spaced_out_until_all_chunks_have_them() {
        let mut chunks = Chunks::new(1 << 30);
        let mut contiguous_per_round = Vec::new();
        for _ in 0..10 {
            let taken = [(); 16].map(|()| chunks.take(ChunkSize::LARGEST));
            assert_eq!(chunks.bytes_used(), taken.iter().map(Buffer::capacity).sum::<usize>());
            contiguous_per_round.push(taken.iter().filter(|it| it.is_contiguous()).count());
            taken.into_iter().for_each(|chunk| chunks.give(chunk, 0, None));
            chunks.collect();
        }
        assert_eq!(contiguous_per_round[0], 4);
        assert_eq!((contiguous_per_round[9], chunks.free_bytes), (16, 16 << 20));
    }

    #[test]
    fn huge_pages_are_kept_for_reuse_or_not_taken_at_all() {
        assert!(!Chunks::new(7 << 20).take(ChunkSize::LARGEST).is_contiguous());
        let mut chunks = Chunks::new(16 << 20);
        let small: Vec<_> = (0..1000).map(|_| chunks.take(ChunkSize::SMALLEST)).collect();
        let large = chunks.take(ChunkSize::LARGEST);
        small.into_iter().chain([large]).for_each(|chunk| chunks.give(chunk, 0, None));
        assert!(chunks.reuse(ChunkSize::LARGEST).is_some_and(|chunk| chunk.is_contiguous()));
        assert_eq!(chunks.free_bytes, 1 << 20);
    }

    #[test]
    fn many_partitions_get_small_chunks() {
        let chunks = Chunks::new(64 << 20);
        let wanted = ChunkSize(4);
        assert_eq!(chunks.affordable(wanted, 1).bytes(), 1 << 20);
        assert_eq!(chunks.affordable(wanted, 100).bytes(), 64 << 10);
        assert_eq!(chunks.affordable(wanted, 100_000).bytes(), BLOCK_BYTES);
    }
}
