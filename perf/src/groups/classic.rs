//! A member of a classic group that only rebalances and sends heartbeats.

use std::time::Instant;

use millstream::client::groups::{Membership, committed};
use millstream::client::{ClientError, Cluster, Connection};
use millstream::protocol::messages::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicPartition,
};
use millstream::protocol::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use millstream::protocol::messages::join_group::{
    JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse,
};
use millstream::protocol::messages::sync_group::{
    SyncGroupRequest, SyncGroupRequestAssignment, SyncGroupResponse,
};
use millstream::protocol::{Array, ErrorCode, Message, Writer};

use super::ANSWER_MAX;

const PROTOCOL_TYPE: &str = "consumer";
const ASSIGNOR: &str = "range";
const SESSION_TIMEOUT_MS: i32 = 30_000;
const REBALANCE_TIMEOUT_MS: i32 = 60_000;

/// A member subscribed to one topic.
pub(super) struct Classic {
    connection: Connection,
    group: String,
    topic: String,
    membership: Membership,
    /// Number of joins so far. Sent as user data, since changed metadata triggers a rebalance.
    joined: u64,
}

impl Classic {
    pub(super) fn new(address: &str, group: &str, topic: &str) -> Result<Self, ClientError> {
        // Wait until the group has a coordinator, which is the only broker.
        committed(&mut Cluster::new(address)?, group)?;
        Ok(Self {
            connection: Connection::open(address, ANSWER_MAX)?,
            group: group.to_owned(),
            topic: topic.to_owned(),
            membership: Membership { id: String::new(), generation: -1 },
            joined: 0,
        })
    }

    /// Takes part in a rebalance. Returns when the JoinGroup and SyncGroup responses arrived.
    pub(super) fn rebalance(&mut self) -> Result<(Instant, Instant), ClientError> {
        self.joined += 1;
        let (topics, user_data) = ([self.topic.as_str()], self.joined.to_be_bytes());
        let metadata = versioned(&ConsumerProtocolSubscription {
            topics: Array::new(&topics),
            user_data: Some(&user_data),
            ..Default::default()
        })?;
        let protocols = [JoinGroupRequestProtocol { name: ASSIGNOR, metadata: &metadata }];
        loop {
            let request = JoinGroupRequest {
                group_id: &self.group,
                session_timeout_ms: SESSION_TIMEOUT_MS,
                rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
                member_id: &self.membership.id,
                protocol_type: PROTOCOL_TYPE,
                protocols: Array::new(&protocols),
                ..Default::default()
            };
            let answer = self.connection.call(&request)?;
            let told = Instant::now();
            let response: JoinGroupResponse<'_> = answer.decode()?;
            let id = response.member_id.to_owned();
            self.membership = Membership { id, generation: response.generation_id };
            match ErrorCode::from_code(response.error_code) {
                Some(ErrorCode::None) => {}
                Some(ErrorCode::MemberIdRequired) => continue,
                _ => return Err(ClientError::refused("joining", response.error_code, None)),
            }
            let members: Vec<&str> = response.members.iter().map(|it| it.member_id).collect();
            self.sync(&members)?;
            return Ok((told, Instant::now()));
        }
    }

    /// Sends SyncGroup. The group's leader assigns one partition to each of `members`.
    fn sync(&mut self, members: &[&str]) -> Result<(), ClientError> {
        let mut shares = Vec::new();
        for partition in 0..members.len() as i32 {
            let partitions = [partition];
            let of = TopicPartition { topic: &self.topic, partitions: Array::new(&partitions) };
            shares.push(versioned(&ConsumerProtocolAssignment {
                assigned_partitions: Array::new(&[of]),
                ..Default::default()
            })?);
        }
        let assignments: Vec<SyncGroupRequestAssignment<'_>> = members
            .iter()
            .zip(&shares)
            .map(|(member_id, assignment)| SyncGroupRequestAssignment { member_id, assignment })
            .collect();
        let request = SyncGroupRequest {
            group_id: &self.group,
            generation_id: self.membership.generation,
            member_id: &self.membership.id,
            protocol_type: Some(PROTOCOL_TYPE),
            protocol_name: Some(ASSIGNOR),
            assignments: Array::new(&assignments),
            ..Default::default()
        };
        let answer = self.connection.call(&request)?;
        let response: SyncGroupResponse<'_> = answer.decode()?;
        match (response.error_code, response.assignment.is_empty()) {
            (0, false) => Ok(()),
            (0, true) => Err(ClientError::Invalid("a member got no partition".to_owned())),
            (code, _) => Err(ClientError::refused("the share of a member", code, None)),
        }
    }

    pub(super) fn beat(&mut self) -> Result<(), ClientError> {
        let request = HeartbeatRequest {
            group_id: &self.group,
            generation_id: self.membership.generation,
            member_id: &self.membership.id,
            ..Default::default()
        };
        let answer = self.connection.call(&request)?;
        match answer.decode::<HeartbeatResponse>()?.error_code {
            0 => Ok(()),
            code => Err(ClientError::refused("heartbeat", code, None)),
        }
    }
}

/// Encodes a consumer protocol message in version 0, with the version as a prefix.
fn versioned<'a>(message: &impl Message<'a>) -> Result<Vec<u8>, ClientError> {
    let mut writer = Writer::new();
    message.encode(0, &mut writer)?;
    Ok([&0i16.to_be_bytes(), writer.bytes()].concat())
}
