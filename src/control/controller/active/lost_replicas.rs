//! Keeps a replica from being elected if its disk was emptied or restored from a backup. If it
//! became leader, the intact replicas would truncate the records that it has lost.

use super::ActiveController;
use super::election::{PartitionRules, without};
use crate::metadata::{NO_LEADER, PartitionState};
use crate::trace::Event;
use crate::types::NodeId;

impl PartitionRules<'_> {
    /// Removes the broker from the partition's ISR and other lists of election candidates, unless
    /// it holds the only replica. Returns true if no candidate is left, so that only an unclean
    /// election is possible.
    pub(super) fn distrust(&self, state: &mut PartitionState, broker: NodeId) -> bool {
        let is_lost = Self::strike_off(state, broker);
        if is_lost || state.leader == NO_LEADER {
            // Move the broker last: an unclean election picks the first online replica.
            let order = [without(&state.replicas, &[broker]), vec![broker]].concat();
            self.set_replicas(state, order);
        }
        is_lost
    }

    fn strike_off(state: &mut PartitionState, broker: NodeId) -> bool {
        let lists = [
            &mut state.in_sync_replicas,
            &mut state.eligible_leaders,
            &mut state.last_known_eligible,
        ];
        if state.replicas.len() == 1 || !lists.iter().any(|list| list.contains(&broker)) {
            return false;
        }
        lists.into_iter().for_each(|list| list.retain(|replica| *replica != broker));
        if !state.in_sync_replicas.is_empty() {
            return false;
        }
        state.last_known_eligible.extend(state.eligible_leaders.first());
        state.last_known_eligible.truncate(1);
        state.last_known_eligible.is_empty()
    }
}

impl ActiveController {
    /// Removes a broker that was restored from a backup from the election candidates of all its
    /// partitions. Call while the broker is fenced.
    pub(super) fn distrust_restored(&mut self, broker: NodeId) {
        let image = self.head();
        let (mut changes, mut lost) = (Vec::new(), Vec::new());
        for topic in image.topics() {
            let rules = PartitionRules::new(image, topic, self.defaults);
            for (id, state) in topic.states().filter(|(_, it)| it.replicas.contains(&broker)) {
                let mut next = state.clone();
                let is_lost = rules.distrust(&mut next, broker);
                let next = rules.settle(&next, next.clone());
                lost.extend((is_lost && next.leader == NO_LEADER).then_some(id));
                changes.push((id, next));
            }
        }
        for (id, next) in changes {
            self.write_partition(id, &next);
        }
        if let Some(first) = lost.first() {
            self.events.push(Event::ClusterProblem(format!(
                "broker {broker} was restored from a backup or has set a replica aside, and was the \
                 last in-sync replica of {} partition(s), such as {}. They have no leader, since \
                 other replicas may have newer records. Compare them, then run `millstream cluster \
                 elect-leaders TOPIC --unclean`: it elects broker {broker} only if no other replica runs",
                lost.len(),
                self.name_of(*first)
            )));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::election::ElectionSettings;
    use super::*;
    use crate::metadata::{Image, Topic};
    use crate::types::Uuid;

    #[test]
    fn all_emptied_replicas_of_an_offline_partition_come_after_the_intact_one() {
        let (image, [one, two, intact]) = (Image::new(Uuid::ZERO), [1, 2, 3].map(NodeId::new));
        let (partitions, settings) = Default::default();
        let topic = Topic { id: Uuid::ZERO, name: "t".into(), partitions, settings };
        let defaults = ElectionSettings { in_sync_min: 2, allows_unclean: false };
        let rules = PartitionRules::new(&image, &topic, defaults);
        let mut state = PartitionState {
            replicas: vec![two, one, intact],
            directories: vec![Uuid::ZERO; 3],
            last_known_eligible: vec![two],
            leader: NO_LEADER,
            ..PartitionState::default()
        };
        assert_eq!([one, two].map(|emptied| rules.distrust(&mut state, emptied)), [false, true]);
        assert_eq!(state.replicas, [intact, one, two]);
    }
}
