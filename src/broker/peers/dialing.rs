//! Connection setup: tries the addresses of the peer's host name in turn until the expected node
//! responds. A connection attempt continues even if the calls that started it time out.

use core::net::SocketAddr;
use core::time::Duration;
use std::collections::VecDeque;

use super::channel::{Channel, ChannelNews};
use super::handshake::PeerCheck;
use super::{FIRST_CONNECTION, Lane, NameLookup, PeerEffect, Peers};
use crate::protocol::CallFailure;
use crate::types::{Address, ConnectionId, Instant, NodeId};

/// Time limit for one connection attempt. If no call waits for the connection, the attempt ends
/// exactly at this limit. Otherwise it ends at the first call timeout after the limit.
const SETUP_MAX: Duration = Duration::from_secs(5);
/// The pause between two attempts to open a standby connection, which is to replace a blocked one.
const SPARE_PAUSE: Duration = Duration::from_millis(250);
/// A connection idle for this long may be dead, so it is closed if the peer's host name no longer
/// resolves to the connected address.
const QUIET_MIN: Duration = Duration::from_secs(5);

/// The progress of a connection attempt through the addresses of a host name.
#[derive(Debug)]
pub(super) struct Dialing {
    /// The address being dialed: the peer's, unless the peer has redirected to another listener.
    pub(super) via: Address,
    /// The socket address being tried; `None` during the name lookup.
    pub(super) at: Option<SocketAddr>,
    untried: VecDeque<SocketAddr>,
    /// The most informative failure so far.
    failure: CallFailure,
    pub(super) gives_up_at: Instant,
}

impl Dialing {
    pub(super) fn new(now: Instant, via: Address) -> Self {
        let (untried, failure) = (VecDeque::new(), CallFailure::Unreachable);
        Self { via, at: None, untried, failure, gives_up_at: now.after(SETUP_MAX) }
    }

    /// Records `failure` if it is more informative than the failures at earlier addresses.
    ///
    /// Callers treat `Refused` as proof that the peer's process is gone. `TimedOut` outranks
    /// `Refused`, because the process may still run at the address that timed out. `Unreachable`
    /// ranks lowest: it may only mean that this host has no IPv6.
    fn note(&mut self, failure: CallFailure) {
        let weight = |failure| match failure {
            CallFailure::Unreachable => 0,
            CallFailure::Refused => 1,
            CallFailure::TimedOut => 2,
            _ => 3,
        };
        if weight(failure) > weight(self.failure) {
            self.failure = failure;
        }
    }
}

impl Peers {
    /// Adds a channel that has no connection, and connects it to the best address of its name.
    pub(super) fn dial(&mut self, now: Instant, mut channel: Channel) -> ConnectionId {
        let (via, checks_peer) = (&channel.dialing.via, channel.peer.identity.is_some());
        channel.dialing.untried = self.names.candidates(now, via, checks_peer, &mut self.effects);
        self.dial_next(now, channel)
    }

    /// Tries the next address. Each attempt gets a new connection id, so that late events of an
    /// earlier attempt are ignored.
    fn dial_next(&mut self, now: Instant, mut channel: Channel) -> ConnectionId {
        let connection = ConnectionId::new(FIRST_CONNECTION + self.opened);
        self.opened += 1;
        channel.reset(connection);
        let dialing = &mut channel.dialing;
        (dialing.at, dialing.gives_up_at) = (dialing.untried.pop_front(), now.after(SETUP_MAX));
        self.effects.extend(dialing.at.map(|at| PeerEffect::Connect(connection, at)));
        self.channels.insert(connection, channel);
        connection
    }

    /// Removes a channel, and closes its socket if it has one.
    pub(super) fn detach(&mut self, connection: ConnectionId) -> Option<Channel> {
        let channel = self.channels.remove(&connection)?;
        self.effects.extend(channel.dialing.at.map(|_| PeerEffect::Close(connection)));
        Some(channel)
    }

    /// Handles a lost connection. Before the handshake has finished, the calls move to the next
    /// address; afterwards they fail.
    pub(super) fn lost(&mut self, now: Instant, mut channel: Channel, failure: CallFailure) {
        let Some(at) = channel.dialing.at.filter(|_| channel.check().is_none()) else {
            return self.end(channel, failure);
        };
        self.names.demote(&channel.dialing.via, at);
        channel.dialing.note(failure);
        match channel.dialing.failure {
            _ if !channel.dialing.untried.is_empty() => drop(self.dial_next(now, channel)),
            CallFailure::TimedOut => self.end(channel, CallFailure::Unreachable),
            failure => self.end(channel, failure),
        }
    }

