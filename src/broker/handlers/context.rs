//! What a handler sees of its shard, and where it puts what it wants.

use core::net::SocketAddr;
use std::collections::VecDeque;
use std::sync::Arc;

use super::operation::Kind;
use super::shared_responses::SharedResponses;
use super::telemetry::{PushedMetrics, Subscriptions};
use crate::balance::{Placement, ShardVotes};
use crate::calls;
use crate::calls::ProducerIds;
use crate::config::{BrokerSettings, Endpoint};
use crate::connection::{Inserted, InsertedParts};
use crate::controller::{Allowance, Command};
use crate::io::MemoryRange;
use crate::log::Part;
use crate::metadata::Image;
use crate::partitions::{
    Answer, AppendOrder, Ask, FetchSessions, Leading, OperationId, Outbound, Partitions, Topics,
};
use crate::prng::Prng;
use crate::protocol::{ApiKey, Response, Writer, write_response};
use crate::store::{Acks, Destination, Reply, Store};
use crate::types::{
    Address, ClientFault, ConnectionId, Instant, NodeId, Now, Offset, ShardId, TopicPartition,
};

/// What a client says that it runs (KIP-511).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Software {
    pub name: Box<str>,
    pub version: Box<str>,
}

/// The front of a shared frame that each client gets for itself: the length, the header and the throttle
/// time of a Metadata response.
const OWN_HEAD_BYTES: usize = 16;

/// Who this broker is.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Identity {
    pub node: NodeId,
    /// Where the clients of each listener reach it.
    pub endpoints: Vec<Endpoint>,
    pub rack: Option<String>,
    /// Where other nodes reach its controller.
    pub controller_endpoints: Vec<Endpoint>,
    /// Where the process reaches its own controller listener.
    pub own_controller: Option<Address>,
}

/// What the first shard has reported of the cluster, beside the image.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusterView {
    /// False for a standalone broker.
    pub is_member: bool,
    /// The active controller.
    pub controller: Option<(NodeId, Address)>,
    /// The controller may have fenced this broker after that; none for a standalone broker.
    pub session_until: Option<Instant>,
    /// All shards have applied the metadata log up to here.
    pub applied: Offset,
}

impl ClusterView {
    pub fn new(is_member: bool) -> Self {
        let session_until = is_member.then_some(Instant::new(0));
        Self { is_member, controller: None, session_until, applied: Offset::new(0) }
    }
}

/// A handler's view of its shard.
pub struct Context<'a> {
    /// The clocks.
    pub now: Now,
    pub shard: ShardId,
    pub placement: &'a Placement,
    /// This broker.
    pub identity: &'a Identity,
    /// The broker's settings.
    pub settings: &'a BrokerSettings,
    /// The cluster.
    pub image: &'a Arc<Image>,
    pub cluster: &'a ClusterView,
    /// The topics with their settings resolved.
    pub topics: &'a Topics,
    /// The partitions of this shard.
    pub store: &'a mut Store,
    /// What goes elsewhere.
    pub outbound: &'a mut Outbound,
    /// Batches that wait for others of their connection.
    pub append_order: &'a mut AppendOrder,
    /// The fetch sessions of this shard.
    pub sessions: &'a mut FetchSessions,
    pub leading: &'a mut Leading,
    /// The subscriptions to clients' metrics.
    pub subscriptions: &'a mut Subscriptions,
    /// Metrics that clients have pushed, for the shard to hand on.
    pub pushed_metrics: &'a mut Vec<PushedMetrics>,
    /// Producer ids at hand.
    pub producer_ids: &'a mut ProducerIds,
    /// Where the response is written.
    pub responder: &'a mut Responder,
    pub shared_responses: &'a mut SharedResponses,
    /// For ids.
    pub prng: &'a mut Prng,
    /// The most bytes that a fetch may bring for its client's quota's sake.
    pub fetch_bytes_max: u64,
    /// How many partitions its client may create and delete.
    pub allowance: Allowance,
    /// What it did of that, for the shard to count.
    pub mutations: &'a mut Mutations,
    /// What its client says that it runs, for the shard to remember.
    pub introduced: Option<Box<Software>>,
    /// Its appends that are not durable yet and that it does not wait for, for the shard to count.
    pub silent_appends: usize,
    /// The shards that own its partitions.
    pub votes: ShardVotes,
    /// The fetch session that it uses, for the shard to remember.
    pub fetch_session: Option<i32>,
    /// The id that the request gets if it has to wait.
    pub operation: OperationId,
}

/// What a request changed of the partitions that its client may create and delete (KIP-599).
#[derive(Clone, Copy, Debug, Default)]
pub struct Mutations {
    /// How many it created or deleted.
    pub partitions: usize,
    /// The client waits if its quota is used up: it was refused something for that, or is of a
    /// version that does not know of it.
    pub waits: bool,
}

