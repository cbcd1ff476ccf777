//! Connections that a shard opens to other nodes. Performs no I/O. Each call completes exactly
//! once, with a response or a failure; retries and backoff are up to the caller.

mod channel;
mod delegation;
mod dialing;
mod handshake;
mod names;
#[cfg(test)]
mod tests;
mod versions;

use core::net::SocketAddr;
use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

pub(crate) use self::channel::CLIENT_ID;
use self::channel::Channel;
use self::delegation::Delegation;
pub use self::delegation::DelegationMessage;
pub use self::handshake::{LISTENER_HINT, NODE_SOFTWARE};
use self::names::NameCache;
pub use self::names::NameLookup;
pub use self::versions::ServedVersions;
use crate::config::{ClusterSettings, MirrorSource, SecurityProtocol};
use crate::connection::Outbox;
use crate::planted::{Bug, planted};
use crate::protocol::{Call, CallFailure, CallResponse, CallResult};
use crate::types::{Address, ClusterId, ConnectionId, Instant, NodeId, ShardId};

/// First id of outgoing connections. Drivers give accepted connections lower ids.
const FIRST_CONNECTION: u64 = 1 << 48;

/// The purpose of a connection to another node; each lane has its own connection. A peer responds
/// to a connection's requests in order, so calls that may block need their own lane.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Lane {
    Quorum(u8),
    /// Registration and heartbeats: the controller watches this connection.
    Heartbeat,
    /// The controller's check that a broker is still running.
    Probe(u64),
    /// Forwarded requests, automatic topic creation and producer id allocation.
    Controller(u8),
    /// AlterPartition requests.
    InSync,
    /// Reports to the controller whose responses are not read: sizes, logs and bucket swaps.
    Usage,
    Fetcher(NodeId),
    /// Fetches for several shards.
    Relay(NodeId),
    /// Fetches of intact copies of damaged batches.
    Repair,
    /// Reports to other brokers about slow disks.
    Disks,
    Markers(u8),
    Verification(u8),
    /// Produce requests with the dead letters of share groups.
    Letters(u8),
    /// Calls to share coordinators.
    ShareState(u8),
    /// Changes that mirrors need from the controller.
    Mirrors,
    /// A connection to another cluster, for one part of mirroring.
    Source {
        link: u32,
        part: u8,
        number: u8,
    },
}

impl Lane {
    /// Whether this lane's requests name their intended recipient. Quorum requests do: they carry
    /// the cluster id and the voter id. They are sent even to the wrong node, because the quorum
    /// needs to see that node's rejection. The connection is closed afterwards.
    fn names_addressee(self) -> bool {
        matches!(self, Self::Quorum(_))
    }

    fn needs_inter_broker_listener(self) -> bool {
        matches!(
            self,
            Self::Fetcher(_)
                | Self::Relay(_)
                | Self::Repair
                | Self::Disks
                | Self::Markers(_)
                | Self::Verification(_)
                | Self::ShareState(_)
                | Self::Letters(_)
        )
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerIdentity {
    pub cluster: ClusterId,
    pub node: NodeId,
}

/// The destination of a call.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Peer {
    pub address: Address,
    /// The node expected at the address, if the caller knows it.
    pub identity: Option<PeerIdentity>,
    /// The protocol that a broker has registered for the address.
    pub protocol: Option<SecurityProtocol>,
    /// Set for a broker of another cluster.
    pub source: Option<Arc<MirrorSource>>,
}

/// How the driver secures a new connection. `host` is the name that the certificate must have.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DialTarget {
    Plaintext,
    Broker {
        host: String,
    },
    Controller {
        host: String,
    },
    /// A broker of another cluster, which never gets this node's credentials.
    Source {
        host: String,
        source: Arc<MirrorSource>,
    },
    /// A check that a secured listener runs. A controller may have no credentials for it, so any
    /// reply ends the attempt with [`CallFailure::NotAdmitted`].
    Probe {
        has_tls: bool,
    },
}

