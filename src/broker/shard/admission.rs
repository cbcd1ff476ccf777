//! Connection limits. If any are set, the first shard decides on each new connection, and the
//! connection is not read from until then.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use super::{Message, Shard};
use crate::balance::Affinity;
use crate::config::NetworkSettings;
use crate::handlers::Party;
use crate::quota::{ConnectionLimits, Verdict};
use crate::trace::Event;
use crate::types::{CollectTree as _, ConnectionId, Now, ShardId};

/// A shard stops accepting connections while this many of them await admission. Further connections
/// wait in the kernel's listen queue.
const WAITING_MAX: usize = 16;

/// The configured connection limits. Overrides for host names are ignored, which is logged at
/// startup.
pub(super) fn limits_of(settings: &NetworkSettings) -> ConnectionLimits {
    let overrides = settings.connections_per_ip_overrides.iter();
    ConnectionLimits {
        all: settings.connections_max,
        per_address: settings.connections_per_ip_max,
        of_addresses: overrides
            .filter_map(|(address, limit)| Some((address.parse().ok()?, *limit)))
            .collect_tree(),
        per_second: settings.connections_per_second_max,
    }
}

impl Shard {
    /// Whether the shard may accept connections: fewer than `WAITING_MAX` await admission.
    pub fn may_accept(&self) -> bool {
        self.connections.unadmitted < WAITING_MAX
    }

    /// Whether `listener` is exempt from connection limits. As in Kafka, the inter-broker listener
    /// is exempt if clients have another listener, so that clients cannot lock out followers.
    pub fn is_kept_for_brokers(&self, listener: &str) -> bool {
        let settings = &self.parts.settings;
        settings.cluster.as_ref().is_some_and(|it| it.inter_broker_listener == listener)
            && settings.listeners.len() > 1
            && self.parts.image.brokers.len() > 1
    }

    pub(super) fn opened(
        &mut self,
        now: Now,
        connection: ConnectionId,
        peer: SocketAddr,
        listener: Arc<str>,
    ) {
        let mut names =
            self.parts.settings.cluster.iter().flat_map(|it| &it.controller_listener_names);
        let party = if names.any(|name| **name == *listener) {
            Party::ControllerClient
        } else {
            Party::Client
        };
        let is_limited = party == Party::Client && !self.is_kept_for_brokers(&listener);
        self.metrics.connections_opened += 1;
        let affinity = Affinity::new(self.parts.shard, now.instant);
        let session = self.connections.new_session(peer, listener, party);
        self.connections.open(connection, session, affinity, now.instant);
        if is_limited {
            self.await_admission(connection, peer.ip());
        }
        if party == Party::Client {
            self.comes_from(now, connection, peer.ip());
        }
    }

    /// Pauses a new connection until the first shard admits it, if connections are limited.
    fn await_admission(&mut self, connection: ConnectionId, address: IpAddr) {
        if limits_of(&self.parts.settings.network).is_empty() {
            return;
        }
        let open = self.connections.get_mut(connection).expect("just opened");
        open.is_counted = true;
        open.paused.admission = true;
        self.connections.unadmitted += 1;
        self.send(ShardId::FIRST, Message::Connected { connection, address, is_served: false });
    }

    /// Asks the first shard to count a connection that is already being served, if there are
    /// connection limits and the connection is not counted yet.
    pub(super) fn count_served(&mut self, connection: ConnectionId) {
        let open = self.connections.get_mut(connection).expect("it is served");
        if !open.is_counted && !limits_of(&self.parts.settings.network).is_empty() {
            open.is_counted = true;
            let address = open.session.peer.ip();
            self.send(ShardId::FIRST, Message::Connected { connection, address, is_served: true });
        }
    }

    /// Applies changed limits, and reports uncounted connections to the first shard.
    pub(super) fn limit_connections(&mut self) {
        let limits = limits_of(&self.parts.settings.network);
        if !limits.is_empty() {
            for (connection, address) in self.connections.take_uncounted() {
                let message = Message::Connected { connection, address, is_served: true };
                self.send(ShardId::FIRST, message);
            }
        }
        self.admission.set_limits(limits);
    }

    /// On the first shard: handles a connection reported by any shard.
    pub(super) fn connected(
        &mut self,
        now: Now,
        connection: (ShardId, ConnectionId),
        address: IpAddr,
        is_served: bool,
    ) {
        match is_served {
            true => {
                self.admission.count(address);
                let (shard, connection) = connection;
                self.send(shard, Message::Admitted { connection, verdict: Verdict::Serve });
            }
            false => self.admission.connected(connection, address),
        }
        self.admit_connections(now);
        if self.admission.is_full() {
            self.parts.outbound.events.push(Event::ConnectionsWait);
        }
    }

    /// Sends verdicts for all waiting connections that can be decided now.
    pub(super) fn admit_connections(&mut self, now: Now) {
        while let Some(((shard, connection), verdict)) = self.admission.decide(now.instant) {
            self.send(shard, Message::Admitted { connection, verdict });
        }
    }

    /// Applies the first shard's verdict on a connection.
    pub(super) fn admitted(&mut self, now: Now, connection: ConnectionId, verdict: Verdict) {
        let Some(open) = self.connections.get_mut(connection) else { return };
        let address = open.session.peer.ip();
        open.is_confirmed = true;
        let has_waited = std::mem::take(&mut open.paused.admission);
        self.connections.unadmitted -= usize::from(has_waited);
        match verdict {
            Verdict::Serve => self.resume(now, connection),
            Verdict::Refuse => {
                self.metrics.connections_refused += 1;
                self.parts.outbound.events.push(Event::TooManyConnections { address });
                self.close(now, connection);
            }
        }
    }
}