/// What a handler made of a request.
#[derive(Debug)]
pub enum Handled {
    Responded,
    /// There is no response.
    Silent,
    /// The response follows when others have answered.
    Pending(Kind),
    /// Nothing was done for lack of room: the request has to come again.
    NoRoom,
    /// The request is malformed: disconnect the client.
    Close(&'static str),
    /// Disconnect the client for another reason.
    Refuse(ClientFault, &'static str),
}

/// A decoded header, and the bytes of the body.
#[derive(Clone, Copy, Debug)]
pub struct Frame<'a> {
    pub api: ApiKey,
    /// Given back with the response.
    pub correlation_id: i32,
    /// The version of request and response.
    pub version: i16,
    /// What the client calls itself.
    pub client_id: Option<&'a str>,
    pub connection: ConnectionId,
    /// Where the client is.
    pub peer: SocketAddr,
    /// The name of the listener that it came through: it is told the addresses of that one.
    pub listener: &'a Arc<str>,
    /// What it runs, where it has said so over this connection.
    pub software: Option<&'a Software>,
    /// The request.
    pub body: &'a [u8],
}

/// Where responses are written: bytes, and the parts that go in between.
#[derive(Debug, Default)]
pub struct Responder {
    writer: Writer,
    parts: VecDeque<Part>,
}

/// A response that several connections can send without copying it.
#[derive(Debug)]
pub(super) struct SharedFrame {
    head: Writer,
    rest: MemoryRange,
}

impl SharedFrame {
    pub(super) fn is_unshared(&self) -> bool {
        self.rest.is_unshared()
    }
}

impl Responder {
    /// Moves all but the head of the written response into memory that can be shared.
    pub(super) fn share(&mut self) -> SharedFrame {
        let rest = MemoryRange::copy_of(&self.writer.bytes()[OWN_HEAD_BYTES..]);
        self.writer.cut_from(OWN_HEAD_BYTES);
        self.parts.push_back(Part::Memory(rest.clone()));
        SharedFrame { head: self.writer.clone(), rest }
    }

    /// Answers with a shared response, over what was there before.
    pub(super) fn repeat(&mut self, correlation_id: i32, frame: &SharedFrame) {
        self.writer.clone_from(&frame.head);
        self.writer.set_correlation_id(correlation_id);
        self.parts.clear();
        self.parts.push_back(Part::Memory(frame.rest.clone()));
    }

    /// Writes a response as a frame, over what was there before. `parts` fill its cuts, in order.
    pub fn respond<'a, M: Response<'a>>(
        &mut self,
        correlation_id: i32,
        version: i16,
        response: &M,
        parts: impl IntoIterator<Item = Part>,
    ) {
        self.writer.clear();
        self.parts.clear();
        self.parts.extend(parts);
        // What is answered comes from names and numbers that were checked when they came in.
        write_response(&mut self.writer, correlation_id, version, response)
            .expect("a response that fits its frame");
    }

    /// The bytes of the frame, without those of the parts.
    #[inline]
    pub fn bytes(&self) -> &[u8] {
        self.writer.bytes()
    }

    /// The bytes of the frame, with those of the parts.
    pub fn len(&self) -> usize {
        self.writer.len()
    }

    pub fn is_empty(&self) -> bool {
        self.writer.is_empty()
    }

    /// Says in the response how long the client is to wait, where its version can say so.
    pub fn set_throttle_time(&mut self, time: core::time::Duration) {
        self.writer.set_throttle_time_ms(i32::try_from(time.as_millis()).unwrap_or(i32::MAX));
    }

    pub fn error_codes(&self) -> &[i16] {
        self.writer.error_codes()
    }

