//! Removes members that leave or time out.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{AWAY_EPOCH, Change, ConsumerGroup, Owned, Ownership};
use crate::coordinator::group::draft::Draft;
use crate::coordinator::group::timers::Timer;
use crate::coordinator::group::turn::Turn;
use crate::coordinator::group::{GroupError, LeavingMember, Refused};
use crate::types::CollectTree as _;

impl ConsumerGroup {
    /// Looks up a member by id, and checks that it owns `instance_id` if one is given.
    pub(crate) fn identify(
        &self,
        id: &str,
        instance_id: Option<&str>,
    ) -> Result<Arc<str>, Refused> {
        if let Some(name) = instance_id {
            self.check_instance(id, name)?;
        }
        self.roster.identify(&self.id, id)
    }

    /// Looks up the member that a `LeaveGroup` names, possibly by instance id alone.
    pub(crate) fn identify_leaving(&self, member: &LeavingMember) -> Result<Arc<str>, GroupError> {
        let instance_id = member.instance_id.as_deref();
        match instance_id.and_then(|name| self.with_instance(name)) {
            Some(owner) if member.member_id.is_empty() => Ok(Arc::clone(owner)),
            _ => self.identify(&member.member_id, instance_id).map_err(|refused| refused.error),
        }
    }

    /// Handles a static member's temporary leave. Its partitions stay reserved until its session
    /// expires.
    pub(crate) fn go_away(&mut self, turn: &mut Turn<'_>, draft: &mut Draft, id: &Arc<str>) {
        turn.timers.cancel(&Timer::progress(&self.id, id));
        let before = self.roster.ownership(id);
        // Reset the assignment epochs: the member that returns with this instance id starts at
        // epoch 0.
        let assigned: Owned =
            before.assigned.keys().map(|partition| (*partition, 0)).collect_tree();
        let (epoch, revoking) = (AWAY_EPOCH, Owned::new());
        let after = Ownership { epoch, assigned, revoking, ..(*before).clone() };
        self.change(draft, Change::Ownership(Arc::clone(id), Some(Arc::new(after))));
    }

    /// Removes members and bumps the group epoch, so that their partitions are reassigned.
    pub(crate) fn expel(
        &mut self,
        turn: &mut Turn<'_>,
        draft: &mut Draft,
        ids: &BTreeSet<Arc<str>>,
    ) {
        for id in ids {
            assert!(self.roster.member(id).is_some(), "timers end with their member");
            let expression = self.roster.member(id).and_then(|member| member.expression.clone());
            turn.forget_member(&self.id, id);
            self.delete_member(draft, id);
            self.forget_expression(draft, expression.as_ref());
        }
        self.follow_metadata(turn, draft, !ids.is_empty());
    }

    /// Restarts the session timers of all members, and the rebalance timeouts of members that are
    /// revoking partitions.
    pub(crate) fn start_timers(&self, turn: &mut Turn<'_>) {
        let session = turn.settings.of(&self.id).consumer.session_timeout;
        self.roster.start_timers(turn, &self.id, |member| {
            let session = member.classic.as_ref().map_or(session, |said| said.session_timeout);
            (session, member.rebalance_timeout)
        });
    }

    /// Cancels all timers of the group, and stops matching its regular expressions.
    pub(crate) fn stop_timers(&mut self, turn: &mut Turn<'_>) {
        self.resolution = None;
        turn.timers.cancel(&Timer::Resolve(Arc::clone(&self.id)));
        self.roster.stop_timers(turn, &self.id);
    }
}
