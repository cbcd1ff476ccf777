/// Errors for a group request or a part of it. Each maps to the Kafka error code of the same name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum GroupError {
    /// The coordinator is still loading its partition.
    CoordinatorLoadInProgress,
    /// The records could not be appended; the same request may succeed later.
    CoordinatorNotAvailable,
    /// Another broker coordinates the group.
    NotCoordinator,
    /// The group id is empty in a membership request.
    InvalidGroupId,
    GroupIdNotFound,
    /// The group has members.
    NonEmptyGroup,
    /// The group is a share group, which takes no commits and is deleted only by
    /// [`super::ShareStateChange::DeleteGroup`]. Clients get `GROUP_ID_NOT_FOUND`.
    IsShareGroup,
    /// The group is full (`group.max.size`).
    GroupMaxSizeReached,
    /// A member of the group subscribes to the topic.
    GroupSubscribedToTopic,
    /// The request's generation is not the group's current one.
    IllegalGeneration,
    /// The member's protocol type differs from the group's, or they have no protocol in common.
    InconsistentGroupProtocol,
    /// The session timeout is outside the allowed range.
    InvalidSessionTimeout,
    /// The member must rejoin with the member id in the response (KIP-394).
    MemberIdRequired,
    UnknownMemberId,
    /// Another member took over the instance id (KIP-345).
    FencedInstanceId,
    /// The member's epoch is invalid: it must give up its partitions and rejoin.
    FencedMemberEpoch,
    /// The member commits or fetches offsets with an outdated epoch.
    StaleMemberEpoch,
    /// The instance id belongs to another member that has not left.
    UnreleasedInstanceId,
    /// The assignor is not in `group.consumer.assignors`.
    UnsupportedAssignor,
    /// The regular expression is invalid or too large.
    InvalidRegularExpression,
    /// The topology of a streams group is invalid.
    StreamsInvalidTopology,
    /// The request version is too old for the member's group protocol.
    UnsupportedVersion,
    /// The group is rebalancing: the member must rejoin.
    RebalanceInProgress,
    /// An offset's metadata is longer than `offset.metadata.max.bytes`.
    OffsetMetadataTooLarge,
    /// The offsets of one commit do not fit into a batch.
    InvalidCommitOffsetSize,
    /// A newer epoch of the transactional producer exists.
    InvalidProducerEpoch,
    /// The group's partition of `__consumer_offsets` is not part of an open transaction of the
    /// producer.
    InvalidTxnState,
    /// The request is inconsistent, or asks for something that the group does not support.
    InvalidRequest,
    /// The client lacks a permission on the group.
    GroupAuthorizationFailed,
    /// The client may not describe one of the group's topics.
    TopicAuthorizationFailed,
    /// The group's records do not fit into a batch. The client cannot fix this.
    UnknownServerError,
}

/// An error code with a human-readable message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refused {
    pub error: GroupError,
    /// The error message, in the wording of Kafka's coordinator if that has one.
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

    /// `subject` starts the message, which Kafka words differently for each API.
    pub(super) fn not_found(subject: &str, id: &str) -> Self {
        Self::new(GroupError::GroupIdNotFound, format!("{subject} {id} not found."))
    }

    pub(super) fn not_of_kind(kind: &str, id: &str) -> Self {
        Self::new(GroupError::GroupIdNotFound, format!("Group {id} is not a {kind} group."))
    }
}
