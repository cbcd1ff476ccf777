//! Streams groups over the wire: an application's topics are created, its tasks are assigned, and
//! both survive a kill.

use std::net::SocketAddr;

use rustix::process::Signal;

use millstream::protocol::messages::list_groups::{ListGroupsRequest, ListGroupsResponse};
use millstream::protocol::messages::streams_group_describe::{
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};
use millstream::protocol::messages::streams_group_heartbeat::{
    KeyValue, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, Subtopology, TopicInfo,
    Topology,
};
use millstream::protocol::{Array, ErrorCode};
use millstream_testing::client::{ask, decode};
use millstream_testing::folder::Folder;
use millstream_testing::requests::{create_topic, metadata, setting};

use super::administration::set;
use super::groups::{find_coordinator, loaded};
use super::starting::started;

const AT_ONCE: [&str; 6] = [
    "--cores",
    "2",
    "--set",
    "group.streams.initial.rebalance.delay.ms=0",
    "--set",
    "group.streams.assignment.interval.ms=0",
];
/// Resource types in config requests.
const TOPIC: i8 = 2;
const GROUP: i8 = 32;
const MISSING_SOURCE_TOPICS: i8 = 1;
const MISSING_INTERNAL_TOPICS: i8 = 3;

/// A heartbeat response: the error code, then the member's epoch, its active tasks by subtopology,
/// and the statuses.
type Told = (i16, (i32, Option<Vec<(String, usize)>>, Vec<(i8, String)>));

fn beat(address: SocketAddr, request: &StreamsGroupHeartbeatRequest<'_>) -> Told {
    let frame = ask(address, 0, request);
    let response: StreamsGroupHeartbeatResponse<'_> = decode(&frame, 0);
    let tasks = response.active_tasks.map(|tasks| {
        tasks.iter().map(|of| (of.subtopology_id.to_owned(), of.partitions.len())).collect()
    });
    let statuses = response.status.unwrap_or_default();
    let statuses = statuses.iter().map(|it| (it.status_code, it.status_detail.to_owned()));
    (response.error_code, (response.member_epoch, tasks, statuses.collect()))
}

/// Joins with a word count application, which reads `t` and repartitions by word. Its internal
/// topics are prefixed with the group's name, and the repartition topic has `replicas` replicas.
fn join(address: SocketAddr, group: &str, member_id: &str, replicas: i16) -> Told {
    let (words, counts) = (format!("{group}-words"), format!("{group}-counts"));
    let compact = [KeyValue { key: "cleanup.policy", value: "compact" }];
    let repartition =
        [TopicInfo { name: &words, replication_factor: replicas, ..Default::default() }];
    let changelogs =
        [TopicInfo { name: &counts, topic_configs: Array::new(&compact), ..Default::default() }];
    let (sources, sinks) = (["t"], [words.as_str()]);
    let subtopologies = [
        Subtopology {
            subtopology_id: "0",
            source_topics: Array::new(&sources),
            repartition_sink_topics: Array::new(&sinks),
            ..Default::default()
        },
        Subtopology {
            subtopology_id: "1",
            repartition_source_topics: Array::new(&repartition),
            state_changelog_topics: Array::new(&changelogs),
            ..Default::default()
        },
    ];
    let request = StreamsGroupHeartbeatRequest {
        group_id: group,
        member_id,
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { epoch: 0, subtopologies: Array::new(&subtopologies) }),
        active_tasks: Some(Array::EMPTY),
        standby_tasks: Some(Array::EMPTY),
        warmup_tasks: Some(Array::EMPTY),
        process_id: Some(member_id),
        ..Default::default()
    };
    loaded(|| beat(address, &request))
}

fn stay(address: SocketAddr, group_id: &str, member_id: &str, member_epoch: i32) -> Told {
    let request =
        StreamsGroupHeartbeatRequest { group_id, member_id, member_epoch, ..Default::default() };
    loaded(|| beat(address, &request))
}

/// The group's state, the partition counts of its internal topics, and each member's number of
/// active tasks.
fn describe(address: SocketAddr, group: &str) -> (i16, (String, Vec<i32>, Vec<usize>)) {
    let ids = [group];
    let request = StreamsGroupDescribeRequest { group_ids: Array::new(&ids), ..Default::default() };
    let frame = ask(address, 0, &request);
    let response: StreamsGroupDescribeResponse<'_> = decode(&frame, 0);
    let group = response.groups.iter().next().unwrap();
    let subtopologies = group.topology.and_then(|it| it.subtopologies).unwrap_or_default();
    let internal = subtopologies.iter().flat_map(|it| {
        let changelogs = it.state_changelog_topics.iter();
        it.repartition_source_topics.iter().chain(changelogs).map(|topic| topic.partitions)
    });
    let members = group.members.iter().map(|member| {
        let tasks = member.assignment.active_tasks.iter();
        tasks.map(|of| of.partitions.len()).sum()
    });
    let described = (group.group_state.to_owned(), internal.collect(), members.collect());
    (group.error_code, described)
}

