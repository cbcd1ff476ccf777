/// Why a group, or a part of a request to it, is refused. Each is the Kafka code of the same name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum GroupError {
    /// The partition that holds the groups is still being read.
    CoordinatorLoadInProgress,
    /// The records could not be appended; the same request may succeed later.
    CoordinatorNotAvailable,
    /// Another broker coordinates the group.
    NotCoordinator,
    /// The group's name is empty where a group has members.
    InvalidGroupId,
    GroupIdNotFound,
    /// The group has members.
    NonEmptyGroup,
    /// The group is full (`group.max.size`).
    GroupMaxSizeReached,
    /// Somebody in the group subscribes to the topic.
    GroupSubscribedToTopic,
    /// The group is in another generation.
    IllegalGeneration,
    /// The member shares no protocol, or not the protocol type, with the group.
    InconsistentGroupProtocol,
    /// The session timeout is out of the limits.
    InvalidSessionTimeout,
    /// A member has to join under the id that the response names (KIP-394).
    MemberIdRequired,
    UnknownMemberId,
    /// Another member took over the instance id (KIP-345).
    FencedInstanceId,
    /// The member is in another epoch: it has to give up all it has, and join again.
    FencedMemberEpoch,
    /// The member commits or fetches offsets in an epoch that is not its own any more.
    StaleMemberEpoch,
    /// Another member has the instance id, and has not left.
    UnreleasedInstanceId,
    /// No assignor has that name (`group.consumer.assignors`).
    UnsupportedAssignor,
    /// The regular expression cannot be understood, or is too large.
    InvalidRegularExpression,
    /// The topology of a streams group can never work.
    StreamsInvalidTopology,
    /// The request needs a newer version: the member's protocol is not in this one.
    UnsupportedVersion,
    /// The group rebalances: join again.
    RebalanceInProgress,
    /// The text beside an offset is longer than `offset.metadata.max.bytes`.
    OffsetMetadataTooLarge,
    /// All the offsets of one commit do not fit a batch.
    InvalidCommitOffsetSize,
    /// A newer epoch of the transactional producer exists.
    InvalidProducerEpoch,
    /// The group's partition is not part of an open transaction of the producer.
    InvalidTxnState,
    /// The request contradicts itself or what the group can do.
    InvalidRequest,
    /// The records of the group do not fit a batch; nothing that a client can mend.
    UnknownServerError,
}

/// A refusal with what a person is told.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refused {
    /// Why.
    pub error: GroupError,
    /// The same in words, as Kafka's coordinator says it where it says something.
    pub message: String,
}

impl Refused {
    pub(super) fn new(error: GroupError, message: String) -> Self {
        Self { error, message }
    }

    pub(super) fn unknown_member(group: &str, id: &str) -> Self {
        let message = format!("Member {id} is not a member of group {group}.");
        Self::new(GroupError::UnknownMemberId, message)
    }
}
