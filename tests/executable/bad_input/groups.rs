//! Valid requests of the group APIs and of DeleteRecords.

use millstream::protocol::messages::streams_group_topology_description_update as description;
use millstream::protocol::messages::{
    alter_share_group_offsets, consumer_group_describe, consumer_group_heartbeat, delete_groups,
    delete_records, delete_share_group_offsets, describe_groups, describe_share_group_offsets,
    heartbeat, join_group, leave_group, list_groups, offset_commit, offset_delete, offset_fetch,
    share_group_describe, share_group_heartbeat, streams_group_describe, streams_group_heartbeat,
    sync_group,
};
use millstream::protocol::{ApiKey, Array};
use millstream_testing::client::request;

/// A valid request without side effects; `None` for other APIs.
pub fn good(api: ApiKey, version: i16, name: &str) -> Option<Vec<u8>> {
    macro_rules! by_default {
        ($($api:ident: $module:ident::$message:ident),* $(,)?) => {
            match api {
                $(ApiKey::$api => request(1, version, &$module::$message::default()),)*
                _ => return of_share_groups(api, version, name),
            }
        };
    }
    Some(match api {
        ApiKey::DescribeGroups => {
            let groups = [name];
            let groups = Array::new(&groups);
            let describe = describe_groups::DescribeGroupsRequest { groups, ..Default::default() };
            request(1, version, &describe)
        }
        ApiKey::ConsumerGroupDescribe => {
            let group_ids = [name];
            let group_ids = Array::new(&group_ids);
            let describe = consumer_group_describe::ConsumerGroupDescribeRequest {
                group_ids,
                ..Default::default()
            };
            request(1, version, &describe)
        }
        ApiKey::ConsumerGroupHeartbeat => {
            let (topics, owned) = ([name], []);
            let heartbeat = consumer_group_heartbeat::ConsumerGroupHeartbeatRequest {
                group_id: name,
                member_id: name,
                rebalance_timeout_ms: 1_000,
                subscribed_topic_names: Some(Array::new(&topics)),
                server_assignor: Some("uniform"),
                topic_partitions: Some(Array::new(&owned)),
                ..Default::default()
            };
            request(1, version, &heartbeat)
        }
        ApiKey::StreamsGroupDescribe => {
            let group_ids = [name];
            let group_ids = Array::new(&group_ids);
            let describe = streams_group_describe::StreamsGroupDescribeRequest {
                group_ids,
                ..Default::default()
            };
            request(1, version, &describe)
        }
        ApiKey::StreamsGroupHeartbeat => joining_application(version, name),
        _ => by_default!(
            DeleteGroups: delete_groups::DeleteGroupsRequest,
            DeleteRecords: delete_records::DeleteRecordsRequest,
            Heartbeat: heartbeat::HeartbeatRequest,
            JoinGroup: join_group::JoinGroupRequest,
            LeaveGroup: leave_group::LeaveGroupRequest,
            ListGroups: list_groups::ListGroupsRequest,
            OffsetCommit: offset_commit::OffsetCommitRequest,
            OffsetDelete: offset_delete::OffsetDeleteRequest,
            OffsetFetch: offset_fetch::OffsetFetchRequest,
            StreamsGroupTopologyDescriptionUpdate:
                description::StreamsGroupTopologyDescriptionUpdateRequest,
            SyncGroup: sync_group::SyncGroupRequest,
        ),
    })
}

/// The first heartbeat of a Streams application with one source topic and its changelog.
fn joining_application(version: i16, name: &str) -> Vec<u8> {
    use streams_group_heartbeat::{KeyValue, Subtopology, TopicInfo, Topology};
    let settings = [KeyValue { key: "cleanup.policy", value: "compact" }];
    let changelogs =
        [TopicInfo { name, topic_configs: Array::new(&settings), ..Default::default() }];
    let sources = [name];
    let subtopologies = [Subtopology {
        subtopology_id: "0",
        source_topics: Array::new(&sources),
        state_changelog_topics: Array::new(&changelogs),
        ..Default::default()
    }];
    let heartbeat = streams_group_heartbeat::StreamsGroupHeartbeatRequest {
        group_id: name,
        member_id: name,
        rebalance_timeout_ms: 1_000,
        topology: Some(Topology { epoch: 0, subtopologies: Array::new(&subtopologies) }),
        active_tasks: Some(Array::EMPTY),
        standby_tasks: Some(Array::EMPTY),
        warmup_tasks: Some(Array::EMPTY),
        process_id: Some(name),
        ..Default::default()
    };
    request(1, version, &heartbeat)
}

fn of_share_groups(api: ApiKey, version: i16, name: &str) -> Option<Vec<u8>> {
    let (names, group_id, topic_name) = ([name], name, name);
    Some(match api {
        ApiKey::ShareGroupHeartbeat => {
            let heartbeat = share_group_heartbeat::ShareGroupHeartbeatRequest {
                group_id,
                member_id: name,
                subscribed_topic_names: Some(Array::new(&names)),
                ..Default::default()
            };
            request(1, version, &heartbeat)
        }
        ApiKey::ShareGroupDescribe => {
            let group_ids = Array::new(&names);
            let describe =
                share_group_describe::ShareGroupDescribeRequest { group_ids, ..Default::default() };
            request(1, version, &describe)
        }
        ApiKey::DescribeShareGroupOffsets => {
            use describe_share_group_offsets::*;
            let partitions = Array::new(&[0]);
            let topics = [DescribeShareGroupOffsetsRequestTopic { topic_name, partitions }];
            let topics = Some(Array::new(&topics));
            let groups = [DescribeShareGroupOffsetsRequestGroup { group_id, topics }];
            request(1, version, &DescribeShareGroupOffsetsRequest { groups: Array::new(&groups) })
        }
        ApiKey::AlterShareGroupOffsets => {
            use alter_share_group_offsets::*;
            let partitions = [AlterShareGroupOffsetsRequestPartition::default()];
            let partitions = Array::new(&partitions);
            let topics = [AlterShareGroupOffsetsRequestTopic { topic_name, partitions }];
            let topics = Array::new(&topics);
            request(1, version, &AlterShareGroupOffsetsRequest { group_id, topics })
        }
        ApiKey::DeleteShareGroupOffsets => {
            use delete_share_group_offsets::*;
            let topics = [DeleteShareGroupOffsetsRequestTopic { topic_name }];
            let topics = Array::new(&topics);
            request(1, version, &DeleteShareGroupOffsetsRequest { group_id, topics })
        }
        _ => return None,
    })
}
