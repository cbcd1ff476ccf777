//! Fetches the partitions that one shard follows from one leader, using an incremental fetch
//! session with one call in flight. The cost of a call depends on the number of partitions that
//! changed, not on the number followed.
//!
//! A fetch offset acknowledges the records before it. A partition that received records is
//! therefore *unsettled*: no further fetch is sent until the shard has reported the partition's
//! durable position. In a disk quorum it may instead report a position *ahead* of its disk, which
//! names both offsets. Fetches are then short, so that the next one can tell the disk's progress.
//!
//! A *relayed* fetcher makes no calls. It reports its steps to a shared connection: see `relay.rs`.

use core::ops::Range;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use super::requests::{self, SessionChanges};
use super::{FetchPosition, FollowerId, ReportedStep, RetryPause, StepReport};
use crate::config::ReplicationSettings;
use crate::metadata::Image;
use crate::planted::{Bug, planted};
use crate::protocol::Call;
use crate::types::{Instant, LeaderEpoch, Map, Offset, TopicPartition};

/// How long a newly followed partition waits for a fetch that the leader is holding (a long poll).
/// After that, the fetch is aborted by replacing its connection.
const PATIENCE: Duration = Duration::from_millis(3);
/// How long a call that the leader should answer promptly may run before it can be interrupted.
const PATIENCE_FOR_SHORT_CALLS: Duration = Duration::from_secs(2);
/// After a partition is added, fetches use the short `EAGER_WAIT` for this long. Partitions are
/// added in bursts. A long fetch would have to be interrupted for each further partition, and every
/// interruption loses the fetch session.
const EAGER_FOR: Duration = Duration::from_millis(300);
const EAGER_WAIT: Duration = Duration::from_millis(10);
/// While a partition is ahead of its disk, a fetch waits for this fraction of the time since a disk
/// last made progress, and at least for the shortest time that it can name.
const AHEAD_WAIT_SHARE: u32 = 16;
const AHEAD_WAIT_MIN: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, Debug)]
pub struct FetcherContext<'a> {
    pub now: Instant,
    pub own: FollowerId,
    pub image: &'a Image,
    pub settings: &'a ReplicationSettings,
    /// Limit on the response size, in addition to the configured one.
    pub memory_bytes: usize,
}

/// The start or end of the leader's log. The value is the ListOffsets timestamp.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetLookup {
    LogStart = -2,
    LogEnd = -1,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FetcherCall {
    Fetch,
    ListOffsets,
}

/// The next step of a followed partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FollowerStep {
    /// Waits for the shard to report the partition's durable position.
    Settle,
    Fetch(FetchPosition),
    LookUp(OffsetLookup),
    PauseUntil(Instant),
    /// Idle until [`ReplicaFetcher::follow`] is called after a truncation or in a later epoch.
    Rest,
}

#[derive(Debug)]
struct FollowedPartition {
    leader_epoch: LeaderEpoch,
    step: FollowerStep,
    /// Set once `step` has been sent to the leader. Until then, responses refer to an earlier step
    /// and must be ignored (KAFKA-18991).
    is_sent: bool,
    /// Set from the first fetch step in this epoch, or since [`ReplicaFetcher::start_over`].
    has_fetched: bool,
    /// The token of the last report of `step` to a carrier. `None` if the partition was followed
    /// anew since.
    reported: Option<u64>,
    pause: RetryPause,
    /// The leader's committed offsets, from its log start offset to its high watermark.
    committed: Range<Offset>,
}

#[derive(Debug)]
struct CallInFlight {
    kind: FetcherCall,
    token: u64,
    /// The earliest time at which a new partition may interrupt the call.
    interruptible_from: Instant,
    interrupt_at: Option<Instant>,
    /// Set once `interrupt_at` has passed, while the shard waits for a replacement connection.
    is_overdue: bool,
}

/// The partitions whose positions are ahead of their disks.
#[derive(Debug, Default)]
struct AheadOfDisk {
    partitions: BTreeSet<TopicPartition>,
    /// When the first call with one of them was made, or a disk last made progress.
    since: Option<Instant>,
    /// Those whose progress a carrier is yet to be told.
    unreported: BTreeSet<TopicPartition>,
}

