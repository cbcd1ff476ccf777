//! The fuzz target for a mirror's source. One broker mirrors another and is then switched, while
//! the input replaces responses of the source.

use std::collections::{BTreeMap, VecDeque};
use std::net::Ipv4Addr;

use millstream::connection::Piece;
use millstream::io::DiskRequest;
use millstream::metadata::resource_type;
use millstream::protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use millstream::protocol::messages::fetch::FetchResponse;
use millstream::protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use millstream::protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use millstream::protocol::{ApiKey, Array, Message as _, Records, RequestHeader, ResponseHeader};
use millstream::record::{BatchOptions, Batches, Producer, seal};
use millstream::shard::{Effect, Input, Shard};
use millstream::types::{
    ConnectionId, Instant, Now, ProducerEpoch, ProducerId, ShardId, Timestamp,
};

use crate::world::{self, Disk, TOPIC, frame};

const CLIENT: ConnectionId = ConnectionId::new(1);
const STEP_MILLIS: u64 = 100;
const STEPS: u64 = 50;
/// At this step all connections break, so that the copy is compared with the source.
const RECONNECTS_AT: u64 = 25;
const TURNS_MAX: usize = 10_000;
const MIRROR: [(&str, &str); 5] = [
    ("mirror.m.bootstrap.servers", "10.0.0.1:9092"),
    ("mirror.m.acls", "true"),
    ("mirror.m.offsets.interval.ms", "1000"),
    ("mirror.m.topics.interval.ms", "1000"),
    ("mirror.m.truncation.wait.ms", "500"),
];

/// A standalone broker without I/O.
struct PipedBroker {
    shard: Shard,
    disk: Disk,
    millis: u64,
    /// The frames that the shard has sent, with their length prefixes.
    sent: Vec<(ConnectionId, Vec<u8>)>,
}

impl PipedBroker {
    fn new(seed: u64) -> Self {
        let mut config = world::config(&["offsets.topic.num.partitions=1"]);
        (config.seed, config.identity.endpoints[0].host) = (seed, format!("10.0.0.{seed}"));
        let mut broker =
            Self { shard: Shard::new(config), disk: Disk::default(), millis: 1, sent: Vec::new() };
        broker.give(Input::Start);
        broker.accept(CLIENT);
        broker
    }

    fn accept(&mut self, connection: ConnectionId) {
        self.give(Input::Opened {
            connection,
            peer: (Ipv4Addr::LOCALHOST, 0).into(),
            listener: "PLAINTEXT".into(),
        });
    }

    fn receive(&mut self, connection: ConnectionId, mut rest: &[u8]) {
        while !rest.is_empty()
            && let Some(space) = self.shard.space(connection)
        {
            let bytes = rest.len().min(space.len());
            space[..bytes].copy_from_slice(&rest[..bytes]);
            rest = &rest[bytes..];
            self.give(Input::Received { connection, bytes });
        }
    }

    /// Handles an input and all that follows from it.
    fn give(&mut self, input: Input) {
        let timestamp = Timestamp::new(1_700_000_000_000 + self.millis as i64);
        let now = Now::new(Instant::new(self.millis * 1_000_000), timestamp);
        let (mut inputs, mut effects) = (vec![input], Vec::new());
        for _ in 0..TURNS_MAX {
            for input in inputs.drain(..).chain([Input::TurnEnded]) {
                self.shard.handle(now, input);
                self.flush(now);
            }
            self.shard.take_effects(&mut effects);
            inputs.extend(effects.drain(..).filter_map(|effect| self.carry_out(effect)));
            if inputs.is_empty() {
                return;
            }
        }
        panic!("the shard does not come to rest");
    }

    fn carry_out(&mut self, effect: Effect) -> Option<Input> {
        Some(match effect {
            Effect::Disk(DiskRequest { owner, token, op }) => {
                Input::Disk { owner, token, result: self.disk.perform(op) }
            }
            Effect::Send { message, .. } => Input::Message { from: ShardId::FIRST, message },
            Effect::Compute(job) => {
                Input::Computed { id: job.id, reply: job.reply, result: job.run() }
            }
            Effect::Connect { connection, .. } => Input::Connected(connection),
            Effect::Exit(exit) => panic!("the broker ends: {exit:?}"),
            _ => return None,
        })
    }

    fn flush(&mut self, now: Now) {
        let mut connections = Vec::new();
        self.shard.take_flushes(&mut connections);
        for connection in connections {
            let Some(outbox) = self.shard.outbox(connection) else { continue };
            let pieces = outbox.pieces().map(|piece| match piece {
                Piece::Bytes(bytes) => bytes.to_vec(),
                Piece::File { len, .. } => vec![0; len as usize],
            });
            let mut bytes = pieces.collect::<Vec<_>>().concat();
            self.shard.handle(now, Input::Sent { connection, bytes: bytes.len() as u64 });
            while let Some(length) = bytes.first_chunk().copied().filter(|_| connection != CLIENT) {
                self.sent.push((
                    connection,
                    bytes.drain(..4 + u32::from_be_bytes(length) as usize).collect(),
                ));
            }
        }
    }

