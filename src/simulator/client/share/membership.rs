//! A share consumer's membership in its group.

use std::collections::BTreeSet;

use super::MILLISECOND;
use crate::client::View;
use crate::client::scripted::{ResponseFrame, Round};
use crate::client::transactional::succeeded;
use crate::model::Key;
use crate::protocol::messages::find_coordinator::{
    FindCoordinatorRequest, FindCoordinatorResponse,
};
use crate::protocol::messages::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use crate::protocol::{Array, ErrorCode};

const FIND_VERSION: i16 = 3;
const HEARTBEAT_VERSION: i16 = 1;
const JOINING: i32 = 0;
const LEAVING: i32 = -1;

#[derive(Debug, Default)]
pub(super) struct SimMembership {
    pub(super) id: String,
    pub(super) assigned: BTreeSet<Key>,
    epoch: i32,
    has_coordinator: bool,
    /// Set if the last heartbeat was answered, so that the next one may omit the subscription.
    is_known: bool,
    pub(super) beat_at: u64,
}

impl SimMembership {
    pub(super) fn new(id: String) -> Self {
        Self { id, ..Self::default() }
    }

    pub(super) fn lose_coordinator(&mut self) {
        (self.has_coordinator, self.is_known, self.beat_at) = (false, false, 0);
    }

    pub(super) fn beat(&mut self, view: &View<'_>, round: &mut Round, group: usize) {
        let plan = &view.model.shares.groups[group].plan;
        if !self.has_coordinator {
            let request = FindCoordinatorRequest { key: plan.name, ..Default::default() };
            return round.send(FIND_VERSION, &request);
        }
        let request = ShareGroupHeartbeatRequest {
            group_id: plan.name,
            member_id: &self.id,
            member_epoch: self.epoch,
            rack_id: None,
            subscribed_topic_names: (!self.is_known).then_some(Array::new(&plan.topics)),
        };
        round.send(HEARTBEAT_VERSION, &request);
    }

    /// Sends the last heartbeat. Pass its response to [`SimMembership::left`].
    pub(super) fn leave(&self, round: &mut Round, group_id: &str) {
        let request = ShareGroupHeartbeatRequest {
            group_id,
            member_id: &self.id,
            member_epoch: LEAVING,
            ..Default::default()
        };
        round.send(HEARTBEAT_VERSION, &request);
    }

    pub(super) fn left(frame: &ResponseFrame<'_>) -> Result<(), String> {
        let error = frame.decode::<ShareGroupHeartbeatResponse<'_>>()?.error_code;
        if error != ErrorCode::UnknownMemberId.code() {
            succeeded("the last ShareGroupHeartbeat", error)?;
        }
        Ok(())
    }

    pub(super) fn answered(
        &mut self,
        view: &View<'_>,
        frame: &ResponseFrame<'_>,
    ) -> Result<(), String> {
        if !self.has_coordinator {
            let error = frame.decode::<FindCoordinatorResponse<'_>>()?.error_code;
            self.has_coordinator = succeeded("FindCoordinator", error)?;
            self.beat_at = view.now + if self.has_coordinator { 0 } else { MILLISECOND };
            return Ok(());
        }
        let response: ShareGroupHeartbeatResponse<'_> = frame.decode()?;
        let fencings = [ErrorCode::UnknownMemberId, ErrorCode::FencedMemberEpoch];
        if self.epoch != JOINING && fencings.iter().any(|it| it.code() == response.error_code) {
            (self.epoch, self.is_known) = (JOINING, false);
            self.assigned.clear();
            return Ok(());
        }
        if !succeeded("ShareGroupHeartbeat", response.error_code)? {
            self.lose_coordinator();
            self.beat_at = view.now + MILLISECOND;
            return Ok(());
        }
        if response.member_epoch < self.epoch.max(1) {
            return Err(format!("member epoch {} follows {}", response.member_epoch, self.epoch));
        }
        (self.epoch, self.is_known) = (response.member_epoch, true);
        let interval = response.heartbeat_interval_ms as u64 * MILLISECOND / view.model.pace();
        self.beat_at = frame.sent + interval;
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.iter();
            self.assigned = topics
                .flat_map(|it| it.partitions.iter().map(move |at| (it.topic_id, at)))
                .collect();
        }
        Ok(())
    }
}
