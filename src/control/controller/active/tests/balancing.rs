//! Continuous balancing, with brokers that report sizes and finish their copies in the next second.

use std::collections::BTreeSet;

use super::*;
use crate::controller::{PartitionUsage, UsageReport};
use crate::metadata::{MILLSTREAM_REPLICATION, resource_type};
use crate::types::CollectTree as _;

const MIB: u64 = 1 << 20;
const BY_BYTES: &[&str] = &[
    "replica.balancing=bytes",
    "replica.balancing.interval.ms=1000",
    "replica.balancing.replace.delay.ms=60000",
    "replica.balancing.base.bytes=0",
];

struct BalancedCluster {
    bench: ControlBench,
    running: Vec<i32>,
    /// A partition's size and write rate, by its index.
    size: fn(u64) -> u64,
    rate: fn(u64) -> u64,
    /// The broker whose disk is almost full.
    full: Option<i32>,
    /// The replicas that were added so far.
    copies: usize,
}

impl BalancedCluster {
    /// Three brokers in three racks, with 24 partitions of different sizes.
    fn new(factor: i16, more: &[&str]) -> Self {
        let bench = ControlBench::new(&[BY_BYTES, more].concat());
        let size = |index| (1 + index * index % 17) * MIB;
        let mut cluster =
            Self { bench, running: Vec::new(), size, rate: |_| 0, full: None, copies: 0 };
        (1..=3).for_each(|id| cluster.add(id));
        cluster.bench.create("t", 24, factor).unwrap();
        cluster
    }

    fn add(&mut self, id: i32) {
        self.bench.start_as(id, |it| it.rack = Some(format!("rack{}", id % 3)));
        self.running.push(id);
    }

    fn kill(&mut self, id: i32) {
        self.bench.kill(id);
        self.running.retain(|it| *it != id);
    }

    fn states(&self) -> Vec<(TopicPartition, PartitionState)> {
        let topics = self.bench.controller.head().topics();
        topics.flat_map(|topic| topic.states()).map(|(id, state)| (id, state.clone())).collect()
    }

    fn report(&mut self, broker: i32) {
        let now = self.bench.now.instant;
        let led = self.states().into_iter().filter(|(_, state)| state.leader.get() == broker);
        let usage = led.map(|(id, _)| {
            let index = id.partition.get() as u64;
            let appended_bytes = (self.rate)(index) * (now.get() / 1_000_000_000);
            PartitionUsage { id, size_bytes: (self.size)(index), appended_bytes }
        });
        let free = if self.full == Some(broker) { 1 << 30 } else { 1 << 39 };
        let report = UsageReport { disk: Some((free, 1 << 40)), partitions: usage.collect() };
        self.bench.controller.take_usage(now, NodeId::new(broker), &report);
    }

    /// Also checks that no partition loses an in-sync replica.
    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            let before = self.states();
            for (id, state) in before.iter().filter(|(_, state)| state.is_reassigning()) {
                let mut members = state.replicas.clone();
                members.retain(|it| self.running.contains(&it.get()));
                self.copies += members.len() - state.in_sync_replicas.len();
                let proposal = self.bench.proposal(*id, &members);
                // The leader is told that it no longer leads, if the move has removed it.
                _ = self.bench.controller.alter_in_sync(*id, &proposal);
            }
            self.running.clone().into_iter().for_each(|id| self.report(id));
            self.bench.pass(1, &self.running);
            for ((_, old), (_, new)) in before.iter().zip(self.states()) {
                assert!(new.in_sync_replicas.len() >= old.in_sync_replicas.len(), "{new:?}");
            }
        }
    }

    fn totals(&self, weight: fn(u64) -> u64) -> Vec<u64> {
        let states = self.states();
        let total = |node: &i32| {
            let held = states.iter().filter(|(_, it)| it.replicas.contains(&NodeId::new(*node)));
            held.map(|(id, _)| weight(id.partition.get() as u64)).sum()
        };
        self.running.iter().map(total).collect()
    }

    fn assert_even_and_at_rest(&mut self, weight: fn(u64) -> u64) {
        let (totals, states) = (self.totals(weight), self.states());
        let (least, most) = (totals.iter().min().unwrap(), totals.iter().max().unwrap());
        assert!(most - least <= least / 10, "{totals:?}");
        let copies = self.copies;
        self.pass(100);
        assert_eq!(self.copies, copies);
        assert!(
            states.iter().zip(self.states()).all(|(old, new)| old.1.replicas == new.1.replicas)
        );
    }
}

