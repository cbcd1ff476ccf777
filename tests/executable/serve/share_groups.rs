//! Share groups over the wire: members get partitions, administrators set, read and delete offsets,
//! and all of that survives a kill.

use std::net::SocketAddr;

use millstream_testing::waiting::eventually;
use rustix::process::Signal;

use millstream::protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic, AlterShareGroupOffsetsResponse,
};
use millstream::protocol::messages::delete_groups::{DeleteGroupsRequest, DeleteGroupsResponse};
use millstream::protocol::messages::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequestTopic,
    DeleteShareGroupOffsetsResponse,
};
use millstream::protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsRequestTopic, DescribeShareGroupOffsetsResponse,
};
use millstream::protocol::messages::share_group_describe::{
    ShareGroupDescribeRequest, ShareGroupDescribeResponse,
};
use millstream::protocol::messages::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use millstream::protocol::{Array, ErrorCode};
use millstream::record::{BatchBuilder, BatchOptions, NewRecord};
use millstream::types::Timestamp;
use millstream_testing::client::{Client, ask, decode};
use millstream_testing::folder::Folder;
use millstream_testing::requests::create_topic;

use super::groups::{find_coordinator, loaded};
use super::starting::started;

const AT_ONCE: [&str; 6] = [
    "--cores",
    "2",
    "--set",
    "group.share.assignment.interval.ms=0",
    "--set",
    "share.coordinator.state.topic.num.partitions=3",
];
const UNKNOWN: i16 = ErrorCode::UnknownTopicOrPartition.code();
const NON_EMPTY: i16 = ErrorCode::NonEmptyGroup.code();

fn produce(address: SocketAddr, records: usize) {
    let (mut builder, mut batch) = (BatchBuilder::new(BatchOptions::default()), Vec::new());
    let record = NewRecord { timestamp: Timestamp::new(1), key: None, value: None, headers: &[] };
    for _ in 0..records {
        builder.append(&record).unwrap();
    }
    builder.finish(&mut batch).unwrap();
    assert_eq!(Client::connect(address).produce("t", Some(&batch)).code, 0);
}

/// Returns the error code, and the number of assigned partitions.
fn beat(address: SocketAddr, member_id: &str, member_epoch: i32) -> (i16, usize) {
    let request = ShareGroupHeartbeatRequest {
        group_id: "g",
        member_id,
        member_epoch,
        rack_id: None,
        subscribed_topic_names: Some(Array::new(&["t"])),
    };
    loaded(|| {
        let frame = ask(address, 1, &request);
        let response: ShareGroupHeartbeatResponse<'_> = decode(&frame, 1);
        let topics = response.assignment.into_iter().flat_map(|it| it.topic_partitions);
        (response.error_code, topics.map(|topic| topic.partitions.len()).sum())
    })
}

/// Returns the error code, and the group's state and number of members.
fn describe(address: SocketAddr, group: &str) -> (i16, (String, usize)) {
    let ids = [group];
    let request = ShareGroupDescribeRequest { group_ids: Array::new(&ids), ..Default::default() };
    loaded(|| {
        let frame = ask(address, 1, &request);
        let response: ShareGroupDescribeResponse<'_> = decode(&frame, 1);
        let group = response.groups.iter().next().unwrap();
        (group.error_code, (group.group_state.to_owned(), group.members.len()))
    })
}

/// Sets the offsets of the partitions 0 and 9 of `t` and of `missing` to 2.
fn alter(address: SocketAddr) -> (i16, Vec<i16>) {
    let partitions = [0, 9].map(|partition_index| AlterShareGroupOffsetsRequestPartition {
        partition_index,
        start_offset: 2,
    });
    let partitions = Array::new(&partitions);
    let topics = ["t", "missing"]
        .map(|topic_name| AlterShareGroupOffsetsRequestTopic { topic_name, partitions });
    let request = AlterShareGroupOffsetsRequest { group_id: "g", topics: Array::new(&topics) };
    loaded(|| {
        let frame = ask(address, 0, &request);
        let response: AlterShareGroupOffsetsResponse<'_> = decode(&frame, 0);
        let partitions = response.responses.iter().flat_map(|topic| topic.partitions);
        (response.error_code, partitions.map(|it| it.error_code).collect())
    })
}

