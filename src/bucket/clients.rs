//! Builds the clients of `object_store` from the settings. It sends no request.

use core::time::Duration;

use millstream_security::tls::TlsClient;
use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::list::PaginatedListStore;
use object_store::{BackoffConfig, ObjectStore, RetryConfig};

use crate::config::{CloudApi, CloudSettings, SecurityOptions};
use crate::credentials::{self, variable};
use crate::pacer::SendRate;
use crate::proxy::ProxyRules;
use crate::transport::BlockingHttp;

const BACKOFF_MIN: Duration = Duration::from_millis(100);
/// Google throttles an object that is written more than once a second. Three pauses outlast that.
const GOOGLE_BACKOFF_MIN: Duration = Duration::from_millis(500);

pub(crate) trait CloudClient: ObjectStore + PaginatedListStore {}

impl<T: ObjectStore + PaginatedListStore> CloudClient for T {}

#[derive(Debug)]
pub(crate) struct CloudClients {
    pub(crate) plain: Box<dyn CloudClient>,
    /// For S3, a client that sends a checksum with each object and each part.
    pub(crate) with_checksums: Option<Box<dyn CloudClient>>,
}

impl CloudClients {
    pub(crate) fn new(settings: &CloudSettings, rate: SendRate) -> Result<Self, String> {
        let proxy = settings.proxy.as_ref().map(|it| &*it.0);
        let proxies = ProxyRules::new(proxy, settings.endpoint.as_deref(), &variable)?;
        let http = BlockingHttp::new(tls_client(settings)?, proxies, rate);
        let (plain, with_checksums) = match settings.api {
            CloudApi::S3 => {
                let builder = s3(settings, http)?;
                let second = builder.clone().with_checksum_algorithm(Checksum::SHA256);
                (boxed(builder.build())?, Some(boxed(second.build())?))
            }
            CloudApi::Google => (boxed(google(settings, http)?.build())?, None),
            CloudApi::Azure => (boxed(azure(settings, http)?.build())?, None),
        };
        Ok(Self { plain, with_checksums })
    }
}

fn boxed(built: object_store::Result<impl CloudClient>) -> Result<Box<dyn CloudClient>, String> {
    let client =
        built.map_err(|error| format!("remote.log.storage.url cannot be used: {error}"))?;
    Ok(Box::new(client))
}

/// The machines retry too, and they know whether a client waits.
fn retry(init_backoff: Duration) -> RetryConfig {
    let max_backoff = Duration::from_secs(1);
    RetryConfig {
        backoff: BackoffConfig { init_backoff, max_backoff, ..Default::default() },
        max_retries: 3,
        retry_timeout: Duration::from_secs(10),
    }
}

fn s3(settings: &CloudSettings, http: BlockingHttp) -> Result<AmazonS3Builder, String> {
    let region = settings.region.clone().or_else(|| variable("AWS_REGION"));
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(&settings.bucket)
        .with_region(region.as_deref().unwrap_or("us-east-1"))
        .with_http_connector(http)
        // TLS protects the body, and its hash would be most of an upload's CPU time.
        .with_unsigned_payload(!is_plain(settings))
        .with_retry(retry(BACKOFF_MIN));
    if let Some(endpoint) = &settings.endpoint {
        builder = builder.with_endpoint(endpoint).with_allow_http(true);
    }
    credentials::for_s3(with_encryption(builder, settings)?, settings)
}

fn with_encryption(
    mut builder: AmazonS3Builder,
    settings: &CloudSettings,
) -> Result<AmazonS3Builder, &'static str> {
    let kind = settings.encryption.clone().or_else(|| variable("AWS_SERVER_SIDE_ENCRYPTION"));
    let key = match (kind.as_deref(), settings.kms_key.clone()) {
        (Some("aws:kms" | "aws:kms:dsse"), key) => key.or_else(|| variable("AWS_SSE_KMS_KEY_ID")),
        (None | Some("AES256"), None) => None,
        (None | Some("AES256"), Some(_)) => {
            return Err("remote.log.storage.encryption.kms.key.id needs \
                        remote.log.storage.encryption=aws:kms or aws:kms:dsse");
        }
        (Some(_), _) => {
            return Err("remote.log.storage.encryption, or else AWS_SERVER_SIDE_ENCRYPTION, must \
                        be AES256, aws:kms or aws:kms:dsse");
        }
    };
    for (name, value) in [("aws_server_side_encryption", kind), ("aws_sse_kms_key_id", key)] {
        if let Some(value) = value {
            builder = builder.with_config(name.parse().expect("object_store knows it"), value);
        }
    }
    Ok(builder)
}

fn google(
    settings: &CloudSettings,
    http: BlockingHttp,
) -> Result<GoogleCloudStorageBuilder, String> {
    let mut builder = GoogleCloudStorageBuilder::new()
        .with_bucket_name(&settings.bucket)
        .with_http_connector(http)
        // Batches would need the JSON API. All other requests use the XML API.
        .with_disable_bulk_delete(true)
        .with_retry(retry(GOOGLE_BACKOFF_MIN));
    if let Some(endpoint) = &settings.endpoint {
        builder = builder.with_base_url(endpoint.trim_end_matches('/'));
    }
    credentials::for_google(builder, settings)
}

fn azure(settings: &CloudSettings, http: BlockingHttp) -> Result<MicrosoftAzureBuilder, String> {
    let mut builder = MicrosoftAzureBuilder::new()
        .with_container_name(&settings.bucket)
        .with_http_connector(http)
        .with_retry(retry(BACKOFF_MIN));
    if let Some(endpoint) = &settings.endpoint {
        builder = builder.with_endpoint(endpoint.trim_end_matches('/').to_owned());
    }
    credentials::for_azure(builder, settings)
}

fn is_plain(settings: &CloudSettings) -> bool {
    settings.endpoint.as_ref().is_some_and(|it| it.starts_with("http:"))
}

/// `None` for a plain endpoint on a system without certificate authorities.
fn tls_client(settings: &CloudSettings) -> Result<Option<TlsClient>, String> {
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
