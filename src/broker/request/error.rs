//! Maps internal errors to Kafka error codes.

use std::borrow::Cow;

use crate::controller::{
    AlterSettingsError, CreatePartitionsError, CreateTopicError, DeleteTopicError,
    FeatureUpdateError, InvalidAssignment, MovePartitionError,
};
use crate::coordinator::group::{GroupError, Refused};
use crate::coordinator::transaction::TransactionError;
use crate::partitions::AskError;
use crate::partitions::fetch_session::SessionError;
use crate::protocol::{ApiKey, ErrorCode};
use crate::record::Invalid;
use crate::store::{AppendBarrier, AppendError};

type Message = Cow<'static, str>;

/// Returns the error code and message for an invalid batch.
pub(crate) fn invalid_batch_code(invalid: Invalid) -> (ErrorCode, Message) {
    use ErrorCode::InvalidRecord;
    let (code, text) = match invalid {
        Invalid::Incomplete => (InvalidRecord, "there is no complete record batch"),
        Invalid::MoreThanOneBatch => {
            (InvalidRecord, "a partition's records are more than one batch")
        }
        Invalid::OldFormat => (
            InvalidRecord,
            "message formats 0 and 1 are not accepted: use a client that writes format 2",
        ),
        Invalid::UnknownFormat => (ErrorCode::CorruptMessage, "there is no such message format"),
        Invalid::Length => (ErrorCode::CorruptMessage, "no batch has this length"),
        Invalid::CodecNotAllowed => (
            ErrorCode::UnsupportedCompressionType,
            "zstd needs version 7 or later of the Produce request",
        ),
        Invalid::UnknownCodec => {
            (ErrorCode::UnsupportedCompressionType, "there is no such compression codec")
        }
        Invalid::BaseOffset => (InvalidRecord, "the base offset of a batch must be 0"),
        Invalid::TooLarge => {
            (ErrorCode::MessageTooLarge, "the batch is larger than the topic's max.message.bytes")
        }
        Invalid::SectionTooLarge => (
            ErrorCode::MessageTooLarge,
            "the records are larger without their compression than this broker takes",
        ),
        Invalid::RecordTooLarge => {
            (InvalidRecord, "a record exceeds max.decompressed.message.bytes")
        }
        Invalid::Checksum => (ErrorCode::CorruptMessage, "the checksum does not match the batch"),
        Invalid::Attributes => (InvalidRecord, "the batch has attributes that clients may not set"),
        Invalid::Control => (InvalidRecord, "clients may not write control records"),
        Invalid::Transactional => (
            ErrorCode::TransactionalIdAuthorizationFailed,
            "the batch is transactional, the request is not",
        ),
        Invalid::RecordCount => (InvalidRecord, "the batch has a senseless record count"),
        Invalid::LastOffsetDelta => {
            (InvalidRecord, "the last offset does not fit the record count")
        }
        Invalid::ProducerId => (InvalidRecord, "the batch has a senseless producer id"),
        Invalid::ProducerEpoch => {
            (ErrorCode::InvalidProducerEpoch, "the batch has a negative producer epoch")
        }
        Invalid::Sequence => (InvalidRecord, "the batch has a negative sequence number"),
        Invalid::TimestampType => {
            (ErrorCode::InvalidTimestamp, "clients may not set the timestamp type")
        }
        Invalid::Timestamp => (
            ErrorCode::InvalidTimestamp,
            "a timestamp is too far from the broker's time: see message.timestamp.before.max.ms \
             and message.timestamp.after.max.ms",
        ),
        Invalid::KeyMissing => (InvalidRecord, "the topic is compacted: every record needs a key"),
        Invalid::Record(_) => (InvalidRecord, "a record is not encoded as it must be"),
        Invalid::Corrupt => (InvalidRecord, "the records cannot be decompressed"),
        Invalid::SchemaId => (InvalidRecord, "a record has no valid schema id"),
        Invalid::LinkedBlocks => (
            InvalidRecord,
            "Kafka's consumers cannot read LZ4 with linked blocks: let the client write independent ones",
        ),
    };
    (code, Cow::Borrowed(text))
}

