//! Broker heartbeats, fencing and controlled shutdown. Sessions exist only in the active
//! controller.
//!
//! When a broker has no heartbeat connection, the controller probes its listener. If an address
//! that responded earlier now refuses the connection, the broker is fenced at once. That evidence
//! is enough, because fencing a running broker by mistake causes elections but loses no committed
//! record.

use core::time::Duration;

use super::{ActiveController, ControlError};
use crate::config::BrokerSettings;
use crate::controller::reachability::probed_addresses;
use crate::metadata::{Broker, MILLSTREAM_REPLICATION, metadata_level};
use crate::planted::{Bug, planted};
use crate::trace::Event;
use crate::types::{Address, BrokerEpoch, ConnectionId, Instant, NodeId, Now, Offset, Uuid};

/// Delay between probes of a broker. One probe is not enough: a dying process may still accept
/// connections after its heartbeat connection has closed.
const PROBE_PAUSE: Duration = Duration::from_millis(100);

/// Outcome of an `ApiVersions` request on a new connection to a broker, ordered from the weakest to
/// the strongest sign of life.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ProbeResult {
    /// The connection was refused, but this address has never responded to this controller, so the
    /// refusal proves nothing.
    NeverReached,
    /// Nothing listens on the port any more.
    Refused,
    Silent,
    Answered,
}

/// A broker's heartbeat.
#[derive(Clone, Debug, Default)]
pub struct BrokerBeat {
    pub broker: NodeId,
    pub epoch: BrokerEpoch,
    /// The last metadata record that the broker has applied.
    pub last_applied: Offset,
    pub wants_fence: bool,
    pub wants_shutdown: bool,
    pub offline_directories: Vec<Uuid>,
    pub cordoned_directories: Option<Vec<Uuid>>,
}

/// The response to a heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BrokerStanding {
    pub is_caught_up: bool,
    pub is_fenced: bool,
    pub may_shut_down: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum BrokerContact {
    Connected(ConnectionId),
    ProbeAt(Instant),
    /// `count` probes were sent, with consecutive tokens from `first`. `pending` of them have no
    /// result yet.
    Probing {
        first: u64,
        count: u64,
        pending: u64,
        best: ProbeResult,
    },
    /// The broker has no address to probe.
    #[default]
    Unknown,
}

impl BrokerContact {
    /// Records a probe's result. Once no probe is pending, returns the best result of all
    /// listeners.
    fn take_result(&mut self, token: u64, result: ProbeResult) -> Option<ProbeResult> {
        let Self::Probing { first, count, pending, best } = self else { return None };
        if !(*first..*first + *count).contains(&token) {
            return None;
        }
        (*pending, *best) = (*pending - 1, result.max(*best));
        (*pending == 0).then_some(*best)
    }
}

#[derive(Debug, Default)]
pub(super) struct BrokerSession {
    expires: Instant,
    /// The response to the broker's latest request is held until the metadata log is committed up
    /// to this offset.
    response_at: Offset,
    contact: BrokerContact,
    /// Set if another process has tried to register under this broker id since the registered one
    /// last showed a sign of life.
    is_challenged: bool,
    /// The incarnation id of the last other process that tried to register under this broker id.
    /// The flag is true if the registered process has been heard from since.
    rival: Option<(Uuid, bool)>,
    /// End of the grace period in which a newly elected controller waits for the broker's first
    /// heartbeat, and does not fence it for refusing a probe.
    awaited_until: Option<Instant>,
    last_applied: Offset,
    /// Offset of the last record that moved partition leaderships off this broker for its
    /// controlled shutdown.
    handed_over: Option<Offset>,
}

impl BrokerSession {
    /// Whether the response to the broker's last request is still waiting for a commit. The broker
    /// sends no heartbeat until it has that response, so its session must not expire meanwhile.
    fn is_waiting(&self, committed: Option<Offset>) -> bool {
        committed.is_some_and(|end| end < self.response_at)
    }