    fn configure(&mut self, resource_type: i8, resource_name: &str, settings: &[(&str, &str)]) {
        let configs = settings.iter().map(|(name, value)| AlterableConfig {
            name,
            config_operation: 0,
            value: Some(value),
        });
        let configs: Vec<_> = configs.collect();
        let resources =
            [AlterConfigsResource { resource_type, resource_name, configs: Array::new(&configs) }];
        let request = IncrementalAlterConfigsRequest {
            resources: Array::new(&resources),
            validate_only: false,
        };
        self.receive(CLIENT, &frame(1, &request));
    }
}

/// A broker with a topic, two batches and a group's offset.
fn source() -> PipedBroker {
    let mut source = PipedBroker::new(1);
    let topics = [CreatableTopic {
        name: TOPIC,
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    }];
    let creation =
        CreateTopicsRequest { topics: Array::new(&topics), timeout_ms: 1000, validate_only: false };
    let partitions = [OffsetCommitRequestPartition { committed_offset: 1, ..Default::default() }];
    let topics = [OffsetCommitRequestTopic {
        name: TOPIC,
        partitions: Array::new(&partitions),
        ..Default::default()
    }];
    let commit =
        OffsetCommitRequest { group_id: "g", topics: Array::new(&topics), ..Default::default() };
    let producer =
        Producer { id: ProducerId::new(0), epoch: ProducerEpoch::new(0), base_sequence: 0 };
    let [plain, idempotent] = [Producer::NONE, producer].map(|producer| {
        world::produce_values(BatchOptions { producer, ..Default::default() }, b"v", 2)
    });
    for request in
        [frame(7, &creation), world::find_coordinator(), plain, idempotent, frame(9, &commit)]
    {
        source.millis += STEP_MILLIS;
        source.receive(CLIENT, &request);
    }
    source
}

/// Corrects the checksums in a Fetch response, so that changed batches reach the log.
fn resealed(body: &[u8], version: i16) -> Vec<u8> {
    let (mut copy, response) =
        (body.to_vec(), FetchResponse::decode(body, version).unwrap_or_default());
    for partition in response.responses.iter().flat_map(|topic| topic.partitions) {
        let Some(Records::Bytes(records)) = partition.records else { continue };
        for batch in Batches::new(records) {
            let position = batch.bytes().as_ptr().addr() - body.as_ptr().addr();
            seal(*batch.header(), &mut copy[position..][..batch.bytes().len()]);
        }
    }
    copy
}

/// The input is an API key, the number of that API's responses that stay, and the body of all later
/// ones. Returns each different response of the source in that form.
pub fn responses(data: &[u8]) -> Vec<Vec<u8>> {
    let (mut source, mut target) = (source(), PipedBroker::new(2));
    let id = source.shard.image().cluster_id.to_string();
    target.configure(
        resource_type::BROKER,
        "",
        &[&MIRROR[..], &[("mirror.m.source.cluster.id", &id)]].concat(),
    );
    // By the source's id of each connection: the target's id, and the open requests.
    let mut links = BTreeMap::<_, (_, VecDeque<_>)>::new();
    let (mut counts, mut seeds) = ([0_u8; 256], Vec::<Vec<u8>>::new());
    for step in 0..STEPS {
        for broker in [&mut source, &mut target] {
            broker.millis += STEP_MILLIS;
            broker.give(Input::TurnEnded);
        }
        for (own, request) in std::mem::take(&mut target.sent) {
            let twin = ConnectionId::new(CLIENT.get() + 1 + own.get() % (1 << 32));
            let (_, asked) = links.entry(twin).or_insert_with(|| {
                source.accept(twin);
                (own, VecDeque::new())
            });
            let (header, _) = RequestHeader::split_frame(&request[4..]).expect("a request");
            asked.push_back((header.api().expect("a known API"), header.request_api_version));
            source.receive(twin, &request);
        }
        for (twin, response) in std::mem::take(&mut source.sent) {
            let (own, asked) = links.get_mut(&twin).expect("it has sent a request");
            let (api, version) = asked.pop_front().expect("a response has a request");
            let (_, body) =
                ResponseHeader::split_frame(&response[4..], api, version).expect("a response");
            let (key, count) = (api.key() as u8, &mut counts[api.key() as usize]);
            if !seeds.iter().any(|seed| seed[2..] == *body) {
                seeds.push([&[key, *count], body].concat());
            }
            let header = &response[4..response.len() - body.len()];
            let body = match data
                .split_first_chunk()
                .filter(|([meant, kept], _)| *meant == key && *kept <= *count)
            {
                Some((_, other)) if api == ApiKey::Fetch => resealed(other, version),
                other => other.map_or(body, |(_, other)| other).to_vec(),
            };
            *count = count.saturating_add(1);
            let length = ((header.len() + body.len()) as u32).to_be_bytes();
            target.receive(*own, &[&length, header, &body].concat());
        }
        if step == RECONNECTS_AT {
            links.values().for_each(|(own, _)| target.give(Input::Closed(*own)));
        }
    }
    let copied = target.shard.store().partitions().any(|it| it.end().offset.get() == 4);
    assert!(copied || !data.is_empty(), "an honest source is copied");
    target.configure(resource_type::TOPIC, TOPIC, &[("mirror.state", "switching")]);
    for request in [world::fetch(0), world::produce()] {
        target.millis += 10 * STEP_MILLIS;
        target.receive(CLIENT, &request);
    }
    seeds
}
