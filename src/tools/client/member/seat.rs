//! A member's place in a group of the classic protocol: joining, assigning and leaving.

use core::time::Duration;
use std::collections::BTreeMap;

use super::assignment::{ASSIGNORS, assign};
use crate::client::group_description::assigned;
use crate::client::groups::{Membership, NamedPartition, ask};
use crate::client::{ClientError, Cluster, grouped};
use crate::protocol::messages::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicPartition,
};
use crate::protocol::messages::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use crate::protocol::messages::leave_group::{LeaveGroupRequest, MemberIdentity};
use crate::protocol::messages::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment};
use crate::protocol::{Array, ErrorCode, Message, Writer};
use crate::types::CollectTree as _;

const PROTOCOL_TYPE: &str = "consumer";
/// Session timeout: how long the coordinator waits for a heartbeat before it evicts this member. By
/// default, brokers require at least 6 s.
const SESSION_TIMEOUT_MS: i32 = 10_000;
/// How long the coordinator waits for this member to rejoin in a rebalance before dropping the
/// member.
const REBALANCE_TIMEOUT_MS: i32 = 30_000;
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(in crate::client) struct Seat {
    pub(in crate::client) group: String,
    pub(in crate::client) topics: Vec<String>,
    /// The client for coordinator requests.
    pub(in crate::client) cluster: Cluster,
    pub(in crate::client) membership: Membership,
}

impl Seat {
    pub(in crate::client) fn new(group: &str, topics: Vec<String>, cluster: Cluster) -> Self {
        let membership = Membership { id: String::new(), generation: -1 };
        Self { group: group.to_owned(), topics, cluster, membership }
    }

    /// Joins the next generation, and returns this member's partitions.
    pub(in crate::client) fn join(&mut self) -> Result<Vec<NamedPartition>, ClientError> {
        let (assignor, members) = self.ask_to_join()?;
        let shares = match members.is_empty() {
            true => BTreeMap::new(),
            false => self.share_out(&assignor, &members)?,
        };
        self.sync(&assignor, &shares)
    }

    /// Sends JoinGroup and waits for the next generation. Returns the assignor and, if this member
    /// is the leader, every member's subscribed topics.
    fn ask_to_join(&mut self) -> Result<(String, BTreeMap<String, Vec<String>>), ClientError> {
        let topics: Vec<&str> = self.topics.iter().map(String::as_str).collect();
        let subscription =
            ConsumerProtocolSubscription { topics: Array::new(&topics), ..Default::default() };
        let metadata = versioned(&subscription)?;
        let protocols =
            ASSIGNORS.map(|name| JoinGroupRequestProtocol { name, metadata: &metadata });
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
            let what = format!("could not join group {}", self.group);
            let (membership, joined) =
                ask(&mut self.cluster, &self.group, &request, |answer, response| {
                    let id = response.member_id.to_owned();
                    let membership = Membership { id, generation: response.generation_id };
                    match ErrorCode::from_code(response.error_code) {
                        Some(ErrorCode::None) => {}
                        Some(ErrorCode::MemberIdRequired) => return Ok((membership, None)),
                        _ => return Err(answer.refused(&what, response.error_code, None)),
                    }
                    let members = response.members.iter().map(|member| {
                        (member.member_id.to_owned(), topics_wanted(member.metadata))
                    });
                    let assignor = response.protocol_name.unwrap_or_default().to_owned();
                    Ok((membership, Some((assignor, members.collect_tree()))))
                })?;
            self.membership = membership;
            if let Some(joined) = joined {
                return Ok(joined);
            }
        }
    }

    /// Computes and encodes every member's assignment. Only the group leader calls this.
    fn share_out(
        &mut self,
        assignor: &str,
        wanted: &BTreeMap<String, Vec<String>>,
    ) -> Result<BTreeMap<String, Vec<u8>>, ClientError> {
        let mut partitions = BTreeMap::new();
        for topic in self.cluster.topics()? {
            if wanted.values().any(|topics| topics.contains(&topic.name)) {
                partitions.insert(topic.name, topic.partitions.len() as i32);
            }
        }
        let shares = assign(assignor, wanted, &partitions);
        let encoded = shares.into_iter().map(|(member, share)| Ok((member, encode_share(&share)?)));
        encoded.collect()
    }

    fn sync(
        &mut self,
        assignor: &str,
        shares: &BTreeMap<String, Vec<u8>>,
    ) -> Result<Vec<NamedPartition>, ClientError> {
        let assignments: Vec<SyncGroupRequestAssignment<'_>> = shares
            .iter()
            .map(|(member_id, assignment)| SyncGroupRequestAssignment { member_id, assignment })
            .collect();
        let request = SyncGroupRequest {
            group_id: &self.group,
            generation_id: self.membership.generation,
            member_id: &self.membership.id,
            protocol_type: Some(PROTOCOL_TYPE),
            protocol_name: Some(assignor),
            assignments: Array::new(&assignments),
            ..Default::default()
        };
        let what = || format!("no assignment from group {}", self.group);
        ask(&mut self.cluster, &self.group, &request, |answer, response| {
            answer.check(response.error_code, what).map(|()| assigned(response.assignment))
        })
    }
}

impl Drop for Seat {
    /// Sends LeaveGroup, so that the other members need not wait for the session timeout.
    fn drop(&mut self) {
        if self.membership.id.is_empty() {
            return;
        }
        let member_id = self.membership.id.as_str();
        let reason = Some("the consumer was closed");
        let members = [MemberIdentity { member_id, reason, ..Default::default() }];
        let members = Array::new(&members);
        let request = LeaveGroupRequest { group_id: &self.group, member_id, members };
        self.cluster.set_timeout(LEAVE_TIMEOUT);
        // Ignore errors: the session timeout removes the member anyway.
        let _ = ask(&mut self.cluster, &self.group, &request, |_, _| Ok(()));
    }
}

/// Encodes a consumer protocol message in version 0, prefixed with the version number.
fn versioned<'a>(message: &impl Message<'a>) -> Result<Vec<u8>, ClientError> {
    let mut writer = Writer::new();
    message.encode(0, &mut writer)?;
    Ok([&0i16.to_be_bytes(), writer.bytes()].concat())
}

/// Decodes a member's subscribed topics. Returns an empty list if the bytes are not in the consumer
/// protocol's format.
fn topics_wanted(metadata: &[u8]) -> Vec<String> {
    let subscription = metadata.get(2..).unwrap_or_default();
    let decoded = ConsumerProtocolSubscription::decode(subscription, 0);
    decoded.iter().flat_map(|it| it.topics).map(str::to_owned).collect()
}

fn encode_share(share: &[NamedPartition]) -> Result<Vec<u8>, ClientError> {
    let topics = grouped(share.iter().map(|(topic, index)| (topic, *index)));
    let partitions: Vec<TopicPartition<'_>> = topics
        .iter()
        .map(|(topic, partitions)| TopicPartition { topic, partitions: Array::new(partitions) })
        .collect();
    let assigned_partitions = Array::new(&partitions);
    versioned(&ConsumerProtocolAssignment { assigned_partitions, ..Default::default() })
}
