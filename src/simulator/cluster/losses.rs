//! Tracks crashes in runs with `ack.durability=memory`. Committed records may be lost in only one
//! case. First, every replica that is eligible to lead crashes. The controller then elects the
//! previous leader, which has lost the records that it had not synced.

use std::collections::BTreeMap;

use super::layout::{node_id, node_index};
use super::{ClusterWorld, ShardPlace};
use crate::check::complete::Holding;
use crate::client::is_of_clients;
use crate::metadata::{NO_LEADER, PartitionState};
use crate::types::{NodeId, Offset, TopicPartition};

/// The state of a replica when its node last served clients.
#[derive(Clone, Copy, Debug, Default)]
struct ServingReplica {
    durable_end: Offset,
    in_sync_at: u64,
}

#[derive(Debug, Default)]
pub(super) struct CrashHistory {
    replicas: BTreeMap<(usize, TopicPartition), ServingReplica>,
    /// The time at which each node last ended without a clean stop.
    pub(super) crashed_at: BTreeMap<usize, u64>,
}

impl CrashHistory {
    fn replica(&self, node: usize, id: TopicPartition) -> ServingReplica {
        self.replicas.get(&(node, id)).copied().unwrap_or_default()
    }

    fn has_crashed_since_in_sync(&self, node: usize, id: TopicPartition) -> bool {
        self.crashed_at.get(&node).is_some_and(|at| *at >= self.replica(node, id).in_sync_at)
    }
}

impl ClusterWorld<'_> {
    /// Where the replicas of a partition must hold its committed records.
    pub(super) fn holding(&self, id: TopicPartition) -> Holding {
        let image = self.layout.may_lose_records().then(|| self.model.image()).flatten();
        let topic = image.as_ref().and_then(|image| image.topic(id.topic));
        // Internal topics ignore `ack.durability`.
        match topic.is_some_and(|topic| is_of_clients(&topic.name)) {
            true => Holding::Memory,
            false => Holding::Disk,
        }
    }

    /// Whether a crash of `node` at this moment would lose its copy of a committed record.
    pub(super) fn has_unsynced_commits(&self, node: usize) -> bool {
        self.nodes[node]
            .shards()
            .flat_map(|shard| shard.store().partitions())
            .any(|it| it.durable_end().offset < it.end().offset.min(self.seen.committed.end(it.id)))
    }

    pub(super) fn note_serving_replicas(&mut self, place: ShardPlace) {
        let node = &self.nodes[place.node];
        let shard = node.shard(place.shard).filter(|_| node.is_serving());
        let (Some(shard), Some(image)) = (shard, self.model.image()) else { return };
        for partition in shard.store().partitions() {
            let seen = self.seen.crashes.replicas.entry((place.node, partition.id)).or_default();
            seen.durable_end = partition.durable_end().offset;
            let state = image.partition(partition.id);
            if state.is_some_and(|it| it.in_sync_replicas.contains(&node_id(place.node))) {
                seen.in_sync_at = self.now;
            }
        }
    }

    /// Checks that the controller removes a replica from a partition's eligible leaders only if
    /// that replica has crashed. Applies when the partition has no leader, or has just got one that
    /// may lack committed records.
    pub(super) fn check_eligible_kept(
        &self,
        id: TopicPartition,
        old: &PartitionState,
        new: &PartitionState,
    ) -> Result<(), String> {
        let lacks_leader = new.leader == NO_LEADER || (new.is_recovering && !old.is_recovering);
        let mut dropped = old.eligible_leaders.iter().filter(|it| {
            lacks_leader && new.replicas.contains(it) && !new.eligible_leaders.contains(it)
        });
        let has_crashed = |node| self.seen.crashes.has_crashed_since_in_sync(node, id);
        match dropped.find(|it| !node_index(**it).is_some_and(has_crashed)) {
            Some(node) => Err(format!(
                "node {node} has not crashed, and is no longer eligible to lead {}",
                self.name_of(id)
            )),
            None => Ok(()),
        }
    }

    /// Handles the re-election of a partition's previous leader after all eligible replicas have
    /// crashed. Removes from the model the records that this leader had not synced before its
    /// crash.
    pub(super) fn elected_last_leader(
        &mut self,
        id: TopicPartition,
        state: &PartitionState,
        node: NodeId,
    ) {
        let leader = node_index(node).expect("a leader was elected");
        let synced = self.seen.crashes.replica(leader, id).durable_end;
        let committed = self.seen.committed.end(id);
        let has_crashed = self.seen.crashes.has_crashed_since_in_sync(leader, id);
        if self.holding(id) == Holding::Disk || !has_crashed || synced >= committed {
            return;
        }
        self.tell(|world| {
            format!("{} may LOSE the offsets from {synced} to {committed}", world.name_of(id))
        });
        self.report.cluster.memory_losses += 1;
        self.seen.committed.lose_from(id, state.leader_epoch, synced);
        let known = self.model.partitions.entry((id.topic, id.partition.get())).or_default();
        known.acknowledged.retain(|offset, _| *offset < synced.get());
        known.shown.retain(|offset, _| *offset < synced.get());
        self.replace_clients_after_loss();
    }
}
