//! The cache of downloaded chunks. One thread owns it, and others download.
//!
//! Most chunks are read once, so a chunk begins in memory and costs the disk nothing. It becomes a
//! file if it is downloaded again, or if memory is full of chunks that their readers have not passed.
//! Evicted chunks that unsent responses still hold count as such, so slow readers get files.
//! The files have no names, so a crash leaves nothing behind, and a response that is being sent keeps
//! its chunk alive. While the disk is short of space, no files are made.

use core::ops::Range;
use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Instant;

use rustix::fs::{Mode, OFlags};

use crate::io::{FileHandle, MemoryRange};
use crate::log::{Part, Parts};
use crate::pacer::{Pacer, UNLIMITED_RATE};
use crate::pool::TaskPool;
use crate::read_ahead::ReadAhead;
use crate::service::{Completion, SharedStore};
use crate::tier::{BucketDone, BucketError, CHUNK_BYTES, ChunkedObject, RangeRead};

/// The requests in flight, without the stalled ones.
const DOWNLOADS_MAX: usize = 8;
/// The requests in flight, with the stalled ones.
const THREADS: usize = 32;
/// A request that has brought no chunk for so long lets another one begin.
const STALLED_AFTER: Duration = Duration::from_secs(1);
/// Bounds the number of chunks when segments are small.
const CHUNKS_MAX: usize = 4096;
/// A smaller cache makes no files.
const FILE_BYTES_MIN: u64 = 64 << 20;
/// The number of downloads that are remembered, to tell a second one.
const REMEMBERED_MAX: usize = 4096;
/// A chunk that no read has used for so long has lost its reader.
const ABANDONED_AFTER: Duration = Duration::from_secs(10);
/// The cache leaves a twentieth of its file system free, but at most this.
const FREE_BYTES_MAX: u64 = 16 << 30;
const SPACE_CHECK: Duration = Duration::from_secs(1);

/// The driver's side of the cache's files.
pub struct CacheFiles {
    pub directory: PathBuf,
    /// The most files that the cache keeps.
    pub kept_max: usize,
    /// Makes a handle that a shard can send from; `None` if the cache has used up its descriptors.
    pub adopt: Box<dyn Fn(OwnedFd) -> Option<FileHandle> + Send + Sync>,
    pub descriptor: fn(&FileHandle) -> BorrowedFd<'_>,
}

impl CacheFiles {
    fn has_space(&self) -> bool {
        rustix::fs::statvfs(&self.directory).is_ok_and(|it| {
            it.f_bavail * it.f_frsize > (it.f_blocks * it.f_frsize / 20).min(FREE_BYTES_MAX)
        })
    }

    fn store(&self, bytes: &[u8]) -> io::Result<FileHandle> {
        let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
        let mut file =
            File::from(rustix::fs::open(&self.directory, flags, Mode::RUSR | Mode::WUSR)?);
        file.write_all(bytes)?;
        (self.adopt)(file.into()).ok_or_else(|| rustix::io::Errno::MFILE.into())
    }
}

/// An object's key and the index of a chunk.
type ChunkId = (String, usize);

enum CacheMessage {
    Read(RangeRead, Completion),
    Downloaded(ChunkId, Result<Part, BucketError>),
}

#[derive(Clone)]
pub(crate) struct ChunkCache(Sender<CacheMessage>);

impl ChunkCache {
    pub(crate) fn start(
        store: SharedStore,
        bytes_max: u64,
        memory_bytes_max: u64,
        files: CacheFiles,
    ) -> io::Result<Self> {
        let (messages, inbox) = channel();
        let has_space = files.has_space();
        let state = CacheState {
            downloader: Arc::new(Downloader { store, files, pacer: Pacer::new(), bytes_max }),
            pool: TaskPool::start("download", THREADS)?,
            messages: messages.clone(),
            chunks: BTreeMap::new(),
            held: Vec::new(),
            remembered: VecDeque::new(),
            wanted: VecDeque::new(),
            running: Vec::new(),
            waiting: Vec::new(),
            read_ahead: ReadAhead::default(),
            memory_bytes_max,
            has_space,
        };
        thread::Builder::new().name("chunk-cache".to_owned()).spawn(move || state.serve(&inbox))?;
        Ok(Self(messages))
    }

    pub(crate) fn read(&self, read: RangeRead, done: Completion) {
        self.0.send(CacheMessage::Read(read, done)).expect("the thread never ends");
    }
}

struct Downloader {
    store: SharedStore,
    files: CacheFiles,
    pacer: Pacer,
    bytes_max: u64,
}