/// An action that the shard must perform for [`Peers`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PeerEffect {
    /// Resolve this host name and pass the result to [`Peers::resolved`].
    Resolve(String),
    Connect(ConnectionId, SocketAddr),
    Close(ConnectionId),
    Problem(String),
}

/// The outcome of a call.
#[derive(Debug)]
pub struct Completion {
    pub lane: Lane,
    pub token: u64,
    outcome: Result<ReceivedFrame, CallFailure>,
}

/// A response in the buffer that it was read into.
#[derive(Debug)]
pub struct ReceivedFrame {
    pub connection: ConnectionId,
    pub version: i16,
    pub buffer: Vec<u8>,
    pub body: core::ops::Range<usize>,
}

impl ReceivedFrame {
    pub fn response(&self) -> CallResponse<'_> {
        CallResponse { version: self.version, body: &self.buffer[self.body.clone()] }
    }
}

impl Completion {
    /// Returns the call's response.
    ///
    /// # Errors
    ///
    /// Returns the failure if the call got no response.
    pub fn result(&self) -> CallResult<'_> {
        self.outcome.as_ref().map(ReceivedFrame::response).map_err(|failure| *failure)
    }

    /// Returns the response together with its buffer.
    ///
    /// # Errors
    ///
    /// Returns the failure if the call got no response.
    pub fn into_frame(self) -> Result<ReceivedFrame, CallFailure> {
        self.outcome
    }
}

/// All connections of a shard to other nodes.
#[derive(Debug, Default)]
pub struct Peers {
    channels: BTreeMap<ConnectionId, Channel>,
    names: NameCache,
    /// `controller.quorum.bootstrap.servers`.
    servers: Vec<Address>,
    opened: u64,
    completions: VecDeque<Completion>,
    /// When the shard next calls [`Peers::watch`] for its host names.
    pub watch_at: Instant,
    pub effects: Vec<PeerEffect>,
    delegation: Delegation,
    pub messages: Vec<(ShardId, DelegationMessage)>,
    /// Connections with new bytes to send.
    pub flushes: Vec<ConnectionId>,
}

impl Peers {
    pub fn new(settings: Option<&ClusterSettings>) -> Self {
        let servers = settings.map(|it| it.bootstrap_servers.clone()).unwrap_or_default();
        Self { servers, ..Self::default() }
    }

    /// Sends a call, connecting first if necessary. If a sent call times out, the connection is
    /// closed.
    pub fn call(
        &mut self,
        now: Instant,
        lane: Lane,
        to: Peer,
        call: Call,
        timeout: Duration,
        token: u64,
    ) {
        match self.delegation.covers(lane) {
            true => self.delegate(lane, to, call, now.after(timeout), token),
            false => self.call_directly(now, lane, to, call, timeout, token),
        }
    }

    fn call_directly(
        &mut self,
        now: Instant,
        lane: Lane,
        to: Peer,
        call: Call,
        timeout: Duration,
        token: u64,
    ) {
        let mut found = self.find(lane, &to.address);
        // Several nodes can share one address. If the open connection was made for a different
        // node, close it and connect again. The quorum keeps a connection that it made for no
        // particular node: that one is unchecked, and so ends when its name moves.
        let is_other = |it: &Channel| {
            let is_for_any = it.peer.identity.is_none() || planted(Bug::QuorumKeepsWrongPeer);
            it.peer.identity != to.identity && !(lane.names_addressee() && is_for_any)
        };
        // A new connection takes the place of a re-authentication.
        let is_aged = |it: &Channel| it.renew_at.is_some_and(|at| at <= now) && it.pending() == 0;
        if let Some(other) =
            found.take_if(|it| is_other(&self.channels[it]) || is_aged(&self.channels[it]))
        {
            self.close(other, CallFailure::Closed);
        }
        let connection = found.unwrap_or_else(|| self.dial(now, Channel::new(now, lane, to)));
        let channel = self.channels.get_mut(&connection).expect("found or inserted");
        channel.call(now, call, now.after(timeout), token, &mut self.completions);
        self.flush(connection);
    }

