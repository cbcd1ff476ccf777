//! Cache of resolved host names. Lookups run in the background: a connection uses the cached
//! addresses at once, and waits for the name server only if the name has never resolved.

use core::net::{IpAddr, SocketAddr};
use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use super::PeerEffect;
use crate::types::{Address, ColdSort as _, Instant};

/// A new connection triggers a fresh lookup if the last one is older than this.
const LOOKUP_PAUSE: Duration = Duration::from_millis(250);
/// A name expires this long after its last lookup. Names of registered nodes are refreshed much
/// more often, so only unused names expire.
const UNUSED_MAX: Duration = Duration::from_secs(3600);
const FORMER_ADDRESSES_MAX: usize = 3;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NameLookup {
    pub host: String,
    /// At least one address, each with port 0; or the resolver's error.
    pub result: Result<Vec<SocketAddr>, String>,
}

#[derive(Debug, Default)]
struct KnownName {
    /// Addresses from the last successful lookup.
    found: Vec<SocketAddr>,
    /// Addresses that the name no longer resolves to. They are kept until the expected node
    /// responds at another address, since the new DNS record may be wrong.
    former: Vec<SocketAddr>,
    /// For each port, the addresses of `found` and `former` in the order in which to try them.
    orders: BTreeMap<u16, Vec<SocketAddr>>,
    answered_at: Option<Instant>,
    is_pending: bool,
    is_failing: bool,
    /// A value that changes when a node with this host name restarts, and so may have a new
    /// address.
    generation: i64,
}

#[derive(Debug, Default)]
pub(super) struct NameCache {
    names: BTreeMap<String, KnownName>,
}

/// Returns `address` with another port. Unlike `SocketAddr::new`, this keeps the scope of an IPv6
/// address.
fn with_port(mut address: SocketAddr, port: u16) -> SocketAddr {
    address.set_port(port);
    address
}

impl NameCache {
    /// Starts a lookup of `host` if its last lookup is at least `age_max` old, or if `generation`
    /// has changed because a node restarted.
    pub(super) fn refresh(
        &mut self,
        now: Instant,
        host: &str,
        (generation, age_max): (Option<i64>, Duration),
        out: &mut Vec<PeerEffect>,
    ) {
        if host.parse::<IpAddr>().is_ok() {
            return;
        }
        let name = self.names.entry(host.to_owned()).or_default();
        let generation = generation.unwrap_or(name.generation);
        let is_old = name.answered_at.is_none_or(|at| now.since(at) >= age_max);
        if !name.is_pending && (is_old || generation != name.generation) {
            (name.is_pending, name.generation) = (true, generation);
            out.push(PeerEffect::Resolve(host.to_owned()));
        }
    }

    /// Returns the addresses to try for `to`, in order. The list is empty until the name's first
    /// successful lookup. Addresses that the name no longer resolves to are included only if the
    /// connection checks its peer's identity.
    pub(super) fn candidates(
        &mut self,
        now: Instant,
        to: &Address,
        checks_peer: bool,
        out: &mut Vec<PeerEffect>,
    ) -> VecDeque<SocketAddr> {
        if let Ok(ip) = to.host.parse() {
            return VecDeque::from([SocketAddr::new(ip, to.port)]);
        }
        let is_known = self.names.get(&to.host).is_some_and(|name| !name.found.is_empty());
        let age_max = if is_known { LOOKUP_PAUSE } else { Duration::ZERO };
        self.refresh(now, &to.host, (None, age_max), out);
        let KnownName { found, former, orders, .. } = self.names.get_mut(&to.host).expect("added");
        let order = orders.entry(to.port).or_insert_with(|| [&found[..], &former[..]].concat());
        let usable = order.iter().filter(|it| checks_peer || found.contains(it));
        usable.map(|it| with_port(*it, to.port)).collect()
    }

    /// Whether a lookup has shown that the name no longer has this address.
    pub(super) fn has_lost(&self, host: &str, address: SocketAddr) -> bool {
        self.names.get(host).is_some_and(|name| !name.found.contains(&with_port(address, 0)))
    }

    /// Whether `host` has several addresses, and the text `ip` is one of them.
    pub(super) fn is_one_of_several(&self, host: &str, ip: &str) -> bool {
        let found = self.names.get(host).map_or(&[][..], |name| &name.found);
        found.len() > 1 && found.iter().any(|it| ip.parse() == Ok(it.ip()))
    }

    /// Makes `address` the first to try, after a successful connection. If the peer's identity is
    /// unverified and the name no longer resolves to `address`, makes it the last instead.
    pub(super) fn promote(&mut self, to: &Address, address: SocketAddr, is_verified: bool) {
        if !is_verified && self.has_lost(&to.host, address) {
            return self.demote(to, address);
        }
        let (Some(name), address) = (self.names.get_mut(&to.host), with_port(address, 0)) else {
            return;
        };
        if is_verified {
            name.former.retain(|it| *it == address);
            name.drop_unknown();
        }
        if let Some(order) = name.orders.get_mut(&to.port) {
            order.cold_sort_by_key(|it| *it != address);
        }
    }

    /// Moves `address` to the back after a failed attempt.
    pub(super) fn demote(&mut self, to: &Address, address: SocketAddr) {
        let order = self.names.get_mut(&to.host).and_then(|name| name.orders.get_mut(&to.port));
        if let Some(order) = order {
            order.cold_sort_by_key(|it| *it == with_port(address, 0));
        }
    }

    /// Applies the result of a lookup requested by any shard. Returns whether the addresses
    /// changed.
    pub(super) fn resolved(
        &mut self,
        now: Instant,
        NameLookup { host, result }: &NameLookup,
        out: &mut Vec<PeerEffect>,
    ) -> bool {
        let name = self.names.entry(host.clone()).or_default();
        let was_asked = core::mem::take(&mut name.is_pending);
        let was_failing = core::mem::replace(&mut name.is_failing, result.is_err());
        name.answered_at = Some(now);
        let has_changed = match result {
            Ok(found) => name.take_addresses(found),
            Err(error) => {
                if was_asked && !was_failing && !name.found.is_empty() {
                    out.push(PeerEffect::Problem(format!(
                        "cannot look up the host {host}: {error}; this node keeps using its last \
                         known addresses. Check the name server and the name's records"
                    )));
                }
                false
            }
        };
        self.names.retain(|_, name| {
            name.is_pending || name.answered_at.is_some_and(|at| now.since(at) < UNUSED_MAX)
        });
        has_changed
    }
}

impl KnownName {
    /// Stores a lookup result, with new addresses first. Returns false if the records were only
    /// reordered.
    fn take_addresses(&mut self, found: &[SocketAddr]) -> bool {
        let new: Vec<_> = found.iter().copied().filter(|it| !self.found.contains(it)).collect();
        if new.is_empty() && found.len() == self.found.len() {
            return false;
        }
        for order in self.orders.values_mut() {
            order.retain(|it| !new.contains(it));
            order.splice(..0, new.iter().copied());
        }
        self.former.append(&mut self.found);
        self.former.retain(|it| !found.contains(it));
        // Limit the former addresses. Truncating keeps the first one, which is where the node last
        // responded, if it ever did.
        self.former.truncate(FORMER_ADDRESSES_MAX);
        self.found = found.to_vec();
        self.drop_unknown();
        true
    }

    fn drop_unknown(&mut self) {
        for order in self.orders.values_mut() {
            order.retain(|it| self.found.contains(it) || self.former.contains(it));
        }
    }
}
