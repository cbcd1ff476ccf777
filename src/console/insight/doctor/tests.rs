use super::*;
use crate::client::configs::Setting;
use crate::client::log_directories::{LogDirectory, Replica};
use crate::client::nodes::{ClusterStatus, NodeDetails, NodeStatus};
use crate::client::reassignments::{RATES, ReplicaMove};
use crate::client::transactions::PartitionTransaction;
use crate::client::{PartitionInfo, TopicInfo};
use crate::insight::overview::Overview;
use crate::runtime::{FailingRequests, Shortfall, Shortfalls, TieringStatus};
use crate::types::{Offset, Timestamp, Uuid};

const DAY: i64 = 86_400_000;
const GIB: i64 = 1 << 30;

/// Three brokers and a topic `t` with 30 partitions.
fn healthy() -> Evidence {
    let node = |id: i32| NodeStatus {
        id,
        address: format!("node{id}:9092"),
        rack: None,
        is_broker: true,
        is_fenced: false,
        details: Ok(NodeDetails::default()),
    };
    let nodes = [1, 2, 3].map(node).to_vec();
    let status = ClusterStatus { controller: Some(1), nodes, ..ClusterStatus::default() };
    let partitions = (0..30).map(|index| PartitionInfo {
        index,
        leader: 1 + index % 3,
        leader_epoch: 0,
        replicas: vec![1, 2, 3],
        in_sync_replicas: vec![1, 2, 3],
    });
    let partitions = partitions.collect();
    let topic = TopicInfo { name: "t".into(), id: Uuid::ZERO, is_internal: false, partitions };
    let overview = Overview::new(status, vec![topic], [("t".to_owned(), 2)].into());
    let mut evidence = Evidence::new(Timestamp::new(0), overview);
    for node in 1..=3 {
        set(&mut evidence, node, "node.id", &node.to_string());
        set(&mut evidence, node, "listeners", &format!("CLIENTS://node{node}:9092"));
        set(&mut evidence, node, "listener.security.protocol.map", "CLIENTS:SSL,C:SSL");
        set(&mut evidence, node, "controller.listener.names", "C");
        set(&mut evidence, node, "num.partitions", "1");
        let replica = Replica {
            topic: "t".into(),
            partition: 0,
            size_bytes: 4 * GIB,
            lag: 0,
            is_future: false,
        };
        evidence.directories.push(LogDirectory {
            node,
            path: "/data".into(),
            total_bytes: Some(100 * GIB),
            usable_bytes: Some(16 * GIB),
            is_online: true,
            is_cordoned: false,
            replicas: vec![replica],
        });
    }
    set(&mut evidence, 1, "listeners", "C://node1:9093,CLIENTS://node1:9092");
    evidence.certificates.insert("node 1".into(), Timestamp::new(30 * DAY));
    evidence.core_loads.insert(1, vec![0.7, 0.0]);
    evidence
}

fn set(evidence: &mut Evidence, node: i32, name: &str, value: &str) {
    let settings = evidence.settings.entry(node).or_default();
    settings.retain(|it| it.name != name);
    let (name, value) = (name.to_owned(), Some(value.to_owned()));
    let (read_only, is_sensitive) = (false, false);
    settings.push(Setting { name, value, source: 2, read_only, is_sensitive, no_effect: None });
}

fn each_partition(evidence: &mut Evidence, change: impl Fn(&mut PartitionInfo)) {
    evidence.overview.partitions.values_mut().for_each(change);
}

/// Checks that `fault` causes exactly one finding, which starts with `expected`.
#[track_caller]
fn finds(fault: impl FnOnce(&mut Evidence), expected: &str) {
    let mut evidence = healthy();
    fault(&mut evidence);
    evidence.overview.ailing = evidence.overview.ailing_among(&evidence.overview.partitions);
    let text = text(&evidence);
    assert!(text.starts_with(expected) && diagnose(&evidence).len() == 1, "{text}");
}

#[test]
fn a_healthy_cluster_has_no_findings() {
    assert_eq!(text(&healthy()), "0 problems and 0 warnings in 3 nodes with 30 partitions\n");
}

#[test]
fn a_slow_disk_is_named() {
    finds(
        |it| it.slow_directories.push((2, "/data".into())),
        "problem: log directory /data of node 2 is on a slow or hung disk",
    );
    finds(
        |it| it.pausing_directories.push((2, "/data".into())),
        "warning: log directory /data of node 2 is on a disk that pauses",
    );
}

#[test]
fn differences_between_brokers_are_found() {
    finds(
        |it| set(it, 2, "num.partitions", "4\x1b"),
        "warning: num.partitions differs: 1 on node 1,3; 4\u{fffd} on node 2",
    );
    finds(
        |it| set(it, 3, "listener.security.protocol.map", "CLIENTS:PLAINTEXT"),
        "problem: some clients cannot reach all brokers, whose listeners differ: CLIENTS (PLAINTEXT) on node 3",
    );
    finds(|it| set(it, 3, "millstream.version", "1.0"), "warning: the brokers run different");
    finds(
        |it| it.overview.status.nodes[0].rack = Some("a".into()),
        "warning: node 2,3 has no broker.rack",
    );
}

#[test]
fn disks_and_certificates_are_warnings_first_and_then_problems() {
    let left = |gib: i64| move |it: &mut Evidence| it.directories[1].usable_bytes = Some(gib * GIB);
    finds(left(15), "warning: log directory /data of node 2 is 85 % full");
    finds(left(5), "problem: log directory /data of node 2 is 95 % full");
    let ends = |days: i64| move |it: &mut Evidence| it.now = Timestamp::new((30 - days) * DAY);
    finds(ends(29), "warning: a certificate expires at 1970-01-31");
    finds(ends(6), "problem: a certificate expires");
    finds(ends(-1), "problem: a certificate expired");
}

