//! Every partition on a healthy disk is served, even if other disks have failed.

use crate::disks::Disks;
use crate::shard::Shard;
use crate::types::{PartitionIndex, TopicPartition};

/// Checks a shard that has finished starting.
pub(crate) fn check(shard: &Shard, disks: &Disks) -> Result<(), String> {
    let image = shard.image();
    let directories = image.brokers.values().flat_map(|broker| &broker.log_directories);
    for directory in directories {
        let disk = disks.number_of_root(&directory.path);
        if !directory.is_online && disk.is_some_and(|disk| disks.is_sound(disk)) {
            return Err(format!("{} is offline, and its disk is in order", directory.path));
        }
    }
    for topic in image.topics() {
        for (index, state) in (0..).map(PartitionIndex::new).zip(&topic.partitions) {
            let id = TopicPartition { topic: topic.id, partition: index };
            let is_served = shard.store().slot(id).is_some();
            let is_there = shard.store().log_directory(state.log_directory).is_some();
            if shard.placement().route(id) == Some(shard.id()) && is_there && !is_served {
                return Err(format!("{} {index} is not served", topic.name));
            }
        }
    }
    Ok(())
}
