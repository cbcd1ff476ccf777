//! Narrows the gaps between the brokers' weights by steps that leave each topic as spread as it is.

use std::collections::{BTreeMap, BTreeSet};

use super::{SpreadTerms, TOLERANCE_DIVISOR, WeighedReplicas, is_within};
use crate::types::CollectTree as _;

/// The finer tolerance between two brokers while the whole is uneven. The heaviest broker may reach
/// the lightest only through a third one, as with leaderships within a rack.
const PAIR_TOLERANCE_DIVISOR: u64 = 25;

/// A partition's weight, and its index in the plan.
type WeighedPartition = (u64, usize);
/// A partition of the heavy broker, and the one that the light broker returns for it.
type Trade = (WeighedPartition, Option<WeighedPartition>);

pub(super) struct WeightBalancer<'a> {
    terms: SpreadTerms<'a>,
    partitions: &'a mut [WeighedReplicas],
    totals: &'a mut BTreeMap<i32, u64>,
    /// Without the pinned partitions.
    held: BTreeMap<i32, BTreeSet<WeighedPartition>>,
    /// The number of partitions by topic and broker.
    counts: BTreeMap<(usize, i32), i64>,
    /// The pairs that had no step. A change of either broker renews the search only if the pair is
    /// marked as having movable partitions: most pairs from different racks never have any.
    settled: BTreeMap<(i32, i32), bool>,
}

struct UnevenPair {
    heavy: i32,
    light: i32,
    gap: u64,
    /// The partitions that may go to the light broker, the lightest first.
    offered: Vec<WeighedPartition>,
}

impl<'a> WeightBalancer<'a> {
    pub(super) fn new(
        terms: SpreadTerms<'a>,
        totals: &'a mut BTreeMap<i32, u64>,
        partitions: &'a mut [WeighedReplicas],
    ) -> Self {
        let mut held: BTreeMap<_, _> =
            totals.keys().map(|it| (*it, BTreeSet::new())).collect_tree();
        let movable: BTreeSet<usize> =
            partitions.iter().filter(|it| !it.is_pinned).map(|it| it.topic).collect_tree();
        let (all, mut counts) = (partitions.iter().enumerate(), BTreeMap::new());
        for (at, it) in all.filter(|(_, it)| it.weight > 0 && movable.contains(&it.topic)) {
            for node in terms.duty.holders(&it.nodes) {
                let Some(held) = held.get_mut(node) else { continue };
                held.extend((!it.is_pinned).then_some((it.weight, at)));
                *counts.entry((it.topic, *node)).or_default() += 1;
            }
        }
        Self { terms, partitions, totals, held, counts, settled: BTreeMap::new() }
    }

    /// Narrows the gap of one uneven pair of brokers, the widest first. Returns false if all are
    /// even, or no gap can be narrowed.
    pub(super) fn step(&mut self) -> bool {
        if is_within(self.totals, TOLERANCE_DIVISOR) {
            return false;
        }
        let mut order: Vec<(u64, i32)> = self.totals.iter().map(|(id, sum)| (*sum, *id)).collect();
        order.sort_unstable();
        for &(more, heavy) in order.iter().rev() {
            for &(less, light) in &order {
                let gap = more.saturating_sub(less);
                if gap <= less / PAIR_TOLERANCE_DIVISOR
                    || self.settled.contains_key(&(heavy, light))
                {
                    continue;
                }
                let pair = UnevenPair { heavy, light, gap, offered: self.movable(heavy, light) };
                self.settled.insert((heavy, light), !pair.offered.is_empty());
                let Some(trades) = self.trades(&pair) else { continue };
                for (given, taken) in trades {
                    self.hand_over(given, heavy, light);
                    taken.into_iter().for_each(|taken| self.hand_over(taken, light, heavy));
                }
                let has_changed = |node| node == heavy || node == light;
                self.settled.retain(|it, had_offers| {
                    !(*had_offers && (has_changed(it.0) || has_changed(it.1)))
                });
                return true;
            }
        }
        false
    }

    /// Prefers plain moves, which copy least for their gain. Neither broker passes the mean; if that
    /// gains too little, the two meet in their middle.
    fn trades(&self, pair: &UnevenPair) -> Option<Vec<Trade>> {
        if pair.offered.is_empty() {
            return None;
        }
        let mean = self.totals.values().sum::<u64>() / self.totals.len() as u64;
        let above = self.totals[&pair.heavy].saturating_sub(mean);
        let rooms = [above.min(mean.saturating_sub(self.totals[&pair.light])), pair.gap / 2];
        rooms.iter().find_map(|room| self.moves(pair, *room)).or_else(|| {
            let returnable = self.movable(pair.light, pair.heavy);
            let one = self.best_trade(pair, &returnable).map(|trade| vec![trade]);
            one.or_else(|| rooms.iter().find_map(|room| self.exchanges(pair, &returnable, *room)))
        })
    }

