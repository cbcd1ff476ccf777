//! Takes the requests of all shards, and passes each to the threads for its kind. The pools are
//! separate, so that slow uploads and a backlog of writes never delay a consumer.

use core::ops::Range;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use crate::admission::Admission;
use crate::cache::{CacheFiles, ChunkCache};
use crate::cloud::CloudStore;
use crate::config::{BucketLocation, TieringSettings};
use crate::directory::DirectoryStore;
use crate::failures::{BucketFailure, Failures, RequestKind};
use crate::listings::SharedListings;
use crate::pacer::{Pacer, SendRate};
use crate::pool::TaskPool;
use crate::probe::{ProbeError, ProbedStore};
use crate::tier::{
    BucketDone, BucketError, BucketOp, BucketResult, ManifestWork, ObjectStore, SegmentComparison,
    SegmentSource, SegmentUpload, perform, upload,
};

pub(crate) type SharedStore = Arc<dyn ObjectStore + Send + Sync>;
pub(crate) type Completion = Box<dyn FnOnce(BucketResult) + Send>;

const THREADS: usize = 8;
const CORES_PER_UPLOAD: usize = 2;
/// A stalled lookup keeps its thread, and other consumers need the rest.
const LOOKUP_THREADS: usize = 32;
/// These two bound the whole manifests and the long listings that are in memory at once.
const MANIFEST_THREADS: usize = 2;
const SURVEY_THREADS: usize = 2;
/// A manifest of this size is read by one of the [`MANIFEST_THREADS`].
const LONG_MANIFEST_BYTES: u64 = 16 << 10;

/// Opens a store without sending it a request.
///
/// # Errors
///
/// The credentials or the certificate authorities cannot be used.
pub fn open_store(location: &BucketLocation) -> Result<SharedStore, String> {
    let prober = format!("command-{}", std::process::id());
    Ok(open_paced_store(location, SendRate::unlimited(), &prober)?)
}

fn open_paced_store(
    location: &BucketLocation,
    rate: SendRate,
    prober: &str,
) -> Result<Arc<ProbedStore>, String> {
    let store: SharedStore = match location {
        BucketLocation::Directory(path) => Arc::new(DirectoryStore::new(path)),
        BucketLocation::Cloud(settings) => Arc::new(CloudStore::new(settings, rate)?),
    };
    Ok(Arc::new(ProbedStore::new(store, prober)))
}

struct SharedState {
    store: Arc<ProbedStore>,
    upload_pacer: Pacer,
    send_rate: SendRate,
    failures: Mutex<Failures>,
    listings: SharedListings,
    /// The pause after a failed probe.
    interval: Duration,
    /// `None` for a directory, whose conditional writes are this crate's own.
    admission: Option<Admission>,
}

/// The bucket of a broker. Cheap to clone.
#[derive(Clone)]
pub struct Bucket {
    shared: Arc<SharedState>,
    lookups: TaskPool,
    changes: TaskPool,
    uploads: TaskPool,
    manifests: TaskPool,
    surveys: TaskPool,
    cache: ChunkCache,
}

impl Bucket {
    /// Starts the threads. The cache's files are created in `files.directory`. `release_memory` is
    /// called after each request that may have had a whole manifest or a listing in memory.
    ///
    /// # Errors
    ///
    /// The settings cannot be used, or a thread cannot be started.
    pub fn start(
        settings: &TieringSettings,
        node: i32,
        cores: usize,
        files: CacheFiles,
        release_memory: fn(),
    ) -> Result<Self, String> {
        let send_rate = SendRate::unlimited();
        let store = open_paced_store(&settings.location, send_rate.clone(), &node.to_string())?;
        let is_cloud = matches!(settings.location, BucketLocation::Cloud(_));
        let start = || {
            Ok::<_, io::Error>(Self {
                lookups: TaskPool::start("bucket-get", LOOKUP_THREADS)?,
                changes: TaskPool::start("bucket-put", THREADS)?,
                uploads: TaskPool::start("upload", THREADS.max(cores / CORES_PER_UPLOAD))?,
                manifests: TaskPool::start_with("manifest", MANIFEST_THREADS, release_memory)?,
                surveys: TaskPool::start_with("survey", SURVEY_THREADS, release_memory)?,
                cache: ChunkCache::start(
                    Arc::clone(&store) as _,
                    settings.cache_bytes,
                    settings.chunks_bytes_max(),
                    files,
                )?,
                shared: Arc::new(SharedState {
                    store,
                    upload_pacer: Pacer::new(),
                    send_rate,
                    listings: SharedListings::default(),
                    failures: Mutex::new(Failures::new(settings.interval)),
                    interval: settings.interval,
                    admission: is_cloud.then(Admission::default),
                }),
            })
        };
        start().map_err(|error| format!("cannot start the threads of tiered storage: {error}"))
    }

