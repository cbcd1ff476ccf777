//! Checks that the cluster's metadata continues the metadata that this broker has stored. It may
//! not: controllers that were restored from a backup, or wiped and given the old cluster id, lack
//! topics that were never deleted.

use crate::metadata::Image;
use crate::types::{NodeId, Uuid};

/// If `cluster` lacks state that this node's `stored` image has, describes what is missing.
/// `cluster` must be up to date, and must not yet contain this process's registration.
pub fn forgotten_history(node: NodeId, stored: &Image, cluster: &Image) -> Option<&'static str> {
    let before = stored.brokers.get(&node).filter(|_| stored.is_member)?;
    if let Some(known) = cluster.brokers.get(&node) {
        return (known.epoch < before.epoch).then_some("lacks its last registration");
    }
    // A missing registration alone is normal: the operator may have unregistered the broker.
    let mut partitions = stored.topics().flat_map(|topic| &topic.partitions);
    let has_replicas = partitions.any(|state| state.log_directory != Uuid::ZERO);
    (has_replicas && stored.topics().all(|topic| cluster.topic(topic.id).is_none()))
        .then_some("has neither this broker nor any of its topics")
}
