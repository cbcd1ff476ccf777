//! The log record of a classic group. One record holds all members.

use std::sync::Arc;

use super::ClassicGroup;
use super::members::{Member, Members};
use crate::coordinator::group::records::{as_millis, encode, millis, timestamp};
use crate::coordinator::group::{CoordinatorRecord, GroupState};
use crate::protocol::messages::group_records::{
    GroupMetadataKey, GroupMetadataValue, MemberMetadata,
};
use crate::protocol::{DecodeError, Message as _};
use crate::types::Timestamp;

/// The group value version that Kafka 4 writes. The next version only adds tagged fields.
const GROUP_VERSION: i16 = 3;

/// Decodes the value of a group's record. A tombstone gives a group that does not exist.
pub(crate) fn recorded_group(
    id: &Arc<str>,
    value: Option<(i16, &[u8])>,
) -> Result<ClassicGroup, DecodeError> {
    let new = ClassicGroup::new(Arc::clone(id));
    let Some((version, bytes)) = value else { return Ok(new) };
    let value = GroupMetadataValue::decode(bytes, version)?;
    let mut members = Members::default();
    for recorded in value.members {
        // A corrupt record may list a member twice: the last entry wins.
        members.remove(recorded.member_id);
        members.add(recorded_member(&recorded, value.protocol.unwrap_or_default()));
    }
    let group = ClassicGroup {
        state: if members.is_empty() { GroupState::Empty } else { GroupState::Stable },
        protocol_type: Some(value.protocol_type.to_owned()).filter(|name| !name.is_empty()),
        generation: value.generation,
        protocol: value.protocol.map(str::to_owned),
        leader: value.leader.filter(|id| members.get(id).is_some()).map(Arc::from),
        state_timestamp: timestamp(value.current_state_timestamp),
        members,
        recorded: true,
        ..new
    };
    Ok(ClassicGroup { subscribed: group.subscriptions(), ..group })
}

fn recorded_member(recorded: &MemberMetadata<'_>, protocol: &str) -> Member {
    let session_timeout = millis(recorded.session_timeout);
    // Version 0 records have no rebalance timeout.
    let rebalance_timeout = match recorded.rebalance_timeout {
        -1 => session_timeout,
        timeout => millis(timeout),
    };
    let mut member = Member::recorded(&vec![(protocol.to_owned(), recorded.subscription.into())]);
    member.id = recorded.member_id.into();
    member.instance_id = recorded.group_instance_id.map(str::to_owned);
    recorded.client_id.clone_into(&mut member.client_id);
    recorded.client_host.clone_into(&mut member.client_host);
    member.session_timeout = session_timeout;
    member.rebalance_timeout = rebalance_timeout;
    member.assignment = recorded.assignment.into();
    member
}

impl ClassicGroup {
    pub(crate) fn record(&self) -> CoordinatorRecord {
        let members = self.members.iter().map(|member| (member, member.assignment.clone()));
        group_record(self, self.leader.as_deref(), &members.collect::<Vec<_>>())
    }
}

/// The record of a group with the members given, each with its assignment.
pub(super) fn group_record(
    group: &ClassicGroup,
    leader: Option<&str>,
    members: &[(&Member, Arc<[u8]>)],
) -> CoordinatorRecord {
    let protocol = group.protocol.as_deref();
    let metadata: Vec<_> = members.iter().map(|(member, _)| member.metadata(protocol)).collect();
    let members: Vec<MemberMetadata<'_>> = members
        .iter()
        .zip(&metadata)
        .map(|((member, assignment), subscription)| MemberMetadata {
            member_id: &member.id,
            group_instance_id: member.instance_id.as_deref(),
            client_id: &member.client_id,
            client_host: &member.client_host,
            rebalance_timeout: as_millis(member.rebalance_timeout),
            session_timeout: as_millis(member.session_timeout),
            subscription,
            assignment,
        })
        .collect();
    let value = GroupMetadataValue {
        protocol_type: group.protocol_type.as_deref().unwrap_or_default(),
        generation: group.generation,
        protocol,
        leader,
        current_state_timestamp: group.state_timestamp.unwrap_or(Timestamp::NONE).get(),
        members: (&members).into(),
    };
    let value = Some(encode(GROUP_VERSION, &value, GROUP_VERSION));
    CoordinatorRecord { value, ..group_tombstone(&group.id) }
}

/// The tombstone that deletes a group's record.
pub(crate) fn group_tombstone(group: &str) -> CoordinatorRecord {
    let key = encode(GroupMetadataKey::TYPE, &GroupMetadataKey { group }, 0);
    CoordinatorRecord { key, value: None }
}
