//! Once the faults stop, the cluster heals by itself: all controllers vote, all replicas are in sync and
//! have caught up, and no node keeps a replica that is not assigned to it.

use super::{partitions_in, same_image};
use crate::metadata::{Image, NO_LEADER, PartitionState};
use crate::partition::Partition;
use crate::shard::Shard;
use crate::types::NodeId;

pub(crate) const WITHIN_NANOS: u64 = 60_000_000_000;
/// Time within which a follower that cannot fetch must leave the in-sync sets: several times
/// `replica.lag.time.max.ms`.
pub(crate) const OUT_OF_SYNC_WITHIN_NANOS: u64 = 10_000_000_000;

/// Checks that a node has the newest metadata `image` and, if `votes` is set, that it is a voter of
/// the quorum. `first` is the node's first shard.
pub(crate) fn check_node(first: &Shard, image: &Image, votes: bool) -> Result<(), String> {
    if votes && !first.quorum().is_some_and(|quorum| quorum.is_voter()) {
        return Err("is not a voter".to_owned());
    }
    match same_image::difference(first.cluster_image().ok_or("has no metadata")?, image) {
        Some(part) => Err(format!("has outdated {part}")),
        None => Ok(()),
    }
}

pub(crate) fn check_partition(state: &PartitionState) -> Result<(), &'static str> {
    if state.leader == NO_LEADER || state.is_recovering {
        Err("has no working leader")
    } else if state.in_sync_replicas.len() < state.replicas.len() {
        Err("stays under-replicated")
    } else if state.is_reassigning() {
        Err("is still being reassigned")
    } else {
        Ok(())
    }
}

pub(crate) fn check_shard(node: NodeId, shard: &Shard, image: &Image) -> Result<(), String> {
    let [own, newest] = [shard.image(), image].map(|image| {
        partitions_in(image)
            .map(|(id, it)| (id, it.leader, it.partition_epoch, &it.in_sync_replicas))
    });
    if !own.eq(newest) || shard.image().carried != image.carried {
        return Err(format!("shard {} of node {node} works with an outdated image", shard.id()));
    }
    if partitions_in(shard.image()).any(|(_, state)| state.next_log_directory.is_some()) {
        return Err(format!("a move between the log directories of node {node} does not end"));
    }
    let is_assigned = |id| image.partition(id).is_some_and(|state| state.replicas.contains(&node));
    match shard.store().partitions().find(|partition| !is_assigned(partition.id)) {
        Some(stray) => Err(format!("node {node} keeps {:?}", stray.id)),
        None => Ok(()),
    }
}

pub(crate) fn check_replica(
    replica: Option<&Partition>,
    leader: Option<&Partition>,
) -> Result<(), String> {
    let (replica, leader) = replica.zip(leader).ok_or("is missing, or its leader is")?;
    let (own, end) = ([replica.high_watermark().offset, replica.end().offset], leader.end().offset);
    if own != [end; 2] {
        return Err(format!("shows {} of {}, and its leader has {end}", own[0], own[1]));
    }
    Ok(())
}