/// Clients abort on this error and get a new epoch. OUT_OF_ORDER_SEQUENCE_NUMBER would be fatal to
/// librdkafka.
const REUSED_SEQUENCE: (ErrorCode, &str) = (
    ErrorCode::UnknownProducerId,
    "an earlier transaction has used this sequence number: abort, and send the records again",
);

/// Returns the error code and message for a failed append.
pub(crate) fn append_error_code(error: AppendError) -> (ErrorCode, Message) {
    let (code, text) = match error {
        AppendError::NotHere => {
            (ErrorCode::NotLeaderOrFollower, "the partition is not here: look for its leader again")
        }
        AppendError::NotEnoughReplicas => (
            ErrorCode::NotEnoughReplicas,
            "fewer replicas are in sync than min.insync.replicas demands",
        ),
        // NOT_ENOUGH_REPLICAS is used only because it makes the producer resend its batches in
        // order, without bumping its epoch.
        AppendError::AwaitsEarlierBatch => (
            ErrorCode::NotEnoughReplicas,
            "an earlier batch of this producer has to be sent again first: retry",
        ),
        AppendError::OutOfOrder => (
            ErrorCode::OutOfOrderSequenceNumber,
            "a sequence number is missing in front of the batch",
        ),
        AppendError::ReusedSequence => REUSED_SEQUENCE,
        AppendError::OldProducerEpoch { current } => {
            let text = format!("a producer of epoch {current} has taken over");
            return (ErrorCode::InvalidProducerEpoch, text.into());
        }
        AppendError::OldCoordinatorEpoch => (
            ErrorCode::TransactionCoordinatorFenced,
            "a newer transaction coordinator has written a marker",
        ),
        AppendError::NotInTransaction => (
            ErrorCode::InvalidTxnState,
            "the partition is not part of an open transaction of this producer",
        ),
        AppendError::TransactionOpen => (
            ErrorCode::InvalidTxnState,
            "the batch is not transactional, but its producer is in a transaction",
        ),
        AppendError::LargerThanSegment { segment_bytes } => {
            let text =
                format!("the batch is larger than the topic's segment.bytes, {segment_bytes}");
            return (ErrorCode::RecordListTooLarge, text.into());
        }
        AppendError::Offline => (
            ErrorCode::KafkaStorageError,
            "the log directory of the partition is missing or has failed",
        ),
        AppendError::StorageFull => (
            ErrorCode::KafkaStorageError,
            "the broker's disk is full: appends go on when there is space again",
        ),
        AppendError::Stalled => (
            ErrorCode::KafkaStorageError,
            "the disk of the partition does not respond: appends go on when it does",
        ),
        AppendError::LogEndMoved => (ErrorCode::OffsetOutOfRange, "the log has another end by now"),
        // NOT_ENOUGH_REPLICAS is used only because it makes the producer retry at the same leader.
        AppendError::SchemasUnavailable => (
            ErrorCode::NotEnoughReplicas,
            "the schema registry is loading or cannot read _schemas, so ids cannot be checked: retry",
        ),
        AppendError::Mirrored => (
            ErrorCode::PolicyViolation,
            "the topic is a read-only copy: write to its source, or switch it with `millstream mirror \
             promote` or `failover`",
        ),
        AppendError::Stopping => (ErrorCode::NotLeaderOrFollower, "the broker is stopping"),
        AppendError::Barred(barrier) => (ErrorCode::KafkaStorageError, barrier_message(barrier)),
    };
    (code, Cow::Borrowed(text))
}

fn barrier_message(barrier: AppendBarrier) -> &'static str {
    match barrier {
        AppendBarrier::Checking => "the broker is comparing its logs with the bucket: retry",
        AppendBarrier::BehindBucket => {
            "the bucket has records that this partition's log lacks: see the broker's log"
        }
        AppendBarrier::Replaced => {
            "`millstream restore` has replaced this cluster: write to the restored one"
        }
    }
}

