//! A cluster that does not own the prefix changes nothing in the bucket, and deletes no local segment.

use std::collections::BTreeMap;

use crate::bucket::SimBucket;
use crate::partition::Partition;
use crate::tier::ObjectVersion;
use crate::types::{Offset, TopicPartition};

/// The highest local log start of each partition's replicas.
pub(crate) type LocalStarts = BTreeMap<TopicPartition, Offset>;

pub(crate) type ObjectVersions = BTreeMap<String, ObjectVersion>;

pub(crate) fn versions(bucket: &SimBucket) -> ObjectVersions {
    bucket.objects.borrow().iter().map(|(key, it)| (key.clone(), it.1.clone())).collect()
}

pub(crate) fn check_unchanged(bucket: &SimBucket, before: &ObjectVersions) -> Result<(), String> {
    let after = versions(bucket);
    let changed = before.keys().chain(after.keys()).find(|key| before.get(*key) != after.get(*key));
    changed.map_or(Ok(()), |key| Err(format!("a broker writes or deletes {key}")))
}

/// A follower may still take the start that its leader had before the copy.
pub(crate) fn check_replica(copied: &LocalStarts, replica: &Partition) -> Result<(), String> {
    let from = copied.get(&replica.id).copied().unwrap_or_default();
    match replica.log.start_offset() {
        start if start > from && replica.settings.tiering.is_on() => {
            Err(format!("deletes the offsets from {from} to {start}"))
        }
        _ => Ok(()),
    }
}
