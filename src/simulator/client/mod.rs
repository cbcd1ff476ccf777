//! Clients of the simulated broker. They speak Kafka's protocol using our own codec.

mod admin;
mod consumer;
mod deleter;
mod member;
mod mirror;
mod mover;
mod operator;
mod periodic;
mod prober;
mod producer;
mod scripted;
mod secured;
mod share;
mod transactional;

use crate::prng::Prng;
use crate::protocol::{Request, Response, ResponseHeader, Writer, write_request};
use crate::types::{NodeId, Timestamp};
use crate::world::EPOCH_MILLIS;

use super::model::Model;
use super::security::{Entrance, VAULT};

pub(super) use self::admin::Admin;
pub(super) use self::consumer::Consumer;
pub(super) use self::deleter::Deleter;
pub(super) use self::member::{Member, SESSION_MILLIS};
pub(super) use self::mirror::{LATE, origin_clients, target_clients};
pub(super) use self::mover::Mover;
pub(super) use self::operator::{Operator, OperatorRules};
pub(super) use self::periodic::PeriodicClient;
pub(super) use self::prober::Prober;
pub(super) use self::producer::Producer;
pub(super) use self::scripted::{Script, ScriptedClient};
pub(super) use self::secured::{FIRST_PROBE, Visit, secured_clients};
pub(super) use self::share::share_clients;
pub(super) use self::transactional::{INPUT, TIMEOUT_MILLIS_MAX, transactional_clients};

/// All topics that clients may create, except the probes of secured runs.
pub(super) const TOPICS: [&str; 3] = ["one", "two", "fleeting"];
/// The topic that is repeatedly deleted and recreated.
pub(super) const FLEETING: &str = "fleeting";
/// A client reconnects if it receives nothing for this long.
const PATIENCE_NANOS: u64 = 3_000_000_000;

/// Whether clients write a topic, rather than brokers.
pub(super) fn is_of_clients(topic: &str) -> bool {
    TOPICS.contains(&topic) || topic == VAULT
}

/// The parts of the simulation that a client can access.
pub(super) struct View<'a> {
    /// The simulated time in nanoseconds.
    pub(super) now: u64,
    /// The current time on the clients' wall clock.
    pub(super) timestamp: Timestamp,
    pub(super) prng: &'a mut Prng,
    pub(super) model: &'a mut Model,
    /// Set at the end of a run: clients finish pending work and start nothing new.
    pub(super) winding_down: bool,
}

impl<'a> View<'a> {
    /// `now` is the brokers' time.
    pub(super) fn new(
        now: u64,
        prng: &'a mut Prng,
        model: &'a mut Model,
        winding_down: bool,
    ) -> Self {
        let timestamp = Timestamp::new(EPOCH_MILLIS + (now / 1_000_000) as i64);
        Self { now: now / model.pace(), timestamp, prng, model, winding_down }
    }
}

/// The actions that a client asks the simulator to carry out.
#[derive(Debug, Default)]
pub(super) struct Wants {
    /// Bytes to send.
    pub(super) bytes: Vec<u8>,
    /// Close the connection.
    pub(super) disconnect: bool,
    /// Wake the client after this many nanoseconds.
    pub(super) wake_after: Option<u64>,
}

/// The client's end of a connection.
#[derive(Debug, Default)]
pub(super) struct Stream {
    received: Vec<u8>,
    next_correlation: i32,
    heard: u64,
}

impl Stream {
    fn new(now: u64) -> Self {
        Self { heard: now, ..Self::default() }
    }

    /// Writes a request and returns its correlation id.
    fn send<'a, M: Request<'a>>(&mut self, wants: &mut Wants, version: i16, request: &M) -> i32 {
        let correlation = self.next_correlation;
        self.next_correlation += 1;
        let mut writer = Writer::new();
        write_request(&mut writer, correlation, Some("sim"), version, request).expect("it fits");
        wants.bytes.extend_from_slice(writer.bytes());
        correlation
    }

    fn receive(&mut self, now: u64, bytes: &[u8]) {
        self.heard = now;
        self.received.extend_from_slice(bytes);
    }

    /// The next complete frame.
    fn frame(&mut self) -> Option<Vec<u8>> {
        let length = u32::from_be_bytes(*self.received.first_chunk()?) as usize;
        if self.received.len() < 4 + length {
            return None;
        }
        let frame = self.received[4..4 + length].to_vec();
        self.received.drain(..4 + length);
        Some(frame)
    }

