//! Chooses the brokers of new replicas in a cluster, across racks.

use std::collections::BTreeMap;

use super::placement::InvalidAssignment;
use crate::metadata::{Broker, Image};
use crate::prng::Prng;
use crate::types::NodeId;

/// Spreads the replicas of one topic over the brokers that are not cordoned.
pub(super) struct Striping<'a> {
    image: &'a Image,
    /// Each broker with the number of replicas that it was given.
    loads: Vec<(&'a Broker, usize)>,
}

fn shuffle<T>(items: &mut [T], prng: &mut Prng) {
    for last in (1..items.len()).rev() {
        items.swap(last, prng.below(last as u64 + 1) as usize);
    }
}

impl<'a> Striping<'a> {
    pub(super) fn new(image: &'a Image) -> Self {
        let takes_replicas = |broker: &&Broker| {
            let cordoned = broker.cordoned_directories.as_deref().unwrap_or_default();
            cordoned.is_empty() || broker.online_directories().any(|id| !cordoned.contains(&id))
        };
        let brokers = image.brokers.values().filter(takes_replicas);
        Self { image, loads: brokers.map(|broker| (broker, 0)).collect() }
    }

    pub(super) fn only_active(mut self) -> Self {
        self.loads.retain(|(broker, _)| broker.is_active());
        self
    }

    pub(super) fn brokers(&self) -> usize {
        self.loads.len()
    }

    /// The replicas of `count` partitions. Active brokers lead in turn, racks alternating.
    pub(super) fn place(
        mut self,
        prng: &mut Prng,
        count: usize,
        factor: usize,
    ) -> Result<Vec<Vec<NodeId>>, InvalidAssignment> {
        shuffle(&mut self.loads, prng);
        let mut seen = BTreeMap::<Option<&str>, usize>::new();
        let mut leaders = Vec::new();
        for (index, (broker, _)) in self.loads.iter().enumerate().filter(|(_, it)| it.0.is_active())
        {
            let rank = seen.entry(broker.rack.as_deref()).or_default();
            *rank += 1;
            leaders.push((*rank, index));
        }
        if leaders.is_empty() || factor > self.brokers() {
            let (usable, active) = (self.brokers(), leaders.len());
            return Err(InvalidAssignment::TooFewBrokers { factor, usable, active });
        }
        leaders.sort_unstable();
        let mut placed = Vec::with_capacity(count);
        for (_, index) in leaders.iter().cycle().take(count) {
            self.loads[*index].1 += 1;
            placed.push(vec![self.loads[*index].0.id]);
        }
        for replicas in &mut placed {
            self.fill(prng, replicas, factor);
            // The second replica takes over: a failed broker's partitions must go to all others.
            shuffle(&mut replicas[1..], prng);
        }
        Ok(placed)
    }

    /// Adds replicas up to `factor` while there are brokers: unused racks first, then active
    /// brokers, then those with the fewest replicas.
    pub(super) fn fill(&mut self, prng: &mut Prng, replicas: &mut Vec<NodeId>, factor: usize) {
        while replicas.len() < factor {
            let free = self.loads.iter_mut().filter(|(broker, _)| !replicas.contains(&broker.id));
            let best = free.min_by_key(|(broker, load)| {
                let present = replicas.iter().filter_map(|id| self.image.brokers.get(id));
                let in_rack = present.filter(|other| other.rack == broker.rack).count();
                (in_rack, !broker.is_active(), *load, prng.next_u64())
            });
            let Some((broker, load)) = best else { return };
            *load += 1;
            replicas.push(broker.id);
        }
    }
}
