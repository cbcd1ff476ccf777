//! Elections by the replicas' logs, and replicas that have lost their records.

use super::*;
use crate::metadata::{MILLSTREAM_CRASHED, RESTORED_EPOCH};
use crate::types::LeaderEpoch;

const NEW_DISK: Uuid = Uuid::from_halves(3, 3);

/// A log with these epochs and start offsets.
pub(super) fn log(epochs: &[(i32, i64)], high_watermark: i64, end: i64) -> ReplicaLog {
    ReplicaLog {
        end: Offset::new(end),
        high_watermark: Offset::new(high_watermark),
        epochs: epochs.iter().map(|it| (LeaderEpoch::new(it.0), Offset::new(it.1))).collect(),
        ..ReplicaLog::default()
    }
}

pub(super) fn committed(end: i64) -> ReplicaLog {
    log(&[(0, 0)], end, end)
}

impl ControlBench {
    /// A partition on three brokers that have all died, broker 1 last.
    fn after_outage(in_sync_min: usize) -> (Self, TopicPartition) {
        let mut bench = Self::with_brokers(3, &[&format!("min.insync.replicas={in_sync_min}")]);
        let id = bench.assign(&[1, 2, 3]);
        [3, 2, 1].into_iter().for_each(|broker| bench.kill(broker));
        (bench, id)
    }

    pub(super) fn restart(&mut self, id: i32, has_crashed: bool, change: impl FnOnce(&mut Broker)) {
        let epoch = self.broker(id).epoch;
        self.start_as(id, |broker| {
            let crashed = has_crashed.then_some(MILLSTREAM_CRASHED);
            let listed = crashed.into_iter().chain([MILLSTREAM_LOG_REPORTS]);
            broker.features.extend(listed.map(|name| (name.to_owned(), (0, 1))));
            broker.epoch = epoch;
            change(broker);
        });
        self.controller.tick(self.now, &self.settings);
    }

    pub(super) fn report(&mut self, id: TopicPartition, broker: i32, log: ReplicaLog) {
        self.controller.take_log(id, NodeId::new(broker), self.state(id).leader_epoch, log);
        self.controller.tick(self.now, &self.settings);
    }

    pub(super) fn crash_and_report(&mut self, id: TopicPartition, broker: i32, log: ReplicaLog) {
        self.restart(broker, true, |_| ());
        self.report(id, broker, log);
    }

    /// The offsets of the partition's cuts. Checks that the last one begins with the present leader.
    fn cuts(&self, id: TopicPartition) -> Vec<i64> {
        let cuts = self.controller.head().log_cuts(id);
        assert!(cuts.last().is_none_or(|it| it.epoch == self.state(id).leader_epoch));
        cuts.iter().map(|it| it.offset.get()).collect()
    }

    /// The leader and the witnesses.
    pub(super) fn lead(&self, id: TopicPartition) -> (i32, Vec<i32>) {
        let state = self.state(id);
        (state.leader.get(), state.witnesses().iter().map(|it| it.get()).collect())
    }

    /// Broker 1 leads from a snapshot with 1,000 records, since nobody else came in time.
    fn led_by_snapshot(in_sync_min: usize) -> (Self, TopicPartition) {
        let (mut bench, id) = Self::after_outage(in_sync_min);
        bench.crash_and_report(id, 1, committed(1000));
        bench.pass(8, &[1]);
        assert_eq!(bench.lead(id), (-1, vec![]));
        bench.pass(1, &[1]);
        assert_eq!(bench.lead(id), (1, vec![2, 3]));
        (bench, id)
    }
}

#[test]
fn after_a_crash_a_longer_log_leads_even_if_it_is_not_eligible() {
    for (level, in_sync_min) in [(1, 1), (1, 2), (0, 1)] {
        let (mut bench, id) = ControlBench::after_outage(in_sync_min);
        if level == 0 {
            bench.start(1, true);
            bench.set_feature(ELIGIBLE_LEADERS_VERSION, level).unwrap();
            bench.kill(1);
        }
        bench.crash_and_report(id, 1, committed(1000));
        bench.controller.elect(id, ElectionKind::Preferred).unwrap_err();
        assert_eq!(bench.lead(id).0, -1);
        // The crash has set its high watermark back.
        bench.crash_and_report(id, 3, log(&[(0, 0)], 0, 2000));
        assert_eq!((bench.lead(id).0, bench.state(id).is_recovering), (3, false));
        assert_eq!(bench.cuts(id), [0; 0]);
    }
}

