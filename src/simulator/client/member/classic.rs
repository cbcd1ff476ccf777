//! The classic group protocol: members join a generation, and their leader assigns partitions.

use std::collections::BTreeSet;

use super::{Member, MemberRequest, Next, REBALANCE_MILLIS, SESSION_MILLIS, TOPIC};
use crate::client::{View, Wants, response};
use crate::protocol::messages::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicPartition,
};
use crate::protocol::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use crate::protocol::messages::join_group::{
    JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse,
};
use crate::protocol::messages::leave_group::{LeaveGroupRequest, MemberIdentity};
use crate::protocol::messages::sync_group::{
    SyncGroupRequest, SyncGroupRequestAssignment, SyncGroupResponse,
};
use crate::protocol::{Array, ErrorCode, Message, Writer};

const JOIN_VERSION: i16 = 9;
const SYNC_VERSION: i16 = 5;
const HEARTBEAT_VERSION: i16 = 4;
const LEAVE_VERSION: i16 = 5;

impl Member {
    /// Sends the next group request. Returns false if none is due.
    pub(super) fn ask_classic(
        &mut self,
        view: &View<'_>,
        wants: &mut Wants,
        next: Next,
        is_due: bool,
        partitions: i32,
    ) -> bool {
        let (group_id, id) = (self.group, self.id.clone());
        match next {
            Next::Join => self.join(wants, view.model.pace() as i32),
            Next::Sync => self.sync(wants, partitions),
            Next::Beat if self.leaves => {
                let members = [MemberIdentity { member_id: &id, ..Default::default() }];
                let members = Array::new(&members);
                let request = LeaveGroupRequest { group_id, members, ..Default::default() };
                self.ask(wants, LEAVE_VERSION, &request, MemberRequest::Leave);
            }
            Next::Beat if is_due => {
                self.beat_at = view.now;
                let request = HeartbeatRequest {
                    group_id,
                    generation_id: self.epoch,
                    member_id: &id,
                    ..Default::default()
                };
                self.ask(wants, HEARTBEAT_VERSION, &request, MemberRequest::Beat);
            }
            Next::Beat => return false,
        }
        true
    }

    fn join(&mut self, wants: &mut Wants, pace: i32) {
        // An eager rebalance revokes all partitions.
        self.positions.clear();
        let topics = Array::new(&[TOPIC]);
        let metadata = versioned(&ConsumerProtocolSubscription { topics, ..Default::default() });
        let protocols = [JoinGroupRequestProtocol { name: "range", metadata: &metadata }];
        let id = self.id.clone();
        let request = JoinGroupRequest {
            group_id: self.group,
            session_timeout_ms: SESSION_MILLIS as i32 * pace,
            rebalance_timeout_ms: REBALANCE_MILLIS * pace,
            member_id: &id,
            protocol_type: "consumer",
            protocols: Array::new(&protocols),
            ..Default::default()
        };
        self.ask(wants, JOIN_VERSION, &request, MemberRequest::Join);
    }

    /// Handles a JoinGroup response: either a new generation, or a member id to rejoin with.
    pub(super) fn joined(&mut self, frame: &[u8], correlation: i32) -> Result<(), String> {
        let answer: JoinGroupResponse<'_> = response(frame, JOIN_VERSION, correlation)?;
        let needs_id = answer.error_code == ErrorCode::MemberIdRequired.code();
        if needs_id || self.is_fine(answer.error_code)? {
            answer.member_id.clone_into(&mut self.id);
        }
        if answer.error_code == 0 {
            self.epoch = answer.generation_id;
            self.members = answer.members.iter().map(|it| it.member_id.to_owned()).collect();
            self.classic = Some(Next::Sync);
        }
        Ok(())
    }

    /// Sends SyncGroup. The leader assigns the partitions round-robin.
    fn sync(&mut self, wants: &mut Wants, partitions: i32) {
        let members = self.members.clone();
        let share = |(at, _): (usize, &String)| {
            let own: Vec<i32> =
                (0..partitions).filter(|it| *it as usize % members.len() == at).collect();
            let partitions = Array::new(&own);
            let assigned = [TopicPartition { topic: TOPIC, partitions }];
            let assigned_partitions = Array::new(&assigned);
            versioned(&ConsumerProtocolAssignment { assigned_partitions, ..Default::default() })
        };
        let shares: Vec<Vec<u8>> = members.iter().enumerate().map(share).collect();
        let assignments: Vec<_> = members
            .iter()
            .zip(&shares)
            .map(|(member_id, assignment)| SyncGroupRequestAssignment { member_id, assignment })
            .collect();
        let id = self.id.clone();
        let request = SyncGroupRequest {
            group_id: self.group,
            generation_id: self.epoch,
            member_id: &id,
            protocol_type: Some("consumer"),
            protocol_name: Some("range"),
            assignments: Array::new(&assignments),
            ..Default::default()
        };
        self.ask(wants, SYNC_VERSION, &request, MemberRequest::Sync);
    }

    pub(super) fn synced(
        &mut self,
        view: &mut View<'_>,
        frame: &[u8],
        correlation: i32,
    ) -> Result<(), String> {
        let answer: SyncGroupResponse<'_> = response(frame, SYNC_VERSION, correlation)?;
        if !self.is_fine(answer.error_code)? {
            return Ok(());
        }
        let bytes = answer.assignment.get(2..).unwrap_or_default();
        let mut partitions = BTreeSet::new();
        if !bytes.is_empty() {
            let assignment = ConsumerProtocolAssignment::decode(bytes, 0);
            let assignment = assignment.map_err(|error| format!("an assignment: {error}"))?;
            let topics = assignment.assigned_partitions.iter();
            partitions.extend(topics.flat_map(|topic| topic.partitions));
        }
        self.assign(view, partitions);
        (self.classic, self.beat_at) = (Some(Next::Beat), view.now);
        Ok(())
    }

    /// Handles a Heartbeat response. On a rebalance, the member may commit before it gives up its
    /// partitions.
    pub(super) fn beaten(
        &mut self,
        view: &mut View<'_>,
        frame: &[u8],
        correlation: i32,
    ) -> Result<(), String> {
        let answer: HeartbeatResponse = response(frame, HEARTBEAT_VERSION, correlation)?;
        self.is_fine(answer.error_code)?;
        self.commits_first = self.classic == Some(Next::Join) && view.prng.percent(60);
        Ok(())
    }
}

/// Encodes a message in version 0, with the version as a prefix.
fn versioned<'a>(message: &impl Message<'a>) -> Vec<u8> {
    let mut writer = Writer::new();
    message.encode(0, &mut writer).expect("it is small");
    [&[0, 0], writer.bytes()].concat()
}