    fn find(&self, lane: Lane, to: &Address) -> Option<ConnectionId> {
        let mut all = self.channels.iter();
        let found = all.find(|(_, it)| it.lane == lane && it.peer.address == *to && !it.is_spare);
        found.map(|(connection, _)| *connection)
    }

    /// The number of calls in flight on the connection of `lane` to `to`.
    pub fn pending(&self, lane: Lane, to: &Address) -> usize {
        match self.delegation.covers(lane) {
            true => self.delegation.pending(lane, to),
            false => self.pending_directly(lane, to),
        }
    }

    fn pending_directly(&self, lane: Lane, to: &Address) -> usize {
        self.find(lane, to).map_or(0, |connection| self.channels[&connection].pending())
    }

    fn flush(&mut self, connection: ConnectionId) {
        if self.outbox(connection).is_some_and(|outbox| !outbox.is_empty()) {
            self.flushes.push(connection);
        }
    }

    /// How to secure a connection. The result means nothing for one that is already closed.
    pub fn target(&self, connection: ConnectionId) -> DialTarget {
        let Some(channel) = self.channels.get(&connection) else { return DialTarget::Plaintext };
        let host = channel.dialing.via.host.clone();
        if let Some(source) = channel.peer.source.clone() {
            return DialTarget::Source { host, source };
        }
        match (channel.lane, channel.peer.protocol) {
            (Lane::Probe(_), None | Some(SecurityProtocol::Plaintext)) => DialTarget::Plaintext,
            (Lane::Probe(_), Some(protocol)) => DialTarget::Probe { has_tls: protocol.has_tls() },
            (lane, _) if lane.needs_inter_broker_listener() => DialTarget::Broker { host },
            _ => DialTarget::Controller { host: self.controller_name(&channel.dialing.via) },
        }
    }

    /// The quorum calls each address of a bootstrap server that has several. Certificates and
    /// Kerberos principals have the server's name, not those addresses.
    fn controller_name(&self, to: &Address) -> String {
        let is_source =
            |it: &&Address| it.port == to.port && self.names.is_one_of_several(&it.host, &to.host);
        self.servers.iter().find(is_source).unwrap_or(to).host.clone()
    }

    /// Replaces the connection between two calls, once half of its SASL session has passed.
    pub fn limit_session(&mut self, now: Instant, connection: ConnectionId, lifetime: Duration) {
        if let Some(channel) = self.channels.get_mut(&connection) {
            channel.renew_at = Some(now.after(lifetime / 2));
        }
    }

    pub fn connected(&mut self, now: Instant, connection: ConnectionId) {
        if let Some(channel) = self.channels.get_mut(&connection) {
            channel.connected(now);
            self.flush(connection);
        }
    }

    pub fn space(&mut self, connection: ConnectionId) -> Option<&mut [u8]> {
        self.channels.get_mut(&connection).map(Channel::space)
    }

    /// Processes `bytes` bytes that were read into [`Peers::space`]. `listener_of` returns the
    /// registered address of a broker's listener, for following a redirect.
    pub fn received(
        &mut self,
        now: Instant,
        connection: ConnectionId,
        bytes: usize,
        listener_of: impl FnOnce(NodeId, &str) -> Option<Address>,
    ) {
        let Some(channel) = self.channels.get_mut(&connection) else { return };
        let news = channel.received(now, bytes, &mut self.completions);
        if channel.pending() == 0 && channel.spare_tried_at.take().is_some() {
            let lane = channel.lane;
            self.close_spare(lane);
        }
        if let Some(news) = news {
            self.take_news(now, connection, news, listener_of);
        }
        self.close_if_retired(connection);
        self.flush(connection);
    }

    fn close_if_retired(&mut self, connection: ConnectionId) {
        if self.channels.get(&connection).is_some_and(|it| it.is_retired && it.pending() == 0) {
            self.close(connection, CallFailure::Closed);
        }
    }

