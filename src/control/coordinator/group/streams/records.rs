//! A group's changes as records of `__consumer_offsets`, in Kafka's formats
//! (`schema/kafka/group_records.txt`).

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{
    Change, CopartitionGroup, GroupEpoch, InternalTopic, MemberTasks, Ownership, Profile, Role,
    Subtopology, Task, Topology,
};
use crate::coordinator::group::CoordinatorRecord;
use crate::coordinator::group::ownership::{MemberState, Owned};
use crate::coordinator::group::records::{as_millis, encode, millis, read};
use crate::coordinator::group::roster::TargetEpoch;
use crate::protocol::messages::group_records::{
    CopartitionGroup as RecordedGroup, Endpoint, KeyValue, LastAssignmentConfig,
    StreamsGroupCurrentMemberAssignmentKey, StreamsGroupCurrentMemberAssignmentValue,
    StreamsGroupMemberMetadataKey, StreamsGroupMemberMetadataValue, StreamsGroupMetadataKey,
    StreamsGroupMetadataValue, StreamsGroupTargetAssignmentMemberKey,
    StreamsGroupTargetAssignmentMemberValue, StreamsGroupTargetAssignmentMetadataKey,
    StreamsGroupTargetAssignmentMetadataValue, StreamsGroupTopologyKey, StreamsGroupTopologyValue,
    Subtopology as RecordedSubtopology, TargetTaskIds, TaskIds, TopicInfo,
};
use crate::protocol::{Array, DecodeError, Message as _};
use crate::types::{CollectTree as _, Timestamp};

/// The only setting that affects assignments.
const STANDBY_REPLICAS: &str = "num.standby.replicas";

pub(super) fn record(group_id: &str, change: &Change) -> CoordinatorRecord {
    match change {
        Change::Epoch(value) => {
            let key = StreamsGroupMetadataKey { group_id };
            let key = encode(StreamsGroupMetadataKey::TYPE, &key, 0);
            CoordinatorRecord { key, value: value.map(group_epoch) }
        }
        Change::Topology(value) => {
            let key = StreamsGroupTopologyKey { group_id };
            let key = encode(StreamsGroupTopologyKey::TYPE, &key, 0);
            CoordinatorRecord { key, value: value.as_deref().map(topology) }
        }
        Change::TargetEpoch(value) => {
            let key = StreamsGroupTargetAssignmentMetadataKey { group_id };
            let key = encode(StreamsGroupTargetAssignmentMetadataKey::TYPE, &key, 0);
            CoordinatorRecord { key, value: value.map(target_epoch) }
        }
        Change::Profile(member_id, value) => {
            let key = StreamsGroupMemberMetadataKey { group_id, member_id };
            let key = encode(StreamsGroupMemberMetadataKey::TYPE, &key, 0);
            CoordinatorRecord { key, value: value.as_deref().map(profile) }
        }
        Change::Target(member_id, value) => {
            let key = StreamsGroupTargetAssignmentMemberKey { group_id, member_id };
            let key = encode(StreamsGroupTargetAssignmentMemberKey::TYPE, &key, 0);
            CoordinatorRecord { key, value: value.as_deref().map(target) }
        }
        Change::Ownership(member_id, value) => {
            let key = StreamsGroupCurrentMemberAssignmentKey { group_id, member_id };
            let key = encode(StreamsGroupCurrentMemberAssignmentKey::TYPE, &key, 0);
            CoordinatorRecord { key, value: value.as_deref().map(ownership) }
        }
    }
}

/// Decodes a record of type `kind` into a group id and a change. Returns `None` if the type is not
/// one of streams groups.
pub(crate) fn decode(
    kind: i16,
    key: &[u8],
    value: Option<(i16, &[u8])>,
) -> Result<Option<(Arc<str>, Change)>, DecodeError> {
    let (group, change) = match kind {
        StreamsGroupMetadataKey::TYPE => {
            let key = StreamsGroupMetadataKey::decode(key, 0)?;
            (key.group_id, Change::Epoch(read(value, read_group_epoch)?))
        }
        StreamsGroupTopologyKey::TYPE => {
            let key = StreamsGroupTopologyKey::decode(key, 0)?;
            (key.group_id, Change::Topology(read(value, read_topology)?.map(Arc::new)))
        }
        StreamsGroupTargetAssignmentMetadataKey::TYPE => {
            let key = StreamsGroupTargetAssignmentMetadataKey::decode(key, 0)?;
            (key.group_id, Change::TargetEpoch(read(value, read_target_epoch)?))
        }
        StreamsGroupMemberMetadataKey::TYPE => {
            let key = StreamsGroupMemberMetadataKey::decode(key, 0)?;
            let value = read(value, read_profile)?.map(Arc::new);
            (key.group_id, Change::Profile(key.member_id.into(), value))
        }
        StreamsGroupTargetAssignmentMemberKey::TYPE => {
            let key = StreamsGroupTargetAssignmentMemberKey::decode(key, 0)?;
            let value = read(value, read_target)?.map(Arc::new);
            (key.group_id, Change::Target(key.member_id.into(), value))
        }
        StreamsGroupCurrentMemberAssignmentKey::TYPE => {
            let key = StreamsGroupCurrentMemberAssignmentKey::decode(key, 0)?;
            let value = read(value, read_ownership)?.map(Arc::new);
            (key.group_id, Change::Ownership(key.member_id.into(), value))
        }
        _ => return Ok(None),
    };
    Ok(Some((group.into(), change)))
}

