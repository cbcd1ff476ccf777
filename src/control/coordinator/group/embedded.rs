//! Decodes and encodes the subscriptions and assignments that classic consumers embed as opaque
//! bytes in `JoinGroup` and `SyncGroup`.

use std::collections::BTreeSet;

use super::consumer::Partitions;
use super::records::prefix;
use crate::metadata::Image;
use crate::protocol::messages::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicPartition as Named,
};
use crate::protocol::{Array, DecodeError, Message as _, Writer};
use crate::types::{CollectTree as _, PartitionIndex, TopicPartition};

/// The newest known version of the embedded format. Later versions only add fields at the end, so
/// they are decoded as this one.
const VERSION_MAX: i16 = 3;

/// A classic consumer's subscribed topics and owned partitions.
#[derive(Debug)]
pub(super) struct Subscription<'a> {
    pub(super) version: i16,
    pub(super) topics: BTreeSet<String>,
    pub(super) rack_id: Option<&'a str>,
    owned: Array<'a, Named<'a>>,
}

impl<'a> Subscription<'a> {
    pub(super) fn decode(metadata: &'a [u8]) -> Result<Self, DecodeError> {
        let (version, bytes) = prefix(metadata)?;
        let version = version.min(VERSION_MAX);
        let subscription = ConsumerProtocolSubscription::decode(bytes, version)?;
        Ok(Self {
            version,
            topics: subscription.topics.iter().map(str::to_owned).collect_tree(),
            rack_id: subscription.rack_id,
            owned: subscription.owned_partitions,
        })
    }

    /// The owned partitions, omitting topics that do not exist.
    pub(super) fn owned(&self, image: &Image) -> Partitions {
        existing(self.owned, image)
    }
}

/// Decodes a leader's assignment, omitting topics that do not exist. Returns `None` if a custom
/// assignor has added user data.
pub(super) fn assigned(
    assignment: &[u8],
    image: &Image,
) -> Result<Option<Partitions>, DecodeError> {
    if assignment.is_empty() {
        return Ok(Some(Partitions::new()));
    }
    let (version, bytes) = prefix(assignment)?;
    let assignment = ConsumerProtocolAssignment::decode(bytes, version.min(VERSION_MAX))?;
    let is_plain = assignment.user_data.is_none_or(<[u8]>::is_empty);
    Ok(is_plain.then(|| existing(assignment.assigned_partitions, image)))
}

fn existing(topics: Array<'_, Named<'_>>, image: &Image) -> Partitions {
    let known = topics.iter().filter_map(|named| Some((image.topic_named(named.topic)?, named)));
    let partitions = known.flat_map(|(topic, named)| {
        let indexes = named.partitions.iter().map(PartitionIndex::new);
        indexes.map(|partition| TopicPartition { topic: topic.id, partition })
    });
    partitions.collect_tree()
}

/// Encodes an assignment in the `version` of the consumer's subscription.
pub(super) fn assignment(partitions: &Partitions, version: i16, image: &Image) -> Vec<u8> {
    let mut topics: Vec<(&str, Vec<i32>)> = Vec::new();
    for TopicPartition { topic, partition } in partitions {
        let Some(topic) = image.topic(*topic) else { continue };
        if topics.last().is_none_or(|(name, _)| **name != *topic.name) {
            topics.push((&topic.name, Vec::new()));
        }
        topics.last_mut().expect("pushed above").1.push(partition.get());
    }
    let topics: Vec<Named<'_>> = topics
        .iter()
        .map(|(topic, partitions)| Named { topic, partitions: partitions.into() })
        .collect();
    let assigned_partitions = (&topics).into();
    let assignment = ConsumerProtocolAssignment { assigned_partitions, user_data: None };
    let mut writer = Writer::new();
    assignment.encode(version, &mut writer).expect("names of topics are short");
    let mut bytes = version.to_be_bytes().to_vec();
    bytes.extend_from_slice(writer.bytes());
    bytes
}
