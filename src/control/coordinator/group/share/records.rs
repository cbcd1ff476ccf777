//! A share group's changes as records of `__consumer_offsets`, in Kafka's formats
//! (`schema/kafka/group_records.txt`).

use std::sync::Arc;

use super::{Change, ShareMember, StateCatalog};
use crate::coordinator::group::CoordinatorRecord;
use crate::coordinator::group::change_records::{
    PartitionList, by_topic, change_records, partition_values, partitions, target_epoch_value,
};
use crate::coordinator::group::consumer::{GroupEpoch, Partitions};
use crate::coordinator::group::ownership::{MemberState, Ownership};
use crate::coordinator::group::records::encode;
use crate::coordinator::group::roster::TargetEpoch;
use crate::planted::{Bug, planted};
use crate::protocol::messages::group_records::{
    DeletingTopic, ShareGroupCurrentMemberAssignmentKey, ShareGroupCurrentMemberAssignmentValue,
    ShareGroupMemberMetadataKey, ShareGroupMemberMetadataValue, ShareGroupMetadataKey,
    ShareGroupMetadataValue, ShareGroupStatePartitionMetadataKey,
    ShareGroupStatePartitionMetadataValue, ShareGroupTargetAssignmentMemberKey,
    ShareGroupTargetAssignmentMemberValue, ShareGroupTargetAssignmentMetadataKey,
    ShareGroupTargetAssignmentMetadataValue, SharedPartitions, TopicPartition as TargetPartitions,
    TopicPartitionsInfo,
};
use crate::protocol::{DecodeError, Message as _};
use crate::types::{CollectTree as _, Timestamp, TopicPartition, Uuid};

change_records! {
    Epoch => ShareGroupMetadataKey, group_epoch, read_group_epoch;
    TargetEpoch => ShareGroupTargetAssignmentMetadataKey, target_epoch, read_target_epoch;
    Member(member_id) => ShareGroupMemberMetadataKey, member, read_member;
    Target(member_id) => ShareGroupTargetAssignmentMemberKey, target, read_target;
    Ownership(member_id) => ShareGroupCurrentMemberAssignmentKey, ownership, read_ownership;
    Catalog => ShareGroupStatePartitionMetadataKey, catalog, read_catalog;
}
target_epoch_value!(ShareGroupTargetAssignmentMetadataValue);
partition_values!(ShareGroupMetadataValue, ShareGroupTargetAssignmentMemberValue);

fn member(member: &ShareMember) -> Vec<u8> {
    let topics: Vec<&str> = member.topics.iter().map(String::as_str).collect();
    let value = ShareGroupMemberMetadataValue {
        rack_id: member.rack_id.as_deref(),
        client_id: &member.client_id,
        client_host: &member.client_host,
        subscribed_topic_names: (&topics).into(),
    };
    encode(0, &value, 0)
}

fn read_member(bytes: &[u8], version: i16) -> Result<ShareMember, DecodeError> {
    let value = ShareGroupMemberMetadataValue::decode(bytes, version)?;
    Ok(ShareMember {
        rack_id: value.rack_id.map(str::to_owned),
        client_id: value.client_id.to_owned(),
        client_host: value.client_host.to_owned(),
        topics: Arc::new(value.subscribed_topic_names.iter().map(str::to_owned).collect_tree()),
    })
}

fn ownership(member: &Ownership<TopicPartition>) -> Vec<u8> {
    let lists = lists(member.assigned.keys());
    let topics = lists.iter().map(|(topic_id, partitions, _)| SharedPartitions {
        topic_id: *topic_id,
        partitions: partitions.into(),
    });
    let topics: Vec<_> = topics.collect();
    let value = ShareGroupCurrentMemberAssignmentValue {
        member_epoch: member.epoch,
        previous_member_epoch: member.previous_epoch,
        state: MemberState::Stable.number(),
        assigned_partitions: (&topics).into(),
    };
    encode(0, &value, 0)
}

