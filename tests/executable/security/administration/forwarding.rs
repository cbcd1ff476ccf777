//! The controller authorizes a forwarded request as its client, item by item.

use std::net::SocketAddr;

use millstream::acl::AclOperation::{
    Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs,
};
use millstream::acl::AclResource::Topic;
use millstream::protocol::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsTopic,
};
use millstream::protocol::messages::create_topics::CreateTopicsResponse;
use millstream::protocol::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use millstream::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use millstream::protocol::messages::describe_node::DescribeNodeRequest;
use millstream::protocol::messages::envelope::EnvelopeRequest;
use millstream::protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use millstream::protocol::{Array, ErrorCode};
use millstream::types::Uuid;
use millstream_testing::client::{Client, decode, frame};
use millstream_testing::waiting::eventually;

use super::cluster::{
    BOTH_ROLES, CLUSTER, Cluster, NODES_ARE_SUPER_USERS, OPEN_WITHOUT_ACLS, allow, allow_at,
    create_topics, login, look_up, revoke_all, with_creation,
};

const DENIED: i16 = ErrorCode::TopicAuthorizationFailed.code();
const INVALID: i16 = ErrorCode::InvalidRequest.code();

/// The error code of each topic, and the name that the response gives it.
fn delete(client: &mut Client, topics: &[(Option<&str>, Uuid)]) -> Vec<(i16, Option<String>)> {
    let topics =
        Vec::from_iter(topics.iter().map(|&(name, topic_id)| DeleteTopicState { name, topic_id }));
    let request = DeleteTopicsRequest { topics: Array::new(&topics), ..Default::default() };
    client.ask(6, &request, |it| {
        it.responses.iter().map(|it| (it.error_code, it.name.map(str::to_owned))).collect()
    })
}

fn check_creation(admin: &mut Client, alice: &mut Client) {
    for name in ["own", "shown", "twice"] {
        allow(admin, "alice", Create, (Topic, name));
    }
    allow(admin, "alice", DescribeConfigs, (Topic, "shown"));
    let names = ["other", "own", "again", "shown", "again", "__cluster_metadata", "twice", "twice"];
    let rows: Vec<_> = with_creation(&names, |request| {
        alice.ask(7, request, |response| {
            let rows = response.topics.iter();
            rows.map(|it| {
                (
                    it.error_code,
                    it.topic_config_error_code,
                    it.configs.is_some_and(|it| !it.is_empty()),
                )
            })
            .collect()
        })
    });
    let invalid = (INVALID, 0, false);
    let first = [(DENIED, 0, false), (0, DENIED, false), invalid, (0, 0, true)];
    assert_eq!(rows, [first, [invalid; 4]].concat());
    assert_eq!(look_up(admin, "other", false).0, 3);
    assert_eq!(create_topics(admin, &["other", "visible"]), [0, 0]);
    assert_eq!(create_topics(alice, &["other"]), [DENIED]);
}

fn check_alterations(admin: &mut Client, alice: &mut Client) {
    allow(admin, "alice", Alter, (Topic, "own"));
    let topics = ["other", "own", "none"].map(|name| CreatePartitionsTopic {
        name,
        count: 2,
        assignments: None,
    });
    let request = CreatePartitionsRequest { topics: Array::new(&topics), ..Default::default() };
    let codes =
        alice.ask(3, &request, |it| Vec::from_iter(it.results.iter().map(|it| it.error_code)));
    assert_eq!(codes, [DENIED, 0, DENIED]);

    allow(admin, "alice", AlterConfigs, (Topic, "own"));
    let targets = [(2, "other"), (2, "own"), (4, ""), (32, "group"), (16, "metrics")];
    let configs =
        [AlterableConfig { name: "retention.ms", config_operation: 0, value: Some("7654321") }];
    let resources = targets.map(|(resource_type, resource_name)| AlterConfigsResource {
        resource_type,
        resource_name,
        configs: Array::new(&configs),
    });
    let request =
        IncrementalAlterConfigsRequest { resources: Array::new(&resources), validate_only: false };
    let codes =
        alice.ask(1, &request, |it| Vec::from_iter(it.responses.iter().map(|it| it.error_code)));
    assert_eq!(codes, [DENIED, 0, 31, 30, 31]);

    let resources = targets.map(|(resource_type, resource_name)| DescribeConfigsResource {
        resource_type,
        resource_name,
        configuration_keys: None,
    });
    let request =
        DescribeConfigsRequest { resources: Array::new(&resources), ..Default::default() };
    let rows = alice.ask(4, &request, |it| {
        Vec::from_iter(it.results.iter().map(|it| (it.error_code, it.configs.is_empty())))
    });
    assert_eq!(rows, [(0, false), (DENIED, true), (31, true), (30, true), (31, true)]);
}

fn check_deletion(admin: &mut Client, alice: &mut Client) {
    allow(admin, "alice", Delete, (Topic, "own"));
    allow(admin, "alice", Describe, (Topic, "visible"));
    allow(admin, "alice", Describe, (Topic, "absent"));
    let named = |code, name: &str| (code, Some(name.to_owned()));
    let by_name = ["other", "none", "visible", "absent"].map(|name| (Some(name), Uuid::ZERO));
    assert_eq!(
        delete(alice, &by_name),
        [
            named(DENIED, "other"),
            named(DENIED, "none"),
            named(DENIED, "visible"),
            named(3, "absent")
        ]
    );
    let by_id = ["other", "visible", "own"].map(|name| (None, look_up(admin, name, false).1));
    assert_eq!(delete(alice, &by_id), [(DENIED, None), named(DENIED, "visible"), named(0, "own")]);
    assert_eq!(delete(alice, &by_id[2..]), [(ErrorCode::UnknownTopicId.code(), None)]);
    assert_eq!(look_up(admin, "other", false).0, 0);
}

