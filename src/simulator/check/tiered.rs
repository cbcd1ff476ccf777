//! No local record goes before it is in the manifest, a manifest names only objects that exist, and
//! in the end no other object is left.

use std::collections::BTreeSet;

use super::partitions_in;
use crate::bucket::SimBucket;
use crate::metadata::Image;
use crate::partition::Partition;
use crate::record::Batches;
use crate::tier::{ClusterKeys, SegmentName};
use crate::types::{Offset, TopicPartition};

fn keys(image: &Image) -> ClusterKeys {
    ClusterKeys(image.cluster_id.digest())
}

pub(crate) fn check_replica(
    bucket: &SimBucket,
    image: &Image,
    replica: &Partition,
) -> Result<(), String> {
    let start = replica.log.start_offset();
    if !replica.settings.tiering.is_on() || start == Offset::ZERO {
        return Ok(());
    }
    let key = keys(image).partition(replica.id).manifest();
    match bucket.highest_ends.borrow().get(&key).copied().unwrap_or_default() {
        end if end < start => Err(format!("{key} ends at {end}, and a replica begins at {start}")),
        _ => Ok(()),
    }
}

/// The keys of a partition's manifest and of all objects that it names.
fn named_keys(bucket: &SimBucket, image: &Image, id: TopicPartition) -> Vec<String> {
    let keys = keys(image).partition(id);
    let Some(manifest) = bucket.manifest(&keys.manifest()) else { return Vec::new() };
    let pages = bucket.root(&keys.manifest()).map(|root| root.page_keys(bucket, &keys));
    manifest
        .names()
        .into_iter()
        .flat_map(|name| keys.segment(name))
        .chain(pages.into_iter().flat_map(|it| it.expect("the store does not fail")))
        .chain([keys.manifest()])
        .collect()
}

pub(crate) fn check_named(bucket: &SimBucket, image: &Image) -> Result<(), String> {
    let mut named = partitions_in(image).flat_map(|(id, _)| named_keys(bucket, image, id));
    let was_unnamed = |key: &str| {
        let name = key.rsplit('/').next().and_then(SegmentName::of_object);
        name.is_some_and(|name| bucket.found_unnamed.borrow().contains(&name))
    };
    let (objects, old_pages) = (bucket.objects.borrow(), bucket.old_pages.borrow());
    let missing = named
        .find(|key| !objects.contains_key(key) && !was_unnamed(key) && !old_pages.contains(key));
    missing.map_or(Ok(()), |key| Err(format!("a manifest names {key}, which does not exist")))
}

pub(crate) fn check_end(bucket: &SimBucket, image: &Image) -> Result<(), String> {
    let named: BTreeSet<_> =
        partitions_in(image).flat_map(|(id, _)| named_keys(bucket, image, id)).collect();
    let objects = bucket.objects.borrow();
    let is_backup = |key: &str| {
        matches!(key.split('/').nth(1), Some("cluster" | "offsets" | "heartbeat" | "owner"))
    };
    let left = objects.keys().find(|it| !named.contains(*it) && !is_backup(it));
    left.map_or(Ok(()), |key| Err(format!("{key} is left behind")))
}

/// Returns the log start offset over both tiers, and the uploaded batches before `local_start`.
pub(crate) fn uploaded(
    bucket: &SimBucket,
    image: &Image,
    id: TopicPartition,
    local_start: Offset,
) -> (Offset, Vec<u8>) {
    let (keys, objects) = (keys(image).partition(id), bucket.objects.borrow());
    let Some(manifest) = bucket.manifest(&keys.manifest()) else {
        return (local_start, Vec::new());
    };
    let mut bytes = Vec::new();
    for segment in &manifest.segments {
        let batches = Batches::new(&objects[&keys.segment(segment.name)[0]].0);
        let end = segment.end_offset.min(local_start);
        batches
            .take_while(|it| it.header().next_offset() <= end)
            .for_each(|it| bytes.extend(it.bytes()));
    }
    (manifest.start.min(local_start), bytes)
}
