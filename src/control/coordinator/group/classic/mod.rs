//! Groups of the classic protocol: members join for each generation, and their leader computes the
//! assignment.

mod describe;
mod join;
mod members;
mod rebalance;
mod records;
mod session;
mod sync;

use core::time::Duration;
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) use self::join::refuse;
pub(super) use self::members::Member;
use self::members::Members;
pub(super) use self::records::{group_tombstone, recorded_group};
use super::draft::Draft;
use super::timers::Timer;
use super::turn::Turn;
use super::{
    CommitRequest, GroupError, GroupState, JoinRefused, JoinRequest, Joined, JoinedMember, ReplyId,
    Response, embedded,
};
use crate::types::{Now, Timestamp};

/// The protocol type of consumers, whose metadata the broker can read.
pub(super) const CONSUMER: &str = "consumer";

/// State of the initial rebalance delay, during which a previously empty group waits for more
/// members to join.
#[derive(Clone, Copy, Debug)]
pub(super) struct Gathering {
    /// Length of the current wait.
    pub(super) delay: Duration,
    /// How much longer the delay may be extended.
    pub(super) remaining: Duration,
    /// A member joined during the current wait.
    pub(super) grew: bool,
}

/// A static member's change of member id, while the group's new record is being appended.
#[derive(Clone, Debug)]
pub(super) struct PendingReplacement {
    /// The new member id. It is unique, so it identifies the append.
    member_id: Arc<str>,
    /// `JoinGroup` requests of other rejoining static members, held until this append ends. Each
    /// record lists all members, so their records depend on this one's outcome.
    held: Vec<(JoinRequest, ReplyId)>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct ClassicGroup {
    pub(super) id: Arc<str>,
    pub(super) state: GroupState,
    /// The initial rebalance delay. Set only in `PreparingRebalance`, and only if the group was
    /// empty before.
    pub(super) gathering: Option<Gathering>,
    pub(super) state_timestamp: Option<Timestamp>,
    pub(super) generation: i32,
    pub(super) protocol_type: Option<String>,
    pub(super) protocol: Option<String>,
    pub(super) leader: Option<Arc<str>>,
    pub(crate) members: Members,
    /// Member ids that were handed out but not yet used to join (KIP-394).
    pub(super) pending: BTreeSet<Arc<str>>,
    /// Members of this generation that have not yet sent `SyncGroup`.
    pub(super) unsynced: BTreeSet<Arc<str>>,
    /// The generation whose assignment is being appended. If the leader repeats its `SyncGroup`
    /// meanwhile, the second assignment is ignored, so that members receive the one in the log.
    pub(super) assigning: Option<i32>,
    /// The topics that this generation's consumers subscribe to; `None` if unknown.
    pub(super) subscribed: Option<BTreeSet<String>>,
    /// The group has a record in the log, or one is being appended.
    pub(super) recorded: bool,
    /// Set while the record for a static member's new member id is being appended. Converting the
    /// group to the consumer protocol clears this, even if the append is still pending.
    pub(super) replacing: Option<PendingReplacement>,
}

impl ClassicGroup {
    pub(super) fn new(id: Arc<str>) -> Self {
        Self { id, ..Self::default() }
    }

    /// Takes over the members of a consumer protocol group, with their assignments.
    pub(super) fn adopt(&mut self, now: Now, generation: i32, members: Vec<Member>) {
        members.into_iter().for_each(|member| self.members.add(member));
        self.state = GroupState::Stable;
        self.state_timestamp = Some(now.timestamp);
        self.generation = generation;
        self.protocol_type = Some(CONSUMER.to_owned());
        self.protocol = self.members.voted_protocol();
        self.subscribed = self.subscriptions();
        self.recorded = true;
    }

    /// Prepares the conversion to another protocol: stops the timers, makes waiting members rejoin,
    /// and deletes the record.
    pub(super) fn dissolve(&mut self, turn: &mut Turn<'_>, draft: &mut Draft) {
        self.stop_timers(turn);
        self.refuse_waiting(GroupError::RebalanceInProgress, &mut |reply, response| {
            turn.respond(reply, response);
        });
        (self.gathering, self.assigning) = (None, None);
        self.pending.clear();
        self.unsynced.clear();
        if self.recorded {
            draft.add(group_tombstone(&self.id), None);
        }
    }

    /// Responds to all waiting requests with `error`.
    pub(super) fn refuse_waiting(
        &mut self,
        error: GroupError,
        respond: &mut impl FnMut(ReplyId, Response),
    ) {
        let ids: Vec<_> = self.members.iter().map(|member| member.id.clone()).collect();
        for id in ids {
            if let Some(reply) = self.members.take_join(&id) {
                let refused = JoinRefused { error, member_id: id.as_ref().to_owned() };
                respond(reply, Response::Join(Err(refused)));
            }
            let member = self.members.get_mut(&id).expect("listed above");
            if let Some(reply) = member.sync.take() {
                respond(reply, Response::Sync(Err(error)));
            }
        }
        for (request, reply) in self.replacing.take().into_iter().flat_map(|pending| pending.held) {
            let refused = JoinRefused { error, member_id: request.member_id };
            respond(reply, Response::Join(Err(refused)));
        }
    }

