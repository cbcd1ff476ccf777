//! Partitions whose committed records are on a majority of their disks only.

use super::comparisons::{committed, log};
use super::*;
use crate::metadata::{DiskQuorumChange, PARTIAL_EPOCH, RESTORED_EPOCH};
use crate::planted::plant;

impl ControlBench {
    /// A partition whose disk quorum is open on all of its `replicas`.
    fn with_disk_quorum(replicas: i32, in_sync_min: usize) -> (Self, TopicPartition) {
        let mut bench =
            Self::with_brokers(replicas, &[&format!("min.insync.replicas={in_sync_min}")]);
        for broker in 1..=replicas {
            bench.kill(broker);
            bench.restart(broker, false, |_| ());
        }
        let all = Vec::from_iter(1..=replicas);
        let id = bench.assign(&all);
        bench.change_disk_quorum(id, &all, DiskQuorumChange::Open);
        (bench, id)
    }

    /// The same after all brokers have died, broker 1 last.
    fn after_power_cut(replicas: i32, in_sync_min: usize) -> (Self, TopicPartition) {
        let (mut bench, id) = Self::with_disk_quorum(replicas, in_sync_min);
        (1..=replicas).rev().for_each(|broker| bench.kill(broker));
        (bench, id)
    }

    fn change_disk_quorum(
        &mut self,
        id: TopicPartition,
        in_sync: &[i32],
        change: DiskQuorumChange,
    ) {
        let proposal = InSyncProposal { disk_quorum: change, ..self.proposal(id, &nodes(in_sync)) };
        self.controller.alter_in_sync(id, &proposal).unwrap();
    }
}

/// Requires that `holds` is true, and false with the bug.
fn only_without(bug: Bug, holds: impl Fn() -> bool) {
    assert!(holds());
    plant(Some(bug));
    let with_bug = holds();
    plant(None);
    assert!(!with_bug, "{bug:?} is not caught");
}

#[test]
fn any_two_of_three_disks_resume_after_a_power_cut_and_one_never_does() {
    for in_sync_min in [1, 2] {
        for (first, second) in [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)] {
            let (mut bench, id) = ControlBench::after_power_cut(3, in_sync_min);
            bench.crash_and_report(id, first, committed(90));
            bench.pass(60, &[first]);
            assert_eq!(bench.lead(id).0, -1, "{first} alone");
            bench.crash_and_report(id, second, log(&[(0, 0)], 0, 100));
            let state = bench.state(id);
            assert_eq!((state.leader.get(), state.is_recovering), (second, false));
            assert!(!state.has_open_disk_quorum() && state.eligible_leaders.is_empty());
        }
    }
}

#[test]
fn a_replica_that_stopped_cleanly_stays_eligible_and_leads_alone() {
    let (mut bench, id) = ControlBench::after_power_cut(3, 2);
    bench.restart(1, false, |_| ());
    bench.report(id, 1, committed(100));
    assert_eq!((bench.lead(id).0, bench.state(id).is_recovering), (1, false));
}

#[test]
fn a_crash_before_a_replica_was_in_sync_does_not_cancel_its_clean_stop() {
    let (mut bench, id) = ControlBench::with_disk_quorum(3, 2);
    bench.kill(1);
    bench.restart(1, true, |_| ());
    bench.change_disk_quorum(id, &[1, 2, 3], DiskQuorumChange::Keep);
    assert!(bench.state(id).has_open_disk_quorum());
    [3, 2, 1].into_iter().for_each(|broker| bench.kill(broker));
    bench.restart(1, false, |_| ());
    bench.report(id, 1, committed(100));
    bench.pass(10, &[1]);
    assert_eq!((bench.lead(id).0, bench.state(id).is_recovering), (1, false));
}

#[test]
fn five_members_need_three_logs() {
    let (mut bench, id) = ControlBench::after_power_cut(5, 2);
    for (broker, end, leader) in [(1, 90, -1), (2, 80, -1), (5, 100, 5)] {
        bench.crash_and_report(id, broker, committed(end));
        assert_eq!(bench.lead(id).0, leader);
    }
}

/// Figure 8 of the Raft paper: broker 3 led in epoch 1, and nobody copied its records.
#[test]
fn a_member_that_left_earlier_loses_with_a_longer_log_of_a_later_epoch() {
    only_without(Bug::ControllerElectsLongestLog, || {
        let (mut bench, id) = ControlBench::after_power_cut(3, 2);
        bench.crash_and_report(id, 3, log(&[(0, 0), (1, 50)], 50, 200));
        bench.crash_and_report(id, 2, log(&[(0, 0)], 50, 100));
        bench.lead(id).0 == 2
    });
}

#[test]
fn an_equal_log_stays_eligible() {
    let (mut bench, id) = ControlBench::after_power_cut(3, 2);
    bench.crash_and_report(id, 3, committed(100));
    bench.crash_and_report(id, 2, committed(100));
    assert_eq!((bench.lead(id).0, &bench.state(id).eligible_leaders), (2, &nodes(&[3])));
}

