//! Builds the cluster image from snapshots and batches of the metadata log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::record_type;
use super::replay::{FramedRecord, Replayed};
use crate::metadata::{Image, KRAFT_VERSION, LogIndex};
use crate::protocol::messages::metadata_records::{PartitionChangeRecord, RemoveTopicRecord};
use crate::types::{ClusterId, NodeId, Offset, PartitionIndex, TopicPartition, Uuid};

/// Builds the cluster image by replaying records of the metadata log. The image is updated in
/// place; it and its changed topics are copied only if another reference to them exists.
#[derive(Clone, Debug)]
pub struct Loader {
    image: Arc<Image>,
    /// While a metadata transaction (KIP-868) is open: a copy of the image with that transaction's
    /// records applied.
    transaction: Option<Arc<Image>>,
    applied: Offset,
    removals: ReplayedRemovals,
}

/// The topics and replicas that replayed records have removed. Tracked because the image alone does
/// not show whether a missing one was removed or never existed.
#[derive(Clone, Debug, Default)]
struct ReplayedRemovals {
    topics: BTreeSet<Uuid>,
    /// For each removed replica, the last partition epoch in which it existed.
    replicas: BTreeMap<(TopicPartition, NodeId), i32>,
}

impl ReplayedRemovals {
    /// Notes any removal in a record. Call before the record is applied to `image`.
    fn note(&mut self, image: &Image, record: FramedRecord<'_>) -> Replayed {
        if record.record_type == record_type::REMOVE_TOPIC {
            self.topics.insert(record.decode::<RemoveTopicRecord>()?.topic_id);
        } else if record.record_type == record_type::PARTITION_CHANGE {
            let change: PartitionChangeRecord<'_> = record.decode()?;
            let partition = PartitionIndex::new(change.partition_id);
            let id = TopicPartition { topic: change.topic_id, partition };
            let Some(after) = change.replicas else { return Ok(()) };
            let Some(before) = image.partition(id) else { return Ok(()) };
            let gone =
                before.replicas.iter().filter(|node| after.iter().all(|it| it != node.get()));
            self.replicas.extend(gone.map(|node| ((id, *node), before.partition_epoch)));
        }
        Ok(())
    }
}

impl Loader {
    pub fn new(cluster_id: impl Into<ClusterId>) -> Self {
        let mut image = Image::new(cluster_id);
        image.is_member = true;
        let removals = ReplayedRemovals::default();
        Self { image: Arc::new(image), transaction: None, applied: Offset::ZERO, removals }
    }

    /// Whether a replayed record has removed the replica that `node` had in `partition_epoch`.
    pub fn has_removed(&self, id: TopicPartition, node: NodeId, partition_epoch: i32) -> bool {
        self.removals.topics.contains(&id.topic)
            || self.removals.replicas.get(&(id, node)).is_some_and(|last| *last >= partition_epoch)
    }

    /// Clears the list of removed topics and replicas, unless a metadata transaction is open. Call
    /// once the broker has acted on the image.
    pub fn forget_removals(&mut self) {
        if self.transaction.is_none() {
            self.removals = ReplayedRemovals::default();
        }
    }

    /// The current image. Its `at` is the end of the last batch that changed it.
    pub fn image(&self) -> &Arc<Image> {
        &self.image
    }

    /// The offset below which all records are in the image.
    pub fn applied(&self) -> Offset {
        self.applied
    }

    pub fn is_in_transaction(&self) -> bool {
        self.transaction.is_some()
    }

    /// Adds the quorum's `kraft.version` to the image's features.
    pub fn set_kraft_version(&mut self, level: i16) {
        for image in [&mut self.image].into_iter().chain(&mut self.transaction) {
            if image.feature_level(KRAFT_VERSION) != level {
                Arc::make_mut(image).set_feature(KRAFT_VERSION, level);
            }
        }
    }

    /// Replaces the image with a snapshot's content.
    ///
    /// # Errors
    ///
    /// A record cannot be applied. The image is unchanged then.
    pub fn load_snapshot(
        &mut self,
        end: Offset,
        epoch: i32,
        records: &[Vec<u8>],
    ) -> Result<(), String> {
        let mut next = Self::new(self.image.cluster_id);
        next.set_kraft_version(self.image.feature_level(KRAFT_VERSION));
        next.apply(end, epoch, records)?;
        Arc::make_mut(&mut next.image).share_topics(&self.image);
        next.removals = core::mem::take(&mut self.removals);
        *self = next;
        Ok(())
    }

    /// Applies the records of batches that end at `end`.
    ///
    /// # Errors
    /// A record cannot be applied. The loader must not be used afterwards.
    pub fn apply(&mut self, end: Offset, epoch: i32, records: &[Vec<u8>]) -> Result<(), String> {
        let at = LogIndex { term: epoch.max(0) as u64, index: end.get().max(0) as u64 };
        for value in records {
            let record = FramedRecord::split(value)
                .map_err(|reason| format!("a metadata record before offset {end} {reason}"))?;
            self.replay(at, record).map_err(|reason| {
                let record_type = record.record_type;
                format!("a metadata record of type {record_type} before offset {end} {reason}")
            })?;
        }
        if self.transaction.is_none() {
            self.applied = end;
        }
        Ok(())
    }

    fn replay(&mut self, at: LogIndex, record: FramedRecord<'_>) -> Replayed {
        const NOT_OPEN: &str = "ends a transaction that has not begun";
        match record.record_type {
            record_type::NO_OP => {}
            record_type::BEGIN_TRANSACTION => {
                if self.transaction.replace(Arc::clone(&self.image)).is_some() {
                    return Err("begins a transaction inside another");
                }
            }
            record_type::END_TRANSACTION => {
                self.image = self.transaction.take().ok_or(NOT_OPEN)?;
                Arc::make_mut(&mut self.image).at = at;
            }
            record_type::ABORT_TRANSACTION => drop(self.transaction.take().ok_or(NOT_OPEN)?),
            _ => {
                let image = Arc::make_mut(self.transaction.as_mut().unwrap_or(&mut self.image));
                self.removals.note(image, record)?;
                image.replay(record)?;
                image.at = at;
            }
        }
        Ok(())
    }
}
