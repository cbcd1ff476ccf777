//! One shard with many clients, which may leave their responses unread. As a cluster node, it
//! reaches its own controller over connections that a test can silence or refuse.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::Ipv4Addr;

use millstream::audit::AuditEvent;
use millstream::config::Endpoint;
use millstream::connection::{Outbox, Piece};
use millstream::io::{DiskOp, DiskRequest, DiskResult, FileHandle};
use millstream::peers::NameLookup;
use millstream::protocol::Response;
use millstream::protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use millstream::protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use millstream::protocol::{Array, CallFailure, ResponseHeader};
use millstream::shard::{Effect, Input, Shard, ShardConfig};
use millstream::trace::Event;
use millstream::types::{Address, ConnectionId, Instant, Now, ShardId, Timestamp, Uuid};

use super::world::{Disk, config, frame};

/// The test fails if the shard is not idle after this many turns.
const TURNS_MAX: usize = 100_000;
/// The memory for requests and responses.
pub const MEMORY_BYTES: usize = 1 << 20;

/// The state of the node's connection to its controller.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Link {
    Up,
    /// No byte arrives.
    Silent,
    /// Connections are closed, and new ones refused.
    Down,
}

/// The shard's end of a connection.
#[derive(Default)]
struct End {
    incoming: VecDeque<u8>,
    /// The other end, if the shard is connected to itself.
    other: Option<ConnectionId>,
    received: Vec<u8>,
    is_deaf: bool,
}

pub struct Node {
    pub shard: Shard,
    pub link: Link,
    /// If set, disk requests wait for [`Node::answer_stalled`].
    pub is_disk_stalled: bool,
    pub audited: Vec<AuditEvent>,
    pub logged: Vec<Event>,
    /// The bytes written to each file, once [`Node::keep_records`] was called.
    contents: Option<Vec<(FileHandle, Vec<u8>)>>,
    stalled: Vec<DiskRequest>,
    disk: Disk,
    inputs: VecDeque<Input>,
    ends: BTreeMap<ConnectionId, End>,
    opened: u64,
    nanos: u64,
    is_listening: bool,
}

impl Node {
    pub fn standalone() -> Self {
        Self::start(ShardConfig { request_memory_bytes: MEMORY_BYTES, ..config(&[]) })
    }

    /// A node that is the broker and controller of a single-node cluster.
    pub fn member() -> Self {
        Self::member_with(&[])
    }

    pub fn member_with(settings: &[&str]) -> Self {
        let roles = [
            "process.roles=broker,controller",
            "controller.listener.names=CONTROLLER",
            "listeners=PLAINTEXT://here:9092,CONTROLLER://here:9093",
        ];
        let mut config = config(&[&roles, settings].concat());
        config.identity.controller_endpoints =
            vec![Endpoint { name: "CONTROLLER".into(), host: "here".into(), port: 9093 }];
        config.identity.own_controller = Some(Address { host: "here".into(), port: 9093 });
        Self::start(config)
    }

    pub fn start(config: ShardConfig) -> Self {
        let mut node = Self {
            shard: Shard::new(config),
            link: Link::Up,
            is_disk_stalled: false,
            audited: Vec::new(),
            logged: Vec::new(),
            contents: None,
            stalled: Vec::new(),
            disk: Disk::default(),
            inputs: [Input::Start].into(),
            ends: BTreeMap::new(),
            opened: 0,
            nanos: 1,
            is_listening: false,
        };
        node.pass_until(30_000, |node| node.is_listening);
        node.pass(100);
        node
    }

    pub fn now(&self) -> Now {
        let millis = (self.nanos / 1_000_000) as i64;
        Now::new(Instant::new(self.nanos), Timestamp::new(1_700_000_000_000 + millis))
    }

    fn open(&mut self, listener: &str, end: End) -> ConnectionId {
        self.opened += 1;
        let connection = ConnectionId::new(self.opened);
        self.ends.insert(connection, end);
        let (peer, listener) = ((Ipv4Addr::LOCALHOST, 0).into(), listener.into());
        self.shard.handle(self.now(), Input::Opened { connection, peer, listener });
        connection
    }

    /// A new client whose bytes arrive in the next turn.
    pub fn client(&mut self, bytes: &[u8]) -> ConnectionId {
        self.client_at("PLAINTEXT", bytes)
    }

    pub fn client_at(&mut self, listener: &str, bytes: &[u8]) -> ConnectionId {
        self.open(listener, End { incoming: bytes.to_vec().into(), ..End::default() })
    }

    /// Like `client`, but the client reads no responses.
    pub fn deaf_client(&mut self, bytes: &[u8]) -> ConnectionId {
        let incoming = bytes.to_vec().into();
        self.open("PLAINTEXT", End { incoming, is_deaf: true, ..End::default() })
    }

    pub fn begin_reading(&mut self, client: ConnectionId) {
        self.ends.get_mut(&client).expect("it is connected").is_deaf = false;
    }

