//! One shard without I/O: disk requests complete immediately, and nothing is written. Only the code
//! between a client's bytes and the effects runs.

use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use millstream::config::{BrokerSettings, Endpoint, Machine, Sources};
use millstream::connection::Piece;
use millstream::io::{
    Buffer, DiskDone, DiskError, DiskOp, DiskRequest, DiskResult, FileHandle, FileName, FreeSpace,
    OpenFile,
};
use millstream::protocol::messages::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use millstream::protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use millstream::protocol::messages::produce::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use millstream::protocol::{
    Array, Message as _, Records, Request, Writer, messages, write_request,
};
use millstream::quota::Limits;
use millstream::record::{BatchBuilder, BatchOptions, Header, NewRecord, SubjectIndex};
use millstream::request::Identity;
use millstream::shard::{Effect, Input, Shard, ShardConfig};
use millstream::store::StoreConfig;
use millstream::types::{ConnectionId, Instant, NodeId, Now, ShardId, Timestamp};
use millstream::wal::WalLimits;

pub const TOPIC: &str = "one";
const LISTENER: &str = "PLAINTEXT";
const START: Timestamp = Timestamp::new(1_700_000_000_000);

/// A file of which only the length is kept.
#[derive(Debug)]
struct Empty(AtomicU64);

impl OpenFile for Empty {
    fn as_any(&self) -> &dyn Any {
        self
    }
}

/// A fake disk that stores only file lengths and small files.
#[derive(Default)]
pub struct Disk {
    files: BTreeMap<String, FileHandle>,
    small: BTreeMap<String, Vec<u8>>,
}

fn length(file: &FileHandle) -> &AtomicU64 {
    &file.downcast::<Empty>().expect("opened here").0
}

impl Disk {
    pub fn perform(&mut self, op: DiskOp) -> DiskResult {
        match op {
            DiskOp::Open { path, create, .. } => {
                let open = self.files.get(&*path).cloned();
                let file = match open {
                    Some(file) => file,
                    None if !create => return Err(DiskError::NotFound),
                    None => {
                        let file = FileHandle::new(Empty(AtomicU64::new(0)));
                        self.files.insert(path.to_string(), file.clone());
                        file
                    }
                };
                let len = length(&file).load(Ordering::Relaxed);
                return Ok(DiskDone::Opened { file, len });
            }
            DiskOp::Write { file, position, bytes } => {
                length(&file).fetch_max(position + bytes.len() as u64, Ordering::Relaxed);
            }
            DiskOp::Allocate { file, position, len } => {
                length(&file).fetch_max(position + len, Ordering::Relaxed);
            }
            DiskOp::SetLength { file, len } => length(&file).store(len, Ordering::Relaxed),
            DiskOp::Read { len, .. } => {
                let mut buffer = Buffer::with_capacity(len);
                buffer.extend_zeros(len);
                return Ok(DiskDone::Read(buffer.range(0..len)));
            }
            DiskOp::ReadFile { path, .. } => {
                let bytes = self.small.get(&*path).cloned().ok_or(DiskError::NotFound)?;
                return Ok(DiskDone::Bytes(bytes));
            }
            DiskOp::WriteFile { path, bytes } => {
                self.small.insert(path.to_string(), bytes);
            }
            DiskOp::Rename { from, to } => {
                if let Some(file) = self.files.remove(&*from) {
                    self.files.insert(to.to_string(), file);
                }
                if let Some(bytes) = self.small.remove(&*from) {
                    self.small.insert(to.to_string(), bytes);
                }
            }
            DiskOp::List { .. } => return Ok(DiskDone::Listed(Vec::new())),
            DiskOp::FreeSpace { .. } => {
                let bytes = 1 << 40;
                let free = FreeSpace { free_bytes: bytes, total_bytes: bytes, directory: (0, 0) };
                return Ok(DiskDone::Free(free));
            }
            _ => {}
        }
        Ok(DiskDone::Done)
    }
}

/// A shard with one client.
pub struct World {
    shard: Shard,
    disk: Disk,
    inputs: VecDeque<Input>,
    effects: Vec<Effect>,
    requests: Vec<DiskRequest>,
    flushes: Vec<ConnectionId>,
    nanos: u64,
    connection: ConnectionId,
    listener: &'static str,
    closed: bool,
    /// If set, writes never complete.
    stalled: bool,
    /// Bytes sent to the client.
    pub sent_bytes: u64,
    /// The ids that the schema registry finds when it catches up; `None` if it cannot.
    pub registered: Option<SubjectIndex>,
}

