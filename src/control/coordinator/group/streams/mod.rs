//! Streams groups (KIP-1071), whose members are the threads of a Kafka Streams application. The
//! members send the application's topology; the broker creates its internal topics and assigns its
//! tasks. Members converge on the assignment through heartbeats, as consumers do.
//!
//! The group's state mirrors its records and is modified only by a [`Change`], which is one record.

mod assignment;
mod assignor;
mod changes;
mod configuration;
mod describe;
mod endpoints;
mod heartbeat;
mod leaving;
mod offsets;
mod records;
mod request;
mod static_members;
mod tasks;
mod topology;

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) use self::changes::Change;
use self::configuration::Configuration;
pub(super) use self::records::decode;
pub use self::request::{
    DescribedStreamsGroup, DescribedStreamsMember, EndpointPartitions, StreamsHeartbeat,
    StreamsHeartbeatRequest, StreamsStatus,
};
use self::tasks::{Holders, Role, Task, TaskId};
pub use self::tasks::{MemberTasks, SubtopologyTasks};
pub use self::topology::{CopartitionGroup, InternalTopic, Subtopology, Topology};
use super::ownership;
use super::roster::Roster;
use super::timers::Timer;
use crate::metadata::LogIndex;

/// The protocol type and group type of streams groups.
pub(super) const STREAMS: &str = "streams";

type Ownership = ownership::Ownership<Task>;

/// A member's metadata, as the member reported it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Profile {
    instance_id: Option<String>,
    rack_id: Option<String>,
    client_id: String,
    client_host: String,
    rebalance_timeout: Duration,
    topology_epoch: i32,
    process_id: String,
    endpoint: Option<(String, u16)>,
    client_tags: BTreeMap<String, String>,
}

/// The group epoch, and the assignment's inputs at that epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct GroupEpoch {
    epoch: i32,
    metadata_hash: i64,
    /// The topology's epoch if all of its topics existed at this group epoch, otherwise -1.
    ready_epoch: i32,
    /// Standby replicas per task; `None` if the record does not have the setting.
    standby_replicas: Option<u32>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct StreamsGroup {
    id: Arc<str>,
    epoch: Option<GroupEpoch>,
    topology: Option<Arc<Topology>>,
    /// The subtopology that reads each topic.
    readers: Arc<BTreeMap<String, Arc<str>>>,
    pub(super) roster: Roster<Profile, Task>,
    holders: Holders,
    /// The topology's task and partition counts, cached with the log index of the metadata image
    /// that they were computed from.
    configured: Option<(LogIndex, Arc<Configuration>)>,
    /// The member that requested an application shutdown.
    shutdown_by: Option<Arc<str>>,
    /// Version of the group's interactive query endpoints. Increases whenever a member with an
    /// endpoint joins, leaves or gets different tasks.
    endpoint_epoch: i32,
}

impl StreamsGroup {
    /// Whether the group has any record. All types are checked, because after log compaction a
    /// record of any type may be replayed first.
    pub(super) fn exists(&self) -> bool {
        self.epoch.is_some() || self.topology.is_some() || self.roster.exists()
    }

    /// Whether the group has members and its topology reads the topic.
    pub(super) fn is_subscribed(&self, topic: &str) -> bool {
        !self.roster.is_empty() && self.readers.contains_key(topic)
    }

    /// The timer of the initial rebalance delay, during which a new group assigns no tasks.
    fn gathering(&self) -> Timer {
        Timer::Join(Arc::clone(&self.id))
    }
}