#[test]
fn new_brokers_fill_within_their_racks_and_the_moves_end() {
    let mut cluster = BalancedCluster::new(3, &[]);
    cluster.pass(20);
    assert_eq!(cluster.copies, 0);
    (4..=6).for_each(|id| cluster.add(id));
    cluster.pass(30);
    cluster.assert_even_and_at_rest(cluster.size);
    assert!(cluster.copies <= 36, "more than half of the replicas moved: {}", cluster.copies);
    for (_, state) in cluster.states() {
        let racks: BTreeSet<i32> = state.replicas.iter().map(|it| it.get() % 3).collect_tree();
        assert_eq!(racks.len(), 3, "{state:?}");
    }
}

#[test]
fn a_new_broker_gets_its_part_of_each_topic_in_one_plan_or_in_several() {
    for partitions in [12, 1400] {
        let mut cluster = BalancedCluster::new(1, &[]);
        cluster.size = |_| MIB;
        for name in ["a", "b", "c"] {
            cluster.bench.create(name, partitions, 1).unwrap();
        }
        cluster.add(4);
        cluster.pass(30);
        let states = cluster.states();
        for topic in states.chunk_by(|one, other| one.0.topic == other.0.topic) {
            let moved = topic.iter().filter(|(_, it)| it.replicas == nodes(&[4]));
            assert_eq!(moved.count(), topic.len() / 4);
        }
        assert_eq!(cluster.copies, states.len() / 4);
    }
}

#[test]
fn write_rates_are_evened_out_by_load() {
    let mut cluster = BalancedCluster::new(1, &["replica.balancing=load"]);
    // The partitions of one broker get most of the writes.
    cluster.rate = |index| (index + if index % 3 == 0 { 40 } else { 5 }) * MIB;
    assert_eq!(cluster.totals(cluster.rate).into_iter().max(), Some(404 * MIB));
    cluster.pass(30);
    cluster.assert_even_and_at_rest(cluster.rate);
}

#[test]
fn a_dead_broker_is_replaced_only_after_the_delay() {
    let mut cluster = BalancedCluster::new(2, &[]);
    cluster.pass(30);
    cluster.kill(3);
    let copies = cluster.copies;
    cluster.pass(58);
    assert_eq!(cluster.copies, copies);
    cluster.pass(10);
    for (_, state) in cluster.states() {
        assert_eq!(state.in_sync_replicas.len(), 2, "{state:?}");
        assert!(!state.replicas.contains(&NodeId::new(3)), "{state:?}");
    }
}

#[test]
fn replicas_return_to_a_rack_after_its_outage() {
    let mut cluster = BalancedCluster::new(3, &[]);
    cluster.add(4);
    cluster.pass(30);
    cluster.kill(3);
    cluster.pass(70);
    assert!(cluster.states().iter().all(|(_, it)| it.in_sync_replicas.len() == 3));
    cluster.add(3);
    cluster.pass(30);
    assert!(cluster.states().iter().all(|(_, it)| it.replicas.contains(&NodeId::new(3))));
}

#[test]
fn a_move_that_cannot_end_does_not_hold_up_a_replacement() {
    let mut cluster = BalancedCluster::new(2, &["replica.balancing.bytes.per.second=1024"]);
    cluster.pass(60);
    cluster.add(4);
    cluster.bench.set(resource_type::BROKER, "4", "maintenance.enable", "true").unwrap();
    let spared = cluster.states().into_iter().find(|it| !it.1.replicas.contains(&NodeId::new(3)));
    cluster.bench.controller.reassign(spared.unwrap().0, Some(&nodes(&[1, 4])), false).unwrap();
    cluster.kill(4);
    cluster.kill(3);
    cluster.pass(120);
    assert!(cluster.states().iter().all(|(_, it)| !it.replicas.contains(&NodeId::new(3))));
}

