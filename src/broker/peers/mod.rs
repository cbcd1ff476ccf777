//! Connections that a shard opens to other nodes. Performs no I/O. Each call is answered exactly once,
//! by a response or by a failure; callers retry and back off by themselves.

mod channel;
#[cfg(test)]
mod tests;

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use self::channel::Channel;
use crate::connection::Outbox;
use crate::protocol::{Call, CallFailure, CallResponse, CallResult};
use crate::types::{Address, ConnectionId, Instant, NodeId};

/// Drivers number accepted connections below this.
const FIRST_CONNECTION: u64 = 1 << 48;

/// The purpose of a connection. A peer answers a connection's requests in order, so calls that may wait
/// there need a lane of their own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Lane {
    Quorum(u8),
    /// Registration and heartbeats: the controller watches this connection.
    Heartbeat,
    /// The controller's check whether a broker still runs.
    Probe(u64),
    /// Forwarded requests, topics on demand and producer ids.
    Controller(u8),
    /// Changes of in-sync replicas.
    InSync,
    Fetcher(NodeId),
    /// Copies of damaged batches.
    Repair,
    Markers(u8),
    Verification(u8),
}

/// What the driver has to do.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PeerEffect {
    Connect(ConnectionId, Address),
    Close(ConnectionId),
}

/// The end of a call.
#[derive(Debug)]
pub struct Completion {
    pub lane: Lane,
    pub token: u64,
    outcome: Result<ReceivedFrame, CallFailure>,
}

/// A response in the buffer that it was read into.
#[derive(Debug)]
struct ReceivedFrame {
    connection: ConnectionId,
    version: i16,
    buffer: Vec<u8>,
    body: core::ops::Range<usize>,
}

impl Completion {
    /// # Errors
    /// Why there is no response.
    pub fn result(&self) -> CallResult<'_> {
        let frame = self.outcome.as_ref().map_err(|failure| *failure)?;
        Ok(CallResponse { version: frame.version, body: &frame.buffer[frame.body.clone()] })
    }
}

/// All connections of a shard to other nodes.
#[derive(Debug, Default)]
pub struct Peers {
    channels: BTreeMap<ConnectionId, Channel>,
    opened: u64,
    completions: VecDeque<Completion>,
    pub effects: Vec<PeerEffect>,
    /// Connections with new bytes to send.
    pub flushes: Vec<ConnectionId>,
}

impl Peers {
    /// Sends a call, after connecting if necessary. A timeout closes the connection.
    pub fn call(
        &mut self,
        now: Instant,
        lane: Lane,
        to: &Address,
        call: Call,
        timeout: Duration,
        token: u64,
    ) {
        let connection = self.find(lane, to).unwrap_or_else(|| {
            let connection = ConnectionId::new(FIRST_CONNECTION + self.opened);
            self.opened += 1;
            self.channels.insert(connection, Channel::new(connection, lane, to.clone(), now));
            self.effects.push(PeerEffect::Connect(connection, to.clone()));
            connection
        });
        let channel = self.channels.get_mut(&connection).expect("found or inserted");
        channel.call(now, call, now.after(timeout), token, &mut self.completions);
        self.flush(connection);
    }

    fn find(&self, lane: Lane, to: &Address) -> Option<ConnectionId> {
        let found = self.channels.iter().find(|(_, it)| it.lane == lane && it.address == *to);
        found.map(|(connection, _)| *connection)
    }

    /// The number of calls in flight on a lane.
    pub fn pending(&self, lane: Lane, to: &Address) -> usize {
        self.find(lane, to).map_or(0, |connection| self.channels[&connection].pending())
    }

    fn flush(&mut self, connection: ConnectionId) {
        if self.outbox(connection).is_some_and(|outbox| !outbox.is_empty()) {
            self.flushes.push(connection);
        }
    }

    pub fn connected(&mut self, now: Instant, connection: ConnectionId) {
        if let Some(channel) = self.channels.get_mut(&connection) {
            channel.connected(now);
            self.flush(connection);
        }
    }

    pub fn space(&mut self, connection: ConnectionId) -> Option<&mut [u8]> {
        self.channels.get_mut(&connection).map(Channel::space)
    }

    pub fn received(&mut self, now: Instant, connection: ConnectionId, bytes: usize) {
        let Some(channel) = self.channels.get_mut(&connection) else { return };
        match channel.received(now, bytes, &mut self.completions) {
            Some(()) => self.flush(connection),
            None => self.close(connection, CallFailure::Unsupported),
        }
    }

    pub fn outbox(&self, connection: ConnectionId) -> Option<&Outbox> {
        self.channels.get(&connection).map(|channel| &channel.outbox)
    }

    pub fn sent(&mut self, connection: ConnectionId, bytes: u64) {
        if let Some(channel) = self.channels.get_mut(&connection) {
            channel.outbox.sent(bytes);
        }
    }

    /// The driver has lost a connection, or could not make it.
    pub fn failed(&mut self, connection: ConnectionId, failure: CallFailure) {
        if let Some(channel) = self.channels.remove(&connection) {
            channel.fail(failure, &mut self.completions);
        }
    }

    fn close(&mut self, connection: ConnectionId, failure: CallFailure) {
        self.effects.push(PeerEffect::Close(connection));
        self.failed(connection, failure);
    }

    fn close_all(&mut self, failure: CallFailure, is_meant: impl Fn(&Channel) -> bool) {
        while let Some((&connection, _)) = self.channels.iter().find(|(_, it)| is_meant(it)) {
            self.close(connection, failure);
        }
    }

    /// Closes connections; their calls fail with [`CallFailure::Closed`].
    pub fn hang_up(&mut self, is_meant: impl Fn(Lane, &Address) -> bool) {
        self.close_all(CallFailure::Closed, |channel| is_meant(channel.lane, &channel.address));
    }

    /// Closes connections that are idle or have an overdue call.
    pub fn tick(&mut self, now: Instant) {
        self.close_all(CallFailure::TimedOut, |channel| channel.deadline() <= now);
    }

    pub fn deadline(&self) -> Option<Instant> {
        if !self.completions.is_empty() {
            return Some(Instant::new(0));
        }
        self.channels.values().map(Channel::deadline).min()
    }

    pub fn next_completion(&mut self) -> Option<Completion> {
        self.completions.pop_front()
    }

    /// Gives a response's buffer back to its connection.
    pub fn recycle(&mut self, completion: Completion) {
        if let Ok(frame) = completion.outcome
            && let Some(channel) = self.channels.get_mut(&frame.connection)
        {
            channel.recycle(frame);
        }
    }
}
