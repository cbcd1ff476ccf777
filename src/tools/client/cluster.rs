//! Tracks a cluster's brokers and partition leaders, and holds the connections to them.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;
use std::{io, thread};

use super::connection::{ConnectionSetup, plaintext};
use super::relay::{self, SourceRoute};
use super::{Answer, ClientError, Connection, Patience, grouped, host};
use crate::config::MirrorSettings;
use crate::load::transaction_protocol::ProducerProtocol;
use crate::protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseTopic,
};
use crate::protocol::{Array, ErrorCode, Request};
use crate::security::connector::Connector;
use crate::types::{ColdSort as _, CollectTree as _, Uuid};

/// Default port for an address that has none.
const PORT: u16 = 9092;
/// Upper limit on the wait for one response. It exceeds every wait time that this client requests
/// from a broker.
const RESPONSE_TIMEOUT_MAX: Duration = Duration::from_secs(40);
/// Default time limit for an operation, including retries.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Initial time limit for a broker to respond before the next broker is tried. The limit doubles
/// after each pass over all brokers.
const LOOKUP_TIMEOUT_FIRST: Duration = Duration::from_secs(1);
/// How long a broker that failed is put last in the order in which brokers are tried.
const AVOIDED_FOR: Duration = Duration::from_secs(10);
/// Time limit of the check for silent brokers.
const SILENCE_TIMEOUT: Duration = Duration::from_millis(1500);

/// Limits on one request about many things. A broker may refuse more names.
pub const TOPICS_PER_REQUEST: usize = 1000;
pub(super) const PARTITIONS_PER_REQUEST: usize = 4096;

/// The place of a topic in a list of topics, and the index of one of its partitions.
pub type IndexedPartition = (usize, i32);

/// A topic's metadata.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicInfo {
    pub name: String,
    /// The topic id, or zero if the broker does not support ids.
    pub id: Uuid,
    /// True for topics that the brokers use themselves, such as `__consumer_offsets`.
    pub is_internal: bool,
    /// The partitions, sorted by index.
    pub partitions: Vec<PartitionInfo>,
}

/// A partition's metadata.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionInfo {
    pub index: i32,
    /// The leader's node id, or -1 if there is no leader.
    pub leader: i32,
    /// The leader epoch, or -1 if the broker does not report it.
    pub leader_epoch: i32,
    /// The node ids of all replicas, the preferred leader first.
    pub replicas: Vec<i32>,
    /// The node ids of the in-sync replicas.
    pub in_sync_replicas: Vec<i32>,
}

impl TopicInfo {
    pub(super) fn partition(&self, index: i32) -> Option<&PartitionInfo> {
        let at = self.partitions.binary_search_by_key(&index, |info| info.index).ok()?;
        Some(&self.partitions[at])
    }

    /// Returns the partition's leader, or -1 if it has none.
    pub fn leader(&self, partition: i32) -> i32 {
        self.partition(partition).map_or(-1, |info| info.leader)
    }

    /// Replaces this metadata with `reported`, but keeps partitions for which `reported` has an
    /// older leader epoch (KIP-320). Otherwise the client could go back to a deposed leader and
    /// mistake its shorter log for a truncation.
    pub(super) fn update(&mut self, mut reported: Self) {
        let is_same_topic = self.id == reported.id && self.id != Uuid::ZERO;
        for (known, reported) in self.partitions.iter().zip(&mut reported.partitions) {
            if is_same_topic && (0..known.leader_epoch).contains(&reported.leader_epoch) {
                reported.clone_from(known);
            }
        }
        *self = reported;
    }

    fn of(topic: &MetadataResponseTopic<'_>) -> Self {
        let mut partitions: Vec<PartitionInfo> = topic
            .partitions
            .iter()
            .map(|partition| PartitionInfo {
                index: partition.partition_index,
                leader: partition.leader_id,
                leader_epoch: partition.leader_epoch,
                replicas: partition.replica_nodes.iter().collect(),
                in_sync_replicas: partition.isr_nodes.iter().collect(),
            })
            .collect();
        partitions.cold_sort_by_key(|partition| partition.index);
        Self {
            name: topic.name.unwrap_or_default().to_owned(),
            id: topic.topic_id,
            is_internal: topic.is_internal,
            partitions,
        }
    }
}

