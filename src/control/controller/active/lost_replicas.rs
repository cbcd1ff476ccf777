//! Replicas that are known to lack records, because their disk was emptied or restored. As leaders
//! they would make intact replicas delete those records.

use super::ActiveController;
use super::election::{PartitionRules, without};
use crate::metadata::{NO_LEADER, PartitionState};
use crate::trace::Event;
use crate::types::NodeId;

impl PartitionRules<'_> {
    /// Takes a replica off the lists that elections choose from, unless it is the only one. True if no
    /// candidate is left, so that only an unclean election can follow.
    pub(super) fn distrust(&self, state: &mut PartitionState, broker: NodeId) -> bool {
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
        let is_lost = state.last_known_eligible.is_empty();
        if is_lost {
            // An unclean election takes the first replica that is online.
            let order = [without(&state.replicas, &[broker]), vec![broker]].concat();
            self.set_replicas(state, order);
        }
        is_lost
    }
}

impl ActiveController {
    /// Call while the restored broker is fenced.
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
                "broker {broker} was restored from a backup, and was the last in-sync replica of {} \
                 partition(s), such as {}. They have no leader, since other replicas may have newer \
                 records: start those, then run `millstream cluster elect-leaders --unclean`",
                lost.len(),
                self.name_of(*first)
            )));
        }
    }
}