/// The start offset and the lag of some partitions of `t`, or of all that have state.
fn offsets(address: SocketAddr, partitions: Option<&[i32]>) -> Vec<(i64, i64)> {
    let topics = partitions
        .map(Array::new)
        .map(|partitions| [DescribeShareGroupOffsetsRequestTopic { topic_name: "t", partitions }]);
    let topics = topics.as_ref().map(|topics| Array::new(topics));
    let groups = [DescribeShareGroupOffsetsRequestGroup { group_id: "g", topics }];
    let frame = ask(address, 1, &DescribeShareGroupOffsetsRequest { groups: Array::new(&groups) });
    let response: DescribeShareGroupOffsetsResponse<'_> = decode(&frame, 1);
    let group = response.groups.iter().next().unwrap();
    let partitions = || group.topics.iter().flat_map(|topic| topic.partitions);
    assert!(group.error_code == 0 && partitions().all(|it| it.error_code == 0), "{group:?}");
    partitions().map(|it| (it.start_offset, it.lag)).collect()
}

fn delete_offsets(address: SocketAddr) -> (i16, Vec<i16>) {
    let topics =
        ["t", "missing"].map(|topic_name| DeleteShareGroupOffsetsRequestTopic { topic_name });
    let request = DeleteShareGroupOffsetsRequest { group_id: "g", topics: Array::new(&topics) };
    let frame = ask(address, 0, &request);
    let response: DeleteShareGroupOffsetsResponse<'_> = decode(&frame, 0);
    (response.error_code, response.responses.iter().map(|it| it.error_code).collect())
}

fn delete_groups(address: SocketAddr) -> Vec<i16> {
    let frame = ask(address, 2, &DeleteGroupsRequest { groups_names: Array::new(&["other", "g"]) });
    let response: DeleteGroupsResponse<'_> = decode(&frame, 2);
    response.results.iter().map(|it| it.error_code).collect()
}

#[test]
fn a_share_group_keeps_its_members_and_offsets_until_it_is_deleted() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &AT_ONCE);
    let address = broker.address;
    let not_found = ErrorCode::GroupIdNotFound.code();
    create_topic(address, "t", 2, &[]).unwrap();
    produce(address, 5);
    find_coordinator(address, "g");
    assert_eq!(beat(address, &"m".repeat(37), 0).0, ErrorCode::InvalidRequest.code());
    assert_eq!(describe(address, "").0, ErrorCode::InvalidGroupId.code());
    assert_eq!(alter(address), (0, vec![0, UNKNOWN, UNKNOWN, UNKNOWN]));
    assert_eq!(offsets(address, None), [(2, 3)]);
    eventually(|| beat(address, "m", 0), |it| *it == (0, 2));

    broker.end_by(Signal::KILL);
    let broker = started(&folder, &AT_ONCE);
    let address = broker.address;
    assert_eq!(describe(address, "g"), (0, ("Stable".to_owned(), 1)));
    assert_eq!(describe(address, "other").0, not_found);
    assert_eq!(offsets(address, None), [(2, 3), (-1, -1)]);
    assert_eq!((alter(address).0, delete_offsets(address).0), (NON_EMPTY, NON_EMPTY));
    assert_eq!(delete_groups(address), [not_found, NON_EMPTY]);
    assert_eq!(beat(address, "m", -1), (0, 0));
    assert_eq!(delete_offsets(address), (0, vec![0, UNKNOWN]));
    assert_eq!(delete_offsets(address), (0, vec![UNKNOWN, UNKNOWN]));
    assert_eq!(offsets(address, Some(&[0, 9])), [(-1, -1), (-1, -1)]);
    assert_eq!(alter(address).0, 0);
    assert_eq!(offsets(address, Some(&[0, 1, 0])), [(2, 3), (-1, -1), (2, 3)]);
    assert_eq!(delete_groups(address), [not_found, 0]);
    assert_eq!(offsets(address, Some(&[0])), [(-1, -1)]);
    assert_eq!(describe(address, "g").0, not_found);
    broker.stop_cleanly();
}
