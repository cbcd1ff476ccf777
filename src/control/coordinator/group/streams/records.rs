//! A group's changes as records of `__consumer_offsets`, in Kafka's formats
//! (`schema/kafka/group_records.txt`).

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{
    Change, CopartitionGroup, GroupEpoch, InternalTopic, MemberTasks, Ownership, Profile, Role,
    Subtopology, Task, Topology,
};
use crate::coordinator::group::CoordinatorRecord;
use crate::coordinator::group::change_records::{
    PartitionList, assignment_epochs, change_records, partition_lists, target_epoch_value,
};
use crate::coordinator::group::ownership::{MemberState, Owned};
use crate::coordinator::group::records::{as_millis, encode, millis};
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

/// The only setting that affects task assignments, and so the only one stored in the group's
/// record.
const STANDBY_REPLICAS: &str = "num.standby.replicas";

/// Kafka numbers the states of these members from 1, and those of consumers from 0.
const FIRST_STATE: i8 = 1;

change_records! {
    Epoch => StreamsGroupMetadataKey, group_epoch, read_group_epoch;
    TargetEpoch => StreamsGroupTargetAssignmentMetadataKey, target_epoch, read_target_epoch;
    Topology => StreamsGroupTopologyKey, topology, read_topology;
    Member(member_id) => StreamsGroupMemberMetadataKey, profile, read_profile;
    Target(member_id) => StreamsGroupTargetAssignmentMemberKey, target, read_target;
    Ownership(member_id) => StreamsGroupCurrentMemberAssignmentKey, ownership, read_ownership;
}
target_epoch_value!(StreamsGroupTargetAssignmentMetadataValue);

fn group_epoch(group: &GroupEpoch) -> Vec<u8> {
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

fn profile(member: &Profile) -> Vec<u8> {
    let tags = member.client_tags.iter();
    let tags: Vec<KeyValue<'_>> = tags.map(|(key, value)| KeyValue { key, value }).collect();
    let value = StreamsGroupMemberMetadataValue {
        instance_id: member.instance_id.as_deref(),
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
        instance_id: value.instance_id.map(str::to_owned),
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

fn by_subtopology(tasks: &Owned<Task>, role: Role) -> Vec<PartitionList<&str>> {
    let tasks = tasks.iter().filter(|(task, _)| task.role == role);
    partition_lists(tasks.map(|(Task { id, .. }, epoch)| (&*id.subtopology, id.partition, *epoch)))
}

fn ownership(member: &Ownership) -> Vec<u8> {
    let roles = [Role::Active, Role::Standby, Role::Warmup];
    let lists = [&member.assigned, &member.revoking]
        .map(|tasks| roles.map(|role| by_subtopology(tasks, role)));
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
        state: member.state.number() + FIRST_STATE,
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
                let task = move |partition| Task::new(role, &subtopology, partition);
                let epochs = assignment_epochs(of.assignment_epochs, value.member_epoch);
                of.partitions.iter().map(task).zip(epochs)
            })
        });
        tasks.collect_tree()
    };
    let revoking: Owned<Task> = owned(
        value.active_tasks_pending_revocation,
        value.standby_tasks_pending_revocation,
        value.warmup_tasks_pending_revocation,
    );
    // Earlier releases numbered the states from 0. The pending revocations decide in both cases.
    let state = match value.state {
        _ if !revoking.is_empty() => MemberState::Revoking,
        0 | FIRST_STATE => MemberState::Stable,
        _ => MemberState::Waiting,
    };
    Ok(Ownership {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        state,
        assigned: owned(value.active_tasks, value.standby_tasks, value.warmup_tasks),
        revoking,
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
            settings: topic
                .topic_configs
                .iter()
                .map(|it| (it.key.into(), it.value.into()))
                .collect(),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_change_is_read_back_from_its_record() {
        let task = |role, subtopology: &str, index| Task::new(role, &subtopology.into(), index);
        let assigned = Owned::from([
            (task(Role::Active, "a", 0), 2),
            (task(Role::Active, "a", 4), 3),
            (task(Role::Active, "b", 1), 5),
            (task(Role::Standby, "b", 2), 4),
        ]);
        let target = assigned.keys().cloned().collect_tree();
        let (state, revoking) = (MemberState::Revoking, [(task(Role::Warmup, "a", 1), 1)].into());
        let ownership = Ownership { epoch: 6, previous_epoch: 5, state, assigned, revoking };
        let member = Profile { process_id: "p".to_owned(), ..Profile::default() };
        let subtopology = Subtopology { sources: vec!["t".to_owned()], ..Subtopology::default() };
        let topology = Topology { epoch: 1, subtopologies: [("a".into(), subtopology)].into() };
        let epoch =
            GroupEpoch { epoch: 7, metadata_hash: -3, ready_epoch: 1, standby_replicas: Some(2) };
        let changes = [
            Change::Epoch(Some(epoch)),
            Change::Topology(Some(Arc::new(topology))),
            Change::TargetEpoch(Some(TargetEpoch { epoch: 6, timestamp: Some(Timestamp::new(9)) })),
            Change::TargetEpoch(Some(TargetEpoch { epoch: 6, timestamp: None })),
            Change::Member("m".into(), Some(Arc::new(member))),
            Change::Target("m".into(), Some(Arc::new(target))),
            Change::Ownership("m".into(), Some(Arc::new(ownership))),
        ];
        changes.into_iter().for_each(assert_read_back);
    }

    #[test]
    fn member_states_have_kafkas_numbers_and_the_earlier_ones_are_read() {
        use MemberState::{Revoking, Stable, Waiting};
        for (state, number) in [(Stable, 1), (Revoking, 2), (Waiting, 3)] {
            let task = (state == Revoking).then(|| (Task::new(Role::Active, &"0".into(), 0), 0));
            let member = Ownership {
                state,
                revoking: task.into_iter().collect_tree(),
                ..Ownership::default()
            };
            let bytes = ownership(&member);
            let mut value =
                StreamsGroupCurrentMemberAssignmentValue::decode(&bytes[2..], 0).unwrap();
            assert_eq!(value.state, number);
            for stored in [number, number - 1] {
                value.state = stored;
                assert_eq!(read_ownership(&encode(0, &value, 0)[2..], 0).unwrap(), member);
            }
        }
    }
}
