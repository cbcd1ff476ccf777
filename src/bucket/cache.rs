//! The cache of downloaded chunks. One thread owns it, and others download.
//!
//! A chunk is a file without a name, so a crash leaves nothing behind, and a response that is being
//! sent keeps its chunk alive. While the disk is short of space, chunks stay in memory instead.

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
use crate::pacer::Pacer;
use crate::pool::TaskPool;
use crate::service::{Completion, SharedStore};
use crate::tier::{BucketDone, BucketError, ChunkedObject, RangeRead};

const DOWNLOADS_MAX: usize = 8;
const CHUNKS_AHEAD: usize = 4;
/// Bounds the cache's file descriptors when segments are small.
const CHUNKS_MAX: usize = 1024;
/// The limit for chunks that no file could be made for.
const MEMORY_BYTES_MAX: u64 = 64 << 20;
/// The cache leaves a twentieth of its file system free, but at most this.
const FREE_BYTES_MAX: u64 = 16 << 30;
const SPACE_CHECK: Duration = Duration::from_secs(1);

/// The driver's side of the cache's files.
pub struct CacheFiles {
    pub directory: PathBuf,
    /// Makes a handle that a shard can send from.
    pub adopt: Box<dyn Fn(OwnedFd) -> FileHandle + Send + Sync>,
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
        Ok((self.adopt)(file.into()))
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
    pub(crate) fn start(store: SharedStore, bytes_max: u64, files: CacheFiles) -> io::Result<Self> {
        let (messages, inbox) = channel();
        let state = CacheState {
            downloader: Arc::new(Downloader { store, files, pacer: Pacer::new(), bytes_max }),
            pool: TaskPool::start("download", DOWNLOADS_MAX)?,
            messages: messages.clone(),
            chunks: BTreeMap::new(),
            clock: 0,
            wanted: VecDeque::new(),
            running: Vec::new(),
            waiting: Vec::new(),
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
    fn download(
        &self,
        object: &ChunkedObject,
        chunk: usize,
        rate: u64,
    ) -> Result<Part, BucketError> {
        let Range { start, end } = object.range_of(chunk);
        self.pacer.pass(end - start, rate);
        let bytes = object.download(&*self.store, chunk)?;
        let may_store = self.bytes_max >= MEMORY_BYTES_MAX && self.files.has_space();
        Ok(match may_store.then(|| self.files.store(&bytes)) {
            Some(Ok(file)) => Part::File { file, position: 0, len: end - start },
            _ => Part::Memory(MemoryRange::copy_of(&bytes)),
        })
    }
}

/// A read, and the chunks that it has gathered. It keeps them even if the cache drops them.
struct WaitingRead {
    read: RangeRead,
    done: Completion,
    chunks: BTreeMap<usize, Option<Part>>,
}

struct CacheState {
    downloader: Arc<Downloader>,
    pool: TaskPool,
    messages: Sender<CacheMessage>,
    /// Each chunk with the clock at its last use.
    chunks: BTreeMap<ChunkId, (Part, u64)>,
    clock: u64,
    /// The chunks that reads wait for and that are not being downloaded, with their rate.
    wanted: VecDeque<(Arc<ChunkedObject>, usize, u64)>,
    running: Vec<ChunkId>,
    waiting: Vec<WaitingRead>,
}

impl CacheState {
    fn serve(mut self, inbox: &Receiver<CacheMessage>) {
        let mut checked = Instant::now();
        loop {
            match inbox.recv_timeout(if self.chunks.is_empty() {
                Duration::MAX
            } else {
                SPACE_CHECK
            }) {
                Ok(CacheMessage::Read(read, done)) => self.read(read, done),
                Ok(CacheMessage::Downloaded(id, result)) => self.downloaded(id, &result),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            if checked.elapsed() >= SPACE_CHECK {
                checked = Instant::now();
                let has_space = self.downloader.files.has_space();
                self.chunks.retain(|_, (part, _)| has_space || matches!(part, Part::Memory(_)));
            }
        }
    }

    fn cached(&mut self, object: &ChunkedObject, chunk: usize) -> Option<Part> {
        let id = (object.key.clone(), chunk);
        let (part, used) = self.chunks.get_mut(&id)?;
        // A send from the file has failed.
        if matches!(part, Part::File { file, len, .. } if file.failure(0, *len).is_some()) {
            self.chunks.remove(&id);
            return None;
        }
        self.clock += 1;
        *used = self.clock;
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
        let own = (after..object.crcs.len()).map(|chunk| (Arc::clone(&object), chunk));
        let next =
            read.next.iter().flat_map(|it| (0..it.crcs.len()).map(|chunk| (Arc::clone(it), chunk)));
        let count = if read.is_for_search { 0 } else { CHUNKS_AHEAD };
        let ahead: Vec<_> = own.chain(next).take(count).collect();
        self.finish_or_keep(WaitingRead { read, done, chunks });
        self.download_wanted();
        // Reading ahead leaves threads to the chunks that clients wait for.
        for (object, chunk) in ahead {
            if self.cached(&object, chunk).is_none() && self.running.len() < DOWNLOADS_MAX - 2 {
                self.download(object, chunk, rate);
            }
        }
    }

    fn download_wanted(&mut self) {
        while self.running.len() < DOWNLOADS_MAX
            && let Some((object, chunk, rate)) = self.wanted.pop_front()
        {
            self.download(object, chunk, rate);
        }
    }

    fn download(&mut self, object: Arc<ChunkedObject>, chunk: usize, rate: u64) {
        let id = (object.key.clone(), chunk);
        if self.running.contains(&id) {
            return;
        }
        self.running.push(id.clone());
        let (downloader, messages) = (Arc::clone(&self.downloader), self.messages.clone());
        self.pool.run(move || {
            let result = downloader.download(&object, chunk, rate);
            messages.send(CacheMessage::Downloaded(id, result)).expect("the thread never ends");
        });
    }

    fn downloaded(&mut self, id: ChunkId, result: &Result<Part, BucketError>) {
        self.running.retain(|running| *running != id);
        self.wanted.retain(|(object, chunk, _)| (&object.key, *chunk) != (&id.0, id.1));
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
            self.clock += 1;
            self.chunks.insert(id, (part.clone(), self.clock));
            self.evict(matches!(part, Part::Memory(_)));
        }
        self.download_wanted();
    }

    /// Drops the least recently used chunks in memory, or in files.
    fn evict(&mut self, is_memory: bool) {
        let bytes_max = if is_memory { MEMORY_BYTES_MAX } else { self.downloader.bytes_max };
        loop {
            let chunks =
                self.chunks.iter().filter(|it| matches!(it.1.0, Part::Memory(_)) == is_memory);
            let bytes: u64 = chunks.clone().map(|(_, (part, _))| part.len()).sum();
            let is_over = bytes > bytes_max || chunks.clone().count() > CHUNKS_MAX;
            let oldest = chunks.min_by_key(|(_, (_, used))| *used).map(|(id, _)| id.clone());
            let Some(oldest) = oldest.filter(|_| is_over) else { return };
            self.chunks.remove(&oldest);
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