impl World {
    /// A running shard with a topic of one partition and a client.
    pub fn new() -> Self {
        Self::with(&[])
    }

    /// An active controller without the broker role. Its connections to other nodes never open.
    #[allow(dead_code, reason = "for the fuzz targets")]
    pub fn controller() -> Self {
        let mut config = config(&[
            "process.roles=controller",
            "controller.listener.names=CONTROLLER",
            "listeners=CONTROLLER://here:9093",
        ]);
        let cluster = Arc::make_mut(&mut config.settings).cluster.as_mut().expect("it is a member");
        cluster.founding_wait = std::time::Duration::ZERO;
        config.identity.controller_endpoints =
            vec![Endpoint { name: "CONTROLLER".into(), host: "here".into(), port: 9093 }];
        let mut world = Self::start(config, "CONTROLLER");
        world.pass(1);
        world
    }

    #[allow(dead_code, reason = "for the fuzz targets")]
    pub fn cluster_image(&self) -> &Arc<millstream::metadata::Image> {
        self.shard.cluster_image().expect("it is a controller")
    }

    fn start(config: ShardConfig, listener: &'static str) -> Self {
        let mut world = Self {
            shard: Shard::new(config),
            disk: Disk::default(),
            inputs: VecDeque::new(),
            effects: Vec::new(),
            requests: Vec::new(),
            flushes: Vec::new(),
            nanos: 1,
            connection: ConnectionId::new(2),
            listener,
            closed: false,
            stalled: false,
            sent_bytes: 0,
            registered: None,
        };
        world.inputs.push_back(Input::Start);
        world.settle();
        world.inputs.push_back(Input::Opened {
            connection: world.connection,
            peer: (std::net::Ipv4Addr::LOCALHOST, 0).into(),
            listener: listener.into(),
        });
        world.settle();
        world
    }

    /// Like [`World::new`], with additional settings.
    pub fn with(overrides: &[&str]) -> Self {
        Self::with_topic(overrides, &[])
    }

    /// Like [`World::new`], with a topic whose values need a schema id. The shard knows `subjects`.
    #[allow(dead_code, reason = "not for the fuzz targets")]
    pub fn validating(subjects: SubjectIndex) -> Self {
        let setting =
            CreatableTopicConfig { name: "confluent.value.schema.validation", value: Some("true") };
        let mut world = Self::with_topic(&["schema.registry.listen=localhost:0"], &[setting]);
        world.shard.set_subjects(subjects);
        world
    }

