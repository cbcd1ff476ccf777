//! Keeps a replica from being elected if its disk was emptied or restored from a backup. If it
//! became leader, the intact replicas would truncate the records that it has lost.
//!
//! An empty directory does not prove a loss: the disk may only not be mounted. So where a directory
//! held the only complete replica, the partition stays assigned to it, and offline, until the
//! directory returns or the operator gives it up.

use std::collections::BTreeMap;

use super::disk_quorum::{strike_member, suffice};
use super::election::{PartitionRules, without};
use super::{ActiveController, ControlError};
use crate::metadata::{
    Broker, NO_LEADER, PartitionState, RESTORED_EPOCH, UNASSIGNED_DIRECTORY, metadata_level,
};
use crate::trace::Event;
use crate::types::{NodeId, TopicPartition, Uuid};

/// The directories of the empty replicas that brokers have offered in place of an only complete one.
/// Brokers offer them again to a new controller.
pub(super) type EmptyReplicas = BTreeMap<(TopicPartition, NodeId), Uuid>;

fn set_directory(state: &mut PartitionState, broker: NodeId, directory: Uuid) {
    let pairs = state.replicas.iter().zip(&mut state.directories);
    pairs.filter(|(replica, _)| **replica == broker).for_each(|(_, it)| *it = directory);
}

/// Removes the broker from the partition's ISR and other lists of election candidates, unless it
/// holds the only replica. Returns true if that leaves no candidate.
fn strike_off(state: &mut PartitionState, broker: NodeId) -> bool {
    if !state.has_open_disk_quorum() {
        return unlist(state, broker);
    }
    // Its registration may have struck the member already.
    strike_member(state, broker);
    unlist(state, broker);
    state.in_sync_replicas.is_empty() && !suffice(state, |_| true)
}

fn unlist(state: &mut PartitionState, broker: NodeId) -> bool {
    let led_last = state.last_known_eligible.first() == Some(&broker);
    let is_listed = led_last || state.complete_replicas().contains(&broker);
    if state.replicas.len() == 1 || !is_listed {
        return false;
    }
    state.in_sync_replicas.retain(|replica| *replica != broker);
    state.eligible_leaders.retain(|replica| *replica != broker);
    if !state.in_sync_replicas.is_empty() {
        return false;
    }
    if led_last || state.last_known_eligible.is_empty() {
        let heir = state.eligible_leaders.first().copied();
        let list = heir.map(|it| [vec![it], without(state.witnesses(), &[it])].concat());
        state.last_known_eligible = list.unwrap_or_default();
    }
    state.last_known_eligible.is_empty()
}

/// Whether no clean election is possible without the broker's replica.
fn is_only_complete(state: &PartitionState, broker: NodeId) -> bool {
    state.replicas == [broker] || strike_off(&mut state.clone(), broker)
}

impl PartitionRules<'_> {
    /// Takes a replica that has lost records out of the election. Returns true if no candidate is
    /// left, so that only an unclean election is possible.
    pub(super) fn distrust(&self, state: &mut PartitionState, broker: NodeId) -> bool {
        let is_lost = strike_off(state, broker);
        if is_lost || state.leader == NO_LEADER {
            // Move the broker last: without logs, an unclean election picks the first online replica.
            let order = [without(&state.replicas, &[broker]), vec![broker]].concat();
            self.set_replicas(state, order);
        }
        is_lost
    }
}

impl ActiveController {
    /// Distrusts the replicas of a registering broker that the operator has `given_up`, or all of
    /// them if it was restored from a backup. Call while the broker is fenced.
    pub(super) fn distrust_replicas(&mut self, broker: &Broker, given_up: &[TopicPartition]) {
        let (node, mut lost) = (broker.id, Vec::new());
        let all = self.head().topics().filter(|_| broker.epoch == RESTORED_EPOCH);
        let restored = Vec::from_iter(all.flat_map(|topic| topic.states()).map(|(id, _)| id));
        let marked = given_up.iter().map(|id| (*id, true));
        for (id, is_given_up) in marked.chain(restored.into_iter().map(|id| (id, false))) {
            let found = self.partition(id).ok().filter(|(_, it)| it.replicas.contains(&node));
            let Some((mut rules, state)) = found else { continue };
            let mut next = state.clone();
            if is_given_up && !broker.has_online_directory(state.directory_of(node)) {
                set_directory(&mut next, node, UNASSIGNED_DIRECTORY);
            }
            rules.lossy = Some(node);
            let is_lost = rules.distrust(&mut next, node);
            let next = rules.settle(&next, next.clone());
            lost.extend((is_lost && next.leader == NO_LEADER).then_some(id));
            self.write_partition(id, &next);
        }
        if let Some(first) = lost.first() {
            self.events.push(Event::ClusterProblem(format!(
                "broker {node} was restored from a backup or has set a replica aside, and was the \
                 last in-sync replica of {} partition(s), such as {}. They have no leader, since \
                 records may be lost. Start all of their brokers, then run `millstream cluster \
                 elect-leaders TOPIC --unclean`: it elects the most complete log",
                lost.len(),
                self.name_of(*first)
            )));
        }
    }

