//! Tests of recovering the quorum from one surviving node after a majority of the voters is lost.

use super::node::{ROOT, ms};
use super::scenarios::cluster;
use super::world::QuorumWorld;
use crate::consensus::layout::REPAIR_FILE;
use crate::consensus::{SurvivingLog, VoterFitness};
use crate::io::{DiskError, FileName};
use crate::protocol::ErrorCode;
use crate::record::crc32c;
use crate::types::{NodeId, Offset};

const SUPERSEDED: &str = "was recovered without this node";

impl QuorumWorld {
    fn surviving_log(&mut self, index: usize) -> SurvivingLog {
        let node = &mut self.nodes[index];
        node.disk.stop_failing();
        let (key, disk) = (node.key, &mut |op| node.perform(op));
        SurvivingLog::read(&FileName::new(ROOT), key.node, key.directory, disk).unwrap()
    }

    /// Runs the recovery command. The first `requests` disk requests succeed, and all later ones
    /// fail. Returns true if the command completed.
    fn try_recovery(&mut self, index: usize, mut requests: usize) -> bool {
        let (log, now) = (self.surviving_log(index), self.clock(index));
        if log.is_whole_quorum() {
            return true;
        }
        // A test snapshot has a single record: the checksum of all records so far.
        let checksum = log.records().iter().fold(0, |sum: u32, it| sum.rotate_left(5) ^ crc32c(it));
        let node = &mut self.nodes[index];
        let disk = &mut |op| {
            requests = requests.checked_sub(1).ok_or(DiskError::Other(5))?;
            node.perform(op)
        };
        log.recover(vec![checksum.to_be_bytes().to_vec()], now.timestamp, disk).is_ok()
    }

    /// Kills a node and runs the recovery command on it, with random interruptions, until the
    /// command completes.
    pub(super) fn recover(&mut self, index: usize) {
        self.kill(index);
        let before = self.surviving_log(index).end();
        loop {
            let requests = self.prng.below(30) as usize;
            let has_ended = self.try_recovery(index, requests);
            self.cut_power(index);
            let after = self.surviving_log(index);
            assert!(after.is_just_recovered() || after.end() <= before, "all or nothing");
            if has_ended {
                return assert!(after.is_whole_quorum(), "a recovery that has ended is durable");
            }
        }
    }

    /// Simulates `cluster recover --rejoin`.
    fn rejoin(&mut self, index: usize) {
        let log = self.surviving_log(index);
        let node = &mut self.nodes[index];
        log.set_aside(&mut |op| node.perform(op)).unwrap();
        (node.promises, node.inherited) = Default::default();
        self.ledger.forget_votes(node.key);
        self.start(index);
    }

    /// Last phase of a random test: all controllers lose power, one is recovered as the only voter,
    /// and each of the others rejoins in a randomly chosen way.
    pub(super) fn lose_majority(&mut self) {
        let count = self.nodes.iter().filter(|node| node.settings.is_controller).count();
        let survivor = self.prng.below(count as u64) as usize;
        // The survivor lags, so that other nodes have records that the new quorum lacks.
        self.kill(survivor);
        self.append();
        self.run(ms(20));
        (0..count).for_each(|index| self.cut_power(index));
        if self.surviving_log(survivor).is_whole_quorum() {
            return;
        }
        self.recover(survivor);
        self.start(survivor);
        self.run_until(ms(5000), |world| world.leader() == Some(survivor));
        for index in (0..count).filter(|index| *index != survivor) {
            match self.prng.below(3) {
                0 => self.replace_disk(index),
                way => {
                    // A node that was the only voter contacts no other node, so it cannot detect
                    // the recovery.
                    if way == 1 && !self.surviving_log(index).is_whole_quorum() {
                        self.expect_failure(index, SUPERSEDED);
                    }
                    self.rejoin(index);
                }
            }
            self.start(index);
        }
        self.settle(ms(15_000));
        assert_eq!(self.voters().len(), count);
    }
}

#[test]
fn a_recovery_has_the_whole_log_and_happens_once() {
    let mut world = cluster(1, 3, 0);
    let (applied, checksum) = (world.nodes[2].run.applied, world.nodes[2].run.checksum);
    (0..3).for_each(|index| world.kill(index));
    assert_eq!(world.surviving_log(2).end(), Offset::new(applied.end));
    world.nodes[2].write(REPAIR_FILE, Vec::new());
    world.recover(2);
    let files = world.nodes[2].files("");
    assert!(world.try_recovery(2, 0) && world.nodes[2].files("") == files);
    world.start(2);
    world.run_until(ms(100), |world| world.leader() == Some(2));
    assert!(checksum != 0 && world.nodes[2].run.checksum == checksum);
    assert_eq!(world.nodes[2].files(".checkpoint").len(), 1);
}

