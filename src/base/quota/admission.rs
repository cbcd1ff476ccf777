//! Connection admission: enforces `max.connections`, `max.connections.per.ip` with its overrides,
//! and `max.connection.creation.rate` (KIP-402, KIP-612).
//!
//! One shard decides for all shards. A connection over a broker-wide limit waits until others close
//! or the rate allows it. A connection over its address's limit is refused.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;

use super::Windows;
use super::rate::Rate;
use crate::types::{Instant, Map};

/// Limits on connections. `i32::MAX` means unlimited.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConnectionLimits {
    /// `max.connections`.
    pub all: u32,
    /// `max.connections.per.ip`.
    pub per_address: u32,
    /// `max.connections.per.ip.overrides`.
    pub of_addresses: BTreeMap<IpAddr, u32>,
    /// `max.connection.creation.rate`.
    pub per_second: u32,
}

impl Default for ConnectionLimits {
    fn default() -> Self {
        let (none, of_addresses) = (i32::MAX as u32, BTreeMap::new());
        Self { all: none, per_address: none, of_addresses, per_second: none }
    }
}

impl ConnectionLimits {
    /// Whether all limits are at their default, which is unlimited.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    fn of(&self, address: IpAddr) -> u32 {
        self.of_addresses.get(&address).copied().unwrap_or(self.per_address)
    }
}

/// The admission decision for a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    Serve,
    /// Close the connection: its address has reached its limit.
    Refuse,
}

/// Tracks and admits the connections of all shards. `K` identifies a connection.
#[derive(Debug)]
pub struct Admission<K> {
    limits: ConnectionLimits,
    windows: Windows,
    served: u32,
    by_address: Map<IpAddr, u32>,
    waiting: VecDeque<(K, IpAddr)>,
    rate: Rate,
    /// When the rate limit allows the next connection.
    next: Option<Instant>,
}

impl<K: Copy + PartialEq> Admission<K> {
    /// Creates the admission state, with no connections and no limits. The connection rate is
    /// measured over `windows`.
    pub fn new(windows: Windows) -> Self {
        Self {
            limits: ConnectionLimits::default(),
            windows,
            served: 0,
            by_address: Map::default(),
            waiting: VecDeque::new(),
            rate: Rate::default(),
            next: None,
        }
    }

    /// Replaces the limits. Connections that are already admitted stay open.
    pub fn set_limits(&mut self, limits: ConnectionLimits) {
        self.limits = limits;
        self.next = None;
    }

    /// Queues a new connection for [`Admission::decide`].
    pub fn connected(&mut self, connection: K, address: IpAddr) {
        self.waiting.push_back((connection, address));
    }

    /// Counts a connection without checking the limits, such as one opened before limits were set.
    pub fn count(&mut self, address: IpAddr) {
        self.served += 1;
        *self.by_address.entry(address).or_default() += 1;
    }

    /// Removes a closed connection, whether it was waiting, admitted or refused.
    pub fn gone(&mut self, connection: K, address: IpAddr) {
        if let Some(at) = self.waiting.iter().position(|(waiting, _)| *waiting == connection) {
            self.waiting.remove(at);
            return;
        }
        self.served -= 1;
        let count = self.by_address.get_mut(&address).expect("it was counted");
        *count -= 1;
        if *count == 0 {
            self.by_address.remove(&address);
        }
    }

    /// Whether any connection is waiting for admission.
    pub fn is_full(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// When to call [`Admission::decide`] again for a connection held back by the rate limit.
    pub fn deadline(&self) -> Option<Instant> {
        self.next.filter(|_| !self.waiting.is_empty() && self.served < self.limits.all)
    }

    /// Decides on the connection that has waited longest, unless a broker-wide limit holds it back.
    pub fn decide(&mut self, now: Instant) -> Option<(K, Verdict)> {
        if self.served >= self.limits.all || self.next.is_some_and(|next| next > now) {
            return None;
        }
        let (connection, address) = *self.waiting.front()?;
        let is_limited = self.limits.per_second < ConnectionLimits::default().per_second;
        if is_limited {
            let limit = f64::from(self.limits.per_second);
            let wait = self.rate.time_until_within(limit, &self.windows, now);
            self.next = (!wait.is_zero()).then_some(now.after(wait));
            if self.next.is_some() {
                return None;
            }
            self.rate.record(1.0, &self.windows, now);
        }
        self.waiting.pop_front();
        let has = self.by_address.get(&address).copied().unwrap_or(0);
        // Count the connection even if it is refused. `gone` subtracts it when it closes, so the
        // counts would otherwise end up too low.
        self.count(address);
        let refused = has >= self.limits.of(address);
        Some((connection, if refused { Verdict::Refuse } else { Verdict::Serve }))
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;

    const WINDOWS: Windows = Windows { count: 11, length: Duration::from_secs(1) };
    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
    const THERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::BROADCAST);

    fn at(millis: u64) -> Instant {
        Instant::new((100_000 + millis) * 1_000_000)
    }

    fn decided(admission: &mut Admission<u32>, now: Instant) -> Vec<(u32, Verdict)> {
        core::iter::from_fn(|| admission.decide(now)).collect()
    }

    #[test]
    fn who_comes_to_a_full_broker_waits_until_somebody_leaves() {
        let mut admission = Admission::new(WINDOWS);
        admission.count(HERE);
        admission.set_limits(ConnectionLimits { all: 2, ..Default::default() });
        (1..5).for_each(|connection| admission.connected(connection, HERE));
        assert_eq!(decided(&mut admission, at(0)), [(1, Verdict::Serve)]);
        assert!(admission.is_full() && admission.deadline().is_none());
        admission.gone(2, HERE);
        admission.gone(1, HERE);
        assert_eq!(decided(&mut admission, at(0)), [(3, Verdict::Serve)]);
        admission.set_limits(ConnectionLimits::default());
        assert_eq!(decided(&mut admission, at(0)), [(4, Verdict::Serve)]);
    }

    #[test]
    fn an_address_that_has_enough_is_refused_and_holds_up_nobody() {
        let mut admission = Admission::new(WINDOWS);
        let of_addresses = BTreeMap::from([(THERE, 0)]);
        admission.set_limits(ConnectionLimits {
            per_address: 1,
            of_addresses,
            ..Default::default()
        });
        for (connection, address) in [(1, HERE), (2, HERE), (3, THERE)] {
            admission.connected(connection, address);
        }
        let verdicts = decided(&mut admission, at(0));
        assert_eq!(verdicts, [(1, Verdict::Serve), (2, Verdict::Refuse), (3, Verdict::Refuse)]);
        (1..3).for_each(|connection| admission.gone(connection, HERE));
        admission.connected(4, HERE);
        assert_eq!(decided(&mut admission, at(0)), [(4, Verdict::Serve)]);
    }

    #[test]
    fn as_many_are_served_in_a_second_as_may_be() {
        let mut admission = Admission::new(WINDOWS);
        admission.set_limits(ConnectionLimits { per_second: 5, ..Default::default() });
        (0..1000).for_each(|connection| admission.connected(connection, HERE));
        let (mut now, mut served) = (at(0), 0);
        while now < at(60_000) {
            served += decided(&mut admission, now).len();
            now = admission.deadline().expect("many wait");
        }
        assert!((270..=360).contains(&served), "{served}");
    }
}
