//! The first node of a grown cluster loses its disk, and still names no other controller.

use super::node::{address_of, ms, settings};
use super::world::QuorumWorld;
use crate::consensus::METADATA_TOPIC;
use crate::consensus::layout::EXPECTED_FILE;
use crate::consensus::voters::ReplicaKey;
use crate::protocol::messages::begin_quorum_epoch::{self as begin, BeginQuorumEpochRequest};
use crate::protocol::messages::vote;
use crate::protocol::{Array, Call};
use crate::types::Uuid;

/// Node 0 has founded the cluster alone, and the others have joined it.
fn grown(controllers: usize, brokers: usize, has_fixed_id: bool) -> QuorumWorld {
    let mut world = QuorumWorld::new(0, controllers, brokers);
    let first = &mut world.nodes[0].settings;
    *first = settings();
    first.founding_wait = ms(3000);
    first.cluster_id = has_fixed_id.then(|| Uuid::from_halves(3, 4).into());
    world.start_all();
    world.run(ms(2900));
    assert_eq!(world.leader(), None);
    world.settle(ms(3000));
    world
}

#[test]
fn an_emptied_node_hears_its_cluster_and_founds_no_second() {
    for (controllers, brokers, has_fixed_id) in
        [(3, 0, false), (3, 0, true), (2, 0, false), (1, 1, false)]
    {
        for pause in [0, 60_000] {
            let mut world = grown(controllers, brokers, has_fixed_id);
            world.replace_disk(0);
            world.run(ms(pause));
            world.expect_failure(0, "founds no second cluster");
            assert_eq!((world.nodes[0].cluster_id, world.nodes[0].disk.used()), (None, 0));
            if controllers == 3 {
                world.nodes[0].settings.bootstrap_servers = vec![address_of(1)];
                world.start(0);
                world.settle(ms(5000));
            }
        }
    }
}

#[test]
fn a_lower_node_founds_no_cluster_beside_one_that_listens() {
    let mut world = QuorumWorld::new(0, 2, 0);
    let alone = &mut world.nodes[1].settings;
    *alone = settings();
    alone.founding_wait = ms(3000);
    world.nodes[0].settings.bootstrap_servers = vec![address_of(0), address_of(1)];
    world.start_all();
    world.run(ms(10_000));
    assert!(world.nodes[0].cluster_id.is_some());
    assert_eq!(world.nodes[0].cluster_id, world.nodes[1].cluster_id);
}

/// The announcement of node 1, which leads `cluster`, to `voter`.
fn announcement(cluster: &str, voter: ReplicaKey) -> Call {
    let partitions = [begin::PartitionData {
        partition_index: 0,
        voter_directory_id: voter.directory,
        leader_id: 1,
        leader_epoch: 2,
    }];
    let topics =
        [begin::TopicData { topic_name: METADATA_TOPIC, partitions: Array::new(&partitions) }];
    let request = BeginQuorumEpochRequest {
        cluster_id: Some(cluster),
        voter_id: voter.node.get(),
        topics: Array::new(&topics),
        ..Default::default()
    };
    Call::new(1..=1, &request)
}

fn earlier_disk(node: i32) -> ReplicaKey {
    ReplicaKey::new(node, Uuid::from_halves(9, 9))
}

#[test]
fn a_second_cluster_stops_for_good_when_the_first_calls_it() {
    let other = Uuid::from_halves(3, 4).to_string();
    let candidacy = vote::PartitionData { replica_epoch: 2, pre_vote: true, ..Default::default() };
    let vote = grown(1, 0, true).quorum(0).own.vote_call(earlier_disk(0), candidacy, 2..=2);
    let begin = || announcement(&other, earlier_disk(0));
    for (has_fixed_id, call) in [(false, begin()), (true, begin()), (false, vote)] {
        let mut world = grown(1, 0, has_fixed_id);
        world.submit(0, call);
        world.expect_failure(0, "holds a cluster of its own");
        world.cut_power(0);
        world.expect_failure(0, EXPECTED_FILE);
    }
}

#[test]
fn a_stray_leader_stops_neither_another_node_nor_a_quorum_of_several() {
    let other = Uuid::from_halves(3, 4).to_string();
    for (controllers, addressed) in [(1, 7), (3, 0)] {
        let mut world = grown(controllers, 0, false);
        world.submit(0, announcement(&other, earlier_disk(addressed)));
        world.expect_message(0, "the leader of another cluster expects");
        world.settle(ms(1000));
        assert_eq!(world.nodes[0].failure, None);
    }
}
