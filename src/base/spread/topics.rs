//! Gives the brokers equal numbers of one topic's partitions, since those are busy at the same time.

use std::collections::BTreeMap;

use super::{SpreadTerms, WeighedReplicas};
use crate::types::ColdSort as _;

/// A move takes the partition with the most suitable weight among this many.
const CHOICES_MAX: usize = 16;

/// One broker's part of the topic.
#[derive(Default)]
struct TopicShare<'a> {
    node: i32,
    count: u64,
    weight: u64,
    /// The broker's weight in all topics.
    total: u64,
    /// The indexes of the partitions that it may hand over, or has handed over.
    offers: Vec<usize>,
    /// The number of leading `offers` that a broker, or a whole rack, cannot take. Skipping them
    /// keeps a pass linear in the number of partitions.
    refused_by_node: BTreeMap<i32, usize>,
    refused_by_rack: BTreeMap<Option<&'a String>, usize>,
}

pub(super) struct TopicSpreader<'a> {
    terms: SpreadTerms<'a>,
    partitions: &'a mut [WeighedReplicas],
    rooms: &'a mut BTreeMap<i32, u64>,
    shares: Vec<TopicShare<'a>>,
}

impl<'a> TopicSpreader<'a> {
    pub(super) fn new(
        terms: SpreadTerms<'a>,
        totals: &BTreeMap<i32, u64>,
        partitions: &'a mut [WeighedReplicas],
        rooms: &'a mut BTreeMap<i32, u64>,
    ) -> Self {
        let share = |(&node, &total)| TopicShare { node, total, ..TopicShare::default() };
        let mut shares: Vec<_> = totals.iter().map(share).collect();
        // An unused partition of a topic in use must not stand in for a used one.
        let is_unused = partitions.iter().all(|it| it.weight == 0);
        for (at, it) in partitions.iter().enumerate().filter(|(_, it)| is_unused || it.weight > 0) {
            for node in terms.duty.holders(&it.nodes) {
                let Ok(holder) = shares.binary_search_by_key(node, |it| it.node) else { continue };
                shares[holder].count += 1;
                shares[holder].weight += it.weight;
                shares[holder].offers.extend((!it.is_pinned).then_some(at));
            }
        }
        // Otherwise new brokers would get the same partitions, and could trade leaderships only among
        // themselves.
        for (at, share) in shares.iter_mut().enumerate() {
            let first = share.offers.len() * at / totals.len();
            share.offers.rotate_left(first);
        }
        Self { terms, partitions, rooms, shares }
    }

    /// Makes one pass, and returns the number of its moves. After none, no broker can hand a
    /// partition to one that has at least two fewer.
    pub(super) fn spread(mut self, totals: &mut BTreeMap<i32, u64>, moves_max: usize) -> usize {
        let mut givers: Vec<usize> = (0..self.shares.len()).collect();
        let (mut takers, mut moves) = (givers.clone(), 0);
        while moves < moves_max {
            let rank = |at: &usize| (self.shares[*at].count, self.shares[*at].total);
            let Some(taker) = takers.iter().copied().min_by_key(rank) else { break };
            let enough = self.shares[taker].count + 1;
            if self.shares.iter().all(|it| it.count <= enough) {
                break;
            }
            givers.cold_sort_by_key(rank);
            let crowded = givers.partition_point(|at| self.shares[*at].count <= enough);
            if givers[crowded..].iter().rev().any(|giver| self.hand_over(*giver, taker).is_some()) {
                moves += 1;
            } else {
                takers.retain(|at| *at != taker);
            }
        }
        totals.values_mut().zip(&self.shares).for_each(|(total, share)| *total = share.total);
        moves
    }

    /// Returns `None` if no partition may move.
    fn hand_over(&mut self, giver: usize, taker: usize) -> Option<()> {
        let [giver, taker] = self.shares.get_disjoint_mut([giver, taker]).ok()?;
        let (terms, all, from, to) = (self.terms, &*self.partitions, giver.node, taker.node);
        let room = self.rooms.get(&to).copied().unwrap_or(u64::MAX);
        let may_move =
            |at: &&usize| all[**at].size_bytes < room && terms.may_move(&all[**at], from, to);
        let harms_racks = |at: &&usize| !terms.keeps_racks(&all[**at], from, to);
        let of_rack = giver.refused_by_rack.entry(terms.racks.get(&to)).or_default();
        *of_rack += giver.offers[*of_rack..].iter().take_while(harms_racks).count();
        let first = giver.refused_by_node.entry(to).or_insert(*of_rack);
        *first += giver.offers[*first..].iter().take_while(|at| !may_move(at)).count();
        // Partitions of this weight even out the topic's weights together with its counts.
        let ideal = giver.weight.saturating_sub(taker.weight) / (giver.count - taker.count);
        let choices = giver.offers[*first..].iter().take(CHOICES_MAX).filter(may_move);
        let at = *choices.min_by_key(|at| all[**at].weight.abs_diff(ideal))?;
        let weight = all[at].weight;
        self.rooms.entry(to).and_modify(|room| *room -= all[at].size_bytes);
        giver.count -= 1;
        giver.weight -= weight;
        giver.total -= weight;
        taker.count += 1;
        taker.weight += weight;
        taker.total += weight;
        taker.offers.push(at);
        self.partitions[at].hand_over(from, to);
        Some(())
    }
}
