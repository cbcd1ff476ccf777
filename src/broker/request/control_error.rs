//! Maps the controller's errors to Kafka error codes.

use crate::controller::ControlError;
use crate::protocol::ErrorCode;

pub(crate) fn error_code<T>(result: &Result<T, ControlError>) -> i16 {
    let Err(error) = result else { return ErrorCode::None.code() };
    let code = match error {
        ControlError::NotController => ErrorCode::NotController,
        ControlError::OtherCluster(_) => ErrorCode::InconsistentClusterId,
        ControlError::DuplicateBroker => ErrorCode::DuplicateBrokerRegistration,
        ControlError::InvalidRegistration(_) => ErrorCode::InvalidRegistration,
        ControlError::Unsupported(_) => ErrorCode::UnsupportedVersion,
        ControlError::UnknownBroker => ErrorCode::BrokerIdNotRegistered,
        ControlError::UnknownController => ErrorCode::ControllerIdNotRegistered,
        ControlError::StaleBrokerEpoch => ErrorCode::StaleBrokerEpoch,
        ControlError::UnknownTopicId => ErrorCode::UnknownTopicId,
        ControlError::UnknownPartition => ErrorCode::UnknownTopicOrPartition,
        ControlError::NotReplica => ErrorCode::NotLeaderOrFollower,
        ControlError::StaleLeaderEpoch => ErrorCode::FencedLeaderEpoch,
        ControlError::StalePartitionEpoch => ErrorCode::InvalidUpdateVersion,
        ControlError::IneligibleReplica => ErrorCode::IneligibleReplica,
        ControlError::NewLeaderElected => ErrorCode::NewLeaderElected,
        ControlError::InvalidRequest(_) => ErrorCode::InvalidRequest,
        ControlError::ElectionNotNeeded => ErrorCode::ElectionNotNeeded,
        ControlError::PreferredUnavailable => ErrorCode::PreferredLeaderNotAvailable,
        ControlError::NoReplicaAvailable => ErrorCode::EligibleLeadersNotAvailable,
        ControlError::LogUnreported(_) => ErrorCode::LeaderNotAvailable,
        ControlError::Assignment(_) | ControlError::UncleanCancel => {
            ErrorCode::InvalidReplicaAssignment
        }
        ControlError::FactorChanged(_) => ErrorCode::InvalidReplicationFactor,
        ControlError::NoReassignment => ErrorCode::NoReassignmentInProgress,
    };
    code.code()
}

pub(crate) fn code_and_message(result: &Result<(), ControlError>) -> (i16, Option<String>) {
    (error_code(result), result.as_ref().err().map(ToString::to_string))
}
