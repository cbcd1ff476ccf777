//! The console's schema registry, and the decoding of records. Schemas and records are hostile
//! input, so only the worker's process parses them.

use core::fmt;
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use super::failure::ApiError;
use super::lock;
use crate::client::{ClientError, Cluster};
use crate::config::{BrokerSettings, SecurityOptions};
use crate::insight::mirrors::ForeignSchemaIds;
use crate::record::Record;
use crate::registry::client::{
    FramedData, HttpRegistry, RecordPart, RegistryClient, RegistryUrl, RestEndpoint, RestFailure,
    RestLogin, SchemaLabel, basic_login,
};
use crate::registry::{Registry, SchemaWorker};
use crate::schemas::{SchemaSource, SchemaType};
use crate::security::tls::TlsClient;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(4);
/// A request starts no lookup and decodes no record after this time.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(7);
/// Limit on the schemas that one search keeps.
const CACHE_BYTES_MAX: usize = 8 << 20;
const PROBLEM_CHARS_MAX: usize = 500;
const NO_REGISTRY: &str = "this node has no schema registry: set `schema.registry.listen`, or \
    `console.schema.registry.url` for another registry";

pub(super) struct ConsoleRegistry {
    client: Option<Result<RegistryClient, String>>,
    /// Unset if the operator has named a registry, which may be that of a mirror's source.
    is_own: bool,
    worker: Mutex<SchemaWorker>,
}

impl fmt::Debug for ConsoleRegistry {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("ConsoleRegistry")
    }
}

impl From<RestFailure> for ApiError {
    /// The registry's 401 is not passed on, since it would end the viewer's session.
    fn from(error: RestFailure) -> Self {
        if error.is_absence() {
            Self::not_found(error.to_string())
        } else {
            Self::unavailable(error.to_string())
        }
    }
}

/// Clients that trust the admin port's trust store and the system's. Neither has the node's key.
fn tls_clients(settings: &BrokerSettings) -> Vec<TlsClient> {
    let (of_port, mut own) = (settings.security_options("admin", None), SecurityOptions::default());
    for part in ["type", "location", "password", "certificates"] {
        let name = format!("ssl.truststore.{part}");
        of_port.given(&name).into_iter().for_each(|value| own.set(&name, value));
    }
    let mut choices = vec![own, SecurityOptions::default()];
    choices.dedup();
    choices.iter().filter_map(|it| TlsClient::load(it).ok()).collect()
}

fn remote(urls: &str, settings: &BrokerSettings) -> Result<RegistryClient, String> {
    let login = settings.operation.console_registry_login.as_ref();
    let login = login.map_or(RestLogin::Anonymous, |it| RestLogin::fixed(basic_login(&it.0)));
    let mut endpoints = Vec::new();
    for url in RegistryUrl::list(urls, false)? {
        let clients = if url.has_tls() {
            tls_clients(settings).into_iter().map(Some).collect()
        } else {
            vec![None]
        };
        if clients.is_empty() {
            return Err(
                "no certificate authority could be loaded: set ssl.truststore.location".to_owned()
            );
        }
        endpoints.extend(
            clients.into_iter().map(|tls| RestEndpoint::new(url.clone(), tls, login.clone())),
        );
    }
    Ok(RegistryClient::new(HttpRegistry::new(
        endpoints,
        LOOKUP_TIMEOUT,
        "set `console.schema.registry.user.info`",
    )))
}

impl ConsoleRegistry {
    pub(super) fn new(settings: &BrokerSettings, own: Option<Arc<Registry>>) -> Self {
        let client = match &settings.operation.console_registry_url {
            Some(urls) => Some(
                remote(urls, settings).map_err(|it| format!("console.schema.registry.url: {it}")),
            ),
            None => own.map(|registry| {
                Ok(RegistryClient::local(move |target| {
                    let response = registry.get(target);
                    (response.status, response.body)
                }))
            }),
        };
        let is_own = settings.operation.console_registry_url.is_none();
        Self { client, is_own, worker: Mutex::default() }
    }

