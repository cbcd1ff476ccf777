//! Runs reads and searches on uploaded segments. They are the queries of a local log, on a view of
//! one segment whose bytes come from the bucket.

use core::ops::Range;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::{
    BucketDone, BucketOp, BucketResult, ChunkedObject, PartitionKeys, RangeRead, RemoteSegment,
    SegmentMeta, SegmentName,
};
use crate::io::MemoryRange;
use crate::log::{Load, Log, Part, Parts, REMOTE_INDEX_INTERVAL_BYTES, ReadStep, SealedSegment};
use crate::store::{LogQuery, ReadDone};
use crate::types::{Offset, Position};

/// A view that is loaded again keeps at most this many entries of each index, so that the views of
/// hundreds of readers fit.
const THIN_ENTRIES_MAX: usize = 2048;
/// The number of dropped views that are remembered.
const DROPPED_MAX: usize = 4096;
/// A view must have served this share of the next segment before that one's view is loaded. Its
/// `.meta` object is then a tenth of the served bytes at most.
const SERVED_SHARE: u64 = 64;
/// The `.meta` object of a segment of this size is small enough for any read.
const SMALL_SEGMENT_BYTES: u64 = 128 << 20;
/// A read this close to the end of a segment loads the view of the next one.
const NEAR_END_BYTES: u64 = 32 << 20;
/// The memory of a view without its indexes, roughly.
const VIEW_BYTES_MIN: usize = 4 << 10;
/// Bytes read in a search for a batch. One read usually reaches from an index entry to the next.
const WINDOW_BYTES: u64 = REMOTE_INDEX_INTERVAL_BYTES * 3 / 2;
const WINDOW_BYTES_MAX: u64 = 256 << 10;

#[derive(Debug)]
pub struct RemoteRead {
    pub keys: PartitionKeys,
    pub segment: RemoteSegment,
    /// The segment that a sequential reader needs next.
    pub next: Option<RemoteSegment>,
    /// Searches find no record before this offset.
    pub log_start: Offset,
    pub query: LogQuery,
    pub bytes_per_second: u64,
    /// Memory for the indexes of the shard's views. Those of searches in flight stay beyond it.
    pub views_bytes_max: usize,
}

#[derive(Debug)]
pub enum ReaderOutput {
    /// Pass the result and the number to [`RemoteReader::completed`].
    Ask(u64, BucketOp),
    /// The read with this id has ended. The error is a problem for the log.
    Done(u64, Result<ReadDone, String>),
}

#[derive(Debug)]
struct SegmentView {
    log: Log,
    object: Arc<ChunkedObject>,
    name: SegmentName,
    memory_bytes: usize,
    window_bytes: u64,
    served_bytes: u64,
    /// Orders the views by their last use.
    used: u64,
}

#[derive(Debug)]
enum ReaderRequest {
    /// The `.meta` object with this key.
    Meta(String, PartitionKeys, RemoteSegment),
    Window(u64, Box<RemoteRead>, Load),
    /// The bytes of the ranges that a finished query names.
    Ranges(u64, ReadDone),
}

/// The remote reads of one shard. Each read ends with exactly one [`ReaderOutput::Done`].
#[derive(Debug, Default)]
pub struct RemoteReader {
    /// By the key of the `.meta` object.
    views: BTreeMap<String, SegmentView>,
    /// The reads that wait for a `.meta` object, by its key.
    loading: BTreeMap<String, Vec<(u64, Box<RemoteRead>)>>,
    requests: BTreeMap<u64, ReaderRequest>,
    dropped: VecDeque<SegmentName>,
    views_bytes_max: usize,
    /// Replaces `views_bytes_max` once the shard lends or borrows.
    resized_bytes: Option<usize>,
    last_number: u64,
    pub outputs: VecDeque<ReaderOutput>,
}

