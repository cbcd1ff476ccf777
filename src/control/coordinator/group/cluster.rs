//! The cluster metadata that groups depend on.

use core::hash::Hasher as _;
use std::sync::Arc;

use twox_hash::XxHash64;

use crate::metadata::Image;

#[derive(Clone, Debug)]
pub(super) struct Cluster {
    pub(super) image: Arc<Image>,
    /// Log index of the latest metadata image in which a topic was created or an ACL changed, or
    /// else of the first image seen.
    pub(super) topics_since: u64,
}

impl Cluster {
    /// Hashes the ids and partition counts of the topics. The group stores the hash to detect
    /// changes of its subscribed topics. Returns 0 if none of the topics exists.
    pub(super) fn hash_of<'a>(&self, topics: impl Iterator<Item = &'a String>) -> i64 {
        let mut hasher = XxHash64::with_seed(0);
        let mut is_empty = true;
        for topic in topics.filter_map(|name| self.image.topic_named(name)) {
            is_empty = false;
            hasher.write(&topic.id.bytes());
            hasher.write(&topic.partitions.len().to_be_bytes());
        }
        if is_empty { 0 } else { hasher.finish().cast_signed() }
    }
}
