//! Handles bootstrap server names that resolve to several controllers, such as a Kubernetes
//! headless service.
//!
//! The node contacts every address of such a name. DNS may not list all controllers yet, so the
//! node founds a cluster only after the addresses have been stable for a while.

use core::net::IpAddr;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use super::{FoundingState, FoundingStep, Introduction};
use crate::consensus::QuorumAction;
use crate::consensus::clock::QuorumClock;
use crate::consensus::local::LocalReplica;
use crate::consensus::voters::is_loopback;
use crate::types::{Address, CollectTree as _, Instant, NodeId};

/// How long a name's addresses must be stable before a cluster is founded, in multiples of
/// `controller.quorum.fetch.timeout.ms`. That is 6 s by default, which outlasts a 5 s DNS cache.
const STEADY_TIMEOUTS: u32 = 3;
/// Replaces `STEADY_TIMEOUTS` if fewer nodes were found than the settings suggest. That is 36 s by
/// default, which outlasts a 30 s DNS cache.
const DOUBTFUL_TIMEOUTS: u32 = 18;

#[derive(Debug)]
struct NameRecords {
    /// The name's addresses, sorted.
    ips: Vec<IpAddr>,
    changed_at: Instant,
    confirmed_at: Instant,
}

/// The DNS results for the names in `controller.quorum.bootstrap.servers`.
#[derive(Debug, Default)]
pub(super) struct ServerNames {
    by_host: BTreeMap<String, NameRecords>,
    /// When a node that takes precedence in founding the cluster last responded. Kept apart from
    /// the latest responses, because a load balancer may route the next call to a different node.
    rival_at: Option<Instant>,
    replication_factor: usize,
}

impl ServerNames {
    /// Returns the IP addresses that `server` resolves to if there are several, otherwise `server`
    /// itself.
    pub(super) fn addresses(&self, server: &Address) -> Vec<Address> {
        let all = self.families(server).concat();
        if all.is_empty() { vec![server.clone()] } else { all }
    }

    /// Returns the IPv4 and the IPv6 addresses of `server`. Both lists are empty unless its name
    /// resolves to several addresses.
    pub(super) fn families(&self, server: &Address) -> [Vec<Address>; 2] {
        let records = self.by_host.get(&server.host).filter(|it| it.ips.len() > 1);
        [true, false].map(|is_v4| {
            let ips = records.iter().flat_map(|it| &it.ips).filter(|ip| ip.is_ipv4() == is_v4);
            ips.map(|ip| Address { host: ip.to_string(), port: server.port }).collect()
        })
    }
}

impl FoundingState {
    /// Records the addresses of `host`, a name among `servers`. If they have changed, returns the
    /// earlier addresses, whose responses no longer count.
    pub(in crate::consensus) fn resolved(
        &mut self,
        servers: &[Address],
        now: Instant,
        host: &str,
        mut ips: Vec<IpAddr>,
    ) -> Vec<Address> {
        ips.sort_unstable();
        if let Some(records) = self.names.by_host.get_mut(host).filter(|it| it.ips == ips) {
            records.confirmed_at = now;
            return Vec::new();
        }
        let servers = servers.iter().filter(|at| at.host == host);
        let outdated: Vec<_> = servers.flat_map(|at| self.names.addresses(at)).collect();
        self.answers.retain(|at, _| !outdated.contains(at));
        let records = NameRecords { ips, changed_at: now, confirmed_at: now };
        self.names.by_host.insert(host.to_owned(), records);
        outdated
    }

    pub(in crate::consensus) fn set_replication_factor(&mut self, factor: usize) {
        self.names.replication_factor = factor;
    }

    /// Whether the only configured controller is a name with a single address.
    pub(in crate::consensus) fn has_one_name(&self, own: &LocalReplica) -> bool {
        matches!(&self.configured_addresses(own)[..], [only] if self.may_grow(only))
    }

    fn may_grow(&self, server: &Address) -> bool {
        !is_loopback(server) && self.names.by_host.contains_key(&server.host)
    }

    /// [`LocalReplica::configured_peers`], with multi-address names expanded to their addresses.
    pub(in crate::consensus) fn configured_addresses(&self, own: &LocalReplica) -> Vec<Address> {
        own.configured_peers()
            .iter()
            .flat_map(|at| self.server_addresses(own, at).concat())
            .collect()
    }

    /// A peer's addresses, grouped by IP family. An entry of `controller.quorum.voters` is not
    /// expanded: it is one node, however many addresses it has.
    fn server_addresses(&self, own: &LocalReplica, at: &Address) -> [Vec<Address>; 2] {
        let families = self.names.families(at);
        let is_voter = own.settings.voters.iter().any(|(_, voter)| voter == at);
        match is_voter || families.iter().all(Vec::is_empty) {
            true => [vec![at.clone()], Vec::new()],
            false => families,
        }
    }