    /// A client for one request of a viewer with this permission.
    pub(super) fn client(
        &self,
        permission: Result<(), &'static str>,
    ) -> Result<RegistryClient, ApiError> {
        let client = self.client.as_ref().ok_or_else(|| ApiError::not_found(NO_REGISTRY))?;
        permission.map_err(ApiError::forbidden)?;
        Ok(client.as_ref().map_err(ApiError::unavailable)?.until(Instant::now() + REQUEST_TIME_MAX))
    }

    pub(super) fn is_set(&self) -> bool {
        self.client.is_some()
    }

    /// A decoder for one search; `None` without a registry.
    pub(super) fn decoder(
        &self,
        permission: Result<(), &'static str>,
    ) -> Option<SearchDecoder<'_>> {
        self.is_set().then(|| SearchDecoder {
            client: self.client(permission).map_err(|error| error.message),
            is_own: self.is_own,
            foreign_ids: None,
            worker: &self.worker,
            deadline: Instant::now() + REQUEST_TIME_MAX,
            sources: BTreeMap::new(),
            cached_bytes: 0,
        })
    }
}

pub(super) struct DecodedJson {
    pub(super) label: SchemaLabel,
    pub(super) kind: SchemaType,
    pub(super) json: String,
}

/// `None` for a key or value that names no schema.
pub(super) type PartDecoding = Option<Result<DecodedJson, String>>;

pub(super) struct SearchDecoder<'a> {
    /// Becomes an error when the registry fails, so that a search waits for it only once.
    client: Result<RegistryClient, String>,
    is_own: bool,
    foreign_ids: Option<ForeignSchemaIds>,
    worker: &'a Mutex<SchemaWorker>,
    deadline: Instant,
    sources: BTreeMap<SchemaLabel, Result<SchemaSource, String>>,
    cached_bytes: usize,
}

impl SearchDecoder<'_> {
    /// Call before the first record.
    pub(super) fn set_topic(
        &mut self,
        cluster: &mut Cluster,
        topic: &str,
    ) -> Result<(), ClientError> {
        if self.is_own {
            self.foreign_ids = ForeignSchemaIds::of(cluster, topic)?;
        }
        Ok(())
    }

    pub(super) fn decode(&mut self, record: &Record<'_>, part: RecordPart) -> PartDecoding {
        let decoded = FramedData::of(record, part)?.and_then(|framed| {
            let foreign = self.foreign_ids.as_ref();
            let checked = foreign.map_or(Ok(()), |it| it.check(framed.label, record.timestamp));
            checked.and_then(|()| self.decode_framed(framed)).map_err(|problem| {
                format!("schema {}: {problem:.PROBLEM_CHARS_MAX$}", framed.label)
            })
        });
        Some(decoded)
    }

    fn decode_framed(&mut self, framed: FramedData<'_>) -> Result<DecodedJson, String> {
        let label = framed.label;
        if !self.sources.contains_key(&label) {
            self.fetch(label)?;
        }
        let source = self.sources[&label].as_ref().map_err(String::clone)?;
        // The time is checked again after the wait for other searches.
        let has_time = || Instant::now() < self.deadline;
        let worker = has_time().then(|| lock(self.worker)).filter(|_| has_time());
        let json = worker
            .ok_or("the search ran out of time")?
            .decode(source, &framed.payload(source.kind))?;
        Ok(DecodedJson { label, kind: source.kind, json })
    }

    fn fetch(&mut self, label: SchemaLabel) -> Result<(), String> {
        let client = self.client.as_ref().map_err(String::clone)?;
        let source = client.schema(label).and_then(|it| client.source(&it));
        if let Some(error) = source.as_ref().err().filter(|it| !it.is_of_one_schema()) {
            self.client = Err(error.to_string());
        }
        if self.cached_bytes > CACHE_BYTES_MAX {
            (self.sources, self.cached_bytes) = Default::default();
        }
        let source = source.map_err(|error| error.to_string());
        self.cached_bytes += match &source {
            Ok(source) => {
                source.imports.iter().fold(source.text.len(), |sum, it| sum + it.text.len())
            }
            Err(problem) => problem.len(),
        };
        self.sources.insert(label, source);
        Ok(())
    }
}
