//! A group's changes as records of `__consumer_offsets`, in Kafka's formats
//! (`schema/kafka/group_records.txt`).

use std::sync::Arc;

use super::{
    Change, ClassicMember, GroupEpoch, Owned, Ownership, Partitions, Resolved, Subscription,
};
use crate::config::Assignor;
use crate::coordinator::group::CoordinatorRecord;
use crate::coordinator::group::change_records::{
    PartitionList, assignment_epochs, by_topic, change_records, partition_values, partitions,
    target_epoch_value,
};
use crate::coordinator::group::ownership::MemberState;
use crate::coordinator::group::records::{as_millis, encode, millis, timestamp};
use crate::coordinator::group::roster::TargetEpoch;
use crate::protocol::messages::group_records::{
    ClassicMemberMetadata, ClassicProtocol, ConsumerGroupCurrentMemberAssignmentKey,
    ConsumerGroupCurrentMemberAssignmentValue, ConsumerGroupMemberMetadataKey,
    ConsumerGroupMemberMetadataValue, ConsumerGroupMetadataKey, ConsumerGroupMetadataValue,
    ConsumerGroupRegularExpressionKey, ConsumerGroupRegularExpressionValue,
    ConsumerGroupTargetAssignmentMemberKey, ConsumerGroupTargetAssignmentMemberValue,
    ConsumerGroupTargetAssignmentMetadataKey, ConsumerGroupTargetAssignmentMetadataValue,
    TopicPartition as TargetPartitions, TopicPartitions,
};
use crate::protocol::{Array, DecodeError, Message as _};
use crate::types::{CollectTree as _, Timestamp, Uuid};

change_records! {
    Epoch => ConsumerGroupMetadataKey, group_epoch, read_group_epoch;
    TargetEpoch => ConsumerGroupTargetAssignmentMetadataKey, target_epoch, read_target_epoch;
    Member(member_id) => ConsumerGroupMemberMetadataKey, subscription, read_subscription;
    Target(member_id) => ConsumerGroupTargetAssignmentMemberKey, target, read_target;
    Ownership(member_id) => ConsumerGroupCurrentMemberAssignmentKey, ownership, read_ownership;
    Expression(regular_expression) => ConsumerGroupRegularExpressionKey, resolved, read_resolved;
}
target_epoch_value!(ConsumerGroupTargetAssignmentMetadataValue);
partition_values!(ConsumerGroupMetadataValue, ConsumerGroupTargetAssignmentMemberValue);

fn subscription(member: &Subscription) -> Vec<u8> {
    let topics: Vec<&str> = member.topics.iter().map(String::as_str).collect();
    let classic = member.classic.as_ref();
    let protocols = classic.into_iter().flat_map(|classic| &classic.protocols);
    let protocols: Vec<ClassicProtocol<'_>> =
        protocols.map(|(name, metadata)| ClassicProtocol { name, metadata }).collect();
    let value = ConsumerGroupMemberMetadataValue {
        instance_id: member.instance_id.as_deref(),
        rack_id: member.rack_id.as_deref(),
        client_id: &member.client_id,
        client_host: &member.client_host,
        subscribed_topic_names: (&topics).into(),
        subscribed_topic_regex: Some(member.expression.as_deref().unwrap_or_default()),
        rebalance_timeout_ms: as_millis(member.rebalance_timeout),
        server_assignor: member.assignor.map(Assignor::name),
        classic_member_metadata: classic.map(|classic| ClassicMemberMetadata {
            session_timeout_ms: as_millis(classic.session_timeout),
            supported_protocols: (&protocols).into(),
        }),
    };
    encode(0, &value, 0)
}

fn read_subscription(bytes: &[u8], version: i16) -> Result<Subscription, DecodeError> {
    let value = ConsumerGroupMemberMetadataValue::decode(bytes, version)?;
    let expression = value.subscribed_topic_regex.filter(|expression| !expression.is_empty());
    Ok(Subscription {
        instance_id: value.instance_id.map(str::to_owned),
        rack_id: value.rack_id.map(str::to_owned),
        client_id: value.client_id.to_owned(),
        client_host: value.client_host.to_owned(),
        rebalance_timeout: millis(value.rebalance_timeout_ms),
        topics: Arc::new(value.subscribed_topic_names.iter().map(str::to_owned).collect_tree()),
        expression: expression.map(Arc::from),
        assignor: value.server_assignor.and_then(Assignor::named),
        classic: value.classic_member_metadata.map(|classic| ClassicMember {
            session_timeout: millis(classic.session_timeout_ms),
            protocols: classic
                .supported_protocols
                .iter()
                .map(|protocol| (protocol.name.to_owned(), protocol.metadata.into()))
                .collect(),
        }),
    })
}

