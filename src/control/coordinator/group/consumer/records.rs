//! A group's changes as records of `__consumer_offsets`, in Kafka's formats
//! (`schema/kafka/group_records.txt`).

use std::sync::Arc;

use super::{
    Change, ClassicMember, GroupEpoch, Owned, Ownership, Partitions, Resolved, Subscription,
};
use crate::config::Assignor;
use crate::coordinator::group::CoordinatorRecord;
use crate::coordinator::group::ownership::MemberState;
use crate::coordinator::group::records::{as_millis, encode, millis, read, timestamp};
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
use crate::types::{CollectTree as _, PartitionIndex, Timestamp, TopicPartition, Uuid};

pub(super) fn record(group_id: &str, change: &Change) -> CoordinatorRecord {
    match change {
        Change::Epoch(value) => {
            let key = ConsumerGroupMetadataKey { group_id };
            let key = encode(ConsumerGroupMetadataKey::TYPE, &key, 0);
            CoordinatorRecord { key, value: value.map(group_epoch) }
        }
        Change::TargetEpoch(value) => {
            let key = ConsumerGroupTargetAssignmentMetadataKey { group_id };
            let key = encode(ConsumerGroupTargetAssignmentMetadataKey::TYPE, &key, 0);
            CoordinatorRecord { key, value: value.map(target_epoch) }
        }
        Change::Subscription(member_id, value) => {
            let key = ConsumerGroupMemberMetadataKey { group_id, member_id };
            let key = encode(ConsumerGroupMemberMetadataKey::TYPE, &key, 0);
            CoordinatorRecord { key, value: value.as_deref().map(subscription) }
        }
        Change::Target(member_id, value) => {
            let key = ConsumerGroupTargetAssignmentMemberKey { group_id, member_id };
            let key = encode(ConsumerGroupTargetAssignmentMemberKey::TYPE, &key, 0);
            CoordinatorRecord { key, value: value.as_deref().map(target) }
        }
        Change::Ownership(member_id, value) => {
            let key = ConsumerGroupCurrentMemberAssignmentKey { group_id, member_id };
            let key = encode(ConsumerGroupCurrentMemberAssignmentKey::TYPE, &key, 0);
            CoordinatorRecord { key, value: value.as_deref().map(ownership) }
        }
        Change::Expression(regular_expression, value) => {
            let key = ConsumerGroupRegularExpressionKey { group_id, regular_expression };
            let key = encode(ConsumerGroupRegularExpressionKey::TYPE, &key, 0);
            CoordinatorRecord { key, value: value.as_deref().map(resolved) }
        }
    }
}

/// Decodes a record of type `kind` into a group id and a change. Returns `None` if the type is not
/// one of the consumer protocol.
pub(crate) fn decode(
    kind: i16,
    key: &[u8],
    value: Option<(i16, &[u8])>,
) -> Result<Option<(Arc<str>, Change)>, DecodeError> {
    let (group, change) = match kind {
        ConsumerGroupMetadataKey::TYPE => {
            let key = ConsumerGroupMetadataKey::decode(key, 0)?;
            (key.group_id, Change::Epoch(read(value, read_group_epoch)?))
        }
        ConsumerGroupTargetAssignmentMetadataKey::TYPE => {
            let key = ConsumerGroupTargetAssignmentMetadataKey::decode(key, 0)?;
            (key.group_id, Change::TargetEpoch(read(value, read_target_epoch)?))
        }
        ConsumerGroupMemberMetadataKey::TYPE => {
            let key = ConsumerGroupMemberMetadataKey::decode(key, 0)?;
            let value = read(value, read_subscription)?.map(Arc::new);
            (key.group_id, Change::Subscription(key.member_id.into(), value))
        }
        ConsumerGroupTargetAssignmentMemberKey::TYPE => {
            let key = ConsumerGroupTargetAssignmentMemberKey::decode(key, 0)?;
            let value = read(value, read_target)?.map(Arc::new);
            (key.group_id, Change::Target(key.member_id.into(), value))
        }
        ConsumerGroupCurrentMemberAssignmentKey::TYPE => {
            let key = ConsumerGroupCurrentMemberAssignmentKey::decode(key, 0)?;
            let value = read(value, read_ownership)?.map(Arc::new);
            (key.group_id, Change::Ownership(key.member_id.into(), value))
        }
        ConsumerGroupRegularExpressionKey::TYPE => {
            let key = ConsumerGroupRegularExpressionKey::decode(key, 0)?;
            let value = read(value, read_resolved)?.map(Arc::new);
            (key.group_id, Change::Expression(key.regular_expression.into(), value))
        }
        _ => return Ok(None),
    };
    Ok(Some((group.into(), change)))
}

