use std::collections::BTreeSet;

use super::*;
use crate::types::ShardId;

const ONE: ShardId = ShardId::new(1);
const TWO: ShardId = ShardId::new(2);

/// A relayed fetcher that is ready to fetch one partition.
fn member(index: i32) -> ReplicaFetcher {
    let mut fetcher = ReplicaFetcher::default();
    fetcher.join_relay(at(0));
    fetcher.follow(at(0), partition(index), LeaderEpoch::new(0));
    fetcher.set_step(partition(index), FollowerStep::Fetch(position(5)));
    fetcher
}

#[test]
fn any_number_of_shards_uses_the_configured_connections() {
    for (shards, connections) in (1..=200).flat_map(|it| [(it, 1), (it, 2), (it, 8)]) {
        for leader in [0, 7, i32::MAX].map(NodeId::new) {
            let caller = |shard| carrier_of(shard, shards, connections, leader).unwrap_or(shard);
            let callers: BTreeSet<_> = (0..shards).map(ShardId::new).map(caller).collect();
            assert_eq!(callers.len(), usize::from(shards.min(connections)));
            assert!(callers.iter().all(|it| it.get() < shards && caller(*it) == *it));
        }
    }
    let carriers = (1..30).map(|leader| carrier_of(ONE, 64, 8, NodeId::new(leader)));
    assert_eq!(carriers.collect::<BTreeSet<_>>().len(), 9);
}

#[test]
fn the_next_call_waits_for_the_shard_that_got_records() {
    let (mut relay, mut fetcher, id) = (FetchRelay::default(), member(0), partition(0));
    relay.apply(at(0), ONE, &fetcher.next_report(7).unwrap());
    assert_eq!((relay.route(id, 100), fetcher.deadline()), (Some((ONE, 7)), None));
    assert!(fetcher.awaits_relay(id, 7));
    fetcher.progressed(id);
    assert!(fetcher.next_report(8).is_none() && !relay.fetcher.has_call());
    fetcher.set_step(id, FollowerStep::Fetch(position(6)));
    relay.apply(at(1), ONE, &fetcher.next_report(8).unwrap());
    assert!(relay.fetcher.has_call() && !fetcher.awaits_relay(id, 7));
}

#[test]
fn a_moved_partition_ends_with_its_new_shard_in_any_order_of_reports() {
    for order in [[0, 1, 2], [0, 2, 1], [2, 0, 1]] {
        let (mut relay, mut old) = (FetchRelay::default(), member(0));
        let last = old.next_report(1);
        old.unfollow(partition(0));
        let reports = [(ONE, last), (ONE, old.next_report(2)), (TWO, member(0).next_report(3))];
        for (shard, report) in order.map(|it| &reports[it]) {
            relay.apply(at(0), *shard, report.as_ref().unwrap());
        }
        assert!(relay.fetcher.has_call());
        assert_eq!(relay.route(partition(0), 1), Some((TWO, 3)));
    }
}

#[test]
fn the_busiest_shard_leaves_a_saturated_connection_until_its_rate_halves() {
    let leaver = |bytes: usize, period_millis: u64| {
        let mut relay = FetchRelay::default();
        relay.apply(at(0), ONE, &member(1).next_report(1).unwrap());
        relay.apply(at(0), TWO, &member(2).next_report(1).unwrap());
        (0..1000).find_map(|round| {
            relay.route(partition(1), bytes);
            relay.route(partition(2), 1000);
            relay.judge_load(at(round * period_millis), 10 << 20, bytes == 2 << 20)
        })
    };
    assert!(leaver(1 << 20, 10).is_none());
    assert!(leaver(2 << 20, 500).is_some());
    assert!(leaver(6 << 20, 500).is_some());
    let (shard, mut extra) = leaver(1 << 20, 5).unwrap();
    assert_eq!(shard, ONE);
    let needs = [(1000, 0), (5000, 600), (10_000, 400)].map(|(millis, mib)| {
        extra.bytes += mib << 20;
        extra.is_needed(at(millis))
    });
    assert_eq!(needs, [true, true, false]);
}

#[test]
fn the_progress_of_a_disk_reaches_the_carrier_and_voids_no_result() {
    let (mut relay, mut fetcher, id) = (FetchRelay::default(), member(0), partition(0));
    let ahead = FetchPosition { durable: Some(Offset::new(1)), ..position(5) };
    fetcher.set_step(id, FollowerStep::Fetch(ahead));
    relay.apply(at(0), ONE, &fetcher.next_report(7).unwrap());
    assert!(relay.fetcher.is_ahead());
    fetcher.synced(at(1), id, position(5));
    relay.apply(at(1), ONE, &fetcher.next_report(8).unwrap());
    assert!(!relay.fetcher.is_ahead() && fetcher.next_report(9).is_none());
    assert!(relay.route(id, 100) == Some((ONE, 7)) && fetcher.awaits_relay(id, 7));
}
