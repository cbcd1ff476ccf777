//! The probe and the cache, over a store in memory that counts its reads.

mod server;
mod stores;

use core::any::Any;
use core::ops::Range;
use std::collections::BTreeMap;
use std::fs::File;
use std::os::fd::AsFd as _;
use std::os::unix::fs::FileExt as _;
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex, OnceLock, RwLock};

use crate::cache::{CacheFiles, ChunkCache};
use crate::io::{FileHandle, OpenFile};
use crate::log::Part;
use crate::probe::ProbedStore;
use crate::record::crc32c;
use crate::tier::{
    BucketDone, BucketError, BucketResult, ChunkedObject, ObjectStore, ObjectVersion, ObjectWriter,
    Precondition, RangeRead,
};

const MEBIBYTE: u64 = 1 << 20;

#[derive(Default)]
struct MemoryStore {
    objects: Mutex<BTreeMap<String, Vec<u8>>>,
    /// The chunks of each read.
    reads: Mutex<Vec<Range<u64>>>,
    /// Reads wait while a test holds it.
    gate: RwLock<()>,
    /// Reads that begin at this byte pass the gate.
    ungated: OnceLock<u64>,
    ignores_absent: bool,
    ignores_unchanged: bool,
}

fn version_of(bytes: &[u8]) -> ObjectVersion {
    ObjectVersion(crc32c(bytes).to_string())
}

impl ObjectStore for MemoryStore {
    fn get(&self, _: &str) -> Result<Option<(Vec<u8>, ObjectVersion)>, BucketError> {
        unreachable!("these tests read only ranges")
    }

    /// Its pieces do not fit the chunks.
    fn stream(
        &self,
        key: &str,
        Range { start, end }: Range<u64>,
        take: &mut dyn FnMut(Vec<u8>),
    ) -> Result<bool, BucketError> {
        let _open = (self.ungated.get() != Some(&start)).then(|| self.gate.read().unwrap());
        self.reads.lock().unwrap().push(start / MEBIBYTE..end / MEBIBYTE);
        let all = &self.objects.lock().unwrap()[key];
        let bytes = &all[start as usize..all.len().min(end as usize)];
        bytes.chunks(2_500_000).for_each(|piece| take(piece.to_vec()));
        Ok(true)
    }

    fn put(
        &self,
        key: &str,
        bytes: Vec<u8>,
        precondition: Precondition,
    ) -> Result<ObjectVersion, BucketError> {
        let mut objects = self.objects.lock().unwrap();
        let (current, next) = (objects.get(key).map(|it| version_of(it)), version_of(&bytes));
        let holds = match precondition {
            Precondition::None => true,
            Precondition::Absent => current.is_none() || self.ignores_absent,
            Precondition::Unchanged(it) => current == Some(it) || self.ignores_unchanged,
        };
        holds.then(|| objects.insert(key.to_owned(), bytes)).ok_or(BucketError::Conflict)?;
        Ok(next)
    }

    fn create(&self, _: &str) -> Result<Box<dyn ObjectWriter + '_>, BucketError> {
        unreachable!("these tests upload nothing")
    }

    fn list(&self, _: &str) -> Result<Vec<String>, BucketError> {
        unreachable!("these tests list nothing")
    }

    fn delete(&self, keys: &[String]) -> Result<(), BucketError> {
        self.objects.lock().unwrap().retain(|key, _| !keys.contains(key));
        Ok(())
    }
}

#[test]
fn the_probe_refuses_a_store_that_ignores_either_condition() {
    for (ignores_absent, ignores_unchanged) in [(false, false), (true, false), (false, true)] {
        let store = MemoryStore { ignores_absent, ignores_unchanged, ..MemoryStore::default() };
        let store = Arc::new(store);
        let probed = ProbedStore::new(Arc::clone(&store) as _, "1").probe("");
        let refusal = probed.err().map(|it| BucketError::from(it).to_string());
        let is_refused = refusal.is_some_and(|it| it.contains("does not enforce conditional"));
        assert_eq!(is_refused, ignores_absent || ignores_unchanged);
        assert!(store.objects.lock().unwrap().is_empty());
    }
}

