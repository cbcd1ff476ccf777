//! Maps addresses to nodes, and resolves host names before calls need them.
//!
//! The first shard refreshes the names of all nodes, and every shard gets the results, so a
//! failover or a new partition does not depend on the name server.

use core::time::Duration;
use std::collections::BTreeMap;

use super::Caller;
use crate::config::{Endpoint, SecurityProtocol};
use crate::node::ClusterNode;
use crate::peers::{Lane, Peer, PeerIdentity};
use crate::types::{Address, NodeId, Now};

/// How often the registrations are searched for new names and for restarted nodes.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
const LOOKUP_INTERVAL: Duration = Duration::from_secs(30);

impl Caller<'_> {
    pub(super) fn peer(&self, address: Address, node: Option<NodeId>) -> Peer {
        let cluster = match self.node {
            Some(own) => own.quorum.cluster_id(),
            None => Some(self.view.image.cluster_id),
        };
        let identity = cluster.zip(node).map(|(cluster, node)| PeerIdentity { cluster, node });
        let head = self.node.and_then(ClusterNode::controller_image);
        let image = head.or(self.node.map(ClusterNode::image)).unwrap_or(&self.view.image);
        let mut brokers = image.brokers.values().filter(|it| node.is_none_or(|id| id == it.id));
        let protocol = brokers.find_map(|broker| {
            let is_there = |at: &Endpoint| at.port == address.port && at.host == address.host;
            let index = broker.endpoints.iter().position(is_there)?;
            SecurityProtocol::from_code(*broker.security_protocols.get(index)?)
        });
        Peer { address, identity, protocol, source: None }
    }

    /// Returns the node that a call on `lane` expects to find at address `to`, or `None` if that is
    /// unknown or ambiguous.
    pub(super) fn node_behind(&self, lane: Lane, to: &Address) -> Option<NodeId> {
        match lane {
            Lane::Fetcher(leader) | Lane::Relay(leader) => Some(leader),
            Lane::Source { .. } => None,
            Lane::Quorum(_) => self.node?.quorum.controller_at(to),
            Lane::Heartbeat | Lane::Controller(_) | Lane::InSync | Lane::Usage | Lane::Mirrors => {
                let controller = self.view.cluster.controller.as_ref();
                controller.filter(|(_, address)| address == to).map(|(node, _)| *node)
            }
            Lane::Probe(_)
            | Lane::Repair
            | Lane::Disks
            | Lane::Markers(_)
            | Lane::Verification(_)
            | Lane::Letters(_)
            | Lane::ShareState(_) => {
                let head = self.node.and_then(ClusterNode::controller_image);
                let is_there = |at: &Endpoint| at.port == to.port && at.host == to.host;
                let brokers = head.unwrap_or(&self.view.image).brokers.values();
                let mut there = brokers.filter(|it| it.endpoints.iter().any(is_there));
                there.next().filter(|_| there.next().is_none()).map(|it| it.id)
            }
        }
    }

    /// Refreshes the names of all nodes. Call once `Peers::watch_at` is due.
    pub(in crate::shard) fn watch_names(&mut self, now: Now) {
        self.peers.watch_at = now.instant.after(WATCH_INTERVAL);
        let (Some(node), Some(settings)) = (self.node, &self.view.settings.cluster) else {
            return;
        };
        // For each host name: a number that changes when a node on that host restarts, and whether
        // a controller runs there.
        let mut hosts = BTreeMap::<&str, (i64, bool)>::new();
        let mut add = |host, generation: i64, is_controller: bool| {
            let entry = hosts.entry(host).or_default();
            *entry = (entry.0.wrapping_add(generation), entry.1 || is_controller);
        };
        let voters = settings.voters.iter().map(|(_, address)| address);
        voters.chain(&settings.bootstrap_servers).for_each(|at| add(&at.host, 0, true));
        let image = node.image();
        for controller in image.controllers.values() {
            let generation = controller.incarnation.halves().0 as i64;
            controller.endpoints.iter().for_each(|at| add(&at.host, generation, true));
        }
        for broker in image.brokers.values() {
            let named = broker.endpoint(&settings.inter_broker_listener);
            let named = named.filter(|_| settings.knows_inter_broker_listener);
            let endpoints = named.map_or(&broker.endpoints[..], core::slice::from_ref);
            endpoints.iter().for_each(|at| add(&at.host, broker.epoch.get(), false));
        }
        // While no quorum leader is known, resolve the controllers' names every time, because a
        // stale address may be the cause.
        let is_seeking = node.quorum.leader().is_none();
        for (host, (generation, is_controller)) in hosts {
            let age_max =
                if is_seeking && is_controller { Duration::ZERO } else { LOOKUP_INTERVAL };
            self.peers.watch(now.instant, host, generation, age_max);
        }
        self.effects.take_from_peers(self.peers);
    }
}
