use super::*;
use crate::types::{PartitionIndex, Uuid};

const SECOND: u64 = 1_000_000_000;

fn steady(cpu: u32, log: u32) -> ShardLoad {
    ShardLoad { cpu, log, is_steady: true, busy_partitions: 8, ..ShardLoad::default() }
}

fn hot(cpu: u32) -> ShardLoad {
    ShardLoad { is_hot: true, ..steady(cpu, 500) }
}

/// Reports `loads`, runs the planned transfers, and returns them as (source, target, share).
fn plan(
    planner: &mut Planner,
    nanos: u64,
    loads: &[ShardLoad],
    moves: bool,
) -> Vec<(u16, u16, u32)> {
    let now = Instant::new(nanos);
    loads.iter().enumerate().for_each(|(index, load)| planner.report(now, shard_id(index), *load));
    let orders = core::iter::from_fn(|| {
        let order = planner.next(now)?;
        planner.ended(now, order, moves);
        Some((order.source.get(), order.target.get(), order.share))
    });
    orders.take(100).collect()
}

fn first_plan(shards: u16, loads: &[ShardLoad]) -> Vec<(u16, u16, u32)> {
    plan(&mut Planner::new(BalanceConfig::default(), shards), SECOND, loads, true)
}

#[test]
fn light_loads_go_to_as_few_shards_as_have_room() {
    assert_eq!(first_plan(4, &[steady(270, 320), steady(310, 320)]), [(0, 1, WHOLE)]);
    assert_eq!(first_plan(4, &[steady(300, 100); 4]), [(1, 0, WHOLE), (3, 2, WHOLE)]);
}

#[test]
fn loads_stay_apart_that_would_queue_for_the_core_or_for_the_log() {
    let crowded = ShardLoad { busy_partitions: 600, ..steady(50, 50) };
    let new = ShardLoad { is_steady: false, ..steady(50, 50) };
    let full = ShardLoad { has_enough_partitions: true, ..steady(50, 50) };
    for load in [steady(400, 100), steady(50, 900), crowded, new, full] {
        assert_eq!(first_plan(2, &[load; 2]), [], "{load:?}");
    }
}

#[test]
fn a_hot_shard_shares_with_one_other_and_a_saturated_one_with_all() {
    assert_eq!(first_plan(4, &[hot(800)]), [(0, 1, 500)]);
    assert_eq!(first_plan(4, &[hot(1000)]), [(0, 1, 250), (0, 2, 333), (0, 3, 500)]);
    assert_eq!(first_plan(4, &[hot(1000), hot(1000)]), [(0, 2, 500), (1, 3, 500)]);
    assert_eq!(first_plan(2, &[hot(800), steady(400, 0)]), [(0, 1, 250)]);
}

#[test]
fn loads_leave_their_numa_node_only_if_it_has_no_room() {
    let plan_of = |loads: &[ShardLoad]| {
        let mut planner = Planner::new(BalanceConfig::default(), 4).on_numa_nodes(&[0, 1, 0, 1]);
        plan(&mut planner, SECOND, loads, true)
    };
    assert_eq!(plan_of(&[steady(100, 100); 4]), [(2, 0, WHOLE), (3, 1, WHOLE)]);
    assert_eq!(plan_of(&[hot(800)]), [(0, 2, 500)]);
    assert_eq!(plan_of(&[hot(800), steady(0, 0), steady(700, 0)]), [(0, 1, 500)]);
    assert_eq!(plan_of(&[hot(1000)]), [(0, 2, 250), (0, 1, 333), (0, 3, 500)]);
}

#[test]
fn nothing_is_spread_where_it_would_not_help() {
    assert_eq!(first_plan(2, &[ShardLoad { busy_partitions: 1, ..hot(1000) }]), []);
    assert_eq!(first_plan(2, &[hot(800), steady(600, 0)]), []);
}

#[test]
fn a_load_in_bursts_is_packed_ever_more_rarely() {
    let mut planner = Planner::new(BalanceConfig::default(), 2);
    let (mut is_packed, mut packed_at) = (true, Vec::new());
    for second in 1..300 {
        let loads = if is_packed { [hot(900), steady(0, 0)] } else { [steady(100, 100); 2] };
        if !plan(&mut planner, second * SECOND, &loads, true).is_empty() {
            is_packed = !is_packed;
            packed_at.extend(is_packed.then_some(second));
        }
    }
    assert_eq!(packed_at, [2, 5, 10, 19, 36, 69, 130, 191, 252]);
}

#[test]
fn a_transfer_that_moves_nothing_is_tried_ever_more_rarely() {
    let mut planner = Planner::new(BalanceConfig::default(), 2);
    let tried = (1..40).filter(|second| {
        !plan(&mut planner, second * SECOND, &[steady(100, 100); 2], false).is_empty()
    });
    assert_eq!(tried.collect::<Vec<_>>(), [1, 2, 4, 8, 16, 32]);
}

#[test]
fn the_source_chooses_partitions_that_make_up_the_share() {
    let chosen = |share, usages: &[u64], stays: i32| {
        let id =
            |index| TopicPartition { topic: Uuid::ZERO, partition: PartitionIndex::new(index) };
        let order = TransferOrder { source: shard_id(0), target: shard_id(1), share };
        let busy = (0..).map(id).zip(usages.iter().copied()).collect();
        let ids = order.choose(busy, |id| id.partition.get() != stays);
        ids.into_iter().map(|id| id.partition.get()).collect::<Vec<_>>()
    };
    assert_eq!(chosen(WHOLE, &[10, 30, 20], 2), [1, 0]);
    assert_eq!(chosen(450, &[50, 50], -1), [0]);
    assert_eq!(chosen(500, &[90, 10], -1), [1]);
    assert_eq!(chosen(500, &[100], -1), [0; 0]);
    assert_eq!(chosen(500, &[100; 16], -1).len(), 8);
}