#[test]
fn missing_redundancy_is_found() {
    finds(
        |it| each_partition(it, |it| it.replicas = vec![it.leader]),
        "warning: 1 topic with one replica",
    );
    finds(
        |it| it.overview.minimums = [("t".to_owned(), 3)].into(),
        "warning: 1 topic with no more replicas",
    );
    finds(
        |it| each_partition(it, |it| it.in_sync_replicas = vec![it.leader]),
        "problem: 30 partitions below min.insync.replicas, so acks=all is refused: t-0, t-1, t-2, t-3, t-4 and 25 more",
    );
    let in_one_rack = |it: &mut Evidence| {
        it.overview.minimums.clear();
        it.overview.status.nodes.iter_mut().for_each(|it| it.rack = Some((it.id < 3).to_string()));
        it.overview.partitions.values_mut().next().unwrap().replicas = vec![1, 2];
    };
    finds(in_one_rack, "warning: 1 topic with partitions whose replicas are all in one rack");
}

#[test]
fn a_throttle_is_a_finding_only_without_a_move() {
    let throttle = |it: &mut Evidence| {
        it.throttled_topics.insert("t".into());
        set(it, 1, RATES[0], "1000");
    };
    finds(
        throttle,
        "warning: a replication throttle is set, although nothing moves: topic t, broker 1",
    );
    let mut moving = healthy();
    throttle(&mut moving);
    moving.overview.moves.push(ReplicaMove {
        partition: ("t".into(), 0),
        from: vec![1],
        to: vec![2],
    });
    assert_eq!(diagnose(&moving), []);
}

#[test]
fn skew_and_hanging_transactions_are_found() {
    let on_two_nodes = |it: &mut Evidence, partitions: i32| {
        it.overview.minimums.clear();
        it.overview.partitions.retain(|(_, index), _| *index < partitions);
        each_partition(it, |it| (it.leader, it.replicas) = (1 + it.index % 2, vec![1, 2]));
        let first = it.directories[2].replicas.remove(0);
        let all: Vec<_> =
            (0..partitions).map(|partition| Replica { partition, ..first.clone() }).collect();
        it.directories[..2].iter_mut().for_each(|it| it.replicas.clone_from(&all));
    };
    finds(|it| on_two_nodes(it, 3), "warning: node 2 has 12");
    let mut forced = healthy();
    on_two_nodes(&mut forced, 1);
    assert_eq!(diagnose(&forced), []);
    finds(
        |it| each_partition(it, |it| it.leader = 2),
        "warning: node 2 has 30 leaderships, and node 1 has 0",
    );
    finds(
        |it| it.core_loads = [(1, vec![0.1, 0.95])].into(),
        "warning: one core of node 1 is 95 % busy",
    );
    finds(
        |it| it.memory_waits = [(2, 7300)].into(),
        "problem: producers of node 2 have been waiting for memory for 7 seconds",
    );
    let hanging = PartitionTransaction {
        partition: ("t".into(), 4),
        producer_id: 1,
        producer_epoch: 0,
        coordinator_epoch: 0,
        start_offset: Offset::new(17),
        last_timestamp: Timestamp::new(0),
    };
    finds(
        |it| it.hanging.push(hanging),
        "problem: a hanging transaction keeps read_committed consumers of t-4 at offset 17",
    );
}

#[test]
fn a_failing_bucket_late_uploads_and_an_old_backup_are_named() {
    let status = TieringStatus {
        obstacles: [].into(),
        failures: Vec::new(),
        upload_lag_millis: 3_700_000,
        lagging_partition: Some("t-0".into()),
        backup_age_millis: Some(40_000),
        upload_interval_millis: 3_600_000,
        task_interval_millis: 30_000,
    };
    let finds_in = |status, expected| finds(|it| it.tiering.add(2, Some(status)), expected);
    for (requests, expected) in [
        (1, "warning: 1 request of node 2"),
        (3, "problem: 3 requests of node 2 to the bucket failed in the last 0 s: AccessDenied"),
    ] {
        let failing = FailingRequests { error: "AccessDenied".into(), requests, age_millis: 0 };
        finds_in(TieringStatus { failures: vec![failing], ..status.clone() }, expected);
    }
    let replaced = TieringStatus { obstacles: ["replaced".to_owned()].into(), ..status.clone() };
    finds_in(replaced, "problem: tiered storage of node 2: replaced");
    let late = TieringStatus { upload_lag_millis: 10_800_000, ..status.clone() };
    finds_in(late, "warning: records of t-0 on node 2 have waited 3");
    let old = TieringStatus { backup_age_millis: Some(600_000), ..status };
    finds_in(old, "warning: node 2 has completed no backup of metadata and offsets for 10");
}

#[test]
fn the_shortfalls_of_a_start_are_found() {
    fn one(finding: &str) -> Vec<Shortfall> {
        vec![Shortfall { finding: finding.into(), remedy: "mend it".into() }]
    }
    finds(
        |it| {
            let cores = one("running on 3 of 64 cores");
            it.shortfalls = [(2, Shortfalls { cores, ..Default::default() })].into();
        },
        "warning: node 2 is running on 3 of 64 cores",
    );
    finds(
        |it| {
            let storage = one("file system of /b: tmpfs");
            it.shortfalls = [(3, Shortfalls { storage, ..Default::default() })].into();
        },
        "problem: node 3 may lose acknowledged records: file system of /b",
    );
}
