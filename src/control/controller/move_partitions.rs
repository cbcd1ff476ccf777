//! Moves partitions between the log directories of a broker. The target directory is stored in the
//! metadata, so a move resumes after a restart. The partition's shard copies the data and reports
//! when the copy is complete.

use std::collections::BTreeMap;

use super::placement::PARTITIONS_MAX;
use super::{Answer, Decision, Policy};
use crate::metadata::{Broker, DirectoryState, Image, MetadataRecord, PartitionState};
use crate::types::{NodeId, TopicPartition, Uuid};

/// A request to move partitions of one topic to a log directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionMoves {
    pub topic: String,
    pub partitions: Vec<i32>,
    /// Path of the target log directory. Naming a partition's current directory cancels its move.
    pub directory: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MovePartitionError {
    /// The broker has no such log directory.
    UnknownDirectory,
    /// The target log directory or the partition's current one is offline.
    Offline,
    /// The target log directory accepts no new partitions.
    Cordoned,
    UnknownPartition,
    /// The request would move more than `PARTITIONS_MAX` partitions.
    TooMany,
}

fn directories(image: &Image, broker: NodeId) -> &[DirectoryState] {
    image.brokers.get(&broker).map_or(&[], |broker| &broker.log_directories)
}

fn record(id: TopicPartition, state: PartitionState) -> MetadataRecord {
    MetadataRecord::Partition { topic: id.topic, partition: id.partition, state }
}

pub(super) fn decide(image: &Image, policy: &Policy<'_>, moves: &[PartitionMoves]) -> Decision {
    let directories = directories(image, policy.broker);
    let mut changed = BTreeMap::<TopicPartition, PartitionState>::new();
    let mut decide = |wanted: &PartitionMoves, partition: i32| {
        let directory = directories.iter().find(|it| it.path == wanted.directory);
        let directory = directory.ok_or(MovePartitionError::UnknownDirectory)?;
        let found = image.partition_named(&wanted.topic, partition);
        let local = found.filter(|(_, state)| state.log_directory != Uuid::ZERO);
        let (id, state) = local.ok_or(MovePartitionError::UnknownPartition)?;
        if !directory.is_online || image.is_offline(state) {
            return Err(MovePartitionError::Offline);
        }
        let is_elsewhere = directory.id != state.log_directory;
        if is_elsewhere && policy.settings.is_cordoned(&directory.path) {
            return Err(MovePartitionError::Cordoned);
        }
        if changed.len() == PARTITIONS_MAX as usize && !changed.contains_key(&id) {
            return Err(MovePartitionError::TooMany);
        }
        let next_log_directory = is_elsewhere.then_some(directory.id);
        let move_epoch = state.move_epoch + 1;
        changed.insert(id, PartitionState { next_log_directory, move_epoch, ..state.clone() });
        Ok(())
    };
    let mut results = Vec::new();
    for wanted in moves {
        results.extend(wanted.partitions.iter().map(|partition| decide(wanted, *partition)));
    }
    let is_news = |(id, next): &(TopicPartition, PartitionState)| {
        let state = image.partition(*id).expect("just seen");
        state.next_log_directory != next.next_log_directory
    };
    let records = changed.into_iter().filter(is_news).map(|(id, state)| record(id, state));
    Decision { records: records.collect(), answer: Answer::Moving(results) }
}

/// Cancels moves to log directories that the broker no longer has.
pub(super) fn end_lost<'a>(
    image: &'a Image,
    broker: &'a Broker,
) -> impl Iterator<Item = MetadataRecord> + 'a {
    let is_known = |id| broker.log_directories.iter().any(|directory| directory.id == id);
    let states = image.topics().flat_map(|topic| topic.states());
    let lost = states.filter(move |(_, it)| it.next_log_directory.is_some_and(|id| !is_known(id)));
    lost.map(|(id, state)| record(id, PartitionState { next_log_directory: None, ..state.clone() }))
}

/// Returns the record that switches the partition to the target directory, unless the move has
/// changed or the target has gone offline since the copy finished.
pub(super) fn end(
    image: &Image,
    broker: NodeId,
    id: TopicPartition,
    (log_directory, move_epoch): (Uuid, i32),
) -> Option<MetadataRecord> {
    let state = image.partition(id)?;
    let is_wanted = state.next_log_directory == Some(log_directory);
    // The shard relies on only the target being checked: if the target is offline, the partition
    // stays where it is, but an offline source does not prevent the switch.
    let mut directories = directories(image, broker).iter();
    let is_there = directories.any(|it| it.id == log_directory && it.is_online);
    (is_wanted && is_there && state.move_epoch == move_epoch).then(|| {
        let move_epoch = move_epoch + 1;
        let next_log_directory = None;
        record(
            id,
            PartitionState { log_directory, next_log_directory, move_epoch, ..state.clone() },
        )
    })
}