    fn is_silent(&self, now: u64) -> bool {
        now.saturating_sub(self.heard) > PATIENCE_NANOS
    }
}

/// Decodes the response in a frame and checks its correlation id.
fn response<'a, M: Response<'a>>(
    frame: &'a [u8],
    version: i16,
    correlation: i32,
) -> Result<M, String> {
    let name = M::NAME;
    let (header, body) = ResponseHeader::split_frame(frame, M::API, version)
        .map_err(|error| format!("a {name} has no header: {error}"))?;
    if header.correlation_id != correlation {
        let got = header.correlation_id;
        return Err(format!("a {name} has correlation id {got}, expected {correlation}"));
    }
    M::decode(body, version).map_err(|error| format!("{name}: {error}"))
}

/// Any simulated client.
#[derive(Debug)]
pub(super) enum Client {
    Producer(Box<Producer>),
    Consumer(Box<Consumer>),
    Deleter(Box<PeriodicClient>),
    Periodic(Box<PeriodicClient>),
    Member(Box<Member>),
    Scripted(ScriptedClient),
}

impl Client {
    pub(super) fn scripted(script: impl Script + 'static) -> Self {
        Self::Scripted(ScriptedClient::new(Box::new(script)))
    }

    /// Whether the client may still open a transaction.
    pub(super) fn may_transact(&self) -> bool {
        matches!(self, Self::Scripted(client) if client.may_write())
    }

    /// See [`Script::credentials`].
    pub(super) fn credentials(&self) -> Option<(Entrance, &'static str)> {
        let Self::Scripted(client) = self else { return None };
        client.script.credentials()
    }

    /// See [`Script::addressee`].
    pub(super) fn addressee(&self) -> Option<NodeId> {
        let Self::Scripted(client) = self else { return None };
        client.script.addressee()
    }

    /// See [`Script::arrived`].
    pub(super) fn arrived(&mut self, visit: Visit) {
        if let Self::Scripted(client) = self {
            client.script.arrived(visit);
        }
    }

    /// Called when the connection is established.
    pub(super) fn connected(&mut self, view: &mut View<'_>) -> Wants {
        match self {
            Self::Producer(client) => client.connected(view),
            Self::Consumer(client) => client.connected(view),
            Self::Deleter(client) | Self::Periodic(client) => client.connected(view),
            Self::Member(client) => client.connected(view),
            Self::Scripted(client) => client.work(view),
        }
    }

    /// Called when the connection is closed.
    pub(super) fn disconnected(&mut self, view: &mut View<'_>) {
        match self {
            Self::Producer(client) => client.disconnected(view),
            Self::Consumer(client) => client.disconnected(),
            Self::Deleter(client) | Self::Periodic(client) => client.disconnected(),
            Self::Member(client) => client.disconnected(),
            Self::Scripted(client) => client.disconnected(view),
        }
    }

    /// Called when bytes arrive.
    pub(super) fn received(&mut self, view: &mut View<'_>, bytes: &[u8]) -> Wants {
        match self {
            Self::Producer(client) => client.received(view, bytes),
            Self::Consumer(client) => client.received(view, bytes),
            Self::Deleter(client) | Self::Periodic(client) => client.received(view, bytes),
            Self::Member(client) => client.received(view, bytes),
            Self::Scripted(client) => client.received(view, bytes),
        }
    }

    /// Called when the delay in `Wants::wake_after` has passed.
    pub(super) fn woken(&mut self, view: &mut View<'_>) -> Wants {
        match self {
            Self::Producer(client) => client.work(view),
            Self::Consumer(client) => client.work(view),
            Self::Deleter(client) | Self::Periodic(client) => client.woken(view),
            Self::Member(client) => client.woken(view),
            Self::Scripted(client) => client.work(view),
        }
    }

    /// Whether nothing is left to do.
    pub(super) fn is_done(&self) -> bool {
        match self {
            Self::Producer(client) => client.is_done(),
            Self::Consumer(client) => client.is_done(),
            Self::Deleter(client) | Self::Periodic(client) => client.is_done(),
            Self::Member(client) => client.is_done(),
            Self::Scripted(client) => client.is_done(),
        }
    }
}
