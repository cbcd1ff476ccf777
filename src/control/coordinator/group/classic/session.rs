//! Member sessions: heartbeats, `LeaveGroup` and session expiry.

use super::ClassicGroup;
use super::members::Member;
use crate::coordinator::group::turn::Turn;
use crate::coordinator::group::{GroupError, GroupState, HeartbeatRequest, LeavingMember, Left};

impl ClassicGroup {
    pub(crate) fn heartbeat(
        &mut self,
        turn: &mut Turn<'_>,
        request: &HeartbeatRequest,
    ) -> Result<(), GroupError> {
        self.members.check(&request.member_id, request.instance_id.as_deref())?;
        if request.generation != self.generation {
            return Err(GroupError::IllegalGeneration);
        }
        self.expect_heartbeat(turn, &request.member_id);
        match self.state {
            GroupState::PreparingRebalance => Err(GroupError::RebalanceInProgress),
            _ => Ok(()),
        }
    }

    pub(crate) fn leave(&mut self, turn: &mut Turn<'_>, members: Vec<LeavingMember>) -> Vec<Left> {
        let left: Vec<Left> = members
            .into_iter()
            .map(|LeavingMember { member_id, instance_id, .. }| {
                let result = self.leave_one(turn, &member_id, instance_id.as_deref());
                Left { member_id, instance_id, result }
            })
            .collect();
        if left.iter().any(|member| member.result.is_ok()) {
            self.member_went(turn);
        }
        left
    }

    fn leave_one(
        &mut self,
        turn: &mut Turn<'_>,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<(), GroupError> {
        // Admin clients remove static members by instance id alone.
        let owner = instance_id.and_then(|name| self.members.with_instance(name)).cloned();
        let member_id = match owner {
            Some(owner) if member_id.is_empty() => owner,
            _ if self.pending.contains(member_id) => member_id.into(),
            _ => {
                self.members.check(member_id, instance_id)?;
                member_id.into()
            }
        };
        self.remove(turn, &member_id);
        Ok(())
    }

    fn member_went(&mut self, turn: &mut Turn<'_>) {
        if self.state != GroupState::Empty {
            self.rebalance(turn);
        }
    }

    /// Handles the session timeout of a member, or of a member id that was never used to join.
    pub(crate) fn session_ended(&mut self, turn: &mut Turn<'_>, member_id: &str) {
        let waits = |member: &Member| {
            // Do not expire a member that is waiting for a response: it cannot send heartbeats, and
            // the response restarts its session. For a new member this timer is the join timeout,
            // which does apply.
            !member.is_new && (member.is_joining() || member.sync.is_some())
        };
        if self.members.get(member_id).is_some_and(waits) {
            return;
        }
        let was_pending = self.pending.contains(member_id);
        self.remove(turn, member_id);
        match self.state {
            // As in Kafka, this also ends the initial rebalance delay.
            GroupState::PreparingRebalance if self.all_joined() => self.complete_join(turn),
            GroupState::PreparingRebalance => {}
            _ if was_pending => {}
            _ => self.member_went(turn),
        }
    }
}