    fn with_topic(overrides: &[&str], settings: &[CreatableTopicConfig<'_>]) -> Self {
        let mut world = Self::start(config(overrides), LISTENER);
        let topics = [CreatableTopic {
            configs: Array::new(settings),
            name: TOPIC,
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        }];
        let topics = Array::new(&topics);
        let request = CreateTopicsRequest { topics, timeout_ms: 1000, ..Default::default() };
        world.request(&frame(7, &request));
        assert!(world.sent_bytes > 0, "the topic was made");
        world
    }

    #[allow(dead_code, reason = "for tests/instructions")]
    pub fn shard(&self) -> &Shard {
        &self.shard
    }

    fn now(&mut self) -> Now {
        self.nanos += 1_000;
        let timestamp = Timestamp::new(START.get() + (self.nanos / 1_000_000) as i64);
        Now::new(Instant::new(self.nanos), timestamp)
    }

    /// Sends a request and runs the shard until it has responded.
    pub fn request(&mut self, frame: &[u8]) {
        let sent = self.sent_bytes;
        self.receive(frame);
        self.settle();
        while self.sent_bytes == sent {
            // The request waits for room: skip to the next deadline, such as a free space check.
            let due = self.shard.deadline().expect("every request is answered");
            self.nanos = self.nanos.max(due.get());
            self.settle();
        }
    }

    /// Stalls the device: from now on, writes never complete.
    pub fn stall(&mut self) {
        self.stalled = true;
    }

    /// Sends a request. Returns whether the response arrives before any time passes.
    pub fn is_answered(&mut self, frame: &[u8]) -> bool {
        let sent = self.sent_bytes;
        self.receive(frame);
        self.settle();
        self.sent_bytes > sent
    }

    /// Lets time pass.
    pub fn pass(&mut self, seconds: u64) {
        self.nanos += seconds * 1_000_000_000;
        self.settle();
    }

    /// Like `request`, but first waits until the shard reads from the connection.
    pub fn patient_request(&mut self, frame: &[u8]) {
        while self.shard.space(self.connection).is_none() {
            let due = self.shard.deadline().expect("nobody waits for ever");
            self.nanos = self.nanos.max(due.get());
            self.settle();
        }
        self.request(frame);
    }

    /// Sets the client quotas.
    pub fn limit(&mut self, limits: Limits) {
        self.shard.set_quotas(limits);
    }

    /// Simulated seconds since the world was created.
    pub fn seconds(&self) -> f64 {
        self.nanos as f64 / 1e9
    }

    /// Number of responses with a throttle time.
    pub fn throttled(&mut self) -> u64 {
        let now = self.now();
        self.shard.report(now).metrics.throttled
    }

    /// Reports to the shard that the last turn took `nanos`.
    pub fn turn_took(&mut self, nanos: u64) {
        let now = self.now();
        self.shard.turn_took(now, nanos);
    }

    /// Opens a connection from `peer`, and uses it for further requests.
    pub fn comes_from(&mut self, peer: IpAddr) {
        let connection = ConnectionId::new(self.connection.get() + 1);
        self.connection = connection;
        let (peer, listener) = ((peer, 0).into(), LISTENER.into());
        self.inputs.push_back(Input::Opened { connection, peer, listener });
        self.settle();
    }

    /// Sends arbitrary bytes on a new connection.
    pub fn hostile(&mut self, bytes: &[u8]) {
        self.closed = false;
        self.connection = ConnectionId::new(self.connection.get() + 1);
        self.inputs.push_back(Input::Opened {
            connection: self.connection,
            peer: (std::net::Ipv4Addr::LOCALHOST, 0).into(),
            listener: self.listener.into(),
        });
        self.settle();
        self.receive(bytes);
        self.settle();
        if !self.closed {
            self.inputs.push_back(Input::Closed(self.connection));
            self.settle();
        }
    }

    /// Sends more than the shard will read, then half-closes. Returns the seconds until the shard
    /// closes the connection.
    pub fn seconds_until_left(&mut self, frames: &[u8]) -> u64 {
        self.closed = false;
        self.connection = ConnectionId::new(self.connection.get() + 1);
        self.inputs.push_back(Input::Opened {
            connection: self.connection,
            peer: (std::net::Ipv4Addr::LOCALHOST, 0).into(),
            listener: LISTENER.into(),
        });
        self.settle();
        self.receive(frames);
        assert!(self.shard.space(self.connection).is_none(), "it is read from to its end");
        self.inputs.push_back(Input::Ended(self.connection));
        let start = self.nanos;
        self.settle();
        while !self.closed {
            self.nanos += 1_000_000_000;
            self.settle();
        }
        (self.nanos - start) / 1_000_000_000
    }

    /// Sends `first` on one connection, and `other` on a second one that must wait for the first
    /// one's memory. Returns the seconds until the first is closed.
    pub fn seconds_until_cut_off(&mut self, first: &[u8], other: &[u8]) -> u64 {
        self.closed = false;
        self.comes_from(std::net::Ipv4Addr::LOCALHOST.into());
        let connection = self.connection;
        self.receive(first);
        while self.shard.space(connection).is_none() {
            let due = self.shard.deadline().expect("nobody waits for ever");
            self.nanos = self.nanos.max(due.get());
            self.settle();
        }
        self.comes_from(std::net::Ipv4Addr::LOCALHOST.into());
        self.receive(other);
        assert!(self.shard.space(self.connection).is_none(), "there is memory for both");
        let start = self.nanos;
        while !self.closed {
            self.nanos += 1_000_000_000;
            self.settle();
        }
        (self.nanos - start) / 1_000_000_000
    }

    /// Whether a connection has been closed.
    pub fn has_closed(&self) -> bool {
        self.closed
    }

    /// Returns the seconds until the connection is closed.
    pub fn seconds_until_closed(&mut self) -> f64 {
        let start = self.seconds();
        while !self.closed {
            let due = self.shard.deadline().expect("it is closed some time");
            self.nanos = self.nanos.max(due.get());
            self.settle();
        }
        self.seconds() - start
    }

    /// Offers bytes to the shard. Returns how many it reads before any disk request completes.
    pub fn receive(&mut self, frame: &[u8]) -> usize {
        let mut rest = frame;
        while !rest.is_empty() {
            let Some(space) = self.shard.space(self.connection) else { break };
            let bytes = rest.len().min(space.len());
            space[..bytes].copy_from_slice(&rest[..bytes]);
            rest = &rest[bytes..];
            let (now, connection) = (self.now(), self.connection);
            self.shard.handle(now, Input::Received { connection, bytes });
            self.flush(now);
        }
        frame.len() - rest.len()
    }

    /// Runs turns until nothing is left to do.
    fn settle(&mut self) {
        loop {
            while let Some(input) = self.inputs.pop_front() {
                let now = self.now();
                self.shard.handle(now, input);
                self.flush(now);
            }
            self.turn();
            if self.inputs.is_empty() && !self.shard.has_backlog() {
                return;
            }
        }
    }

    /// Ends a turn, and converts its effects into inputs.
    fn turn(&mut self) {
        let now = self.now();
        self.shard.handle(now, Input::TurnEnded);
        self.flush(now);
        self.shard.take_effects(&mut self.effects);
        for effect in self.effects.drain(..) {
            match effect {
                Effect::Disk(request) => self.requests.push(request),
                Effect::Send { message, .. } => {
                    self.inputs.push_back(Input::Message { from: ShardId::FIRST, message });
                }
                Effect::Compute(job) => {
                    let (id, reply) = (job.id, job.reply);
                    self.inputs.push_back(Input::Computed { id, reply, result: job.run() });
                }
                Effect::AwaitSchemas(mut job) => {
                    let (id, reply, found) = (job.id, job.reply, &self.registered);
                    job.renew_subjects(found.clone().unwrap_or_default(), found.is_some());
                    self.inputs.push_back(Input::Computed { id, reply, result: job.run() });
                }
                Effect::Figures(order) => {
                    let document = Some("{}".into());
                    self.inputs.push_back(Input::Figures { reply: order.reply, document });
                }
                Effect::Close(_) => self.closed = true,
                Effect::Listen | Effect::Resume(_) | Effect::Log(_) | Effect::ClientMetrics(_) => {}
                Effect::ListenForNodes | Effect::Connect { .. } | Effect::Resolve(_) => {}
                other => panic!("nothing asks for {other:?}"),
            }
        }
        for DiskRequest { owner, token, op } in self.requests.drain(..) {
            if self.stalled && matches!(op, DiskOp::Write { .. }) {
                continue;
            }
            let result = self.disk.perform(op);
            self.inputs.push_back(Input::Disk { owner, token, result });
        }
    }

    fn flush(&mut self, now: Now) {
        loop {
            self.shard.take_flushes(&mut self.flushes);
            if self.flushes.is_empty() {
                return;
            }
            for connection in self.flushes.drain(..) {
                let Some(outbox) = self.shard.outbox(connection) else { continue };
                let length = |piece: Piece<'_>| match piece {
                    Piece::Bytes(bytes) => bytes.len() as u64,
                    Piece::File { len, .. } => len,
                };
                let bytes = outbox.pieces().map(length).sum();
                self.sent_bytes += bytes;
                self.shard.handle(now, Input::Sent { connection, bytes });
            }
        }
    }
}