/// Forwards the creation of a topic. Returns the topic's code, or the Envelope's as an error.
fn forward(node: &mut Client, principal: &[u8], address: &[u8]) -> Result<i16, i16> {
    let inner = with_creation(&["remote"], |request| frame(7, request));
    let request = EnvelopeRequest {
        request_data: &inner[4..],
        request_principal: Some(principal),
        client_host_address: address,
    };
    node.ask(0, &request, |response| {
        let data = response.response_data.ok_or(response.error_code)?;
        Ok(decode::<CreateTopicsResponse<'_>>(data, 7).topics.iter().next().unwrap().error_code)
    })
}

fn check_envelopes(admin: &mut Client, node: &mut Client) {
    const BOB: &[u8] = b"\0\0\x05User\x04bob\0\0";
    let unreadable = Err(ErrorCode::PrincipalDeserializationFailure.code());
    assert_eq!(allow_at(admin, ("bob", "192.0.2.1"), Create, (Topic, "remote")), 0);
    assert_eq!(forward(node, &BOB[..6], &[192, 0, 2, 1]), unreadable);
    assert_eq!(forward(node, b"\0\x01\x05User\x04bob\0\0", &[192, 0, 2, 1]), unreadable);
    assert_eq!(forward(node, BOB, &[192, 0, 2]), Err(INVALID));
    assert_eq!(forward(node, BOB, &[192, 0, 2, 2]), Ok(DENIED));
    assert_eq!(forward(node, BOB, &[192, 0, 2, 1]), Ok(0));
}

/// Kind 101 orders a measurement, and kind 102 is another broker's payload.
fn check_self_test(admin: &mut Client, broker: SocketAddr) {
    let denied = ErrorCode::ClusterAuthorizationFailed.code();
    for (operation, expected) in
        [(Describe, [denied; 2]), (Alter, [0, denied]), (ClusterAction, [denied, 0])]
    {
        allow(admin, operation.name(), operation, CLUSTER);
        let mut client = login(broker, operation.name());
        let request = |kind| DescribeNodeRequest { kind, ..Default::default() };
        assert_eq!([101, 102].map(|it| client.call(0, &request(it)).unwrap().error_code), expected);
    }
}

#[test]
fn the_controller_decides_as_the_client_and_audits_its_changes() {
    let cluster = Cluster::start(&["controller", "broker"], &[NODES_ARE_SUPER_USERS]);
    let [mut admin, mut alice] = ["admin", "alice"].map(|it| login(cluster.0[1].broker, it));
    check_creation(&mut admin, &mut alice);
    check_alterations(&mut admin, &mut alice);
    check_deletion(&mut admin, &mut alice);
    check_envelopes(&mut admin, &mut login(cluster.0[0].controller, "node"));
    check_self_test(&mut admin, cluster.0[1].broker);

    let folder = &cluster.0[0].folder;
    let read = || std::fs::read_to_string(folder.path().join("audit")).unwrap_or_default();
    let audit = eventually(read, |audit| audit.contains("topic remote"));
    let has = |parts: &[&str]| audit.lines().any(|line| parts.iter().all(|it| line.contains(it)));
    for change in
        ["created topic own", "grew topic own", "own: retention.ms=7654321", "deleted topic own"]
    {
        assert!(has(&["User:alice", change]), "{change}: {audit}");
    }
    assert!(has(&["User:bob", "192.0.2.1", "created topic remote"]), "{audit}");
    assert!(!has(&["User:alice", "topic other"]), "{audit}");

    // The connections are spread over both cores of the broker.
    let mut bobs = [(); 6].map(|()| login(cluster.0[1].broker, "bob"));
    for _ in 0..5 {
        allow(&mut admin, "bob", Describe, (Topic, "other"));
        assert!(bobs.iter_mut().all(|bob| look_up(bob, "other", false).0 == 0));
        revoke_all(&mut admin, "bob");
        assert!(bobs.iter_mut().all(|bob| look_up(bob, "other", false).0 == DENIED));
    }
}

#[test]
fn a_broker_forwards_with_cluster_action_and_reports_its_lack() {
    let cluster = Cluster::start(&[BOTH_ROLES], &[OPEN_WITHOUT_ACLS]);
    let node = &cluster.0[0];
    let (mut direct, mut alice) = (login(node.controller, "admin"), login(node.broker, "alice"));
    allow(&mut direct, "node", ClusterAction, CLUSTER);
    // The broker itself may not create this topic.
    allow(&mut direct, "alice", Create, (Topic, "automatic"));
    allow(&mut login(node.broker, "admin"), "alice", Describe, (Topic, "automatic"));
    eventually(|| look_up(&mut alice, "automatic", true).0, |it| *it == 0);
    assert!(!node.log().contains("refused"), "{}", node.log());

    allow(&mut direct, "bob", Describe, CLUSTER);
    revoke_all(&mut direct, "node");
    assert_eq!(create_topics(&mut alice, &["t"]), [ErrorCode::UnknownServerError.code()]);
    let remedy = "refused Envelope (CLUSTER_AUTHORIZATION_FAILED): allow this broker's principal";
    eventually(|| node.log(), |it| it.contains(remedy));
    allow(&mut direct, "node", ClusterAction, CLUSTER);
    assert_eq!(create_topics(&mut alice, &["t"]), [0]);
}
