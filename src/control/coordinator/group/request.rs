use core::time::Duration;
use std::sync::Arc;

use super::{OffsetCopy, TopicScreen, TransactionalProducer};
use super::{ShareHeartbeatRequest, ShareStateChange, StreamsHeartbeatRequest};
use crate::types::{LeaderEpoch, Offset, PartitionIndex, TopicPartition, Uuid};

/// A request to the coordinator of one partition of `__consumer_offsets`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    Join(JoinRequest),
    Sync(SyncRequest),
    Heartbeat(HeartbeatRequest),
    Leave(LeaveRequest),
    ConsumerHeartbeat(ConsumerHeartbeatRequest),
    /// `ConsumerGroupHeartbeat` from a client that may not be allowed to describe every topic.
    ScreenedHeartbeat(ConsumerHeartbeatRequest, Box<TopicScreen>),
    StreamsHeartbeat(Box<StreamsHeartbeatRequest>),
    ShareHeartbeat(ShareHeartbeatRequest),
    ChangeShareState {
        group: String,
        change: ShareStateChange,
    },
    /// The initialized partitions of a share group; none for any other group id.
    SharePartitions {
        group: String,
    },
    /// OffsetCommit.
    Commit(CommitRequest),
    /// `TxnOffsetCommit`, with the same response as `OffsetCommit`. The caller has verified that
    /// this partition is part of the producer's transaction.
    CommitInTransaction(CommitRequest, TransactionalProducer),
    /// `OffsetFetch`, limited to this coordinator's groups.
    Fetch(FetchRequest),
    DeleteOffsets(DeleteOffsetsRequest),
    /// Offsets from the source of a mirror.
    CopyOffsets(OffsetCopy),
    /// `DescribeGroups`, limited to this coordinator's groups.
    Describe {
        groups: Vec<String>,
    },
    /// `ConsumerGroupDescribe`, limited to this coordinator's groups.
    DescribeConsumers {
        groups: Vec<String>,
    },
    /// `StreamsGroupDescribe`, limited to this coordinator's groups.
    DescribeStreams {
        groups: Vec<String>,
    },
    /// `ShareGroupDescribe`, limited to this coordinator's groups.
    DescribeShares {
        groups: Vec<String>,
    },
    List(ListRequest),
    /// `DeleteGroups`, limited to this coordinator's groups.
    Delete {
        groups: Vec<String>,
    },
}

/// `JoinGroup`: joins a group, or rejoins it for the next generation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JoinRequest {
    pub group: String,
    /// The member's id; empty if it has none yet.
    pub member_id: String,
    /// Set for a static member (KIP-345).
    pub instance_id: Option<String>,
    /// The client id from the request header.
    pub client_id: String,
    /// The client's address in Kafka's format: a slash and the IP address.
    pub client_host: String,
    /// How long the member may go without a heartbeat.
    pub session_timeout: Duration,
    /// How long a rebalance waits for the member. In version 0 this is the session timeout.
    pub rebalance_timeout: Duration,
    /// The kind of group, such as `consumer` or `connect`.
    pub protocol_type: String,
    /// Name and metadata of each protocol that the member supports, in order of preference.
    pub protocols: Vec<(String, Arc<[u8]>)>,
    /// The reason for joining, for logging (version 8).
    pub reason: Option<String>,
    /// Whether the client supports being told its member id in an error response, and then joining
    /// again with that id (version 4 and later, KIP-394).
    pub takes_member_id: bool,
    /// Whether the client supports skipping the assignment as leader (version 9, KIP-814).
    pub can_skip_assignment: bool,
}

/// `SyncGroup`: fetches the member's assignment. The leader's request carries all assignments.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SyncRequest {
    pub group: String,
    /// The generation that the member joined.
    pub generation: i32,
    pub member_id: String,
    /// Set for a static member.
    pub instance_id: Option<String>,
    /// The protocol type that the member expects; `None` before version 5.
    pub protocol_type: Option<String>,
    /// The protocol that the member expects; `None` before version 5.
    pub protocol: Option<String>,
    /// Member ids and their assignments. Only the leader sends them.
    pub assignments: Vec<(String, Arc<[u8]>)>,
}

/// `Heartbeat`: renews a member's session.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HeartbeatRequest {
    pub group: String,
    pub generation: i32,
    pub member_id: String,
    /// Set for a static member.
    pub instance_id: Option<String>,
}

