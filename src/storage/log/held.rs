//! Chunks that have left their tails while a reader still refers to them.

use core::cmp::Reverse;
use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use super::read::Parts;
use super::recall::{Recall, SegmentRange};
use crate::io::Buffer;
use crate::types::{Instant, Map, Position, TopicPartition};

/// Readers may hold 1/8 of the pool before their chunks are recalled.
const RECALL_SHARE: usize = 8;
/// Overdue chunks may take 1/4 of the pool before they are given up.
const OVERDUE_SHARE: usize = 4;
/// The time for a recall, which includes opening a file.
const RECALL_TIME_MAX: Duration = Duration::from_secs(1);
/// The time in which readers can still finish with a chunk that no file has.
const LOST_TIME_MAX: Duration = Duration::from_millis(100);
/// A review visits every chunk. The pause between two reviews doubles while nothing happens.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Where a chunk's bytes are on disk.
pub(super) type ChunkOrigin = (TopicPartition, SegmentRange);

#[derive(Clone, Copy, Debug)]
enum Hold {
    /// Nothing has been done yet. There is no origin if the log has dropped the bytes.
    New(Option<ChunkOrigin>),
    /// The read `key` is under way. The chunk begins `skipped_bytes` into its result.
    Reading { key: u64, skipped_bytes: u64, due: Instant },
    /// The chunk is recalled, or cannot be.
    Leaving { due: Instant },
}

#[derive(Debug)]
struct HeldChunk {
    buffer: Buffer,
    numa_node: u16,
    hold: Hold,
}

impl HeldChunk {
    fn due(&self) -> Option<Instant> {
        match self.hold {
            Hold::New(_) => None,
            Hold::Reading { due, .. } | Hold::Leaving { due } => Some(due),
        }
    }

    fn is_overdue(&self, now: Instant) -> bool {
        self.due().is_some_and(|due| due <= now)
    }
}

/// A range that has to be read for a recall. Its result goes to [`HeldChunks::answered`].
#[derive(Clone, Copy, Debug)]
pub struct RecallRead {
    pub key: u64,
    pub partition: TopicPartition,
    pub range: SegmentRange,
}

/// Takes memory back from slow readers, so that what they hold never keeps a writer waiting.
///
/// A response refers to the chunks of a tail without a copy. A chunk that is evicted before the
/// response is sent is *held*: it still counts against the pool's limit, but no append can use it.
/// Most such chunks are released a moment later. The others are taken back in three steps:
///
/// 1. While held chunks take more than 1/8 of the pool, [`HeldChunks::begin_reads`] names their
///    places in the segments. Only durable chunks are evicted, so the files have the same bytes.
/// 2. The log resolves those places like any read, which opens the file but reads nothing. The
///    results come to [`HeldChunks::answered`].
/// 3. [`HeldChunks::take_recall`] returns a [`Recall`], which every shard applies to its responses.
///    They now refer to the files, and the chunks are free. Their clients notice nothing.
///
/// That fails if the bytes have been deleted, compacted or truncated, or if the disk hangs. A chunk
/// that stays is then *overdue*. Once overdue chunks take 1/4 of the pool, the oldest are *given
/// up*: the recall ends the connections that still refer to them, and the pool forgets them. Only a
/// zero-copy send can outlast that, and those sends have a limit of their own.
///
/// Serving a fetch costs nothing here: a chunk is recognized by its address.
#[derive(Debug, Default)]
pub(super) struct HeldChunks {
    chunks: VecDeque<HeldChunk>,
    bytes: usize,
    next_key: u64,
    /// The results of reads since the last recall. `None` stands for a failure.
    answers: Map<u64, Option<Parts>>,
    review_at: Option<Instant>,
    reviewed_at: Instant,
    pause: Duration,
}

impl HeldChunks {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn len(&self) -> usize {
        self.chunks.len()
    }

    /// The most bytes that stay held for long in a pool of `pool_bytes`.
    pub(super) fn lasting_bytes_max(pool_bytes: usize) -> usize {
        pool_bytes / OVERDUE_SHARE
    }

    /// When the steps are due.
    #[inline]
    pub(super) fn review_at(&self) -> Option<Instant> {
        self.review_at
    }

    pub(super) fn hold(&mut self, buffer: Buffer, numa_node: u16, origin: Option<ChunkOrigin>) {
        self.bytes += buffer.capacity();
        self.chunks.push_back(HeldChunk { buffer, numa_node, hold: Hold::New(origin) });
    }

