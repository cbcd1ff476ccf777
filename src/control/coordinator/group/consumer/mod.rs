//! Groups of the consumer protocol (KIP-848): the broker computes the assignment, and each member
//! converges on it through heartbeats.
//!
//! The group's state mirrors its records and is modified only by a [`Change`], which is one record.
//! Applying a change returns its inverse, in case the append fails.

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
use super::roster::Roster;
use crate::config::Assignor;
use crate::metadata::LogIndex;
use crate::types::{Timestamp, TopicPartition};

/// The epoch that a member sends to leave the group.
pub(super) const LEAVE_EPOCH: i32 = -1;
/// The member epoch with which a static member leaves temporarily. It stays in this epoch until it
/// returns.
pub(super) const AWAY_EPOCH: i32 = -2;

pub(super) type Partitions = BTreeSet<TopicPartition>;
/// Partitions, each with the epoch in which it was assigned to the member.
type Owned = ownership::Owned<TopicPartition>;
type Ownership = ownership::Ownership<TopicPartition>;

/// The `JoinGroup` fields of a member that uses the classic protocol.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct ClassicMember {
    pub(super) session_timeout: Duration,
    /// Name and metadata of each protocol, the preferred one first.
    pub(super) protocols: Vec<(String, Arc<[u8]>)>,
}

/// A member's subscription and client details, as the member reported them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Subscription {
    pub(super) instance_id: Option<String>,
    pub(super) rack_id: Option<String>,
    pub(super) client_id: String,
    pub(super) client_host: String,
    pub(super) rebalance_timeout: Duration,
    pub(super) topics: Arc<BTreeSet<String>>,
    /// Regular expression that subscribes to topics in addition to `topics`; never an empty string.
    pub(super) expression: Option<Arc<str>>,
    pub(super) assignor: Option<Assignor>,
    /// `None` for a member that uses the consumer protocol.
    pub(super) classic: Option<ClassicMember>,
}

/// The topics that a regular expression matched.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Resolved {
    pub(super) topics: BTreeSet<String>,
    /// Log index of the metadata image that the expression was matched against.
    pub(super) version: u64,
    pub(super) timestamp: Timestamp,
}

/// The group epoch, and the hash of the subscribed topics at that epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct GroupEpoch {
    pub(super) epoch: i32,
    pub(super) metadata_hash: i64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct ConsumerGroup {
    pub(super) id: Arc<str>,
    epoch: Option<GroupEpoch>,
    pub(super) roster: Roster<Subscription, TopicPartition>,
    expressions: BTreeMap<Arc<str>, Arc<Resolved>>,
    counts: Counts,
    /// Log index of the metadata image against which the hash of the subscribed topics was last
    /// checked.
    compared_with: Option<LogIndex>,
    resolution: Option<Resolution>,
}

impl ConsumerGroup {
    /// Whether the group has any record. All types are checked, because after log compaction a
    /// record of any type may be replayed first.
    pub(super) fn exists(&self) -> bool {
        self.epoch.is_some() || self.roster.exists() || !self.expressions.is_empty()
    }

    /// The member id that owns an instance id.
    pub(super) fn with_instance(&self, instance_id: &str) -> Option<&Arc<str>> {
        self.counts.instances.get(instance_id)
    }

    /// Whether any member subscribes to the topic, by name or by expression.
    pub(super) fn is_subscribed(&self, topic: &str) -> bool {
        self.counts.topics.contains_key(topic)
    }
}
