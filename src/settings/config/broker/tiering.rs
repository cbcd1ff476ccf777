//! The broker's settings for tiered storage.

use core::time::Duration;

use crate::config::error::SettingError;
use crate::config::reader::Reader;
use crate::config::security_options::Secret;

/// The main switch.
pub const TIERING_SYSTEM: &str = "remote.log.storage.system.enable";
const URL: &str = "remote.log.storage.url";
const ENDPOINT: &str = "remote.log.storage.endpoint";
const KEY_ID: &str = "remote.log.storage.access.key.id";
const SECRET_KEY: &str = "remote.log.storage.secret.access.key";
const CREDENTIALS_FILE: &str = "remote.log.storage.credentials.file";
const ENCRYPTION: &str = "remote.log.storage.encryption";
const KMS_KEY: &str = "remote.log.storage.encryption.kms.key.id";
const SCHEMES: [(&str, CloudApi); 3] =
    [("s3://", CloudApi::S3), ("gs://", CloudApi::Google), ("az://", CloudApi::Azure)];
const PAGE_ENTRIES: usize = 16;
/// Outlasts a weekend, so that an operator can still restore a topic that was deleted by mistake.
const DELETE_DELAY: Duration = Duration::from_secs(3 * 86_400);
/// A shorter task interval marks a trial, whose user wants to see a deletion take effect.
const TRIAL_INTERVAL_BELOW: Duration = Duration::from_secs(1);
/// Keeps multiples of the interval from overflowing.
const INTERVAL_MAX: Duration = Duration::from_secs(365 * 86_400);

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum BucketLocation {
    /// An absolute path.
    Directory(String),
    Cloud(Box<CloudSettings>),
}

