//! Errors with which the active controller rejects a request.

use core::fmt;

use crate::controller::InvalidAssignment;

pub const NOT_CONTROLLER: &str = "the request has not reached an active controller: if this lasts, \
                                  check that a majority of the controllers is running";

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ControlError {
    /// This node is not the active controller, or the request has an epoch that only a newer
    /// controller can have assigned.
    NotController,
    OtherCluster(String),
    DuplicateBroker,
    InvalidRegistration(String),
    /// A feature level does not allow the request.
    Unsupported(String),
    UnknownBroker,
    UnknownController,
    StaleBrokerEpoch,
    UnknownTopicId,
    UnknownPartition,
    NotReplica,
    StaleLeaderEpoch,
    StalePartitionEpoch,
    IneligibleReplica,
    /// The ISR change was applied, and it completed a reassignment that moved the leadership away
    /// from the sender.
    NewLeaderElected,
    InvalidRequest(&'static str),
    ElectionNotNeeded,
    PreferredUnavailable,
    NoReplicaAvailable,
    Assignment(InvalidAssignment),
    /// The reassignment would change the replication factor, but the request forbids that. Holds
    /// the current factor.
    FactorChanged(usize),
    NoReassignment,
    UncleanCancel,
}

impl fmt::Display for ControlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotController => NOT_CONTROLLER,
            Self::OtherCluster(id) => {
                return write!(f, "its log directories belong to another cluster, {id:.40}");
            }
            Self::DuplicateBroker => "another running broker has the same node.id",
            Self::InvalidRegistration(reason) | Self::Unsupported(reason) => reason,
            Self::UnknownBroker => "no broker has registered under this id",
            Self::UnknownController => "no controller has registered under this id",
            Self::StaleBrokerEpoch => "the broker is not registered with this epoch",
            Self::UnknownTopicId => "there is no topic of this id",
            Self::UnknownPartition => "there is no such partition",
            Self::NotReplica => "the broker has no replica of the partition",
            Self::StaleLeaderEpoch => "the partition has a newer leader epoch",
            Self::StalePartitionEpoch => "the partition has a newer partition epoch",
            Self::IneligibleReplica => "a replica is offline, shutting down, or has restarted",
            Self::NewLeaderElected => "the reassignment has ended with another leader",
            Self::InvalidRequest(reason) => reason,
            Self::ElectionNotNeeded => "the partition has such a leader already",
            Self::PreferredUnavailable => "the preferred replica is offline or not in sync",
            Self::NoReplicaAvailable => "no replica is online: start one of their brokers",
            Self::Assignment(error) => return write!(f, "{error}"),
            Self::FactorChanged(count) => return write!(f, "the partition has {count} replicas"),
            Self::NoReassignment => "the partition is not being moved",
            Self::UncleanCancel => {
                "no old replica is in sync, so cancelling could lose records: wait for one, \
                 or set unclean.leader.election.enable"
            }
        })
    }
}
