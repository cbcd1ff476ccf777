//! Share groups (KIP-932). The broker assigns partitions, and several members may have the same
//! one, so a member gets its target assignment at once and revokes nothing.
//!
//! As in a consumer group, the state mirrors the records and is modified only by a [`Change`]. The
//! offsets are not here but at the share coordinators. The group records which partitions have
//! state there (`catalog.rs`), and creates and deletes that state (`state_job.rs`).

mod assignor;
mod catalog;
mod changes;
mod describe;
mod heartbeat;
mod records;
mod request;
mod state_changes;
mod state_job;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::catalog::StateCatalog;
pub(super) use self::changes::Change;
pub(super) use self::records::decode;
pub use self::request::{
    DescribedShareGroup, DescribedShareMember, ShareHeartbeatRequest, ShareStateChange,
    ShareStateOutcome,
};
pub use self::state_job::StateCall;
pub(super) use self::state_job::StateJob;
use super::consumer::GroupEpoch;
use super::roster::Roster;
use crate::metadata::LogIndex;
use crate::types::{CollectTree as _, Instant, TopicPartition, Uuid};

/// The group type and the protocol type of share groups.
pub(super) const SHARE: &str = "share";

/// A member's subscription and client details, as the member reported them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct ShareMember {
    rack_id: Option<String>,
    client_id: String,
    client_host: String,
    topics: Arc<BTreeSet<String>>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct ShareGroup {
    id: Arc<str>,
    epoch: Option<GroupEpoch>,
    pub(super) roster: Roster<ShareMember, TopicPartition>,
    catalog: Option<Arc<StateCatalog>>,
    /// Log index of a metadata image in which every subscribed partition was initialized and
    /// assigned. While that image is current, a heartbeat need not look at any partition.
    settled_at: Option<LogIndex>,
    /// After a failed initialization, the next one does not start before this time.
    initialize_from: Instant,
    /// The number of partitions that each topic had when the group got its first state for it.
    /// Kafka's records have no field for this, so a new coordinator starts without it.
    first_partition_counts: BTreeMap<Uuid, usize>,
}

impl ShareGroup {
    /// Whether the group has any record. After log compaction, any type may be replayed first.
    pub(super) fn exists(&self) -> bool {
        self.epoch.is_some() || self.roster.exists() || self.catalog.is_some()
    }

    pub(super) fn is_subscribed(&self, topic: &str) -> bool {
        self.roster.members.values().any(|member| member.topics.contains(topic))
    }

    fn subscribed_topics(&self) -> BTreeSet<&String> {
        self.roster.members.values().flat_map(|member| member.topics.iter()).collect_tree()
    }
}
