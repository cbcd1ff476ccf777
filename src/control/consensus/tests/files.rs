//! Tests of the metadata log's directory: I/O cost, size bounds, damage, and directories written by
//! Kafka.

use super::node::{ROOT, ms, path_of};
use super::scenarios::cluster;
use super::world::QuorumWorld;
use crate::consensus::batches::{BatchSequence, SnapshotContent, leader_change};
use crate::consensus::layout::{self, ElectionState, segment_name, snapshot_name};
use crate::consensus::log::LogPoint;
use crate::consensus::voters::{QuorumVoter, ReplicaKey, VoterSet, endpoint};
use crate::io::{DiskOp, FileName};
use crate::protocol::ErrorCode;
use crate::types::{NodeId, Timestamp, Uuid};

impl QuorumWorld {
    pub(super) fn grow(&mut self, batches: usize) {
        (0..batches).for_each(|_| self.settle(ms(1000)));
    }

    fn shut_down(&mut self, index: usize) {
        self.stop(index);
        self.run_until(ms(300), |world| world.nodes[index].quorum.is_none());
    }
}

#[test]
fn a_commit_takes_one_sync_its_mark_one_and_a_restart_six() {
    let mut world = cluster(0, 1, 0);
    world.run(ms(50));
    world.nodes[0].syncs = 0;
    (0..5).for_each(|_| world.append());
    world.run(ms(50));
    assert_eq!(core::mem::take(&mut world.nodes[0].syncs), 1);
    world.run(ms(1000));
    assert_eq!(core::mem::take(&mut world.nodes[0].syncs), 1);
    world.kill(0);
    world.start(0);
    world.run_until(ms(5), |world| world.leader().is_some());
    assert_eq!(world.nodes[0].syncs, 6);
}

#[test]
fn snapshots_bound_memory_and_disk_and_serve_late_nodes() {
    let mut world = cluster(0, 1, 1);
    world.kill(1);
    world.grow(500);
    world.start(1);
    world.grow(100);
    assert!(world.nodes[1].has_said("fetched the metadata snapshot"));
    for index in 0..2 {
        assert!(world.quorum(index).log.read(0, usize::MAX).len() < 2 * 9000);
        assert_eq!(world.nodes[index].files(".checkpoint").len(), 2);
        assert!(world.nodes[index].files(".log").len() <= 3);
    }
}

#[test]
fn a_long_history_of_little_metadata_gets_an_early_snapshot() {
    let mut world = QuorumWorld::new(0, 1, 0);
    world.nodes[0].settings.snapshot_bytes = 20 << 20;
    world.start(0);
    world.grow(1);
    (0..2000).for_each(|_| world.append());
    world.grow(1);
    assert!(world.quorum(0).commits.snapshot.is_some());
}

#[test]
fn a_full_disk_uses_the_reserve_and_then_waits() {
    let mut world = cluster(0, 1, 0);
    let used = world.nodes[0].disk.used();
    world.nodes[0].disk.set_capacity(used);
    world.grow(50);
    (0..200).for_each(|_| world.append());
    world.expect_message(0, "it cannot write the metadata log");
    world.reconnect();
    world.settle(ms(3000));
}

#[test]
fn a_leader_with_a_full_disk_hands_over() {
    let mut world = cluster(0, 3, 0);
    world.nodes[0].disk.set_capacity(0);
    (0..50).for_each(|_| world.append());
    world.run_until(ms(3300), |world| world.leader() > Some(0));
    world.shut_down(0);
}

#[test]
fn the_only_voter_survives_a_rotten_snapshot_and_refuses_a_rotten_log() {
    let mut world = cluster(0, 1, 0);
    world.grow(65);
    world.shut_down(0);
    let snapshot = world.nodes[0].files(".checkpoint").pop().unwrap();
    world.nodes[0].flip(&snapshot, 200);
    world.start(0);
    world.grow(3);
    world.shut_down(0);
    let segment = world.nodes[0].files(".log").pop().unwrap();
    world.nodes[0].flip(&segment, 70);
    world.expect_failure(0, "is damaged: it is intact up to offset");
    world.nodes[0].flip(&segment, 70);
    world.start(0);
    world.settle(ms(10));
}

#[test]
fn a_voter_that_has_lost_records_does_not_elect_a_leader_without_them() {
    for is_deleted in [false, true] {
        let mut world = cluster(0, 3, 0);
        world.kill(2);
        world.grow(3);
        world.shut_down(1);
        world.kill(0);
        world.nodes[1].flip(&segment_name(0), 70);
        if is_deleted {
            world.nodes[1].perform(DiskOp::RemoveDirectory { path: path_of("") }).unwrap();
            world.nodes[1].write(layout::COMMITTED_FILE, Vec::new());
            world.nodes[1].promises = Default::default();
        }
        world.start(2);
        for _ in 0..2 {
            world.kill(1);
            world.start(1);
            world.run(ms(6000));
            assert_eq!(world.leader(), None);
        }
        world.start(0);
        world.settle(ms(3000));
        world.kill(0);
        world.settle(ms(300));
    }
}