pub fn config(overrides: &[&str]) -> ShardConfig {
    let root = FileName::new("/data");
    let machine = Machine { memory_bytes: 1 << 30, cores: 2 };
    let sources = Sources { file: None, overrides, machine, strict: true };
    let settings = BrokerSettings::resolve(&sources).expect("defaults").settings;
    ShardConfig {
        shard: ShardId::FIRST,
        shards: 1,
        settings: Arc::new(settings),
        identity: Identity {
            node: NodeId::new(1),
            endpoints: vec![Endpoint { name: LISTENER.into(), host: "here".into(), port: 9092 }],
            rack: None,
            ..Default::default()
        },
        root: root.clone(),
        log_directories: Vec::new(),
        last_run: None,
        is_short_of_space: false,
        seed: 1,
        secrets: Default::default(),
        request_memory_bytes: 64 << 20,
        balance: None,
        numa_nodes: Arc::default(),
        store: StoreConfig {
            wal_parent: root.join("wal"),
            shards: 1,
            batch_bytes_max: 1 << 20,
            lane_spare_bytes: Some(512 << 10),
            wal_id: 0,
            shard: ShardId::FIRST,
            wal: WalLimits {
                bytes_max: 1 << 30,
                first_file_bytes: 16 << 20,
                file_bytes_max: 64 << 20,
                commit_bytes_max: 1 << 20,
            },
            sync_bytes: 64 << 10,
            background_piece_bytes: 0,
            // Small, so that a long run reuses memory instead of allocating more.
            tail_bytes_max: 32 << 20,
            checkpoint_bytes: 8 << 20,
            first_checkpoint_bytes: 8 << 20,
            checkpoint_interval: core::time::Duration::from_secs(5),
            reserve_bytes: 64 << 20,
            producer_expiry: core::time::Duration::from_secs(86_400),
            retention_interval: core::time::Duration::from_secs(300),
            compaction: millstream::store::CompactionLimits {
                enabled: true,
                map_bytes_max: 1 << 20,
                bytes_per_second: u64::MAX,
                backoff: core::time::Duration::from_secs(15),
            },
        },
    }
}

