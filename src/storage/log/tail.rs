//! The newest bytes of a partition in memory: all bytes not yet in a segment, and as many earlier
//! ones as memory allows.

use std::collections::VecDeque;

use smallvec::SmallVec;

use super::Place;
use super::chunks::{ChunkSize, Chunks};
use super::recall::SegmentRange;
use crate::io::{BLOCK_BYTES, Buffer, MemoryRange, round_down_to_block};
use crate::planted::{Bug, planted};
use crate::record::{BatchHeader, HEADER_BYTES};
use crate::types::{Offset, Position, TopicPartition};

/// Minimum distance between marks, the entries of the in-memory tail's sparse batch index. Lookups
/// scan the batch headers between two marks.
const MARK_DISTANCE_BYTES: u64 = 512;

/// A few ranges of memory, in order.
pub type Ranges = SmallVec<MemoryRange, 4>;

/// A buffer with a contiguous range of one segment's bytes. The chunks of a segment follow each
/// other without a gap.
#[derive(Debug)]
struct Chunk {
    segment_base_offset: Offset,
    /// Position of the first byte in the segment. Block-aligned.
    position: Position,
    buffer: Buffer,
    numa_node: u16,
}

impl Chunk {
    fn new(segment: Offset, position: Position, size: ChunkSize, chunks: &mut Chunks) -> Self {
        let (buffer, numa_node) = (chunks.take(size), chunks.numa_node);
        Self { segment_base_offset: segment, position, buffer, numa_node }
    }

    fn end(&self) -> Position {
        self.position.plus(self.buffer.len() as u64)
    }

    /// Returns the chunk to the pool, while the log with the content `version` keeps its bytes.
    fn evict(self, partition: Option<TopicPartition>, version: u64, chunks: &mut Chunks) {
        let (segment_base_offset, start) = (self.segment_base_offset, self.position);
        let range = SegmentRange { version, segment_base_offset, start, end: self.end() };
        chunks.give(self.buffer, self.numa_node, partition.map(|id| (id, range)));
    }
}

#[derive(Clone, Copy, Debug)]
struct Mark {
    offset: Offset,
    segment_base_offset: Offset,
    position: Position,
}

/// Where a batch starts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Found {
    pub(super) segment_base_offset: Offset,
    pub(super) position: Position,
    /// Length of the batch.
    pub(super) bytes: usize,
}

/// One partition's in-memory tail: its newest bytes, held in chunks.
#[derive(Debug, Default)]
pub(super) struct Tail {
    chunks: VecDeque<Chunk>,
    marks: VecDeque<Mark>,
    size: ChunkSize,
    /// `None` until the log is in a store.
    pub(super) partition: Option<TopicPartition>,
}

/// Like `partition_point`, but tries the last item first. Most reads want the newest batch, and each
/// step of a binary search is a cache miss.
fn count_leading<T>(items: &VecDeque<T>, is_leading: impl Fn(&T) -> bool) -> usize {
    match items.back().is_some_and(&is_leading) {
        true => items.len(),
        false => items.partition_point(is_leading),
    }
}

impl Tail {
    /// Base offset of the segment of the oldest chunk.
    pub(super) fn first_segment(&self) -> Option<Offset> {
        self.chunks.front().map(|chunk| chunk.segment_base_offset)
    }

    /// Position of the segment's first chunk that begins after `position`.
    pub(super) fn start_behind(&self, segment: Offset, position: Position) -> Option<Position> {
        let key = (segment, position);
        let behind =
            self.chunks.partition_point(|chunk| (chunk.segment_base_offset, chunk.position) <= key);
        let next = self.chunks.get(behind).filter(|chunk| chunk.segment_base_offset == segment);
        next.map(|chunk| chunk.position)
    }

    /// Total capacity of all chunks, in bytes.
    pub(super) fn capacity_bytes(&self) -> usize {
        self.chunks.iter().map(|chunk| chunk.buffer.capacity()).sum()
    }

    /// The new memory that appending `bytes` would take.
    pub(super) fn memory_needed(&self, bytes: usize) -> usize {
        let left = self.chunks.back().map_or(0, |chunk| chunk.buffer.remaining());
        if bytes <= left { 0 } else { (bytes - left).next_multiple_of(self.size.bytes()) }
    }

    /// Starts a segment, so the next append goes to its position 0. The previous segment's last
    /// block is padded with zeros so that it can be written.
    pub(super) fn start_segment(&mut self, base_offset: Offset, chunks: &mut Chunks) {
        self.end_segment();
        self.open_chunk(base_offset, Position::ZERO, chunks);
    }

    /// Pads the segment's last block with zeros. No more appends may follow in that segment.
    pub(super) fn end_segment(&mut self) {
        if let Some(last) = self.chunks.back_mut() {
            last.buffer.pad_to_block();
        }
    }