fn group_epoch(group: GroupEpoch) -> Vec<u8> {
    let standby_replicas = group.standby_replicas.map(|count| count.to_string());
    let settings = standby_replicas.iter();
    let settings: Vec<LastAssignmentConfig<'_>> =
        settings.map(|value| LastAssignmentConfig { key: STANDBY_REPLICAS, value }).collect();
    let value = StreamsGroupMetadataValue {
        epoch: group.epoch,
        metadata_hash: group.metadata_hash,
        validated_topology_epoch: group.ready_epoch,
        last_assignment_configs: Some((&settings).into()),
        ..Default::default()
    };
    encode(0, &value, 0)
}

fn read_group_epoch(bytes: &[u8], version: i16) -> Result<GroupEpoch, DecodeError> {
    let value = StreamsGroupMetadataValue::decode(bytes, version)?;
    let mut settings = value.last_assignment_configs.iter().flat_map(Array::iter);
    let standby_replicas = settings.find(|setting| setting.key == STANDBY_REPLICAS);
    Ok(GroupEpoch {
        epoch: value.epoch,
        metadata_hash: value.metadata_hash,
        ready_epoch: value.validated_topology_epoch,
        standby_replicas: standby_replicas.and_then(|setting| setting.value.parse().ok()),
    })
}

fn target_epoch(TargetEpoch { epoch, timestamp }: TargetEpoch) -> Vec<u8> {
    let value = StreamsGroupTargetAssignmentMetadataValue {
        assignment_epoch: epoch,
        assignment_timestamp: timestamp.map_or(0, Timestamp::get),
    };
    encode(0, &value, 0)
}

fn read_target_epoch(bytes: &[u8], version: i16) -> Result<TargetEpoch, DecodeError> {
    let value = StreamsGroupTargetAssignmentMetadataValue::decode(bytes, version)?;
    let timestamp = Some(value.assignment_timestamp).filter(|millis| *millis > 0);
    Ok(TargetEpoch { epoch: value.assignment_epoch, timestamp: timestamp.map(Timestamp::new) })
}

fn profile(member: &Profile) -> Vec<u8> {
    let tags = member.client_tags.iter();
    let tags: Vec<KeyValue<'_>> = tags.map(|(key, value)| KeyValue { key, value }).collect();
    let value = StreamsGroupMemberMetadataValue {
        instance_id: None,
        rack_id: member.rack_id.as_deref(),
        client_id: &member.client_id,
        client_host: &member.client_host,
        rebalance_timeout_ms: as_millis(member.rebalance_timeout),
        topology_epoch: member.topology_epoch,
        process_id: &member.process_id,
        user_endpoint: member.endpoint.as_ref().map(|(host, port)| Endpoint { host, port: *port }),
        client_tags: (&tags).into(),
    };
    encode(0, &value, 0)
}

fn read_profile(bytes: &[u8], version: i16) -> Result<Profile, DecodeError> {
    let value = StreamsGroupMemberMetadataValue::decode(bytes, version)?;
    let tags = value.client_tags.iter();
    Ok(Profile {
        rack_id: value.rack_id.map(str::to_owned),
        client_id: value.client_id.to_owned(),
        client_host: value.client_host.to_owned(),
        rebalance_timeout: millis(value.rebalance_timeout_ms),
        topology_epoch: value.topology_epoch,
        process_id: value.process_id.to_owned(),
        endpoint: value.user_endpoint.map(|it| (it.host.to_owned(), it.port)),
        client_tags: tags.map(|tag| (tag.key.to_owned(), tag.value.to_owned())).collect_tree(),
    })
}

