//! Heartbeats, fencing and controlled shutdown. Sessions exist only in the active controller.
//!
//! The controller probes brokers that have no heartbeat connection. Fencing a running broker by
//! mistake causes elections but loses no committed record, so a refused connection is sufficient
//! evidence if the address has responded before.

use core::time::Duration;

use super::{ActiveController, ControlError};
use crate::config::BrokerSettings;
use crate::controller::reachability::probed_addresses;
use crate::metadata::{Broker, MILLSTREAM_REPLICATION, metadata_level};
use crate::planted::{Bug, planted};
use crate::trace::Event;
use crate::types::{Address, BrokerEpoch, ConnectionId, Instant, NodeId, Now, Offset, Uuid};

/// Delay between probes. Probes repeat because a dying process may close its listener later than
/// its connections.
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

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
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

#[derive(Debug)]
pub(super) struct BrokerSession {
    expires: Instant,
    /// The response to the broker's latest request is held until the log is committed up to here.
    response_at: Offset,
    contact: BrokerContact,
    /// Set if another incarnation has tried to register this id since the last sign of life.
    is_challenged: bool,
    /// The last other incarnation that tried to register this id, and whether the registered
    /// incarnation has been heard from since.
    rival: Option<(Uuid, bool)>,
    /// Until this time a new controller waits for the first heartbeat and ignores refused probes.
    awaited_until: Option<Instant>,
    last_applied: Offset,
    /// Offset of the last record that moved leaderships away for the broker's shutdown.
    handed_over: Option<Offset>,
}

impl BrokerSession {
    /// Whether the broker's response is waiting for a commit. The broker sends no heartbeat
    /// meanwhile, and a slow quorum must not get it fenced.
    fn is_waiting(&self, committed: Option<Offset>) -> bool {
        committed.is_some_and(|end| end < self.response_at)
    }

    /// Whether to ignore a refused probe: an address that once responded may now be firewalled.
    /// Voters get no such grace period, since their failure may have caused the election.
    fn is_awaited(&self, now: Instant, is_voter: bool) -> bool {
        !is_voter && self.awaited_until.is_some_and(|until| now < until)
    }

    fn new(expires: Instant, contact: BrokerContact) -> Self {
        Self {
            expires,
            contact,
            is_challenged: false,
            rival: None,
            awaited_until: None,
            response_at: Offset::ZERO,
            last_applied: Offset::new(-1),
            handed_over: None,
        }
    }
}

impl ActiveController {
    /// Gives every unfenced broker a full session, and probes it.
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

    /// Changes a registration and the partitions that depend on it.
    fn change_broker(&mut self, id: NodeId, change: impl FnOnce(&mut Broker)) {
        let before = &self.head().brokers[&id];
        let mut after = before.clone();
        change(&mut after);
        if after != *before {
            self.write(vec![self.encoder().broker_change(before, &after)]);
            self.settle_partitions(None);
        }
    }

    /// Ends the registered incarnation's session to admit a new incarnation. Fails if the
    /// registered one may still be running.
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
        // After a power cut the old connection looks open. Only a heartbeat proves a duplicate.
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

    /// # Errors
    /// The broker is not registered with this epoch.
    pub fn heartbeat(
        &mut self,
        now: Now,
        settings: &BrokerSettings,
        connection: ConnectionId,
        beat: &BrokerBeat,
    ) -> Result<BrokerStanding, ControlError> {
        let id = beat.broker;
        let broker = self.check_epoch(id, beat.epoch)?;
        let may_unfence = broker.is_fenced && !broker.is_shutting_down;
        let is_millstream = broker.features.contains_key(MILLSTREAM_REPLICATION);
        let is_caught_up = beat.last_applied.get() >= beat.epoch.get();
        self.renew_session(now.instant, id, connection).last_applied = beat.last_applied;
        if !self.note_directories(beat) {
            self.fence(id, "all of its log directories have failed");
        } else if beat.wants_fence {
            self.fence(id, "it has asked for that");
        } else if may_unfence && is_caught_up && !beat.wants_shutdown {
            self.events.push(Event::Cluster(format!("unfenced broker {id}")));
            self.change_broker(id, |broker| broker.is_fenced = false);
            if is_millstream {
                self.grow_internal_topics(settings);
            }
        }
        let may_shut_down = beat.wants_shutdown && self.hand_over(id);
        if may_shut_down {
            self.end_session(id, "it is shutting down");
        } else {
            // The response waits for the records of this heartbeat too.
            self.renew_session(now.instant, id, connection);
        }
        let is_fenced = self.head().brokers[&id].is_fenced;
        Ok(BrokerStanding { is_caught_up, is_fenced, may_shut_down })
    }

    /// Applies the failed and cordoned directories of a heartbeat. Returns false if all directories
    /// have failed, which Kafka's records cannot express.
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

    /// Moves a broker's leaderships away. Returns true once all active brokers know the new
    /// leaders.
    fn hand_over(&mut self, id: NodeId) -> bool {
        let image = self.head();
        let broker = &image.brokers[&id];
        let leads = || image.topics().flat_map(|it| &it.partitions).any(|it| it.leader == id);
        if broker.is_fenced || !broker.is_shutting_down && !leads() {
            return true;
        }
        let has_begun = broker.is_shutting_down;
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

    /// Call when a connection to the controller listener closes.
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
            // Random tokens keep late results for an earlier controller term from matching.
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
            // A restarted process binds the port long before it responds.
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
        // After a pause of this process, heartbeats may be waiting in its sockets.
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
        // Tick regularly, so that a paused process can be distinguished from an idle one.
        Some(due.min()?.min(self.last_tick.after(self.settings.session_timeout / 4)))
    }
}
