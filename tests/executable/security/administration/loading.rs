//! A node that has not loaded the ACLs opens nothing, and yet nodes that are not super users start.

use millstream::acl::AclOperation::{Alter, ClusterAction, Read};
use millstream::acl::AclResource::Topic;
use millstream::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use millstream::protocol::{Array, ErrorCode};
use millstream_testing::client::Client;
use millstream_testing::waiting::eventually;

use super::cluster::{
    BOTH_ROLES, CLUSTER, Cluster, NODES_ARE_SUPER_USERS, OPEN_WITHOUT_ACLS, allow, create_topics,
    describe_quorum, login, look_up,
};
use super::listener::vote;

const DENIED: i16 = ErrorCode::TopicAuthorizationFailed.code();
const STARTING: i16 = ErrorCode::BrokerNotAvailable.code();

fn describe_topic(client: &mut Client, resource_name: &str) -> i16 {
    let resources =
        [DescribeConfigsResource { resource_type: 2, resource_name, configuration_keys: None }];
    let request =
        DescribeConfigsRequest { resources: Array::new(&resources), ..Default::default() };
    client.ask(4, &request, |it| it.results.iter().next().unwrap().error_code)
}

/// The node runs alone, so it finds no leader.
fn assert_only_super_users_pass(cluster: &Cluster) {
    let [mut admin, mut bob] = ["admin", "bob"].map(|it| login(cluster.0[0].controller, it));
    assert_eq!(describe_quorum(&mut bob), Err(STARTING));
    assert_eq!(describe_topic(&mut bob, "secret"), DENIED);
    assert_eq!(create_topics(&mut bob, &["t"]), [ErrorCode::NotController.code()]);
    assert_eq!(describe_quorum(&mut admin).unwrap().leader, -1);
    assert_ne!(describe_topic(&mut admin, "secret"), DENIED);
}

#[test]
fn controllers_elect_a_leader_by_the_acls_of_their_previous_run() {
    let mut cluster = Cluster::stopped(&["controller", BOTH_ROLES]);
    cluster.launch(0, &[OPEN_WITHOUT_ACLS]);
    assert_only_super_users_pass(&cluster);
    cluster.launch(1, &[OPEN_WITHOUT_ACLS]);
    cluster.await_serving();
    let mut admin = login(cluster.0[1].broker, "admin");
    eventually(|| describe_quorum(&mut admin).map(|it| it.voters), |voters| *voters == Ok(2))
        .unwrap();
    allow(&mut admin, "node", ClusterAction, CLUSTER);
    allow(&mut admin, "alice", Alter, CLUSTER);
    allow(&mut admin, "alice", Read, (Topic, "secret"));
    assert_eq!(create_topics(&mut admin, &["secret"]), [0]);
    for member in cluster.0.iter_mut().rev() {
        member.process.take().unwrap().stop().unwrap();
    }

    cluster.launch(0, &[OPEN_WITHOUT_ACLS]);
    assert_only_super_users_pass(&cluster);
    let [mut node, mut bob] = ["node", "bob"].map(|it| login(cluster.0[0].controller, it));
    eventually(|| vote(&mut node, 0), |it| *it == 0);
    assert_eq!(vote(&mut bob, 0), ErrorCode::ClusterAuthorizationFailed.code());
    cluster.launch(1, &[]);
    cluster.await_serving();
    assert_eq!(look_up(&mut login(cluster.0[1].broker, "alice"), "secret", false).0, 0);
    for member in &cluster.0 {
        let mut alice = login(member.controller, "alice");
        eventually(|| describe_quorum(&mut alice), Result::is_ok).unwrap();
    }
}

#[test]
fn a_restarted_broker_does_not_serve_by_its_journal() {
    let settings = [NODES_ARE_SUPER_USERS, OPEN_WITHOUT_ACLS];
    let mut cluster = Cluster::start(&["controller", "broker"], &settings);
    let (controller, broker) = (cluster.0[0].controller, cluster.0[1].broker);
    assert_eq!(create_topics(&mut login(broker, "bob"), &["secret"]), [0]);
    cluster.0[1].process.take().unwrap().stop().unwrap();
    allow(&mut login(controller, "admin"), "alice", Read, (Topic, "secret"));
    cluster.launch(1, &settings);
    assert_eq!(look_up(&mut login(broker, "bob"), "secret", false).0, DENIED);
    assert_eq!(look_up(&mut login(broker, "alice"), "secret", false).0, 0);
}