/// The protocol of an object store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CloudApi {
    S3,
    Google,
    Azure,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CloudSettings {
    pub api: CloudApi,
    /// Azure calls it a container.
    pub bucket: String,
    /// Without a slash at either end.
    pub prefix: String,
    /// `None` for the cloud's own.
    pub endpoint: Option<String>,
    pub region: Option<String>,
    /// The access key's id and secret. Azure's id is the name of the storage account.
    pub key: Option<(String, Secret)>,
    pub credentials_file: Option<String>,
    pub asks_metadata_service: bool,
    /// A PEM file that replaces the system's certificate authorities.
    pub authorities_file: Option<String>,
    /// A URL, which may have a login, or `none`. If unset, the environment decides.
    pub proxy: Option<Secret>,
    /// The value of S3's header `x-amz-server-side-encryption`.
    pub encryption: Option<String>,
    pub kms_key: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TieringSettings {
    pub location: BucketLocation,
    /// Stands for the advertised host in the broker's place.
    pub host_id: Option<String>,
    pub cache_bytes: u64,
    /// The setting `memory.bytes`, by which the caches of cold reads are sized.
    pub memory_bytes: u64,
    /// How often a leader looks for segments to upload or delete.
    pub interval: Duration,
    /// How long records may wait in the active segment before it is rolled for an upload.
    pub roll_after: Duration,
    /// How long the objects of a deleted topic stay.
    pub delete_delay: Duration,
    pub upload_bytes_per_second: u64,
    pub download_bytes_per_second: u64,
    pub fetch_wait_max: Duration,
    pub lookup_wait_max: Duration,
    /// Maximum reads that one shard has in flight.
    pub reads_max: usize,
    /// The segments in a small page of a manifest. Only a simulation changes it.
    pub page_entries: usize,
}

impl TieringSettings {
    /// The memory for downloaded chunks.
    pub fn chunks_bytes_max(&self) -> u64 {
        (self.memory_bytes / 4).min(64 << 20)
    }

    /// One shard's memory for the indexes of uploaded segments. The least holds those of 1 GiB.
    pub fn views_bytes_max(&self, shards: u16) -> usize {
        (self.memory_bytes / 8 / u64::from(shards)).clamp(4 << 20, 32 << 20) as usize
    }
}

/// `None` if tiered storage is off.
pub(super) fn read(
    reader: &Reader<'_>,
    page_entries: Option<usize>,
) -> Result<Option<TieringSettings>, SettingError> {
    if !reader.boolean(TIERING_SYSTEM)? {
        return Ok(None);
    }
    let interval = reader.millis("remote.log.manager.task.interval.ms")?.min(INTERVAL_MAX);
    let delete_delay = match reader.whole_if_given("remote.log.topic.delete.delay.ms")? {
        Some(millis) => Duration::from_millis(millis),
        None if interval < TRIAL_INTERVAL_BELOW => 10 * interval,
        None => DELETE_DELAY,
    };
    Ok(Some(TieringSettings {
        location: location(reader)?,
        host_id: optional(reader, "remote.log.storage.host.id")?,
        cache_bytes: reader.whole("remote.log.cache.bytes")?,
        memory_bytes: reader.whole("memory.bytes")?,
        interval,
        delete_delay,
        roll_after: reader.millis("remote.log.upload.interval.max.ms")?,
        upload_bytes_per_second: reader.whole("remote.log.manager.copy.max.bytes.per.second")?,
        download_bytes_per_second: reader.whole("remote.log.manager.fetch.max.bytes.per.second")?,
        fetch_wait_max: reader.millis("remote.fetch.max.wait.ms")?,
        lookup_wait_max: reader.millis("remote.list.offsets.request.timeout.ms")?,
        reads_max: reader.whole("remote.log.reader.max.pending.tasks")?,
        page_entries: page_entries.unwrap_or(PAGE_ENTRIES),
    }))
}

fn optional(reader: &Reader<'_>, name: &str) -> Result<Option<String>, SettingError> {
    Ok(Some(reader.text(name)?).filter(|text| !text.is_empty()))
}

fn location(reader: &Reader<'_>) -> Result<BucketLocation, SettingError> {
    let Some(url) = optional(reader, URL)? else {
        let problem = format!(
            "Kafka's plugins cannot be loaded: set {URL} to s3://BUCKET/PREFIX or \
             file:///DIRECTORY, or set false to start without tiered storage"
        );
        return Err(reader.refuse(TIERING_SYSTEM, problem));
    };
    if let Some(path) = url.strip_prefix("file://").filter(|path| path.starts_with('/')) {
        return Ok(BucketLocation::Directory(path.to_owned()));
    }
    let is_plain = |part: &str| {
        !matches!(part, "" | "." | "..")
            && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-=".contains(&byte))
    };
    let place = SCHEMES
        .iter()
        .find_map(|(scheme, api)| Some((*api, url.strip_prefix(scheme)?.trim_end_matches('/'))));
    let Some((api, path)) = place.filter(|(_, path)| path.split('/').all(is_plain)) else {
        let problem = "expected file:///DIRECTORY, or s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or \
                       az://CONTAINER/PREFIX with ASCII letters, digits, '.', '_', '-' and '=' \
                       between the slashes";
        return Err(reader.refuse(URL, problem.to_owned()));
    };
    let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
    refuse_foreign_settings(reader, api)?;
    Ok(BucketLocation::Cloud(Box::new(CloudSettings {
        api,
        bucket: bucket.to_owned(),
        prefix: prefix.to_owned(),
        endpoint: endpoint(reader)?,
        region: optional(reader, "remote.log.storage.region")?,
        key: access_key(reader)?,
        credentials_file: optional(reader, CREDENTIALS_FILE)?,
        asks_metadata_service: reader.boolean("remote.log.storage.instance.credentials.enable")?,
        authorities_file: optional(reader, "remote.log.storage.ca.file")?,
        proxy: optional(reader, "remote.log.storage.proxy")?.map(Secret),
        encryption: optional(reader, ENCRYPTION)?,
        kms_key: optional(reader, KMS_KEY)?,
    })))
}

/// Credentials or encryption that the store's protocol lacks must not be ignored.
fn refuse_foreign_settings(reader: &Reader<'_>, api: CloudApi) -> Result<(), SettingError> {
    let (foreign, own) = match api {
        CloudApi::S3 => return Ok(()),
        CloudApi::Google => (KEY_ID, CREDENTIALS_FILE),
        CloudApi::Azure => (CREDENTIALS_FILE, KEY_ID),
    };
    if optional(reader, foreign)?.is_some() {
        return Err(reader.refuse(foreign, format!("does not go with this {URL}: use {own}")));
    }
    for name in [ENCRYPTION, KMS_KEY] {
        if optional(reader, name)?.is_some() {
            let problem = "applies only to s3://: remove it, and set the bucket's default key";
            return Err(reader.refuse(name, problem.to_owned()));
        }
    }
    Ok(())
}

fn endpoint(reader: &Reader<'_>) -> Result<Option<String>, SettingError> {
    let Some(endpoint) = optional(reader, ENDPOINT)? else { return Ok(None) };
    let address = ["https://", "http://"].iter().find_map(|scheme| endpoint.strip_prefix(scheme));
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-:[]/".contains(&byte);
    match address.is_some_and(|it| !it.is_empty() && it.bytes().all(is_plain)) {
        true => Ok(Some(endpoint)),
        false => {
            Err(reader.refuse(ENDPOINT, "expected https://HOST:PORT or http://HOST:PORT".into()))
        }
    }
}

fn access_key(reader: &Reader<'_>) -> Result<Option<(String, Secret)>, SettingError> {
    match (optional(reader, KEY_ID)?, optional(reader, SECRET_KEY)?) {
        (Some(id), Some(secret)) => Ok(Some((id, Secret(secret)))),
        (None, None) => Ok(None),
        (Some(_), None) => Err(reader.refuse(KEY_ID, format!("set {SECRET_KEY} too"))),
        (None, Some(_)) => Err(reader.refuse(SECRET_KEY, format!("set {KEY_ID} too"))),
    }
}