    /// Call when a chunk was added or the pool's limit has changed.
    pub(super) fn watch(&mut self, pool_bytes: usize) {
        if self.bytes > pool_bytes / RECALL_SHARE {
            let soon = self.reviewed_at.after(PAUSE_MIN);
            self.review_at = Some(self.review_at.map_or(soon, |planned| planned.min(soon)));
        }
    }

    /// Looks at the next chunk in turn. Returns it with its NUMA node if no reader is left.
    pub(super) fn take_next_released(&mut self) -> Option<(Buffer, u16)> {
        let chunk = self.chunks.pop_front()?;
        if !chunk.buffer.is_unshared() {
            self.chunks.push_back(chunk);
            return None;
        }
        self.bytes -= chunk.buffer.capacity();
        Some((chunk.buffer, chunk.numa_node))
    }

    /// Returns one read for each segment whose chunks are to be recalled.
    pub(super) fn begin_reads(&mut self, now: Instant, pool_bytes: usize) -> Vec<RecallRead> {
        if self.bytes <= pool_bytes / RECALL_SHARE {
            return Vec::new();
        }
        let mut staying_bytes = 0;
        let mut segments = BTreeMap::<_, (usize, SegmentRange, Vec<(usize, Position)>)>::new();
        for (index, chunk) in self.chunks.iter_mut().enumerate() {
            if chunk.due().is_none_or(|due| due <= now) {
                staying_bytes += chunk.buffer.capacity();
            }
            match chunk.hold {
                Hold::New(Some((partition, range))) => {
                    let key = (partition, range.segment());
                    let (bytes, span, members) = segments.entry(key).or_insert((0, range, vec![]));
                    (*bytes, *span) = (*bytes + chunk.buffer.capacity(), span.spanning(range));
                    members.push((index, range.start));
                }
                Hold::New(None) => chunk.hold = Hold::Leaving { due: now.after(LOST_TIME_MAX) },
                Hold::Reading { .. } | Hold::Leaving { .. } => {}
            }
        }
        // Each segment costs a file descriptor, so those that free the most memory go first.
        let mut segments: Vec<_> = segments.into_iter().collect();
        segments.sort_by_key(|(_, (bytes, ..))| Reverse(*bytes));
        let (mut reads, due) = (Vec::new(), now.after(RECALL_TIME_MAX));
        for ((partition, _), (bytes, range, members)) in segments {
            if staying_bytes <= pool_bytes / RECALL_SHARE / 2 {
                break;
            }
            staying_bytes -= bytes;
            self.next_key += 1;
            for (index, start) in members {
                let skipped_bytes = start.get() - range.start.get();
                self.chunks[index].hold = Hold::Reading { key: self.next_key, skipped_bytes, due };
            }
            reads.push(RecallRead { key: self.next_key, partition, range });
        }
        reads
    }

    /// Takes the result of a read; `None` if it has failed.
    pub(super) fn answered(&mut self, key: u64, parts: Option<Parts>) {
        self.answers.insert(key, parts);
        self.review_at = Some(self.reviewed_at);
    }

    /// Ends a review. Returns what the readers have to do, and the bytes that were given up.
    pub(super) fn take_recall(&mut self, now: Instant, pool_bytes: usize) -> (Recall, usize) {
        let (mut recall, answers) = (Recall::default(), core::mem::take(&mut self.answers));
        for chunk in self.chunks.iter_mut().filter(|_| !answers.is_empty()) {
            let Hold::Reading { key, skipped_bytes, .. } = chunk.hold else { continue };
            let time = match answers.get(&key) {
                None => continue,
                Some(None) => LOST_TIME_MAX,
                Some(Some(parts)) => {
                    recall.replace(&chunk.buffer, parts, skipped_bytes);
                    RECALL_TIME_MAX
                }
            };
            chunk.hold = Hold::Leaving { due: now.after(time) };
        }
        let given_up_bytes = self.give_up(now, pool_bytes, &mut recall);
        self.pause = if recall.is_empty() { self.pause * 2 } else { Duration::ZERO };
        self.pause = self.pause.clamp(PAUSE_MIN, PAUSE_MAX);
        self.reviewed_at = now;
        self.review_at = (self.bytes > pool_bytes / RECALL_SHARE).then(|| now.after(self.pause));
        (recall, given_up_bytes)
    }

