use core::time::Duration;
use std::sync::Arc;

use super::change_records::by_topic;
use super::{
    ComparedOffsets, DescribedShareGroup, DescribedStreamsGroup, GroupError, Refused,
    ShareStateOutcome, StreamsHeartbeat,
};
use crate::config::Assignor;
use crate::metadata::Image;
use crate::types::{LeaderEpoch, Offset, PartitionIndex, TopicPartition, Uuid};

/// The response to the [`super::Request`] variant of the same name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Response {
    Join(Result<Joined, JoinRefused>),
    Sync(Result<Synced, GroupError>),
    Heartbeat(Result<(), GroupError>),
    /// `LeaveGroup` results in request order. Before version 3, the single member's error becomes
    /// the top-level error.
    Leave(Result<Vec<Left>, GroupError>),
    ConsumerHeartbeat(Result<ConsumerHeartbeat, Refused>),
    StreamsHeartbeat(Result<Box<StreamsHeartbeat>, Refused>),
    ShareHeartbeat(Result<ConsumerHeartbeat, Refused>),
    ChangeShareState(Result<ShareStateOutcome, Refused>),
    SharePartitions(Result<Vec<AssignedTopic>, GroupError>),
    /// `OffsetCommit` results in request order.
    Commit(Vec<CommittedTopic>),
    /// `OffsetFetch` results in request order.
    Fetch(Vec<FetchedGroup>),
    /// `OffsetDelete` results in request order.
    DeleteOffsets(Result<Vec<DeletedOffsets>, GroupError>),
    CopyOffsets(Result<ComparedOffsets, GroupError>),
    /// `DescribeGroups` results in request order.
    Describe(Vec<DescribedGroup>),
    /// `ConsumerGroupDescribe` results in request order.
    DescribeConsumers(Vec<(String, Result<DescribedConsumerGroup, Refused>)>),
    /// `StreamsGroupDescribe` results in request order.
    DescribeStreams(Vec<(String, Result<DescribedStreamsGroup, Refused>)>),
    /// `ShareGroupDescribe` results in request order.
    DescribeShares(Vec<(String, Result<DescribedShareGroup, Refused>)>),
    List(Result<Vec<ListedGroup>, GroupError>),
    /// `DeleteGroups` results in request order.
    Delete(Vec<(String, Result<(), GroupError>)>),
}

/// A successful `JoinGroup` response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Joined {
    pub generation: i32,
    pub protocol_type: Option<String>,
    /// The chosen protocol.
    pub protocol: Option<String>,
    /// The leader's member id.
    pub leader: String,
    pub member_id: String,
    /// Tells the leader that the assignment is unchanged and need not be computed (KIP-814).
    pub skip_assignment: bool,
    /// The members to compute an assignment for. Empty except for the leader.
    pub members: Vec<JoinedMember>,
}

/// A member as listed in the leader's `JoinGroup` response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JoinedMember {
    pub member_id: String,
    /// Set for a static member.
    pub instance_id: Option<String>,
    /// The member's metadata for the chosen protocol.
    pub metadata: Arc<[u8]>,
}

/// A failed `JoinGroup` response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JoinRefused {
    pub error: GroupError,
    /// The member id to return: the newly assigned one with `MemberIdRequired`, otherwise the one
    /// from the request. On the wire, a failed response also has generation -1 and an empty leader.
    pub member_id: String,
}

/// A successful `SyncGroup` response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Synced {
    pub protocol_type: Option<String>,
    /// The chosen protocol.
    pub protocol: Option<String>,
    /// The leader's assignment for this member; empty if the leader omitted the member.
    pub assignment: Arc<[u8]>,
}

/// The `LeaveGroup` result for one member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Left {
    /// Echoed from the request.
    pub member_id: String,
    /// Echoed from the request.
    pub instance_id: Option<String>,
    pub result: Result<(), GroupError>,
}

/// A successful `ConsumerGroupHeartbeat` or `ShareGroupHeartbeat` response.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ConsumerHeartbeat {
    pub member_id: String,
    /// The epoch for the next heartbeat, or the request's epoch if the member left.
    pub epoch: i32,
    /// Time until the next heartbeat; zero if the member left.
    pub heartbeat_interval: Duration,
    /// The member's full assignment; `None` if it is unchanged.
    pub assignment: Option<Vec<TopicPartition>>,
}

/// The `OffsetCommit` results for one topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CommittedTopic {
    /// Echoed from the request.
    pub name: String,
    /// Echoed from the request.
    pub id: Uuid,
    pub partitions: Vec<(PartitionIndex, Result<(), GroupError>)>,
}

/// A group's committed offsets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchedGroup {
    pub group: String,
    /// The offsets by topic. For a group that does not exist, this is `Ok` without offsets.
    pub topics: Result<Vec<FetchedTopic>, GroupError>,
}