#[derive(Debug)]
struct ChunkFile(File);

impl OpenFile for ChunkFile {
    fn as_any(&self) -> &dyn Any {
        self
    }
}

/// A cache over one object, whose chunks of 1 MiB are filled with their indexes.
struct CachedObject {
    store: Arc<MemoryStore>,
    cache: ChunkCache,
    object: Arc<ChunkedObject>,
}

impl CachedObject {
    fn new(chunks: u8, cache_bytes: u64, directory: &str) -> Self {
        let chunks: Vec<_> = (0..chunks).map(|index| vec![index; MEBIBYTE as usize]).collect();
        let (key, crcs) = ("o".to_owned(), chunks.iter().map(|it| crc32c(it)).collect());
        let store = Arc::new(MemoryStore::default());
        store.objects.lock().unwrap().insert(key.clone(), chunks.concat());
        let bytes = chunks.len() as u64 * MEBIBYTE;
        let object = Arc::new(ChunkedObject { key, bytes, chunk_bytes: MEBIBYTE, crcs });
        let files = CacheFiles {
            directory: directory.into(),
            kept_max: usize::MAX,
            adopt: Box::new(|descriptor| Some(FileHandle::new(ChunkFile(descriptor.into())))),
            descriptor: |handle| handle.downcast::<ChunkFile>().unwrap().0.as_fd(),
        };
        let cache =
            ChunkCache::start(Arc::clone(&store) as _, cache_bytes, 64 << 20, files).unwrap();
        Self { store, cache, object }
    }

    /// Asks for the two bytes around the end of a chunk, or for a search, for its last byte.
    fn ask(&self, chunk: u64, is_for_search: bool) -> Receiver<BucketResult> {
        let end = (chunk + 1) * MEBIBYTE;
        self.ask_for(end - 1..end + u64::from(!is_for_search), is_for_search)
    }

    fn ask_for(&self, range: Range<u64>, is_for_search: bool) -> Receiver<BucketResult> {
        let (ranges, (done, result)) = (vec![range], channel());
        let (object, bytes_per_second) = (Arc::clone(&self.object), u64::MAX);
        let read = RangeRead { object, ranges, is_for_search, next: None, bytes_per_second };
        self.cache.read(read, Box::new(move |it| done.send(it).unwrap()));
        result
    }

    fn search(&self, chunk: u8) {
        assert_eq!(bytes_of(&self.ask(chunk.into(), true)), [chunk]);
    }

    /// Fetches the end of a chunk.
    fn is_in_file(&self, chunk: u64) -> bool {
        let Ok(BucketDone::Parts(ranges)) = self.ask(chunk, false).recv().unwrap() else {
            panic!()
        };
        matches!(ranges[0][0], Part::File { .. })
    }

    /// The chunks that were downloaded since the last call, in ascending order.
    fn downloads(&self) -> Vec<u64> {
        let mut all: Vec<_> = self.store.reads.lock().unwrap().drain(..).flatten().collect();
        all.sort_unstable();
        all
    }
}