impl Downloader {
    fn part_of(&self, bytes: Vec<u8>, wants_file: bool) -> Part {
        let may_store = wants_file && self.bytes_max >= FILE_BYTES_MIN && self.files.has_space();
        match may_store.then(|| self.files.store(&bytes)) {
            Some(Ok(file)) => Part::File { file, position: 0, len: bytes.len() as u64 },
            _ => Part::Memory(MemoryRange::from_vec(bytes)),
        }
    }
}

/// A chunk that is being downloaded.
struct RunningChunk {
    id: ChunkId,
    /// 0 if it becomes a file.
    memory_bytes: u64,
    /// Set on the last chunk of its request.
    is_last: bool,
    /// When its request began, or a chunk of its object last arrived.
    progressed: Instant,
}

/// A read, and the chunks that it has gathered. It keeps them even if the cache drops them.
struct WaitingRead {
    read: RangeRead,
    done: Completion,
    chunks: BTreeMap<usize, Option<Part>>,
}

struct CachedChunk {
    part: Part,
    used: Instant,
    /// Set once a fetch has reached its end, or its reader is gone.
    is_passed: bool,
}

impl CachedChunk {
    fn is_in_memory(&self) -> bool {
        matches!(self.part, Part::Memory(_))
    }
}

struct CacheState {
    downloader: Arc<Downloader>,
    pool: TaskPool,
    messages: Sender<CacheMessage>,
    chunks: BTreeMap<ChunkId, CachedChunk>,
    /// Chunks that were evicted from memory while a response referred to them.
    held: Vec<MemoryRange>,
    /// The checksums of the latest downloads. A collision only costs a file.
    remembered: VecDeque<u32>,
    /// The chunks that reads wait for and that are not being downloaded, with their rate.
    wanted: VecDeque<(Arc<ChunkedObject>, usize, u64)>,
    running: Vec<RunningChunk>,
    waiting: Vec<WaitingRead>,
    read_ahead: ReadAhead,
    memory_bytes_max: u64,
    /// Whether the disk had room for files at the last check.
    has_space: bool,
}

impl CacheState {
    fn serve(mut self, inbox: &Receiver<CacheMessage>) {
        let mut checked = Instant::now();
        loop {
            let is_idle = self.chunks.is_empty() && self.wanted.is_empty() && self.held.is_empty();
            match inbox.recv_timeout(if is_idle { Duration::MAX } else { SPACE_CHECK }) {
                Ok(CacheMessage::Read(read, done)) => self.read(read, done),
                Ok(CacheMessage::Downloaded(id, result)) => self.downloaded(id, &result),
                Err(RecvTimeoutError::Timeout) => self.download_wanted(),
                Err(RecvTimeoutError::Disconnected) => return,
            }
            if checked.elapsed() >= SPACE_CHECK {
                checked = Instant::now();
                self.has_space = self.downloader.files.has_space();
                self.held.retain(|it| !it.is_unshared());
                self.chunks.retain(|_, chunk| {
                    chunk.is_passed |= chunk.used.elapsed() >= ABANDONED_AFTER;
                    self.has_space || chunk.is_in_memory()
                });
            }
        }
    }

    fn cached(&mut self, object: &ChunkedObject, chunk: usize) -> Option<Part> {
        let id = (object.key.clone(), chunk);
        let CachedChunk { part, used, .. } = self.chunks.get_mut(&id)?;
        // A send from the file has failed.
        if matches!(part, Part::File { file, len, .. } if file.failure(0, *len).is_some()) {
            self.chunks.remove(&id);
            return None;
        }
        *used = Instant::now();
        Some(part.clone())
    }

    fn read(&mut self, read: RangeRead, done: Completion) {
        let (object, rate) = (Arc::clone(&read.object), read.bytes_per_second);
        let needed = read.ranges.iter().flat_map(|range| object.chunks_of(range));
        let chunks: BTreeMap<_, _> =
            needed.map(|chunk| (chunk, self.cached(&object, chunk))).collect();
        let missing = chunks.iter().filter(|(_, part)| part.is_none());
        self.wanted.extend(missing.map(|(chunk, _)| (Arc::clone(&object), *chunk, rate)));
        let after = chunks.last_key_value().map_or(0, |(chunk, _)| chunk + 1);
        let window_bytes = self.read_ahead.window_bytes(&read, self.capacity(), Instant::now());
        let next = read.next.clone();
        self.finish_or_keep(WaitingRead { read, done, chunks });
        self.download_wanted();
        // A store spends a third less CPU on long requests, but single chunks keep a limit more evenly.
        let run_bytes = if rate < UNLIMITED_RATE { 0 } else { window_bytes / 2 };
        let mut left = window_bytes;
        for (object, first) in [(object, after)].into_iter().chain(next.map(|it| (it, 0))) {
            let start = object.range_of(first).start.min(object.bytes);
            let fits = |chunk: &usize| object.range_of(*chunk).end - start <= left;
            let count = (first..object.crcs.len()).take_while(fits).count();
            let run = (run_bytes / object.chunk_bytes).max(1) as usize;
            self.download_ahead(&object, first..first + count, run, rate);
            left = left.saturating_sub(object.bytes - start);
        }
    }

