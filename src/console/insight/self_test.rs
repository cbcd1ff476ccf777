//! Judges the results of `millstream cluster self-test`. These functions do no I/O.

use std::collections::{BTreeMap, BTreeSet};

use super::units;
use crate::runtime::self_test::{SelfTestSubject, Speed};

/// A rate is odd below a half of the usual one.
const RATE_FACTOR: u64 = 2;
/// A latency is odd above three times the usual one, if it is also a millisecond longer.
const LATENCY_FACTOR: u64 = 3;
const LATENCY_MARGIN_NANOS: u64 = 1_000_000;
const REPLICAS_MAX: u64 = 3;

#[derive(Clone, Debug, Default)]
pub struct SelfTestResults {
    pub speeds: BTreeMap<(i32, SelfTestSubject), Speed>,
    pub unjudged: Vec<SelfTestRemark>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SelfTestRemark {
    /// Such as "disk /data of node 2".
    pub subject: String,
    pub reason: String,
}

/// The most that the hardware carries if the load is even, and each record is consumed once.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExpectedRate {
    pub replicas: u64,
    pub bytes_per_second: u64,
    pub limited_by: String,
    /// The limit for tiered topics, whose records are also uploaded once.
    pub tiered_bytes_per_second: Option<u64>,
}

pub fn subject_name(node: i32, subject: &SelfTestSubject) -> String {
    match subject {
        SelfTestSubject::Disk(directory) => format!("disk {} of node {node}", directory.path),
        SelfTestSubject::Link(peer) => format!("network from node {node} to node {peer}"),
        SelfTestSubject::Bucket => format!("bucket from node {node}"),
    }
}

pub fn rate_text(bytes_per_second: u64) -> String {
    format!("{}/s", units::bytes(bytes_per_second))
}

/// Says how a speed falls short of the median of the others. Of two middle values the worse one
/// counts, so that a single fast subject does not make all others odd.
fn shortfall(own: &Speed, others: &[Speed]) -> Option<String> {
    let sorted = |figure: fn(&Speed) -> Option<u64>| {
        let mut all = Vec::from_iter(others.iter().filter_map(figure));
        all.sort_unstable();
        all
    };
    let rate = |verb: &str, figure: fn(&Speed) -> Option<u64>| {
        let all = sorted(figure);
        let (own, usual) = (figure(own)?, all[all.len().checked_sub(1)? / 2]);
        (own < usual / RATE_FACTOR)
            .then(|| format!("{verb} {}, the others {}", rate_text(own), rate_text(usual)))
    };
    let usual = *sorted(|it| Some(it.median_nanos)).get(others.len() / 2)?;
    let limit =
        usual.saturating_mul(LATENCY_FACTOR).max(usual.saturating_add(LATENCY_MARGIN_NANOS));
    let latency = (own.median_nanos > limit).then(|| {
        let (own, usual) = (units::nanos(own.median_nanos), units::nanos(usual));
        format!("responds in {own}, the others in {usual}")
    });
    let writes = rate("takes", |it| Some(it.write_bytes_per_second));
    let reads = rate("reads", |it| it.read_bytes_per_second);
    [writes, reads, latency].into_iter().flatten().reduce(|all, next| format!("{all}; {next}"))
}

fn odd_among<K: Copy + PartialEq>(all: &[(K, Speed)]) -> Vec<(K, String)> {
    let judge = |(key, speed): &(K, Speed)| {
        let others = Vec::from_iter(all.iter().filter(|it| it.0 != *key).map(|it| it.1));
        Some((*key, shortfall(speed, &others)?))
    };
    all.iter().filter_map(judge).collect()
}

