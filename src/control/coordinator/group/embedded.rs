//! Decodes and encodes the subscriptions and assignments that classic consumers embed as opaque
//! bytes in `JoinGroup` and `SyncGroup`.

use std::collections::BTreeSet;

use super::consumer::Partitions;
use super::records::{encode, prefix};
use super::{AssignedTopic, change_records};
use crate::metadata::Image;
use crate::protocol::messages::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicPartition as Named,
};
use crate::protocol::{Array, DecodeError, Message as _};
use crate::types::CollectTree as _;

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
    known.flat_map(|(topic, it)| change_records::partitions(topic.id, it.partitions)).collect_tree()
}

/// Encodes an assignment in the `version` of the consumer's subscription.
pub(super) fn assignment(partitions: &Partitions, version: i16, image: &Image) -> Vec<u8> {
    let lists = AssignedTopic::list(partitions, image);
    let topics =
        lists.iter().map(|it| Named { topic: &it.name, partitions: (&it.partitions).into() });
    let topics: Vec<_> = topics.collect();
    let assigned_partitions = (&topics).into();
    let assignment = ConsumerProtocolAssignment { assigned_partitions, user_data: None };
    encode(version, &assignment, version)
}
