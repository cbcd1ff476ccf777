//! Tracks crashes in runs with `ack.durability=memory`. Committed records may be lost in only one
//! case. First, every replica that is eligible to lead crashes. The controller then elects the
//! previous leader, which has lost the records that it had not synced.

use std::collections::BTreeMap;

use super::layout::{node_id, node_index};
use crate::metadata::{Image, NO_LEADER, PartitionState};
use crate::shard::Shard;
use crate::types::{Offset, TopicPartition};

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
    crashed_at: BTreeMap<usize, u64>,
}

impl CrashHistory {
    fn replica(&self, node: usize, id: TopicPartition) -> ServingReplica {
        self.replicas.get(&(node, id)).copied().unwrap_or_default()
    }

    fn has_crashed_since_in_sync(&self, node: usize, id: TopicPartition) -> bool {
        self.crashed_at.get(&node).is_some_and(|at| *at >= self.replica(node, id).in_sync_at)
    }

    pub(super) fn crashed(&mut self, node: usize, now: u64) {
        self.crashed_at.insert(node, now);
    }

    /// The end of the records that a replica has kept, if it has crashed since it was in sync.
    pub(super) fn kept_in_crash(&self, node: usize, id: TopicPartition) -> Option<Offset> {
        self.has_crashed_since_in_sync(node, id).then(|| self.replica(node, id).durable_end)
    }

    pub(super) fn note_serving(&mut self, node: usize, shard: &Shard, image: &Image, now: u64) {
        for partition in shard.store().partitions() {
            let seen = self.replicas.entry((node, partition.id)).or_default();
            seen.durable_end = partition.durable_end().offset;
            let state = image.partition(partition.id);
            if state.is_some_and(|it| it.in_sync_replicas.contains(&node_id(node))) {
                seen.in_sync_at = now;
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
        let has_crashed = |node| self.has_crashed_since_in_sync(node, id);
        match dropped.find(|it| !node_index(**it).is_some_and(has_crashed)) {
            Some(node) => {
                Err(format!("node {node} has not crashed, and is no longer eligible to lead"))
            }
            None => Ok(()),
        }
    }
}