type TopicLookup = Result<TopicInfo, ClientError>;
type Identity = (Option<String>, i32, BTreeMap<i32, String>);

/// A client's view of a cluster, discovered from bootstrap addresses.
#[derive(Debug)]
pub struct Cluster {
    /// The bootstrap addresses and all broker addresses seen since. The first one is tried next.
    addresses: Vec<String>,
    /// Time of the last failure, by address.
    failed: BTreeMap<String, Instant>,
    has_several: bool,
    /// The addresses in the latest metadata, shared with the connections.
    listed: Arc<[String]>,
    /// Addresses that were in earlier metadata but are missing from the latest.
    dropped: BTreeSet<String>,
    /// `host:port` by node id.
    brokers: BTreeMap<i32, String>,
    controller: i32,
    /// Whether brokers forward admin requests to the controller (KIP-590). Assumed true until such
    /// a request fails.
    forwards: bool,
    /// Open connections, keyed by address so that a node and a bootstrap server can share one.
    connections: BTreeMap<String, Connection>,
    connector: Arc<Connector>,
    /// Set for the source of a mirror. `connector` is then that of the target.
    route: Option<Arc<SourceRoute>>,
    timeout: Duration,
    read_committed: bool,
    warns_of_shared_address: bool,
    awaits_first_broker: bool,
    skips_silent_brokers: bool,
    /// The time of the last check for silent brokers, and their addresses.
    silent: Option<(Instant, BTreeSet<String>)>,
}

impl Cluster {
    /// Creates a client from comma-separated `host:port` or `host` addresses, without connecting.
    /// The default port is 9092.
    ///
    /// # Errors
    ///
    /// Fails if the list is empty or an address is malformed.
    pub fn new(bootstrap: &str) -> Result<Self, ClientError> {
        Self::secured(bootstrap, plaintext())
    }

    /// Like [`Cluster::new`], with the TLS and SASL settings of `connector`.
    ///
    /// # Errors
    ///
    /// As for [`Cluster::new`].
    pub fn secured(bootstrap: &str, connector: Arc<Connector>) -> Result<Self, ClientError> {
        let addresses = bootstrap.split(',').map(str::trim).filter(|address| !address.is_empty());
        let with_port = |address: &str| match address.contains(':') {
            true => address.to_owned(),
            false => format!("{address}:{PORT}"),
        };
        let bootstrap: Vec<String> = addresses.map(with_port).collect();
        let faulty = bootstrap.iter().find(|address| {
            let port = address.rsplit_once(':').map(|(_, port)| port.parse::<u16>());
            !matches!(port, Some(Ok(1..)))
        });
        if let Some(address) = faulty {
            let reason = format!("{address:?} is not an address: write HOST:PORT");
            return Err(ClientError::Invalid(reason));
        }
        if bootstrap.is_empty() {
            return Err(ClientError::Invalid("--bootstrap is empty: write HOST:PORT".to_owned()));
        }
        let (brokers, connections) = (BTreeMap::new(), BTreeMap::new());
        Ok(Self {
            has_several: bootstrap.len() > 1,
            addresses: bootstrap,
            failed: BTreeMap::new(),
            listed: Arc::default(),
            dropped: BTreeSet::new(),
            brokers,
            controller: -1,
            forwards: true,
            connections,
            connector,
            route: None,
            timeout: TIMEOUT,
            read_committed: false,
            warns_of_shared_address: false,
            awaits_first_broker: false,
            skips_silent_brokers: false,
            silent: None,
        })
    }

    /// Returns a copy of the client that opens its own connections.
    #[must_use]
    pub fn apart(&self) -> Self {
        Self {
            addresses: self.addresses.clone(),
            failed: self.failed.clone(),
            brokers: self.brokers.clone(),
            listed: Arc::clone(&self.listed),
            dropped: self.dropped.clone(),
            connections: BTreeMap::new(),
            connector: Arc::clone(&self.connector),
            warns_of_shared_address: false,
            route: self.route.clone(),
            silent: self.silent.clone(),
            ..*self
        }
    }

    /// Returns a client with the same credentials and timeout that knows only `address`.
    ///
    /// # Errors
    ///
    /// Fails if the address is malformed.
    pub fn only_at(&self, address: &str) -> Result<Self, ClientError> {
        Ok(Self {
            timeout: self.timeout,
            route: self.route.clone(),
            ..Self::secured(address, Arc::clone(&self.connector))?
        })
    }

