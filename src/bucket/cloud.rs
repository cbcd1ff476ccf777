//! The stores of `s3://`, `gs://` and `az://`.

use core::ops::Range;
use core::sync::atomic::{AtomicBool, Ordering};
use std::collections::{BTreeSet, VecDeque};
use std::thread::{self, JoinHandle};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::list::PaginatedListOptions;
use object_store::path::Path;
use object_store::{
    DynObjectStore, Error, GetOptions, MultipartUpload, PutMode, PutPayload, UpdateVersion,
};
use tokio::runtime::{Builder, Runtime};

use crate::clients::CloudClients;
use crate::config::{CloudApi, CloudSettings};
use crate::pacer::SendRate;
use crate::tier::{BucketError, ObjectStore, ObjectVersion, ObjectWriter, Precondition};

/// The size of an upload's parts. S3 asks for at least 5 MiB.
const PART_BYTES: usize = 8 << 20;
/// The parts of one upload that are being sent while the next is read.
const PARTS_IN_FLIGHT: usize = 2;
/// The longest text of the store's that goes into the log.
const SHOWN_BYTES_MAX: usize = 200;

#[derive(Debug)]
pub(crate) struct CloudStore {
    clients: CloudClients,
    /// Set once the store has asked for checksums, as a bucket with Object Lock does. Other stores
    /// get none: they cost CPU time, and some stores refuse them.
    wants_checksums: AtomicBool,
    api: CloudApi,
    bucket: String,
    prefix: String,
}

/// Runs a request on the calling thread.
fn wait<T>(request: impl Future<Output = T>) -> T {
    thread_local! {
        static RUNTIME: Runtime =
            Builder::new_current_thread().enable_time().build().expect("it opens no file");
    }
    RUNTIME.with(|runtime| runtime.block_on(request))
}

impl CloudStore {
    /// Checks the settings. It sends no request.
    pub(crate) fn new(settings: &CloudSettings, rate: SendRate) -> Result<Self, String> {
        Ok(Self {
            clients: CloudClients::new(settings, rate)?,
            wants_checksums: AtomicBool::new(false),
            api: settings.api,
            bucket: settings.bucket.clone(),
            prefix: settings.prefix.clone(),
        })
    }

    fn client(&self) -> &DynObjectStore {
        match &self.clients.with_checksums {
            Some(client) if self.wants_checksums.load(Ordering::Relaxed) => &**client,
            _ => &*self.clients.plain,
        }
    }

    /// Returns whether a write was refused for lack of a checksum. Later writes then have one.
    fn learn_of_checksums(&self, error: &Error) -> bool {
        let cause = cause_of(error).to_lowercase();
        let is_asked = ["content-md5", "x-amz-checksum"].iter().any(|it| cause.contains(it));
        self.wants_checksums.fetch_or(is_asked, Ordering::Relaxed);
        is_asked
    }

    /// Google's conditions name an object's generation, and those of other stores its ETag.
    fn version(&self, e_tag: Option<String>, generation: Option<String>) -> ObjectVersion {
        let version = if self.api == CloudApi::Google { generation } else { e_tag };
        ObjectVersion(version.unwrap_or_default())
    }

    fn path(&self, key: &str) -> Result<Path, BucketError> {
        let path = Path::parse(format!("{}/{key}", self.prefix));
        path.map_err(|_| {
            BucketError::Failed(format!("the bucket has an object with the unusable name {key:?}"))
        })
    }

    /// Returns `None` if the object does not exist.
    fn read<T>(
        &self,
        read: impl Future<Output = Result<T, Error>>,
    ) -> Result<Option<T>, BucketError> {
        match wait(read) {
            Ok(object) => Ok(Some(object)),
            Err(error) if is_missing_object(&error) => Ok(None),
            Err(error) => Err(self.failure(&error)),
        }
    }

    fn failure(&self, error: &Error) -> BucketError {
        BucketError::Failed(format!("bucket {}: {}", self.bucket, cause_of(error)))
    }
}

