//! Removes members that leave or time out.

use std::sync::Arc;

use super::{Change, GroupEpoch, StreamsGroup, StreamsHeartbeat, StreamsHeartbeatRequest};
use crate::coordinator::group::Refused;
use crate::coordinator::group::consumer::AWAY_EPOCH;
use crate::coordinator::group::draft::Draft;
use crate::coordinator::group::turn::Turn;

impl StreamsGroup {
    /// Handles a leaving member's heartbeat, which may also request an application shutdown.
    pub(crate) fn leave(
        &mut self,
        turn: &mut Turn<'_>,
        draft: &mut Draft,
        request: &StreamsHeartbeatRequest,
    ) -> Result<StreamsHeartbeat, Refused> {
        self.check_instance(request)?;
        let id = self.roster.identify(&self.id, &request.member_id)?;
        if request.shutdown {
            self.shutdown_by.get_or_insert_with(|| Arc::clone(&id));
        }
        match request.epoch {
            AWAY_EPOCH => self.go_away(turn, draft, &id),
            _ => self.expel(turn, draft, &id),
        }
        let member_id = request.member_id.clone();
        Ok(StreamsHeartbeat { member_id, epoch: request.epoch, ..Default::default() })
    }

    pub(super) fn remove(&mut self, draft: &mut Draft, id: &Arc<str>) {
        let member = self.roster.member(id).expect("timers end with their member");
        self.endpoint_epoch += i32::from(member.endpoint.is_some());
        self.delete_member(draft, id);
    }

    /// Removes a member and bumps the group epoch, so that its tasks are reassigned.
    pub(crate) fn expel(&mut self, turn: &mut Turn<'_>, draft: &mut Draft, id: &Arc<str>) {
        turn.forget_member(&self.id, id);
        self.remove(draft, id);
        let unknown =
            GroupEpoch { epoch: 0, metadata_hash: 0, ready_epoch: -1, standby_replicas: None };
        let epoch = self.epoch() + 1;
        let next = GroupEpoch { epoch, ..self.epoch.unwrap_or(unknown) };
        self.change(draft, Change::Epoch(Some(next)));
    }

    /// Restarts the session timers of all members, and the rebalance timeouts of members that are
    /// revoking tasks.
    pub(crate) fn start_timers(&self, turn: &mut Turn<'_>) {
        let session = turn.settings.of(&self.id).streams.members.session_timeout;
        self.roster.start_timers(turn, &self.id, |member| (session, member.rebalance_timeout));
    }

    pub(crate) fn stop_timers(&self, turn: &mut Turn<'_>) {
        turn.timers.cancel(&self.gathering());
        self.roster.stop_timers(turn, &self.id);
    }
}