    /// Returns a client for the source of one of this cluster's mirrors. It can only read, and needs
    /// ALTER on this cluster, whose brokers relay its requests.
    ///
    /// # Errors
    ///
    /// Fails if this cluster does not respond.
    pub fn mirror_source(&mut self, mirror: &MirrorSettings) -> Result<Self, ClientError> {
        self.brokers()?;
        let route =
            SourceRoute { mirror: mirror.name.to_string(), brokers: self.addresses.clone() };
        let bootstrap = Vec::from_iter(mirror.source.bootstrap.iter().map(ToString::to_string));
        Ok(Self { route: Some(Arc::new(route)), ..self.only_at(&bootstrap.join(","))? })
    }

    pub(super) fn fetch_bytes_max(&self) -> i32 {
        if self.route.is_some() { relay::FETCH_BYTES_MAX } else { i32::MAX }
    }

    pub fn connector(&self) -> &Arc<Connector> {
        &self.connector
    }

    /// Sets the time limit for connecting, for receiving a response, and for finding a leader or
    /// coordinator.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Sets Kafka's `isolation.level`. With `read_committed`, partitions end at their last stable
    /// offset, and fetchers skip aborted records.
    pub fn set_read_committed(&mut self, read_committed: bool) {
        self.read_committed = read_committed;
    }

    pub fn reads_committed(&self) -> bool {
        self.read_committed
    }

    /// Enables a one-time warning on stderr if several brokers advertise the same address. The
    /// errors that this misconfiguration causes do not point to it.
    pub fn set_warns_of_shared_address(&mut self, warns: bool) {
        self.warns_of_shared_address = warns;
    }

    /// Sets whether a topic lookup retries for the whole timeout even if no broker has ever
    /// responded. By default, such a lookup fails immediately.
    pub fn set_awaits_first_broker(&mut self, awaits: bool) {
        self.awaits_first_broker = awaits;
    }

    /// Makes a failure start a check of all brokers at once. Requests to the silent ones then fail
    /// immediately for some seconds, so that their timeouts do not add up.
    pub fn skip_silent_brokers(&mut self) {
        self.skips_silent_brokers = self.route.is_none();
    }

    fn silent_brokers(&self) -> Option<&BTreeSet<String>> {
        self.silent.as_ref().filter(|(at, _)| host::elapsed(*at) < AVOIDED_FOR).map(|(_, all)| all)
    }

    fn find_silent_brokers(&self) -> BTreeSet<String> {
        let (connector, brokers) = (&self.connector, &self.listed);
        let is_silent = |address: &str| {
            let setup = ConnectionSetup::new(Arc::clone(connector), SILENCE_TIMEOUT);
            Connection::open_with(address, setup).is_err_and(|error| error.is_silence())
        };
        thread::scope(|scope| {
            let checks = brokers.iter().filter_map(|address| {
                let check = move || is_silent(address).then(|| address.clone());
                thread::Builder::new().spawn_scoped(scope, check).ok()
            });
            let checks: Vec<_> = checks.collect();
            checks.into_iter().filter_map(|check| check.join().ok()?).collect_tree()
        })
    }

    /// Returns the newest transaction protocol that all connected brokers have enabled.
    pub fn transaction_protocol(&self) -> ProducerProtocol {
        match self.connections.values().map(|it| it.transaction_version).min() {
            Some(2..) => ProducerProtocol::V2,
            _ => ProducerProtocol::V1,
        }
    }

    /// Returns a retry budget with this client's timeout.
    pub fn patience(&self) -> Patience {
        Patience::new(self.timeout)
    }

    /// Describes one topic.
    ///
    /// # Errors
    ///
    /// Fails if the topic does not exist or no broker responds.
    pub fn topic(&mut self, name: &str, create: bool) -> Result<TopicInfo, ClientError> {
        self.look_up(&[name], create)?.remove(0)
    }

