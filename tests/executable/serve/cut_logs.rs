//! After a partition has given up records, groups get all new ones, although they have passed their
//! offsets before.

use std::fs;
use std::process::Command;

use millstream::protocol::Array;
use millstream::protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use millstream::protocol::messages::metadata::{MetadataRequest, MetadataResponse};
use millstream_testing::client::{ask, decode};
use millstream_testing::command::finish;
use millstream_testing::folder::Folder;
use millstream_testing::node::Node;
use millstream_testing::ports::free_address;
use millstream_testing::waiting::eventually;

const SMALL: &str = "--cores 2 --set offsets.topic.num.partitions=1 \
    --set share.coordinator.state.topic.num.partitions=1 --set group.share.assignment.interval.ms=0 \
    --set offsets.topic.replication.factor=1 --set share.coordinator.state.topic.replication.factor=1 \
    --set group.initial.rebalance.delay.ms=0";

fn start(options: &str) -> Node {
    let line = format!("{SMALL} {options}");
    Node::start_in(Folder::in_memory(), &Vec::from_iter(line.split_whitespace()))
}

fn run(node: &Node, line: &str) -> String {
    String::from_utf8(node.run(&Vec::from_iter(line.split_whitespace()))).unwrap()
}

#[track_caller]
fn assert_both_groups_read(node: &Node, expected: &str) {
    for group in ["--group plain", "--share-group queue"] {
        assert_eq!(run(node, &format!("consume t {group} --from beginning")), expected, "{group}");
    }
}

fn reassign(controller: &Node, replicas: &[i32]) {
    let replicas = Some(Array::new(replicas));
    let partitions = [ReassignablePartition { partition_index: 0, replicas }];
    let topics = [ReassignableTopic { name: "t", partitions: Array::new(&partitions) }];
    let topics = Array::new(&topics);
    ask(
        controller.address,
        1,
        &AlterPartitionReassignmentsRequest { topics, ..Default::default() },
    );
}

/// Waits until `node` reports this leader and these replicas, with as many in sync.
#[track_caller]
fn await_state(node: &Node, leader: i32, replicas: &[i32], in_sync: usize) {
    let state = || {
        let frame = ask(node.address, 12, &MetadataRequest { topics: None, ..Default::default() });
        let response: MetadataResponse<'_> = decode(&frame, 12);
        let topic = response.topics.iter().find(|topic| topic.name == Some("t"))?;
        let state = topic.partitions.iter().next()?;
        Some((state.leader_id, Vec::from_iter(state.replica_nodes), state.isr_nodes.len()))
    };
    eventually(state, |state| *state == Some((leader, replicas.to_vec(), in_sync)));
}

fn with_groups(options: &str) -> Node {
    let node = start(options);
    run(&node, "topics create t --partitions 1");
    node.produce(&["t"], b"kept\n");
    assert_both_groups_read(&node, "kept\n");
    node
}

#[test]
fn groups_begin_again_with_an_only_replica_that_is_set_aside() {
    for options in [String::new(), format!("--cluster --controller-listen {}", free_address())] {
        let mut node = with_groups(&options);
        node.stop();
        fs::write(node.data().join("t-0/set-aside"), "").unwrap();
        node.restart();
        node.produce(&["t"], b"a\nb\n");
        node.restart();
        assert_both_groups_read(&node, "a\nb\n");
        node.restart();
        assert_both_groups_read(&node, "");
    }
}

#[test]
fn groups_continue_at_the_end_of_an_only_replica_that_is_restored() {
    let address = free_address();
    let controller = with_groups(&format!("--cluster --controller-listen {address}"));
    let mut node = start(&format!("--node-id 2 --join {address} --set process.roles=broker"));
    reassign(&controller, &[2]);
    await_state(&controller, 2, &[2], 1);
    node.stop();
    let backup = node.data().with_extension("backup");
    assert!(Command::new("cp").arg("-a").arg(node.data()).arg(&backup).status().unwrap().success());
    node.restart();
    controller.produce(&["t"], b"lost\nlost\n");
    assert_both_groups_read(&controller, "lost\nlost\n");
    node.stop();
    fs::remove_dir_all(node.data()).unwrap();
    fs::rename(&backup, node.data()).unwrap();
    fs::write(node.data().join("restored"), "").unwrap();
    node.restart();
    controller.produce(&["t"], b"a\nb\nc\n");
    assert_both_groups_read(&controller, "a\nb\nc\n");
}

#[test]
fn groups_continue_where_an_unclean_election_has_cut_the_log() {
    let address = free_address();
    let controller = with_groups(&format!("--cluster --controller-listen {address}"));
    let [mut ahead, mut behind] = [2, 3]
        .map(|id| start(&format!("--node-id {id} --join {address} --set process.roles=broker")));
    reassign(&controller, &[2, 3]);
    await_state(&controller, 2, &[2, 3], 2);
    behind.stop();
    controller.produce(&["t"], b"lost\nlost\n");
    assert_both_groups_read(&controller, "lost\nlost\n");
    ahead.stop();
    behind.restart();
    let elect = || finish(controller.command(&["cluster", "elect-leaders", "t", "--unclean"]), b"");
    eventually(elect, |output| output.status.success());
    await_state(&controller, 3, &[2, 3], 1);
    controller.produce(&["t"], b"a\nb\nc\n");
    assert_both_groups_read(&controller, "a\nb\nc\n");

    run(&controller, "groups reset-offsets plain --topic t --to 3 --execute");
    assert_eq!(run(&controller, "consume t --group plain"), "c\n");
}