    /// Initializes the tail during recovery, at a block boundary within a segment. `block` holds
    /// the bytes that this block already has.
    ///
    /// # Panics
    ///
    /// If the tail is not empty.
    pub(super) fn resume(
        &mut self,
        segment_base_offset: Offset,
        position: Position,
        block: &[u8],
        chunks: &mut Chunks,
    ) {
        assert!(self.chunks.is_empty() && position.get().is_multiple_of(BLOCK_BYTES as u64));
        self.open_chunk(segment_base_offset, position, chunks);
        self.copy(segment_base_offset, block, chunks);
    }

    fn open_chunk(&mut self, segment_base_offset: Offset, position: Position, chunks: &mut Chunks) {
        self.chunks.push_back(Chunk::new(segment_base_offset, position, self.size, chunks));
    }

    /// Appends a batch with the base offset `offset`, given as `head` followed by `body`. Returns
    /// whether a chunk was filled.
    pub(super) fn append(
        &mut self,
        offset: Offset,
        head: &[u8],
        body: &[u8],
        chunks: &mut Chunks,
    ) -> bool {
        let last = self.chunks.back().expect("a segment was started");
        let (segment_base_offset, position) = (last.segment_base_offset, last.end());
        let far = self.marks.back().is_none_or(|mark| {
            mark.segment_base_offset != segment_base_offset
                || position.get() - mark.position.get() >= MARK_DISTANCE_BYTES
        });
        if far {
            self.marks.push_back(Mark { offset, segment_base_offset, position });
        }
        let filled_by_head = self.copy(segment_base_offset, head, chunks);
        self.copy(segment_base_offset, body, chunks) || filled_by_head
    }

    /// For recovery: appends bytes that do not start a batch.
    pub(super) fn append_raw(&mut self, bytes: &[u8], chunks: &mut Chunks) {
        let base = self.chunks.back().expect("resumed before").segment_base_offset;
        self.copy(base, bytes, chunks);
    }

    fn copy(&mut self, base: Offset, mut bytes: &[u8], chunks: &mut Chunks) -> bool {
        let mut filled = false;
        while !bytes.is_empty() {
            let last = self.chunks.back_mut().expect("a chunk is open");
            let part = last.buffer.remaining().min(bytes.len());
            last.buffer.extend(&bytes[..part]);
            bytes = &bytes[part..];
            if last.buffer.remaining() == 0 {
                filled = true;
                let position = last.end();
                // Size the next chunk for the remaining bytes: one large chunk takes no more memory
                // than many small ones, and needs only one write.
                let size = self.size.max(ChunkSize::filled_by(bytes.len()));
                self.chunks.push_back(Chunk::new(base, position, size, chunks));
            }
        }
        filled
    }

    /// The end of a segment's last full chunk. Bytes before it are ready to be written.
    pub(super) fn full_chunks_end(&self, segment_base_offset: Offset) -> Option<Position> {
        let behind =
            self.chunks.partition_point(|chunk| chunk.segment_base_offset <= segment_base_offset);
        let last = self.chunks.get(behind.checked_sub(1)?)?;
        (last.segment_base_offset == segment_base_offset).then_some(last.position)
    }

    /// Sets the size of new chunks.
    pub(super) fn set_size(&mut self, size: ChunkSize) {
        self.size = size;
    }

    /// The size of new chunks.
    pub(super) fn size(&self) -> ChunkSize {
        self.size
    }

    /// Drops the oldest chunk if it is durable in its segment and no longer appended to.
    /// `synced(segment, position)` returns whether everything before that place is durable.
    /// `version` is the log's content version.
    pub(super) fn evict(
        &mut self,
        synced: impl Fn(Offset, Position) -> bool,
        version: u64,
        chunks: &mut Chunks,
    ) -> bool {
        if self.chunks.len() < 2 {
            return false;
        }
        let first = self.chunks.front().expect("at least two");
        let kept = !synced(first.segment_base_offset, first.end());
        if kept && !planted(Bug::ReleaseUnwrittenChunk) {
            return false;
        }
        let first = self.chunks.pop_front().expect("at least two");
        let (base, end) = (first.segment_base_offset, first.end());
        first.evict(self.partition, version, chunks);
        while let Some(mark) = self.marks.front() {
            let gone = mark.segment_base_offset < base
                || (mark.segment_base_offset == base && mark.position < end);
            if !gone {
                break;
            }
            self.marks.pop_front();
        }
        true
    }

    /// Number of chunks that are no longer appended to.
    pub(super) fn full_chunks(&self) -> usize {
        self.chunks.len().saturating_sub(1)
    }

    /// For an idle partition: evicts all durable chunks and moves the partial last block to a chunk
    /// of the smallest size.
    pub(super) fn shrink(
        &mut self,
        synced: impl Fn(Offset, Position) -> bool,
        version: u64,
        chunks: &mut Chunks,
    ) {
        while self.evict(&synced, version, chunks) {}
        self.size = ChunkSize::SMALLEST;
        let Some(only) = self.chunks.back() else { return };
        if self.chunks.len() > 1 || only.buffer.capacity() == BLOCK_BYTES {
            return;
        }
        let base = only.segment_base_offset;
        let block = Position::new(round_down_to_block(only.end().get()));
        if !synced(base, block) {
            return;
        }
        let only = self.chunks.pop_back().expect("just seen");
        let kept = (block.get() - only.position.get()) as usize;
        let rest = only.buffer.filled()[kept..].to_vec();
        self.marks.retain(|mark| mark.segment_base_offset == base && mark.position >= block);
        self.open_chunk(base, block, chunks);
        self.copy(base, &rest, chunks);
        only.evict(self.partition, version, chunks);
    }