fn target(tasks: &BTreeSet<Task>) -> Vec<u8> {
    let tasks: MemberTasks = tasks.iter().collect();
    let lists = [&tasks.active, &tasks.standby, &tasks.warmup].map(|tasks| {
        let lists = tasks.iter().map(|of| TargetTaskIds {
            subtopology_id: &of.subtopology,
            partitions: (&of.partitions).into(),
        });
        lists.collect::<Vec<_>>()
    });
    let [active_tasks, standby_tasks, warmup_tasks] = lists.each_ref().map(Array::from);
    let value =
        StreamsGroupTargetAssignmentMemberValue { active_tasks, standby_tasks, warmup_tasks };
    encode(0, &value, 0)
}

fn read_target(bytes: &[u8], version: i16) -> Result<BTreeSet<Task>, DecodeError> {
    let value = StreamsGroupTargetAssignmentMemberValue::decode(bytes, version)?;
    let lists = [
        (Role::Active, value.active_tasks),
        (Role::Standby, value.standby_tasks),
        (Role::Warmup, value.warmup_tasks),
    ];
    let tasks = lists.into_iter().flat_map(|(role, lists)| {
        lists.iter().flat_map(move |of| {
            let subtopology = Arc::from(of.subtopology_id);
            of.partitions.iter().map(move |partition| Task::new(role, &subtopology, partition))
        })
    });
    Ok(tasks.collect_tree())
}

/// A subtopology id, some of its task partitions, and the assignment epoch of each.
type WithEpochs = (Arc<str>, Vec<i32>, Vec<i32>);

fn with_epochs(tasks: &Owned<Task>, role: Role) -> Vec<WithEpochs> {
    let mut lists: Vec<WithEpochs> = Vec::new();
    for (Task { id, .. }, epoch) in tasks.iter().filter(|(task, _)| task.role == role) {
        if lists.last().is_none_or(|last| last.0 != id.subtopology) {
            lists.push((Arc::clone(&id.subtopology), Vec::new(), Vec::new()));
        }
        let (_, partitions, epochs) = lists.last_mut().expect("pushed above");
        partitions.push(id.partition);
        epochs.push(*epoch);
    }
    lists
}

fn ownership(member: &Ownership) -> Vec<u8> {
    let roles = [Role::Active, Role::Standby, Role::Warmup];
    let lists = [&member.assigned, &member.revoking]
        .map(|tasks| roles.map(|role| with_epochs(tasks, role)));
    let lists = lists.each_ref().map(|lists| {
        lists.each_ref().map(|lists| {
            let lists = lists.iter().map(|(subtopology_id, partitions, epochs)| TaskIds {
                subtopology_id,
                partitions: partitions.into(),
                assignment_epochs: Some(epochs.into()),
            });
            lists.collect::<Vec<_>>()
        })
    });
    let [assigned, revoking] = lists.each_ref().map(|lists| lists.each_ref().map(Array::from));
    let value = StreamsGroupCurrentMemberAssignmentValue {
        member_epoch: member.epoch,
        previous_member_epoch: member.previous_epoch,
        state: member.state.number(),
        active_tasks: assigned[0],
        standby_tasks: assigned[1],
        warmup_tasks: assigned[2],
        active_tasks_pending_revocation: revoking[0],
        standby_tasks_pending_revocation: revoking[1],
        warmup_tasks_pending_revocation: revoking[2],
    };
    encode(0, &value, 0)
}

fn read_ownership(bytes: &[u8], version: i16) -> Result<Ownership, DecodeError> {
    let value = StreamsGroupCurrentMemberAssignmentValue::decode(bytes, version)?;
    let owned = |active, standby, warmup| {
        let lists = [(Role::Active, active), (Role::Standby, standby), (Role::Warmup, warmup)];
        let tasks = lists.into_iter().flat_map(|(role, lists): (_, Array<'_, TaskIds<'_>>)| {
            lists.iter().flat_map(move |of| {
                let subtopology = Arc::from(of.subtopology_id);
                // Kafka records assignment epochs only for active tasks.
                let epochs: Vec<i32> = of.assignment_epochs.iter().flatten().collect();
                of.partitions.iter().enumerate().map(move |(place, partition)| {
                    let epoch = epochs.get(place).copied().unwrap_or(value.member_epoch);
                    (Task::new(role, &subtopology, partition), epoch)
                })
            })
        });
        tasks.collect_tree()
    };
    Ok(Ownership {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        state: MemberState::numbered(value.state),
        assigned: owned(value.active_tasks, value.standby_tasks, value.warmup_tasks),
        revoking: owned(
            value.active_tasks_pending_revocation,
            value.standby_tasks_pending_revocation,
            value.warmup_tasks_pending_revocation,
        ),
    })
}

