//! The members of a group that speak the consumer protocol (KIP-848): the broker assigns, and each
//! member follows by its heartbeats.
//!
//! The state is what its records say, and nothing changes it but a [`Change`], which is a record. A
//! change gives back what undoes it, for the case that the log does not take the record.

mod assignment;
mod assignors;
mod changes;
mod classic_members;
mod counts;
mod describe;
mod expressions;
mod heartbeat;
mod leaving;
mod offsets;
mod records;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) use self::changes::Change;
use self::counts::Counts;
use self::expressions::Resolution;
pub(super) use self::records::decode;
use super::ownership;
use super::roster::{FIRST_EPOCH, Roster};
use crate::config::Assignor;
use crate::metadata::LogIndex;
use crate::types::{Timestamp, TopicPartition};

/// The epoch by which a member leaves.
pub(super) const LEAVE_EPOCH: i32 = -1;
/// The epoch by which a static member leaves for a while, and its epoch until it is back.
pub(super) const AWAY_EPOCH: i32 = -2;

pub(super) type Partitions = BTreeSet<TopicPartition>;
/// Partitions, each with the epoch in which the member got it.
type Owned = ownership::Owned<TopicPartition>;
type Ownership = ownership::Ownership<TopicPartition>;

/// What a member that speaks the classic protocol has said of itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct ClassicMember {
    pub(super) session_timeout: Duration,
    /// Name and metadata of each protocol, the preferred one first.
    pub(super) protocols: Vec<(String, Arc<[u8]>)>,
}

/// What a member has said of itself.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Subscription {
    pub(super) instance_id: Option<String>,
    pub(super) rack_id: Option<String>,
    pub(super) client_id: String,
    pub(super) client_host: String,
    pub(super) rebalance_timeout: Duration,
    pub(super) topics: Arc<BTreeSet<String>>,
    /// The pattern of others; never empty.
    pub(super) expression: Option<Arc<str>>,
    pub(super) assignor: Option<Assignor>,
    /// None for a member of the consumer protocol.
    pub(super) classic: Option<ClassicMember>,
}

/// The topics that a regular expression matched.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Resolved {
    pub(super) topics: BTreeSet<String>,
    /// The metadata that was looked at.
    pub(super) version: u64,
    pub(super) timestamp: Timestamp,
}

/// How often the members have changed, and what the topics were then.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct GroupEpoch {
    pub(super) epoch: i32,
    pub(super) metadata_hash: i64,
}

#[derive(Clone, Debug)]
pub(super) struct ConsumerGroup {
    pub(super) id: Arc<str>,
    epoch: Option<GroupEpoch>,
    pub(super) roster: Roster<Subscription, TopicPartition>,
    expressions: BTreeMap<Arc<str>, Arc<Resolved>>,
    counts: Counts,
    /// The metadata that the group's hash was last compared with.
    compared_with: Option<LogIndex>,
    resolution: Option<Resolution>,
}

impl ConsumerGroup {
    pub(super) fn new(id: Arc<str>) -> Self {
        Self {
            id,
            epoch: None,
            roster: Roster::default(),
            expressions: BTreeMap::new(),
            counts: Counts::default(),
            compared_with: None,
            resolution: None,
        }
    }

    pub(super) fn epoch(&self) -> i32 {
        self.epoch.map_or(FIRST_EPOCH, |epoch| epoch.epoch)
    }

    /// Whether the log says anything of it. Of a compacted log any record may be the first.
    pub(super) fn exists(&self) -> bool {
        self.epoch.is_some() || self.roster.exists() || !self.expressions.is_empty()
    }

    /// The member that has a lasting name.
    pub(super) fn with_instance(&self, instance_id: &str) -> Option<&Arc<str>> {
        self.counts.instances.get(instance_id)
    }

    /// Whether a member wants a topic, by name or by expression.
    pub(super) fn is_subscribed(&self, topic: &str) -> bool {
        self.counts.topics.contains_key(topic)
    }
}