/// A topic's committed offsets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchedTopic {
    pub name: String,
    /// Echoed from the request. In a list of all topics it is zero only for a deleted topic.
    pub id: Uuid,
    /// In request order, or by partition index if the request was for all topics.
    pub partitions: Vec<FetchedPartition>,
}

/// A partition's committed offset.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchedPartition {
    pub partition: PartitionIndex,
    /// The next offset to consume; `None` if nothing is committed (-1 on the wire).
    pub offset: Option<Offset>,
    /// The leader epoch of the last consumed record, or unknown.
    pub leader_epoch: LeaderEpoch,
    /// The text that the client stored with the offset; empty if there is none.
    pub metadata: String,
    /// The offset is withheld, because the request requires stable offsets and an open transaction
    /// may change this one.
    pub is_unstable: bool,
}

/// The `OffsetDelete` results for one topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeletedOffsets {
    pub name: String,
    /// The result for each partition; `Ok` even if it had no committed offset.
    pub partitions: Vec<(PartitionIndex, Result<(), GroupError>)>,
}

/// The `DescribeGroups` result for one group.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DescribedGroup {
    pub group: String,
    /// [`GroupError::GroupIdNotFound`] if the group does not exist. Clients get that error and
    /// `message` from version 6 on; older versions get the state `Dead` without an error.
    pub error: Option<GroupError>,
    /// The error message (version 6).
    pub message: Option<String>,
    pub state: GroupState,
    /// Empty if the group never had a member.
    pub protocol_type: String,
    /// The chosen protocol, empty unless the group is stable.
    pub protocol: String,
    /// Sorted by member id.
    pub members: Vec<DescribedMember>,
}

/// A member in a `DescribeGroups` result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedMember {
    pub member_id: String,
    /// Set for a static member.
    pub instance_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    /// The member's metadata for the chosen protocol; empty unless the group is stable.
    pub metadata: Arc<[u8]>,
    /// Empty unless the group is stable.
    pub assignment: Arc<[u8]>,
}

/// The `ConsumerGroupDescribe` result for one group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedConsumerGroup {
    pub state: GroupState,
    /// The group epoch, which increases when members or their topics change.
    pub epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub target_epoch: i32,
    pub assignor: Assignor,
    /// Sorted by member id.
    pub members: Vec<DescribedConsumer>,
}

/// A member in a `ConsumerGroupDescribe` result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedConsumer {
    pub member_id: String,
    /// Set for a static member.
    pub instance_id: Option<String>,
    pub rack_id: Option<String>,
    pub epoch: i32,
    pub client_id: String,
    pub client_host: String,
    /// The topics that the member subscribes to by name.
    pub topics: Vec<String>,
    /// The subscribed regular expression; empty if there is none.
    pub expression: String,
    /// The current assignment, including partitions that are still being revoked.
    pub assigned: Vec<AssignedTopic>,
    pub target: Vec<AssignedTopic>,
    /// Whether the member uses the classic protocol.
    pub is_classic: bool,
}

/// The partitions of one topic in a member's assignment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AssignedTopic {
    pub id: Uuid,
    pub name: String,
    /// Partition indexes, as plain integers for the response.
    pub partitions: Vec<i32>,
}

impl AssignedTopic {
    /// Groups sorted partitions by topic, and omits deleted topics.
    pub(super) fn list<'a>(
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
        image: &Image,
    ) -> Vec<Self> {
        let lists = by_topic(partitions.into_iter().map(|partition| (*partition, 0)));
        let named = |(id, partitions, _)| {
            Some(Self { id, name: image.topic(id)?.name.to_string(), partitions })
        };
        lists.into_iter().filter_map(named).collect()
    }
}

/// A group in a `ListGroups` response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListedGroup {
    pub group: String,
    /// Empty if the group never had a member.
    pub protocol_type: String,
    pub state: GroupState,
    /// The group type in Kafka's spelling: `classic`, `consumer`, `streams` or `share`.
    pub kind: &'static str,
}

/// A group's state, as reported to clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum GroupState {
    /// The group has no members, but may have offsets.
    #[default]
    Empty,
    /// Members are joining for the next generation.
    PreparingRebalance,
    /// All members have joined; the leader's assignment is not durable yet.
    CompletingRebalance,
    /// Each member has its assignment.
    Stable,
    /// Consumer and streams groups: the broker has yet to compute a new target assignment.
    Assigning,
    /// Consumer and streams groups: some members have not yet reached their target assignment.
    Reconciling,
    /// Streams groups: required topics are missing or have the wrong partition count.
    NotReady,
    Dead,
}

impl GroupState {
    /// The name as Kafka spells it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::NotReady => "NotReady",
            Self::Dead => "Dead",
        }
    }
}