    pub(super) fn take_news(
        &mut self,
        now: Instant,
        connection: ConnectionId,
        news: ChannelNews,
        listener_of: impl FnOnce(NodeId, &str) -> Option<Address>,
    ) {
        let channel = self.channels.get_mut(&connection).expect("it has the news");
        let (via, at) = (&channel.dialing.via, channel.dialing.at.expect("it is connected"));
        let node = channel.peer.identity.map(|it| it.node);
        let failure = match (news, node) {
            (ChannelNews::Ready(PeerCheck::Mismatched), _) => {
                channel.is_retired = true;
                return self.names.demote(via, at);
            }
            (ChannelNews::Ready(check), _) => {
                return self.names.promote(via, at, check == PeerCheck::Verified);
            }
            // Follow only the first redirect. It leads to the inter-broker listener, which never
            // redirects.
            (ChannelNews::OtherListener(listener), Some(node)) if *via == channel.peer.address => {
                self.names.promote(via, at, true);
                return self.redirect(now, connection, listener_of(node, &listener));
            }
            (ChannelNews::WrongNode, Some(node)) => {
                self.effects.push(PeerEffect::Problem(format!(
                    "{via} should lead to node {node}, but another node answers at {at}: check the \
                     name's records and advertised.listeners of node {node}"
                )));
                CallFailure::WrongNode
            }
            (ChannelNews::WrongNode, None) => CallFailure::WrongNode,
            _ => CallFailure::Unsupported,
        };
        let channel = self.detach(connection).expect("it has the news");
        self.lost(now, channel, failure);
    }

    fn redirect(&mut self, now: Instant, connection: ConnectionId, to: Option<Address>) {
        let Some(mut channel) = self.detach(connection) else { return };
        match to.filter(|to| *to != channel.peer.address) {
            Some(to) => {
                channel.dialing = Dialing::new(now, to);
                self.dial(now, channel);
            }
            None => self.end(channel, CallFailure::WrongListener),
        }
    }

    /// Applies the result of a name lookup requested by any shard.
    pub fn resolved(&mut self, now: Instant, lookup: &NameLookup) {
        let has_changed = self.names.resolved(now, lookup, &mut self.effects);
        let of_name = self.channels.iter().filter(|(_, it)| it.dialing.via.host == lookup.host);
        for connection in of_name.map(|(connection, _)| *connection).collect::<Vec<_>>() {
            let Some(channel) = self.channels.get_mut(&connection) else { continue };
            let is_lost = channel.dialing.at.is_none_or(|at| self.names.has_lost(&lookup.host, at));
            match channel.check() {
                None if lookup.result.is_err() && channel.dialing.at.is_none() => {
                    self.close(connection, CallFailure::Unreachable);
                }
                None if is_lost && has_changed => {
                    let channel = self.detach(connection).expect("just there");
                    self.dial(now, channel);
                }
                Some(check) if is_lost => {
                    let is_quiet = has_changed && channel.is_idle_for(now, QUIET_MIN);
                    channel.is_retired |= check != PeerCheck::Verified || is_quiet;
                    self.close_if_retired(connection);
                }
                _ => {}
            }
        }
    }

    /// Resolves a host name ahead of use, if its last lookup is at least `age_max` old or
    /// `generation` has changed. The generation changes when a node with this name restarts.
    pub fn watch(&mut self, now: Instant, host: &str, generation: i64, age_max: Duration) {
        self.names.refresh(now, host, (Some(generation), age_max), &mut self.effects);
    }

    /// Aborts the pending calls of `lane` with [`CallFailure::Closed`] by closing their connection.
    /// A replacement connection is opened first, so that the next call can be sent at once. Returns
    /// `false` until the replacement is ready; call repeatedly until the result is `true`.
    pub fn clear_lane(&mut self, now: Instant, lane: Lane) -> bool {
        let (in_use, spare) = (self.of_lane(lane, false), self.of_lane(lane, true));
        let Some(connection) = in_use else { return true };
        let ready =
            spare.and_then(|it| self.channels.get_mut(&it)).filter(|it| it.check().is_some());
        if let Some(spare) = ready {
            spare.is_spare = false;
            self.close(connection, CallFailure::Closed);
            return true;
        }
        let channel = self.channels.get_mut(&connection).expect("found");
        if channel.check().is_none() {
            channel.drop_unsent(|_| true, CallFailure::Closed, &mut self.completions);
            return true;
        }
        if spare.is_none() && channel.spare_tried_at.is_none_or(|at| now.since(at) >= SPARE_PAUSE) {
            channel.spare_tried_at = Some(now);
            let mut spare = Channel::new(now, lane, channel.peer.clone());
            spare.is_spare = true;
            self.dial(now, spare);
        }
        false
    }

    /// Finds a connection of `lane`: the standby connection if `is_spare` is set, and otherwise the
    /// active connection if it has pending calls.
    fn of_lane(&self, lane: Lane, is_spare: bool) -> Option<ConnectionId> {
        let mut all = self.channels.iter();
        all.find(|(_, it)| {
            it.lane == lane && it.is_spare == is_spare && (is_spare || it.pending() > 0)
        })
        .map(|(connection, _)| *connection)
    }

    pub(super) fn close_spare(&mut self, lane: Lane) {
        if let Some(spare) = self.of_lane(lane, true) {
            self.close(spare, CallFailure::Closed);
        }
    }
}