fn group_epoch(GroupEpoch { epoch, metadata_hash }: GroupEpoch) -> Vec<u8> {
    encode(0, &ConsumerGroupMetadataValue { epoch, metadata_hash }, 0)
}

fn read_group_epoch(bytes: &[u8], version: i16) -> Result<GroupEpoch, DecodeError> {
    let ConsumerGroupMetadataValue { epoch, metadata_hash } =
        ConsumerGroupMetadataValue::decode(bytes, version)?;
    Ok(GroupEpoch { epoch, metadata_hash })
}

fn target_epoch(TargetEpoch { epoch, timestamp }: TargetEpoch) -> Vec<u8> {
    let assignment_timestamp = timestamp.map_or(0, Timestamp::get);
    let value = ConsumerGroupTargetAssignmentMetadataValue {
        assignment_epoch: epoch,
        assignment_timestamp,
    };
    encode(0, &value, 0)
}

fn read_target_epoch(bytes: &[u8], version: i16) -> Result<TargetEpoch, DecodeError> {
    let value = ConsumerGroupTargetAssignmentMetadataValue::decode(bytes, version)?;
    let timestamp = Some(value.assignment_timestamp).filter(|millis| *millis > 0);
    Ok(TargetEpoch { epoch: value.assignment_epoch, timestamp: timestamp.map(Timestamp::new) })
}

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

fn target(partitions: &Partitions) -> Vec<u8> {
    let topics = by_topic(partitions.iter().map(|partition| (*partition, 0)));
    let topics: Vec<TargetPartitions<'_>> = topics
        .iter()
        .map(|(topic_id, partitions, _)| TargetPartitions {
            topic_id: *topic_id,
            partitions: partitions.into(),
        })
        .collect();
    let topic_partitions = (&topics).into();
    encode(0, &ConsumerGroupTargetAssignmentMemberValue { topic_partitions }, 0)
}

fn read_target(bytes: &[u8], version: i16) -> Result<Partitions, DecodeError> {
    let value = ConsumerGroupTargetAssignmentMemberValue::decode(bytes, version)?;
    let topics = value.topic_partitions.iter();
    Ok(topics.flat_map(|topic| partitions(topic.topic_id, topic.partitions)).collect_tree())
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
            // Records from before Kafka 4.2 have no assignment epochs (KIP-1251).
            let epochs: Vec<i32> = topic.assignment_epochs.iter().flatten().collect();
            let epoch =
                move |place: usize| epochs.get(place).copied().unwrap_or(value.member_epoch);
            let partitions = partitions(topic.topic_id, topic.partitions).enumerate();
            partitions.map(move |(place, partition)| (partition, epoch(place)))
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

/// A topic id, some of its partitions, and the assignment epoch of each.
type OfTopic = (Uuid, Vec<i32>, Vec<i32>);

fn by_topic(partitions: impl Iterator<Item = (TopicPartition, i32)>) -> Vec<OfTopic> {
    let mut topics: Vec<OfTopic> = Vec::new();
    for (TopicPartition { topic, partition }, number) in partitions {
        if topics.last().is_none_or(|last| last.0 != topic) {
            topics.push((topic, Vec::new(), Vec::new()));
        }
        let (_, partitions, numbers) = topics.last_mut().expect("pushed above");
        partitions.push(partition.get());
        numbers.push(number);
    }
    topics
}

fn topic_partitions(topics: &[OfTopic]) -> Vec<TopicPartitions<'_>> {
    let topics = topics.iter().map(|(topic_id, partitions, epochs)| TopicPartitions {
        topic_id: *topic_id,
        partitions: partitions.into(),
        assignment_epochs: Some(epochs.into()),
    });
    topics.collect()
}

fn partitions(topic: Uuid, indexes: Array<'_, i32>) -> impl Iterator<Item = TopicPartition> {
    let indexes = indexes.iter().map(PartitionIndex::new);
    indexes.map(move |partition| TopicPartition { topic, partition })
}