    /// Returns all chunks to the pool.
    pub(super) fn clear(&mut self, chunks: &mut Chunks) {
        self.marks.clear();
        for chunk in self.chunks.drain(..) {
            chunks.give(chunk.buffer, chunk.numa_node, None);
        }
    }

    /// Finds the batch that holds `offset`, if that batch starts in memory.
    pub(super) fn find(&self, offset: Offset) -> Option<Found> {
        let behind = count_leading(&self.marks, |mark| mark.offset <= offset);
        let mark = self.marks.get(behind.checked_sub(1)?)?;
        let mut position = mark.position;
        loop {
            let header = self.header(mark.segment_base_offset, position)?;
            let bytes = header.total_bytes();
            let skipped = planted(Bug::LookUpOffByOne) && header.last_offset() == offset;
            if header.last_offset() >= offset && !skipped {
                let segment_base_offset = mark.segment_base_offset;
                return Some(Found { segment_base_offset, position, bytes });
            }
            position = position.plus(bytes as u64);
        }
    }

    /// Position of the first indexed batch (see `Mark`) at or after `position` in a segment.
    pub(super) fn first_batch(&self, segment: Offset, position: Position) -> Option<Position> {
        let mut marks = self.marks.iter().filter(|mark| mark.segment_base_offset == segment);
        marks.find(|mark| mark.position >= position).map(|mark| mark.position)
    }

    /// Position of the last indexed batch (see `Mark`) at or before `position` in a segment.
    pub(super) fn last_batch(&self, segment: Offset, position: Position) -> Option<Position> {
        let key = (segment, position);
        let after = self.marks.partition_point(|it| (it.segment_base_offset, it.position) <= key);
        let mark = self.marks.get(after.checked_sub(1)?)?;
        (mark.segment_base_offset == segment).then_some(mark.position)
    }

    /// The header of the batch that begins at `position`.
    pub(super) fn header(
        &self,
        segment_base_offset: Offset,
        position: Position,
    ) -> Option<BatchHeader> {
        // A zero length field is the padding of a segment's last block, not a batch.
        let decode = |bytes: &[u8; HEADER_BYTES]| {
            (bytes[8..12] != [0; 4])
                .then(|| BatchHeader::decode(bytes).expect("only validated batches are appended"))
        };
        let chunk = self.chunks.get(self.chunk_at(segment_base_offset, position));
        let chunk = chunk.filter(|chunk| chunk.segment_base_offset == segment_base_offset)?;
        let from = (position.get() - chunk.position.get()) as usize;
        if let Some(bytes) = chunk.buffer.filled().get(from..)?.first_chunk() {
            return decode(bytes);
        }
        let mut bytes = SmallVec::<u8, HEADER_BYTES>::new();
        for range in self.ranges_from(segment_base_offset, position, HEADER_BYTES as u64) {
            bytes.extend(&*range);
        }
        decode(bytes.first_chunk()?)
    }

    /// Index of the last chunk that begins at or before a place, or the number of chunks if there
    /// is none.
    fn chunk_at(&self, segment_base_offset: Offset, position: Position) -> usize {
        let key = (segment_base_offset, position);
        let after = count_leading(&self.chunks, |it| (it.segment_base_offset, it.position) <= key);
        after.checked_sub(1).unwrap_or(self.chunks.len())
    }

    /// Up to `bytes` from `position` of a segment. Returns fewer at the log end, and none if
    /// `position` is not in memory.
    pub(super) fn ranges(
        &self,
        segment_base_offset: Offset,
        position: Position,
        bytes: u64,
    ) -> Ranges {
        self.ranges_from(segment_base_offset, position, bytes).collect()
    }

    /// Like [`Tail::ranges`], as an iterator.
    pub(super) fn ranges_from(
        &self,
        segment_base_offset: Offset,
        position: Position,
        bytes: u64,
    ) -> impl Iterator<Item = MemoryRange> {
        let first = self.chunk_at(segment_base_offset, position);
        let (mut at, end) = (position, position.plus(bytes));
        self.chunks.range(first..).map_while(move |chunk| {
            let inside = chunk.segment_base_offset == segment_base_offset
                && chunk.position <= at
                && at < chunk.end().min(end);
            if !inside {
                return None;
            }
            let from = (at.get() - chunk.position.get()) as usize;
            let to = (chunk.end().min(end).get() - chunk.position.get()) as usize;
            at = chunk.position.plus(to as u64);
            Some(chunk.buffer.range(from..to))
        })
    }
}

pub(super) fn is_before(synced: Place) -> impl Fn(Offset, Position) -> bool {
    move |segment_base_offset, position| Place { segment_base_offset, position } <= synced
}