#[test]
fn a_refusal_leads_to_another_target_and_a_source_that_cannot_give_is_not_asked_again() {
    let (mut planner, now) = (Planner::new(BalanceConfig::default(), 4), Instant::new(SECOND));
    planner.report(now, shard_id(0), hot(800));
    let order = planner.next(now).unwrap();
    planner.refused(now, order.target);
    planner.ended(now, order, false);
    assert_eq!(plan(&mut planner, SECOND, &[hot(1000)], false), [(0, 2, 333)]);
}

#[test]
fn a_shard_that_waits_for_checkpoints_spreads_although_its_core_is_idle() {
    let short = ShardLoad { is_hot: true, ..steady(100, 100) };
    assert_eq!(first_plan(2, &[short]), [(0, 1, 500)]);
}

#[test]
fn shards_that_wait_for_processors_are_packed_for_as_long_as_that_serves_no_fewer_bytes() {
    let apart = ShardLoad { runnable: 200, bytes_per_second: 1000, ..steady(450, 900) };
    let packed = ShardLoad { bytes_per_second: 2000, ..hot(800) };
    let slower = ShardLoad { bytes_per_second: 1500, ..packed };
    let exhausted = ShardLoad { is_exhausted: true, ..packed };
    let (pack, spread) = ([(1, 0, WHOLE)], [(0, 1, 500)]);
    assert_eq!(first_plan(2, &[ShardLoad { runnable: 50, ..apart }; 2]), []);
    assert_eq!(first_plan(2, &[ShardLoad { cpu: 700, ..apart }; 2]), []);
    for (load, is_good) in [(packed, true), (slower, false), (exhausted, false)] {
        let mut planner = Planner::new(BalanceConfig::default(), 2);
        let mut at =
            |millis: u64, loads: &[ShardLoad]| plan(&mut planner, millis * 1_000_000, loads, true);
        assert_eq!(at(1000, &[apart; 2]), pack);
        let loads = [load, ShardLoad::default()];
        let end = if is_good { 11_000 } else { 2000 };
        assert!(!is_good || at(10_900, &loads).is_empty());
        assert_eq!(at(end, &loads), spread, "{load:?}");
        assert_eq!(at(end + 400, &[apart; 2]) == pack, is_good, "{load:?}");
    }
}

#[test]
fn many_shards_that_wait_for_processors_are_packed_at_once_and_others_in_steps() {
    let sharing = steady(60, 400);
    let all: Vec<_> = (0..15).map(|source| (source, 15, WHOLE)).collect();
    assert_eq!(first_plan(16, &[ShardLoad { runnable: 200, ..sharing }; 16]), all);
    let pairs: Vec<_> = (0..8).map(|pair| (2 * pair, (2 * pair + 15) % 16, WHOLE)).collect();
    assert_eq!(first_plan(16, &[sharing; 16]), pairs);

    let mut planner = Planner::new(BalanceConfig::default(), 16);
    assert_eq!(plan(&mut planner, SECOND, &[hot(800)], true), [(0, 1, 500)]);
    let waiting = [ShardLoad { runnable: 200, ..sharing }; 16];
    assert_eq!(plan(&mut planner, 5 * SECOND, &waiting, true), pairs, "soon after a spread");
}

#[test]
fn the_loads_of_a_disk_at_its_limit_go_to_the_gathering_shard_together() {
    let nodes = Vec::from_iter((0..64).map(|shard| shard % 2));
    let mut planner = Planner::new(BalanceConfig::default(), 64).on_numa_nodes(&nodes);
    let (load, now) = (ShardLoad { has_disk_shortage: true, ..steady(5, 0) }, Instant::new(SECOND));
    (0..20).for_each(|shard| planner.report(now, shard_id(shard), load));
    for sources in [0..16, 16..20] {
        let order = |it| TransferOrder { source: shard_id(it), target: shard_id(63), share: WHOLE };
        let first = planner.next(now).unwrap();
        assert_eq!(planner.join(first), Vec::from_iter(sources.map(order)));
    }
    let heavy = [ShardLoad { cpu: 600, ..load }; 2];
    assert_eq!(first_plan(64, &heavy), [(0, 63, WHOLE)], "only one of them fits");
    assert_eq!(first_plan(64, &[steady(5, 0)]), [], "a lone load on a fast disk stays");
}

#[test]
fn loads_go_to_a_small_log_only_if_the_gathering_shard_keeps_refusing() {
    let mut planner = Planner::new(BalanceConfig::default(), 64);
    let loads = [ShardLoad { has_disk_shortage: true, ..steady(5, 0) }; 2];
    let plans = [1, 2, 4].map(|second| {
        planner.refused(Instant::new(second * SECOND), shard_id(63));
        plan(&mut planner, second * SECOND, &loads, true)
    });
    assert_eq!(plans, [vec![], vec![], vec![(1, 0, WHOLE)]]);
}

#[test]
fn a_shard_that_backs_off_on_a_disk_at_its_limit_joins_the_transfers_of_others() {
    let mut planner = Planner::new(BalanceConfig::default(), 64);
    let load = ShardLoad { has_disk_shortage: true, ..steady(5, 0) };
    assert_eq!(plan(&mut planner, SECOND, &[load], false), [(0, 63, WHOLE)]);
    assert_eq!(plan(&mut planner, SECOND, &[load], false), []);
    assert_eq!(plan(&mut planner, SECOND, &[load; 2], false), [(1, 63, WHOLE), (0, 63, WHOLE)]);
}
