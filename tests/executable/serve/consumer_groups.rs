//! Groups of the consumer protocol over the wire, after a kill, and as the command line shows them.

use std::net::SocketAddr;

use millstream_testing::waiting::eventually;
use rustix::process::Signal;

use millstream::protocol::messages::consumer_group_describe::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse,
};
use millstream::protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use millstream::protocol::messages::describe_groups::{
    DescribeGroupsRequest, DescribeGroupsResponse,
};
use millstream::protocol::{Array, ErrorCode};
use millstream_testing::client::{ask, decode};
use millstream_testing::command::millstream;
use millstream_testing::folder::Folder;
use millstream_testing::requests::{create_topic, delete_topics};

use super::administration::set;
use super::groups::{find_coordinator, loaded};
use super::starting::started;

const TOPIC: &str = "t";

/// The error code, then the member's id, its epoch and the size of its new assignment, if any.
type Told = (i16, (String, i32, Option<usize>));

fn beat(address: SocketAddr, version: i16, request: &ConsumerGroupHeartbeatRequest<'_>) -> Told {
    let frame = ask(address, version, request);
    let response: ConsumerGroupHeartbeatResponse<'_> = decode(&frame, version);
    let assigned = response.assignment.map(|assignment| {
        assignment.topic_partitions.iter().map(|topic| topic.partitions.len()).sum()
    });
    let member_id = response.member_id.unwrap_or_default().to_owned();
    (response.error_code, (member_id, response.member_epoch, assigned))
}

fn join(address: SocketAddr, version: i16, group_id: &str, member_id: &str) -> Told {
    let topics = [TOPIC];
    let request = ConsumerGroupHeartbeatRequest {
        group_id,
        member_id,
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(Array::new(&topics)),
        topic_partitions: Some(Array::EMPTY),
        ..Default::default()
    };
    loaded(|| beat(address, version, &request))
}

/// The group's state, and each member's partition count and protocol type.
fn describe(address: SocketAddr, version: i16, group: &str) -> (i16, (String, Vec<(usize, i8)>)) {
    let ids = [group];
    let request = ConsumerGroupDescribeRequest {
        group_ids: Array::new(&ids),
        include_authorized_operations: true,
    };
    let frame = ask(address, version, &request);
    let response: ConsumerGroupDescribeResponse<'_> = decode(&frame, version);
    let group = response.groups.iter().next().unwrap();
    let members = group.members.iter().map(|member| {
        let topics = member.assignment.topic_partitions.iter();
        let topics = topics.map(|topic| {
            assert_eq!(topic.topic_name, TOPIC);
            topic.partitions.len()
        });
        (topics.sum(), member.member_type)
    });
    (group.error_code, (group.group_state.to_owned(), members.collect()))
}

#[test]
fn members_live_in_both_versions_and_are_there_after_a_kill() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &["--cores", "2"]);
    let address = broker.address;
    create_topic(address, TOPIC, 3, &[]).unwrap();
    find_coordinator(address, "old");
    let (code, (made, epoch, assigned)) = join(address, 0, "old", "");
    assert_eq!((code, made.len(), epoch, assigned), (0, 22, 2, Some(3)));
    assert_eq!(join(address, 1, "new", "mine"), (0, ("mine".to_owned(), 2, Some(3))));
    assert_eq!(join(address, 1, "new", "").0, ErrorCode::InvalidRequest.code());
    assert_eq!(broker.end_by(Signal::KILL).code, None);

    let broker = started(&folder, &["--cores", "1"]);
    let address = broker.address;
    let stable = |kind| (0, ("Stable".to_owned(), vec![(3, kind)]));
    assert_eq!(loaded(|| describe(address, 0, "old")), stable(-1), "version 0 does not say");
    assert_eq!(loaded(|| describe(address, 1, "new")), stable(1));
    let mine = ConsumerGroupHeartbeatRequest {
        group_id: "new",
        member_id: "mine",
        member_epoch: 2,
        ..Default::default()
    };
    assert_eq!(beat(address, 1, &mine), (0, ("mine".to_owned(), 2, None)));

    let shown = |arguments: &[&str]| {
        let bootstrap = address.to_string();
        let command = millstream(&["groups"])
            .args(arguments)
            .args(["--bootstrap", &bootstrap])
            .output()
            .unwrap();
        String::from_utf8(command.stdout).unwrap()
    };
    assert!(shown(&["list"]).contains("consumer"));
    let members = shown(&["describe", "new", "--members"]);
    assert!(members.contains("mine") && members.contains("t:0 t:1 t:2"), "{members}");
    broker.stop_cleanly();
}

