//! The simulated network: connections between clients and the broker, and the clients' timers.

use core::net::SocketAddr;
use std::collections::VecDeque;

use super::{Event, Link, RESPONSE_NANOS, World};
use crate::broker::LISTENER;
use crate::client::{Client, View, Visit, Wants};
use crate::security::{Entrance, SASL_LISTENER, user_of};
use crate::shard::{Input, TransferredConnection};
use crate::types::{ConnectionId, Principal};

impl World {
    pub(super) fn view(&mut self) -> View<'_> {
        View::new(self.now, &mut self.prng, &mut self.model, self.winding_down)
    }

    pub(super) fn connect(&mut self, client: usize) {
        if self.connections[client].is_some() {
            return;
        }
        if !self.is_serving() {
            return self.after(5_000_000, Event::Connect { client });
        }
        let connection = self.next_connection;
        self.next_connection += 1;
        let shard = self.prng.below(u64::from(self.shards)) as u16;
        let broker = self.broker.as_mut().expect("serving");
        broker.homes.insert(connection, shard);
        let link = Link { client, to_broker: VecDeque::new(), asleep: false, delivering: false };
        self.links.insert(connection, link);
        self.connections[client] = Some(connection);
        let (connection, host) = (ConnectionId::new(connection), [127, 0, 0, 1].into());
        let listener = match self.clients[client].credentials() {
            Some((Entrance::Login, _)) => SASL_LISTENER.into(),
            _ => LISTENER.into(),
        };
        self.give(shard, Input::Opened { connection, peer: SocketAddr::new(host, 0), listener });
        if let Some(history) = &self.model.access {
            let principal = Principal::user(user_of(&self.clients[client], history));
            self.give(shard, Input::Secured { connection, principal });
            self.clients[client].arrived(Visit { node: 0, host });
        }
        self.with_client(client, |client, view| client.connected(view));
    }

    /// Hands a transferred connection to its new shard. The client may have disconnected meanwhile.
    pub(super) fn adopt(&mut self, shard: u16, connection: u64, state: Box<TransferredConnection>) {
        let id = ConnectionId::new(connection);
        self.report.connection_transfers += 1;
        self.give(shard, Input::Adopted { connection: id, state });
        if !self.links.contains_key(&connection) {
            return self.give(shard, Input::Closed(id));
        }
        self.broker.iter_mut().for_each(|broker| _ = broker.homes.insert(connection, shard));
        self.resume(connection);
    }

    fn with_client(&mut self, index: usize, act: impl FnOnce(&mut Client, &mut View<'_>) -> Wants) {
        let mut view = View::new(self.now, &mut self.prng, &mut self.model, self.winding_down);
        let wants = act(&mut self.clients[index], &mut view);
        if let Some(nanos) = wants.wake_after {
            self.plan_wake(index, self.now + nanos);
        }
        let Some(connection) = self.connections[index] else { return };
        if !wants.bytes.is_empty()
            && let Some(link) = self.links.get_mut(&connection)
        {
            link.to_broker.extend(wants.bytes);
            self.plan_delivery(connection);
        }
        if wants.disconnect {
            self.disconnect(connection);
        }
    }

    fn plan_delivery(&mut self, connection: u64) {
        let nanos = 20_000 + self.prng.below(100_000);
        let Some(link) = self.links.get_mut(&connection) else { return };
        if !link.delivering && !link.asleep && !link.to_broker.is_empty() {
            link.delivering = true;
            self.after(nanos, Event::ToBroker { connection });
        }
    }

    pub(super) fn deliver(&mut self, connection: u64) {
        let most = 1 + self.prng.below(6000) as usize;
        let Some(link) = self.links.get_mut(&connection) else { return };
        link.delivering = false;
        let Some(broker) = &mut self.broker else { return };
        let Some(shard) = broker.homes.get(&connection).copied() else { return };
        let Some(running) = broker.shard(shard) else { return };
        let id = ConnectionId::new(connection);
        let Some(space) = running.space(id) else {
            link.asleep = true;
            return;
        };
        let bytes = most.min(space.len()).min(link.to_broker.len());
        for (to, from) in space.iter_mut().zip(link.to_broker.drain(..bytes)) {
            *to = from;
        }
        self.give(shard, Input::Received { connection: id, bytes });
        self.plan_delivery(connection);
    }

    pub(super) fn resume(&mut self, connection: u64) {
        if let Some(link) = self.links.get_mut(&connection) {
            link.asleep = false;
            self.plan_delivery(connection);
        }
    }

    pub(super) fn deliver_back(&mut self, connection: u64, bytes: &[u8]) {
        let Some(link) = self.links.get(&connection) else { return };
        let client = link.client;
        self.model.access.iter_mut().for_each(|it| it.response_sent = self.now - RESPONSE_NANOS);
        self.with_client(client, |client, view| client.received(view, bytes));
    }

    /// Schedules a client's wake-up at `at`, unless an earlier one is scheduled.
    fn plan_wake(&mut self, client: usize, at: u64) {
        let planned = &mut self.wake_at[client];
        if planned.is_none_or(|planned| at < planned) {
            *planned = Some(at);
            self.after(at - self.now, Event::Wake { client });
        }
    }

    pub(super) fn wake(&mut self, client: usize) {
        if self.wake_at[client] != Some(self.now) {
            // Ignore this stale event: the wake-up was rescheduled to an earlier time.
            return;
        }
        self.wake_at[client] = None;
        if self.connections[client].is_some() {
            self.with_client(client, |client, view| client.woken(view));
        }
    }

    /// Closes a connection from the client's side.
    pub(super) fn disconnect(&mut self, connection: u64) {
        if let Some(broker) = &mut self.broker
            && let Some(shard) = broker.homes.remove(&connection)
        {
            self.give(shard, Input::Closed(ConnectionId::new(connection)));
        }
        self.link_lost(connection);
    }

    pub(super) fn link_lost(&mut self, connection: u64) {
        let Some(link) = self.links.remove(&connection) else { return };
        let client = link.client;
        self.connections[client] = None;
        let mut view = View::new(self.now, &mut self.prng, &mut self.model, self.winding_down);
        self.clients[client].disconnected(&mut view);
        let nanos = 1_000_000 + self.prng.below(5_000_000);
        self.after(nanos, Event::Connect { client });
    }
}