    /// The addresses that must respond before this node founds a cluster. Dual-stack nodes often
    /// listen on only one IP family. Unreachable addresses of one family are therefore left out if
    /// the other family has at least as many addresses, all of them reachable.
    pub(super) fn awaited_addresses(&self, own: &LocalReplica) -> Vec<Address> {
        let answer = |at: &Address| self.answers.get(at);
        let is_absent = |at: &Address| matches!(answer(at), Some(Introduction::Absent(_)));
        let mut awaited = Vec::new();
        for [v4, v6] in own.configured_peers().iter().map(|at| self.server_addresses(own, at)) {
            for (family, other) in [(&v4, &v6), (&v6, &v4)] {
                let is_covered = other.len() >= family.len()
                    && other.iter().all(|at| answer(at).is_some() && !is_absent(at));
                awaited.extend(family.iter().filter(|at| !(is_covered && is_absent(at))).cloned());
            }
        }
        awaited
    }

    /// Formats an address together with the name that resolved to it.
    pub(super) fn describe_address(&self, own: &LocalReplica, at: &Address) -> String {
        let mut servers = own.settings.bootstrap_servers.iter();
        match servers.find(|it| *it != at && self.names.addresses(it).contains(at)) {
            Some(server) => format!("{at}, an address of {}", server.host),
            None => at.to_string(),
        }
    }

    pub(super) fn note_rival(&mut self, own: NodeId, now: Instant, answer: &Introduction) {
        let is_rival = match answer {
            Introduction::Empty(key) => key.node < own,
            Introduction::Standalone(_) | Introduction::Busy => true,
            _ => false,
        };
        if is_rival {
            self.names.rival_at = Some(now);
        }
    }

    fn empty_nodes(&self, addresses: &[Address]) -> BTreeSet<NodeId> {
        let nodes = addresses.iter().filter_map(|at| match self.answers.get(at) {
            Some(Introduction::Empty(key)) => Some(key.node),
            _ => None,
        });
        nodes.collect_tree()
    }

    /// Finds a bootstrap server name that may yet resolve to more controllers. Returns the name and
    /// how long its addresses must be stable. If the settings list several nodes and each name
    /// leads to a different one, there is no such name.
    fn unsteady_name(&self, own: &LocalReplica) -> Option<(Address, Duration)> {
        let mut nodes = self.empty_nodes(&self.configured_addresses(own));
        nodes.insert(own.key.node);
        let names = &self.names;
        // If two names lead to one node, one of them may be meant for a node not yet seen.
        let listed = own.settings.bootstrap_servers.iter().filter(|at| !is_loopback(at));
        let listed: BTreeSet<&Address> = listed.collect_tree();
        let is_one_hidden = nodes.len() < listed.len();
        let are_few =
            is_one_hidden || (own.settings.is_broker && nodes.len() < names.replication_factor);
        let timeouts = if are_few { DOUBTFUL_TIMEOUTS } else { STEADY_TIMEOUTS };
        let wait = own.settings.fetch_timeout * timeouts;
        let mut servers = own.configured_peers().into_iter().filter(|at| self.may_grow(at));
        let server = servers.find(|at| {
            let NameRecords { changed_at, confirmed_at, .. } = names.by_host[&at.host];
            let since = changed_at.max(names.rival_at.unwrap_or_default());
            let is_shared = nodes.len() == 1 || self.empty_nodes(&names.addresses(at)).len() > 1;
            (is_shared || is_one_hidden) && confirmed_at < since.after(wait)
        });
        server.filter(|_| own.settings.voters.is_empty()).map(|server| (server, wait))
    }

    /// Founds the cluster once the addresses of the bootstrap server names are stable. Call when
    /// all addresses have responded and no other node takes precedence as founder.
    pub(super) fn found_when_sure(
        &self,
        own: &LocalReplica,
        clock: &mut QuorumClock,
    ) -> FoundingStep {
        let Some((server, wait)) = self.unsteady_name(own) else { return FoundingStep::Found };
        FoundingStep::Ask(Vec::from_iter(clock.is_report_due().then(|| {
            let nodes = self.empty_nodes(&self.names.addresses(&server));
            let nodes: Vec<_> = nodes.into_iter().map(NodeId::get).collect();
            QuorumAction::Inform(format!(
                "{server} leads to the new controllers {nodes:?}, and more may follow: this node \
                 founds the cluster when the name's addresses have stayed the same for {} s. To \
                 found at once, list each controller by its advertised address in \
                 controller.quorum.bootstrap.servers",
                wait.as_secs()
            ))
        })))
    }
}

#[cfg(test)]
mod tests;