#[test]
fn groups_have_settings_and_a_cluster_may_be_without_the_protocol() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &["--cores", "2"]);
    let address = broker.address;
    create_topic(address, TOPIC, 1, &[]).unwrap();
    find_coordinator(address, "g");
    let interval = || {
        assert_eq!(join(address, 1, "g", "m").0, 0);
        let request = ConsumerGroupHeartbeatRequest {
            group_id: "g",
            member_id: "m",
            member_epoch: 2,
            ..Default::default()
        };
        let frame = ask(address, 1, &request);
        let response: ConsumerGroupHeartbeatResponse<'_> = decode(&frame, 1);
        response.heartbeat_interval_ms
    };
    assert_eq!(interval(), 5000);
    set(address, (32, "g"), "consumer.heartbeat.interval.ms", "7000");
    assert_eq!(interval(), 7000);
    // DescribeGroups knows only classic groups, and returns an error from version 6 on.
    for (version, code) in [(5, 0), (6, ErrorCode::GroupIdNotFound.code())] {
        let ids = ["g"];
        let groups = Array::new(&ids);
        let request = DescribeGroupsRequest { groups, include_authorized_operations: false };
        let frame = ask(address, version, &request);
        let response: DescribeGroupsResponse<'_> = decode(&frame, version);
        let group = response.groups.iter().next().unwrap();
        assert_eq!((group.error_code, group.group_state), (code, "Dead"));
    }
    broker.stop_cleanly();

    let classic = "group.coordinator.rebalance.protocols=classic";
    let broker = started(&folder, &["--set", classic]);
    let unsupported = ErrorCode::UnsupportedVersion.code();
    assert_eq!(join(broker.address, 1, "g", "m").0, unsupported);
    assert_eq!(describe(broker.address, 1, "g").0, unsupported);
    broker.stop_cleanly();
}

#[test]
fn odd_requests_get_the_codes_that_clients_act_on() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &["--cores", "2"]);
    let address = broker.address;
    create_topic(address, TOPIC, 3, &[]).unwrap();
    find_coordinator(address, "g");
    assert_eq!(join(address, 1, "g", "m"), (0, ("m".to_owned(), 2, Some(3))));
    let code = |member_id, member_epoch| {
        let member = ConsumerGroupHeartbeatRequest {
            group_id: "g",
            member_id,
            member_epoch,
            ..Default::default()
        };
        beat(address, 1, &member).0
    };
    let fenced = ErrorCode::FencedMemberEpoch.code();
    assert_eq!((code("m", 1), code("m", 3), code("m", 2)), (fenced, fenced, 0));
    assert_eq!(code("x", 2), ErrorCode::UnknownMemberId.code());
    let joining = ConsumerGroupHeartbeatRequest {
        group_id: "g",
        member_id: "x",
        rebalance_timeout_ms: 60_000,
        subscribed_topic_regex: Some("t("),
        topic_partitions: Some(Array::EMPTY),
        ..Default::default()
    };
    assert_eq!(beat(address, 1, &joining).0, ErrorCode::InvalidRegularExpression.code());
    let server_assignor = Some("sticky");
    let joining = ConsumerGroupHeartbeatRequest { server_assignor, ..joining };
    assert_eq!(beat(address, 1, &joining).0, ErrorCode::UnsupportedAssignor.code());

    // The member's partitions of a deleted topic are revoked.
    assert_eq!(delete_topics(address, &[TOPIC]).unwrap(), [0]);
    let member = ConsumerGroupHeartbeatRequest {
        group_id: "g",
        member_id: "m",
        member_epoch: 2,
        ..Default::default()
    };
    let told = eventually(|| beat(address, 1, &member).1.2, Option::is_some);
    assert_eq!(told, Some(0));
    broker.stop_cleanly();
}