fn bytes_of(result: &Receiver<BucketResult>) -> Vec<u8> {
    let read = |part: &Part| match part {
        Part::Memory(range) => range.to_vec(),
        Part::File { file, position, len } => {
            let mut bytes = vec![0; *len as usize];
            file.downcast::<ChunkFile>().unwrap().0.read_exact_at(&mut bytes, *position).unwrap();
            bytes
        }
    };
    match result.recv().unwrap().unwrap() {
        BucketDone::Bytes(bytes) => bytes.to_vec(),
        BucketDone::Parts(ranges) => ranges.iter().flatten().flat_map(read).collect(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn readers_share_downloads_and_a_short_read_downloads_only_its_chunks() {
    let it = CachedObject::new(8, 64 * MEBIBYTE, "/dev/shm");
    let closed = it.store.gate.write().unwrap();
    let results = [it.ask(0, false), it.ask(0, false), it.ask(1, true)];
    drop(closed);
    assert_eq!(results.each_ref().map(bytes_of), [&[0, 1][..], &[0, 1], &[1]]);
    it.search(7);
    assert_eq!(it.downloads(), [0, 1, 7]);
}

#[test]
fn a_long_read_is_read_ahead_in_proportion() {
    let it = CachedObject::new(48, 64 * MEBIBYTE, "/dev/shm");
    for chunk in 0..48 {
        let read = bytes_of(&it.ask_for(chunk * MEBIBYTE..(chunk + 1) * MEBIBYTE, false));
        assert_eq!(read[0], chunk as u8);
        let reads = it.store.reads.lock().unwrap();
        assert!(reads.iter().all(|read| 5 * read.end <= 6 * (chunk + 1)), "{chunk}: {reads:?}");
    }
    assert!(it.store.reads.lock().unwrap().iter().any(|read| read.end - read.start == 3));
    assert_eq!(it.downloads(), Vec::from_iter(0..48));
}

#[test]
fn stalled_downloads_leave_threads_to_other_readers() {
    let it = CachedObject::new(11, 64 * MEBIBYTE, "/dev/shm");
    it.store.ungated.set(10 * MEBIBYTE).unwrap();
    let closed = it.store.gate.write().unwrap();
    let stalled: Vec<_> = (0..10).map(|chunk| it.ask(chunk, true)).collect();
    it.search(10);
    drop(closed);
    assert!(stalled.iter().flat_map(bytes_of).eq(0..10));
}

#[test]
fn damage_fails_only_its_chunks() {
    let it = CachedObject::new(6, 64 * MEBIBYTE, "/dev/shm");
    it.store.objects.lock().unwrap().entry("o".to_owned()).and_modify(|bytes| {
        bytes[3 * MEBIBYTE as usize] = 0;
        bytes.pop();
    });
    assert_eq!(bytes_of(&it.ask(0, false)), [0, 1]);
    let mut intact = Vec::new();
    it.object.download(&*it.store, 2..6, &mut |chunk, read| intact.extend(read.map(|_| chunk)));
    assert_eq!(intact, [2, 4]);
    [2, 4].into_iter().for_each(|chunk| it.search(chunk));
    for chunk in [3, 5] {
        let refusal = it.ask(chunk, true).recv().unwrap().unwrap_err().to_string();
        assert!(refusal.contains(&format!("damaged between the bytes {} ", chunk * MEBIBYTE)));
    }
}

#[test]
fn a_first_pass_stays_in_memory_and_a_second_one_fills_the_files() {
    let it = CachedObject::new(100, 200 * MEBIBYTE, "/dev/shm");
    let pass = || (0..99).filter(|chunk| it.is_in_file(*chunk)).count();
    assert_eq!((pass(), it.downloads().len()), (0, 100));
    assert_eq!((pass(), it.downloads()), (36, Vec::from_iter(0..36)));
    assert_eq!((pass(), it.downloads()), (36, Vec::new()));
}

#[test]
fn unsent_responses_hold_no_more_memory_than_the_cache_has() {
    let it = CachedObject::new(200, 200 * MEBIBYTE, "/dev/shm");
    let fetch = |chunk: u64| match it.ask(chunk, false).recv().unwrap() {
        Ok(BucketDone::Parts(ranges)) => ranges[0][0].clone(),
        other => panic!("{other:?}"),
    };
    let unsent: Vec<Part> = (0..199).map(fetch).collect();
    let in_memory = unsent.iter().filter(|part| matches!(part, Part::Memory(_))).count();
    assert!((64..=2 * 64).contains(&in_memory), "{in_memory}");
}

#[test]
fn the_least_recently_used_chunk_leaves_a_full_cache() {
    // Searches pass no chunk, so all after the first 64 become files, if the directory exists.
    for (directory, first) in [("/dev/shm", 64), ("/missing", 0)] {
        let it = CachedObject::new(first + 65, 64 * MEBIBYTE, directory);
        (0..first + 64).chain([first, first + 64]).for_each(|chunk| it.search(chunk));
        assert_eq!(it.downloads().len(), usize::from(first) + 65);
        [0, 2, 64, 1].into_iter().for_each(|chunk| it.search(first + chunk));
        assert_eq!(it.downloads(), [u64::from(first) + 1], "{directory}");
    }
}