fn ownership(member: &Ownership) -> Vec<u8> {
    let owned = |owned: &Owned| by_topic(owned.iter().map(|(it, epoch)| (*it, *epoch)));
    let (assigned, revoking) = (owned(&member.assigned), owned(&member.revoking));
    let (assigned, revoking) = (topic_partitions(&assigned), topic_partitions(&revoking));
    let value = ConsumerGroupCurrentMemberAssignmentValue {
        member_epoch: member.epoch,
        previous_member_epoch: member.previous_epoch,
        state: member.state.number(),
        assigned_partitions: (&assigned).into(),
        partitions_pending_revocation: (&revoking).into(),
    };
    encode(0, &value, 0)
}

fn read_ownership(bytes: &[u8], version: i16) -> Result<Ownership, DecodeError> {
    let value = ConsumerGroupCurrentMemberAssignmentValue::decode(bytes, version)?;
    let owned = |topics: Array<'_, TopicPartitions<'_>>| {
        let owned = topics.iter().flat_map(|topic| {
            let epochs = assignment_epochs(topic.assignment_epochs, value.member_epoch);
            partitions(topic.topic_id, topic.partitions).zip(epochs)
        });
        owned.collect_tree()
    };
    Ok(Ownership {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        state: MemberState::numbered(value.state),
        assigned: owned(value.assigned_partitions),
        revoking: owned(value.partitions_pending_revocation),
    })
}

fn resolved(resolved: &Resolved) -> Vec<u8> {
    let topics: Vec<&str> = resolved.topics.iter().map(String::as_str).collect();
    let value = ConsumerGroupRegularExpressionValue {
        topics: (&topics).into(),
        version: resolved.version.cast_signed(),
        timestamp: resolved.timestamp.get(),
    };
    encode(0, &value, 0)
}

fn read_resolved(bytes: &[u8], version: i16) -> Result<Resolved, DecodeError> {
    let value = ConsumerGroupRegularExpressionValue::decode(bytes, version)?;
    Ok(Resolved {
        topics: value.topics.iter().map(str::to_owned).collect_tree(),
        version: value.version.cast_unsigned(),
        timestamp: timestamp(value.timestamp).unwrap_or(Timestamp::new(0)),
    })
}

fn topic_partitions(topics: &[PartitionList<Uuid>]) -> Vec<TopicPartitions<'_>> {
    let topics = topics.iter().map(|(topic_id, partitions, epochs)| TopicPartitions {
        topic_id: *topic_id,
        partitions: partitions.into(),
        assignment_epochs: Some(epochs.into()),
    });
    topics.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{PartitionIndex, TopicPartition};

    #[test]
    fn every_change_is_read_back_from_its_record() {
        let partition = |topic, index| TopicPartition {
            topic: Uuid::from_halves(0, topic),
            partition: PartitionIndex::new(index),
        };
        let assigned =
            Owned::from([(partition(1, 0), 2), (partition(1, 4), 3), (partition(2, 1), 5)]);
        let target = assigned.keys().copied().collect_tree();
        let (state, revoking) = (MemberState::Revoking, Owned::from([(partition(2, 0), 1)]));
        let ownership = Ownership { epoch: 6, previous_epoch: 5, state, assigned, revoking };
        let member = Subscription { client_id: "c".to_owned(), ..Subscription::default() };
        let timestamp = Timestamp::new(9);
        let resolved = Resolved { topics: ["t".to_owned()].into(), version: 8, timestamp };
        let changes = [
            Change::Epoch(Some(GroupEpoch { epoch: 7, metadata_hash: -3 })),
            Change::TargetEpoch(Some(TargetEpoch { epoch: 6, timestamp: Some(timestamp) })),
            Change::TargetEpoch(Some(TargetEpoch { epoch: 6, timestamp: None })),
            Change::Member("m".into(), Some(Arc::new(member))),
            Change::Target("m".into(), Some(Arc::new(target))),
            Change::Ownership("m".into(), Some(Arc::new(ownership))),
            Change::Expression("t.*".into(), Some(Arc::new(resolved))),
        ];
        changes.into_iter().for_each(assert_read_back);
    }
}
