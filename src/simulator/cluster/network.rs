//! Simulated TCP between the hosts of nodes and clients. A connection delivers its bytes in order
//! or breaks. Packets that are blocked by a network partition or a powered-off host are delivered
//! later, as if they were retransmitted.

use core::net::{IpAddr, SocketAddr};
use std::collections::{BTreeSet, VecDeque};

use super::layout::{CONTROLLER_PORT, listener_name};
use super::nodes::ShardArrival;
use super::routes::FramedRequest;
use super::sites::{GATEWAY, public_node_at};
use super::story::SentRequests;
use super::{ClusterEvent, ClusterWorld, MILLISECOND, ShardPlace};
use crate::broker::Wish;
use crate::prng::Prng;
use crate::protocol::{ApiKey, CallFailure};
use crate::record::crc32c;
use crate::security::{NODE, user_of};
use crate::shard::{Input, TransferredConnection};
use crate::types::{ConnectionId, Principal};

/// Index of a socket. The connecting end has an even index, and its peer has the next one.
pub(super) type SocketId = usize;

/// Requests between nodes that are so rarely in flight that planned faults seldom hit them. Some
/// runs therefore break their connections on purpose.
const RARE_CALLS: [ApiKey; 11] = [
    ApiKey::AlterPartition,
    ApiKey::AllocateProducerIds,
    ApiKey::AssignReplicasToDirs,
    ApiKey::BrokerRegistration,
    ApiKey::ControllerRegistration,
    ApiKey::DeleteShareGroupState,
    ApiKey::Envelope,
    ApiKey::FetchSnapshot,
    ApiKey::InitializeShareGroupState,
    ApiKey::ReadShareGroupState,
    ApiKey::WriteTxnMarkers,
];

#[derive(Debug)]
pub(super) enum SimPacket {
    Connect,
    Accepted,
    Refused,
    Bytes(Vec<u8>),
    Close,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SocketUser {
    /// Not connected yet, or closed.
    Nobody,
    Backlog,
    Shard(ShardPlace, ConnectionId),
    Client(usize),
    /// Passes packets on to another cluster.
    Gateway,
    /// A command of `millstream`, which polls its sockets.
    Command,
}

#[derive(Debug)]
pub(super) struct SimSocket {
    /// The index of a node; higher numbers are client hosts.
    pub(super) host: usize,
    pub(super) port: u16,
    /// The address that the connecting node dialed. The target host may change its address before
    /// the packet arrives.
    pub(super) dialed: Option<SocketAddr>,
    pub(super) user: SocketUser,
    /// In a secured run, the user name in the certificate of the connecting end.
    certified: Option<&'static str>,
    /// When bytes were last sent.
    pub(super) sent_at: u64,
    /// Whether no bytes have arrived since then.
    awaits_bytes: bool,
    /// Sent packets, each with its earliest arrival time.
    in_flight: VecDeque<(u64, SimPacket)>,
    /// Set while the next packet's arrival is scheduled, or while that packet is blocked and awaits
    /// retransmission.
    is_sending: bool,
    /// Whether the connection was accepted; `None` once that has been reported to the shard.
    pub(super) handshake: Option<bool>,
    is_established: bool,
    pub(super) received: Vec<u8>,
    pub(super) has_ended: bool,
    is_asleep: bool,
    pub(super) requests: SentRequests,
}

/// A rule that blocks or delays packets. `from` and `to` are bit sets of hosts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Obstacle {
    pub(super) from: u64,
    pub(super) to: u64,
    pub(super) traffic: AffectedTraffic,
    /// The longest added delay; `None` if packets are blocked.
    pub(super) delay_nanos: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum AffectedTraffic {
    All,
    Controllers,
    RequestsToBrokers,
}

#[derive(Debug)]
pub(super) struct SimNetwork {
    pub(super) sockets: Vec<SimSocket>,
    pub(super) obstacles: Vec<Obstacle>,
    /// The packets that have reached the gateway, each with its socket there.
    pub(super) leaving: Vec<(SocketId, SimPacket)>,
    stalled: BTreeSet<SocketId>,
    backlog: Vec<SocketId>,
    latency_nanos_max: u64,
    /// Percentage of [`RARE_CALLS`] whose connection breaks, throughout the run.
    broken_calls_percent: u64,
}

/// The address from which a host's connections come.
pub(super) fn source_address(host: usize) -> IpAddr {
    [10, 0, 0, 1 + host as u8].into()
}

impl SimNetwork {
    pub(super) fn new(prng: &mut Prng) -> Self {
        Self {
            sockets: Vec::new(),
            obstacles: Vec::new(),
            leaving: Vec::new(),
            stalled: BTreeSet::new(),
            backlog: Vec::new(),
            latency_nanos_max: 500_000 << prng.below(5),
            broken_calls_percent: if prng.percent(35) { 15 } else { 0 },
        }
    }