pub(crate) fn ask_error_code(error: AskError) -> ErrorCode {
    match error {
        AskError::OffsetNotAvailable => ErrorCode::OffsetNotAvailable,
        AskError::NotHere | AskError::Nearer { .. } => ErrorCode::NotLeaderOrFollower,
        AskError::FencedLeaderEpoch => ErrorCode::FencedLeaderEpoch,
        AskError::UnknownLeaderEpoch => ErrorCode::UnknownLeaderEpoch,
        AskError::OffsetOutOfRange(_) | AskError::Diverging { .. } => ErrorCode::OffsetOutOfRange,
        AskError::Storage => ErrorCode::KafkaStorageError,
    }
}

pub(crate) fn session_error_code(error: SessionError) -> ErrorCode {
    match error {
        SessionError::NotFound => ErrorCode::FetchSessionIdNotFound,
        SessionError::Epoch => ErrorCode::InvalidFetchSessionEpoch,
        SessionError::TopicIds => ErrorCode::FetchSessionTopicIdError,
    }
}

pub(crate) fn group_error_code(error: GroupError) -> ErrorCode {
    match error {
        GroupError::CoordinatorLoadInProgress => ErrorCode::CoordinatorLoadInProgress,
        GroupError::CoordinatorNotAvailable => ErrorCode::CoordinatorNotAvailable,
        GroupError::NotCoordinator => ErrorCode::NotCoordinator,
        GroupError::InvalidGroupId => ErrorCode::InvalidGroupId,
        GroupError::GroupIdNotFound | GroupError::IsShareGroup => ErrorCode::GroupIdNotFound,
        GroupError::NonEmptyGroup => ErrorCode::NonEmptyGroup,
        GroupError::GroupMaxSizeReached => ErrorCode::GroupMaxSizeReached,
        GroupError::GroupSubscribedToTopic => ErrorCode::GroupSubscribedToTopic,
        GroupError::IllegalGeneration => ErrorCode::IllegalGeneration,
        GroupError::InconsistentGroupProtocol => ErrorCode::InconsistentGroupProtocol,
        GroupError::InvalidSessionTimeout => ErrorCode::InvalidSessionTimeout,
        GroupError::MemberIdRequired => ErrorCode::MemberIdRequired,
        GroupError::UnknownMemberId => ErrorCode::UnknownMemberId,
        GroupError::FencedInstanceId => ErrorCode::FencedInstanceId,
        GroupError::FencedMemberEpoch => ErrorCode::FencedMemberEpoch,
        GroupError::StaleMemberEpoch => ErrorCode::StaleMemberEpoch,
        GroupError::UnreleasedInstanceId => ErrorCode::UnreleasedInstanceId,
        GroupError::UnsupportedAssignor => ErrorCode::UnsupportedAssignor,
        GroupError::InvalidRegularExpression => ErrorCode::InvalidRegularExpression,
        GroupError::StreamsInvalidTopology => ErrorCode::StreamsInvalidTopology,
        GroupError::UnsupportedVersion => ErrorCode::UnsupportedVersion,
        GroupError::RebalanceInProgress => ErrorCode::RebalanceInProgress,
        GroupError::OffsetMetadataTooLarge => ErrorCode::OffsetMetadataTooLarge,
        GroupError::InvalidCommitOffsetSize => ErrorCode::InvalidCommitOffsetSize,
        GroupError::InvalidRequest => ErrorCode::InvalidRequest,
        GroupError::InvalidProducerEpoch => ErrorCode::InvalidProducerEpoch,
        GroupError::InvalidTxnState => ErrorCode::InvalidTxnState,
        GroupError::GroupAuthorizationFailed => ErrorCode::GroupAuthorizationFailed,
        GroupError::TopicAuthorizationFailed => ErrorCode::TopicAuthorizationFailed,
        GroupError::UnknownServerError => ErrorCode::UnknownServerError,
    }
}

/// The fields `error_code` and `error_message` for a group coordinator's refusal.
pub(crate) fn group_refusal(Refused { error, message }: &Refused) -> (i16, Option<&str>) {
    (group_error_code(*error).code(), Some(message.as_str()).filter(|it| !it.is_empty()))
}

