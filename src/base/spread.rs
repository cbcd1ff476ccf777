//! Evens out the weights of brokers by moving and exchanging replicas or leaderships. The commands
//! and the controller both plan with it.
//!
//! Each step narrows the gap between two brokers, so the sum of the squares of the brokers' weights
//! falls and planning ends. The plan for a balanced cluster is empty.

use std::collections::{BTreeMap, BTreeSet};

/// The brokers are even if they differ by at most this part of the lightest one's weight. A step
/// must also narrow a gap by this part to be worth its copying.
pub const TOLERANCE_DIVISOR: u64 = 10;
/// The finer tolerance between two brokers while the whole is uneven. The heaviest broker may reach
/// the lightest only through a third one, as with leaderships within a rack.
const PAIR_TOLERANCE_DIVISOR: u64 = 25;

/// Whether a plan moves replicas or leaderships.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Duty {
    Replica,
    Leadership,
}

impl Duty {
    /// The brokers among a partition's replicas that carry its weight.
    pub fn holders<T>(self, replicas: &[T]) -> &[T] {
        match self {
            Self::Replica => replicas,
            Self::Leadership => &replicas[..replicas.len().min(1)],
        }
    }
}

/// A partition that a plan may change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WeighedReplicas {
    pub weight: u64,
    /// The preferred leader is first.
    pub nodes: Vec<i32>,
}

#[derive(Clone, Copy, Debug)]
pub struct SpreadTerms<'a> {
    pub duty: Duty,
    pub racks: &'a BTreeMap<i32, String>,
    /// Set if the partitions are a sample of those that may move. Steps with a small gain are then
    /// taken too, since further samples follow.
    pub is_sample: bool,
    pub steps_max: usize,
}

impl SpreadTerms<'_> {
    /// Changes the replicas of `partitions`. `fixed` names the brokers that take part, each with the
    /// weight that it carries apart from `partitions`.
    pub fn even_out(self, fixed: BTreeMap<i32, u64>, partitions: &mut [WeighedReplicas]) {
        let held = fixed.keys().map(|node| (*node, BTreeSet::new())).collect();
        let mut balancer = WeightBalancer { terms: self, partitions, totals: fixed, held };
        for at in 0..balancer.partitions.len() {
            let WeighedReplicas { weight, nodes } = &balancer.partitions[at];
            let (weight, mut holders) = (*weight, self.duty.holders(nodes).to_vec());
            holders.retain(|node| weight > 0 && balancer.totals.contains_key(node));
            holders.into_iter().for_each(|node| balancer.give(node, (weight, at)));
        }
        (0..self.steps_max).take_while(|_| balancer.step()).for_each(drop);
    }
}

/// Whether the heaviest broker exceeds the lightest by at most 1/`divisor` of the lightest's weight.
pub fn is_within(totals: &BTreeMap<i32, u64>, divisor: u64) -> bool {
    let extremes = totals.values().min().zip(totals.values().max());
    extremes.is_none_or(|(least, most)| most - least <= least / divisor)
}

/// Counts the other replicas in the same rack as `node`.
pub fn rack_mates<'a>(
    racks: &BTreeMap<i32, String>,
    node: i32,
    replicas: impl IntoIterator<Item = &'a i32>,
) -> usize {
    let Some(rack) = racks.get(&node) else { return 0 };
    replicas.into_iter().filter(|it| **it != node && racks.get(it) == Some(rack)).count()
}

/// A partition's weight, and its index in the plan.
type WeighedPartition = (u64, usize);

struct WeightBalancer<'a> {
    terms: SpreadTerms<'a>,
    partitions: &'a mut [WeighedReplicas],
    totals: BTreeMap<i32, u64>,
    held: BTreeMap<i32, BTreeSet<WeighedPartition>>,
}