    /// Makes the network fast and reliable.
    pub(super) fn calm(&mut self) {
        (self.latency_nanos_max, self.broken_calls_percent) = (500_000, 0);
    }

    fn obstacles_of(&self, from: SocketId) -> impl Iterator<Item = &Obstacle> {
        let (source, target) = (&self.sockets[from], self.sockets[from ^ 1].host);
        self.obstacles.iter().filter(move |obstacle| {
            let is_affected = match obstacle.traffic {
                AffectedTraffic::All => true,
                AffectedTraffic::Controllers => source.port == CONTROLLER_PORT,
                AffectedTraffic::RequestsToBrokers => {
                    source.port != CONTROLLER_PORT && from.is_multiple_of(2)
                }
            };
            is_affected && (obstacle.from >> source.host) & (obstacle.to >> target) & 1 == 1
        })
    }

    /// A node that waits for a response on a connection whose other end is gone.
    pub(super) fn half_open_caller(&self) -> Option<usize> {
        let is_stuck = |[caller, callee]: &&[SimSocket; 2]| {
            matches!((caller.user, callee.user), (SocketUser::Shard(..), SocketUser::Nobody))
                && caller.awaits_bytes
                && !caller.has_ended
        };
        self.sockets.as_chunks().0.iter().find(is_stuck).map(|[caller, _]| caller.host)
    }

    /// Drops the bytes that the socket `from` has sent and its peer has not read yet.
    pub(super) fn drop_unread(&mut self, from: SocketId) {
        self.sockets[from].in_flight.retain(|(_, packet)| !matches!(packet, SimPacket::Bytes(_)));
        self.sockets[from ^ 1].received.clear();
    }
}

impl ClusterWorld<'_> {
    pub(super) fn connect(
        &mut self,
        (host, user): (usize, SocketUser),
        node: usize,
        port: u16,
    ) -> SocketId {
        let socket = self.network.sockets.len();
        let certified = self.model.access.as_ref().map(|history| match user {
            SocketUser::Client(client) => user_of(&self.clients[client].client, history),
            _ => NODE,
        });
        let accepting = if node == GATEWAY { SocketUser::Gateway } else { SocketUser::Nobody };
        let ends = [(host, user), (node, accepting)];
        self.network.sockets.extend(ends.map(|(host, user)| SimSocket {
            host,
            port,
            dialed: None,
            user,
            certified,
            sent_at: 0,
            awaits_bytes: false,
            in_flight: VecDeque::new(),
            is_sending: false,
            handshake: None,
            is_established: false,
            received: Vec::new(),
            has_ended: false,
            is_asleep: false,
            requests: SentRequests::new(),
        }));
        self.transmit(socket, SimPacket::Connect);
        socket
    }

    pub(super) fn connect_shard(&mut self, place: ShardPlace, id: ConnectionId, to: SocketAddr) {
        let Some(node) = self.names.node_at(to.ip()).or(public_node_at(to).and(Some(GATEWAY)))
        else {
            let failure = CallFailure::TimedOut;
            return self.give(place, Input::NotConnected { connection: id, failure });
        };
        let socket = self.connect((place.node, SocketUser::Shard(place, id)), node, to.port());
        self.network.sockets[socket ^ 1].dialed = Some(to);
        self.core_at(place).expect("it has its turn").sockets.insert(id.get(), socket);
    }

    pub(super) fn send(&mut self, from: SocketId, mut bytes: Vec<u8>) {
        if bytes.is_empty() {
            return;
        }
        self.report.note(u64::from(crc32c(&bytes)));
        self.tell_frames(from, &bytes);
        if let Some(meter) = self.meter.as_mut().filter(|_| from.is_multiple_of(2)) {
            meter.count_requests(from, &self.network.sockets[from], &bytes);
        }
        let socket = &mut self.network.sockets[from];
        (socket.sent_at, socket.awaits_bytes) = (self.now, true);
        if from.is_multiple_of(2)
            && self.prng.percent(self.network.broken_calls_percent)
            && RARE_CALLS.contains(&FramedRequest::new(&bytes).api)
        {
            if self.prng.percent(60) {
                return self.reset(from);
            }
            // Close only the sender's end, so that the request still arrives but its response is
            // lost.
            self.transmit(from ^ 1, SimPacket::Close);
        }
        if self.prng.percent(5) {
            let rest = bytes.split_off(self.prng.below(bytes.len() as u64) as usize);
            self.transmit(from, SimPacket::Bytes(std::mem::replace(&mut bytes, rest)));
        }
        self.transmit(from, SimPacket::Bytes(bytes));
    }