    /// Downloads the missing chunks of `window` by requests of `run` chunks. A request that would
    /// reach beyond the window waits until the window has moved on.
    fn download_ahead(
        &mut self,
        object: &Arc<ChunkedObject>,
        window: Range<usize>,
        run: usize,
        rate: u64,
    ) {
        for first in window.clone() {
            let chunks = (first..object.crcs.len()).take(run);
            let end = first + chunks.take_while(|chunk| self.lacks(object, *chunk)).count();
            // Reading ahead leaves threads to the chunks that clients wait for.
            if first < end && end <= window.end && self.requests().count() < DOWNLOADS_MAX - 2 {
                self.download(Arc::clone(object), first..end, rate);
            }
        }
    }

    /// The bytes that memory and files can hold together.
    fn capacity(&self) -> u64 {
        let bytes_max = self.downloader.bytes_max;
        let has_files = self.has_space && bytes_max >= FILE_BYTES_MIN;
        let file_bytes = bytes_max.min(self.chunks_max(false) as u64 * u64::from(CHUNK_BYTES));
        self.memory_bytes_max + if has_files { file_bytes } else { 0 }
    }

    fn chunks_max(&self, is_memory: bool) -> usize {
        if is_memory { CHUNKS_MAX } else { CHUNKS_MAX.min(self.downloader.files.kept_max) }
    }

    /// The last chunk of each request in flight.
    fn requests(&self) -> impl Iterator<Item = &RunningChunk> {
        self.running.iter().filter(|it| it.is_last)
    }

    fn may_request(&self) -> bool {
        let active = self.requests().filter(|it| it.progressed.elapsed() < STALLED_AFTER);
        active.count() < DOWNLOADS_MAX && self.requests().count() < THREADS
    }

    /// Whether a chunk is neither cached nor being downloaded.
    fn lacks(&mut self, object: &ChunkedObject, chunk: usize) -> bool {
        self.cached(object, chunk).is_none()
            && !self.running.iter().any(|it| (&it.id.0, it.id.1) == (&object.key, chunk))
    }

    fn download_wanted(&mut self) {
        while self.may_request()
            && let Some((object, chunk, rate)) = self.wanted.pop_front()
        {
            if self.lacks(&object, chunk) {
                self.download(object, chunk..chunk + 1, rate);
            }
        }
    }

    /// Notes a chunk as running, and returns whether it should become a file.
    fn admit(&mut self, object: &ChunkedObject, chunk: usize, is_last: bool) -> bool {
        let (Range { start, end }, crc) = (object.range_of(chunk), object.crcs[chunk]);
        let awaited = self.chunks.values().filter(|it| it.is_in_memory() && !it.is_passed);
        let running = self.running.iter().map(|it| it.memory_bytes);
        self.held.retain(|it| !it.is_unshared());
        let held = self.held.iter().map(|it| it.len() as u64);
        let taken: u64 = awaited.map(|it| it.part.len()).chain(running).chain(held).sum();
        let wants_file =
            self.remembered.contains(&crc) || taken + end - start > self.memory_bytes_max;
        self.remembered.truncate(REMEMBERED_MAX - 1);
        self.remembered.push_front(crc);
        let memory_bytes = if wants_file { 0 } else { end - start };
        let (id, progressed) = ((object.key.clone(), chunk), Instant::now());
        self.running.push(RunningChunk { id, memory_bytes, is_last, progressed });
        wants_file
    }

    fn download(&mut self, object: Arc<ChunkedObject>, chunks: Range<usize>, rate: u64) {
        let Range { start, end } = chunks;
        let wants_file: Vec<_> = chunks.map(|it| self.admit(&object, it, it + 1 == end)).collect();
        let (downloader, messages) = (Arc::clone(&self.downloader), self.messages.clone());
        self.pool.run(move || {
            downloader
                .pacer
                .pass(object.range_of(end - 1).end - object.range_of(start).start, rate);
            object.download(&*downloader.store, start..end, &mut |chunk, result| {
                let part = result.map(|bytes| downloader.part_of(bytes, wants_file[chunk - start]));
                let message = CacheMessage::Downloaded((object.key.clone(), chunk), part);
                messages.send(message).expect("the thread never ends");
            });
        });
    }

