//! What members of streams groups ask and are told.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::tasks::{MemberTasks, SubtopologyTasks};
use super::topology::{InternalTopic, Topology};
use crate::coordinator::group::GroupState;

/// Joins a streams group, stays in it, or leaves it (KIP-1071). What is none has not changed since the
/// last heartbeat.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StreamsHeartbeatRequest {
    pub group: String,
    /// The member, who makes its id itself.
    pub member_id: String,
    /// The epoch that the member is in; 0 to join, -1 to leave.
    pub epoch: i32,
    /// What the member was told last of where others are.
    pub endpoint_epoch: i32,
    /// The lasting name of a static member, which these groups do not have yet.
    pub instance_id: Option<String>,
    /// Where the client is.
    pub rack_id: Option<String>,
    /// The header's client id.
    pub client_id: String,
    /// The client's address as Kafka shows it: a slash and the IP address.
    pub client_host: String,
    /// How long the member may take to give up tasks.
    pub rebalance_timeout: Option<Duration>,
    /// What the application consists of; only from who joins.
    pub topology: Option<Arc<Topology>>,
    /// The tasks that it has: all three or none.
    pub active: Option<Vec<SubtopologyTasks>>,
    /// The same.
    pub standby: Option<Vec<SubtopologyTasks>>,
    /// The same.
    pub warmup: Option<Vec<SubtopologyTasks>>,
    /// Names the process: its threads share a directory.
    pub process_id: Option<String>,
    /// Where others can ask the process for its state.
    pub endpoint: Option<(String, u16)>,
    /// What the process says of where it is.
    pub client_tags: Option<BTreeMap<String, String>>,
    /// It says how far tasks are, which these groups do not ask for yet.
    pub has_task_offsets: bool,
    /// All members shall end.
    pub shutdown: bool,
}

/// What stands against an application's work.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum StreamsStatus {
    /// The member has an older version of the application than others.
    StaleTopology,
    /// Topics that it reads are missing.
    MissingSourceTopics,
    /// Topics have other numbers of partitions than it needs.
    IncorrectlyPartitionedTopics,
    /// Its own topics are missing. They are about to be created.
    MissingInternalTopics,
    /// A member wants all to end.
    ShutdownApplication,
    /// Tasks are assigned a little later.
    AssignmentDelayed,
}

/// A member is in its group, or has left it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamsHeartbeat {
    pub member_id: String,
    /// The epoch to come back with; that of the request when it left.
    pub epoch: i32,
    /// When to come back; zero when it left.
    pub heartbeat_interval: Duration,
    /// What stands against its work, and the same in words.
    pub statuses: Vec<(StreamsStatus, String)>,
    /// Everything that the member is to have; none if that is as before.
    pub tasks: Option<MemberTasks>,
    /// Counts changes of where others are.
    pub endpoint_epoch: i32,
    /// Where others are, if the member does not know.
    pub endpoints: Option<Vec<EndpointPartitions>>,
    /// Topics to be created for the application.
    pub missing_topics: Vec<InternalTopic>,
}

/// What can be asked for at a process.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EndpointPartitions {
    pub endpoint: (String, u16),
    /// The partitions that it works on, by topic.
    pub active: Vec<(String, Vec<i32>)>,
    /// Those of which it has a copy of the state.
    pub standby: Vec<(String, Vec<i32>)>,
}

/// A streams group, described.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedStreamsGroup {
    pub state: GroupState,
    /// How often members and topics have changed.
    pub epoch: i32,
    /// The epoch that tasks were last assigned for.
    pub target_epoch: i32,
    /// What the application consists of; with the numbers of partitions if all topics are there.
    pub topology: Option<Topology>,
    /// Its members by member id.
    pub members: Vec<DescribedStreamsMember>,
}

/// A member of a streams group, described.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedStreamsMember {
    pub member_id: String,
    pub epoch: i32,
    /// Where the client is.
    pub rack_id: Option<String>,
    pub client_id: String,
    /// Its address.
    pub client_host: String,
    /// The version of the application that it has.
    pub topology_epoch: i32,
    pub process_id: String,
    /// Where others can ask the process for its state.
    pub endpoint: Option<(String, u16)>,
    /// What the process says of where it is.
    pub client_tags: BTreeMap<String, String>,
    pub assigned: MemberTasks,
    pub target: MemberTasks,
}