    /// Collects trades, the heaviest partitions first, that shift at most `room`. `trade` gets a
    /// partition and the room that is left.
    fn fill(
        &self,
        pair: &UnevenPair,
        room: u64,
        mut trade: impl FnMut(WeighedPartition, u64) -> Option<Trade>,
    ) -> Option<Vec<Trade>> {
        let (mut chosen, mut moved) = (Vec::new(), 0);
        for partition in pair.offered.iter().rev() {
            // The last hundredth would be filled with partitions that hardly count.
            if moved < room - room / 100
                && let Some((given, taken)) = trade(*partition, room - moved)
            {
                moved += given.0 - taken.map_or(0, |it| it.0);
                chosen.push((given, taken));
            }
        }
        let is_worthwhile = 2 * moved > pair.gap / TOLERANCE_DIVISOR;
        (is_worthwhile || self.terms.is_sample && moved > 0).then_some(chosen)
    }

    fn moves(&self, pair: &UnevenPair, room: u64) -> Option<Vec<Trade>> {
        let mut moved = BTreeMap::<usize, i64>::new();
        self.fill(pair, room, |given, left| {
            let count = moved.entry(self.topic(given)).or_default();
            let fits = given.0 <= left && self.surplus(given, pair.heavy, pair.light) > 2 * *count;
            *count += i64::from(fits);
            fits.then_some((given, None))
        })
    }

    /// Exchanges partitions for clearly lighter ones of the same topic.
    fn exchanges(
        &self,
        pair: &UnevenPair,
        returnable: &[WeighedPartition],
        room: u64,
    ) -> Option<Vec<Trade>> {
        let mut unused: BTreeSet<_> =
            returnable.iter().map(|it| (self.topic(*it), *it)).collect_tree();
        self.fill(pair, room, |given, left| {
            let (topic, limit) = (self.topic(given), given.0 - given.0 / TOLERANCE_DIVISOR);
            let lightest = unused.range((topic, (given.0.saturating_sub(left), 0))..).next();
            let taken = *lightest.filter(|it| **it < (topic, (limit, 0)))?;
            unused.remove(&taken);
            Some((given, Some(taken.1)))
        })
    }

    /// The one partition, alone or for a lighter one, that comes closest to closing the gap.
    fn best_trade(&self, pair: &UnevenPair, returnable: &[WeighedPartition]) -> Option<Trade> {
        let UnevenPair { heavy, light, gap, .. } = *pair;
        // Each is listed under its topic, and under `None` if it may go for one of another topic.
        let spare = returnable.iter().filter(|it| self.surplus(**it, light, heavy) > 0);
        let mut listed: Vec<_> = spare.map(|it| (None, *it)).collect();
        listed.extend(returnable.iter().map(|it| (Some(self.topic(*it)), *it)));
        listed.sort_unstable();
        let nearest = |topic: Option<usize>, given: WeighedPartition| {
            let next =
                listed.partition_point(|it| *it < (topic, (given.0.saturating_sub(gap / 2), 0)));
            let around = listed[next.saturating_sub(1)..].iter().take(2);
            around.filter(move |it| it.0 == topic).map(move |it| (given, Some(it.1)))
        };
        let trades = pair.offered.iter().flat_map(|&given| {
            let is_spare = self.surplus(given, heavy, light) > 0;
            let across = is_spare.then(|| nearest(None, given).chain([(given, None)]));
            across.into_iter().flatten().chain(nearest(Some(self.topic(given)), given))
        });
        let gap_after =
            |(given, taken): &Trade| (gap + 2 * taken.map_or(0, |it| it.0)).abs_diff(2 * given.0);
        let best = trades.min_by_key(|trade| (gap_after(trade), trade.1.is_some()));
        best.filter(|it| gap_after(it) < gap - gap / TOLERANCE_DIVISOR)
    }

    fn topic(&self, partition: WeighedPartition) -> usize {
        self.partitions[partition.1].topic
    }

    /// How many more partitions of this one's topic `from` has than `to`. A full broker can take
    /// nothing in exchange, so it may hand over any number.
    fn surplus(&self, partition: WeighedPartition, from: i32, to: i32) -> i64 {
        let count = |node| self.counts.get(&(self.topic(partition), node)).unwrap_or(&0);
        if self.terms.fits(from, 0) { count(from) - count(to) } else { i64::MAX }
    }

    /// The partitions that broker `from` may hand to broker `to`, the lightest first.
    fn movable(&self, from: i32, to: i32) -> Vec<WeighedPartition> {
        let held = self.held[&from].iter().copied();
        held.filter(|(_, at)| self.terms.may_move(&self.partitions[*at], from, to)).collect()
    }

    fn hand_over(&mut self, partition: WeighedPartition, from: i32, to: i32) {
        let topic = self.topic(partition);
        *self.totals.entry(from).or_default() -= partition.0;
        *self.totals.entry(to).or_default() += partition.0;
        *self.counts.entry((topic, from)).or_default() -= 1;
        *self.counts.entry((topic, to)).or_default() += 1;
        self.held.entry(from).or_default().remove(&partition);
        self.held.entry(to).or_default().insert(partition);
        self.partitions[partition.1].hand_over(from, to);
    }
}