#[derive(Debug, Default)]
pub struct ReplicaFetcher {
    partitions: Map<TopicPartition, FollowedPartition>,
    ahead: AheadOfDisk,
    unsettled: BTreeSet<TopicPartition>,
    paused: BTreeSet<(Instant, TopicPartition)>,
    lookups: BTreeMap<TopicPartition, OffsetLookup>,
    /// Partitions whose state has changed since it was last sent to the leader's fetch session.
    changed: BTreeSet<TopicPartition>,
    /// Mirror of the leader's fetch session.
    session: Map<TopicPartition, FetchPosition>,
    session_id: i32,
    session_epoch: i32,
    /// Set if a partition of the session was followed anew, and so may have missed its offsets.
    /// The leader repeats unchanged offsets only in a new session.
    is_session_stale: bool,
    version: Option<i16>,
    in_flight: Option<CallInFlight>,
    retry_at: Instant,
    pause: RetryPause,
    eager_until: Instant,
    is_relayed: bool,
    /// While either is set, the next report does not wait for unsettled partitions.
    is_hurried: bool,
    has_withdrawn: bool,
}

impl ReplicaFetcher {
    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// Starts fetching a partition. If it is already being fetched, fetching restarts at the local
    /// log end offset.
    pub fn follow(&mut self, now: Instant, id: TopicPartition, leader_epoch: LeaderEpoch) {
        if self.partitions.get(&id).is_none_or(|it| it.leader_epoch != leader_epoch) {
            self.unfollow(id);
            let followed = FollowedPartition {
                leader_epoch,
                step: FollowerStep::Rest,
                is_sent: false,
                has_fetched: false,
                reported: None,
                pause: RetryPause::default(),
                committed: Range::default(),
            };
            self.partitions.insert(id, followed);
        }
        self.set_step(id, FollowerStep::Settle);
        self.partitions.entry(id).and_modify(|it| it.reported = None);
        self.is_session_stale |= self.session.contains_key(&id);
        (self.retry_at, self.pause) = (now, RetryPause::default());
        self.eager_until = now.after(EAGER_FOR);
        self.hurry(now);
    }

    /// Schedules the interruption of a fetch that is waiting at the leader, so that the next fetch
    /// can soon report a change.
    pub fn hurry(&mut self, now: Instant) {
        self.is_hurried = true;
        if let Some(call) = &mut self.in_flight {
            call.interrupt_at.get_or_insert(now.after(PATIENCE).max(call.interruptible_from));
        }
    }

    pub fn unfollow(&mut self, id: TopicPartition) {
        self.set_step(id, FollowerStep::Rest);
        self.has_withdrawn |= self.partitions.remove(&id).is_some();
    }

    pub fn set_step(&mut self, id: TopicPartition, step: FollowerStep) {
        let Some(followed) = self.partitions.get_mut(&id) else { return };
        followed.is_sent = false;
        match std::mem::replace(&mut followed.step, step) {
            FollowerStep::Settle => _ = self.unsettled.remove(&id),
            FollowerStep::LookUp(_) => _ = self.lookups.remove(&id),
            FollowerStep::PauseUntil(until) => _ = self.paused.remove(&(until, id)),
            FollowerStep::Fetch(it) if it.durable.is_some() => {
                _ = self.ahead.partitions.remove(&id)
            }
            FollowerStep::Fetch(_) | FollowerStep::Rest => {}
        }
        match step {
            FollowerStep::Settle => _ = self.unsettled.insert(id),
            FollowerStep::LookUp(lookup) => _ = self.lookups.insert(id, lookup),
            FollowerStep::PauseUntil(until) => _ = self.paused.insert((until, id)),
            FollowerStep::Fetch(position) => {
                followed.has_fetched = true;
                self.ahead.partitions.extend(position.durable.map(|_| id));
            }
            FollowerStep::Rest => {}
        }
        self.changed.insert(id);
    }

    /// The partitions that are ahead of their disks, each with the leader's log start offset.
    pub fn ahead(&self) -> impl Iterator<Item = (TopicPartition, Offset)> {
        self.ahead.partitions.iter().map(|id| (*id, self.partitions[id].committed.start))
    }