/// A request that creates `count` topics whose names contain `mark`.
pub fn create_topics(mark: usize, count: usize) -> Vec<u8> {
    let names: Vec<String> = (0..count).map(|topic| format!("{mark}-{topic:0>90}")).collect();
    let topics: Vec<_> = names
        .iter()
        .map(|name| CreatableTopic {
            name,
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        })
        .collect();
    let topics = Array::new(&topics);
    frame(7, &CreateTopicsRequest { topics, timeout_ms: 1000, ..Default::default() })
}

/// The default request of each served API, in every version.
pub fn empty_requests() -> Vec<Vec<u8>> {
    let mut frames = Vec::new();
    macro_rules! every_version {
        ($($request:ty),* $(,)?) => {
            $(for version in <$request>::VERSIONS {
                frames.push(frame(version, &<$request>::default()));
            })*
        };
    }
    every_version!(
        ProduceRequest<'_>,
        FetchRequest<'_>,
        CreateTopicsRequest<'_>,
        messages::add_offsets_to_txn::AddOffsetsToTxnRequest<'_>,
        messages::add_partitions_to_txn::AddPartitionsToTxnRequest<'_>,
        messages::end_txn::EndTxnRequest<'_>,
        messages::txn_offset_commit::TxnOffsetCommitRequest<'_>,
        messages::write_txn_markers::WriteTxnMarkersRequest<'_>,
        messages::alter_client_quotas::AlterClientQuotasRequest<'_>,
        messages::alter_configs::AlterConfigsRequest<'_>,
        messages::alter_partition_reassignments::AlterPartitionReassignmentsRequest<'_>,
        messages::alter_replica_log_dirs::AlterReplicaLogDirsRequest<'_>,
        messages::api_versions::ApiVersionsRequest<'_>,
        messages::create_acls::CreateAclsRequest<'_>,
        messages::create_delegation_token::CreateDelegationTokenRequest<'_>,
        messages::create_partitions::CreatePartitionsRequest<'_>,
        messages::delete_acls::DeleteAclsRequest<'_>,
        messages::delete_topics::DeleteTopicsRequest<'_>,
        messages::describe_acls::DescribeAclsRequest<'_>,
        messages::describe_client_quotas::DescribeClientQuotasRequest<'_>,
        messages::describe_cluster::DescribeClusterRequest,
        messages::describe_configs::DescribeConfigsRequest<'_>,
        messages::describe_delegation_token::DescribeDelegationTokenRequest<'_>,
        messages::describe_log_dirs::DescribeLogDirsRequest<'_>,
        messages::describe_producers::DescribeProducersRequest<'_>,
        messages::describe_quorum::DescribeQuorumRequest<'_>,
        messages::describe_topic_partitions::DescribeTopicPartitionsRequest<'_>,
        messages::describe_transactions::DescribeTransactionsRequest<'_>,
        messages::describe_user_scram_credentials::DescribeUserScramCredentialsRequest<'_>,
        messages::elect_leaders::ElectLeadersRequest<'_>,
        messages::expire_delegation_token::ExpireDelegationTokenRequest<'_>,
        messages::find_coordinator::FindCoordinatorRequest<'_>,
        messages::get_telemetry_subscriptions::GetTelemetrySubscriptionsRequest,
        messages::incremental_alter_configs::IncrementalAlterConfigsRequest<'_>,
        messages::init_producer_id::InitProducerIdRequest<'_>,
        messages::list_config_resources::ListConfigResourcesRequest<'_>,
        messages::list_offsets::ListOffsetsRequest<'_>,
        messages::list_partition_reassignments::ListPartitionReassignmentsRequest<'_>,
        messages::list_transactions::ListTransactionsRequest<'_>,
        messages::metadata::MetadataRequest<'_>,
        messages::offset_for_leader_epoch::OffsetForLeaderEpochRequest<'_>,
        messages::push_telemetry::PushTelemetryRequest<'_>,
        messages::renew_delegation_token::RenewDelegationTokenRequest<'_>,
        messages::share_acknowledge::ShareAcknowledgeRequest<'_>,
        messages::share_fetch::ShareFetchRequest<'_>,
        messages::describe_node::DescribeNodeRequest<'_>,
        messages::unregister_broker::UnregisterBrokerRequest,
        messages::unregister_controller::UnregisterControllerRequest,
        messages::update_features::UpdateFeaturesRequest<'_>,
    );
    frames
}

