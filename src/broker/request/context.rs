//! The interface between a handler and its shard: the state that a handler reads, the outputs that
//! it writes, and the trait by which it waits.

use core::fmt::Debug;
use core::net::SocketAddr;
use std::sync::Arc;

use super::authorizer::Authorizer;
use super::responder::Responder;
use super::shared_responses::SharedResponses;
use super::subscriptions::{PushedMetrics, Subscriptions};
use super::watch::{RequestWatch, UsedTopics};
use crate::balance::{Placement, ShardVotes};
use crate::calls;
use crate::calls::ProducerIds;
use crate::config::{BrokerSettings, Endpoint};
use crate::controller::{self, Allowance, Command};
use crate::metadata::Image;
use crate::partitions::{
    Answer, AppendOrder, Ask, FetchSessions, Leading, OperationId, Outbound, Partitions, Topics,
};
use crate::peers::ServedVersions;
use crate::prng::Prng;
use crate::protocol::{ApiKey, Response};
use crate::secrets::SecretSource;
use crate::store::{Acks, Destination, Reply, Store};
use crate::types::{
    Address, ClientFault, ConnectionId, Instant, NodeId, Now, Offset, Requester, ShardId,
    TopicPartition,
};

/// The software name and version that a client reports (KIP-511).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Software {
    pub name: Box<str>,
    pub version: Box<str>,
}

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
    /// The versions of the controller that last answered this node; `None` before that.
    pub controller_versions: Option<ServedVersions>,
    /// After this time the controller may have fenced this broker. `None` for a standalone broker.
    pub session_until: Option<Instant>,
    /// All shards have applied the metadata log up to this offset.
    pub applied: Offset,
}