    /// Whether the group must rebalance after loading: it exceeds `members_max`, or it has no
    /// leader because it was just converted from the consumer protocol.
    pub(super) fn has_to_gather(&self, members_max: usize) -> bool {
        let is_led = self.members.is_empty() || self.leader.is_some();
        self.members.len() > members_max || !is_led
    }

    /// Restarts the session timers of all members.
    pub(super) fn start_timers(&self, turn: &mut Turn<'_>) {
        self.members.iter().for_each(|member| self.expect_heartbeat(turn, &member.id));
    }

    pub(super) fn stop_timers(&self, turn: &mut Turn<'_>) {
        turn.timers.cancel(&Timer::Join(self.id.clone()));
        turn.timers.cancel(&Timer::Sync(self.id.clone()));
        let members = self.members.iter().map(|member| &member.id).chain(&self.pending);
        members.for_each(|id| turn.timers.cancel(&Timer::Member(self.id.clone(), id.clone())));
    }

    pub(super) fn enter(&mut self, turn: &Turn<'_>, state: GroupState) {
        self.state = state;
        self.state_timestamp = Some(turn.now.timestamp);
    }

    /// Whether the group has state of its own, as opposed to only committed offsets.
    pub(super) fn exists(&self) -> bool {
        self.recorded || self.state != GroupState::Empty || !self.pending.is_empty()
    }

    pub(super) fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_deref() == Some(member_id)
    }

    pub(super) fn of_consumers(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    /// Whether any member subscribes to the topic. True if the members are consumers whose
    /// subscriptions are unknown.
    pub(super) fn is_subscribed(&self, topic: &str) -> bool {
        self.subscribed.as_ref().map_or(self.of_consumers(), |topics| topics.contains(topic))
    }

    pub(super) fn subscriptions(&self) -> Option<BTreeSet<String>> {
        let mut topics = BTreeSet::new();
        if !self.of_consumers() || (self.protocol.is_none() && !self.members.is_empty()) {
            return None;
        }
        for member in self.members.iter() {
            let metadata = member.metadata(self.protocol.as_deref());
            topics.extend(embedded::Subscription::decode(&metadata).ok()?.topics);
        }
        Some(topics)
    }

    /// Accepts an offset commit from a member of the current generation, or from any client if the
    /// group is empty.
    pub(super) fn check_commit(&self, request: &CommitRequest) -> Result<(), GroupError> {
        let member_id = request.member_id.as_str();
        let instance_id = request.instance_id.as_deref();
        let is_empty = self.state == GroupState::Empty;
        // Manually assigned consumers and admin tools commit to empty groups.
        if request.generation < 0 && is_empty {
            return Ok(());
        }
        if request.is_anonymous() {
            return Err(GroupError::UnknownMemberId);
        }
        self.members.check(member_id, instance_id)?;
        if request.generation != self.generation {
            return Err(GroupError::IllegalGeneration);
        }
        match self.state {
            GroupState::CompletingRebalance => Err(GroupError::RebalanceInProgress),
            _ => Ok(()),
        }
    }

    pub(super) fn expect_heartbeat(&self, turn: &mut Turn<'_>, member_id: &str) {
        if let Some(member) = self.members.get(member_id) {
            let timer = Timer::Member(self.id.clone(), member.id.clone());
            turn.set_timer(timer, member.session_timeout);
        }
    }

    /// Removes a member or a pending member id. Its waiting requests get `UnknownMemberId`, so that
    /// a client that is still running rejoins.
    pub(super) fn remove(&mut self, turn: &mut Turn<'_>, member_id: &str) {
        if let Some(reply) = self.members.take_join(member_id) {
            refuse(turn, reply, GroupError::UnknownMemberId, "");
        }
        self.answer_sync(turn, member_id, Err(GroupError::UnknownMemberId));
        let removed = self.members.remove(member_id);
        let pending = self.pending.take(member_id);
        if let Some(id) = removed.map(|member| member.id).or(pending) {
            turn.timers.cancel(&Timer::Member(self.id.clone(), id));
        }
        self.synced(turn, member_id);
        if self.is_leader(member_id) {
            self.leader = self.members.iter().next().map(|member| member.id.clone());
        }
    }

    /// Builds a member's `JoinGroup` response for the current generation. `with_members` adds the
    /// member list, which only the leader gets.
    pub(super) fn joined(&self, member_id: &str, with_members: bool) -> Joined {
        let members = self.members.iter().filter(|_| with_members);
        Joined {
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.as_deref().unwrap_or_default().to_owned(),
            member_id: member_id.to_owned(),
            skip_assignment: false,
            members: members
                .map(|member| JoinedMember {
                    member_id: member.id.as_ref().to_owned(),
                    instance_id: member.instance_id.clone(),
                    metadata: member.metadata(self.protocol.as_deref()),
                })
                .collect(),
        }
    }
}