#[test]
fn sizes_that_rise_and_fall_with_retention_cause_no_moves() {
    let mut cluster = BalancedCluster::new(1, &[]);
    cluster.rate = |_| MIB;
    cluster.pass(30);
    let (copies, full) = (cluster.copies, cluster.size);
    for _ in 0..10 {
        cluster.size = |index| if index < 12 { 0 } else { (1 + index * index % 17) * MIB };
        cluster.pass(5);
        cluster.size = full;
        cluster.pass(5);
    }
    assert_eq!(cluster.copies, copies);
}

#[test]
fn a_broker_in_maintenance_is_not_replaced() {
    let mut cluster = BalancedCluster::new(2, &[]);
    cluster.pass(30);
    cluster.bench.set(resource_type::BROKER, "3", "maintenance.enable", "true").unwrap();
    cluster.kill(3);
    cluster.pass(200);
    assert!(cluster.states().iter().any(|(_, it)| it.replicas.contains(&NodeId::new(3))));
}

#[test]
fn a_broker_with_a_full_disk_gets_nothing_until_it_has_space() {
    let mut cluster = BalancedCluster::new(1, &[]);
    cluster.full = Some(4);
    cluster.add(4);
    cluster.pass(30);
    assert_eq!(cluster.totals(cluster.size)[3], 0);
    cluster.full = None;
    cluster.pass(30);
    cluster.assert_even_and_at_rest(cluster.size);
}

#[test]
fn a_new_controller_goes_on_balancing() {
    let mut cluster = BalancedCluster::new(1, &[]);
    cluster.add(4);
    cluster.bench.commit();
    cluster.pass(4);
    cluster.bench.fail_over(&[]);
    cluster.pass(30);
    cluster.assert_even_and_at_rest(cluster.size);
}

#[test]
fn delivery_objectives_are_refused_while_a_broker_knows_only_acknowledgements() {
    let mut bench = ControlBench::with_brokers(1, &[]);
    bench.create("t", 1, 1).unwrap();
    bench.start_as(2, |it| _ = it.features.insert(MILLSTREAM_REPLICATION.into(), (0, 4)));
    let mut set = |value| bench.set(resource_type::TOPIC, "t", "latency.objectives", value);
    set("ack.p99<5ms").unwrap();
    let refusal = set("ack.p99<5ms, delivery.p99<9ms").unwrap_err();
    assert!(refusal.contains("does not have delivery objectives"), "{refusal}");
}

#[test]
fn own_settings_are_refused_while_a_broker_does_not_know_them() {
    let mut bench = ControlBench::with_brokers(1, &[]);
    bench.create("t", 1, 1).unwrap();
    bench.start_as(2, |it| _ = it.features.remove(MILLSTREAM_REPLICATION));
    let changes = [
        (resource_type::TOPIC, "t", "latency.objectives", "ack.p99<5ms"),
        (resource_type::TOPIC, "t", "confluent.value.schema.validation", "true"),
        (resource_type::BROKER, "", "replica.balancing", "bytes"),
    ];
    for (kind, resource, name, value) in changes {
        let refusal = bench.set(kind, resource, name, value).unwrap_err();
        assert!(refusal.contains("node 2 runs Apache Kafka"), "{refusal}");
    }
    bench.set(resource_type::BROKER, "", "replica.balancing", "off").unwrap();
    bench.kill(2);
    bench.start_as(2, |it| _ = it.features.insert(MILLSTREAM_REPLICATION.into(), (0, 1)));
    for (kind, resource, name, value) in changes {
        let refusal = bench.set(kind, resource, name, value).unwrap_err();
        assert!(refusal.contains("node 2 runs an earlier release"), "{refusal}");
    }
    bench.kill(2);
    bench.start(2, false);
    for (kind, resource, name, value) in changes {
        bench.set(kind, resource, name, value).unwrap();
    }
}
