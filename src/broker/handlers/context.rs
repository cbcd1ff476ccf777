//! The interface between a handler and its shard: the state it reads and the outputs it writes.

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

/// The software name and version that a client reports (KIP-511).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Software {
    pub name: Box<str>,
    pub version: Box<str>,
}

/// Number of bytes at the start of a shared response that each client gets its own copy of: the
/// length, header and throttle time of a Metadata response.
const OWN_HEAD_BYTES: usize = 16;

/// This broker's node id, endpoints and rack.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Identity {
    pub node: NodeId,
    /// The advertised endpoint of each listener.
    pub endpoints: Vec<Endpoint>,
    pub rack: Option<String>,
    /// The endpoints at which other nodes reach this node's controller.
    pub controller_endpoints: Vec<Endpoint>,
    /// The address at which this process reaches its own controller listener.
    pub own_controller: Option<Address>,
}

/// Cluster state that is not part of the metadata image. The first shard reports it to all shards.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusterView {
    /// False for a standalone broker.
    pub is_member: bool,
    /// The active controller.
    pub controller: Option<(NodeId, Address)>,
    /// After this time the controller may have fenced this broker. `None` for a standalone broker.
    pub session_until: Option<Instant>,
    /// All shards have applied the metadata log up to this offset.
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
    pub now: Now,
    pub shard: ShardId,
    pub placement: &'a Placement,
    pub identity: &'a Identity,
    pub settings: &'a BrokerSettings,
    /// The current cluster metadata.
    pub image: &'a Arc<Image>,
    pub cluster: &'a ClusterView,
    /// The topics with their settings resolved.
    pub topics: &'a Topics,
    /// The partitions of this shard.
    pub store: &'a mut Store,
    /// Queues of messages for other shards, workers and the controller.
    pub outbound: &'a mut Outbound,
    /// Batches that wait for earlier batches of their connection.
    pub append_order: &'a mut AppendOrder,
    /// The fetch sessions of this shard.
    pub sessions: &'a mut FetchSessions,
    pub leading: &'a mut Leading,
    /// Client metrics subscriptions.
    pub subscriptions: &'a mut Subscriptions,
    /// Metrics pushed by clients, which the shard forwards.
    pub pushed_metrics: &'a mut Vec<PushedMetrics>,
    /// Allocated producer ids that are not in use yet.
    pub producer_ids: &'a mut ProducerIds,
    /// The buffer for the response.
    pub responder: &'a mut Responder,
    pub shared_responses: &'a mut SharedResponses,
    /// Generates random ids.
    pub prng: &'a mut Prng,
    /// Fetch size limit that follows from the client's quota.
    pub fetch_bytes_max: u64,
    /// Number of partitions that the client's quota lets it create or delete.
    pub allowance: Allowance,
    /// Output: the partitions that the request created or deleted.
    pub mutations: &'a mut Mutations,
    /// Output: the client's software, which the shard stores in the session.
    pub introduced: Option<Box<Software>>,
    /// Output: the number of appends that the request started but does not wait for, and that are
    /// not durable yet.
    pub silent_appends: usize,
    /// Output: counts which shards own the request's partitions, so that the connection can move to
    /// the shard that it uses most.
    pub votes: ShardVotes,
    /// Output: the id of the fetch session that the request used.
    pub fetch_session: Option<i32>,
    /// The id that the request gets if it has to wait.
    pub operation: OperationId,
}

/// A request's use of the partition mutation quota (KIP-599).
#[derive(Clone, Copy, Debug, Default)]
pub struct Mutations {
    /// Number of partitions created or deleted.
    pub partitions: usize,
    /// Whether to throttle the client if its quota is exhausted. Set if the quota rejected part of
    /// the request, or if the request's version predates the quota.
    pub waits: bool,
}

/// The outcome of handling a request.
#[derive(Debug)]
pub enum Handled {
    Responded,
    /// The request gets no response.
    Silent,
    /// The request is pending; its response follows later.
    Pending(Kind),
    /// The request had no effect for lack of room and must be handled again later.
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
    /// Echoed in the response.
    pub correlation_id: i32,
    /// The version of request and response.
    pub version: i16,
    pub client_id: Option<&'a str>,
    pub connection: ConnectionId,
    /// The client's address.
    pub peer: SocketAddr,
    /// Name of the listener that received the request. Responses contain that listener's addresses.
    pub listener: &'a Arc<str>,
    /// The client's software, if it was reported on this connection.
    pub software: Option<&'a Software>,
    pub body: &'a [u8],
}