impl RemoteReader {
    pub fn start(&mut self, id: u64, read: Box<RemoteRead>) {
        if read.segment.is_placeholder() {
            let (from, end) = (read.segment.name.base_offset, read.segment.end_offset);
            let problem = format!(
                "the segments from offset {from} to {end} are missing in {}: put them back and run \
                 `millstream bucket set-aside --bring-back`, or pass them with `millstream topics trim`",
                read.keys.folder()
            );
            return self.end(id, Err(problem));
        }
        self.views_bytes_max = read.views_bytes_max;
        self.run(id, read, None);
    }

    /// The requests to the bucket so far, and the memory of the views.
    pub fn usage(&self) -> (u64, usize) {
        (self.last_number, self.views.values().map(|it| it.memory_bytes).sum())
    }

    /// Sets the memory for views. Returns the memory that is claimed now.
    pub fn resize_views(&mut self, bytes: usize) -> usize {
        if self.resized_bytes.replace(bytes) > Some(bytes) {
            self.evict_views(0);
        }
        self.usage().1.max(bytes)
    }

    fn evict_views(&mut self, added_bytes: usize) {
        let mut total = added_bytes + self.usage().1;
        let searched = self.requests.values().filter_map(|request| match request {
            ReaderRequest::Window(_, read, _) => Some(read.keys.segment(read.segment.name)),
            ReaderRequest::Meta(..) | ReaderRequest::Ranges(..) => None,
        });
        let searched: BTreeSet<String> = searched.map(|[_, key]| key).collect();
        let is_idle = |(key, _): &(&String, &SegmentView)| !searched.contains(*key);
        while total > self.resized_bytes.unwrap_or(self.views_bytes_max)
            && let Some((oldest, _)) =
                self.views.iter().filter(is_idle).min_by_key(|(_, view)| view.used)
        {
            let view = self.views.remove(&oldest.clone()).expect("just found");
            total -= view.memory_bytes;
            self.dropped.truncate(DROPPED_MAX - 1);
            self.dropped.push_front(view.name);
        }
    }

    fn ask(&mut self, request: ReaderRequest, op: BucketOp) {
        self.last_number += 1;
        self.requests.insert(self.last_number, request);
        self.outputs.push_back(ReaderOutput::Ask(self.last_number, op));
    }

    fn end(&mut self, id: u64, result: Result<ReadDone, String>) {
        self.outputs.push_back(ReaderOutput::Done(id, result));
    }

    /// Returns a segment's object if its view is loaded, and otherwise begins to load the view.
    fn load(&mut self, keys: &PartitionKeys, segment: RemoteSegment) -> Option<Arc<ChunkedObject>> {
        let [_, key] = keys.segment(segment.name);
        if let Some(view) = self.views.get_mut(&key) {
            view.used = self.last_number;
            return Some(Arc::clone(&view.object));
        }
        if !self.loading.contains_key(&key) {
            self.loading.insert(key.clone(), Vec::new());
            self.ask(
                ReaderRequest::Meta(key.clone(), keys.clone(), segment),
                BucketOp::Get { key },
            );
        }
        None
    }