/// Returns the error code for a transaction coordinator's error. Old versions get codes that their
/// clients know.
pub(crate) fn transaction_error_code(
    error: TransactionError,
    api: ApiKey,
    version: i16,
) -> ErrorCode {
    // The first API versions that may return PRODUCER_FENCED and TRANSACTION_ABORTABLE. Produce and
    // TxnOffsetCommit never return the fatal PRODUCER_FENCED, because the transaction may only have
    // timed out. The producer asks its coordinator to find out (KIP-588).
    let (fenced_from, abortable_from) = match api {
        ApiKey::Produce => (i16::MAX, 11),
        ApiKey::TxnOffsetCommit => (i16::MAX, 4),
        ApiKey::InitProducerId => (4, 5),
        _ => (2, 4),
    };
    match error {
        TransactionError::Concurrent if api != ApiKey::Produce || version >= 12 => {
            ErrorCode::ConcurrentTransactions
        }
        TransactionError::NotLeader if api == ApiKey::Produce => ErrorCode::NotLeaderOrFollower,
        // NOT_ENOUGH_REPLICAS is used only because it makes the producer retry at the same leader.
        _ if error.is_transient() && api == ApiKey::Produce => ErrorCode::NotEnoughReplicas,
        TransactionError::Loading if api != ApiKey::TxnOffsetCommit || version >= 2 => {
            ErrorCode::CoordinatorLoadInProgress
        }
        TransactionError::Loading
        | TransactionError::Unavailable
        | TransactionError::Concurrent => ErrorCode::CoordinatorNotAvailable,
        TransactionError::NotCoordinator | TransactionError::NotLeader => ErrorCode::NotCoordinator,
        TransactionError::InvalidId => ErrorCode::InvalidRequest,
        TransactionError::InvalidTimeout => ErrorCode::InvalidTransactionTimeout,
        TransactionError::NotFound => ErrorCode::TransactionalIdNotFound,
        TransactionError::UnknownProducer => ErrorCode::InvalidProducerIdMapping,
        TransactionError::Fenced if version >= fenced_from => ErrorCode::ProducerFenced,
        TransactionError::Fenced => ErrorCode::InvalidProducerEpoch,
        TransactionError::NotAdded if version >= abortable_from => ErrorCode::TransactionAbortable,
        TransactionError::NotAdded | TransactionError::InvalidState => ErrorCode::InvalidTxnState,
        TransactionError::TooLarge => ErrorCode::UnknownServerError,
    }
}

/// Returns the error message; only Produce responses carry one.
pub(crate) fn transaction_error_text(error: TransactionError) -> &'static str {
    match error {
        TransactionError::Loading
        | TransactionError::NotCoordinator
        | TransactionError::Unavailable => "the transaction coordinator is not available: retry",
        TransactionError::NotLeader => "the partition is not here: look for its leader again",
        TransactionError::Concurrent => "the previous transaction has not ended yet: retry",
        TransactionError::InvalidId => "transactional.id must have 1 to 32767 bytes",
        TransactionError::InvalidTimeout => "the timeout is above transaction.max.timeout.ms",
        TransactionError::NotFound | TransactionError::UnknownProducer => {
            "the transactional id is unknown, has expired (transactional.id.expiration.ms) or has \
             another producer id: create a new producer"
        }
        TransactionError::Fenced => {
            "the producer epoch is not current: the transaction exceeded transaction.timeout.ms, or \
             another producer uses the same transactional.id"
        }
        TransactionError::NotAdded | TransactionError::InvalidState => {
            "the partition was not added to an open transaction: abort the transaction"
        }
        TransactionError::TooLarge => "the transaction has too many partitions: use smaller ones",
    }
}

pub(crate) fn create_topic_error_code(error: &CreateTopicError) -> ErrorCode {
    match error {
        CreateTopicError::Exists(_) => ErrorCode::TopicAlreadyExists,
        CreateTopicError::Remote { code, .. } => {
            ErrorCode::from_code(*code).unwrap_or(ErrorCode::UnknownServerError)
        }
        CreateTopicError::Name(_) | CreateTopicError::Collides { .. } => {
            ErrorCode::InvalidTopicException
        }
        CreateTopicError::Reserved(_)
        | CreateTopicError::Duplicate(_)
        | CreateTopicError::Request(_) => ErrorCode::InvalidRequest,
        CreateTopicError::Partitions(_) => ErrorCode::InvalidPartitions,
        CreateTopicError::ReplicationFactor { .. }
        | CreateTopicError::Assignment(InvalidAssignment::TooFewBrokers { .. })
        | CreateTopicError::AllCordoned => ErrorCode::InvalidReplicationFactor,
        CreateTopicError::Assignment(_) | CreateTopicError::Numbering => {
            ErrorCode::InvalidReplicaAssignment
        }
        CreateTopicError::Setting(_) => ErrorCode::InvalidConfig,
        CreateTopicError::TooMany | CreateTopicError::TooLarge => ErrorCode::PolicyViolation,
        CreateTopicError::Exhausted(_) => ErrorCode::ThrottlingQuotaExceeded,
    }
}