    pub(super) fn close(&mut self, socket: SocketId) {
        self.network.sockets[socket].user = SocketUser::Nobody;
        self.transmit(socket, SimPacket::Close);
    }

    /// Breaks a connection. Each end notices after its own delay.
    pub(super) fn reset(&mut self, socket: SocketId) {
        for end in [socket, socket ^ 1] {
            self.network.drop_unread(end);
            self.transmit(end, SimPacket::Close);
        }
    }

    /// Closes the sockets of a process that has ended. After a power cut, peers are not notified.
    pub(super) fn close_sockets_of(&mut self, node: usize) {
        for id in 0..self.network.sockets.len() {
            let socket = &mut self.network.sockets[id];
            if socket.host == node && !self.nodes[node].has_power {
                socket.in_flight.clear();
                socket.user = SocketUser::Nobody;
            } else if socket.host == node && socket.user != SocketUser::Nobody {
                self.close(id);
            }
        }
    }

    pub(super) fn transmit(&mut self, from: SocketId, packet: SimPacket) {
        let delays = self.network.obstacles_of(from).filter_map(|obstacle| obstacle.delay_nanos);
        let nanos = 20_000 + self.prng.below(self.network.latency_nanos_max + delays.sum::<u64>());
        let socket = &mut self.network.sockets[from];
        let is_from_node =
            matches!((&packet, socket.user), (SimPacket::Connect, SocketUser::Shard(..)));
        let nanos = nanos + if is_from_node { self.names.connect_nanos() } else { 0 };
        socket.in_flight.push_back((self.now + nanos, packet));
        if !std::mem::replace(&mut socket.is_sending, true) {
            self.after(nanos, ClusterEvent::Packet(from));
        }
    }

    /// Resends the packets that an obstacle or a host without power has blocked.
    pub(super) fn retransmit(&mut self) {
        for socket in std::mem::take(&mut self.network.stalled) {
            self.within(200 * MILLISECOND, ClusterEvent::Packet(socket));
        }
    }

    pub(super) fn packet_arrives(&mut self, from: SocketId) {
        let target = self.nodes.get(self.network.sockets[from ^ 1].host);
        if target.is_some_and(|node| !node.has_power)
            || self.network.obstacles_of(from).any(|obstacle| obstacle.delay_nanos.is_none())
        {
            self.network.stalled.insert(from);
            return;
        }
        let socket = &mut self.network.sockets[from];
        let packet = socket.in_flight.pop_front();
        socket.is_sending = !socket.in_flight.is_empty();
        if let Some(at) = socket.in_flight.front().map(|(at, _)| *at) {
            self.after(at.saturating_sub(self.now), ClusterEvent::Packet(from));
        }
        if let Some((_, packet)) = packet {
            self.receive(from ^ 1, packet);
        }
    }

    fn receive(&mut self, id: SocketId, packet: SimPacket) {
        let socket = &mut self.network.sockets[id];
        match packet {
            _ if socket.user == SocketUser::Gateway => {
                return self.network.leaving.push((id, packet));
            }
            SimPacket::Connect => return self.answer_connect(id),
            SimPacket::Accepted | SimPacket::Bytes(_) if socket.user == SocketUser::Nobody => {
                return self.transmit(id, SimPacket::Close);
            }
            _ if socket.has_ended => return,
            SimPacket::Accepted => socket.handshake = Some(true),
            SimPacket::Refused => (socket.handshake, socket.has_ended) = (Some(false), true),
            SimPacket::Bytes(bytes) => {
                socket.received.extend_from_slice(&bytes);
                socket.awaits_bytes = false;
            }
            SimPacket::Close => socket.has_ended = true,
        }
        self.notify_user(id);
    }

    fn notify_user(&mut self, id: SocketId) {
        match self.network.sockets[id].user {
            SocketUser::Shard(place, _) => self.arrive(place, ShardArrival::Readable(id)),
            SocketUser::Client(client) => self.client_reads(client, id),
            SocketUser::Nobody
            | SocketUser::Backlog
            | SocketUser::Gateway
            | SocketUser::Command => {}
        }
    }