    /// Describes topics in the order of `names`. One that does not exist has an error of its own.
    ///
    /// # Errors
    ///
    /// Fails if no broker responds.
    pub fn topics_named(&mut self, names: &[&str]) -> Result<Vec<TopicLookup>, ClientError> {
        let mut topics = Vec::new();
        for some in names.chunks(TOPICS_PER_REQUEST) {
            topics.extend(self.look_up(some, false)?);
        }
        Ok(topics)
    }

    fn look_up(&mut self, names: &[&str], create: bool) -> Result<Vec<TopicLookup>, ClientError> {
        let named = |name| MetadataRequestTopic { topic_id: Uuid::ZERO, name: Some(name) };
        let answer =
            self.metadata(Some(&Vec::from_iter(names.iter().copied().map(named))), create)?;
        let response: MetadataResponse<'_> = answer.decode()?;
        let found: BTreeMap<_, _> = response.topics.iter().map(|it| (it.name, it)).collect_tree();
        let described = |name: &&str| {
            let code = match found.get(&Some(*name)) {
                None => ErrorCode::UnknownTopicOrPartition.code(),
                Some(topic) if topic.error_code != 0 => topic.error_code,
                Some(topic) if topic.partitions.is_empty() => ErrorCode::LeaderNotAvailable.code(),
                Some(topic) => return Ok(TopicInfo::of(topic)),
            };
            Err(answer.refused(format!("topic {name}"), code, None))
        };
        Ok(names.iter().map(described).collect())
    }

    /// Describes all topics, sorted by name.
    ///
    /// # Errors
    ///
    /// Fails if no broker responds.
    pub fn topics(&mut self) -> Result<Vec<TopicInfo>, ClientError> {
        let answer = self.metadata(None, false)?;
        let response: MetadataResponse<'_> = answer.decode()?;
        let whole = response.topics.iter().filter(|topic| topic.error_code == 0);
        let mut topics: Vec<TopicInfo> = whole.map(|topic| TopicInfo::of(&topic)).collect();
        topics.cold_sort_by(|one, other| one.name.cmp(&other.name));
        Ok(topics)
    }