#[test]
fn a_replica_that_lacks_what_the_new_leader_shows_is_no_longer_eligible() {
    let (mut bench, id) = ControlBench::after_outage(2);
    bench.crash_and_report(id, 1, committed(1000));
    bench.crash_and_report(id, 3, committed(2000));
    assert_eq!((bench.lead(id).0, &bench.state(id).eligible_leaders), (3, &nodes(&[2])));
}

#[test]
fn a_log_that_lacks_records_of_the_eligible_one_never_replaces_it() {
    let deleted_more = ReplicaLog { start: Offset::new(5), ..committed(10) };
    let cases = [
        (committed(10), log(&[(0, 0), (1, 8)], 8, 20)),
        (log(&[(0, 0), (2, 8)], 8, 10), committed(20)),
        (deleted_more, committed(20)),
        (committed(10), committed(10)),
    ];
    for (eligible, other) in cases {
        let (mut bench, id) = ControlBench::after_outage(1);
        bench.crash_and_report(id, 2, other);
        bench.crash_and_report(id, 1, eligible);
        assert_eq!(bench.lead(id), (1, vec![2, 3]));
    }
}

#[test]
fn a_replica_that_cannot_be_a_snapshot_waits_for_no_absent_one() {
    let (mut bench, id) = ControlBench::after_outage(1);
    bench.restart(1, false, |_| ());
    assert_eq!(bench.lead(id), (1, vec![]));
    bench.kill(1);
    bench.crash_and_report(id, 1, ReplicaLog { was_in_sync: true, ..committed(1) });
    assert_eq!(bench.lead(id), (1, vec![]));
}

#[test]
fn a_snapshot_that_is_stopped_cleanly_is_still_compared() {
    let (mut bench, id) = ControlBench::after_outage(1);
    bench.crash_and_report(id, 1, committed(1000));
    bench.kill(1);
    bench.restart(1, false, |_| ());
    bench.report(id, 1, committed(1000));
    assert_eq!(bench.lead(id).0, -1);
    bench.crash_and_report(id, 2, committed(2000));
    assert_eq!(bench.lead(id).0, 2);
}

#[test]
fn a_snapshot_that_hands_another_partition_over_is_still_compared() {
    let (mut bench, id) = ControlBench::after_outage(1);
    bench.crash_and_report(id, 1, committed(1000));
    bench.create("other", 1, 1).unwrap();
    while !bench.beat(1, |it| it.wants_shutdown = true).may_shut_down {}
    bench.restart(1, false, |_| ());
    bench.report(id, 1, committed(1000));
    assert_eq!(bench.lead(id).0, -1);
    bench.crash_and_report(id, 2, committed(2000));
    assert_eq!(bench.lead(id).0, 2);
}

#[test]
fn groups_go_back_to_the_end_of_a_restored_only_replica() {
    let mut bench = ControlBench::with_brokers(1, &[]);
    let id = bench.assign(&[1]);
    bench.kill(1);
    bench.restart(1, true, |_| ());
    assert_eq!((bench.lead(id).0, bench.cuts(id)), (1, vec![]), "a crash loses nothing");
    bench.kill(1);
    bench.restart(1, true, |it| it.epoch = RESTORED_EPOCH);
    bench.report(id, 1, committed(20));
    assert_eq!((bench.lead(id), bench.cuts(id)), ((1, vec![]), vec![20]));
}

#[test]
fn a_report_of_an_earlier_run_or_epoch_does_not_count() {
    let (mut bench, id) = ControlBench::after_outage(1);
    bench.crash_and_report(id, 2, committed(2000));
    bench.kill(2);
    bench.restart(2, true, |_| ());
    bench.controller.take_log(id, NodeId::new(2), LeaderEpoch::new(0), committed(2000));
    bench.crash_and_report(id, 1, committed(1000));
    assert_eq!(bench.lead(id).0, -1);
    bench.report(id, 2, committed(500));
    assert_eq!(bench.lead(id).0, 1);
}

