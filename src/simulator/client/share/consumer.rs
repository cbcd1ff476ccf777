//! A consumer of a share group. It has a session with the leader of each assigned partition. Now
//! and then it closes, vanishes or freezes, and a new member takes its place.

use std::collections::{BTreeMap, BTreeSet};

use super::MILLISECOND;
use super::membership::SimMembership;
use super::responses::SessionResponse;
use super::session::{ConsumerTraits, RENEWALS_FROM, SessionCall, SimShareSession};
use crate::check::settled;
use crate::client::View;
use crate::client::scripted::{ResponseFrame, Round, Script};
use crate::model::Key;
use crate::prng::Prng;
use crate::shares::MEMBER_SESSION_MILLIS;
use crate::types::NodeId;

#[derive(Debug)]
enum ShareConsumerRequest {
    Membership,
    Leave,
    Session(SessionCall),
}

#[derive(Debug)]
pub(super) struct SimShareConsumer {
    traits: ConsumerTraits,
    membership: SimMembership,
    /// The number of members that this consumer has been.
    members: u32,
    /// The leaders that the consumer knows. They may have been deposed.
    leaders: BTreeMap<Key, NodeId>,
    sessions: BTreeMap<NodeId, SimShareSession>,
    pending: Option<ShareConsumerRequest>,
    is_closing: bool,
    is_done: bool,
}

impl SimShareConsumer {
    pub(super) fn new(number: u32, group: usize, prng: &mut Prng) -> Self {
        let version = if prng.percent(75) { RENEWALS_FROM } else { 1 };
        let traits = ConsumerTraits {
            number,
            group,
            version,
            limits_records: version >= RENEWALS_FROM && prng.percent(50),
            records_max: [3, 10, 40, 500][prng.below(4) as usize],
            bytes_max: 2000 << (2 * prng.below(4)),
            separate_percent: [0, 30, 100][prng.below(3) as usize],
        };
        Self {
            traits,
            membership: SimMembership::new(format!("member-{number}-0")),
            members: 1,
            leaders: BTreeMap::new(),
            sessions: BTreeMap::new(),
            pending: None,
            is_closing: false,
            is_done: false,
        }
    }

    fn become_new_member(&mut self) {
        self.membership =
            SimMembership::new(format!("member-{}-{}", self.traits.number, self.members));
        (self.members, self.is_closing) = (self.members + 1, false);
    }

    /// Returns true if the consumer sends nothing in this round.
    fn misbehaves(&mut self, view: &mut View<'_>, round: &mut Round) -> bool {
        if view.winding_down || self.sessions.is_empty() {
            return false;
        }
        match view.prng.below(1000) {
            0..12 => {
                self.is_closing = true;
                return false;
            }
            12..18 => {
                view.model.shares.counts.vanished += 1;
                self.sessions.clear();
                self.become_new_member();
                round.hang_up();
            }
            18..24 => round.rest_nanos += view.prng.below(2 * MEMBER_SESSION_MILLIS) * MILLISECOND,
            _ => return false,
        }
        true
    }

    /// Chooses a broker, and the partitions to fetch from it. If there are none, the consumer has a
    /// session to close there.
    fn choose_broker(&mut self, view: &mut View<'_>) -> Option<(NodeId, BTreeSet<Key>)> {
        if view.prng.percent(2) {
            self.leaders.clear();
        }
        let mut wanted: BTreeMap<NodeId, BTreeSet<Key>> =
            self.sessions.keys().map(|node| (*node, BTreeSet::new())).collect();
        for key in self.membership.assigned.iter().filter(|_| !self.is_closing) {
            let Some(term) = view.model.shares.term(*key) else { continue };
            wanted.entry(*self.leaders.entry(*key).or_insert(term.node)).or_default().insert(*key);
        }
        let chosen = view.prng.below(wanted.len().max(1) as u64) as usize;
        wanted.into_iter().nth(chosen)
    }
}

impl Script for SimShareConsumer {
    fn ask(&mut self, view: &mut View<'_>, round: &mut Round) {
        self.is_done = view.winding_down && settled::check_end(view.model).is_ok();
        round.rest_nanos = 1 + view.prng.below(MILLISECOND);
        if !view.model.shares.is_set_up || self.is_done {
            round.rest_nanos += 2 * MILLISECOND;
            return;
        }
        if self.misbehaves(view, round) {
            return;
        }
        let group = self.traits.group;
        if view.now >= self.membership.beat_at && !self.is_closing {
            self.membership.beat(view, round, group);
            self.pending = Some(ShareConsumerRequest::Membership);
        } else if let Some((node, wanted)) = self.choose_broker(view) {
            let (session, member) = (self.sessions.entry(node).or_default(), &self.membership);
            let call = session.ask(view, round, (&self.traits, &member.id), (node, wanted));
            self.pending = Some(ShareConsumerRequest::Session(call));
        } else if self.is_closing {
            self.membership.leave(round, view.model.shares.groups[group].plan.name);
            self.become_new_member();
            self.pending = Some(ShareConsumerRequest::Leave);
        }
    }

    fn answered(&mut self, view: &mut View<'_>, frame: &ResponseFrame<'_>) -> Result<(), String> {
        let call = match self.pending.take().expect("a request is pending") {
            ShareConsumerRequest::Membership => return self.membership.answered(view, frame),
            ShareConsumerRequest::Leave => return SimMembership::left(frame),
            ShareConsumerRequest::Session(call) => call,
        };
        let (node, is_last, traits) = (call.node, call.is_last, &self.traits);
        let session = self.sessions.get_mut(&node).expect("it has a pending request");
        let mut response = SessionResponse { view, traits, session, call, failed: BTreeSet::new() };
        response.apply(frame)?;
        self.leaders.retain(|key, _| !response.failed.contains(key));
        if is_last {
            view.model.shares.counts.closed += 1;
            self.sessions.remove(&node);
        }
        Ok(())
    }

    fn disconnected(&mut self, view: &mut View<'_>) {
        if let Some(ShareConsumerRequest::Session(call)) = self.pending.take() {
            for key in call.fetched {
                let history = view.model.shares.partition(self.traits.group, key);
                history.lost_fetches.push((call.sent, view.now));
            }
            self.leaders.retain(|_, leader| *leader != call.node);
        }
        view.model.shares.sessions_ended.insert(self.traits.number, view.now);
        self.sessions.clear();
        self.membership.lose_coordinator();
    }

    fn addressee(&self) -> Option<NodeId> {
        let Some(ShareConsumerRequest::Session(call)) = &self.pending else { return None };
        Some(call.node)
    }

    fn is_done(&self) -> bool {
        self.is_done
    }

    fn may_write(&self) -> bool {
        false
    }
}
