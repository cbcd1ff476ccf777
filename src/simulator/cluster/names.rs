//! The DNS server of a simulated cluster. Its faults occur in addition to the run's planned faults.
//!
//! Node `n` has the IP address `10.0.m.n` after it has changed its address `m` times. Its earlier
//! addresses are unreachable.

use core::net::{IpAddr, SocketAddr};
use std::collections::BTreeSet;

use super::layout::{ClusterLayout, SHARED_NAME, node_named, public_node_named};
use super::sites::public_address;
use super::{MILLISECOND, ShardPlace};
use crate::peers::NameLookup;
use crate::plan::{Feature, Plan};
use crate::prng::Prng;

/// Delay of a slow lookup or connect; longer than the timeouts of quorum calls and heartbeats.
const SLOW_NANOS: u64 = 700 * MILLISECOND;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum NameTrouble {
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

    /// The time until the next trouble, if the run has any.
    pub(super) fn next_trouble(&mut self) -> Option<u64> {
        self.has_troubles.then(|| self.prng.below(3000 * MILLISECOND))
    }

    /// Returns the new trouble and its duration.
    pub(super) fn begin_trouble(&mut self) -> (NameTrouble, u64) {
        let [name_of, leads_to] =
            [(); 2].map(|()| self.prng.below(self.moves.len() as u64) as usize);
        let trouble = match self.prng.below(4) {
            0 => NameTrouble::ServerDown,
            1 => NameTrouble::SlowConnects,
            _ => NameTrouble::Misdirected { name_of, leads_to },
        };
        (*self.trouble.insert(trouble), self.prng.below(2500 * MILLISECOND))
    }

    pub(super) fn end_trouble(&mut self) -> Option<NameTrouble> {
        self.trouble.take()
    }

    /// Returns the time until the answer, or `None` if the process awaits that answer already.
    pub(super) fn look_up(&mut self, place: ShardPlace, host: &str) -> Option<u64> {
        let is_slow = self.is_slow || self.trouble == Some(NameTrouble::ServerDown);
        let is_new = self.pending.insert((place.node, place.process, host.to_owned()));
        is_new.then(|| if is_slow { SLOW_NANOS } else { self.prng.below(MILLISECOND) })
    }

    pub(super) fn answer(
        &mut self,
        layout: &ClusterLayout,
        place: ShardPlace,
        host: String,
    ) -> Result<NameLookup, String> {
        self.pending.remove(&(place.node, place.process, host.clone()));
        let public = public_node_named(&host);
        if let Some((site, node)) = public.filter(|(site, _)| Some(*site) != layout.site) {
            return Ok(NameLookup { host, result: Ok(vec![public_address(site, node)]) });
        }
        let nodes: Vec<usize> = match node_named(&host).or(public.map(|(_, node)| node)) {
            Some(node) => vec![node],
            None if host == SHARED_NAME => layout.controllers().collect(),
            None => return Err(format!("{place} looks up {host}, which no node has")),
        };
        let address = |node| match self.trouble {
            Some(NameTrouble::Misdirected { name_of, leads_to })
                if name_of == node && host != SHARED_NAME =>
            {
                self.address_of(leads_to)
            }
            _ => self.address_of(node),
        };
        let result = match self.trouble {
            Some(NameTrouble::ServerDown) => Err("no name server responds".to_owned()),
            _ => Ok(nodes.into_iter().map(address).collect()),
        };
        Ok(NameLookup { host, result })
    }
}