    /// Lets a client that does not read take up to `bytes_max` bytes.
    pub fn read_some(&mut self, client: ConnectionId, bytes_max: usize) {
        let mut bytes = self.unsent(self.shard.outbox(client).expect("it is connected"));
        bytes.truncate(bytes_max);
        self.shard
            .handle(self.now(), Input::Sent { connection: client, bytes: bytes.len() as u64 });
        self.ends.get_mut(&client).expect("it is connected").received.extend(bytes);
    }

    /// From now on the disk keeps what is written, so that responses can be sent from files.
    pub fn keep_records(&mut self) {
        self.contents = Some(Vec::new());
    }

    fn perform(&mut self, op: DiskOp) -> DiskResult {
        if let (DiskOp::Write { file, position, bytes }, Some(contents)) = (&op, &mut self.contents)
        {
            let index =
                contents.iter().position(|(known, _)| known.same(file)).unwrap_or_else(|| {
                    contents.push((file.clone(), Vec::new()));
                    contents.len() - 1
                });
            let (content, end) = (&mut contents[index].1, *position as usize + bytes.len());
            content.resize(content.len().max(end), 0);
            content[*position as usize..end].copy_from_slice(bytes);
        }
        self.disk.perform(op)
    }

    fn unsent(&self, outbox: &Outbox) -> Vec<u8> {
        let pieces = outbox.pieces().map(|piece| match piece {
            Piece::Bytes(bytes) => bytes,
            Piece::File { file, position, len } => {
                let kept = self.contents.iter().flatten().find(|(known, _)| known.same(file));
                &kept.expect("this disk keeps no records").1[position as usize..][..len as usize]
            }
        });
        pieces.collect::<Vec<_>>().concat()
    }

    pub fn disconnect(&mut self, client: ConnectionId) {
        self.ends.remove(&client);
        self.shard.handle(self.now(), Input::Closed(client));
    }

    pub fn is_connected(&self, client: ConnectionId) -> bool {
        self.ends.contains_key(&client)
    }

    /// The frames that a client has received, without their lengths.
    pub fn responses(&self, client: ConnectionId) -> Vec<&[u8]> {
        let mut rest = &self.ends[&client].received[..];
        let next = || {
            let length = u32::from_be_bytes(*rest.first_chunk()?) as usize;
            Some(&rest.split_off(..4 + length)?[4..])
        };
        core::iter::from_fn(next).collect()
    }

    /// Sends requests from a new client, and returns the responses that arrive before any time
    /// passes.
    pub fn ask(&mut self, bytes: &[u8]) -> Vec<Vec<u8>> {
        let client = self.client(bytes);
        self.settle();
        self.responses(client).into_iter().map(<[u8]>::to_vec).collect()
    }

    pub fn create_topic(&mut self, name: &str, partitions: i32) {
        assert_eq!(self.ask(&create_topic(name, partitions)).len(), 1);
        assert!(self.shard.image().topic_named(name).is_some());
    }

    /// The memory that all outboxes refer to; shared bytes count once.
    pub fn unsent_bytes(&self) -> usize {
        let outboxes = self.ends.keys().filter_map(|connection| self.shard.outbox(*connection));
        let pieces = outboxes.flat_map(|outbox| outbox.pieces().map(bytes_of));
        let distinct: BTreeSet<_> = pieces.map(|bytes| (bytes.as_ptr(), bytes.len())).collect();
        distinct.iter().map(|(_, len)| len).sum()
    }

    /// Completes the disk requests that have been stalled so far.
    pub fn answer_stalled(&mut self) {
        for DiskRequest { owner, token, op } in std::mem::take(&mut self.stalled) {
            let result = self.perform(op);
            self.inputs.push_back(Input::Disk { owner, token, result });
        }
        self.settle();
    }

    /// Moves the clock without a turn.
    pub fn skip(&mut self, millis: u64) {
        self.nanos += millis * 1_000_000;
    }

    /// Lets time pass in steps of 10 ms.
    pub fn pass(&mut self, millis: u64) {
        for _ in 0..millis / 10 {
            self.settle();
            self.skip(10);
        }
        self.settle();
    }

    pub fn pass_until(&mut self, millis_max: u64, is_done: impl Fn(&Self) -> bool) {
        let is_in_time = (0..millis_max / 10).any(|_| {
            self.pass(10);
            is_done(self)
        });
        assert!(is_in_time, "not within {millis_max} ms");
    }

    /// Runs turns until nothing is left to do.
    pub fn settle(&mut self) {
        assert!((0..TURNS_MAX).any(|_| !self.turn()), "the shard does not come to rest");
    }

