//! Handles bootstrap server names that resolve to several controllers, such as a Kubernetes
//! headless service.
//!
//! The node contacts every address of such a name. DNS may not list all controllers yet, so the
//! node founds a cluster only after the addresses have been stable for a while.

use core::net::IpAddr;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use super::Introduction;
use crate::consensus::Quorum;
use crate::consensus::voters::is_loopback;
use crate::types::{Address, CollectTree as _, Instant, NodeId, Now};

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

impl Quorum {
    /// Records the result of a DNS lookup. The caller must report the addresses before connecting
    /// to them, and must resolve the configured names regularly while there is no leader.
    pub fn resolved(&mut self, now: Now, host: &str, mut ips: Vec<IpAddr>) {
        let servers = self.settings.bootstrap_servers.iter().filter(|at| at.host == host);
        let servers: Vec<Address> = servers.cloned().collect();
        if servers.is_empty() {
            return;
        }
        self.begin_input(now);
        ips.sort_unstable();
        let names = &mut self.founding.names;
        if let Some(records) = names.by_host.get_mut(host).filter(|it| it.ips == ips) {
            records.confirmed_at = now.instant;
            return;
        }
        for outdated in servers.iter().flat_map(|at| names.addresses(at)) {
            self.founding.answers.remove(&outdated);
            self.calls.problems.remove(&outdated);
        }
        let records = NameRecords { ips, changed_at: now.instant, confirmed_at: now.instant };
        names.by_host.insert(host.to_owned(), records);
    }

    /// Sets `default.replication.factor`, as a hint of how many nodes the cluster will have.
    pub fn set_replication_factor(&mut self, factor: usize) {
        self.founding.names.replication_factor = factor;
    }

    /// The controller that this node expects at an address.
    pub fn controller_at(&self, address: &Address) -> Option<NodeId> {
        let leader = self.leader().filter(|(_, at)| at == address).map(|(node, _)| node);
        leader.or_else(|| {
            let mut there =
                self.voters().iter().filter(|it| self.addresses_of(it).contains(address));
            there.next().filter(|_| there.next().is_none()).map(|it| it.key.node)
        })
    }

    /// Whether each call should open a new connection. True if the only known controller is a name
    /// with a single address: that may be a load balancer, and new connections reach the different
    /// nodes behind it.
    pub fn is_sampling_names(&self) -> bool {
        self.leader_id() < 0
            && self.voters().is_empty()
            && matches!(&self.configured_addresses()[..], [only] if self.may_grow(only))
    }

    fn may_grow(&self, server: &Address) -> bool {
        !is_loopback(server) && self.founding.names.by_host.contains_key(&server.host)
    }

    /// [`Self::configured_peers`], with multi-address names expanded to their addresses.
    pub(in crate::consensus) fn configured_addresses(&self) -> Vec<Address> {
        self.configured_peers().iter().flat_map(|at| self.server_addresses(at).concat()).collect()
    }

    /// A peer's addresses, grouped by IP family. An entry of `controller.quorum.voters` is not
    /// expanded: it is one node, however many addresses it has.
    fn server_addresses(&self, at: &Address) -> [Vec<Address>; 2] {
        let families = self.founding.names.families(at);
        let is_voter = self.settings.voters.iter().any(|(_, voter)| voter == at);
        match is_voter || families.iter().all(Vec::is_empty) {
            true => [vec![at.clone()], Vec::new()],
            false => families,
        }
    }

    /// The addresses that must respond before this node founds a cluster. Dual-stack nodes often
    /// listen on only one IP family. Unreachable addresses of one family are therefore left out if
    /// the other family has at least as many addresses, all of them reachable.
    pub(super) fn awaited_addresses(&self) -> Vec<Address> {
        let answer = |at: &Address| self.founding.answers.get(at);
        let is_absent = |at: &Address| matches!(answer(at), Some(Introduction::Absent(_)));
        let mut awaited = Vec::new();
        for [v4, v6] in self.configured_peers().iter().map(|at| self.server_addresses(at)) {
            for (family, other) in [(&v4, &v6), (&v6, &v4)] {
                let is_covered = other.len() >= family.len()
                    && other.iter().all(|at| answer(at).is_some() && !is_absent(at));
                awaited.extend(family.iter().filter(|at| !(is_covered && is_absent(at))).cloned());
            }
        }
        awaited
    }

