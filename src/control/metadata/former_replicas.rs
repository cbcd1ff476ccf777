//! The replication factors that restored topics have yet to get back.
//!
//! A restore builds one broker. It notes each topic's former factor here, the controller adds
//! replicas as brokers join, and removes the note with the last one. The notes are stored like the
//! state of the bucket, so Kafka and earlier releases carry them along unread.

use super::{Image, MetadataRecord, resource_type};
use crate::types::Uuid;

/// Its settings have a topic's id as their name.
const RESOURCE: &str = "millstream.former.replicas";

impl Image {
    /// The replication factor that a restored topic has yet to get back.
    pub fn former_replicas(&self, topic: Uuid) -> Option<usize> {
        self.settings(resource_type::BUCKET, RESOURCE)?.get(&topic.to_string())?.parse().ok()
    }

    /// All topics with [`Image::former_replicas`]. Some may have been deleted.
    pub fn all_former_replicas(&self) -> impl Iterator<Item = (Uuid, usize)> {
        let notes = self.settings(resource_type::BUCKET, RESOURCE).into_iter();
        let notes = notes.flat_map(|notes| notes.iter());
        notes.filter_map(|(topic, factor)| Some((topic.parse().ok()?, factor.parse().ok()?)))
    }
}

impl MetadataRecord {
    /// `None` removes the note.
    pub fn former_replicas(topic: Uuid, factor: Option<u32>) -> Self {
        let factor = factor.map(|factor| factor.to_string());
        Self::setting(resource_type::BUCKET, RESOURCE, &topic.to_string(), factor.as_deref())
    }
}