impl ClusterView {
    pub fn new(is_member: bool) -> Self {
        let session_until = is_member.then_some(Instant::new(0));
        Self {
            is_member,
            controller: None,
            controller_versions: None,
            session_until,
            applied: Offset::new(0),
        }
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
    pub watch: &'a mut RequestWatch,
    /// Allocated producer ids that are not in use yet.
    pub producer_ids: &'a mut ProducerIds,
    /// The buffer for the response.
    pub responder: &'a mut Responder,
    pub shared_responses: &'a mut SharedResponses,
    pub authorizer: &'a mut Authorizer,
    /// Generates random ids. They are predictable, so they must not be used as secrets.
    pub prng: &'a mut Prng,
    pub secrets: &'a mut SecretSource,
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

/// The outcome of handling a request. `P` is the state of a pending request. Produce and Fetch keep
/// theirs inline, which saves an allocation and dynamic dispatch.
#[derive(Debug)]
pub enum Handled<P = Box<dyn Pending>> {
    Responded,
    /// The request gets no response.
    Silent,
    /// The request is pending; its response follows later.
    Pending(P),
    /// The request had no effect for lack of room and must be handled again later.
    NoRoom,
    /// The request is malformed: disconnect the client.
    Close(&'static str),
    /// Disconnect the client for another reason.
    Refuse(ClientFault, &'static str),
}

/// Handles one API's requests. If a request has to wait, its state is a [`Pending`].
pub(crate) type BoxedHandler = fn(&mut Context<'_>, &Frame<'_>) -> Handled;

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
    /// The principal and host to authorize: those of the original client for a forwarded request.
    pub requester: &'a Requester,
    /// Name of the listener that received the request. Responses contain that listener's addresses.
    pub listener: &'a Arc<str>,
    /// The client's software, if it was reported on this connection.
    pub software: Option<&'a Software>,
    pub topics: &'a UsedTopics,
    pub body: &'a [u8],
}

impl Context<'_> {
    /// The partitions of this shard.
    #[inline]
    pub(crate) fn partitions(&mut self) -> Partitions<'_> {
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
    pub(crate) fn silent_reply(&self, connection: ConnectionId) -> Reply {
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
    pub(crate) fn route(&mut self, id: TopicPartition) -> Option<ShardId> {
        self.placement.route(id).inspect(|owner| self.votes.count(*owner))
    }

    /// Whether a request with this replica id comes from a follower. A standalone broker has no
    /// followers.
    #[inline]
    pub(crate) fn is_replica(&self, replica_id: i32) -> bool {
        replica_id >= 0 && self.cluster.is_member
    }

    /// Whether a request claims to be from a follower but arrived on a client listener.
    pub(crate) fn is_misplaced_replica(&self, replica_id: i32, frame: &Frame<'_>) -> bool {
        replica_id >= 0 && self.is_on_client_listener(frame)
    }

    /// Whether this node is in a cluster and the request arrived on a listener that brokers must
    /// not use.
    pub(crate) fn is_on_client_listener(&self, frame: &Frame<'_>) -> bool {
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
    pub fn respond<'r, M: Response<'r>, P>(
        &mut self,
        frame: &Frame<'_>,
        response: &M,
    ) -> Handled<P> {
        self.responder.respond(frame.correlation_id, frame.version, response, []);
        Handled::Responded
    }
}

/// A request that waits for partitions, coordinators or the controller. An API implements only the
/// methods for the answers that it expects. `correlation_id` goes into the response.
pub trait Pending: Debug + Send {
    /// Handles a partition's or coordinator's answer for part number `item` of the request.
    fn answered(
        &mut self,
        _ctx: &mut Context<'_>,
        _item: u32,
        _answer: Answer,
        _correlation_id: i32,
    ) -> Step {
        unreachable!("{self:?} asks no partition")
    }

    /// Handles the controller's answer to [`Context::command`].
    fn commanded(
        &mut self,
        _ctx: &mut Context<'_>,
        _answer: controller::Answer,
        _correlation_id: i32,
    ) -> Step {
        unreachable!("{self:?} asks no controller")
    }

    /// The time at which the shard must call [`Pending::look_again`]. The shard reads this deadline
    /// once, when the request begins to wait.
    fn deadline(&self) -> Option<Instant> {
        None
    }

    /// Runs when the deadline has passed or the shard wakes the request.
    fn look_again(&mut self, _ctx: &mut Context<'_>, _correlation_id: i32) -> Step {
        Step::Waiting
    }

    /// Runs when the request's connection closes before the response.
    fn abandon(&mut self, _ctx: &mut Context<'_>) {}

    /// Approximate memory use of the pending request. With `None` the shard estimates the use from
    /// the request size. That suits requests to the controller, whose command holds a copy of the
    /// whole request.
    fn memory_bytes(&self) -> Option<usize> {
        None
    }
}

/// The state of a [`Pending`] request after an input.
#[derive(Debug)]
pub enum Step {
    Waiting,
    /// The response has been written to the [`Context`]'s responder.
    Responded,
    /// The request continues with another wait, under the same operation id.
    Next(Box<dyn Pending>),
}

/// The next thing that a request waits for, or `None` if its response is written.
pub(crate) type NextWait = Option<Box<dyn Pending>>;

impl From<NextWait> for Step {
    fn from(next: NextWait) -> Self {
        next.map_or(Self::Responded, Self::Next)
    }
}

impl From<NextWait> for Handled {
    fn from(next: NextWait) -> Self {
        next.map_or(Self::Responded, Self::Pending)
    }
}

impl Handled {
    pub(crate) fn wait_for(pending: impl Pending + 'static) -> Self {
        Self::Pending(Box::new(pending))
    }

    /// Converts the state of a pending request.
    #[inline]
    pub(crate) fn map<P>(self, convert: impl FnOnce(Box<dyn Pending>) -> P) -> Handled<P> {
        match self {
            Self::Responded => Handled::Responded,
            Self::Silent => Handled::Silent,
            Self::Pending(pending) => Handled::Pending(convert(pending)),
            Self::NoRoom => Handled::NoRoom,
            Self::Close(reason) => Handled::Close(reason),
            Self::Refuse(fault, reason) => Handled::Refuse(fault, reason),
        }
    }
}