/// Encodes a request as a frame.
pub fn frame<'a, M: Request<'a>>(version: i16, request: &M) -> Vec<u8> {
    let mut writer = Writer::new();
    write_request(&mut writer, 1, Some("client"), version, request).expect("a small request");
    writer.bytes().to_vec()
}

/// A FindCoordinator request for a group, which creates the offsets topic.
pub fn find_coordinator() -> Vec<u8> {
    let find = messages::find_coordinator::FindCoordinatorRequest {
        key: "g",
        key_type: 0,
        ..Default::default()
    };
    frame(2, &find)
}

/// A small OffsetCommit request whose records fill nearly a whole batch.
pub fn large_commit() -> Vec<u8> {
    use messages::offset_commit::{
        OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    };
    let group = "g".repeat(30_000);
    let partitions = vec![OffsetCommitRequestPartition::default(); 30];
    let partitions = Array::new(&partitions);
    let topics = [OffsetCommitRequestTopic { name: TOPIC, partitions, ..Default::default() }];
    let commit = OffsetCommitRequest {
        group_id: &group,
        generation_id_or_member_epoch: -1,
        topics: Array::new(&topics),
        ..Default::default()
    };
    frame(9, &commit)
}

/// A Produce request with one record of 1 KiB and `acks=all`.
pub fn produce() -> Vec<u8> {
    produce_values(BatchOptions::default(), &[7; 1024], 1)
}

/// A Produce request with `count` equal records and `acks=all`.
pub fn produce_values(options: BatchOptions, value: &[u8], count: usize) -> Vec<u8> {
    produce_with_headers(options, value, &[], count)
}

pub fn produce_with_headers(
    options: BatchOptions,
    value: &[u8],
    headers: &[Header<'_>],
    count: usize,
) -> Vec<u8> {
    let mut builder = BatchBuilder::new(options);
    let record = NewRecord { timestamp: START, key: None, value: Some(value), headers };
    (0..count).for_each(|_| builder.append(&record).expect("a small batch"));
    let mut bytes = Vec::new();
    builder.finish(&mut bytes).expect("a small batch");
    let partitions = [PartitionProduceData { index: 0, records: Some(Records::Bytes(&bytes)) }];
    let topics = [TopicProduceData {
        name: TOPIC,
        partition_data: Array::new(&partitions),
        ..Default::default()
    }];
    let topic_data = Array::new(&topics);
    let request = ProduceRequest { acks: -1, timeout_ms: 1000, topic_data, ..Default::default() };
    frame(9, &request)
}

/// A fetch of one batch of 1 KiB at an offset, without a session.
pub fn fetch(fetch_offset: i64) -> Vec<u8> {
    waiting_fetch(fetch_offset, 0)
}

/// Like `fetch`, but waits up to `max_wait_ms` for records.
pub fn waiting_fetch(fetch_offset: i64, max_wait_ms: i32) -> Vec<u8> {
    fetch_within(fetch_offset, (1, 1024), max_wait_ms)
}

/// A fetch that waits for `min_bytes` and returns at most `max_bytes`.
pub fn fetch_within(
    fetch_offset: i64,
    (min_bytes, max_bytes): (i32, i32),
    max_wait_ms: i32,
) -> Vec<u8> {
    let partitions = [FetchPartition {
        partition: 0,
        fetch_offset,
        partition_max_bytes: max_bytes,
        ..Default::default()
    }];
    let topics =
        [FetchTopic { topic: TOPIC, partitions: Array::new(&partitions), ..Default::default() }];
    let topics = Array::new(&topics);
    let request = FetchRequest {
        max_bytes,
        min_bytes,
        session_epoch: -1,
        max_wait_ms,
        topics,
        ..Default::default()
    };
    frame(12, &request)
}
