//! Founding, failover, voter changes and bad input, with Kafka's default timers.

use super::node::{QuorumNode, address_of, ms, settings};
use super::world::QuorumWorld;
use crate::consensus::requests::only;
use crate::consensus::voters::endpoint;
use crate::consensus::{METADATA_TOPIC, Quorum, QuorumEvent};
use crate::protocol::messages::describe_cluster::{
    DescribeClusterRequest, DescribeClusterResponse,
};
use crate::protocol::messages::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, PartitionData, TopicData,
};
use crate::protocol::messages::remove_raft_voter::RemoveRaftVoterResponse;
use crate::protocol::{Array, Call, ErrorCode, Message};
use crate::types::{NodeId, Uuid};

pub(super) fn cluster(seed: u64, controllers: usize, brokers: usize) -> QuorumWorld {
    let mut world = QuorumWorld::new(seed, controllers, brokers);
    world.start_all();
    world.settle(ms(300));
    world
}

impl QuorumWorld {
    /// Adds a node configured with `--join`, without starting it.
    pub(super) fn add_node(&mut self, join: usize) -> usize {
        let mut node = QuorumNode::new(self.nodes.len(), settings(), &mut self.prng);
        node.settings.bootstrap_servers = vec![address_of(join)];
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    fn ask(&mut self, index: usize, call: Call) -> Vec<u8> {
        let id = self.submit(index, call);
        self.run_until(ms(5000), |world| world.tool_responses.contains_key(&id));
        self.tool_responses.remove(&id).unwrap().unwrap()
    }

    /// Requests a voter change and checks the response's error. Also works for `AddRaftVoter`,
    /// whose response has the same format as `RemoveRaftVoter`'s.
    #[track_caller]
    pub(super) fn change(&mut self, call: Call, error: ErrorCode, text: &str) {
        let body = self.ask(self.leader().unwrap(), call);
        let response = RemoveRaftVoterResponse::decode(&body, 0).unwrap();
        let says = response.error_message.unwrap_or("").contains(text);
        assert!(response.error_code == error.code() && says, "{response:?}");
    }

    pub(super) fn voters(&mut self) -> Vec<i32> {
        self.quorum(self.leader().unwrap()).voter_ids().into_iter().map(NodeId::get).collect()
    }

    #[track_caller]
    pub(super) fn expect_failure(&mut self, index: usize, text: &str) {
        self.start(index);
        self.run_until(ms(6000), |world| world.nodes[index].failure.is_some());
        let failure = self.nodes[index].failure.as_ref().unwrap();
        assert!(failure.contains(text), "{failure}");
    }

    #[track_caller]
    pub(super) fn expect_message(&mut self, index: usize, text: &str) {
        self.run_until(ms(15_000), |world| world.nodes[index].has_said(text));
    }

    fn copy_disk(&mut self, from: usize, to: usize) {
        for name in self.nodes[from].files("") {
            let bytes = self.nodes[from].read(&name);
            self.nodes[to].write(&name, bytes);
        }
        self.nodes[to].key.directory = self.nodes[from].key.directory;
        self.nodes[to].cluster_id = self.nodes[from].cluster_id;
    }
}

#[test]
fn a_follower_warns_of_clocks_that_are_apart() {
    let mut world = cluster(1, 3, 0);
    world.expect_message(1, "the clocks of this node and of node 0 are");
    assert!(!world.nodes[0].has_said("the clocks"));
}

#[test]
fn a_follower_uses_another_name_of_the_leader_only_while_the_advertised_one_fails() {
    let mut world = cluster(2, 1, 0);
    let (advertised, alias, nowhere) = (0, 7, 8);
    (world.nodes[0].address, world.nodes[0].alias) = (address_of(nowhere), Some(address_of(alias)));
    let broker = world.add_node(alias);
    world.nodes[broker].settings.is_controller = false;
    world.start(broker);
    world.run(ms(10_000));
    assert_eq!(world.quorum(broker).leader().unwrap().1, address_of(alias));
    world.nodes[0].address = address_of(advertised);
    world.run(ms(3000));
    assert_eq!(world.quorum(broker).leader().unwrap().1, address_of(advertised));
}

#[test]
fn founding_waits_for_all_named_nodes_and_says_for_whom() {
    let mut world = QuorumWorld::new(1, 3, 1);
    [0, 1, 3].into_iter().for_each(|index| world.start(index));
    world.expect_message(0, "waiting for node 2 at host2:9093 (connection refused)");
    world.run(ms(10_000));
    assert!(world.nodes.iter().all(|node| node.cluster_id.is_none() && node.disk.used() == 0));
    world.start(2);
    world.settle(ms(500));
    assert_eq!(world.voters(), [0, 1, 2]);
}

#[test]
fn founding_survives_a_crash_after_each_event() {
    for seed in 0..400 {
        let mut world = QuorumWorld::new(seed, if seed % 4 < 2 { 1 } else { 2 }, 0);
        if seed % 2 == 0 {
            world.inherit(0);
        }
        world.nodes[0].run.fuse = Some(seed / 8);
        world.start_all();
        world.run(ms(100));
        world.nodes[0].run.fuse = None;
        world.start(0);
        world.settle(ms(5000));
        assert_eq!(world.nodes[0].run.applied.end > 40, seed % 2 == 0);
    }
}

#[test]
fn a_single_node_needs_no_network() {
    for form in 0..4 {
        let mut world = QuorumWorld::new(0, 1, 0);
        world.isolate(0);
        let named = &mut world.nodes[0].settings;
        match form {
            0 => {}
            1 => *named = settings(),
            2 => {
                (named.voters, named.bootstrap_servers) =
                    (vec![(NodeId::new(0), address_of(9))], vec![])
            }
            _ => {
                named.bootstrap_servers = vec![address_of(9)];
                world.inherit(0);
            }
        }
        for _ in 0..2 {
            world.start(0);
            world.settle(ms(10));
            world.kill(0);
        }
    }
}

#[test]
fn a_node_finds_itself_under_another_name() {
    let mut world = QuorumWorld::new(0, 1, 0);
    world.nodes[0].advertised = Some(address_of(9));
    world.nodes[0].settings.cluster_id = Some(Uuid::from_halves(3, 4).into());
    world.start(0);
    world.settle(ms(20));
    assert_eq!(world.nodes[0].cluster_id, Some(Uuid::from_halves(3, 4).into()));
}

#[test]
fn a_node_that_joins_never_founds() {
    let mut world = QuorumWorld::new(0, 3, 0);
    world.nodes[0].settings.bootstrap_servers = vec![address_of(1)];
    world.nodes[1].settings.bootstrap_servers = vec![address_of(2)];
    world.nodes[2].settings = settings();
    world.start(0);
    world.start(1);
    world.expect_message(0, "waiting for one of host1:9093 to found");
    world.start(2);
    world.settle(ms(1000));
    assert_eq!(world.voters(), [0, 1, 2]);
}

#[test]
fn a_killed_or_stopped_leader_is_replaced_without_a_timeout() {
    for seed in 0..12 {
        let mut world = cluster(seed, if seed < 8 { 3 } else { 5 }, 1);
        for round in 0..9 {
            let leader = world.leader().unwrap();
            world.append();
            world.run(ms(round) / 10);
            if round % 3 == 0 {
                world.stop(leader)
            } else {
                world.kill(leader)
            }
            if round % 3 == 1 {
                world.start(leader);
            }
            world.settle(ms(200));
            world.start(leader);
            world.settle(ms(200));
        }
    }
}

#[test]
fn a_silent_leader_is_replaced_and_resigns_and_returns_without_an_election() {
    let mut world = cluster(0, 3, 1);
    world.isolate(0);
    world.append();
    world.run_until(ms(2200), |world| world.leader() != Some(0));
    world.run_until(ms(1200), |world| !world.nodes[0].run.is_elected);
    world.expect_message(0, "it needs a majority, 2 of the voters [0, 1, 2]; host1:9093: no resp");
    let epoch = world.quorum(1).epoch();
    world.reconnect();
    world.settle(ms(5000));
    assert_eq!(world.quorum(0).epoch(), epoch);
}

#[test]
fn an_idle_quorum_only_renews_its_fetches() {
    let mut world = cluster(0, 3, 0);
    world.run(ms(1000));
    let (ticks, syncs) = (world.ticks, world.nodes[0].syncs);
    world.run(ms(10_000));
    assert!(world.ticks - ticks <= 2 * 21 * 3, "{}", world.ticks - ticks);
    assert_eq!(world.nodes[0].syncs, syncs);
}

#[test]
fn a_removed_leader_hands_over_and_stays_out_until_it_is_added() {
    let mut world = cluster(0, 3, 0);
    world.change(world.remove_call(0), ErrorCode::None, "");
    world.settle(ms(200));
    world.cut_power(0);
    world.start(0);
    world.run(ms(10_000));
    assert_eq!(world.voters(), [1, 2]);
    world.expect_message(0, "`millstream cluster add-voter 0`");
    world.change(world.add_call(0), ErrorCode::None, "");
    assert_eq!(world.voters(), [0, 1, 2]);
}

#[test]
fn harmful_voter_changes_are_refused() {
    let mut world = cluster(0, 3, 0);
    world.change(world.add_call(1), ErrorCode::DuplicateVoter, "already a voter");
    world.kill(2);
    world.change(world.remove_call(1), ErrorCode::RequestTimedOut, "[2] are down or behind");
    world.change(world.remove_call(2), ErrorCode::None, "");
    world.change(world.remove_call(2), ErrorCode::VoterNotFound, "not a voter");
    world.change(world.add_call(2), ErrorCode::RequestTimedOut, "connection refused");
    world.change(world.remove_call(1), ErrorCode::None, "");
    world.change(world.remove_call(0), ErrorCode::InvalidRequest, "the only voter");
}

#[test]
fn a_node_that_cannot_be_called_does_not_become_a_voter() {
    for (advertised, text) in [(9, "unknown or unreachable"), (1, "another node answers")] {
        let mut world = cluster(0, 2, 0);
        let new = world.add_node(0);
        world.nodes[new].advertised = Some(address_of(advertised));
        world.start(new);
        world.expect_message(new, text);
        assert_eq!(world.voters(), [0, 1]);
    }
}

#[test]
fn voters_report_their_new_addresses() {
    for controllers in [1, 3] {
        let mut world = cluster(0, controllers, 0);
        for index in 0..controllers {
            world.kill(index);
            world.nodes[index].address = address_of(10 + index);
            world.start(index);
            world.run(ms(1000));
        }
        world.settle(ms(100));
        let voters = world.quorum(0).voters().clone();
        assert!(voters.iter().all(|at| at.endpoints[0].host == format!("host1{}", at.key.node)));
    }
}

#[test]
fn an_emptied_disk_replaces_its_entry_or_says_how() {
    let mut world = cluster(1, 3, 0);
    world.replace_disk(0);
    world.start(0);
    world.settle(ms(1000));
    assert!(world.quorum(0).is_voter());
    world.replace_disk(2);
    world.nodes[2].settings.auto_join = false;
    world.start(2);
    world.expect_message(2, "run `millstream cluster remove-voter 2`");
    world.replace_disk(1);
    world.start(1);
    world.expect_message(1, "restore its directory");
}

#[test]
fn a_doubled_node_id_or_a_copied_disk_ends_the_newcomer() {
    let mut world = cluster(0, 3, 0);
    let before = world.quorum(0).log.last();
    for id in [0, 1] {
        let new = world.add_node(2);
        world.nodes[new].key.node = NodeId::new(id);
        world.expect_failure(new, &format!("node.id {id} is already in use"));
    }
    let new = world.add_node(0);
    world.copy_disk(1, new);
    world.expect_failure(new, "or a copy of it, but node.id is 5");
    world.nodes[new].key.node = NodeId::new(1);
    world.expect_failure(new, "which is running at host1:9093");
    assert_eq!(world.quorum(0).log.last(), before);
}

#[test]
fn nodes_with_wrong_ids_do_not_found() {
    for (seed, text) in [(0, "it has node.id 0 too"), (1, "controller.quorum.voters says 1")] {
        let mut world = QuorumWorld::new(seed, 2, 0);
        world.nodes[1].key.node = NodeId::new(seed as i32 * 5);
        world.start_all();
        world.expect_message(0, text);
        assert_eq!(world.leader(), None);
    }
}

#[test]
fn a_node_of_another_cluster_ends_and_changes_nothing() {
    let mut world = cluster(0, 1, 1);
    let new = world.add_node(0);
    world.nodes[new].settings.cluster_id = Some(Uuid::from_halves(1, 2).into());
    world.expect_failure(new, "but CLUSTER_ID is");
    world.inherit(new);
    world.expect_failure(new, "/data belongs to cluster");
    assert_eq!(world.nodes[new].disk.used(), 0);
    world.kill(1);
    world.nodes[1].cluster_id = Some(Uuid::from_halves(1, 2).into());
    world.expect_failure(1, "the controller at host0:9093 has cluster id");
    world.settle(ms(10));
}

#[test]
fn standalone_data_founds_no_second_cluster() {
    let mut world = QuorumWorld::new(0, 3, 0);
    (0..3).for_each(|index| world.inherit(index));
    world.nodes[2].settings.bootstrap_servers.pop();
    world.start(2);
    world.expect_message(2, "which cannot join a cluster");
    world.kill(2);
    world.start(0);
    world.start(1);
    world.run(ms(5000));
    assert!(world.nodes.iter().filter(|node| node.disk.used() > 0).count() <= 1);
    assert!(world.nodes.iter().any(|node| node.failure.is_some()));
}

#[test]
fn tools_see_voters_observers_and_the_leader() {
    let mut world = cluster(0, 3, 1);
    world.run(ms(10));
    let partitions = [PartitionData { partition_index: 0 }];
    let topics = [TopicData { topic_name: METADATA_TOPIC, partitions: Array::new(&partitions) }];
    let call = Call::new(2..=2, &DescribeQuorumRequest { topics: Array::new(&topics) });
    let bodies = [0, 1].map(|index| world.ask(index, call.clone()));
    let [leader, follower] = bodies.each_ref().map(|body| {
        let response = DescribeQuorumResponse::decode(body, 2).unwrap();
        only(only(response.topics).unwrap().partitions).unwrap()
    });
    assert_eq!(follower.error_code, ErrorCode::NotLeaderOrFollower.code());
    assert_eq!((leader.current_voters.len(), only(leader.observers).unwrap().replica_id), (3, 3));
    assert!(leader.current_voters.iter().all(|at| at.log_end_offset == leader.high_watermark));
    let endpoints = [endpoint("CONTROLLER", "host7", 9093)];
    let registered = [1, 7].map(|node| (NodeId::new(node), &endpoints[..]));
    world.quorum(2).set_registered_controllers(registered.into_iter());
    let request = DescribeClusterRequest { endpoint_type: 2, ..Default::default() };
    let body = world.ask(2, Call::new(2..=2, &request));
    let response = DescribeClusterResponse::decode(&body, 2).unwrap();
    assert_eq!((response.controller_id, response.brokers.len()), (0, 4));
    assert_eq!(response.cluster_id, world.nodes[0].cluster_id.unwrap().as_str());
}

/// Sends a leader a sample of every request, with each byte corrupted in turn.
#[test]
fn damaged_requests_never_panic() {
    let mut world = cluster(0, 3, 0);
    world.change(world.remove_call(0), ErrorCode::None, "");
    world.grow(40);
    world.replace_disk(0);
    world.start(0);
    world.settle(ms(1000));
    world.kill(0);
    world.nodes[0].address = address_of(9);
    world.start(0);
    world.run(ms(1000));
    assert_eq!(world.samples.len(), Quorum::APIS.len() - 1, "all but DescribeQuorum");
    for call in world.samples.values() {
        let (version, body) = call.newest();
        let mut target = cluster(0, 3, 0);
        for (position, byte) in (0..body.len()).flat_map(|at| [(at, 0), (at, 0x7f), (at, 0xff)]) {
            let mut body = body.to_vec();
            body[position] = byte;
            let (now, quorum) = (target.clock(0), target.quorum(0));
            quorum.request_on(now, (0, ""), call.api(), version, 0, &body);
            quorum.tick(now);
            quorum.abandon(0);
            while let Some(event) = quorum.next_event() {
                assert!(!matches!(event, QuorumEvent::Failed(_)));
            }
            assert!(quorum.epoch() < 1 << 20, "no request uses the epochs up");
        }
    }
}