    /// Handles an incoming connection attempt. A process binds its ports at startup but starts
    /// accepting much later, so the socket first goes into the listen backlog.
    fn answer_connect(&mut self, id: SocketId) {
        let SimSocket { host, port, dialed, .. } = self.network.sockets[id];
        if dialed.is_some_and(|at| self.names.node_at(at.ip()) != Some(host)) {
            return self.transmit(id, SimPacket::Close);
        }
        let is_bound = self.nodes[host].process.as_ref().is_some_and(|process| match port {
            CONTROLLER_PORT => self.layout.is_controller(host) && !process.is_standalone,
            _ => self.layout.is_broker(host),
        });
        if !is_bound {
            return self.transmit(id, SimPacket::Refused);
        }
        self.network.sockets[id].user = SocketUser::Backlog;
        self.network.backlog.push(id);
        self.transmit(id, SimPacket::Accepted);
        self.accept(host);
    }

    pub(super) fn accept(&mut self, node: usize) {
        for id in std::mem::take(&mut self.network.backlog) {
            let SimSocket { host, user, .. } = self.network.sockets[id];
            if user == SocketUser::Backlog && (host != node || !self.try_accept(node, id)) {
                self.network.backlog.push(id);
            }
        }
    }

    fn try_accept(&mut self, node: usize, id: SocketId) -> bool {
        let port = self.network.sockets[id].port;
        let process = self.nodes[node].process.as_mut().expect("it has a backlog");
        let (count, cores) = (process.cores.len(), &mut process.cores);
        let shard = match port {
            CONTROLLER_PORT => process.listens_for_nodes.then_some(0),
            _ => (0..count).map(|it| (it + id / 2) % count).find(|it| cores[*it].is_listening),
        };
        let Some(shard) = shard else { return false };
        let connection = ConnectionId::new(id as u64);
        cores[shard].sockets.insert(connection.get(), id);
        let place = ShardPlace { node, process: self.nodes[node].starts, shard: shard as u16 };
        let socket = &mut self.network.sockets[id];
        (socket.user, socket.is_established) = (SocketUser::Shard(place, connection), true);
        let peer = SocketAddr::new(source_address(self.network.sockets[id ^ 1].host), id as u16);
        self.give(place, Input::Opened { connection, peer, listener: listener_name(port).into() });
        if let Some(user) = self.network.sockets[id].certified {
            self.give(place, Input::Secured { connection, principal: Principal::user(user) });
        }
        self.notify_user(id);
        true
    }

    pub(super) fn hand_over(
        &mut self,
        id: SocketId,
        to: ShardPlace,
        state: Box<TransferredConnection>,
    ) {
        let connection = ConnectionId::new(id as u64);
        self.report.connection_transfers += 1;
        self.core_at(to).expect("its process runs").sockets.insert(connection.get(), id);
        self.network.sockets[id].user = SocketUser::Shard(to, connection);
        self.give(to, Input::Adopted { connection, state });
        self.resume(id);
    }

    pub(super) fn resume(&mut self, id: SocketId) {
        self.network.sockets[id].is_asleep = false;
        self.notify_user(id);
    }

    /// Delivers a socket's pending events to its shard: connected, bytes, closed.
    pub(super) fn read_socket(&mut self, place: ShardPlace, id: SocketId, wishes: &mut Vec<Wish>) {
        let socket = &mut self.network.sockets[id];
        let SocketUser::Shard(user, connection) = socket.user else { return };
        if user != place {
            // Ignore this stale event: the socket has moved to another shard after the event was
            // queued.
            return;
        }
        let handshake = socket.handshake.take();
        if handshake == Some(true) {
            socket.is_established = true;
            self.handle(place, Input::Connected(connection), wishes);
        }
        while let Some(bytes) = self.fill_space(place, id, connection) {
            self.handle(place, Input::Received { connection, bytes }, wishes);
        }
        let socket = &mut self.network.sockets[id];
        if socket.has_ended {
            socket.user = SocketUser::Nobody;
            let failure = handshake.map_or(CallFailure::Unreachable, |_| CallFailure::Refused);
            let input = match socket.is_established {
                true => Input::Closed(connection),
                false => Input::NotConnected { connection, failure },
            };
            self.core_at(place).expect("it has its turn").sockets.remove(&connection.get());
            self.handle(place, input, wishes);
        }
    }

    fn fill_space(&mut self, place: ShardPlace, id: SocketId, to: ConnectionId) -> Option<usize> {
        let socket = &mut self.network.sockets[id];
        if socket.received.is_empty() || socket.is_asleep {
            return None;
        }
        let space = self.nodes[place.node].process.as_mut()?.broker.shard(place.shard)?.space(to);
        socket.is_asleep = space.is_none();
        let space = space?;
        assert!(!space.is_empty(), "a read into no space looks like the end of the stream");
        let bytes = space.len().min(socket.received.len());
        space[..bytes].copy_from_slice(&socket.received[..bytes]);
        socket.received.drain(..bytes);
        Some(bytes)
    }
}