    /// Requests metadata from any broker, and updates the known brokers from the response.
    fn metadata(
        &mut self,
        topics: Option<&[MetadataRequestTopic<'_>]>,
        create: bool,
    ) -> Result<Answer, ClientError> {
        let request = MetadataRequest {
            topics: topics.map(Array::new),
            allow_auto_topic_creation: create,
            ..Default::default()
        };
        let answer = self.ask_any(&request)?;
        let response: MetadataResponse<'_> = answer.decode()?;
        let brokers = response.brokers.iter();
        self.brokers =
            brokers.map(|broker| (broker.node_id, join(broker.host, broker.port))).collect_tree();
        self.controller = response.controller_id;
        if self.warns_of_shared_address
            && let Some(problem) = shared_addresses(&self.brokers).first()
        {
            eprintln!("millstream: {problem}: {OWN_ADDRESS}");
            self.warns_of_shared_address = false;
        }
        self.dropped.extend(self.listed.iter().cloned());
        self.listed = self.brokers.values().cloned().collect();
        self.has_several |= self.listed.len() > 1;
        for address in self.listed.iter() {
            self.dropped.remove(address);
            if !self.addresses.contains(address) {
                self.addresses.push(address.clone());
            }
        }
        Ok(answer)
    }

    /// Sends a request to any broker, starting with the one that responded last. Brokers that
    /// failed recently are tried last.
    ///
    /// # Errors
    ///
    /// Returns the last broker's error if none responds.
    pub fn ask_any<'a, R: Request<'a>>(&mut self, request: &R) -> Result<Answer, ClientError> {
        let patience = self.patience();
        let mut limit = if self.has_several { LOOKUP_TIMEOUT_FIRST } else { self.timeout };
        loop {
            self.failed.retain(|_, at| host::elapsed(*at) < AVOIDED_FOR);
            let mut addresses: Vec<_> = self.addresses.iter().cloned().enumerate().collect();
            addresses.cold_sort_by_key(|(_, it)| {
                self.failed.contains_key(it) || self.dropped.contains(it)
            });
            let mut failures = Vec::new();
            for (at, address) in addresses {
                match self.ask_within(&address, limit, i16::MAX, request) {
                    Err(error) if error.is_retriable() && patience.left().is_some() => {
                        failures.push(error)
                    }
                    other => return other.inspect(|_| self.addresses.rotate_left(at)),
                }
            }
            if !self.has_several || !failures.iter().any(ClientError::is_silence) {
                return Err(failures.pop().expect("a cluster has an address"));
            }
            limit = RESPONSE_TIMEOUT_MAX.min(limit * 2);
        }
    }

    /// Makes the next lookup start with a different broker. Called after a failure, because the
    /// current broker may be cut off from its cluster and have stale metadata.
    pub(super) fn ask_elsewhere(&mut self) {
        self.addresses.rotate_left(self.has_several.into());
    }

    /// Returns true if more than one broker is known, so that failover is possible.
    pub(super) fn has_several(&self) -> bool {
        self.has_several
    }

    /// Refreshes a topic's leaders. A failed refresh is ignored: the caller's next request will
    /// fail too and report the cause.
    pub(super) fn refresh(&mut self, topic: &mut TopicInfo) {
        self.refresh_all(core::slice::from_mut(topic));
    }

    /// Like [`Self::refresh`], for many topics.
    pub(super) fn refresh_all(&mut self, topics: &mut [TopicInfo]) {
        self.ask_elsewhere();
        let reported = self.topics_named(&Vec::from_iter(topics.iter().map(|it| &*it.name)));
        for (topic, reported) in topics.iter_mut().zip(reported.into_iter().flatten()) {
            if let Ok(reported) = reported {
                topic.update(reported);
            }
        }
    }

    /// Runs `attempt`, which must be idempotent, and retries it during leader changes. If only one
    /// broker is known, a connection failure is returned without a retry.
    ///
    /// # Errors
    ///
    /// Returns the first non-retriable error, or the last error at the timeout.
    pub fn through_failover<T>(
        &mut self,
        mut attempt: impl FnMut(&mut Self) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut patience = self.patience();
        loop {
            let result = attempt(self);
            let has_others = self.has_several && !self.listed.is_empty();
            match result {
                Err(error) if has_others || error.code().is_some() => patience.after(error)?,
                other => return other,
            }
            self.ask_elsewhere();
        }
    }

    /// Waits briefly until all brokers know a new topic, since the next request may go to any of
    /// them.
    pub(super) fn await_spread(&mut self, name: &str) {
        let mut patience = Patience::new(LOOKUP_TIMEOUT_FIRST);
        let mut await_at = |broker: &mut Self| {
            while let Err(error) = broker.topic(name, false)
                && error.code().is_some()
                && patience.after(error).is_ok()
            {}
        };
        // Even a single Kafka node responds before its broker has applied the change.
        if !self.has_several {
            return await_at(self);
        }
        for address in self.listed.iter() {
            let Ok(mut broker) = self.only_at(address) else { continue };
            broker.set_timeout(LOOKUP_TIMEOUT_FIRST);
            await_at(&mut broker);
        }
    }

    /// Waits briefly until each broker has applied a change, so that the next command finds it
    /// wherever it connects. A broker that cannot tell is skipped.
    pub(super) fn await_everywhere(
        &self,
        mut has_applied: impl FnMut(&mut Self) -> Result<bool, ClientError>,
    ) {
        const PAUSE: Duration = Duration::from_millis(20);
        let patience = Patience::new(LOOKUP_TIMEOUT_FIRST);
        for address in self.listed.iter() {
            let Ok(mut broker) = self.only_at(address) else { continue };
            broker.set_timeout(LOOKUP_TIMEOUT_FIRST);
            while patience.left().is_some() && matches!(has_applied(&mut broker), Ok(false)) {
                host::sleep(PAUSE);
            }
        }
    }

    /// Sends a request meant for the controller: through a broker that forwards it, or else
    /// directly. Uses any broker if the controller is unknown.
    ///
    /// # Errors
    ///
    /// Fails if the broker does not respond.
    pub fn ask_controller<'a, R: Request<'a>>(
        &mut self,
        request: &R,
    ) -> Result<Answer, ClientError> {
        if self.brokers.is_empty() {
            self.metadata(Some(&[]), false)?;
        }
        // Prefer the broker that serves our lookups: having forwarded the change, it learns of it
        // first, so our next lookup sees the change.
        let usual =
            self.addresses.first().filter(|it| self.forwards && self.connections.contains_key(*it));
        match usual.or(self.brokers.get(&self.controller)).cloned() {
            Some(address) => self
                .ask_at_most(&address, i16::MAX, request)
                .inspect_err(|_| self.forget_controller()),
            None => self.ask_any(request),
        }
    }

    /// Discards the cached controller, so that the next controller request looks it up again.
    pub fn forget_controller(&mut self) {
        self.brokers.clear();
        self.forwards = false;
    }

    /// Fetches the node ids and addresses of the brokers.
    ///
    /// # Errors
    ///
    /// Fails if no broker responds.
    pub fn brokers(&mut self) -> Result<&BTreeMap<i32, String>, ClientError> {
        self.metadata(Some(&[]), false)?;
        Ok(&self.brokers)
    }

    /// Returns the brokers from the last metadata response, without sending a request.
    pub(super) fn known_brokers(&self) -> &BTreeMap<i32, String> {
        &self.brokers
    }

    /// Fetches the cluster id, the controller's node id, and the rack of each broker that has one.
    ///
    /// # Errors
    ///
    /// Fails if no broker responds.
    pub fn identity(&mut self) -> Result<Identity, ClientError> {
        let answer = self.metadata(Some(&[]), false)?;
        let response: MetadataResponse<'_> = answer.decode()?;
        let racks = response.brokers.iter();
        let racks = racks.filter_map(|broker| Some((broker.node_id, broker.rack?.to_owned())));
        Ok((response.cluster_id.map(str::to_owned), response.controller_id, racks.collect_tree()))
    }

    /// Sends a request to `address`, using an API version of at most `version_max`.
    ///
    /// # Errors
    ///
    /// Fails if the broker does not respond or supports no such version.
    pub fn ask_at_most<'a, R: Request<'a>>(
        &mut self,
        address: &str,
        version_max: i16,
        request: &R,
    ) -> Result<Answer, ClientError> {
        self.ask_within(address, self.timeout, version_max, request)
    }

    fn ask_within<'a, R: Request<'a>>(
        &mut self,
        address: &str,
        lookup_timeout: Duration,
        version_max: i16,
        request: &R,
    ) -> Result<Answer, ClientError> {
        let answer = self.connect(address, lookup_timeout)?.call_at_most(version_max, request);
        // Kafka never lists our own APIs, and its connection stays usable.
        if matches!(answer, Err(ClientError::Unsupported { api, .. }) if api.is_own()) {
            return answer;
        }
        answer.inspect_err(|_| self.give_up(address))
    }

    fn give_up(&mut self, address: &str) {
        self.connections.remove(address);
        self.failed.insert(address.to_owned(), host::now());
        if self.skips_silent_brokers && self.silent_brokers().is_none() {
            let silent = self.find_silent_brokers();
            self.silent = Some((host::now(), silent));
        }
    }

    fn connect(
        &mut self,
        address: &str,
        lookup_timeout: Duration,
    ) -> Result<&mut Connection, ClientError> {
        if self.silent_brokers().is_some_and(|all| all.contains(address)) {
            let (address, error) = (address.to_owned(), io::Error::other("it does not respond"));
            return Err(ClientError::Unreachable { address, error });
        }
        // Collect the addresses for checking on this broker if it falls silent. The check works
        // only for an address that was advertised, so add this one if the metadata has dropped it.
        let brokers = match self.dropped.get(address) {
            Some(dropped) => self.listed.iter().chain([dropped]).cloned().collect(),
            None => Arc::clone(&self.listed),
        };
        if !self.connections.contains_key(address) {
            let setup = ConnectionSetup {
                connector: Arc::clone(&self.connector),
                brokers: Arc::clone(&brokers),
                response_timeout: self.timeout.min(RESPONSE_TIMEOUT_MAX),
                lookup_timeout,
            };
            let opened = match &self.route {
                Some(route) => route.open(address, &setup),
                None => Connection::open_with(address, setup),
            };
            let connection = opened.inspect_err(|_| self.give_up(address))?;
            self.connections.insert(address.to_owned(), connection);
            self.failed.remove(address);
        }
        let connection = self.connections.get_mut(address).expect("inserted when it was missing");
        connection.brokers = brokers;
        connection.lookup_timeout = lookup_timeout;
        Ok(connection)
    }

    /// Returns the connection to a node, opening it if needed.
    ///
    /// # Errors
    ///
    /// Fails if the node id is unknown, such as -1, or the node is unreachable.
    pub fn node(&mut self, node: i32) -> Result<&mut Connection, ClientError> {
        let Some(address) = self.brokers.get(&node).cloned() else {
            let code = ErrorCode::LeaderNotAvailable.code();
            return Err(ClientError::refused("a partition has no leader", code, None));
        };
        self.connect(&address, self.timeout)
    }

    pub(super) fn ask_node<'a, R: Request<'a>>(
        &mut self,
        node: i32,
        request: &R,
    ) -> Result<Answer, ClientError> {
        self.node(node)?.call(request).inspect_err(|_| self.disconnect(node))
    }

    /// Closes the connection to a node after a failure.
    pub fn disconnect(&mut self, node: i32) {
        if let Some(address) = self.brokers.get(&node).cloned() {
            self.give_up(&address);
        }
    }

    /// Polls a topic's metadata until the topic exists and every partition has a leader.
    ///
    /// # Errors
    ///
    /// Fails on timeout, or if the topic does not exist and is not created.
    pub fn await_topic(
        &mut self,
        name: &str,
        create: bool,
        mut patience: Patience,
    ) -> Result<TopicInfo, ClientError> {
        /// Time to wait for an auto-created topic to appear before concluding that it never will.
        const UNKNOWN_MAX: Duration = Duration::from_secs(5);
        let mut unknown = Patience::new(if create { UNKNOWN_MAX } else { Duration::ZERO });
        loop {
            let error = match self.topic(name, create) {
                Ok(topic) if topic.partitions.iter().all(|it| it.leader >= 0) => return Ok(topic),
                Ok(_) => {
                    let code = ErrorCode::LeaderNotAvailable.code();
                    ClientError::refused(format!("topic {name}"), code, None)
                }
                Err(error) => error,
            };
            // Fail fast if no broker was ever reached: the address is probably wrong.
            let is_absent =
                self.brokers.is_empty() && matches!(error, ClientError::Unreachable { .. });
            if is_absent && !self.awaits_first_broker {
                return Err(error);
            }
            if error.code() != Some(ErrorCode::UnknownTopicOrPartition) {
                unknown.progressed();
            } else if unknown.left().is_none() {
                return Err(ClientError::Invalid(format!(
                    "there is no topic {name}: create it with `millstream topics create {name}`"
                )));
            }
            patience.after(error)?;
            self.ask_elsewhere();
        }
    }
}

/// The remedy for [`shared_addresses`].
pub const OWN_ADDRESS: &str = "give each broker its own address in advertised.listeners";

/// Returns a warning for each address that more than one broker advertises.
pub fn shared_addresses(brokers: &BTreeMap<i32, String>) -> Vec<String> {
    let by_address = grouped(brokers.iter().map(|(node, address)| (&**address, node.to_string())));
    let shared = by_address.into_iter().filter(|(_, nodes)| nodes.len() > 1);
    let message = |(address, nodes): (&str, Vec<String>)| {
        format!(
            "brokers {} advertise the same address, {address}, so clients reach at most one of \
             them",
            nodes.join(",")
        )
    };
    shared.map(message).collect()
}

pub(super) fn join(host: &str, port: i32) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_metadata_does_not_bring_back_a_deposed_leader() {
        let topic = |id: u8, leaders: &[(i32, i32)]| {
            let partition = |(index, &(leader, leader_epoch))| {
                let (replicas, in_sync_replicas) = (Vec::new(), Vec::new());
                PartitionInfo { index, leader, leader_epoch, replicas, in_sync_replicas }
            };
            let partitions = (0..).zip(leaders).map(partition).collect();
            TopicInfo {
                name: "events".to_owned(),
                id: Uuid::from_bytes([id; 16]),
                is_internal: false,
                partitions,
            }
        };
        let mut known = topic(1, &[(3, 5), (3, 5), (3, 5)]);
        known.update(topic(1, &[(2, 4), (2, 6), (2, -1), (2, 0)]));
        assert_eq!(known, topic(1, &[(3, 5), (2, 6), (2, -1), (2, 0)]));
        let created_again = topic(2, &[(1, 0)]);
        known.update(created_again.clone());
        assert_eq!(known, created_again);
    }
}