    /// Closes the connection on which `completion` arrived, as soon as it is idle, so that the next
    /// call may reach another node at the same name.
    pub fn retire(&mut self, completion: &Completion) {
        if let Ok(frame) = &completion.outcome
            && let Some(channel) = self.channels.get_mut(&frame.connection)
        {
            channel.is_retired = true;
            self.close_if_retired(frame.connection);
        }
    }

    /// The versions of the node that sent `completion`, if its connection is still open.
    pub fn served_by(&self, completion: &Completion) -> Option<&ServedVersions> {
        self.channels.get(&completion.outcome.as_ref().ok()?.connection)?.served()
    }

    pub fn outbox(&self, connection: ConnectionId) -> Option<&Outbox> {
        self.channels.get(&connection).map(|channel| &channel.outbox)
    }

    pub fn sent(&mut self, connection: ConnectionId, bytes: u64) {
        if let Some(channel) = self.channels.get_mut(&connection) {
            channel.outbox.sent(bytes);
        }
    }

    /// Handles a connection that the driver has lost or could not open.
    pub fn failed(&mut self, now: Instant, connection: ConnectionId, failure: CallFailure) {
        if let Some(channel) = self.channels.remove(&connection) {
            self.lost(now, channel, failure);
        }
    }

    fn close(&mut self, connection: ConnectionId, failure: CallFailure) {
        if let Some(channel) = self.detach(connection) {
            self.end(channel, failure);
        }
    }

    fn end(&mut self, channel: Channel, failure: CallFailure) {
        if channel.spare_tried_at.is_some() {
            self.close_spare(channel.lane);
        }
        channel.fail(failure, &mut self.completions);
    }

    fn first(&self, is_meant: impl Fn(&Channel) -> bool) -> Option<ConnectionId> {
        self.channels.iter().find(|(_, it)| is_meant(it)).map(|(connection, _)| *connection)
    }

    /// Closes the matching connections; their calls fail with [`CallFailure::Closed`].
    pub fn hang_up(&mut self, is_meant: impl Fn(Lane, &Address) -> bool) {
        self.cancel_delegated(&is_meant);
        while let Some(connection) = self.first(|it| is_meant(it.lane, &it.peer.address)) {
            self.close(connection, CallFailure::Closed);
        }
    }

    /// Fails overdue calls, and closes idle or unresponsive connections.
    pub fn tick(&mut self, now: Instant) {
        while let Some(connection) = self.first(|channel| channel.deadline() <= now) {
            let channel = self.channels.get_mut(&connection).expect("found");
            let failure = match channel.dialing.at {
                Some(_) => CallFailure::TimedOut,
                None => CallFailure::Unreachable,
            };
            channel.drop_unsent(|deadline| deadline <= now, failure, &mut self.completions);
            if channel.check().is_some() || channel.dialing.gives_up_at <= now {
                let channel = self.detach(connection).expect("found");
                self.lost(now, channel, failure);
            }
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        if !self.completions.is_empty() {
            return Some(Instant::new(0));
        }
        self.channels.values().map(Channel::deadline).min()
    }

    pub fn next_completion(&mut self) -> Option<Completion> {
        while let Some(completion) = self.completions.pop_front() {
            if !self.delegation.covers(completion.lane) {
                return Some(completion);
            }
            self.return_to_caller(completion);
        }
        self.delegation.ended.pop_front()
    }

    /// Lets a connection read its next response into the buffer of an earlier one.
    pub fn offer_buffer(&mut self, lane: Lane, to: &Address, buffer: Vec<u8>) {
        if let Some(channel) = self.find(lane, to).and_then(|it| self.channels.get_mut(&it)) {
            channel.offer_buffer(buffer);
        }
    }

    /// Gives a response's buffer back to its connection.
    pub fn recycle(&mut self, completion: Completion) {
        if let Ok(frame) = completion.outcome
            && let Some(channel) = self.channels.get_mut(&frame.connection)
        {
            channel.recycle(frame);
        }
    }
}
