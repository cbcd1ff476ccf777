//! Changes the cluster's state about its bucket, for a broker that knows the present state.

use crate::metadata::{
    BUCKET_DELETED, BUCKET_FULL, BUCKET_MATCHED, BUCKET_NEW, BUCKET_OWNER, BUCKET_PLACE,
    BUCKET_REFILL, BUCKET_REPLACED, Image, MetadataRecord, RefillReport,
};
use crate::types::{NodeId, PartitionIndex, TopicPartition};

const VALUE_BYTES_MAX: usize = 128;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BucketSwap {
    pub name: String,
    /// Nothing changes unless the setting has this value.
    pub expected: Option<String>,
    /// An empty value removes the setting.
    pub value: String,
}

impl BucketSwap {
    pub(super) fn decide(&self, image: &Image, sender: NodeId) -> Vec<MetadataRecord> {
        let Self { name, expected, value } = self;
        if image.bucket_setting(name) != expected.as_deref() {
            return Vec::new();
        }
        if let Some(partition) = name.strip_prefix(BUCKET_REFILL) {
            return self.end_refill(image, partition, sender).map_or_else(Vec::new, Vec::from);
        }
        let is_of_sender = |prefix: &&str| *name == format!("{prefix}{sender}");
        // Only the controller creates the settings about topics.
        let is_of_topic = |prefix: &&str| name.starts_with(prefix) && expected.is_some();
        let is_valid = value.len() <= VALUE_BYTES_MAX
            && ((name == BUCKET_OWNER && !value.is_empty())
                || name == BUCKET_REPLACED
                || [BUCKET_MATCHED, BUCKET_FULL, BUCKET_PLACE].iter().any(is_of_sender)
                || [BUCKET_DELETED, BUCKET_NEW].iter().any(is_of_topic));
        let record = || match value.is_empty() {
            true => MetadataRecord::bucket_setting_removal(name),
            false => MetadataRecord::bucket_setting(name, value.clone()),
        };
        Vec::from_iter(is_valid.then(record))
    }

    /// Stores the cut that a partition's leader reports.
    fn end_refill(
        &self,
        image: &Image,
        partition: &str,
        sender: NodeId,
    ) -> Option<[MetadataRecord; 2]> {
        let (topic, index) = partition.split_once(':')?;
        let partition = PartitionIndex::new(index.parse().ok()?);
        let id = TopicPartition { topic: topic.parse().ok()?, partition };
        image.partition(id).filter(|state| state.leader == sender)?;
        let RefillReport { offset, at } = RefillReport::parse(&self.value)?;
        let cut = image.known_cut_record(id, image.refill_epoch(id)?, offset, at);
        Some([cut, MetadataRecord::bucket_setting_removal(&self.name)])
    }
}
