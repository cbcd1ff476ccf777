//! The DNS server of a simulated cluster. Its faults occur in addition to the run's planned faults.
//!
//! Node `n` has the IP address `10.0.m.n` after it has changed its address `m` times. Its earlier
//! addresses are unreachable.

use core::net::{IpAddr, SocketAddr};
use std::collections::BTreeSet;
use std::sync::Arc;

use super::layout::{SHARED_NAME, node_named};
use super::{ClusterEvent, ClusterWorld, MILLISECOND, ShardPlace};
use crate::peers::NameLookup;
use crate::plan::{Feature, Plan};
use crate::prng::Prng;
use crate::protocol::CallFailure;
use crate::shard::Input;
use crate::types::ConnectionId;

/// Delay of a slow lookup or connect; longer than the timeouts of quorum calls and heartbeats.
const SLOW_NANOS: u64 = 700 * MILLISECOND;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum NameTrouble {
    /// Lookups fail after a long wait.
    ServerDown,
    /// One node's name resolves to the address of another.
    Misdirected {
        name_of: usize,
        leads_to: usize,
    },
    SlowConnects,
}

#[derive(Debug)]
pub(super) enum NameEvent {
    Answer(ShardPlace, String),
    BeginTrouble,
    EndTrouble,
}

#[derive(Debug)]
pub(super) struct SimNames {
    prng: Prng,
    has_troubles: bool,
    /// Every lookup of the run is slow, as when the first of two name servers is down.
    is_slow: bool,
    trouble: Option<NameTrouble>,
    moves: Vec<u8>,
    /// Lookups in flight, by node, process and name.
    pending: BTreeSet<(usize, u32, String)>,
}

impl SimNames {
    pub(super) fn new(plan: Plan, nodes: usize) -> Self {
        let mut prng = plan.details(0xd25);
        let (has_troubles, is_slow) = (plan.has(Feature::NameTroubles), prng.percent(10));
        let (moves, pending) = (vec![0; nodes], BTreeSet::new());
        Self { prng, has_troubles, is_slow, trouble: None, moves, pending }
    }

    fn address_of(&self, node: usize) -> SocketAddr {
        ([10, 0, self.moves[node], 1 + node as u8], 0).into()
    }

    pub(super) fn node_at(&self, ip: IpAddr) -> Option<usize> {
        (0..self.moves.len()).find(|node| self.address_of(*node).ip() == ip)
    }

    /// Called when a node starts. It may get a new address, as a Kubernetes pod does.
    pub(super) fn starts(&mut self, node: usize) {
        if self.has_troubles && self.prng.percent(25) {
            self.moves[node] = self.moves[node].wrapping_add(1);
        }
    }

    /// The time that a node's new connection takes beyond the network's latency.
    pub(super) fn connect_nanos(&self) -> u64 {
        if self.trouble == Some(NameTrouble::SlowConnects) { SLOW_NANOS } else { 0 }
    }
}

impl ClusterWorld<'_> {
    pub(super) fn plan_name_trouble(&mut self) {
        if self.names.has_troubles {
            let nanos = self.names.prng.below(3000 * MILLISECOND);
            self.after(nanos, ClusterEvent::Name(NameEvent::BeginTrouble));
        }
    }

    pub(super) fn look_up(&mut self, place: ShardPlace, host: String) {
        let is_slow = self.names.is_slow || self.names.trouble == Some(NameTrouble::ServerDown);
        if self.names.pending.insert((place.node, place.process, host.clone())) {
            let nanos = if is_slow { SLOW_NANOS } else { self.names.prng.below(MILLISECOND) };
            self.after(nanos, ClusterEvent::Name(NameEvent::Answer(place, host)));
        }
    }

    /// Returns the node at an address. If there is none, reports a failed connection to the shard.
    pub(super) fn reach(
        &mut self,
        place: ShardPlace,
        connection: ConnectionId,
        to: SocketAddr,
    ) -> Option<usize> {
        let node = self.names.node_at(to.ip());
        if node.is_none() {
            self.give(place, Input::NotConnected { connection, failure: CallFailure::TimedOut });
        }
        node
    }

    pub(super) fn name_event(&mut self, event: NameEvent) {
        match event {
            NameEvent::Answer(place, host) => self.answer_lookup(place, host),
            NameEvent::BeginTrouble if self.winding_down => {}
            NameEvent::BeginTrouble if self.is_healing() => self.plan_name_trouble(),
            NameEvent::BeginTrouble => self.begin_name_trouble(),
            NameEvent::EndTrouble => {
                self.tell(|world| format!("REPAIRED {:?}", world.names.trouble));
                (self.names.trouble, self.open_faults) = (None, self.open_faults - 1);
                self.plan_name_trouble();
            }
        }
    }

    fn is_healing(&self) -> bool {
        self.model.cluster.as_ref().is_some_and(|cluster| cluster.is_healing)
    }

    fn begin_name_trouble(&mut self) {
        let (prng, nodes) = (&mut self.names.prng, self.nodes.len() as u64);
        let [name_of, leads_to] = [(); 2].map(|()| prng.below(nodes) as usize);
        let trouble = match prng.below(4) {
            0 => NameTrouble::ServerDown,
            1 => NameTrouble::SlowConnects,
            _ => NameTrouble::Misdirected { name_of, leads_to },
        };
        let nanos = prng.below(2500 * MILLISECOND);
        self.tell(|_| format!("FAULT {trouble:?} (nodes from 0) for {} ms", nanos / MILLISECOND));
        (self.names.trouble, self.open_faults) = (Some(trouble), self.open_faults + 1);
        self.after(nanos, ClusterEvent::Name(NameEvent::EndTrouble));
    }

    fn answer_lookup(&mut self, place: ShardPlace, host: String) {
        self.names.pending.remove(&(place.node, place.process, host.clone()));
        let nodes: Vec<usize> = match node_named(&host) {
            Some(node) => vec![node],
            None if host == SHARED_NAME => self.layout.controllers().collect(),
            None => {
                return self.model.violated(format!("{place} looks up {host}, which no node has"));
            }
        };
        let address = |node| match self.names.trouble {
            Some(NameTrouble::Misdirected { name_of, leads_to })
                if name_of == node && host != SHARED_NAME =>
            {
                self.names.address_of(leads_to)
            }
            _ => self.names.address_of(node),
        };
        let result = match self.names.trouble {
            Some(NameTrouble::ServerDown) => Err("no name server responds".to_owned()),
            _ => Ok(nodes.into_iter().map(address).collect()),
        };
        let lookup = Arc::new(NameLookup { host, result });
        for shard in 0..self.process_at(place).map_or(0, |process| process.cores.len() as u16) {
            self.give(ShardPlace { shard, ..place }, Input::Resolved(Arc::clone(&lookup)));
        }
    }
}