pub(crate) fn move_partition_error_code(error: MovePartitionError) -> ErrorCode {
    match error {
        MovePartitionError::UnknownDirectory => ErrorCode::LogDirNotFound,
        MovePartitionError::Offline => ErrorCode::KafkaStorageError,
        MovePartitionError::Cordoned => ErrorCode::InvalidReplicaAssignment,
        MovePartitionError::UnknownPartition => ErrorCode::UnknownTopicOrPartition,
        MovePartitionError::TooMany => ErrorCode::PolicyViolation,
    }
}

pub(crate) fn delete_topic_error_code(error: DeleteTopicError) -> ErrorCode {
    match error {
        DeleteTopicError::UnknownName => ErrorCode::UnknownTopicOrPartition,
        DeleteTopicError::UnknownId => ErrorCode::UnknownTopicId,
        DeleteTopicError::Duplicate | DeleteTopicError::Unclear => ErrorCode::InvalidRequest,
        DeleteTopicError::Schemas => ErrorCode::PolicyViolation,
        DeleteTopicError::Disabled => ErrorCode::TopicDeletionDisabled,
        DeleteTopicError::Exhausted(_) => ErrorCode::ThrottlingQuotaExceeded,
    }
}

pub(crate) fn create_partitions_error_code(error: &CreatePartitionsError) -> ErrorCode {
    match error {
        CreatePartitionsError::Duplicate => ErrorCode::InvalidRequest,
        CreatePartitionsError::UnknownTopic => ErrorCode::UnknownTopicOrPartition,
        CreatePartitionsError::NoGrowth { .. } => ErrorCode::InvalidPartitions,
        CreatePartitionsError::Assignment(InvalidAssignment::TooFewBrokers { .. })
        | CreatePartitionsError::AllCordoned => ErrorCode::InvalidReplicationFactor,
        CreatePartitionsError::Assignments { .. } | CreatePartitionsError::Assignment(_) => {
            ErrorCode::InvalidReplicaAssignment
        }
        CreatePartitionsError::Groups
        | CreatePartitionsError::Transactions
        | CreatePartitionsError::ShareStates
        | CreatePartitionsError::Schemas
        | CreatePartitionsError::Mirrored
        | CreatePartitionsError::TooMany => ErrorCode::PolicyViolation,
        CreatePartitionsError::Exhausted(_) => ErrorCode::ThrottlingQuotaExceeded,
    }
}

pub(crate) fn alter_settings_error_code(error: &AlterSettingsError) -> ErrorCode {
    match error {
        AlterSettingsError::Request(_) => ErrorCode::InvalidRequest,
        AlterSettingsError::Setting(_) => ErrorCode::InvalidConfig,
        AlterSettingsError::TopicName(_) => ErrorCode::InvalidTopicException,
        AlterSettingsError::UnknownTopic(_) => ErrorCode::UnknownTopicOrPartition,
        AlterSettingsError::TooLarge => ErrorCode::PolicyViolation,
    }
}

pub(crate) fn feature_update_error_code(error: &FeatureUpdateError) -> ErrorCode {
    match error {
        FeatureUpdateError::Duplicate(_) => ErrorCode::InvalidRequest,
        FeatureUpdateError::Unknown(_)
        | FeatureUpdateError::Level(..)
        | FeatureUpdateError::Downgrade { .. }
        | FeatureUpdateError::Required(_)
        | FeatureUpdateError::Kind(_) => ErrorCode::InvalidUpdateVersion,
    }
}