    pub fn is_ahead(&self) -> bool {
        !self.ahead.partitions.is_empty()
    }

    /// Takes the progress of a partition that is ahead of its disk. Unlike a new step, it leaves the
    /// response to a fetch in flight valid.
    pub fn synced(&mut self, now: Instant, id: TopicPartition, position: FetchPosition) {
        let Some(FollowedPartition { step: FollowerStep::Fetch(known), .. }) =
            self.partitions.get_mut(&id)
        else {
            return;
        };
        let updated =
            FetchPosition { durable: position.durable, log_start: position.log_start, ..*known };
        if known.durable.is_none() || *known == updated || known.offset != position.offset {
            return;
        }
        (*known, self.ahead.since) = (updated, Some(now));
        if position.durable.is_none() {
            self.ahead.partitions.remove(&id);
        }
        if self.is_relayed { &mut self.ahead.unreported } else { &mut self.changed }.insert(id);
    }

    /// Forgets the partition's fetches in this epoch, and the offsets that they returned.
    pub fn start_over(&mut self, id: TopicPartition) {
        self.set_step(id, FollowerStep::Settle);
        if let Some(followed) = self.partitions.get_mut(&id) {
            (followed.has_fetched, followed.committed) = (false, Range::default());
        }
    }

    pub fn is_paused(&self, id: TopicPartition) -> bool {
        self.partitions.get(&id).is_some_and(|it| matches!(it.step, FollowerStep::PauseUntil(_)))
    }

    pub fn has_fetched(&self, id: TopicPartition) -> bool {
        self.partitions.get(&id).is_some_and(|it| it.has_fetched)
    }

    /// Pauses a partition after a failure. Returns whether the failures are persistent.
    pub fn back_off(&mut self, now: Instant, id: TopicPartition, pause_max: Duration) -> bool {
        let Some(FollowedPartition { pause, .. }) = self.partitions.get_mut(&id) else {
            return false;
        };
        let (until, is_lasting) = (now.after(pause.next(pause_max)), pause.is_lasting());
        self.set_step(id, FollowerStep::PauseUntil(until));
        is_lasting
    }

    /// Records that the shard has applied a partition's part of a response.
    pub fn progressed(&mut self, id: TopicPartition) {
        if let Some(followed) = self.partitions.get_mut(&id) {
            followed.pause = RetryPause::default();
        }
        self.set_step(id, FollowerStep::Settle);
    }

    pub fn set_committed(&mut self, id: TopicPartition, committed: Range<Offset>) {
        if let Some(followed) = self.partitions.get_mut(&id) {
            followed.committed = committed;
        }
    }

    pub fn leader_high_watermarks(&self) -> impl Iterator<Item = (TopicPartition, Offset)> {
        self.partitions.iter().map(|(id, it)| (*id, it.committed.end))
    }

    /// Returns a partition whose position must be reported before the next call, together with the
    /// leader's committed offset range for it.
    pub fn next_unsettled(&mut self, now: Instant) -> Option<(TopicPartition, Range<Offset>)> {
        if self.in_flight.is_some() {
            return None;
        }
        self.end_pauses(now);
        self.unsettled.first().map(|id| (*id, self.partitions[id].committed.clone()))
    }

    /// Between two calls, unsettles the partitions whose pause is over.
    pub fn end_pauses(&mut self, now: Instant) {
        while self.in_flight.is_none()
            && let Some(&(_, id)) = self.paused.first().filter(|(until, _)| *until <= now)
        {
            self.set_step(id, FollowerStep::Settle);
        }
    }

    /// When the next retry, interrupt or report is due.
    pub fn deadline(&self) -> Option<Instant> {
        if let Some(call) = &self.in_flight {
            return call.interrupt_at.filter(|_| !call.is_overdue);
        }
        let retry = match self.is_relayed {
            true => self.has_report().then_some(Instant::new(0)),
            false => self.has_call().then_some(self.retry_at),
        };
        self.paused.first().map(|(until, _)| *until).into_iter().chain(retry).min()
    }

    pub fn is_calling(&self) -> bool {
        self.in_flight.is_some()
    }