    /// Tells the operator which partitions wait for the disks that a registering broker lacks.
    pub(super) fn report_missing_disks(&mut self, broker: &Broker) {
        let (image, id) = (self.head(), broker.id);
        let is_new = |it: &Broker| !it.log_directories.is_empty() && !it.shares_directory(broker);
        let states = image.topics().flat_map(|topic| &topic.partitions);
        let missing = states.filter(|it| !broker.has_online_directory(it.directory_of(id)));
        let count = missing.filter(|state| is_only_complete(state, id)).count();
        if count > 0 && image.brokers.get(&id).is_some_and(is_new) {
            self.events.push(Event::ClusterProblem(format!(
                "broker {id} has none of its earlier log directories, which held the only complete \
                 replica of {count} partition(s). These stay offline: stop the broker, and check \
                 log.dirs and its mounts. If the disk is lost for good, run `millstream cluster \
                 elect-leaders TOPIC --unclean`"
            )));
        }
    }

    /// Records the log directory of a broker's replica. The caller must check the sender's broker
    /// epoch first.
    ///
    /// # Errors
    ///
    /// The broker has no such replica, or an empty one would replace one that an election needs.
    pub fn assign_directory(
        &mut self,
        id: TopicPartition,
        broker: NodeId,
        directory: Uuid,
    ) -> Result<(), ControlError> {
        self.require_level(metadata_level::DIRECTORIES)?;
        self.empty_replicas.remove(&(id, broker));
        let (rules, state) = self.partition(id)?;
        state.replicas.contains(&broker).then_some(()).ok_or(ControlError::NotReplica)?;
        let registered = self.head().brokers.get(&broker).ok_or(ControlError::UnknownBroker)?;
        // A replica that reappears after its directory was lost is empty. As leader it would make
        // the other replicas truncate their whole logs.
        let is_empty = !registered.has_online_directory(state.directory_of(broker))
            && registered.has_online_directory(directory);
        // The setting asks for another replica's records, which an only replica cannot have.
        let may_lose = rules.settings.allows_unclean && state.replicas.len() > 1;
        // The election may need the old disk, should another member never return.
        let is_awaited = state.in_sync_replicas.is_empty() && state.disk_quorum.contains(&broker);
        if is_empty && !may_lose && (is_awaited || is_only_complete(state, broker)) {
            self.empty_replicas.insert((id, broker), directory);
            return Err(ControlError::IneligibleReplica);
        }
        let mut next = state.clone();
        set_directory(&mut next, broker, directory);
        if is_empty {
            rules.distrust(&mut next, broker);
        }
        let next = rules.settle(&next, next.clone());
        self.write_partition(id, &next);
        Ok(())
    }

    /// The partition's state once the operator has given up the directories that it waits for.
    pub(super) fn with_empty_replicas(
        &self,
        rules: &PartitionRules<'_>,
        id: TopicPartition,
        state: &PartitionState,
    ) -> PartitionState {
        let mut next = state.clone();
        for &broker in &state.replicas {
            if let Some(&directory) = self.empty_replicas.get(&(id, broker))
                && let Some(registered) = self.head().brokers.get(&broker)
                && registered.has_online_directory(directory)
                && !registered.has_online_directory(state.directory_of(broker))
            {
                set_directory(&mut next, broker, directory);
                rules.distrust(&mut next, broker);
            }
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use super::super::election::ElectionSettings;
    use super::*;
    use crate::metadata::{Image, Topic};

    #[test]
    fn all_emptied_replicas_of_an_offline_partition_come_after_the_intact_one() {
        let (image, [one, two, intact]) = (Image::new(Uuid::ZERO), [1, 2, 3].map(NodeId::new));
        let (partitions, settings) = Default::default();
        let topic = Topic { id: Uuid::ZERO, name: "t".into(), partitions, settings };
        let defaults =
            ElectionSettings { in_sync_min: 2, allows_unclean: false, has_witnesses: true };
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
