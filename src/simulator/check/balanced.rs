//! With `replica.balancing`, moves end once the faults and the writes have. The brokers are then
//! within 10 % of each other, unless no single move or exchange that keeps its topic spread would
//! bring them clearly closer.

use std::collections::BTreeMap;

use crate::metadata::{Image, PartitionState};
use crate::types::{NodeId, Uuid};

const INTERVAL_MILLIS: u64 = 100;
const BASE_BYTES: u64 = 200;
/// The cluster is at rest after ten rounds without a move.
pub(crate) const REST_NANOS: u64 = 10 * INTERVAL_MILLIS * 1_000_000;

/// The delay is shorter than many faults last, so brokers that come back have been replaced.
pub(crate) fn settings() -> impl Iterator<Item = String> {
    let all = [
        ("interval.ms", INTERVAL_MILLIS),
        ("base.bytes", BASE_BYTES),
        ("replace.delay.ms", 300),
        ("bytes.per.second", 300_000),
    ];
    let all = all.into_iter().map(|(name, value)| format!("replica.balancing.{name}={value}"));
    // With few partitions, their sizes would rarely allow even brokers.
    all.chain(["replica.balancing=bytes", "num.partitions=8"].map(str::to_owned))
}

#[derive(Debug)]
pub(crate) struct SizedPartition<'a> {
    pub(crate) topic: Uuid,
    pub(crate) state: &'a PartitionState,
    pub(crate) size_bytes: u64,
    /// Unset if the partition has fewer replicas than its `min.insync.replicas`.
    pub(crate) may_move: bool,
}

/// Returns whether the brokers are within 10 % of each other.
pub(crate) fn check(image: &Image, partitions: &[SizedPartition<'_>]) -> Result<bool, String> {
    let total = |node: &NodeId| -> u64 {
        let held = partitions.iter().filter(|it| it.state.replicas.contains(node));
        held.map(|it| it.size_bytes + BASE_BYTES).sum()
    };
    let totals: BTreeMap<_, _> = image.brokers.keys().map(|id| (*id, total(id))).collect();
    let (light, least) = totals.iter().min_by_key(|it| it.1).expect("a broker");
    let (heavy, most) = totals.iter().max_by_key(|it| it.1).expect("a broker");
    let gap = most - least;
    if gap <= least / 10 {
        return Ok(true);
    }
    let rack = |node: &NodeId| image.brokers[node].rack.as_ref();
    let may_go = |it: &SizedPartition<'_>, from, to| {
        let replicas = &it.state.replicas;
        let keeps_racks =
            rack(from) == rack(to) || replicas.iter().all(|node| rack(node) != rack(to));
        it.may_move && replicas.contains(from) && !replicas.contains(to) && keeps_racks
    };
    let narrows = |bytes: u64| gap.abs_diff(2 * bytes) < gap * 3 / 4;
    let helps = |it: &&SizedPartition<'_>| {
        let siblings = || partitions.iter().filter(|other| other.topic == it.topic);
        let count = |node| siblings().filter(|it| it.state.replicas.contains(node)).count();
        let mut returnable = siblings().filter(|other| may_go(other, light, heavy));
        may_go(it, heavy, light)
            && (count(heavy) > count(light) && narrows(it.size_bytes + BASE_BYTES)
                || returnable.any(|other| narrows(it.size_bytes.saturating_sub(other.size_bytes))))
    };
    match partitions.iter().find(helps) {
        Some(it) => Err(format!(
            "the brokers stay at {totals:?}, though broker {heavy} could give {} bytes to broker {light}",
            it.size_bytes
        )),
        None => Ok(false),
    }
}
