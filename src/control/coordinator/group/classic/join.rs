//! JoinGroup.

use core::time::Duration;
use std::sync::Arc;

use super::members::{Member, Members};
use super::records::group_record;
use super::{ClassicGroup, PendingReplacement};
use crate::coordinator::group::append::{Purpose, Replacement};
use crate::coordinator::group::timers::Timer;
use crate::coordinator::group::turn::Turn;
use crate::coordinator::group::{
    AppendFailure, GroupError, GroupState, JoinRefused, JoinRequest, Joined, ReplyId, Response,
    Settings,
};
use crate::types::Uuid;

/// How long a new member's `JoinGroup` may wait, as in Kafka. New members send no heartbeats, so
/// only this timeout detects that the client is gone.
const NEW_MEMBER_TIMEOUT: Duration = Duration::from_secs(300);

/// Maximum number of characters of the client id or instance id that are copied into a new member
/// id. Without a limit, the member id could exceed the maximum length of a protocol string.
const MEMBER_ID_PREFIX_CHARACTERS: usize = 255;

impl JoinRequest {
    /// Validates the fields that do not depend on the group's state.
    pub(crate) fn check(&self, settings: &Settings) -> Result<(), GroupError> {
        let limits = settings.classic.session_timeout_min..=settings.classic.session_timeout_max;
        if self.group.is_empty() {
            return Err(GroupError::InvalidGroupId);
        }
        if !limits.contains(&self.session_timeout) {
            return Err(GroupError::InvalidSessionTimeout);
        }
        Ok(())
    }

    /// Whether the request names a protocol type and a protocol, as a group's first member must.
    pub(crate) fn has_protocols(&self) -> bool {
        !self.protocol_type.is_empty() && !self.protocols.is_empty()
    }
}

impl ClassicGroup {
    pub(crate) fn join(&mut self, turn: &mut Turn<'_>, request: JoinRequest, reply: ReplyId) {
        if !self.has_room(turn.settings, &request.member_id) {
            self.remove(turn, &request.member_id);
            refuse(turn, reply, GroupError::GroupMaxSizeReached, "");
            self.try_complete_join(turn);
        } else if !self.can_take(&request) {
            refuse(turn, reply, GroupError::InconsistentGroupProtocol, &request.member_id);
        } else if request.member_id.is_empty() {
            self.join_new(turn, request, reply);
        } else if request.instance_id.is_none() && self.pending.contains(&*request.member_id) {
            self.add_member(turn, request.member_id.as_str().into(), &request, reply);
        } else {
            self.join_again(turn, &request, reply);
        }
    }

    /// Whether the group has room for the member (`group.max.size`). During a rebalance only the
    /// members that have already rejoined count, so an oversized group shrinks to the limit.
    fn has_room(&self, settings: &Settings, member_id: &str) -> bool {
        let most = settings.classic.members_max;
        let member = self.members.get(member_id);
        match self.state {
            GroupState::Empty => true,
            GroupState::PreparingRebalance => {
                member.is_some_and(Member::is_joining) || self.members.joining() < most
            }
            _ => member.is_some() || self.members.len() < most,
        }
    }

    fn can_take(&self, request: &JoinRequest) -> bool {
        match self.state {
            GroupState::Empty => request.has_protocols(),
            _ => {
                self.protocol_type.as_ref() == Some(&request.protocol_type)
                    && self.members.supports(&request.protocols)
            }
        }
    }

    fn join_new(&mut self, turn: &mut Turn<'_>, request: JoinRequest, reply: ReplyId) {
        let prefix = request.instance_id.as_ref().unwrap_or(&request.client_id);
        let prefix: String = prefix.chars().take(MEMBER_ID_PREFIX_CHARACTERS).collect();
        let unique = Uuid::from_random(|| turn.prng.next_u64());
        let id: Arc<str> = format!("{prefix}-{unique}").into();
        let owner = request.instance_id.as_ref().and_then(|name| self.members.with_instance(name));
        if let Some(old) = owner.cloned() {
            self.join_replacing(turn, old, id, request, reply);
        } else if request.takes_member_id && request.instance_id.is_none() {
            self.pending.insert(id.clone());
            let timer = Timer::Member(self.id.clone(), id.clone());
            turn.set_timer(timer, request.session_timeout);
            refuse(turn, reply, GroupError::MemberIdRequired, &id);
        } else {
            self.add_member(turn, id, &request, reply);
        }
    }

    fn add_member(
        &mut self,
        turn: &mut Turn<'_>,
        id: Arc<str>,
        request: &JoinRequest,
        reply: ReplyId,
    ) {
        self.pending.remove(&id);
        if self.members.is_empty() {
            self.protocol_type = Some(request.protocol_type.clone());
            self.leader = Some(id.clone());
        }
        if let Some(gathering) = &mut self.gathering {
            gathering.grew = true;
        }
        self.members.add(Member::joining(id.clone(), request));
        self.members.join(&id, request, reply);
        turn.set_timer(Timer::Member(self.id.clone(), id), NEW_MEMBER_TIMEOUT);
        self.rebalance(turn);
    }

    fn join_again(&mut self, turn: &mut Turn<'_>, request: &JoinRequest, reply: ReplyId) {
        let id = &request.member_id;
        if let Err(error) = self.members.check(id, request.instance_id.as_deref()) {
            return refuse(turn, reply, error, id);
        }
        let leads = self.is_leader(id);
        let known = self.members.get(id).is_some_and(|member| member.matches(request));
        // An unchanged request means that the member missed the response, so resend it. The
        // exception is a stable group's leader, which rejoins to force a rebalance when topics
        // change.
        let may_resend = self.state == GroupState::CompletingRebalance
            || (self.state == GroupState::Stable && !leads);
        if known && may_resend {
            return turn.respond(reply, Response::Join(Ok(self.joined(id, leads))));
        }
        self.await_join(turn, id, request, reply);
        self.rebalance(turn);
    }

