//! A node with less security than its cluster stays out.

use millstream_testing::waiting::eventually;

use super::cluster::{BOTH_ROLES, Cluster, NODES_ARE_SUPER_USERS, describe_quorum, login};

const NO_AUTHORIZER: &str = "authorizer.class.name=";

#[track_caller]
fn assert_refused(cluster: &mut Cluster, id: usize) {
    cluster.launch(id, &[NO_AUTHORIZER]);
    assert_eq!(cluster.0[id].process.take().unwrap().wait(), Ok(Some(1)));
    let log = cluster.0[id].log();
    assert!(log.contains("node 0 enforces ACLs") && log.contains("Set authorizer."), "{log}");
}

fn run_once(cluster: &mut Cluster, id: usize, settings: &[&str]) {
    cluster.launch(id, settings);
    let mut process = cluster.0[id].process.take().unwrap();
    process.wait_until_serving().unwrap();
    process.stop().unwrap();
}

#[test]
fn a_node_goes_without_the_authorizer_of_the_others_only_on_request() {
    let mut cluster = Cluster::stopped(&[BOTH_ROLES, "broker", "broker"]);
    cluster.launch(0, &[NODES_ARE_SUPER_USERS]);
    cluster.0[0].process.as_mut().unwrap().wait_until_serving().unwrap();
    assert_refused(&mut cluster, 1);
    run_once(&mut cluster, 1, &[NODES_ARE_SUPER_USERS]);
    assert_refused(&mut cluster, 1);
    run_once(&mut cluster, 1, &[NO_AUTHORIZER, "security.downgrade.enable=true"]);
    run_once(&mut cluster, 1, &[NO_AUTHORIZER]);
    assert_refused(&mut cluster, 2);
}

#[test]
fn a_controller_without_the_authorizer_of_the_others_becomes_no_voter() {
    let mut cluster = Cluster::stopped(&[BOTH_ROLES, "controller"]);
    let alone = format!("controller.quorum.bootstrap.servers={}", cluster.0[0].controller);
    cluster.launch(0, &[NODES_ARE_SUPER_USERS, &alone]);
    cluster.0[0].process.as_mut().unwrap().wait_until_serving().unwrap();
    assert_refused(&mut cluster, 1);
    let mut admin = login(cluster.0[0].controller, "admin");
    assert_eq!(describe_quorum(&mut admin).unwrap().voters, 1);
    cluster.launch(1, &[NODES_ARE_SUPER_USERS]);
    eventually(|| describe_quorum(&mut admin).map_or(0, |it| it.voters), |voters| *voters == 2);
}