/// `LeaveGroup`: removes members from a group. Before version 3, the request has exactly one member
/// and no instance id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaveRequest {
    pub group: String,
    pub members: Vec<LeavingMember>,
}

/// A member that leaves, or that an admin client removes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeavingMember {
    /// May be empty if `instance_id` is set.
    pub member_id: String,
    /// Set for a static member.
    pub instance_id: Option<String>,
    /// The reason for leaving, for logging (version 5).
    pub reason: Option<String>,
}

/// `ConsumerGroupHeartbeat` (KIP-848): joins a group, renews the session, or leaves. Fields that
/// are `None` have not changed since the last heartbeat.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsumerHeartbeatRequest {
    pub group: String,
    /// May be empty when a member joins with version 0.
    pub member_id: String,
    /// The member's epoch; 0 to join, -1 to leave, -2 to leave temporarily as a static member.
    pub epoch: i32,
    /// Set for a static member.
    pub instance_id: Option<String>,
    pub rack_id: Option<String>,
    /// The client id from the request header.
    pub client_id: String,
    /// The client's address in Kafka's format: a slash and the IP address.
    pub client_host: String,
    /// How long the member may take to revoke partitions.
    pub rebalance_timeout: Option<Duration>,
    /// Names of the subscribed topics.
    pub topics: Option<Vec<String>>,
    /// RE2 expression for subscribed topics (version 1); an empty string clears it.
    pub expression: Option<String>,
    /// The member's preferred server-side assignor.
    pub assignor: Option<String>,
    pub owned: Option<Vec<TopicPartition>>,
    /// Whether the client generates its own member id (version 1).
    pub makes_member_id: bool,
}

/// `OffsetCommit` or `TxnOffsetCommit`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CommitRequest {
    pub group: String,
    /// The member's generation or epoch; -1 if the client is not a member.
    pub generation: i32,
    /// Whether the request version supports the member epochs of KIP-848 (version 9 and later).
    pub knows_epochs: bool,
    /// Empty if the client is not a member.
    pub member_id: String,
    /// Set for a static member.
    pub instance_id: Option<String>,
    /// How long to keep the offsets (versions 2 to 4); `None` for the broker's default.
    pub retention: Option<Duration>,
    pub topics: Vec<CommitTopic>,
}

impl CommitRequest {
    /// Whether the request names no member.
    pub(super) fn is_anonymous(&self) -> bool {
        self.generation < 0 && self.member_id.is_empty() && self.instance_id.is_none()
    }
}

/// The offsets to commit for one topic. The caller has checked that the topic exists.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CommitTopic {
    pub name: String,
    /// Zero if the client identified the topic by name (before version 10).
    pub id: Uuid,
    pub partitions: Vec<CommitPartition>,
}

/// A partition's offset to commit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CommitPartition {
    pub partition: PartitionIndex,
    /// The next offset to consume.
    pub offset: Offset,
    /// The leader epoch of the last consumed record, or unknown.
    pub leader_epoch: LeaderEpoch,
    /// Opaque text that the client stores with the offset.
    pub metadata: Option<String>,
}

/// `OffsetFetch`: reads committed offsets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchRequest {
    pub groups: Vec<FetchGroup>,
    /// Whether to withhold offsets that an open transaction may change (KIP-447).
    pub require_stable: bool,
}

/// The part of an `OffsetFetch` request for one group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchGroup {
    pub group: String,
    /// The requesting member (version 9); `None` or empty if the client is not a member.
    pub member_id: Option<String>,
    /// The member's epoch (version 9); -1 if the client is not a member.
    pub member_epoch: i32,
    /// `None` requests all topics that have offsets.
    pub topics: Option<Vec<FetchTopic>>,
}

/// The part of an `OffsetFetch` request for one topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchTopic {
    pub name: String,
    /// The topic id, or zero if the client identified the topic by name (before version 10). If it
    /// is set, offsets committed under a different topic id are not returned.
    pub id: Uuid,
    pub partitions: Vec<PartitionIndex>,
}

/// `OffsetDelete`: deletes offsets of topics that no member subscribes to (KIP-496).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeleteOffsetsRequest {
    pub group: String,
    /// Topic names and their partitions.
    pub topics: Vec<(String, Vec<PartitionIndex>)>,
}

/// The filters of a `ListGroups` request.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ListRequest {
    /// State names to include, case-insensitive; empty for all.
    pub states: Vec<String>,
    /// Group types to include, case-insensitive; empty for all.
    pub types: Vec<String>,
}