    /// Runs one turn. Returns true if another is due immediately.
    pub fn turn(&mut self) -> bool {
        let now = self.now();
        if self.link == Link::Down {
            let own = self.ends.extract_if(.., |_, end| end.other.is_some());
            self.inputs.extend(own.map(|(connection, _)| Input::Closed(connection)));
        }
        while let Some(input) = self.inputs.pop_front() {
            self.shard.handle(now, input);
        }
        for (&connection, end) in &mut self.ends {
            if !end.incoming.is_empty()
                && (end.other.is_none() || self.link == Link::Up)
                && let Some(space) = self.shard.space(connection)
            {
                let bytes = space.len().min(end.incoming.len());
                space[..bytes].copy_from_slice(&end.incoming.make_contiguous()[..bytes]);
                end.incoming.drain(..bytes);
                self.shard.handle(now, Input::Received { connection, bytes });
            }
        }
        self.shard.handle(now, Input::TurnEnded);
        let has_sent = self.flush();
        let mut effects = Vec::new();
        self.shard.take_effects(&mut effects);
        let is_busy = has_sent || !effects.is_empty();
        effects.into_iter().for_each(|effect| self.carry_out(effect));
        is_busy || self.shard.deadline().is_some_and(|due| due <= now.instant)
    }

    fn flush(&mut self) -> bool {
        self.shard.take_flushes(&mut Vec::new());
        let readers = self.ends.iter().filter(|(_, end)| !end.is_deaf);
        let readers: Vec<_> = readers.map(|(connection, end)| (*connection, end.other)).collect();
        let mut has_sent = false;
        for (connection, other) in readers {
            let Some(outbox) = self.shard.outbox(connection).filter(|it| !it.is_empty()) else {
                continue;
            };
            let bytes = self.unsent(outbox);
            self.shard.handle(self.now(), Input::Sent { connection, bytes: bytes.len() as u64 });
            has_sent = true;
            match self.ends.get_mut(&other.unwrap_or(connection)) {
                Some(end) if other.is_some() => end.incoming.extend(bytes),
                Some(end) => end.received.extend(bytes),
                None => {}
            }
        }
        has_sent
    }

    fn carry_out(&mut self, effect: Effect) {
        match effect {
            Effect::Disk(request) if self.is_disk_stalled => self.stalled.push(request),
            Effect::Disk(DiskRequest { owner, token, op }) => {
                let result = self.perform(op);
                self.inputs.push_back(Input::Disk { owner, token, result });
            }
            Effect::Send { message, .. } => {
                self.inputs.push_back(Input::Message { from: ShardId::FIRST, message });
            }
            Effect::Resolve(host) => {
                let result = Ok(vec![(Ipv4Addr::LOCALHOST, 0).into()]);
                self.inputs.push_back(Input::Resolved(NameLookup { host, result }.into()));
            }
            // The controller's probes of the broker never complete.
            Effect::Connect { address, .. } if address.port() != 9093 => {}
            Effect::Connect { connection, .. } if self.link == Link::Down => {
                let failure = CallFailure::Refused;
                self.inputs.push_back(Input::NotConnected { connection, failure });
            }
            Effect::Connect { connection, .. } => {
                let other =
                    self.open("CONTROLLER", End { other: Some(connection), ..End::default() });
                self.ends.insert(connection, End { other: Some(other), ..End::default() });
                self.inputs.push_back(Input::Connected(connection));
            }
            Effect::Close(connection) => {
                if let Some(other) = self.ends.remove(&connection).and_then(|end| end.other) {
                    self.ends.remove(&other);
                    self.inputs.push_back(Input::Closed(other));
                }
            }
            Effect::Audit(batch) => self.audited.extend(batch.events.into_iter().map(|it| it.1)),
            Effect::Log(event) => self.logged.push(event),
            Effect::Listen => self.is_listening = true,
            Effect::Exit(exit) => panic!("the shard ends: {exit:?}"),
            _ => {}
        }
    }
}

fn bytes_of(piece: Piece<'_>) -> &[u8] {
    let Piece::Bytes(bytes) = piece else { panic!("this disk keeps no records") };
    bytes
}

pub fn decode<'a, M: Response<'a>>(frame: &'a [u8], version: i16) -> M {
    let (_, body) = ResponseHeader::split_frame(frame, M::API, version).expect("a header");
    M::decode_exact(body, version).expect("a response")
}

pub fn create_topic(name: &str, num_partitions: i32) -> Vec<u8> {
    let topics =
        [CreatableTopic { name, num_partitions, replication_factor: 1, ..Default::default() }];
    let topics = Array::new(&topics);
    frame(7, &CreateTopicsRequest { topics, timeout_ms: 30_000, ..Default::default() })
}

/// A Metadata request of version 12 for these topics.
pub fn metadata(names: &[&str], allow_auto_topic_creation: bool) -> Vec<u8> {
    let topic = |name| MetadataRequestTopic { name: Some(name), topic_id: Uuid::ZERO };
    let topics: Vec<_> = names.iter().copied().map(topic).collect();
    let topics = Some(Array::new(&topics));
    frame(12, &MetadataRequest { topics, allow_auto_topic_creation, ..Default::default() })
}