    /// Whether the broker is in the grace period after a controller election, in which refused
    /// probes are ignored: an address that once responded may now be firewalled. Voters get no
    /// grace period, since a voter's failure may have caused the election.
    fn is_awaited(&self, now: Instant, is_voter: bool) -> bool {
        !is_voter && self.awaited_until.is_some_and(|until| now < until)
    }

    fn new(expires: Instant, contact: BrokerContact) -> Self {
        Self { expires, contact, last_applied: Offset::new(-1), ..Self::default() }
    }
}

impl ActiveController {
    /// Starts a session for every unfenced broker when this controller becomes active, and probes
    /// those brokers.
    pub(super) fn inherit_sessions(&mut self, now: Instant) {
        if planted(Bug::ControllerForgetsSessions) {
            return;
        }
        let expires = now.after(self.settings.session_timeout);
        for broker in self.head.image().brokers.values().filter(|broker| !broker.is_fenced) {
            let mut session = BrokerSession::new(expires, BrokerContact::ProbeAt(now));
            session.awaited_until = Some(now.after(self.settings.session_timeout / 3));
            self.sessions.insert(broker.id, session);
        }
        self.start_probes(now);
    }

    pub(super) fn renew_session(
        &mut self,
        now: Instant,
        id: NodeId,
        connection: ConnectionId,
    ) -> &mut BrokerSession {
        let expires = now.after(self.settings.session_timeout);
        let contact = BrokerContact::Connected(connection);
        let session = self.sessions.entry(id).or_insert(BrokerSession::new(expires, contact));
        (session.expires, session.contact, session.is_challenged) = (expires, contact, false);
        session.response_at = self.next_offset;
        session.awaited_until = None;
        session.rival.iter_mut().for_each(|(_, was_heard)| *was_heard = true);
        session
    }

    pub(super) fn end_session(&mut self, id: NodeId, reason: &str) {
        self.sessions.remove(&id);
        self.fence(id, reason);
    }

    fn fence(&mut self, id: NodeId, reason: &str) {
        if self.head().brokers.get(&id).is_some_and(|broker| !broker.is_fenced) {
            self.events.push(Event::Cluster(format!("fenced broker {id}: {reason}")));
            self.change_broker(id, |broker| broker.is_fenced = true);
        }
    }

    /// Applies `change` to a broker's registration, and updates the leaders and in-sync replicas of
    /// the affected partitions.
    fn change_broker(&mut self, id: NodeId, change: impl FnOnce(&mut Broker)) {
        let before = &self.head().brokers[&id];
        let mut after = before.clone();
        change(&mut after);
        if after != *before {
            self.write(vec![self.encoder().broker_change(before, &after)]);
            self.settle_partitions(None);
        }
    }

    /// Ends the session of the process that is registered as broker `id`, so that a new process can
    /// register. Fails if the registered process may still be running.
    pub(super) fn displace(
        &mut self,
        now: Instant,
        id: NodeId,
        incarnation: Uuid,
    ) -> Result<(), ControlError> {
        let is_own = id == self.node && self.own_incarnation == Some(incarnation);
        let is_proven = is_own || planted(Bug::ControllerReplacesLiveBroker);
        let Some(session) = self.sessions.get_mut(&id).filter(|_| !is_proven) else {
            self.end_session(id, "it has restarted");
            return Ok(());
        };
        session.is_challenged = true;
        if let BrokerContact::ProbeAt(due) = &mut session.contact {
            *due = now;
        }
        // A dead machine's connection looks open, so report a duplicate only after another
        // heartbeat.
        match session.rival {
            Some((rival, true)) if rival == incarnation => {
                let text = format!("refused broker {id}: {}", ControlError::DuplicateBroker);
                self.events.push(Event::ClusterProblem(text));
            }
            Some((rival, false)) if rival == incarnation => {}
            _ => {
                session.rival = Some((incarnation, false));
                self.events.push(Event::Cluster(format!(
                    "a new process registers as broker {id}: it waits until the session of the \
                     previous one has ended"
                )));
            }
        }
        self.start_probes(now);
        Err(ControlError::DuplicateBroker)
    }