/// Buffer for one response: the encoded bytes and the parts to insert into them.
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
    /// Turns the written response into a frame that other connections can send too. Everything
    /// after the first `OWN_HEAD_BYTES` moves into shared memory.
    pub(super) fn share(&mut self) -> SharedFrame {
        let rest = MemoryRange::copy_of(&self.writer.bytes()[OWN_HEAD_BYTES..]);
        self.writer.cut_from(OWN_HEAD_BYTES);
        self.parts.push_back(Part::Memory(rest.clone()));
        SharedFrame { head: self.writer.clone(), rest }
    }

    /// Replaces the buffer's contents with a shared response.
    pub(super) fn repeat(&mut self, correlation_id: i32, frame: &SharedFrame) {
        self.writer.clone_from(&frame.head);
        self.writer.set_correlation_id(correlation_id);
        self.parts.clear();
        self.parts.push_back(Part::Memory(frame.rest.clone()));
    }

    /// Replaces the buffer's contents with an encoded response frame. The encoder leaves gaps for
    /// record data, and `parts` fill these gaps in order.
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
        // Encoding cannot fail: all names and numbers were validated on arrival.
        write_response(&mut self.writer, correlation_id, version, response)
            .expect("a response that fits its frame");
    }

    /// The encoded bytes, without the inserted parts.
    #[inline]
    pub fn bytes(&self) -> &[u8] {
        self.writer.bytes()
    }

    /// Length of the frame, including the inserted parts.
    pub fn len(&self) -> usize {
        self.writer.len()
    }

    pub fn is_empty(&self) -> bool {
        self.writer.is_empty()
    }

    /// Sets the response's throttle time, if its version has the field.
    pub fn set_throttle_time(&mut self, time: core::time::Duration) {
        self.writer.set_throttle_time_ms(i32::try_from(time.as_millis()).unwrap_or(i32::MAX));
    }

    pub fn error_codes(&self) -> &[i16] {
        self.writer.error_codes()
    }

    /// Takes the parts to insert, each with its offset in the encoded bytes.
    ///
    /// # Panics
    /// Panics if the parts do not exactly fill the gaps that the encoder left for them.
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

    /// Returns the address to which another component sends its result for part number `item` of
    /// the current request.
    pub fn reply(&self, item: usize) -> Reply {
        let item = u32::try_from(item).expect("fewer items than bytes in a frame");
        Reply::to_request(self.shard, self.operation, item)
    }

    /// Returns the reply address for an append that no request waits for.
    pub(super) fn silent_reply(&self, connection: ConnectionId) -> Reply {
        Reply {
            acks: Acks::Leader,
            ..Reply::new(self.shard, Destination::Connection, connection.get())
        }
    }

    /// Sends a query to the shard that owns a partition. Returns the answer if this shard can give
    /// it at once; otherwise the answer is delivered to the pending request later.
    pub fn ask(&mut self, id: TopicPartition, ask: Ask, item: usize) -> Option<Answer> {
        let reply = self.reply(item);
        self.ask_for(id, ask, reply)
    }

    /// Like [`Context::ask`], but a later answer goes to `reply`.
    pub fn ask_for(&mut self, id: TopicPartition, ask: Ask, reply: Reply) -> Option<Answer> {
        let route = self.route(id);
        if route == Some(self.shard) {
            return self.partitions().serve(id, ask, reply);
        }
        self.outbound.ask_elsewhere(route, id, ask, reply);
        None
    }

    /// Returns the shard that owns the partition, or `None` while the partition moves between
    /// shards. Also counts the access in `votes`, which decide whether the connection moves to that
    /// shard.
    #[inline]
    pub(super) fn route(&mut self, id: TopicPartition) -> Option<ShardId> {
        self.placement.route(id).inspect(|owner| self.votes.count(*owner))
    }

    /// Whether a request with this replica id comes from a follower. A standalone broker has no
    /// followers.
    #[inline]
    pub(super) fn is_replica(&self, replica_id: i32) -> bool {
        replica_id >= 0 && self.cluster.is_member
    }

    /// Whether a request claims to be from a follower but arrived on a client listener.
    pub(super) fn is_misplaced_replica(&self, replica_id: i32, frame: &Frame<'_>) -> bool {
        replica_id >= 0 && self.is_on_client_listener(frame)
    }

    /// Whether this node is in a cluster and the request arrived on a listener that brokers must
    /// not use.
    pub(super) fn is_on_client_listener(&self, frame: &Frame<'_>) -> bool {
        calls::broker::refuses_brokers(self.settings, self.image, frame.listener)
    }

    /// Returns how many partitions the client's quota lets this request create or delete. `version`
    /// is the first API version that can report a quota error. Older versions are not limited;
    /// their clients are throttled afterwards.
    pub fn allowance_from(&self, version: i16, frame: &Frame<'_>) -> Allowance {
        if frame.version >= version { self.allowance } else { Allowance::UNLIMITED }
    }

    /// Sends a command to the controller. The result is delivered to the pending request.
    pub fn command(&mut self, command: Command) {
        let reply = self.reply(0);
        self.outbound.commands.push((reply, command));
    }

    /// Writes the response to the current request.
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