    pub fn has_call(&self) -> bool {
        let is_idle = self.session.is_empty() && self.changed.is_empty() && self.lookups.is_empty();
        self.in_flight.is_none() && self.unsettled.is_empty() && !is_idle
    }

    /// Whether the call in flight is due to be interrupted. The shard then opens another
    /// connection, and calls [`Self::interrupt`] once that connection is ready.
    pub fn wants_interrupt(&mut self, now: Instant) -> bool {
        let Some(call) = &mut self.in_flight else { return false };
        call.is_overdue = call.interrupt_at.is_some_and(|at| at <= now);
        call.is_overdue
    }

    /// Abandons the call in flight if its interrupt is due.
    pub fn interrupt(&mut self, now: Instant) -> bool {
        let call = self.in_flight.take_if(|call| call.interrupt_at.is_some_and(|at| at <= now));
        call.map(|_| self.end_session()).is_some()
    }

    pub fn next_call(&mut self, context: &FetcherContext<'_>, token: u64) -> Option<Call> {
        let now = context.now;
        if !self.has_call() || now < self.retry_at {
            return None;
        }
        self.ahead.since = self.is_ahead().then(|| self.ahead.since.unwrap_or(now));
        let (kind, call, wait) = if self.lookups.is_empty() {
            let (changes, wait) = (self.session_changes()?, self.wait(context));
            (FetcherCall::Fetch, requests::fetch(context, self.version, &changes, wait), wait)
        } else {
            let lookups = self.lookups.iter().map(|(id, lookup)| {
                let followed = self.partitions.get_mut(id).expect("it has a step");
                followed.is_sent = true;
                (*id, (followed.leader_epoch, *lookup))
            });
            let call = requests::list_offsets(context, &lookups.collect::<Vec<_>>());
            (FetcherCall::ListOffsets, call, Duration::ZERO)
        };
        let interruptible_from =
            if wait > EAGER_WAIT { now } else { now.after(PATIENCE_FOR_SHORT_CALLS) };
        self.in_flight = Some(CallInFlight {
            kind,
            token,
            interruptible_from,
            interrupt_at: None,
            is_overdue: false,
        });
        Some(call)
    }

    /// The fetch's maximum wait, shortened so that the fetch returns before the next retry of a
    /// partition.
    fn wait(&self, context: &FetcherContext<'_>) -> Duration {
        let retry = self.paused.first().map(|(until, _)| until.since(context.now));
        let eager = (context.now < self.eager_until).then_some(EAGER_WAIT);
        let stalled = self.ahead.since.map(|since| context.now.since(since));
        let ahead = stalled.map(|time| (time / AHEAD_WAIT_SHARE).max(AHEAD_WAIT_MIN));
        retry
            .into_iter()
            .chain(eager)
            .chain(ahead)
            .fold(context.settings.fetch_wait_max, Duration::min)
    }

    /// Collects the changes that the next fetch must make to the leader's session, and applies them
    /// to the local mirror. Returns `None` if no partition is left to fetch.
    fn session_changes(&mut self) -> Option<SessionChanges> {
        if self.is_session_stale {
            self.end_session();
        }
        let (id, epoch) = (self.session_id, self.session_epoch);
        let mut changes = SessionChanges { id, epoch, ..SessionChanges::default() };
        while let Some(id) = self.changed.pop_first() {
            match self.partitions.get_mut(&id) {
                Some(FollowedPartition {
                    step: FollowerStep::Fetch(position), is_sent, ..
                }) => {
                    *is_sent = true;
                    if self.session.insert(id, *position) != Some(*position) {
                        changes.fetched.push((id, *position));
                    }
                }
                _ => changes.forgotten.extend(self.session.remove(&id).map(|_| (id, ()))),
            }
        }
        if self.session.is_empty() {
            self.end_session();
            return None;
        }
        Some(changes)
    }

    /// Makes the next fetch a full one, which replaces the session at the leader.
    fn end_session(&mut self) {
        (self.session_epoch, self.version, self.is_session_stale) = (0, None, false);
        self.changed.extend(self.session.drain().map(|(id, _)| id));
    }