    /// Returns at once. Another thread calls `done`.
    pub fn submit(&self, op: BucketOp, done: impl FnOnce(BucketResult) + Send + 'static) {
        let (shared, kind) = (Arc::clone(&self.shared), RequestKind::of(&op));
        let done = move |result: BucketResult| {
            shared.failures().note(kind, result.as_ref().err(), Instant::now());
            done(result);
        };
        let shared = Arc::clone(&self.shared);
        match op {
            BucketOp::Read(read) => self.cache.read(*read, Box::new(done)),
            BucketOp::Upload(order) => self.uploads.run(move || done(shared.upload(&order))),
            BucketOp::Compare(order) => self.changes.run(move || done(shared.compare(&order))),
            BucketOp::Get { .. } => self.lookups.run(move || done(perform(&*shared.store, op))),
            BucketOp::Manifest(ref it) => {
                let pool = match it.work() {
                    ManifestWork::Root => {
                        let (key, manifests) = (it.keys.manifest(), self.manifests.clone());
                        return self.lookups.run(move || {
                            let is_long = shared.is_long_manifest(&key);
                            let read = move || done(perform(&*shared.store, op));
                            if is_long { manifests.run(read) } else { read() }
                        });
                    }
                    ManifestWork::Lookup => &self.lookups,
                    ManifestWork::Change => &self.changes,
                    ManifestWork::Whole => &self.manifests,
                    ManifestWork::Survey => &self.surveys,
                };
                pool.run(move || done(perform(&*shared.store, op)));
            }
            BucketOp::List { folder } => {
                if shared.listings.join(&folder, Box::new(done)) {
                    self.changes.run(move || {
                        let op = || BucketOp::List { folder: folder.clone() };
                        shared.listings.serve(&folder, || perform(&*shared.store, op()));
                    });
                }
            }
            _ => self.changes.run(move || done(perform(&*shared.store, op))),
        }
    }

    /// The requests that fail at present.
    pub fn failures(&self) -> Vec<BucketFailure> {
        self.shared.failures().current()
    }

    /// Whether the broker may start on this store. The first call begins a probe in `folder`. While
    /// that runs the result is `None`, and another thread calls `wake` at its end.
    ///
    /// Only a store that proves unfit is refused. One that fails or is slow may recover.
    pub fn admission(
        &self,
        folder: String,
        wake: impl FnOnce() + Send + 'static,
    ) -> Option<Result<(), String>> {
        let Some(admission) = &self.shared.admission else { return Some(Ok(())) };
        let shared = Arc::clone(&self.shared);
        let probe = move || {
            let Err(error) = shared.probe(&folder) else { return Ok(()) };
            let (weak, interval) = (Arc::downgrade(&shared), shared.interval);
            // Without a tiered topic, no other request confirms or ends this failure.
            let repeat = move || {
                thread::sleep(interval);
                while weak.upgrade().is_some_and(|it| it.probe(&folder).is_err()) {
                    thread::sleep(interval);
                }
            };
            let _ = thread::Builder::new().name("bucket-probe".to_owned()).spawn(repeat);
            match error {
                ProbeError::Unfit(problem) => Err(problem.to_owned()),
                ProbeError::Failed(_) => Ok(()),
            }
        };
        admission.verdict(&self.changes, probe, Box::new(wake))
    }
}

impl SharedState {
    fn probe(&self, folder: &str) -> Result<(), ProbeError> {
        let result = self.store.probe(folder).map(drop);
        let error = result.clone().err().map(BucketError::from);
        self.failures().note(RequestKind::PROBE, error.as_ref(), Instant::now());
        result
    }

    fn failures(&self) -> MutexGuard<'_, Failures> {
        self.failures.lock().expect("no thread panics with it")
    }

    fn is_long_manifest(&self, key: &str) -> bool {
        let mut bytes = 0;
        // The read that follows reports a failure of the store.
        let _ = self.store.stream(key, 0..LONG_MANIFEST_BYTES, &mut |it| bytes += it.len() as u64);
        bytes >= LONG_MANIFEST_BYTES
    }

    fn compare(&self, order: &SegmentComparison) -> BucketResult {
        let path = &order.log_file;
        let file = File::open(&**path)
            .map_err(|error| BucketError::Failed(format!("{path} cannot be read: {error}")))?;
        let read = |range: Range<u64>| {
            let mut bytes = vec![0; (range.end - range.start) as usize];
            file.read_exact_at(&mut bytes, range.start).ok().map(|()| bytes)
        };
        let index = fs::read(&*order.index_file).unwrap_or_default();
        order.run(&*self.store, &index, read).map(BucketDone::Compared)
    }

    fn upload(&self, order: &SegmentUpload) -> BucketResult {
        self.send_rate.set(order.bytes_per_second);
        let path = &order.log_file;
        let file = File::open(&**path)
            .map_err(|error| BucketError::Failed(format!("{path} cannot be read: {error}")))?;
        let snapshot = match fs::read(&*order.snapshot_file) {
            // The snapshot may well exist, so the segment must not go without it.
            Err(error) if is_out_of_descriptors(&error) => {
                let path = &order.snapshot_file;
                return Err(BucketError::Failed(format!("{path} cannot be read: {error}")));
            }
            read => read.ok(),
        };
        let mut source = LocalSegment { file, snapshot, order, pacer: &self.upload_pacer };
        upload(&*self.store, &mut source, order).map(|it| BucketDone::Uploaded(Box::new(it)))
    }
}

fn is_out_of_descriptors(error: &std::io::Error) -> bool {
    use rustix::io::Errno;
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

struct LocalSegment<'a> {
    file: File,
    snapshot: Option<Vec<u8>>,
    order: &'a SegmentUpload,
    pacer: &'a Pacer,
}

impl SegmentSource for LocalSegment<'_> {
    fn read(&mut self, range: Range<u64>, out: &mut Vec<u8>) -> Result<(), String> {
        let len = range.end - range.start;
        self.pacer.pass(len, self.order.bytes_per_second);
        out.reserve(len as usize);
        let read = self.file.seek(SeekFrom::Start(range.start));
        match read.and_then(|_| (&self.file).take(len).read_to_end(out)) {
            Ok(count) if count as u64 == len => Ok(()),
            Ok(_) => Err("it is shorter than its batches".to_owned()),
            Err(error) => Err(error.to_string()),
        }
    }

    fn snapshot(&mut self) -> Option<Vec<u8>> {
        self.snapshot.take()
    }
}