    /// `window` has the bytes that were last loaded for this read.
    fn run(&mut self, id: u64, mut read: Box<RemoteRead>, window: Option<(Load, MemoryRange)>) {
        let [_, key] = read.keys.segment(read.segment.name);
        let Some(object) = self.load(&read.keys, read.segment) else {
            return self.loading.entry(key).or_default().push((id, read));
        };
        let (keys, next) = (read.keys.clone(), read.next);
        let SegmentView { log, window_bytes, served_bytes, .. } =
            self.views.get_mut(&key).expect("it is loaded");
        log.set_view_start(read.log_start);
        let bytes_per_second = read.bytes_per_second;
        // A share fetch searches for each released range. With a request for each, it might never
        // end within its time limit.
        let mut step = read.query.step(log);
        while let Ok(ReadStep::Load(load)) = step
            && let Some(bytes) = window.as_ref().and_then(|it| part_of_window(it, load))
        {
            read.query.loaded(load, bytes);
            step = read.query.step(log);
        }
        let (request, ranges) = match step {
            Ok(ReadStep::Done(mut done)) => match ranges_of(&mut done) {
                ranges if ranges.is_empty() => return self.end(id, Ok(done)),
                ranges => (ReaderRequest::Ranges(id, done), ranges),
            },
            Ok(ReadStep::Load(load @ Load::Bytes { position, len, .. })) => {
                let end = object.bytes.min(position.get() + (len as u64).max(*window_bytes));
                (
                    ReaderRequest::Window(id, read, load),
                    core::iter::once(position.get()..end).collect(),
                )
            }
            Ok(ReadStep::Load(load)) => unreachable!("a view has its {load:?}"),
            Err(error) => return self.end(id, Err(format!("the object {}: {error}", object.key))),
        };
        let is_for_search = matches!(request, ReaderRequest::Window(..));
        let is_near_end =
            ranges.iter().any(|it: &Range<u64>| it.end + NEAR_END_BYTES >= object.bytes);
        if !is_for_search {
            *served_bytes += ranges.iter().map(|it| it.end - it.start).sum::<u64>();
        }
        let earned = SMALL_SEGMENT_BYTES.max(served_bytes.saturating_mul(SERVED_SHARE));
        let next = next
            .filter(|it| is_near_end && it.bytes <= earned)
            .and_then(|next| self.load(&keys, next));
        let read = RangeRead { object, ranges, is_for_search, next, bytes_per_second };
        self.ask(request, BucketOp::Read(Box::new(read)));
    }

    pub fn completed(&mut self, number: u64, result: BucketResult) {
        match (self.requests.remove(&number).expect("a request was made"), result) {
            (ReaderRequest::Meta(key, keys, segment), result) => {
                let meta = SegmentMeta::of_result(result, &key, &segment);
                let added = meta.map(|meta| self.add_view(&keys, &segment, meta));
                for (id, read) in self.loading.remove(&key).unwrap_or_default() {
                    match &added {
                        Ok(()) => self.run(id, read, None),
                        Err(problem) => self.end(id, Err(problem.clone())),
                    }
                }
            }
            (ReaderRequest::Window(id, ..) | ReaderRequest::Ranges(id, _), Err(error)) => {
                self.end(id, Err(error.to_string()));
            }
            (ReaderRequest::Window(id, mut read, load), Ok(BucketDone::Bytes(bytes))) => {
                read.query.loaded(load, bytes.clone());
                self.run(id, read, Some((load, bytes)));
            }
            (ReaderRequest::Ranges(id, mut done), Ok(BucketDone::Parts(loaded))) => {
                parts_of(&mut done).into_iter().zip(loaded).for_each(|(parts, it)| *parts = it);
                self.end(id, Ok(done));
            }
            (request, done) => unreachable!("{request:?} was answered by {done:?}"),
        }
    }

    fn add_view(&mut self, keys: &PartitionKeys, segment: &RemoteSegment, mut meta: SegmentMeta) {
        let stride =
            if self.dropped.contains(&segment.name) { meta.thin(THIN_ENTRIES_MAX) } else { 1 };
        let SegmentMeta { base_offset, end_offset, bytes, indexes, aborted, .. } = meta;
        let memory_bytes =
            VIEW_BYTES_MIN + 2 * (indexes[0].len() + indexes[1].len()) + size_of_val(&*aborted);
        self.evict_views(memory_bytes);
        let sealed = SealedSegment::new(base_offset, end_offset, Position::new(bytes));
        let log = Log::remote_view(sealed, [&indexes[0], &indexes[1]], aborted);
        let [key, meta_key] = keys.segment(segment.name);
        let (chunk_bytes, crcs) = (meta.chunk_bytes.into(), meta.chunk_crcs);
        let object = Arc::new(ChunkedObject { key, bytes, chunk_bytes, crcs });
        let view = SegmentView {
            log,
            object,
            name: segment.name,
            memory_bytes,
            window_bytes: WINDOW_BYTES_MAX.min(stride as u64 * WINDOW_BYTES),
            served_bytes: 0,
            used: self.last_number,
        };
        self.views.insert(meta_key, view);
    }
}