    /// Formats an address together with the name that resolved to it.
    pub(super) fn describe_address(&self, at: &Address) -> String {
        let mut servers = self.settings.bootstrap_servers.iter();
        match servers.find(|it| *it != at && self.founding.names.addresses(it).contains(at)) {
            Some(server) => format!("{at}, an address of {}", server.host),
            None => at.to_string(),
        }
    }

    pub(super) fn note_rival(&mut self, answer: &Introduction) {
        let is_rival = match answer {
            Introduction::Empty(key) => key.node < self.own.key.node,
            Introduction::Standalone(_) | Introduction::Busy => true,
            _ => false,
        };
        if is_rival {
            self.founding.names.rival_at = Some(self.now.instant);
        }
    }

    fn empty_nodes(&self, addresses: &[Address]) -> BTreeSet<NodeId> {
        let nodes = addresses.iter().filter_map(|at| match self.founding.answers.get(at) {
            Some(Introduction::Empty(key)) => Some(key.node),
            _ => None,
        });
        nodes.collect_tree()
    }

    /// Finds a bootstrap server name that may yet resolve to more controllers. Returns the name and
    /// how long its addresses must be stable. If the settings list several nodes and each name
    /// leads to a different one, there is no such name.
    fn unsteady_name(&self) -> Option<(Address, Duration)> {
        let mut nodes = self.empty_nodes(&self.configured_addresses());
        nodes.insert(self.own.key.node);
        let names = &self.founding.names;
        // If two names lead to one node, one of them may be meant for a node not yet seen.
        let listed = self.settings.bootstrap_servers.iter().filter(|at| !is_loopback(at));
        let listed: BTreeSet<&Address> = listed.collect_tree();
        let is_one_hidden = nodes.len() < listed.len();
        let are_few =
            is_one_hidden || (self.settings.is_broker && nodes.len() < names.replication_factor);
        let timeouts = if are_few { DOUBTFUL_TIMEOUTS } else { STEADY_TIMEOUTS };
        let wait = self.settings.fetch_timeout * timeouts;
        let mut servers = self.configured_peers().into_iter().filter(|at| self.may_grow(at));
        let server = servers.find(|at| {
            let NameRecords { changed_at, confirmed_at, .. } = names.by_host[&at.host];
            let since = changed_at.max(names.rival_at.unwrap_or_default());
            let is_shared = nodes.len() == 1 || self.empty_nodes(&names.addresses(at)).len() > 1;
            (is_shared || is_one_hidden) && confirmed_at < since.after(wait)
        });
        server.filter(|_| self.settings.voters.is_empty()).map(|server| (server, wait))
    }

    /// Founds the cluster once the addresses of the bootstrap server names are stable. Call when
    /// all addresses have responded and no other node takes precedence as founder.
    pub(super) fn found_when_sure(&mut self) {
        let Some((server, wait)) = self.unsteady_name() else { return self.settle_on(None) };
        self.introduce();
        if self.is_report_due() {
            let nodes = self.empty_nodes(&self.founding.names.addresses(&server));
            let nodes: Vec<_> = nodes.into_iter().map(NodeId::get).collect();
            self.inform(format!(
                "{server} leads to the new controllers {nodes:?}, and more may follow: this node \
                 founds the cluster when the name's addresses have stayed the same for {} s. To \
                 found at once, list each controller by its advertised address in \
                 controller.quorum.bootstrap.servers",
                wait.as_secs()
            ));
        }
    }
}

#[cfg(test)]
mod tests;
