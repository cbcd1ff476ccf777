//! Takes the requests of all shards, and passes each to the threads for its kind. The pools are
//! separate, so that slow uploads and a backlog of writes never delay a consumer.

use core::ops::Range;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::sync::{Arc, Mutex};

use crate::cache::{CacheFiles, ChunkCache};
use crate::config::{BucketLocation, TieringSettings};
use crate::directory::DirectoryStore;
use crate::pacer::{Pacer, SendRate};
use crate::pool::TaskPool;
use crate::probe::check_conditions;
use crate::s3::S3Store;
use crate::tier::{
    BucketDone, BucketError, BucketOp, BucketResult, ObjectStore, Precondition, SegmentSource,
    SegmentUpload, perform, upload,
};

pub(crate) type SharedStore = Arc<dyn ObjectStore + Send + Sync>;
pub(crate) type Completion = Box<dyn FnOnce(BucketResult) + Send>;

const THREADS: usize = 8;

/// Opens a store without sending it a request.
///
/// # Errors
///
/// The credentials or the certificate authorities cannot be used.
pub fn open_store(location: &BucketLocation) -> Result<SharedStore, String> {
    open_paced_store(location, SendRate::unlimited())
}

fn open_paced_store(location: &BucketLocation, rate: SendRate) -> Result<SharedStore, String> {
    Ok(match location {
        BucketLocation::Directory(path) => Arc::new(DirectoryStore::new(path)),
        BucketLocation::S3(settings) => Arc::new(S3Store::new(settings, rate)?),
    })
}

struct SharedState {
    store: SharedStore,
    upload_pacer: Pacer,
    send_rate: SendRate,
    /// Set once the store has shown that it enforces conditional writes.
    is_probed: Mutex<bool>,
    node: i32,
}

/// The bucket of a broker. Cheap to clone.
#[derive(Clone)]
pub struct Bucket {
    shared: Arc<SharedState>,
    lookups: TaskPool,
    changes: TaskPool,
    uploads: TaskPool,
    cache: ChunkCache,
}

impl Bucket {
    /// Starts the threads. The cache's files are created in `files.directory`.
    ///
    /// # Errors
    ///
    /// The settings cannot be used, or a thread cannot be started.
    pub fn start(settings: &TieringSettings, node: i32, files: CacheFiles) -> Result<Self, String> {
        let send_rate = SendRate::unlimited();
        let store = open_paced_store(&settings.location, send_rate.clone())?;
        let start = || {
            Ok::<_, io::Error>(Self {
                lookups: TaskPool::start("bucket-get", THREADS)?,
                changes: TaskPool::start("bucket-put", THREADS)?,
                uploads: TaskPool::start("upload", THREADS)?,
                cache: ChunkCache::start(Arc::clone(&store), settings.cache_bytes, files)?,
                shared: Arc::new(SharedState {
                    store,
                    upload_pacer: Pacer::new(),
                    send_rate,
                    is_probed: Mutex::new(false),
                    node,
                }),
            })
        };
        start().map_err(|error| format!("cannot start the threads of tiered storage: {error}"))
    }

    /// Returns at once. Another thread calls `done`.
    pub fn submit(&self, op: BucketOp, done: impl FnOnce(BucketResult) + Send + 'static) {
        let shared = Arc::clone(&self.shared);
        match op {
            BucketOp::Read(read) => self.cache.read(*read, Box::new(done)),
            BucketOp::Upload(order) => self.uploads.run(move || done(shared.upload(&order))),
            BucketOp::Get { .. } => self.lookups.run(move || done(perform(&*shared.store, op))),
            _ => self.changes.run(move || done(shared.change(op))),
        }
    }
}

impl SharedState {
    fn change(&self, op: BucketOp) -> BucketResult {
        if let BucketOp::Put { key, precondition, .. } = &op
            && *precondition != Precondition::None
        {
            let mut is_probed = self.is_probed.lock().expect("no thread panics with it");
            if !*is_probed {
                let cluster = key.split('/').next().unwrap_or_default();
                check_conditions(&*self.store, &format!("{cluster}/probe-{}", self.node))?;
                *is_probed = true;
            }
        }
        perform(&*self.store, op)
    }

    fn upload(&self, order: &SegmentUpload) -> BucketResult {
        self.send_rate.set(order.bytes_per_second);
        let path = &order.log_file;
        let file = File::open(&**path)
            .map_err(|error| BucketError::Failed(format!("{path} cannot be read: {error}")))?;
        let mut source = LocalSegment { file, order, pacer: &self.upload_pacer };
        upload(&*self.store, &mut source, order).map(|it| BucketDone::Uploaded(Box::new(it)))
    }
}

struct LocalSegment<'a> {
    file: File,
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
        fs::read(&*self.order.snapshot_file).ok()
    }
}