#[test]
fn a_founder_that_has_lost_the_other_voters_does_not_lead_alone() {
    for seed in (0..20).step_by(2) {
        let mut world = cluster(seed, 3, 0);
        world.run(ms(20));
        let founder = world.leader().unwrap();
        let log = &world.quorum(founder).log;
        let (end, _) = log.voter_sets().iter().find(|(_, set)| set.keys().count() == 2).unwrap();
        let before = log.since(0).take_while(|batch| batch.point.end < *end);
        let position = before.map(|batch| batch.bytes.len()).sum::<usize>() + 70;
        world.cut_power(founder);
        world.nodes[founder].flip(&segment_name(0), position);
        world.start(founder);
        world.settle(ms(5000));
        assert!(world.nodes[founder].has_said("is damaged"), "seed {seed}");
    }
}

#[test]
fn the_only_voter_refuses_an_old_copy_of_its_log() {
    let mut world = cluster(0, 1, 0);
    let node = &mut world.nodes[0];
    let copy: Vec<_> = node.files("").into_iter().map(|name| (node.read(&name), name)).collect();
    world.grow(3);
    world.shut_down(0);
    copy.into_iter().for_each(|(bytes, name)| world.nodes[0].write(&name, bytes));
    world.expect_failure(0, "all log directories from one backup");
}

#[test]
fn a_member_without_its_log_founds_nothing() {
    let mut world = cluster(0, 1, 0);
    world.kill(0);
    world.nodes[0].perform(DiskOp::RemoveDirectory { path: path_of("") }).unwrap();
    world.nodes[0].write(layout::COMMITTED_FILE, Vec::new());
    world.start(0);
    world.quorum(0).forbid_founding();
    world.expect_failure(0, "has data of a cluster");
}

/// Tests directories formatted by Kafka's `storage format`: for a static quorum, with
/// `--standalone` and `--no-initial-controllers`, and with `--initial-controllers`.
#[test]
fn formatted_directories_are_accepted() {
    for (seed, initial) in [(1, 0..0), (0, 1..2), (0, 0..3)] {
        let mut world = QuorumWorld::new(seed, 3, 1);
        let voters = VoterSet::new(world.nodes[initial].iter().map(|node| QuorumVoter {
            key: node.key,
            endpoints: vec![endpoint("CONTROLLER", &node.address.host, node.address.port)],
            kraft_versions: (0, 1),
        }));
        let encode =
            |voters, records| SnapshotContent { voters, records }.encode(0, Timestamp::NONE);
        for node in &mut world.nodes {
            node.cluster_id = Some(Uuid::from_halves(5, 5).into());
            let path = FileName::new(ROOT).join(layout::BOOTSTRAP_FILE);
            node.perform(DiskOp::WriteFile { path, bytes: encode(None, vec![vec![1]]) }).unwrap();
            if voters.contains(node.key) {
                let bytes = encode(Some(voters.clone()), Vec::new());
                node.write(&snapshot_name(LogPoint::default()), bytes);
            }
        }
        world.start_all();
        world.settle(ms(500));
        assert_eq!(world.voters(), [0, 1, 2]);
        assert_eq!(world.quorum(world.leader().unwrap()).bootstrap_records(), [vec![1]]);
    }
}

#[test]
fn the_log_of_a_static_quorum_stays_static() {
    let state = br#"{"clusterId":"","leaderId":1,"leaderEpoch":4,"votedId":-1,"appliedOffset":0,
        "currentVoters":[{"voterId":0},{"voterId":1},{"voterId":2}],"data_version":0}"#;
    let first = BatchSequence::new(LogPoint { epoch: 4, end: 0 }, Timestamp::NONE);
    let first = first.control(&[leader_change(NodeId::new(1), &[], &[])]);
    let mut world = QuorumWorld::new(1, 3, 1);
    for node in &mut world.nodes[..3] {
        (node.cluster_id, node.settings.auto_join) = (Some(Uuid::from_halves(5, 5).into()), false);
        node.write(layout::ELECTION_FILE, state.to_vec());
        node.write(&segment_name(0), first.bytes.clone());
    }
    world.start_all();
    world.grow(40);
    world.kill(world.leader().unwrap());
    world.settle(ms(200));
    assert_eq!((world.quorum(3).kraft_version(), world.quorum(3).epoch()), (0, 6));
    world.change(world.remove_call(0), ErrorCode::UnsupportedVersion, "static quorum");
}

#[test]
fn the_election_state_is_written_as_kafka_writes_it() {
    let text = concat!(
        r#"{"leaderId":-1,"leaderEpoch":3,"votedId":2,"#,
        r#""votedDirectoryId":"AAAAAAAAAAAAAAAAAAAAAQ","data_version":1}"#
    )
    .as_bytes();
    let voted = Some(ReplicaKey::new(2, Uuid::from_halves(0, 1)));
    let state = ElectionState { epoch: 3, leader: None, voted };
    assert_eq!((state.encode(), ElectionState::decode(text)), (text.to_vec(), Some(state)));
    assert!((0..text.len()).all(|len| ElectionState::decode(&text[..len]).is_none()));
}