    /// Each part with the number of bytes in front of it.
    ///
    /// # Panics
    /// When the parts are not as long as the response says.
    pub fn take_parts(&mut self) -> InsertedParts {
        let mut inserted = InsertedParts::with_capacity(self.parts.len());
        for cut in self.writer.cuts() {
            let mut left = cut.bytes as u64;
            while left > 0 {
                let part = self.parts.pop_front().expect("the parts fill the cuts");
                left = left.checked_sub(part.len()).expect("no part reaches over a cut");
                inserted.push((
                    cut.position,
                    match part {
                        Part::Memory(range) => Inserted::Memory(range),
                        Part::File { file, position, len } => {
                            Inserted::File { file, position, len }
                        }
                    },
                ));
            }
        }
        assert!(self.parts.is_empty(), "every part has its cut");
        inserted
    }
}

impl Context<'_> {
    /// The partitions of this shard.
    #[inline]
    pub(super) fn partitions(&mut self) -> Partitions<'_> {
        Partitions {
            now: self.now,
            shard: self.shard,
            node: self.identity.node,
            placement: self.placement,
            settings: self.settings,
            image: self.image,
            store: self.store,
            outbound: self.outbound,
            append_order: self.append_order,
            leading: self.leading,
        }
    }

    /// The address of an answer to item `item` of the request at hand.
    pub fn reply(&self, item: usize) -> Reply {
        let item = u32::try_from(item).expect("fewer items than bytes in a frame");
        Reply::to_request(self.shard, self.operation, item)
    }

    /// The address of an answer that no request waits for.
    pub(super) fn silent_reply(&self, connection: ConnectionId) -> Reply {
        Reply {
            acks: Acks::Leader,
            ..Reply::new(self.shard, Destination::Connection, connection.get())
        }
    }

    /// Asks the shard that owns a partition. This shard answers itself at once, if it can; any
    /// other answer comes to the operation.
    pub fn ask(&mut self, id: TopicPartition, ask: Ask, item: usize) -> Option<Answer> {
        let reply = self.reply(item);
        self.ask_for(id, ask, reply)
    }

    /// The same for an answer that goes to `reply`.
    pub fn ask_for(&mut self, id: TopicPartition, ask: Ask, reply: Reply) -> Option<Answer> {
        let route = self.route(id);
        if route == Some(self.shard) {
            return self.partitions().serve(id, ask, reply);
        }
        self.outbound.ask_elsewhere(route, id, ask, reply);
        None
    }

    /// The shard to ask about a partition, which counts towards the connection's place; `None` during a
    /// transfer.
    #[inline]
    pub(super) fn route(&mut self, id: TopicPartition) -> Option<ShardId> {
        self.placement.route(id).inspect(|owner| self.votes.count(*owner))
    }

    /// Whether a request with this replica id comes from a follower. A standalone broker has none.
    #[inline]
    pub(super) fn is_replica(&self, replica_id: i32) -> bool {
        replica_id >= 0 && self.cluster.is_member
    }

    /// Whether a request poses as a follower's on a listener for clients.
    pub(super) fn is_misplaced_replica(&self, replica_id: i32, frame: &Frame<'_>) -> bool {
        replica_id >= 0 && self.is_on_client_listener(frame)
    }

    /// Whether a request to a node of a cluster came to a listener that brokers do not use.
    pub(super) fn is_on_client_listener(&self, frame: &Frame<'_>) -> bool {
        calls::broker::refuses_brokers(self.settings, self.image, frame.listener)
    }

    /// What a client's quota allows a request whose answer can say that it does not, as those from
    /// `version` on can; others are done, and their clients wait afterwards.
    pub fn allowance_from(&self, version: i16, frame: &Frame<'_>) -> Allowance {
        if frame.version >= version { self.allowance } else { Allowance::UNLIMITED }
    }

    /// Asks the controller; the answer comes to the operation.
    pub fn command(&mut self, command: Command) {
        let reply = self.reply(0);
        self.outbound.commands.push((reply, command));
    }

    /// Writes the response to the request at hand.
    pub fn respond<'r, M: Response<'r>>(&mut self, frame: &Frame<'_>, response: &M) -> Handled {
        self.responder.respond(frame.correlation_id, frame.version, response, []);
        Handled::Responded
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::{Message as _, ResponseHeader};

    #[test]
    fn an_answer_says_how_long_to_wait_and_what_went_wrong() {
        use crate::protocol::messages::produce::{
            PartitionProduceResponse, ProduceResponse, TopicProduceResponse,
        };
        let partitions = [PartitionProduceResponse { error_code: 3, ..Default::default() }];
        let topics = [TopicProduceResponse {
            partition_responses: crate::protocol::Array::new(&partitions),
            ..Default::default()
        }];
        let responses = crate::protocol::Array::new(&topics);
        let response = ProduceResponse { responses, ..Default::default() };
        for version in [3, 8, 9, 12] {
            let mut responder = Responder::default();
            responder.respond(7, version, &response, []);
            responder.set_throttle_time(core::time::Duration::from_millis(1234));
            let (_, body) =
                ResponseHeader::split_frame(&responder.bytes()[4..], ApiKey::Produce, version)
                    .unwrap();
            let decoded = ProduceResponse::decode(body, version).unwrap();
            assert_eq!(decoded.throttle_time_ms, 1234);
            assert_eq!(responder.error_codes(), [3]);
            responder.respond(7, version, &ProduceResponse::default(), []);
            assert_eq!(responder.error_codes(), [0; 0]);
        }
    }
}
