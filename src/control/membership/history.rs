//! Whether a cluster continues the history that a broker has stored. Controllers that were emptied
//! and given the old cluster id, or restored from a backup, lack topics without having deleted them.

use crate::metadata::Image;
use crate::types::{NodeId, Uuid};

/// What `cluster` has forgotten, if anything. It has to be current, and without this run's
/// registration.
pub fn forgotten_history(node: NodeId, stored: &Image, cluster: &Image) -> Option<&'static str> {
    let before = stored.brokers.get(&node).filter(|_| stored.is_member)?;
    if let Some(known) = cluster.brokers.get(&node) {
        return (known.epoch < before.epoch).then_some("lacks its last registration");
    }
    // The operator may have unregistered it.
    let mut partitions = stored.topics().flat_map(|topic| &topic.partitions);
    let has_replicas = partitions.any(|state| state.log_directory != Uuid::ZERO);
    (has_replicas && stored.topics().all(|topic| cluster.topic(topic.id).is_none()))
        .then_some("has neither this broker nor any of its topics")
}