#[test]
fn an_application_gets_its_topics_and_its_tasks_and_has_them_after_a_kill() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &AT_ONCE);
    let address = broker.address;
    find_coordinator(address, "g");
    let (code, (epoch, tasks, statuses)) = join(address, "g", "m", 0);
    assert_eq!((code, epoch, tasks), (0, 2, Some(Vec::new())));
    let detail = "Source topics are missing: t".to_owned();
    assert_eq!(statuses, [(MISSING_SOURCE_TOPICS, detail)]);
    assert_eq!(describe(address, "g").1.0, "NotReady");

    create_topic(address, "t", 3, &[]).unwrap();
    let (_, (epoch, tasks, statuses)) = stay(address, "g", "m", 2);
    assert_eq!((epoch, tasks), (3, None));
    let detail = "Internal topics are missing: g-counts, g-words".to_owned();
    assert_eq!(statuses, [(MISSING_INTERNAL_TOPICS, detail)]);
    // The internal topics exist by the time of that response.
    let topics = metadata(address).topics;
    assert_eq!((topics["g-words"].1, topics["g-counts"].1), (3, 3));
    assert_eq!(setting(address, TOPIC, "g-counts", "cleanup.policy").0, "compact");
    let all = vec![("0".to_owned(), 3), ("1".to_owned(), 3)];
    assert_eq!(stay(address, "g", "m", 3), (0, (4, Some(all), Vec::new())));

    broker.end_by(Signal::KILL);
    let broker = started(&folder, &AT_ONCE);
    let address = broker.address;
    assert_eq!(stay(address, "g", "m", 4), (0, (4, None, Vec::new())));
    let all = (0, ("Stable".to_owned(), vec![3, 3], vec![6]));
    assert_eq!(describe(address, "g"), all);
    let frame = ask(address, 5, &ListGroupsRequest::default());
    let response: ListGroupsResponse<'_> = decode(&frame, 5);
    let group = response.groups.iter().next().unwrap();
    let listed = (group.group_id, group.protocol_type, group.group_type, group.group_state);
    assert_eq!(listed, ("g", "streams", "streams", "Stable"));
    // Standby replicas are a group setting, which takes effect without a restart.
    assert_eq!(join(address, "g", "n", 0).0, 0);
    set(address, (GROUP, "g"), "streams.num.standby.replicas", "1");
    let request = StreamsGroupHeartbeatRequest {
        group_id: "g",
        member_id: "n",
        member_epoch: 5,
        ..Default::default()
    };
    let frame = ask(address, 0, &request);
    let response: StreamsGroupHeartbeatResponse<'_> = decode(&frame, 0);
    let copies = response.standby_tasks.unwrap_or_default();
    assert!(!copies.is_empty(), "{:?}", describe(address, "g"));
    broker.stop_cleanly();

    let others = "group.coordinator.rebalance.protocols=classic,consumer";
    let broker = started(&folder, &["--set", others]);
    let unsupported = ErrorCode::UnsupportedVersion.code();
    assert_eq!(join(broker.address, "g", "m", 0).0, unsupported);
    assert_eq!(describe(broker.address, "g").0, unsupported);
    broker.stop_cleanly();
}

#[test]
fn odd_applications_are_told_what_is_wrong() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &AT_ONCE);
    let address = broker.address;
    find_coordinator(address, "g");
    create_topic(address, "t", 3, &[]).unwrap();
    // More replicas than there are brokers.
    let (_, (_, _, statuses)) = join(address, "g", "m", 3);
    let (status, detail) = &statuses[0];
    assert_eq!(*status, MISSING_INTERNAL_TOPICS);
    assert!(detail.contains("; Creation failed: g-words (3 replicas are not possible"), "{detail}");
    let topology = |source: &'static str| {
        let sources = [source];
        let subtopologies =
            [Subtopology { source_topics: Array::new(&sources), ..Default::default() }];
        let request = StreamsGroupHeartbeatRequest {
            group_id: "h",
            member_id: "m",
            topology: Some(Topology { epoch: 0, subtopologies: Array::new(&subtopologies) }),
            ..Default::default()
        };
        beat(address, &request).0
    };
    let invalid = ErrorCode::StreamsInvalidTopology.code();
    assert_eq!((topology("__consumer_offsets"), topology("a b")), (invalid, invalid));
    assert_eq!(topology("t"), ErrorCode::InvalidRequest.code());
    assert_eq!(stay(address, "h", "m", 1).0, ErrorCode::GroupIdNotFound.code());
    assert_eq!(stay(address, "g", "x", 1).0, ErrorCode::UnknownMemberId.code());
    broker.stop_cleanly();
}
