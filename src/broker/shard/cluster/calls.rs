//! Calls to other nodes.

use core::time::Duration;

use crate::node::ClusterNode;
use crate::partitions::ShardView;
use crate::peers::{Lane, Peer, Peers};
use crate::protocol::Call;
use crate::shard::Effects;
use crate::types::{Address, NodeId, Now};

const PARALLEL_LANES: u8 = 8;

/// The connections to other nodes, together with the state that identifies the node at an address.
pub(in crate::shard) struct Caller<'a> {
    pub(in crate::shard) peers: &'a mut Peers,
    pub(in crate::shard) view: &'a ShardView,
    pub(in crate::shard) node: Option<&'a ClusterNode>,
    pub(in crate::shard) effects: &'a mut Effects,
}

impl Caller<'_> {
    /// Calls another node. The shard delivers the result later, never during this call.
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

    /// Like [`Self::call`], for a caller that knows the node's identity.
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
        self.effects.take_from_peers(self.peers);
    }

    pub(in crate::shard) fn broker_peer(&self, broker: NodeId) -> Option<Peer> {
        Some(self.peer(self.view.broker_address(broker)?, Some(broker)))
    }

    /// See [`Peers::clear_lane`].
    pub(in crate::shard) fn clear_lane(&mut self, now: Now, lane: Lane) -> bool {
        let is_clear = self.peers.clear_lane(now.instant, lane);
        self.effects.take_from_peers(self.peers);
        is_clear
    }

    /// Closes the matching connections to other nodes. Their calls fail later in this event loop
    /// iteration or in the next.
    pub(in crate::shard) fn hang_up(&mut self, is_meant: impl Fn(Lane, &Address) -> bool) {
        self.peers.hang_up(is_meant);
        self.effects.take_from_peers(self.peers);
    }

    /// Picks one of the parallel connections (lanes) of the given kind to `to` that has no call in
    /// flight.
    pub(in crate::shard) fn free_lane(&self, kind: fn(u8) -> Lane, to: &Address) -> Option<Lane> {
        (0..PARALLEL_LANES).map(kind).find(|lane| self.peers.pending(*lane, to) == 0)
    }
}
