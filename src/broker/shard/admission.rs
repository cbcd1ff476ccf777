//! Limits on connections: where there are any, the first shard decides for all, and a connection is
//! not read from until it has.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use super::{Message, Shard};
use crate::balance::Affinity;
use crate::config::NetworkSettings;
use crate::handlers::Party;
use crate::quota::{ConnectionLimits, Verdict};
use crate::trace::Event;
use crate::types::{CollectTree as _, ConnectionId, Now, ShardId};

/// As long as so many connections of a shard wait, it accepts no more: they wait with the kernel.
const WAITING_MAX: usize = 16;

/// What the settings limit. Names of hosts are not looked up, which a start says.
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
    /// Whether connections may be accepted: no one that is here waits for others to end.
    pub fn may_accept(&self) -> bool {
        self.connections.unadmitted < WAITING_MAX
    }

    /// As in Kafka, limits spare an inter-broker listener if clients have another one: a crowd of them
    /// must not keep followers out.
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

    /// A client has connected. Has it wait for the first shard, if connections are limited.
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

    /// Tells the first shard of a connection that is served already, if there are limits and it does not know.
    pub(super) fn count_served(&mut self, connection: ConnectionId) {
        let open = self.connections.get_mut(connection).expect("it is served");
        if !open.is_counted && !limits_of(&self.parts.settings.network).is_empty() {
            open.is_counted = true;
            let address = open.session.peer.ip();
            self.send(ShardId::FIRST, Message::Connected { connection, address, is_served: true });
        }
    }

    /// Limits have changed: what was not counted before is told.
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

    /// To the first shard: a connection of another one, or its own.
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

    /// Decides about those who wait, as far as that is possible now.
    pub(super) fn admit_connections(&mut self, now: Now) {
        while let Some(((shard, connection), verdict)) = self.admission.decide(now.instant) {
            self.send(shard, Message::Admitted { connection, verdict });
        }
    }

    /// The first shard has decided about a connection.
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