    /// Handles a broker's heartbeat: renews its session, and fences or unfences it.
    ///
    /// # Errors
    ///
    /// The broker is not registered with this epoch.
    pub fn heartbeat(
        &mut self,
        now: Now,
        settings: &BrokerSettings,
        connection: ConnectionId,
        beat: &BrokerBeat,
    ) -> Result<BrokerStanding, ControlError> {
        self.clock = now.timestamp;
        let id = beat.broker;
        let broker = self.check_epoch(id, beat.epoch)?;
        let may_unfence = broker.is_fenced && !broker.is_shutting_down;
        let is_millstream = broker.features.contains_key(MILLSTREAM_REPLICATION);
        let is_caught_up = beat.last_applied.get() >= beat.epoch.get();
        // A broker is unfenced only once it has caught up, and never falls behind again. So this
        // heartbeat is a late one, perhaps of an earlier run with the same epoch.
        if !is_caught_up && !broker.is_fenced {
            return Ok(BrokerStanding { is_caught_up, is_fenced: false, may_shut_down: false });
        }
        self.renew_session(now.instant, id, connection).last_applied = beat.last_applied;
        // A heartbeat that is behind may be from an earlier run with the same epoch, whose disk has
        // been repaired since. Each heartbeat names all failed directories, so none is missed.
        if is_caught_up && !self.note_directories(beat) {
            self.fence(id, "all of its log directories have failed");
        } else if beat.wants_fence {
            self.fence(id, "it has asked for that");
        } else if may_unfence && is_caught_up && !beat.wants_shutdown {
            self.events.push(Event::Cluster(format!("unfenced broker {id}")));
            self.change_broker(id, |broker| broker.is_fenced = false);
            if is_millstream {
                self.grow_internal_topics(settings);
                self.grow_restored_topics();
            }
        }
        let may_shut_down = beat.wants_shutdown && self.hand_over(id);
        if may_shut_down {
            self.end_session(id, "it is shutting down");
        } else {
            // Renew again, so that `response_at` covers the records written for this heartbeat.
            self.renew_session(now.instant, id, connection);
        }
        let is_fenced = self.head().brokers[&id].is_fenced;
        Ok(BrokerStanding { is_caught_up, is_fenced, may_shut_down })
    }

    /// Records the failed and cordoned log directories that a heartbeat reports. If all directories
    /// have failed, records nothing and returns false, because Kafka's record format cannot express
    /// that.
    fn note_directories(&mut self, beat: &BrokerBeat) -> bool {
        let id = beat.broker;
        let known = self.head().brokers[&id].log_directories.iter().cloned();
        let (failed, online): (Vec<_>, Vec<_>) =
            known.partition(|it| beat.offline_directories.contains(&it.id));
        if online.is_empty() {
            return failed.is_empty();
        }
        for directory in failed {
            let text = format!("log directory {} of broker {id} has failed", directory.id);
            self.events.push(Event::ClusterProblem(text));
        }
        let cordoned = beat.cordoned_directories.as_ref();
        let cordoned = cordoned.filter(|_| self.level() >= metadata_level::CORDONING);
        self.change_broker(id, |broker| {
            broker.log_directories = online;
            if let Some(cordoned) = cordoned {
                let own = broker.online_directories().filter(|id| cordoned.contains(id));
                broker.cordoned_directories = Some(own.collect());
            }
        });
        true
    }

    /// Moves partition leaderships off a broker that is shutting down. Returns true once all active
    /// brokers know the new leaders.
    fn hand_over(&mut self, id: NodeId) -> bool {
        let image = self.head();
        let broker = &image.brokers[&id];
        let leads = || image.topics().flat_map(|it| &it.partitions).any(|it| it.leader == id);
        if broker.is_fenced || !broker.is_shutting_down && !leads() {
            return true;
        }
        let has_begun = broker.is_shutting_down;
        if !has_begun {
            self.keep_doubts(id);
        }
        self.change_broker(id, |broker| broker.is_shutting_down = true);
        let session = self.sessions.get_mut(&id).expect("the heartbeat has renewed it");
        let last = *session.handed_over.get_or_insert(Offset::new(self.next_offset.get() - 1));
        let mut active = self.sessions.iter().filter(|(id, _)| self.head().is_active(**id));
        has_begun && active.all(|(_, session)| session.last_applied >= last)
    }