/// A missing bucket has the same status, but must not pass for an empty one.
fn is_missing_object(error: &Error) -> bool {
    matches!(error, Error::NotFound { .. })
        && !["NoSuchBucket", "ContainerNotFound"].iter().any(|it| error.to_string().contains(it))
}

/// Describes a failure by its cause alone. The full text has the key, the duration and the
/// request's id, which would defeat the limit on repeated log lines.
fn cause_of(error: &Error) -> String {
    let mut cause: &dyn core::error::Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    let text = cause.to_string();
    // Azure has the request's id in the second line of its message.
    let element = |name: &str| text.split_once(&format!("<{name}>"))?.1.split(['<', '\n']).next();
    let cause = match (element("Code"), element("Message")) {
        (Some(code), message) => format!("{code}: {}", message.unwrap_or_default()),
        (None, _) => text,
    };
    cause.chars().filter(|it| !it.is_control()).take(SHOWN_BYTES_MAX).collect()
}

impl ObjectStore for CloudStore {
    fn get(&self, key: &str) -> Result<Option<(Vec<u8>, ObjectVersion)>, BucketError> {
        let path = self.path(key)?;
        self.read(async {
            let object = self.client().get_opts(&path, GetOptions::default()).await?;
            let version = self.version(object.meta.e_tag.clone(), object.meta.version.clone());
            Ok((object.bytes().await?.into(), version))
        })
    }

    fn stream(
        &self,
        key: &str,
        range: Range<u64>,
        take: &mut dyn FnMut(Vec<u8>),
    ) -> Result<bool, BucketError> {
        let (path, options) = (self.path(key)?, GetOptions::default().with_range(Some(range)));
        let read = self.read(async {
            let mut pieces = self.client().get_opts(&path, options).await?.into_stream();
            while let Some(piece) = pieces.try_next().await? {
                take(piece.into());
            }
            Ok(())
        });
        read.map(|found| found.is_some())
    }

    fn put(
        &self,
        key: &str,
        bytes: Vec<u8>,
        precondition: Precondition,
    ) -> Result<ObjectVersion, BucketError> {
        let mode = match precondition {
            Precondition::None => PutMode::Overwrite,
            Precondition::Absent => PutMode::Create,
            Precondition::Unchanged(ObjectVersion(tag)) => {
                PutMode::Update(UpdateVersion { e_tag: Some(tag.clone()), version: Some(tag) })
            }
        };
        let (path, payload) = (self.path(key)?, PutPayload::from(bytes));
        let send = || wait(self.client().put_opts(&path, payload.clone(), mode.clone().into()));
        match send().or_else(|it| if self.learn_of_checksums(&it) { send() } else { Err(it) }) {
            Ok(written) => Ok(self.version(written.e_tag, written.version)),
            Err(error) if mode == PutMode::Overwrite => Err(self.failure(&error)),
            Err(Error::Precondition { .. } | Error::AlreadyExists { .. }) => {
                Err(BucketError::Conflict)
            }
            Err(error) if mode != PutMode::Create && is_missing_object(&error) => {
                Err(BucketError::Conflict)
            }
            Err(error) => Err(self.failure(&error)),
        }
    }

