//! Denials on the paths that ordinary requests do not take.

use millstream::acl::AclOperation::{Describe, Read};
use millstream::acl::AclResource::{Group, Topic};
use millstream::protocol::Array;
use millstream::protocol::messages::elect_leaders::ElectLeadersRequest;
use millstream::protocol::messages::find_coordinator::FindCoordinatorRequest;
use millstream::protocol::messages::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, Subtopology, TopicInfo, Topology,
};
use millstream_testing::waiting::eventually;

use super::cluster::{BOTH_ROLES, Cluster, NODES_ARE_SUPER_USERS, allow, create_topics, login};

#[test]
fn a_broker_without_a_controller_lists_no_topics_to_a_client_without_permission() {
    let mut cluster = Cluster::start(&["controller", "broker"], &[NODES_ARE_SUPER_USERS]);
    let broker = cluster.0[1].broker;
    assert_eq!(create_topics(&mut login(broker, "admin"), &["secret"]), [0]);
    cluster.0[0].process.take().unwrap().kill().unwrap();
    let all = ElectLeadersRequest { topic_partitions: None, ..Default::default() };
    assert_eq!(login(broker, "bob").ask(2, &all, |it| it.replica_election_results.len()), 0);
}

#[test]
fn many_denied_streams_topics_fit_into_the_response() {
    let settings = [
        NODES_ARE_SUPER_USERS,
        "offsets.topic.num.partitions=1",
        "group.streams.initial.rebalance.delay.ms=0",
    ];
    let cluster = Cluster::start(&[BOTH_ROLES], &settings);
    let [mut admin, mut bob] = ["admin", "bob"].map(|it| login(cluster.0[0].broker, it));
    assert_eq!(create_topics(&mut admin, &["t"]), [0]);
    allow(&mut admin, "bob", Read, (Group, "g"));
    allow(&mut admin, "bob", Describe, (Topic, "*"));
    let find = FindCoordinatorRequest { key: "g", ..Default::default() };
    eventually(|| bob.ask(1, &find, |it| it.error_code), |code| *code == 0);
    let names: Vec<String> = (0..200).map(|it| format!("{it:0>240}")).collect();
    let changelogs: Vec<_> =
        names.iter().map(|name| TopicInfo { name, ..Default::default() }).collect();
    let subtopologies = [Subtopology {
        subtopology_id: "0",
        source_topics: Array::new(&["t"]),
        state_changelog_topics: Array::new(&changelogs),
        ..Default::default()
    }];
    let request = StreamsGroupHeartbeatRequest {
        group_id: "g",
        member_id: "m",
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { epoch: 0, subtopologies: Array::new(&subtopologies) }),
        active_tasks: Some(Array::EMPTY),
        standby_tasks: Some(Array::EMPTY),
        warmup_tasks: Some(Array::EMPTY),
        process_id: Some("m"),
        ..Default::default()
    };
    let details = || {
        bob.ask(0, &request, |it| {
            Vec::from_iter(
                it.status.unwrap_or_default().iter().map(|it| it.status_detail.to_owned()),
            )
        })
    };
    let is_denial = |it: &String| it.contains("Unauthorized") && it.ends_with("and 197 more.");
    eventually(details, |details| details.iter().any(is_denial));
}