impl WeightBalancer<'_> {
    /// Narrows the gap of one uneven pair of brokers, the widest first. Returns false if all are
    /// even, or no gap can be narrowed.
    fn step(&mut self) -> bool {
        let mut order: Vec<(u64, i32)> = self.totals.iter().map(|(id, sum)| (*sum, *id)).collect();
        order.sort_unstable();
        if is_within(&self.totals, TOLERANCE_DIVISOR) {
            return false;
        }
        for &(more, heavy) in order.iter().rev() {
            for &(less, light) in &order {
                let gap = more.saturating_sub(less);
                if gap > less / PAIR_TOLERANCE_DIVISOR
                    && (self.fill(heavy, light, gap) || self.exchange(heavy, light, gap))
                {
                    return true;
                }
            }
        }
        false
    }

    /// Hands over partitions, the heaviest first, while neither broker passes the mean. If that
    /// gains too little, the two brokers meet in their middle.
    fn fill(&mut self, heavy: i32, light: i32, gap: u64) -> bool {
        let mean = self.totals.values().sum::<u64>() / self.totals.len() as u64;
        let (above, below) =
            (self.totals[&heavy].saturating_sub(mean), mean.saturating_sub(self.totals[&light]));
        let movable = self.movable(heavy, light);
        for room in [above.min(below), gap / 2] {
            let (mut chosen, mut moved) = (Vec::new(), 0);
            for partition in movable.iter().rev() {
                // The last hundredth would be filled with partitions that hardly count.
                if moved + partition.0 <= room && moved < room - room / 100 {
                    moved += partition.0;
                    chosen.push(*partition);
                }
            }
            if 2 * moved > gap / TOLERANCE_DIVISOR || self.terms.is_sample && moved > 0 {
                chosen.into_iter().for_each(|partition| self.hand_over(partition, heavy, light));
                return true;
            }
        }
        false
    }

    /// Hands over the one partition, alone or for a lighter one, that comes closest to closing the
    /// gap.
    fn exchange(&mut self, heavy: i32, light: i32, gap: u64) -> bool {
        let returnable = self.movable(light, heavy);
        let pairs = self.movable(heavy, light).into_iter().flat_map(|given| {
            let ideal = given.0.saturating_sub(gap / 2);
            let next = returnable.partition_point(|it| it.0 < ideal);
            let previous = next.checked_sub(1).map(|at| returnable[at]);
            [None, previous, returnable.get(next).copied()].map(|taken| (given, taken))
        });
        let gap_after = |(given, taken): &(WeighedPartition, Option<WeighedPartition>)| {
            (gap + 2 * taken.map_or(0, |it| it.0)).abs_diff(2 * given.0)
        };
        let best = pairs.min_by_key(|pair| (gap_after(pair), pair.1.is_some()));
        let Some((given, taken)) = best.filter(|it| gap_after(it) < gap - gap / TOLERANCE_DIVISOR)
        else {
            return false;
        };
        self.hand_over(given, heavy, light);
        taken.into_iter().for_each(|taken| self.hand_over(taken, light, heavy));
        true
    }

    /// The partitions that broker `from` may hand to broker `to`, the lightest first.
    fn movable(&self, from: i32, to: i32) -> Vec<WeighedPartition> {
        let may_move = |(_, at): &WeighedPartition| {
            let replicas = &self.partitions[*at].nodes;
            if self.terms.duty == Duty::Leadership {
                return replicas.contains(&to);
            }
            let mates = |node| {
                rack_mates(self.terms.racks, node, replicas.iter().filter(|it| **it != from))
            };
            !replicas.contains(&to) && mates(to) <= mates(from)
        };
        self.held[&from].iter().copied().filter(may_move).collect()
    }

    fn give(&mut self, node: i32, partition: WeighedPartition) {
        *self.totals.entry(node).or_default() += partition.0;
        self.held.entry(node).or_default().insert(partition);
    }

    fn hand_over(&mut self, partition: WeighedPartition, from: i32, to: i32) {
        *self.totals.entry(from).or_default() -= partition.0;
        self.held.entry(from).or_default().remove(&partition);
        self.give(to, partition);
        for node in &mut self.partitions[partition.1].nodes {
            if *node == from {
                *node = to;
            } else if *node == to {
                *node = from;
            }
        }
    }
}