    /// Call when the log is committed up to `end`. Renews the sessions whose responses were waiting
    /// for a commit.
    pub fn committed(&mut self, now: Now, end: Offset) {
        let before = self.committed.replace(end).or(Some(Offset::ZERO));
        for session in self.sessions.values_mut().filter(|it| it.is_waiting(before)) {
            session.expires = now.instant.after(self.settings.session_timeout);
        }
    }

    /// Probes the brokers that sent their heartbeats on this connection. Call when a connection to
    /// the controller listener closes.
    pub fn connection_closed(&mut self, now: Now, connection: ConnectionId) {
        for session in self.sessions.values_mut() {
            if session.contact == BrokerContact::Connected(connection) {
                session.contact = BrokerContact::ProbeAt(now.instant);
            }
        }
        self.start_probes(now.instant);
    }

    fn start_probes(&mut self, now: Instant) {
        for (id, session) in &mut self.sessions {
            if !matches!(session.contact, BrokerContact::ProbeAt(due) if due <= now) {
                continue;
            }
            let addresses = probed_addresses(&self.head.image().brokers[id], &self.settings);
            // Tokens are random, so that a late result of an earlier controller's probe does not
            // match.
            let (first, count) = (self.prng.next_u64() >> 32, addresses.len() as u64);
            self.probes.extend((first..).zip(addresses));
            session.contact = match count {
                0 => BrokerContact::Unknown,
                _ => BrokerContact::Probing {
                    first,
                    count,
                    pending: count,
                    best: ProbeResult::NeverReached,
                },
            };
        }
    }

    /// The listeners to probe, each with the token for [`Self::probed`].
    pub fn take_probes(&mut self) -> Vec<(u64, Address)> {
        core::mem::take(&mut self.probes)
    }

    pub fn probed(
        &mut self,
        now: Now,
        _settings: &BrokerSettings,
        token: u64,
        result: ProbeResult,
    ) {
        let found = self.sessions.iter_mut().find_map(|(id, session)| {
            session.contact.take_result(token, result).map(|result| (*id, session, result))
        });
        let Some((id, session, result)) = found else { return };
        match result {
            ProbeResult::Refused if !session.is_awaited(now.instant, self.voters.contains(&id)) => {
                return self.end_session(id, "its listener refuses connections");
            }
            // Silence indicates a restart: a new process binds the port long before it responds.
            ProbeResult::Silent if session.is_challenged => {
                return self.end_session(id, "it has restarted");
            }
            _ => {}
        }
        session.is_challenged = false;
        session.contact = BrokerContact::ProbeAt(now.instant.after(PROBE_PAUSE));
    }

    pub(super) fn tick_sessions(&mut self, now: Instant) {
        let timeout = self.settings.session_timeout;
        let pause = now.since(core::mem::replace(&mut self.last_tick, now));
        // Extend the sessions if this process was paused: unread heartbeats may be in its sockets.
        for session in self.sessions.values_mut() {
            if pause > timeout / 2 || session.is_waiting(self.committed) {
                session.expires = session.expires.max(now.after(timeout / 2));
            }
        }
        // Fence in order of expiry, so that the broker heard from last stays eligible to lead.
        while let Some((expires, id)) = self.sessions.iter().map(|(id, it)| (it.expires, *id)).min()
            && expires <= now
        {
            self.end_session(id, "no heartbeat within broker.session.timeout.ms");
        }
        self.start_probes(now);
    }

    pub(super) fn sessions_deadline(&self) -> Option<Instant> {
        let due = self.sessions.values().map(|session| match session.contact {
            BrokerContact::ProbeAt(due) => due.min(session.expires),
            _ => session.expires,
        });
        // Tick regularly, so that a long gap between ticks can only mean that the process was
        // paused.
        Some(due.min()?.min(self.last_tick.after(self.settings.session_timeout / 4)))
    }
}
