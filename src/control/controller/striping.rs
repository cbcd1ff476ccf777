//! Chooses the brokers of new replicas in a cluster, across racks.

use std::collections::BTreeMap;

use super::placement::InvalidAssignment;
use crate::metadata::{Broker, Image, resource_type};
use crate::prng::Prng;
use crate::types::NodeId;

/// Spreads the replicas of one topic over the brokers that are not cordoned.
pub(super) struct Striping<'a> {
    image: &'a Image,
    /// Each broker with the number of replicas assigned to it so far.
    loads: Vec<(&'a Broker, usize)>,
}

fn shuffle<T>(items: &mut [T], prng: &mut Prng) {
    for last in (1..items.len()).rev() {
        items.swap(last, prng.below(last as u64 + 1) as usize);
    }
}

/// Whether the broker's dynamic setting `cordoned.log.dirs` is `*`, which cordons all its
/// directories. Checked in addition to the cordoned directories reported in heartbeats, because the
/// setting also holds while the broker is down or restarting.
fn is_cordoned_by_setting(image: &Image, broker: NodeId) -> bool {
    let settings = image.settings(resource_type::BROKER, &broker.to_string());
    let cordoned = settings.and_then(|settings| settings.get("cordoned.log.dirs"));
    cordoned.is_some_and(|paths| paths.split(',').any(|path| path.trim() == "*"))
}

impl<'a> Striping<'a> {
    pub(super) fn new(image: &'a Image) -> Self {
        let takes_replicas = |broker: &&Broker| {
            let cordoned = broker.cordoned_directories.as_deref().unwrap_or_default();
            let has_open_directory = cordoned.is_empty()
                || broker.online_directories().any(|id| !cordoned.contains(&id));
            has_open_directory && !is_cordoned_by_setting(image, broker.id)
        };
        let brokers = image.brokers.values().filter(takes_replicas);
        Self { image, loads: brokers.map(|broker| (broker, 0)).collect() }
    }

    pub(super) fn only_active(mut self) -> Self {
        self.loads.retain(|(broker, _)| broker.is_active());
        self
    }

    pub(super) fn broker_ids(&self) -> Vec<NodeId> {
        self.loads.iter().map(|(broker, _)| broker.id).collect()
    }

    pub(super) fn brokers(&self) -> usize {
        self.loads.len()
    }

    /// Chooses the replicas of `count` partitions. Leaders rotate over the active brokers,
    /// alternating between racks.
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
            // Shuffle the followers: the first one takes over if the leader fails, so spread that
            // load.
            shuffle(&mut replicas[1..], prng);
        }
        Ok(placed)
    }

    /// Adds replicas until there are `factor` or no broker is left. Prefers unused racks, then
    /// active brokers, then brokers with the fewest replicas.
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{JournalEntry, LogIndex, MetadataRecord};
    use crate::types::Uuid;

    #[test]
    fn a_cordoned_broker_that_has_not_reported_it_gets_no_replicas() {
        let broker =
            |id| MetadataRecord::Broker(Broker { id: NodeId::new(id), ..Broker::default() });
        let cordon = |id: i32, paths: &str| MetadataRecord::Setting {
            resource_type: resource_type::BROKER,
            resource: id.to_string(),
            name: "cordoned.log.dirs".to_owned(),
            value: Some(paths.to_owned()),
        };
        let records = vec![broker(1), broker(2), cordon(1, "/one/of/two"), cordon(2, "*")];
        let entry = JournalEntry { at: LogIndex { term: 1, index: 1 }, records };
        let image = Image::new(Uuid::from_halves(7, 7)).apply(&entry).unwrap();
        let placed = Striping::new(&image).place(&mut Prng::new(1), 4, 1);
        assert_eq!(placed, Ok(vec![vec![NodeId::new(1)]; 4]));
    }
}
