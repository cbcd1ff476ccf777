//! Static members, which keep their tasks across a restart that is shorter than their session.

use std::sync::Arc;

use super::{Change, Ownership, Profile, StreamsGroup, StreamsHeartbeatRequest};
use crate::coordinator::group::consumer::AWAY_EPOCH;
use crate::coordinator::group::draft::Draft;
use crate::coordinator::group::ownership::{MemberState, Owned};
use crate::coordinator::group::timers::Timer;
use crate::coordinator::group::turn::Turn;
use crate::coordinator::group::{GroupError, Refused};
use crate::types::CollectTree as _;

impl Profile {
    /// Whether a change from `before` needs a new assignment. A static member may return with
    /// another address or client id without one.
    pub(super) fn rebalances_after(&self, before: &Self) -> bool {
        self.instance_id.is_none()
            || self.topology_epoch != before.topology_epoch
            || self.process_id != before.process_id
            || self.rack_id != before.rack_id
            || self.client_tags != before.client_tags
    }
}

impl StreamsGroup {
    /// Checks that the sender may use its instance id. Returns the member that a join replaces.
    pub(super) fn check_instance(
        &self,
        request: &StreamsHeartbeatRequest,
    ) -> Result<Option<Arc<str>>, Refused> {
        let Some(name) = &request.instance_id else { return Ok(None) };
        let (id, joins) = (request.member_id.as_str(), request.epoch == 0);
        // The sender comes first, so that a regular heartbeat needs no search.
        let sender = self.roster.members.get_key_value(id);
        let mut members = sender.into_iter().chain(&self.roster.members);
        let owner = members.find(|(_, it)| it.instance_id.as_ref() == Some(name)).map(|it| it.0);
        let is_away = |owner: &str| self.roster.ownership(owner).epoch == AWAY_EPOCH;
        let (error, message) = match owner {
            None if joins => return Ok(None),
            // Unlike in Kafka, the owner may join again: its first response may have been lost.
            Some(owner) if **owner == *id => return Ok(joins.then(|| Arc::clone(owner))),
            Some(owner) if joins && sender.is_none() && is_away(owner) => {
                return Ok(Some(Arc::clone(owner)));
            }
            Some(owner) => (
                if joins { GroupError::UnreleasedInstanceId } else { GroupError::FencedInstanceId },
                format!("Instance id {name} belongs to member {owner}."),
            ),
            None => (GroupError::UnknownMemberId, format!("Instance id {name} is unknown.")),
        };
        Err(Refused::new(error, message))
    }

    /// Handles a temporary leave. The member's tasks stay reserved until its session expires.
    pub(super) fn go_away(&mut self, turn: &mut Turn<'_>, draft: &mut Draft, id: &Arc<str>) {
        turn.timers.cancel(&Timer::progress(&self.id, id));
        let before = self.roster.ownership(id);
        let after = Ownership {
            epoch: AWAY_EPOCH,
            previous_epoch: before.previous_epoch,
            state: MemberState::Stable,
            // The member returns with epoch 0, and no assignment epoch may exceed that.
            assigned: before.assigned.keys().map(|task| (task.clone(), 0)).collect_tree(),
            revoking: Owned::new(),
        };
        self.change(draft, Change::Ownership(Arc::clone(id), Some(Arc::new(after))));
    }

    /// Moves the records of a static member to its new member id. The old timers keep running,
    /// since the join can still fail.
    pub(super) fn replace(&mut self, draft: &mut Draft, old: &Arc<str>, new: &Arc<str>) {
        let (profile, target) = (self.roster.member(old).cloned(), self.roster.target(old));
        let ownership =
            Ownership { epoch: 0, previous_epoch: 0, ..(*self.roster.ownership(old)).clone() };
        self.remove(draft, old);
        self.change(draft, Change::Member(Arc::clone(new), profile));
        self.change(draft, Change::Target(Arc::clone(new), Some(target)));
        self.change(draft, Change::Ownership(Arc::clone(new), Some(Arc::new(ownership))));
    }
}
