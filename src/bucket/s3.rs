//! The store of `s3://BUCKET/PREFIX`.

use core::ops::Range;
use core::time::Duration;
use std::collections::VecDeque;
use std::thread::{self, JoinHandle};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use millstream_security::tls::TlsClient;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::path::Path;
use object_store::{
    BackoffConfig, Error, GetOptions, MultipartUpload, ObjectStore as _, PutMode, RetryConfig,
    UpdateVersion,
};
use tokio::runtime::{Builder, Runtime};

use crate::config::{S3Settings, SecurityOptions};
use crate::credentials::{self, variable};
use crate::pacer::SendRate;
use crate::tier::{BucketError, ObjectStore, ObjectVersion, ObjectWriter, Precondition};
use crate::transport::BlockingHttp;

/// The size of an upload's parts. S3 asks for at least 5 MiB.
const PART_BYTES: usize = 8 << 20;
/// The parts of one upload that are being sent while the next is read.
const PARTS_IN_FLIGHT: usize = 2;
/// The longest text of the store's that goes into the log.
const SHOWN_BYTES_MAX: usize = 200;

#[derive(Debug)]
pub(crate) struct S3Store {
    client: AmazonS3,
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

impl S3Store {
    /// Checks the settings. It sends no request.
    pub(crate) fn new(settings: &S3Settings, rate: SendRate) -> Result<Self, String> {
        let region = settings.region.clone().or_else(|| variable("AWS_REGION"));
        // The machines retry too, and they know whether a client waits.
        let retry = RetryConfig {
            backoff: BackoffConfig { max_backoff: Duration::from_secs(1), ..Default::default() },
            max_retries: 3,
            retry_timeout: Duration::from_secs(10),
        };
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(&settings.bucket)
            .with_region(region.as_deref().unwrap_or("us-east-1"))
            .with_http_connector(BlockingHttp::new(tls_client(settings)?, rate))
            // TLS protects the body, and its hash would be most of an upload's CPU time.
            .with_unsigned_payload(!is_plain(settings))
            .with_retry(retry);
        if let Some(endpoint) = &settings.endpoint {
            builder = builder.with_endpoint(endpoint).with_allow_http(true);
        }
        let client = credentials::configure(builder, settings)?.build();
        let client =
            client.map_err(|error| format!("remote.log.storage.url cannot be used: {error}"))?;
        Ok(Self { client, bucket: settings.bucket.clone(), prefix: settings.prefix.clone() })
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
            Err(error @ Error::NotFound { .. }) if !error.to_string().contains("NoSuchBucket") => {
                Ok(None)
            }
            Err(error) => Err(self.failure(&error)),
        }
    }

    /// Describes a failure by its cause alone. The full text has the key, the duration and the
    /// request's id, which would defeat the limit on repeated log lines.
    fn failure(&self, error: &Error) -> BucketError {
        let mut cause: &dyn core::error::Error = error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        let text = cause.to_string();
        let element = |name: &str| text.split_once(&format!("<{name}>"))?.1.split('<').next();
        let cause = match (element("Code"), element("Message")) {
            (Some(code), message) => format!("{code}: {}", message.unwrap_or_default()),
            (None, _) => text,
        };
        let shown: String =
            cause.chars().filter(|it| !it.is_control()).take(SHOWN_BYTES_MAX).collect();
        BucketError::Failed(format!("bucket {}: {shown}", self.bucket))
    }
}

fn is_plain(settings: &S3Settings) -> bool {
    settings.endpoint.as_ref().is_some_and(|it| it.starts_with("http:"))
}

/// `None` for a plain endpoint on a system without certificate authorities.
fn tls_client(settings: &S3Settings) -> Result<Option<TlsClient>, String> {
    let mut options = SecurityOptions::default();
    options.set("ssl.endpoint.identification.algorithm", "https");
    if let Some(path) = &settings.authorities_file {
        options.set("ssl.truststore.type", "PEM");
        options.set_as("ssl.truststore.location", path, "remote.log.storage.ca.file");
    }
    match TlsClient::load(&options) {
        Err(_) if is_plain(settings) => Ok(None),
        loaded => loaded.map(Some).map_err(|error| error.0),
    }
}

impl ObjectStore for S3Store {
    fn get(&self, key: &str) -> Result<Option<(Vec<u8>, ObjectVersion)>, BucketError> {
        let path = self.path(key)?;
        self.read(async {
            let object = self.client.get_opts(&path, GetOptions::default()).await?;
            let version = ObjectVersion(object.meta.e_tag.clone().unwrap_or_default());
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
            let mut pieces = self.client.get_opts(&path, options).await?.into_stream();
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
                PutMode::Update(UpdateVersion { e_tag: Some(tag), version: None })
            }
        };
        match wait(self.client.put_opts(&self.path(key)?, bytes.into(), mode.into())) {
            Ok(written) => Ok(ObjectVersion(written.e_tag.unwrap_or_default())),
            Err(Error::Precondition { .. } | Error::AlreadyExists { .. }) => {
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
        let listed = wait(self.client.list_with_delimiter(Some(&self.path(folder)?)));
        let listed = listed.map_err(|error| self.failure(&error))?;
        let objects =
            listed.objects.iter().filter_map(|it| it.location.filename()).map(str::to_owned);
        let folders = listed.common_prefixes.iter().filter_map(Path::filename);
        Ok(objects.chain(folders.map(|name| format!("{name}/"))).collect())
    }

    fn delete(&self, keys: &[String]) -> Result<(), BucketError> {
        let paths = keys.iter().map(|key| self.path(key)).collect::<Result<Vec<_>, _>>()?;
        let deleted = self.client.delete_stream(stream::iter(paths).map(Ok).boxed());
        wait(deleted.try_collect::<Vec<_>>()).map(drop).map_err(|error| self.failure(&error))
    }
}

/// Writes a small object with one request, and a large one in parts.
struct PartWriter<'a> {
    store: &'a S3Store,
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
            sent.expect("a panic ends the process").map_err(|error| self.store.failure(&error))?;
        }
        Ok(())
    }

    fn send_part(&mut self) -> Result<(), BucketError> {
        self.settle(PARTS_IN_FLIGHT - 1)?;
        let store = self.store;
        if self.upload.is_none() {
            let begun =
                wait(store.client.put_multipart_opts(&store.path(&self.key)?, Default::default()));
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