#[test]
fn a_late_witness_takes_over_from_a_snapshot_also_after_restarts() {
    let (mut bench, id) = ControlBench::led_by_snapshot(2);
    bench.beat(1, |it| it.wants_shutdown = true);
    bench.kill(1);
    bench.commit();
    bench.fail_over(&[]);
    bench.restart(1, false, |_| ());
    bench.report(id, 1, committed(1000));
    assert_eq!(bench.lead(id).0, -1, "it waits for its witnesses once more");
    bench.pass(9, &[1]);
    assert_eq!(bench.lead(id), (1, vec![2, 3]));

    bench.crash_and_report(id, 3, committed(2000));
    assert_eq!(bench.lead(id).0, -1);
    bench.report(id, 1, committed(1000));
    bench.report(id, 3, committed(2000));
    assert_eq!(bench.lead(id), (3, vec![1, 2]));
    bench.restart(2, false, |_| ());
    bench.sync(id, &[3, 1, 2]).unwrap();
    assert_eq!(bench.state(id).last_known_eligible, []);
}

#[test]
fn a_snapshot_that_leads_again_before_it_has_caught_up_cuts_nobody() {
    let (mut bench, id) = ControlBench::led_by_snapshot(2);
    let snapshot = ReplicaLog { was_in_sync: true, ..committed(1000) };
    // With its high watermark set back, this log does not show that the snapshot is incomplete.
    let longer = log(&[(0, 0)], 0, 2000);
    bench.crash_and_report(id, 3, longer.clone());
    bench.report(id, 1, snapshot.clone());
    bench.report(id, 3, longer);
    bench.kill(3);
    bench.report(id, 1, snapshot);
    assert_eq!(bench.lead(id), (1, vec![2, 3]));
}

#[test]
fn conflicting_logs_cost_one_election_and_both_stay() {
    let (mut bench, id) = ControlBench::led_by_snapshot(1);
    bench.crash_and_report(id, 2, committed(2000));
    let newer = log(&[(0, 0), (2, 1000)], 1500, 1500);
    bench.report(id, 1, ReplicaLog { was_in_sync: true, ..newer });
    bench.report(id, 2, committed(2000));
    assert_eq!(bench.lead(id), (1, vec![2, 3]));
    let before = bench.state(id).clone();
    bench.report(id, 2, committed(2000));
    assert_eq!(*bench.state(id), before);
}

#[test]
fn an_unclean_election_takes_the_most_complete_log() {
    let stale_leader = log(&[(0, 0), (2, 5)], 5, 6);
    let cases = [
        (committed(10), committed(20), 3),
        (log(&[(0, 0), (1, 5)], 5, 10), log(&[(0, 0)], 5, 20), 2),
        (stale_leader, committed(20), 3),
        // Retention has emptied the longer log, which may know its epoch or not.
        (committed(10), ReplicaLog { start: Offset::new(50), ..log(&[(0, 50)], 50, 50) }, 3),
        (committed(10), ReplicaLog { start: Offset::new(50), ..log(&[], 50, 50) }, 3),
    ];
    for ((second, third, leader), is_automatic) in cases.into_iter().zip([false, true].repeat(3)) {
        let (mut bench, id) = ControlBench::after_outage(1);
        bench.crash_and_report(id, 2, second);
        bench.restart(3, false, |_| ());
        if is_automatic {
            bench.set(resource_type::TOPIC, "t", UNCLEAN, "true").unwrap();
        } else {
            let early = bench.controller.elect(id, ElectionKind::Unclean);
            assert_eq!(early, Err(ControlError::LogUnreported(NodeId::new(3))));
        }
        bench.report(id, 3, third);
        if !is_automatic {
            assert_eq!(bench.lead(id).0, -1);
            bench.controller.elect(id, ElectionKind::Unclean).unwrap();
        }
        assert_eq!((bench.lead(id), bench.state(id).is_recovering), ((leader, vec![]), true));
    }
}