    fn create(&self, key: &str) -> Result<Box<dyn ObjectWriter + '_>, BucketError> {
        Ok(Box::new(PartWriter {
            store: self,
            key: key.to_owned(),
            part: Vec::new(),
            upload: None,
            sending: VecDeque::new(),
        }))
    }

    fn list(&self, folder: &str) -> Result<Vec<String>, BucketError> {
        let prefix = Some(format!("{}/", self.path(folder)?)).filter(|it| it != "/");
        let mut options =
            PaginatedListOptions { delimiter: Some("/".into()), ..Default::default() };
        let (mut objects, mut folders) = (Vec::new(), BTreeSet::new());
        // Only the names of each response are kept: an object's description is several times larger.
        loop {
            let page = wait(self.clients.plain.list_paginated(prefix.as_deref(), options.clone()));
            let page = page.map_err(|error| self.failure(&error))?;
            let names = page.result.objects.iter().filter_map(|it| it.location.filename());
            objects.extend(names.map(str::to_owned));
            let names = page.result.common_prefixes.iter().filter_map(Path::filename);
            folders.extend(names.map(|name| format!("{name}/")));
            options.page_token = page.page_token.filter(|it| !it.is_empty());
            if options.page_token.is_none() {
                objects.extend(folders);
                return Ok(objects);
            }
        }
    }

    fn delete(&self, keys: &[String]) -> Result<(), BucketError> {
        let paths = keys.iter().map(|key| self.path(key)).collect::<Result<Vec<_>, _>>()?;
        let mut deleted = self.client().delete_stream(stream::iter(paths).map(Ok).boxed());
        // Google and Azure report each missing key.
        let results = core::iter::from_fn(|| wait(deleted.next()));
        let failed = results.filter_map(Result::err).find(|error| !is_missing_object(error));
        failed.map_or(Ok(()), |error| Err(self.failure(&error)))
    }
}

/// Writes a small object with one request, and a large one in parts.
struct PartWriter<'a> {
    store: &'a CloudStore,
    key: String,
    part: Vec<u8>,
    upload: Option<Box<dyn MultipartUpload>>,
    sending: VecDeque<JoinHandle<Result<(), Error>>>,
}

impl PartWriter<'_> {
    /// Waits until at most `count` parts are being sent.
    fn settle(&mut self, count: usize) -> Result<(), BucketError> {
        while self.sending.len() > count {
            let sent = self.sending.pop_front().expect("there is one").join();
            sent.expect("a panic ends the process").map_err(|error| {
                // The leader repeats the whole upload.
                self.store.learn_of_checksums(&error);
                self.store.failure(&error)
            })?;
        }
        Ok(())
    }

    fn send_part(&mut self) -> Result<(), BucketError> {
        self.settle(PARTS_IN_FLIGHT - 1)?;
        let store = self.store;
        if self.upload.is_none() {
            let begun = wait(
                store.client().put_multipart_opts(&store.path(&self.key)?, Default::default()),
            );
            self.upload = Some(begun.map_err(|error| store.failure(&error))?);
        }
        let upload = self.upload.as_mut().expect("it has begun");
        let request = upload.put_part(core::mem::take(&mut self.part).into());
        let sender = thread::Builder::new().name("upload-part".to_owned()).spawn(|| wait(request));
        let failed = |error| BucketError::Failed(format!("cannot start a thread: {error}"));
        self.sending.push_back(sender.map_err(failed)?);
        Ok(())
    }
}

impl ObjectWriter for PartWriter<'_> {
    /// All parts but the last have the same size, which some stores demand.
    fn write(&mut self, mut bytes: &[u8]) -> Result<(), BucketError> {
        while !bytes.is_empty() {
            if self.part.len() == PART_BYTES {
                self.send_part()?;
                self.part.reserve_exact(PART_BYTES);
            }
            let (piece, rest) = bytes.split_at(bytes.len().min(PART_BYTES - self.part.len()));
            self.part.extend_from_slice(piece);
            bytes = rest;
        }
        Ok(())
    }

    fn finish(mut self: Box<Self>) -> Result<(), BucketError> {
        let store = self.store;
        if self.upload.is_none() {
            let bytes = core::mem::take(&mut self.part);
            return store.put(&self.key, bytes, Precondition::None).map(drop);
        }
        self.send_part().and_then(|()| self.settle(0))?;
        let upload = self.upload.as_mut().expect("it has begun");
        wait(upload.complete()).map_err(|error| store.failure(&error))?;
        self.upload = None;
        Ok(())
    }
}

impl Drop for PartWriter<'_> {
    fn drop(&mut self) {
        self.sending.drain(..).for_each(|sender| drop(sender.join()));
        // If this fails too, the bucket's lifecycle rule has to remove the parts.
        let _ = self.upload.as_mut().map(|upload| wait(upload.abort()));
    }
}
