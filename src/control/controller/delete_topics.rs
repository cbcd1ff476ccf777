//! Deletes topics.

use super::{Allowance, Answer, Decision, Exhausted, Policy, mirroring, schemas_topic};
use crate::metadata::{Image, MetadataRecord, tally};
use crate::types::Uuid;

/// Identifies a topic by name or by id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TopicReference {
    Name(String),
    Id(Uuid),
    /// The request gives both a name and an id, or neither.
    Unclear,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeletedTopic {
    pub name: String,
    pub id: Uuid,
    pub partitions: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DeleteTopicError {
    #[error("there is no topic of this name")]
    UnknownName,
    #[error("there is no topic of this id")]
    UnknownId,
    #[error("the request names the topic twice")]
    Duplicate,
    #[error("a topic is named either by its name or by its id")]
    Unclear,
    #[error("topics cannot be deleted while delete.topic.enable is false")]
    Disabled,
    #[error(
        "this topic holds the schema registry: it cannot be deleted while a node has \
         schema.registry.listen"
    )]
    Schemas,
    #[error("{0}")]
    Exhausted(Exhausted),
}

pub(super) fn decide(
    image: &Image,
    policy: &Policy<'_>,
    topics: &[TopicReference],
    mut allowance: Allowance,
) -> Decision {
    let find = |reference: &TopicReference| match reference {
        TopicReference::Name(name) => image.topic_named(name).ok_or(DeleteTopicError::UnknownName),
        TopicReference::Id(id) => image.topic(*id).ok_or(DeleteTopicError::UnknownId),
        TopicReference::Unclear => Err(DeleteTopicError::Unclear),
    };
    let found: Vec<_> = topics.iter().map(find).collect();
    let named = tally::of(found.iter().flatten().map(|topic| topic.id));
    let mut records: Vec<MetadataRecord> = Vec::new();
    let mut results = Vec::new();
    for found in found {
        results.push(found.and_then(|topic| {
            if !policy.settings.topic_creation.deletion {
                return Err(DeleteTopicError::Disabled);
            }
            if schemas_topic::is_guarded(image, policy.settings, &topic.name) {
                return Err(DeleteTopicError::Schemas);
            }
            if named[&topic.id] > 1 {
                return Err(DeleteTopicError::Duplicate);
            }
            let partitions = topic.partitions.len();
            allowance.take(partitions).map_err(DeleteTopicError::Exhausted)?;
            records.push(MetadataRecord::TopicRemoval { id: topic.id });
            Ok(DeletedTopic { name: topic.name.to_string(), id: topic.id, partitions })
        }));
    }
    if !records.is_empty() {
        let is_deleted = |id| records.contains(&MetadataRecord::TopicRemoval { id });
        let moved = mirroring::note_moved_topics(image, &records);
        // They come first, since the records after the last deletion get a journal entry of their own.
        records = [image.log_cut_removals(is_deleted), moved, records].concat();
    }
    Decision { records, answer: Answer::Deleted(results) }
}