#[test]
fn a_restored_replica_with_the_most_complete_log_wins_the_unclean_election() {
    let (mut bench, id) = ControlBench::after_outage(1);
    bench.restart(1, true, |it| it.epoch = RESTORED_EPOCH);
    bench.report(id, 1, committed(20));
    bench.crash_and_report(id, 2, committed(10));
    bench.controller.elect(id, ElectionKind::Unclean).unwrap();
    assert_eq!(bench.lead(id).0, 1);
}

#[test]
fn a_replica_that_is_given_up_costs_no_other() {
    let mut bench = ControlBench::with_brokers(2, &[]);
    let damaged = bench.assign(&[1, 2]);
    bench.create("intact", 1, 2).unwrap();
    let intact = bench.controller.head().partition_named("intact", 0).unwrap().0;
    [2, 1].into_iter().for_each(|broker| bench.kill(broker));
    let broker = Broker { epoch: bench.broker(1).epoch, ..bench.process(1) };
    let (connection, cluster) = (connection_of(&broker), CLUSTER.to_string());
    bench.controller.register_broker(bench.now, connection, &cluster, broker, &[damaged]).unwrap();
    bench.beat(1, |_| ());
    assert_eq!([damaged, intact].map(|id| bench.lead(id).0), [-1, 1]);
    assert!(!bench.state(intact).is_recovering);
}

#[test]
fn the_only_complete_replica_waits_for_its_disk_or_for_the_operator() {
    for (replicas, is_lost) in [(&[1][..], false), (&[1], true), (&[1, 2], false), (&[1, 2], true)]
    {
        let mut bench = ControlBench::with_brokers(2, &[]);
        let id = bench.assign(replicas);
        [2, 1].into_iter().for_each(|broker| bench.kill(broker));
        bench.start_as(1, |it| it.log_directories[0].id = NEW_DISK);
        bench.controller.assign_directory(id, NodeId::new(1), NEW_DISK).unwrap_err();
        assert_eq!(bench.lead(id).0, -1);
        if is_lost {
            bench.controller.elect(id, ElectionKind::Unclean).unwrap();
        } else {
            bench.kill(1);
            bench.start(1, false);
        }
        assert_eq!(bench.lead(id).0, 1);
        assert_eq!(bench.state(id).directory_of(NodeId::new(1)) == NEW_DISK, is_lost);
        assert_eq!(bench.cuts(id), Vec::from_iter(is_lost.then_some(0)));
    }
}

#[test]
fn a_disk_that_is_marked_as_replaced_begins_its_only_replicas_again() {
    let mut bench = ControlBench::with_brokers(1, &[]);
    let id = bench.assign(&[1]);
    bench.kill(1);
    let mut broker = bench.process(1);
    broker.log_directories[0].id = NEW_DISK;
    let (connection, cluster) = (connection_of(&broker), CLUSTER.to_string());
    bench.controller.register_broker(bench.now, connection, &cluster, broker, &[id]).unwrap();
    bench.beat(1, |_| ());
    assert_eq!((bench.lead(id).0, bench.cuts(id)), (1, vec![0]));
}

#[test]
fn an_unclean_election_notes_its_cut_until_the_topic_is_deleted() {
    for is_automatic in [false, true] {
        let (mut bench, id) = ControlBench::after_outage(1);
        bench.crash_and_report(id, 2, committed(10));
        bench.crash_and_report(id, 3, committed(20));
        if is_automatic {
            bench.set(resource_type::TOPIC, "t", UNCLEAN, "true").unwrap();
            bench.pass(1, &[2, 3]);
        } else {
            bench.controller.elect(id, ElectionKind::Unclean).unwrap();
        }
        assert_eq!((bench.lead(id).0, bench.cuts(id)), (3, vec![20]));
        let topics = vec![crate::controller::TopicReference::Id(id.topic)];
        let command = Command::DeleteTopics { topics, allowance: Allowance::UNLIMITED };
        bench.controller.command(&bench.settings, &command);
        assert_eq!(bench.controller.head().log_cuts(id), []);
    }
}

#[test]
fn a_late_heartbeat_of_an_earlier_run_fences_nobody() {
    let mut bench = ControlBench::with_brokers(1, &[]);
    let late = bench.beat(1, |it| (it.wants_fence, it.last_applied) = (true, Offset::new(-1)));
    assert!(!late.is_fenced && !bench.broker(1).is_fenced);
}