impl SelfTestResults {
    /// The subjects that are much slower than the others of their kind.
    pub fn odd_ones(&self) -> Vec<SelfTestRemark> {
        let [senders, receivers] = [0, 1].map(|end| self.odd_link_ends(end));
        let mut odd = Vec::new();
        for (direction, nodes) in [("from", &senders), ("to", &receivers)] {
            odd.extend(nodes.iter().map(|(node, reason)| SelfTestRemark {
                subject: format!("network {direction} node {node}"),
                reason: reason.clone(),
            }));
        }
        let [mut disks, mut metadata_disks, mut links, mut buckets] = [const { Vec::new() }; 4];
        for (key @ (node, subject), speed) in &self.speeds {
            let kind = match subject {
                SelfTestSubject::Disk(it) if it.holds_partitions => &mut disks,
                SelfTestSubject::Disk(_) => &mut metadata_disks,
                SelfTestSubject::Link(peer)
                    if senders.contains_key(node) || receivers.contains_key(peer) =>
                {
                    continue;
                }
                SelfTestSubject::Link(_) => &mut links,
                SelfTestSubject::Bucket => &mut buckets,
            };
            kind.push((key, *speed));
        }
        for kind in [disks, metadata_disks, links, buckets] {
            odd.extend(odd_among(&kind).into_iter().map(|((node, subject), reason)| {
                SelfTestRemark { subject: subject_name(*node, subject), reason }
            }));
        }
        odd
    }

    /// The senders (`end` 0) or receivers (1) whose best link is odd. A comparison of links would
    /// miss them: one slow node of three has four of the six links.
    fn odd_link_ends(&self, end: usize) -> BTreeMap<i32, String> {
        let mut best = BTreeMap::new();
        for ((node, subject), speed) in &self.speeds {
            let SelfTestSubject::Link(peer) = subject else { continue };
            let it = best.entry([*node, *peer][end]).or_insert(*speed);
            it.write_bytes_per_second = it.write_bytes_per_second.max(speed.write_bytes_per_second);
            it.median_nanos = it.median_nanos.min(speed.median_nanos);
        }
        // With two nodes, either end of a link may be at fault.
        if best.len() < 3 {
            return BTreeMap::new();
        }
        odd_among(&Vec::from_iter(best)).into_iter().collect()
    }

    /// `None` unless everything was measured, since a missing subject may be the slowest.
    ///
    /// Each of N nodes writes, receives and sends `replicas / N` of the produced bytes, and divides
    /// its writes evenly among its directories.
    pub fn expected_rate(&self) -> Option<ExpectedRate> {
        if !self.unjudged.is_empty() {
            return None;
        }
        let nodes = BTreeSet::from_iter(self.speeds.keys().map(|it| it.0)).len() as u64;
        let holds_partitions =
            |it: &SelfTestSubject| matches!(it, SelfTestSubject::Disk(it) if it.holds_partitions);
        let (mut limits, mut uploads) = (Vec::new(), Vec::new());
        for (key @ (node, subject), speed) in &self.speeds {
            let rate = speed.write_bytes_per_second.saturating_mul(nodes);
            match subject {
                SelfTestSubject::Disk(it) if !it.holds_partitions => {}
                SelfTestSubject::Disk(_) => {
                    let own = self
                        .speeds
                        .iter()
                        .filter(|(it, _)| it.0 == *node && holds_partitions(&it.1));
                    let sharing = own.clone().filter(|(_, it)| it.device == speed.device).count();
                    limits.push((rate.saturating_mul(own.count() as u64) / sharing as u64, key));
                }
                SelfTestSubject::Link(_) => limits.push((rate, key)),
                SelfTestSubject::Bucket => uploads.push(rate),
            }
        }
        let (rate, (node, subject)) = limits.into_iter().min()?;
        let replicas = nodes.min(REPLICAS_MAX);
        let bytes_per_second = rate / replicas;
        Some(ExpectedRate {
            replicas,
            bytes_per_second,
            limited_by: subject_name(*node, subject),
            tiered_bytes_per_second: uploads.into_iter().min().map(|it| it.min(bytes_per_second)),
        })
    }
}
