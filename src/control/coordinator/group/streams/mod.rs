//! Streams groups (KIP-1071): the members are the threads of a Kafka Streams application. They say what
//! the application consists of; the broker has the topics made that it needs for itself, and assigns its
//! tasks. Each member follows by its heartbeats, as consumers do.
//!
//! The state is what its records say, and nothing changes it but a [`Change`], which is a record.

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
use super::roster::{FIRST_EPOCH, Roster};
use super::timers::Timer;
use crate::metadata::LogIndex;

/// The protocol type and the kind of these groups.
pub(super) const STREAMS: &str = "streams";

type Ownership = ownership::Ownership<Task>;

/// What a member has said of itself.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Profile {
    rack_id: Option<String>,
    client_id: String,
    client_host: String,
    rebalance_timeout: Duration,
    topology_epoch: i32,
    process_id: String,
    endpoint: Option<(String, u16)>,
    client_tags: BTreeMap<String, String>,
}

/// How often members and topics have changed, and what tasks were assigned for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct GroupEpoch {
    epoch: i32,
    metadata_hash: i64,
    /// The topology whose topics were all there; -1 for none.
    ready_epoch: i32,
    /// Standby copies of each task; none where no record says so.
    standby_replicas: Option<u32>,
}

#[derive(Clone, Debug)]
pub(super) struct StreamsGroup {
    id: Arc<str>,
    epoch: Option<GroupEpoch>,
    topology: Option<Arc<Topology>>,
    /// Which subtopology reads each topic.
    readers: Arc<BTreeMap<String, Arc<str>>>,
    pub(super) roster: Roster<Profile, Task>,
    holders: Holders,
    /// The topology against the topics of an image.
    configured: Option<(LogIndex, Arc<Configuration>)>,
    /// The member that wants all to end.
    shutdown_by: Option<Arc<str>>,
    /// How often it has changed where members with an endpoint are, and what they have.
    endpoint_epoch: i32,
}

impl StreamsGroup {
    pub(super) fn new(id: Arc<str>) -> Self {
        Self {
            id,
            epoch: None,
            topology: None,
            readers: Arc::default(),
            roster: Roster::default(),
            holders: Holders::default(),
            configured: None,
            shutdown_by: None,
            endpoint_epoch: 0,
        }
    }

    pub(super) fn epoch(&self) -> i32 {
        self.epoch.map_or(FIRST_EPOCH, |epoch| epoch.epoch)
    }

    /// Whether the log says anything of it. Of a compacted log any record may be the first.
    pub(super) fn exists(&self) -> bool {
        self.epoch.is_some() || self.topology.is_some() || self.roster.exists()
    }

    /// Whether a member reads a topic.
    pub(super) fn is_subscribed(&self, topic: &str) -> bool {
        !self.roster.is_empty() && self.readers.contains_key(topic)
    }

    /// A new group waits for more members before it assigns tasks.
    fn gathering(&self) -> Timer {
        Timer::Join(Arc::clone(&self.id))
    }
}
