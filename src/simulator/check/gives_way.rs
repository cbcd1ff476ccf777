//! A full disk does not block a partition that other brokers could serve: the replica on the full
//! disk gives up leadership and leaves the in-sync set.

use crate::metadata::PartitionState;
use crate::shard::Shard;
use crate::types::{NodeId, TopicPartition};

pub(crate) const WITHIN_NANOS: u64 = 10_000_000_000;

/// Checks that the replica on `node` has given up its roles if its disk is full. `state` is the
/// partition's newest metadata. Assumes that all other nodes are healthy.
pub(crate) fn check(
    (node, shard): (NodeId, &Shard),
    (id, state): (TopicPartition, &PartitionState),
    in_sync_min: usize,
) -> Result<(), &'static str> {
    let store = shard.store();
    let Some(slot) = store.slot(id) else { return Ok(()) };
    let directory = store.partition(slot).log.log_directory().id;
    let is_full = store.directories().any(|it| it.is_full && it.directory.id == directory);
    // Skip a broker whose metadata is outdated: its full disk may keep it from storing, and thus
    // from applying, the metadata change that takes its roles away.
    let known = shard.image().partition(id).map(|known| known.partition_epoch);
    let others = state.in_sync_replicas.iter().filter(|replica| **replica != node).count();
    if !is_full || known != Some(state.partition_epoch) || others < in_sync_min {
        return Ok(());
    }
    // A follower reports its full disk to the leader in a fetch, but does not fetch while its
    // appends are not durable. Until they are, it may stay in sync.
    let may_fetch = store
        .partitions()
        .filter_map(|it| store.slot(it.id))
        .all(|it| store.settlement(it).is_settled());
    if state.leader == node {
        Err("still leads")
    } else if may_fetch && state.in_sync_replicas.contains(&node) {
        Err("stays in sync for")
    } else {
        Ok(())
    }
}