    fn downloaded(&mut self, id: ChunkId, result: &Result<Part, BucketError>) {
        self.running.retain(|running| running.id != id);
        for running in self.running.iter_mut().filter(|it| it.id.0 == id.0 && result.is_ok()) {
            running.progressed = Instant::now();
        }
        self.wanted.retain(|(object, chunk, _)| (&object.key, *chunk) != (&id.0, id.1));
        if let Ok(part) = result {
            let chunk = CachedChunk { part: part.clone(), used: Instant::now(), is_passed: false };
            self.chunks.insert(id.clone(), chunk);
        }
        let needs = |it: &mut WaitingRead| {
            it.read.object.key == id.0 && it.chunks.get(&id.1).is_some_and(Option::is_none)
        };
        for mut waiting in self.waiting.extract_if(.., needs).collect::<Vec<_>>() {
            match result {
                Ok(part) => {
                    waiting.chunks.insert(id.1, Some(part.clone()));
                    self.finish_or_keep(waiting);
                }
                Err(error) => (waiting.done)(Err(error.clone())),
            }
        }
        if let Ok(part) = result {
            self.evict(matches!(part, Part::Memory(_)));
        }
        self.download_wanted();
    }

    /// Drops the least recently used chunks in memory, or in files. Passed ones go first.
    fn evict(&mut self, is_memory: bool) {
        let bytes_max = if is_memory { self.memory_bytes_max } else { self.downloader.bytes_max };
        loop {
            let chunks = self.chunks.iter().filter(|(_, it)| it.is_in_memory() == is_memory);
            let bytes: u64 = chunks.clone().map(|(_, it)| it.part.len()).sum();
            let is_over = bytes > bytes_max || chunks.clone().count() > self.chunks_max(is_memory);
            let oldest = chunks.min_by_key(|(_, it)| (!it.is_passed, it.used));
            let Some(id) = oldest.filter(|_| is_over).map(|(id, _)| id.clone()) else { return };
            if let Some(CachedChunk { part: Part::Memory(range), .. }) = self.chunks.remove(&id) {
                self.held.extend(Some(range).filter(|it| !it.is_unshared()));
            }
        }
    }

    fn finish_or_keep(&mut self, waiting: WaitingRead) {
        if waiting.chunks.values().any(Option::is_none) {
            return self.waiting.push(waiting);
        }
        let WaitingRead { read, done, chunks } = waiting;
        let slice = |range: &Range<u64>, chunk: usize| {
            let whole = read.object.range_of(chunk);
            let (from, to) = (range.start.max(whole.start), range.end.min(whole.end));
            let (position, len) = (from - whole.start, to - from);
            match chunks[&chunk].as_ref().expect("all are there") {
                Part::File { file, .. } => Part::File { file: file.clone(), position, len },
                Part::Memory(all) => {
                    Part::Memory(all.slice(position as usize..(position + len) as usize))
                }
            }
        };
        let parts = |range| read.object.chunks_of(range).map(|chunk| slice(range, chunk)).collect();
        let ranges: Vec<Parts> = read.ranges.iter().map(parts).collect();
        if !read.is_for_search {
            let reached = read.ranges.iter().map(|range| range.end).max();
            for chunk in chunks.keys().filter(|it| Some(read.object.range_of(**it).end) <= reached)
            {
                let cached = self.chunks.get_mut(&(read.object.key.clone(), *chunk));
                cached.into_iter().for_each(|it| it.is_passed = true);
            }
            return done(Ok(BucketDone::Parts(ranges)));
        }
        done(self.join(&ranges[0]).map(BucketDone::Bytes).map_err(|error| {
            self.chunks.clear();
            BucketError::Failed(format!("the cache of tiered storage cannot be read: {error}"))
        }));
    }

    fn join(&self, parts: &Parts) -> io::Result<MemoryRange> {
        let mut bytes = Vec::new();
        for part in parts {
            match part {
                Part::Memory(range) => bytes.extend_from_slice(range),
                Part::File { file, position, len } => {
                    let (start, descriptor) =
                        (bytes.len(), (self.downloader.files.descriptor)(file));
                    bytes.resize(start + *len as usize, 0);
                    if rustix::io::pread(descriptor, &mut bytes[start..], *position)? as u64 != *len
                    {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                }
            }
        }
        Ok(MemoryRange::copy_of(&bytes))
    }
}
