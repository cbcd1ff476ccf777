//! Connection limits. If any are set, the first shard decides on each new connection, and the
//! connection is not read from until then.

use std::net::IpAddr;

use super::connections::Connections;
use super::{Effects, Message};
use crate::config::NetworkSettings;
use crate::partitions::Outbound;
use crate::quota::{Admission, ConnectionLimits, Verdict, Windows};
use crate::trace::Event;
use crate::types::{CollectTree as _, ConnectionId, Instant, Now, ShardId};

/// A shard stops accepting connections while this many of them await admission. Further connections
/// wait in the kernel's listen queue.
const WAITING_MAX: usize = 16;

/// The configured connection limits. Overrides for host names are ignored, which is logged at
/// startup.
fn limits_of(settings: &NetworkSettings) -> ConnectionLimits {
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

/// Decides on the connections of all shards. Only the first shard gets reports of connections.
#[derive(Debug)]
pub(super) struct AdmissionControl {
    admission: Admission<(ShardId, ConnectionId)>,
}

impl AdmissionControl {
    pub(super) fn new(windows: Windows, settings: &NetworkSettings) -> Self {
        let mut admission = Admission::new(windows);
        admission.set_limits(limits_of(settings));
        Self { admission }
    }

    #[inline]
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.admission.deadline()
    }

    /// Applies changed limits, and reports uncounted connections to the first shard.
    pub(super) fn configure(
        &mut self,
        settings: &NetworkSettings,
        connections: &mut Connections,
        effects: &mut Effects,
    ) {
        let limits = limits_of(settings);
        if !limits.is_empty() {
            for (connection, address) in connections.take_uncounted() {
                let message = Message::Connected { connection, address, is_served: true };
                effects.send(ShardId::FIRST, message);
            }
        }
        self.admission.set_limits(limits);
    }

    /// Handles a connection reported by any shard.
    pub(super) fn connected(
        &mut self,
        now: Now,
        (shard, connection): (ShardId, ConnectionId),
        address: IpAddr,
        is_served: bool,
        outbound: &mut Outbound,
        effects: &mut Effects,
    ) {
        if is_served {
            self.admission.count(address);
            effects.send(shard, Message::Admitted { connection, verdict: Verdict::Serve });
        } else {
            self.admission.connected((shard, connection), address);
        }
        self.decide(now, effects);
        if self.admission.is_full() {
            outbound.events.push(Event::ConnectionsWait);
        }
    }

    pub(super) fn disconnected(
        &mut self,
        now: Now,
        connection: (ShardId, ConnectionId),
        address: IpAddr,
        effects: &mut Effects,
    ) {
        self.admission.gone(connection, address);
        self.decide(now, effects);
    }

    /// Sends verdicts for all waiting connections that can be decided now.
    #[inline]
    pub(super) fn decide(&mut self, now: Now, effects: &mut Effects) {
        while let Some(((shard, connection), verdict)) = self.admission.decide(now.instant) {
            effects.send(shard, Message::Admitted { connection, verdict });
        }
    }
}

impl Connections {
    pub(super) fn may_accept(&self) -> bool {
        self.unadmitted < WAITING_MAX
    }

    /// Reports a connection to the first shard, if there are limits and it is not counted yet. A
    /// connection that is not being served yet pauses until the verdict arrives.
    pub(super) fn report_for_admission(
        &mut self,
        connection: ConnectionId,
        is_served: bool,
        settings: &NetworkSettings,
        effects: &mut Effects,
    ) {
        let open = self.get_mut(connection).expect("just opened");
        if open.is_counted || limits_of(settings).is_empty() {
            return;
        }
        (open.is_counted, open.paused.admission) = (true, !is_served);
        let address = open.session.peer.ip();
        self.unadmitted += usize::from(!is_served);
        effects.send(ShardId::FIRST, Message::Connected { connection, address, is_served });
    }

    /// Records the arrival of the first shard's verdict. Returns the client's address, unless the
    /// connection has closed.
    pub(super) fn confirm(&mut self, connection: ConnectionId) -> Option<IpAddr> {
        let open = self.get_mut(connection)?;
        let address = open.session.peer.ip();
        open.is_confirmed = true;
        let has_waited = std::mem::take(&mut open.paused.admission);
        self.unadmitted -= usize::from(has_waited);
        Some(address)
    }
}
