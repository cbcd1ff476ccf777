//! Disks that are emptied or restored from a backup, also while other faults last, and the operator
//! who then gives up the replicas that were on them.
//!
//! A disk is lost only if other disks have all committed records, whatever the metadata says of
//! them. So none of those records may be lost, although the metadata may name the lost replica as
//! the only complete one.

use std::collections::BTreeMap;

use super::MILLISECOND;
use super::layout::{ClusterLayout, node_id, node_index};
use super::nodes::SimNode;
use crate::check::complete::{CommittedEnds, Holding};
use crate::check::partitions_in;
use crate::metadata::{Image, NO_LEADER, PartitionState};
use crate::types::{NodeId, TopicPartition};

/// How long all brokers have run before the operator gives a lost replica up.
const OPERATOR_WAIT_NANOS: u64 = 5000 * MILLISECOND;

/// What the nodes really hold, which the metadata may not know.
pub(super) struct Holdings<'a> {
    pub(super) layout: &'a ClusterLayout,
    pub(super) nodes: &'a [SimNode],
    pub(super) committed: &'a CommittedEnds,
    pub(super) image: &'a Image,
}

impl Holdings<'_> {
    fn is_complete(&self, id: TopicPartition, node: NodeId) -> bool {
        let node = node_index(node).map(|index| &self.nodes[index]);
        let replica = node.filter(|node| node.is_serving()).and_then(|node| node.replica(id));
        let holding = if self.layout.may_lose_records() { Holding::Memory } else { Holding::Disk };
        replica.is_some() && self.committed.check(id, replica, holding).is_ok()
    }

    fn votes(&self, index: usize) -> bool {
        let quorum = self.nodes[index].shard(0).and_then(|shard| shard.quorum());
        quorum.is_some_and(|quorum| quorum.is_voter())
    }
}

#[derive(Debug, Default)]
pub(super) struct LostDisks {
    /// The node that has lost its disks since the cluster was last healthy.
    node: Option<usize>,
    /// Since when each partition has had no leader.
    offline_since: BTreeMap<TopicPartition, u64>,
    /// Since when no fault has lasted, and all brokers have run.
    calm_since: Option<u64>,
    /// Set once an old snapshot leads because no better replica ran. The run ends there.
    pub(super) is_undecidable: bool,
}

impl LostDisks {
    pub(super) fn lose(&mut self, node: usize) {
        self.node = Some(node);
    }

    pub(super) fn healed(&mut self) {
        (self.node, self.calm_since) = (None, None);
    }

    /// Whether `node` can lose its disks: other nodes have all committed records on theirs, and form
    /// a majority of the voters.
    pub(super) fn may_lose(&self, node: usize, held: &Holdings<'_>) -> bool {
        let has_other_copy = |(id, state): (TopicPartition, &PartitionState)| {
            let mut others = state.replicas.iter().filter(|other| **other != node_id(node));
            // A reassignment may drop a new replica at any time.
            others.any(|it| !state.adding_replicas.contains(it) && held.is_complete(id, *it))
        };
        let layout = held.layout;
        let has_quorum =
            layout.controllers().count() > 2 && layout.controllers().all(|it| held.votes(it));
        layout.replicas_min > 1
            && self.node.is_none()
            && partitions_in(held.image).all(has_other_copy)
            && (!layout.is_controller(node) || has_quorum)
    }

    /// The partitions that wait for a lost disk in vain. `is_calm` means that no fault lasts, and
    /// all brokers run.
    pub(super) fn given_up(
        &mut self,
        now: u64,
        is_calm: bool,
        image: &Image,
    ) -> Vec<TopicPartition> {
        self.calm_since = is_calm.then(|| self.calm_since.unwrap_or(now));
        let is_due = self.calm_since.is_some_and(|since| now >= since + OPERATOR_WAIT_NANOS);
        let Some(lost) = self.node.filter(|_| is_due).map(node_id) else { return Vec::new() };
        let offline = partitions_in(image).filter(|(_, state)| state.leader == NO_LEADER);
        offline.filter(|(_, state)| state.replicas.contains(&lost)).map(|(id, _)| id).collect()
    }

    /// Call for each partition of a new image. A `snapshot` without the mark cannot be told from a
    /// crash, so it may lead if the controller has waited for the other replicas, or has heard all
    /// that run. No broker could then keep the records that only the absent replicas have. In a
    /// disk quorum, its report may also let another incomplete log win.
    pub(super) fn watch_election(
        &mut self,
        now: u64,
        (id, state): (TopicPartition, &PartitionState),
        snapshot: Option<usize>,
        held: &Holdings<'_>,
    ) {
        if state.leader == NO_LEADER {
            self.offline_since.entry(id).or_insert(now);
        } else if let Some(since) = self.offline_since.remove(&id)
            && snapshot
                .is_some_and(|it| node_id(it) == state.leader || held.layout.has_disk_quorums)
            && let Some(leader) = node_index(state.leader)
            && held.committed.check(id, held.nodes[leader].replica(id), Holding::Disk).is_err()
        {
            let has_waited = now - since >= held.layout.session_millis * MILLISECOND;
            let is_better =
                |node: &NodeId| held.image.is_active(*node) && held.is_complete(id, *node);
            self.is_undecidable |= has_waited || !state.replicas.iter().any(is_better);
        }
    }
}
