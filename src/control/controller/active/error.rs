//! Errors with which the active controller rejects a request.

use crate::controller::InvalidAssignment;
use crate::types::NodeId;

pub const NOT_CONTROLLER: &str = "the request has not reached an active controller: if this lasts, \
                                  check that a majority of the controllers is running";

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ControlError {
    /// This node is not the active controller, or the request has an epoch that only a newer
    /// controller can have assigned.
    #[error("{NOT_CONTROLLER}")]
    NotController,
    #[error("its log directories belong to another cluster, {0:.40}")]
    OtherCluster(String),
    #[error("another running broker has the same node.id")]
    DuplicateBroker,
    #[error("{0}")]
    InvalidRegistration(String),
    /// A feature level does not allow the request.
    #[error("{0}")]
    Unsupported(String),
    #[error("no broker has registered under this id")]
    UnknownBroker,
    #[error("no controller has registered under this id")]
    UnknownController,
    #[error("the broker is not registered with this epoch")]
    StaleBrokerEpoch,
    #[error("there is no topic of this id")]
    UnknownTopicId,
    #[error("there is no such partition")]
    UnknownPartition,
    #[error("the broker has no replica of the partition")]
    NotReplica,
    #[error("the partition has a newer leader epoch")]
    StaleLeaderEpoch,
    #[error("the partition has a newer partition epoch")]
    StalePartitionEpoch,
    #[error("a replica is offline, shutting down, or has restarted")]
    IneligibleReplica,
    /// The ISR change was applied, and it completed a reassignment that moved the leadership away
    /// from the sender.
    #[error("the reassignment has ended with another leader")]
    NewLeaderElected,
    #[error("{0}")]
    InvalidRequest(&'static str),
    #[error("the partition has such a leader already")]
    ElectionNotNeeded,
    #[error("the preferred replica is offline or not in sync")]
    PreferredUnavailable,
    #[error("no replica is online: start one of their brokers")]
    NoReplicaAvailable,
    #[error(
        "broker {0} may have the most complete log, and has not reported it yet: try again, or \
         stop that broker"
    )]
    LogUnreported(NodeId),
    #[error("{0}")]
    Assignment(InvalidAssignment),
    /// The reassignment would change the replication factor, but the request forbids that. Holds
    /// the current factor.
    #[error("the partition has {0} replicas")]
    FactorChanged(usize),
    #[error("the partition is not being moved")]
    NoReassignment,
    #[error(
        "no old replica is in sync, so cancelling could lose records: wait for one, \
         or set unclean.leader.election.enable"
    )]
    UncleanCancel,
}