#[test]
fn a_recovered_node_leads_although_the_other_names_have_several_addresses() {
    let mut world = cluster(0, 3, 0);
    (0..3).for_each(|index| world.kill(index));
    world.recover(2);
    world.start(2);
    let (now, quorum) = (world.clock(2), world.nodes[2].quorum.as_mut().unwrap());
    for host in ["host0", "host1"] {
        quorum.resolved(now, host, vec![[127, 0, 0, 1].into(), [127, 0, 0, 2].into()]);
    }
    world.run_until(ms(5000), |world| world.leader() == Some(2));
}

#[test]
fn old_voters_end_even_with_a_quorum_of_their_own_and_their_broker_changes_sides() {
    for (seed, controllers) in [(0, 3), (1, 3), (2, 5), (3, 5)] {
        let (mut world, broker) = (cluster(seed, controllers, 1), controllers);
        world.kill(1);
        world.settle(ms(100));
        world.recover(1);
        world.isolate(1);
        world.start(1);
        world.run(ms(3000));
        assert_eq!(world.nodes.iter().filter(|node| node.run.is_elected).count(), 2);
        world.reconnect();
        let old = (0..controllers).filter(|index| *index != 1);
        old.clone().for_each(|index| world.expect_failure(index, SUPERSEDED));
        world.settle(ms(5000));
        assert_eq!((world.voters(), world.quorum(broker).leader_id()), (vec![1], 1));
        old.for_each(|index| world.rejoin(index));
        world.settle(ms(5000));
        assert_eq!(world.voters().len(), controllers);
    }
}

#[test]
fn the_second_of_two_recovered_nodes_does_not_lead() {
    let mut world = cluster(0, 5, 0);
    (0..5).for_each(|index| world.kill(index));
    [3, 4].into_iter().for_each(|index| world.recover(index));
    world.start(3);
    world.settle(ms(5000));
    world.expect_failure(4, "two nodes were recovered");
    world.rejoin(4);
    world.settle(ms(1000));
    assert_eq!(world.voters(), [3, 4]);
}

#[test]
fn a_broker_that_outlives_all_controllers_is_recovered_as_one() {
    let mut world = cluster(0, 1, 1);
    world.replace_disk(0);
    world.recover(1);
    world.expect_failure(1, "it lacks the controller role");
    world.nodes[1].settings.is_controller = true;
    world.start(1);
    world.settle(ms(100));
    assert_eq!(world.quorum(1).voters().iter().next().unwrap().endpoints[0].host, "host1");
}

#[test]
fn a_changed_voter_list_is_reported() {
    let mut world = cluster(1, 3, 0);
    world.run(ms(10_000));
    assert!(world.nodes.iter().all(|node| !node.has_said("controller.quorum.voters")));
    world.change(world.remove_call(1), ErrorCode::None, "");
    world.expect_message(0, "start each of [1], and run `millstream cluster add-voter ID`");
    world.kill(2);
    world.nodes[2].settings.is_controller = false;
    world.start(2);
    world.expect_message(2, "node 2 is still a voter, but does not vote");
    (0..3).for_each(|index| world.kill(index));
    world.nodes[0].settings.voters.truncate(1);
    world.start(0);
    world.expect_message(0, "lists [0], but the voters are [0, 2]");
    assert!(
        world.nodes[0].has_said("of [2] with `millstream cluster remove-voter ID`. That needs")
    );
}

fn fitness(leader_is_millstream: bool, lacks_feature: bool) -> VoterFitness {
    VoterFitness {
        end: Offset::new(i64::MAX),
        lacking_feature: lacks_feature.then(|| ("share.version".to_owned(), 3)),
        is_millstream: Some([(NodeId::new(0), leader_is_millstream)].into()),
    }
}

#[test]
fn a_controller_joins_neither_kafka_nor_a_cluster_that_it_cannot_lead() {
    for (unfit, text) in
        [(fitness(false, false), "a Kafka controller"), (fitness(true, true), "share.version=3")]
    {
        let mut world = cluster(0, 1, 0);
        let new = world.add_node(0);
        world.start(new);
        world.quorum(new).set_fitness(unfit);
        world.expect_message(new, text);
        world.run(ms(5000));
        assert_eq!(world.voters(), [0]);
        world.quorum(new).set_fitness(fitness(true, false));
        world.settle(ms(1000));
        assert_eq!(world.voters(), [0, 1]);
    }
}

#[test]
fn a_voter_does_not_lead_at_a_feature_level_that_it_lacks() {
    let mut world = cluster(0, 3, 0);
    [0, 1].into_iter().for_each(|index| world.quorum(index).set_fitness(fitness(true, true)));
    world.run_until(ms(5000), |world| world.leader() == Some(2));
    let epoch = world.quorum(0).epoch();
    world.kill(2);
    world.run(ms(10_000));
    assert_eq!((world.leader(), world.quorum(0).epoch()), (None, epoch));
}