#[test]
fn a_member_that_was_only_fenced_leads_alone_once_its_log_is_on_disk() {
    let (mut bench, id) = ControlBench::after_power_cut(3, 2);
    bench.beat(2, |_| ());
    bench.pass(60, &[2]);
    assert_eq!(bench.lead(id).0, -1);
    bench.report(id, 2, committed(100));
    assert_eq!(bench.lead(id), (2, vec![]));
}

#[test]
fn a_disk_that_may_have_lost_records_does_not_count() {
    for epoch in [BrokerEpoch::new(-1), RESTORED_EPOCH] {
        only_without(Bug::ControllerAsksEmptiedDisk, || {
            let (mut bench, id) = ControlBench::after_power_cut(3, 2);
            bench.restart(3, true, |broker| broker.epoch = epoch);
            bench.report(id, 3, committed(10));
            bench.crash_and_report(id, 1, committed(90));
            bench.pass(60, &[1, 3]);
            bench.crash_and_report(id, 2, committed(100));
            bench.lead(id).0 == 2
        });
    }
}

#[test]
fn topics_that_acknowledge_from_memory_cast_no_doubt_on_a_disk() {
    let (mut bench, id) = ControlBench::after_power_cut(3, 2);
    for broker in [2, 3] {
        bench.restart(broker, true, |it| it.epoch = PARTIAL_EPOCH);
        bench.report(id, broker, committed(broker.into()));
    }
    assert_eq!((bench.lead(id).0, bench.state(id).is_recovering), (3, false));
}

#[test]
fn a_disk_that_was_not_mounted_counts_only_when_it_is_back() {
    let (mut bench, id) = ControlBench::with_disk_quorum(3, 2);
    let before = bench.controller.head().brokers[&NodeId::new(3)].clone();
    bench.controller.assign_directory(id, before.id, before.log_directories[0].id).unwrap();
    [3, 2, 1].into_iter().for_each(|broker| bench.kill(broker));
    let empty = Uuid::from_halves(7, 7);
    bench.restart(3, true, |it| {
        it.epoch = BrokerEpoch::new(-1);
        it.log_directories[0].id = empty;
    });
    assert!(bench.controller.assign_directory(id, before.id, empty).is_err());
    bench.report(id, 3, committed(0));
    bench.crash_and_report(id, 1, committed(90));
    bench.pass(60, &[1, 3]);
    assert_eq!(bench.lead(id).0, -1);
    bench.kill(3);
    bench.restart(3, true, |it| {
        (it.epoch, it.log_directories) = (before.epoch, before.log_directories.clone());
    });
    bench.report(id, 3, committed(100));
    assert_eq!((bench.lead(id).0, bench.state(id).is_recovering), (3, false));
}

#[test]
fn the_operator_can_elect_the_one_disk_that_is_left() {
    let (mut bench, id) = ControlBench::after_power_cut(3, 2);
    bench.crash_and_report(id, 1, committed(90));
    bench.controller.elect(id, ElectionKind::Unclean).unwrap();
    let state = bench.state(id);
    assert!(state.leader.get() == 1 && state.is_recovering && !state.has_open_disk_quorum());
}

#[test]
fn a_reassignment_drops_no_member_until_the_leader_has_closed_the_quorum() {
    only_without(Bug::ControllerMovesDiskQuorum, || {
        let (mut bench, id) = ControlBench::with_disk_quorum(3, 1);
        bench.controller.reassign(id, Some(&nodes(&[1, 2])), true).unwrap();
        if bench.state(id).replicas.len() < 3 {
            return false;
        }
        bench.change_disk_quorum(id, &[1, 2, 3], DiskQuorumChange::Close);
        bench.state(id).replicas == nodes(&[1, 2])
    });
}

#[test]
fn closing_speaks_for_no_replica_that_is_out_of_sync() {
    let (mut bench, id) = ControlBench::with_disk_quorum(3, 2);
    [3, 2].into_iter().for_each(|broker| bench.kill(broker));
    assert_eq!(bench.state(id).eligible_leaders, nodes(&[2]));
    bench.change_disk_quorum(id, &[1], DiskQuorumChange::Close);
    assert_eq!(bench.state(id).eligible_leaders, []);
}

#[test]
fn a_new_controller_knows_the_order_of_the_members() {
    let (mut bench, id) = ControlBench::with_disk_quorum(3, 2);
    [1, 3].into_iter().for_each(|broker| bench.kill(broker));
    bench.commit();
    bench.fail_over(&[]);
    assert_eq!(bench.state(id).disk_quorum, nodes(&[2, 3, 1]));
    let mut loader = Loader::new(CLUSTER);
    loader.apply(Offset::new(1), 0, &bench.controller.head().kafka_records()).unwrap();
    assert_eq!(loader.image().partition(id), Some(bench.state(id)));
}
