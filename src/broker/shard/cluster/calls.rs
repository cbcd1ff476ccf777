//! Connects `peers` to the driver and dispatches the results of calls to other nodes.

use core::time::Duration;

use crate::peers::{Lane, Peer, PeerEffect};
use crate::protocol::{Call, CallFailure};
use crate::shard::{Effect, Shard};
use crate::trace::Event;
use crate::types::{Address, ConnectionId, NodeId, Now};

const PARALLEL_LANES: u8 = 8;

impl Shard {
    /// Calls another node. [`Shard::complete_calls`] delivers the result, never before this
    /// function returns.
    pub(in crate::shard) fn call(
        &mut self,
        now: Now,
        lane: Lane,
        to: &Address,
        call: Call,
        timeout: Duration,
        token: u64,
    ) {
        let peer = self.peer(to.clone(), self.node_behind(lane, to));
        self.call_peer(now, lane, peer, call, timeout, token);
    }

    /// Like [`Shard::call`], for a caller that knows the node's identity.
    pub(in crate::shard) fn call_peer(
        &mut self,
        now: Now,
        lane: Lane,
        to: Peer,
        call: Call,
        timeout: Duration,
        token: u64,
    ) {
        self.peers.call(now.instant, lane, to, call, timeout, token);
        self.take_peer_effects();
    }

    pub(in crate::shard) fn broker_peer(&self, broker: NodeId) -> Option<Peer> {
        Some(self.peer(self.parts.broker_address(broker)?, Some(broker)))
    }

    /// See [`Peers::clear_lane`](crate::peers::Peers::clear_lane).
    pub(in crate::shard) fn clear_lane(&mut self, now: Now, lane: Lane) -> bool {
        let is_clear = self.peers.clear_lane(now.instant, lane);
        self.take_peer_effects();
        is_clear
    }

    /// Closes the matching connections to other nodes. Their calls fail later in this event loop
    /// iteration or in the next.
    pub(in crate::shard) fn hang_up(&mut self, is_meant: impl Fn(Lane, &Address) -> bool) {
        self.peers.hang_up(is_meant);
        self.take_peer_effects();
    }

    /// Picks one of the parallel connections (lanes) of the given kind to `to` that has no call in
    /// flight.
    pub(super) fn free_lane(&self, kind: fn(u8) -> Lane, to: &Address) -> Option<Lane> {
        (0..PARALLEL_LANES).map(kind).find(|lane| self.peers.pending(*lane, to) == 0)
    }

    pub(super) fn take_peer_effects(&mut self) {
        self.flushes.append(&mut self.peers.flushes);
        self.effects.extend(self.peers.effects.drain(..).map(|effect| match effect {
            PeerEffect::Resolve(host) => Effect::Resolve(host),
            PeerEffect::Connect(connection, address) => Effect::Connect { connection, address },
            PeerEffect::Close(connection) => Effect::Close(connection),
            PeerEffect::Problem(text) => Effect::Log(Event::ClusterProblem(text)),
        }));
    }

    pub(in crate::shard) fn peer_connected(&mut self, now: Now, connection: ConnectionId) {
        self.peers.connected(now.instant, connection);
        self.take_peer_effects();
    }

    pub(in crate::shard) fn peer_received(
        &mut self,
        now: Now,
        connection: ConnectionId,
        bytes: usize,
    ) {
        let image = &self.parts.image;
        self.peers.received(now.instant, connection, bytes, |broker, listener| {
            let endpoint = image.endpoint(broker, listener)?;
            Some(Address { host: endpoint.host.clone(), port: endpoint.port })
        });
        self.complete_calls(now);
    }

    pub(in crate::shard) fn peer_failed(
        &mut self,
        now: Now,
        connection: ConnectionId,
        failure: CallFailure,
    ) {
        self.peers.failed(now.instant, connection, failure);
        self.complete_calls(now);
    }

    pub(super) fn complete_calls(&mut self, now: Now) {
        self.take_peer_effects();
        while let Some(completion) = self.peers.next_completion() {
            let (token, result) = (completion.token, completion.result());
            match completion.lane {
                Lane::Quorum(_) => {
                    self.node().quorum.answered(now, token, result);
                    if self.node().quorum.is_sampling_names() {
                        self.peers.retire(&completion);
                    }
                }
                Lane::Heartbeat => {
                    self.with_membership(now, |it, parts| it.answered(now, parts, result))
                }
                Lane::Probe(_) => self.probe_answered(now, token, result),
                Lane::Controller(_) => self.errand_answered(now, token, result),
                Lane::Markers(_) | Lane::Verification(_) => {
                    self.remote_transactions_answered(now, token, result)
                }
                lane @ (Lane::InSync | Lane::Fetcher(_) | Lane::Repair) => {
                    self.replication_answered(now, lane, token, result)
                }
            }
            self.peers.recycle(completion);
        }
        self.take_peer_effects();
    }
}