    /// Completes the call with this token. Returns `None` if it was abandoned.
    pub fn answered(&mut self, token: u64) -> Option<FetcherCall> {
        self.in_flight.take_if(|call| call.token == token).map(|call| call.kind)
    }

    /// Backs off after a whole call has failed. Returns whether the failures are persistent.
    pub fn failed(&mut self, now: Instant, pause_max: Duration) -> bool {
        self.end_session();
        self.retry_at = now.after(self.pause.next(pause_max));
        self.pause.is_lasting()
    }

    /// Advances the session after a fetch response. Session id 0 means that the leader has no room
    /// for a session.
    pub fn fetched(&mut self, version: i16, session_id: i32) {
        self.session_epoch = self.session_epoch.checked_add(1).unwrap_or(1);
        if session_id == 0 {
            self.end_session();
        }
        (self.session_id, self.version) = (session_id, Some(version));
        self.pause = RetryPause::default();
    }

    /// Whether a partition's part of a fetch response refers to its current position.
    pub fn expects_records(&self, id: TopicPartition) -> bool {
        self.partitions.get(&id).is_some_and(|it| match it.step {
            FollowerStep::Fetch(_) => it.is_sent,
            FollowerStep::Settle => planted(Bug::AcceptStaleFetch),
            _ => false,
        })
    }

    /// The lookups in the ListOffsets request in flight.
    pub fn sent_lookups(&self) -> Vec<(TopicPartition, OffsetLookup)> {
        let sent = self.lookups.iter().filter(|(id, _)| self.partitions[*id].is_sent);
        sent.map(|(id, lookup)| (*id, *lookup)).collect()
    }
}

impl ReplicaFetcher {
    pub fn is_relayed(&self) -> bool {
        self.is_relayed
    }

    /// Call it between two calls.
    pub fn join_relay(&mut self, now: Instant) {
        self.is_relayed = true;
        self.change_connection(now);
    }

    /// Returns the report that withdraws all partitions from the shared connection.
    pub fn leave_relay(&mut self, now: Instant) -> StepReport {
        self.is_relayed = false;
        self.change_connection(now);
        let steps = self.changed.iter().map(|id| (*id, None)).collect();
        StepReport { token: 0, steps, synced: Vec::new(), is_hurried: true }
    }

    fn change_connection(&mut self, now: Instant) {
        self.end_session();
        self.ahead.unreported.clear();
        for (id, followed) in &mut self.partitions {
            (followed.is_sent, followed.reported) = (false, None);
            self.changed.insert(*id);
        }
        self.eager_until = now.after(EAGER_FOR);
    }

    fn has_report(&self) -> bool {
        self.has_steps() || !self.ahead.unreported.is_empty()
    }

    fn has_steps(&self) -> bool {
        !self.changed.is_empty()
            && (self.unsettled.is_empty() || self.is_hurried || self.has_withdrawn)
    }

    pub fn next_report(&mut self, token: u64) -> Option<StepReport> {
        if !self.has_report() {
            return None;
        }
        let synced = core::mem::take(&mut self.ahead.unreported).into_iter();
        let synced = synced.filter_map(|id| match self.partitions.get(&id)?.step {
            FollowerStep::Fetch(position) if !self.changed.contains(&id) => Some((id, position)),
            _ => None,
        });
        let synced = synced.collect();
        if !self.has_steps() {
            return Some(StepReport { token, synced, ..StepReport::default() });
        }
        let report = |it: &mut FollowedPartition| {
            it.is_sent = true;
            let is_new = it.reported.replace(token).is_none();
            ReportedStep { leader_epoch: it.leader_epoch, step: it.step, is_new }
        };
        let changed = core::mem::take(&mut self.changed).into_iter();
        let steps = changed.map(|id| (id, self.partitions.get_mut(&id).map(report))).collect();
        self.has_withdrawn = false;
        Some(StepReport { token, steps, synced, is_hurried: core::mem::take(&mut self.is_hurried) })
    }

    /// Whether a relayed result with this token answers the partition's current step. If not, the
    /// carrier gets a later report anyway.
    pub fn awaits_relay(&self, id: TopicPartition, token: u64) -> bool {
        self.partitions.get(&id).is_some_and(|it| it.is_sent && it.reported == Some(token))
    }
}