    /// Parks a member's `JoinGroup` until the next generation starts. If the member already has one
    /// parked, that older request is rejected, since the client has abandoned it.
    fn await_join(&mut self, turn: &mut Turn<'_>, id: &str, request: &JoinRequest, reply: ReplyId) {
        if let Some(before) = self.members.join(id, request, reply) {
            refuse(turn, before, GroupError::RebalanceInProgress, id);
        }
    }

    /// Handles a static member that rejoins under a new member id. If the group is stable and keeps
    /// its protocol, no rebalance is needed: only the group's record changes.
    fn join_replacing(
        &mut self,
        turn: &mut Turn<'_>,
        old: Arc<str>,
        new: Arc<str>,
        request: JoinRequest,
        reply: ReplyId,
    ) {
        let mut after = self.members.clone();
        replace(&mut after, &old, &new, &request);
        after.join(&new, &request, reply);
        let stays = self.state == GroupState::Stable && after.voted_protocol() == self.protocol;
        if !stays {
            self.replace_member(turn, &old, &new, &request);
            self.await_join(turn, &new, &request, reply);
            return self.rebalance(turn);
        }
        if let Some(pending) = &mut self.replacing {
            return pending.held.push((request, reply));
        }
        self.replacing = Some(PendingReplacement { member_id: new.clone(), held: Vec::new() });
        let members: Vec<_> =
            after.iter().map(|member| (member, member.assignment.clone())).collect();
        let leader = if self.is_leader(&old) { Some(&new) } else { self.leader.as_ref() };
        let record = group_record(self, leader.map(|id| &**id), &members);
        let (group, generation) = (self.id.clone(), self.generation);
        let replacement = Replacement { group, generation, old, new, request, reply };
        turn.append(Vec::new(), vec![record], Purpose::Replace(Box::new(replacement)));
    }

    /// Finishes replacing a static member once the append of the group's record has ended. Returns
    /// the `JoinGroup` requests to process again: those that were held during the append, and the
    /// replacement's own request if the group has changed meanwhile.
    pub(crate) fn replaced(
        &mut self,
        turn: &mut Turn<'_>,
        replacement: Replacement,
        result: Result<(), AppendFailure>,
    ) -> Vec<(JoinRequest, ReplyId)> {
        let Replacement { generation, old, new, request, reply, .. } = replacement;
        // `None` if the group was converted to the consumer protocol during the append, and has
        // become classic again since.
        let pending = self.replacing.take_if(|pending| pending.member_id == new);
        let instance_id = request.instance_id.as_deref().unwrap_or_default();
        let stays = pending.is_some()
            && self.state == GroupState::Stable
            && self.generation == generation
            && self.members.with_instance(instance_id) == Some(&old);
        let mut again = pending.map(|pending| pending.held).unwrap_or_default();
        if let Err(failure) = result {
            refuse(turn, reply, failure.of_group(), "");
        } else if stays {
            let joined = self.take_over(turn, &old, &new, &request);
            turn.respond(reply, Response::Join(Ok(joined)));
        } else {
            again.insert(0, (request, reply));
        }
        again
    }

    fn take_over(
        &mut self,
        turn: &mut Turn<'_>,
        old: &Arc<str>,
        new: &Arc<str>,
        request: &JoinRequest,
    ) -> Joined {
        let led = self.is_leader(old);
        self.replace_member(turn, old, new, request);
        if request.can_skip_assignment {
            return Joined { skip_assignment: led, ..self.joined(new, led) };
        }
        // A client before KIP-814 computes an assignment whenever it is named as leader. Name the
        // old member id as leader, so that the client acts as a follower.
        let leader = if led { old.as_ref().to_owned() } else { self.joined(new, false).leader };
        Joined { leader, ..self.joined(new, false) }
    }

    /// Replaces the member id `old` by `new`, and fences the pending requests of `old`.
    fn replace_member(
        &mut self,
        turn: &mut Turn<'_>,
        old: &Arc<str>,
        new: &Arc<str>,
        request: &JoinRequest,
    ) {
        let fenced = GroupError::FencedInstanceId;
        if let Some(reply) = self.members.take_join(old) {
            refuse(turn, reply, fenced, old);
        }
        self.answer_sync(turn, old, Err(fenced));
        turn.timers.cancel(&Timer::Member(self.id.clone(), old.clone()));
        replace(&mut self.members, old, new, request);
        if self.is_leader(old) {
            self.leader = Some(new.clone());
        }
        if self.unsynced.remove(old) {
            self.unsynced.insert(new.clone());
        }
        self.expect_heartbeat(turn, new);
    }
}

fn replace(members: &mut Members, old: &str, new: &Arc<str>, request: &JoinRequest) {
    let before = members.remove(old).expect("the owner of a lasting name is a member");
    let mut after = Member::joining(new.clone(), request);
    after.assignment = before.assignment;
    after.is_new = false;
    members.add(after);
}

pub(crate) fn refuse(turn: &mut Turn<'_>, reply: ReplyId, error: GroupError, member_id: &str) {
    let member_id = member_id.to_owned();
    turn.respond(reply, Response::Join(Err(JoinRefused { error, member_id })));
}