/// The window's bytes from the position of `load` on, if they are enough for it.
fn part_of_window((loaded, bytes): &(Load, MemoryRange), load: Load) -> Option<MemoryRange> {
    let (Load::Bytes { position: start, .. }, Load::Bytes { position, len, .. }) = (*loaded, load)
    else {
        return None;
    };
    let from = usize::try_from(position.get().checked_sub(start.get())?).ok()?;
    (len > 0 && from + len <= bytes.len()).then(|| bytes.slice(from..bytes.len()))
}

/// The lists of parts in a result that are not empty. On a view, each is one range of the object.
fn parts_of(done: &mut ReadDone) -> Vec<&mut Parts> {
    let mut all = match done {
        ReadDone::Parts(parts) | ReadDone::WithAborted(parts, _) => vec![parts],
        ReadDone::Runs(found) => found.runs.iter_mut().map(|run| &mut run.parts).collect(),
        ReadDone::Found(_) | ReadDone::Header(_) => Vec::new(),
    };
    all.retain(|parts| !parts.is_empty());
    all
}

fn ranges_of(done: &mut ReadDone) -> Vec<Range<u64>> {
    let range = |parts: &mut Parts| match parts[..] {
        [Part::File { position, len, .. }] => position..position + len,
        _ => unreachable!("a view has one file and no memory"),
    };
    parts_of(done).into_iter().map(range).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::{
        Read, ReadEnd, ReadLimits, RemoteIndexer, RunLimits, RunSearch, WantedOffsets,
    };
    use crate::record::{BatchBuilder, BatchOptions, NewRecord};
    use crate::tier::{CHUNK_BYTES, ClusterKeys, ObjectVersion};
    use crate::types::{LeaderEpoch, PartitionIndex, Timestamp, TopicPartition, Uuid};

    /// Each batch has one record, so values of 16 KiB make segments of 1 GiB.
    const BATCHES: i64 = 1 << 16;

    struct Bench {
        reader: RemoteReader,
        batch: Vec<u8>,
        meta: Vec<u8>,
        meta_gets: usize,
    }

    impl Bench {
        fn new(value_bytes: usize) -> Self {
            let (mut builder, mut batch) = (BatchBuilder::new(BatchOptions::default()), Vec::new());
            let (timestamp, value) = (Timestamp::new(1), Some(&[0; 16 << 10][..value_bytes]));
            builder.append(&NewRecord { timestamp, key: None, value, headers: &[] }).unwrap();
            let (mut header, mut indexer) =
                (builder.finish(&mut batch).unwrap(), RemoteIndexer::default());
            for at in 0..BATCHES {
                (header.base_offset, header.max_timestamp) = (Offset::new(at), Timestamp::new(at));
                indexer.add(&header, Offset::ZERO);
            }
            let (bytes, end_offset) = (batch.len() as u64 * BATCHES as u64, Offset::new(BATCHES));
            let meta = SegmentMeta {
                base_offset: Offset::ZERO,
                end_offset,
                bytes,
                chunk_bytes: CHUNK_BYTES,
                chunk_crcs: vec![0; bytes.div_ceil(CHUNK_BYTES.into()) as usize],
                indexes: indexer.finish(Offset::ZERO, end_offset, Position::new(bytes)),
                aborted: Vec::new(),
                producer_snapshot: Vec::new(),
                epochs: Default::default(),
            };
            Self { reader: RemoteReader::default(), batch, meta: meta.encode(), meta_gets: 0 }
        }

        fn segment(&self, random: u64) -> RemoteSegment {
            RemoteSegment {
                name: SegmentName {
                    base_offset: Offset::ZERO,
                    leader_epoch: LeaderEpoch::new(0),
                    random,
                },
                end_offset: Offset::new(BATCHES),
                bytes: self.batch.len() as u64 * BATCHES as u64,
                first_timestamp: Timestamp::NONE,
                largest_timestamp: Timestamp::NONE,
                uploaded_at: Timestamp::NONE,
            }
        }

        fn bytes(&self, Range { start, end }: Range<u64>) -> MemoryRange {
            let (len, mut all) = (self.batch.len() as u64, Vec::new());
            for offset in start / len..end.div_ceil(len) {
                all.extend_from_slice(&offset.to_be_bytes());
                all.extend_from_slice(&self.batch[8..]);
            }
            MemoryRange::copy_of(&all[(start % len) as usize..][..(end - start) as usize])
        }

        /// Fetches 1 MiB, and checks that it begins with the batch of `offset`.
        fn fetch(&mut self, segment: u64, offset: i64) {
            let end = ReadEnd { offset: Offset::new(BATCHES), place: None };
            let limits = ReadLimits {
                offset: Offset::new(offset),
                end,
                bytes_max: 1 << 20,
                first_whole: true,
            };
            self.read(segment, offset, LogQuery::Read(Read::new(limits)));
        }

        /// Returns the number of requests for the search.
        fn read(&mut self, segment: u64, offset: i64, query: LogQuery) -> usize {
            let id = TopicPartition { topic: Uuid::ZERO, partition: PartitionIndex::new(0) };
            let read = RemoteRead {
                keys: ClusterKeys(Uuid::ZERO).partition(id),
                segment: self.segment(segment),
                next: Some(self.segment(segment + 1)),
                log_start: Offset::ZERO,
                query,
                bytes_per_second: u64::MAX,
                views_bytes_max: 4 << 20,
            };
            self.reader.start(0, Box::new(read));
            let (mut position, mut searches) = (None, 0);
            while let Some(ReaderOutput::Ask(number, op)) = self.reader.outputs.pop_front() {
                let done = match op {
                    BucketOp::Read(it) if it.is_for_search => {
                        searches += 1;
                        BucketDone::Bytes(self.bytes(it.ranges[0].clone()))
                    }
                    BucketOp::Read(it) => {
                        position = Some(it.ranges[0].start);
                        BucketDone::Parts(Vec::new())
                    }
                    _ => {
                        self.meta_gets += 1;
                        BucketDone::Object(Some((self.meta.clone(), ObjectVersion(String::new()))))
                    }
                };
                self.reader.completed(number, Ok(done));
            }
            assert_eq!(position, Some(offset as u64 * self.batch.len() as u64));
            searches
        }
    }

    #[test]
    fn many_readers_download_each_index_at_most_twice() {
        let mut bench = Bench::new(16 << 10);
        for round in 0..5 {
            (1..=12).for_each(|segment| bench.fetch(segment, 1000 + 63 * round));
        }
        assert!(bench.meta_gets <= 24, "{}", bench.meta_gets);
    }

    #[test]
    fn borrowed_memory_keeps_more_indexes_until_it_is_returned() {
        let mut bench = Bench::new(16 << 10);
        assert_eq!(bench.reader.resize_views(64 << 20), 64 << 20);
        (0..24).for_each(|it| bench.fetch(1 + it % 12, 1000));
        assert_eq!(bench.meta_gets, 12);
        assert!(bench.reader.usage().1 > 4 << 20);
        assert_eq!(bench.reader.resize_views(2 << 20), 2 << 20);
    }

    #[test]
    fn one_request_finds_many_ranges_that_are_close_together() {
        let wanted = (0..40).map(|it| {
            let first = Offset::new(1 + 2 * it);
            WantedOffsets { first, count: 1, end: first.plus(1), run_offsets: 1 }
        });
        let limits = RunLimits { bytes_max: 1 << 20, first_whole: true, read_committed: false };
        let query = LogQuery::Runs(Box::new(RunSearch::new(wanted.collect(), limits)));
        assert_eq!(Bench::new(10).read(1, 1, query), 1);
    }

    #[test]
    fn only_a_long_read_loads_the_next_index() {
        let mut bench = Bench::new(16 << 10);
        bench.fetch(1, BATCHES - 1500);
        assert!(bench.meta_gets * bench.meta.len() + 2 * CHUNK_BYTES as usize <= 4 << 20);
        (1..17).for_each(|round| bench.fetch(1, BATCHES - 1500 + 63 * round));
        assert_eq!(bench.meta_gets, 2);
    }
}