fn settings_of(topics: &[InternalTopic]) -> Vec<Vec<KeyValue<'_>>> {
    let settings = topics.iter().map(|topic| {
        let settings = topic.settings.iter();
        settings.map(|(key, value)| KeyValue { key, value }).collect()
    });
    settings.collect()
}

fn infos<'a>(topics: &'a [InternalTopic], settings: &'a [Vec<KeyValue<'a>>]) -> Vec<TopicInfo<'a>> {
    let infos = topics.iter().zip(settings).map(|(topic, settings)| TopicInfo {
        name: &topic.name,
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        topic_configs: settings.into(),
    });
    infos.collect()
}

fn topology(topology: &Topology) -> Vec<u8> {
    let all = || topology.subtopologies.values();
    let settings: Vec<_> = all()
        .map(|it| [&it.changelogs, &it.repartition_sources].map(|topics| settings_of(topics)))
        .collect();
    let internal: Vec<_> = all()
        .zip(&settings)
        .map(|(it, [of_changelogs, of_sources])| {
            let sources = infos(&it.repartition_sources, of_sources);
            (infos(&it.changelogs, of_changelogs), sources)
        })
        .collect();
    let names: Vec<[Vec<&str>; 3]> = all()
        .map(|it| {
            let names = [&it.sources, &it.source_expressions, &it.repartition_sinks];
            names.map(|names| names.iter().map(String::as_str).collect())
        })
        .collect();
    let groups: Vec<Vec<RecordedGroup<'_>>> = all()
        .map(|it| {
            let groups = it.copartition_groups.iter().map(|group| RecordedGroup {
                source_topics: (&group.sources).into(),
                source_topic_regex: (&group.source_expressions).into(),
                repartition_source_topics: (&group.repartition_sources).into(),
            });
            groups.collect()
        })
        .collect();
    let lists = names.iter().zip(&internal).zip(&groups);
    let subtopologies: Vec<RecordedSubtopology<'_>> = topology
        .subtopologies
        .keys()
        .zip(lists)
        .map(|(id, ((names, (changelogs, sources)), groups))| RecordedSubtopology {
            subtopology_id: id,
            source_topics: (&names[0]).into(),
            source_topic_regex: (&names[1]).into(),
            state_changelog_topics: changelogs.into(),
            repartition_sink_topics: (&names[2]).into(),
            repartition_source_topics: sources.into(),
            copartition_groups: groups.into(),
        })
        .collect();
    let (epoch, subtopologies) = (topology.epoch, (&subtopologies).into());
    encode(0, &StreamsGroupTopologyValue { epoch, subtopologies }, 0)
}

fn read_topology(bytes: &[u8], version: i16) -> Result<Topology, DecodeError> {
    let value = StreamsGroupTopologyValue::decode(bytes, version)?;
    let topics = |topics: Array<'_, TopicInfo<'_>>| {
        let topics = topics.iter().map(|topic| InternalTopic {
            name: topic.name.to_owned(),
            partitions: topic.partitions,
            replication_factor: topic.replication_factor,
            settings: owned_pairs(topic.topic_configs.iter().map(|it| (it.key, it.value))),
        });
        topics.collect()
    };
    let subtopologies = value.subtopologies.iter().map(|it| {
        let groups = it.copartition_groups.iter().map(|group| CopartitionGroup {
            sources: group.source_topics.iter().collect(),
            source_expressions: group.source_topic_regex.iter().collect(),
            repartition_sources: group.repartition_source_topics.iter().collect(),
        });
        let subtopology = Subtopology {
            sources: it.source_topics.iter().map(str::to_owned).collect(),
            source_expressions: it.source_topic_regex.iter().map(str::to_owned).collect(),
            changelogs: topics(it.state_changelog_topics),
            repartition_sinks: it.repartition_sink_topics.iter().map(str::to_owned).collect(),
            repartition_sources: topics(it.repartition_source_topics),
            copartition_groups: groups.collect(),
        };
        (Arc::from(it.subtopology_id), subtopology)
    });
    Ok(Topology { epoch: value.epoch, subtopologies: subtopologies.collect_tree() })
}

fn owned_pairs<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<(String, String)> {
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}