    /// If too many chunks are overdue, gives up the oldest until half of their limit is free.
    fn give_up(&mut self, now: Instant, pool_bytes: usize, recall: &mut Recall) -> usize {
        let overdue = self.chunks.iter().filter(|chunk| chunk.is_overdue(now));
        let overdue_bytes: usize = overdue.map(|chunk| chunk.buffer.capacity()).sum();
        let bytes_max = Self::lasting_bytes_max(pool_bytes);
        if overdue_bytes <= bytes_max {
            return 0;
        }
        self.chunks.make_contiguous().sort_by_key(|chunk| (!chunk.is_overdue(now), chunk.due()));
        let mut given_up_bytes = 0;
        while overdue_bytes - given_up_bytes > bytes_max / 2 {
            let chunk = self.chunks.pop_front().expect("the overdue chunks come first");
            given_up_bytes += chunk.buffer.capacity();
            recall.give_up(&chunk.buffer);
        }
        self.bytes -= given_up_bytes;
        given_up_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::{BLOCK_BYTES, MemoryRange};
    use crate::log::{Part, Recalled};
    use crate::types::{Offset, PartitionIndex, Uuid};

    const POOL_BYTES: usize = 32 * BLOCK_BYTES;
    const START: Instant = Instant::new(1);

    /// Holds the block with the index `block` of a partition, and returns a reader's range of it.
    fn hold(held: &mut HeldChunks, partition: i32, block: u64) -> MemoryRange {
        let mut buffer = Buffer::with_capacity(BLOCK_BYTES);
        buffer.extend_zeros(BLOCK_BYTES);
        let reader = buffer.range(10..30);
        let id = TopicPartition { topic: Uuid::ZERO, partition: PartitionIndex::new(partition) };
        let [start, end] = [block, block + 1].map(|it| Position::new(it * BLOCK_BYTES as u64));
        let range = SegmentRange { version: 0, segment_base_offset: Offset::ZERO, start, end };
        held.hold(buffer, 0, Some((id, range)));
        held.watch(POOL_BYTES);
        reader
    }

    #[test]
    fn a_few_held_chunks_cost_no_review_and_no_file() {
        let mut held = HeldChunks::default();
        let _readers = [0, 1, 2, 3].map(|block| hold(&mut held, 0, block));
        assert_eq!(held.review_at(), None);
        assert!(held.begin_reads(START, POOL_BYTES).is_empty());
    }

    #[test]
    fn the_segment_that_frees_the_most_is_read_once_for_all_its_chunks() {
        let mut held = HeldChunks::default();
        let other = hold(&mut held, 0, 0);
        let readers = [7, 3, 4, 5].map(|block| hold(&mut held, 1, block));
        assert!(held.review_at().is_some());
        let [read] = held.begin_reads(START, POOL_BYTES)[..] else { panic!("not one read") };
        assert_eq!((read.range.start.get(), read.range.end.get()), (3 * 4096, 8 * 4096));
        let bytes: Vec<u8> = (0..5 * BLOCK_BYTES).map(|index| (index % 251) as u8).collect();
        let halves = [&bytes[..4 * 4096 + 15], &bytes[4 * 4096 + 15..]];
        let parts = halves.iter().map(|half| Part::Memory(MemoryRange::copy_of(half)));
        held.answered(read.key, Some(parts.collect()));
        let (recall, given_up_bytes) = held.take_recall(START, POOL_BYTES);
        assert!(given_up_bytes == 0 && recall.of(&other).is_none());
        let Some(Recalled::Replaced(parts)) = recall.of(&readers[0]) else { panic!("it stays") };
        let [Part::Memory(one), Part::Memory(two)] = &parts[..] else { panic!("{parts:?}") };
        assert_eq!([&**one, &**two].concat(), bytes[4 * 4096 + 10..4 * 4096 + 30]);
    }

    #[test]
    fn chunks_whose_read_hangs_are_given_up_oldest_first_and_only_beyond_their_limit() {
        let mut held = HeldChunks::default();
        let old: Vec<_> = (0..8).map(|block| hold(&mut held, 0, block)).collect();
        assert_eq!(held.begin_reads(START, POOL_BYTES).len(), 1);
        let later = START.after(RECALL_TIME_MAX);
        let new: Vec<_> = (0..4).map(|block| hold(&mut held, 1, block)).collect();
        assert_eq!(held.begin_reads(later, POOL_BYTES).len(), 1);
        assert!(held.take_recall(later, POOL_BYTES).0.is_empty());
        let (recall, given_up_bytes) = held.take_recall(later.after(RECALL_TIME_MAX), POOL_BYTES);
        assert_eq!((given_up_bytes, held.bytes()), (8 * BLOCK_BYTES, 4 * BLOCK_BYTES));
        assert!(old.iter().all(|reader| matches!(recall.of(reader), Some(Recalled::GivenUp))));
        assert!(new.iter().all(|reader| recall.of(reader).is_none()));
    }
}