fn read_ownership(bytes: &[u8], version: i16) -> Result<Ownership<TopicPartition>, DecodeError> {
    let value = ShareGroupCurrentMemberAssignmentValue::decode(bytes, version)?;
    let topics = value.assigned_partitions.iter();
    let assigned = topics.flat_map(|topic| partitions(topic.topic_id, topic.partitions));
    Ok(Ownership {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        assigned: assigned.map(|partition| (partition, 0)).collect_tree(),
        ..Ownership::default()
    })
}

fn catalog(catalog: &StateCatalog) -> Vec<u8> {
    let initializing = lists(catalog.initializing.iter());
    let initialized = lists(catalog.initialized.iter());
    let (initializing, initialized) = (named(&initializing, catalog), named(&initialized, catalog));
    let deleting = catalog.deleting.iter();
    let deleting =
        deleting.map(|id| DeletingTopic { topic_id: *id, topic_name: &catalog.names[id] });
    let deleting: Vec<_> = deleting.collect();
    let value = ShareGroupStatePartitionMetadataValue {
        initializing_topics: (&initializing).into(),
        initialized_topics: (&initialized).into(),
        deleting_topics: (&deleting).into(),
    };
    encode(0, &value, 0)
}

fn read_catalog(bytes: &[u8], version: i16) -> Result<StateCatalog, DecodeError> {
    let value = ShareGroupStatePartitionMetadataValue::decode(bytes, version)?;
    let mut catalog = StateCatalog::default();
    for (topics, listed) in [
        (value.initializing_topics, &mut catalog.initializing),
        (value.initialized_topics, &mut catalog.initialized),
    ] {
        for topic in topics {
            listed.extend(partitions(topic.topic_id, topic.partitions));
            catalog.names.insert(topic.topic_id, topic.topic_name.into());
        }
    }
    for topic in value.deleting_topics {
        catalog.deleting.insert(topic.topic_id);
        catalog.names.insert(topic.topic_id, topic.topic_name.into());
    }
    if planted(Bug::ForgetInitializedPartitions) {
        catalog.initialized.clear();
    }
    Ok(catalog)
}

fn lists<'a>(partitions: impl Iterator<Item = &'a TopicPartition>) -> Vec<PartitionList<Uuid>> {
    by_topic(partitions.map(|partition| (*partition, 0)))
}

fn named<'a>(
    lists: &'a [PartitionList<Uuid>],
    catalog: &'a StateCatalog,
) -> Vec<TopicPartitionsInfo<'a>> {
    let topics = lists.iter().map(|(id, partitions, _)| TopicPartitionsInfo {
        topic_id: *id,
        topic_name: &catalog.names[id],
        partitions: partitions.into(),
    });
    topics.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::PartitionIndex;

    #[test]
    fn every_change_is_read_back_from_its_record() {
        let id = |topic| Uuid::from_halves(0, topic);
        let partition = |topic, index| TopicPartition {
            topic: id(topic),
            partition: PartitionIndex::new(index),
        };
        let target = Partitions::from([partition(1, 0), partition(1, 4), partition(2, 1)]);
        let assigned = target.iter().map(|partition| (*partition, 0)).collect_tree();
        let ownership = Ownership { epoch: 6, previous_epoch: 5, assigned, ..Ownership::default() };
        let member = ShareMember {
            rack_id: Some("r".to_owned()),
            client_id: "c".to_owned(),
            client_host: "/h".to_owned(),
            topics: Arc::new(["a".to_owned()].into()),
        };
        let catalog = StateCatalog {
            initializing: [partition(1, 5)].into(),
            initialized: target.clone(),
            deleting: [id(3)].into(),
            names: [(id(1), "a".into()), (id(2), "b".into()), (id(3), "c".into())].into(),
        };
        let timestamp = Some(Timestamp::new(9));
        let changes = [
            Change::Epoch(Some(GroupEpoch { epoch: 7, metadata_hash: -3 })),
            Change::TargetEpoch(Some(TargetEpoch { epoch: 6, timestamp })),
            Change::Member("m".into(), Some(Arc::new(member))),
            Change::Target("m".into(), Some(Arc::new(target))),
            Change::Ownership("m".into(), Some(Arc::new(ownership))),
            Change::Catalog(Some(Arc::new(catalog))),
        ];
        changes.into_iter().for_each(assert_read_back);
    }
}
