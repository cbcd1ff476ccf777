//! Chooses the brokers and log directories of new partitions.

use core::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::Policy;
use super::maintenance::choose_leader;
use super::striping::Striping;
use crate::config::BrokerSettings;
use crate::metadata::{
    Image, OFFSETS_TOPIC, PartitionState, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC,
    UNASSIGNED_DIRECTORY,
};
use crate::prng::Prng;
use crate::types::{NodeId, Uuid};

/// Maximum partitions per request, as in Kafka.
pub(super) const PARTITIONS_MAX: i32 = 10_000;

/// Replication factor of an internal topic that has none configured, once there are enough brokers.
pub(super) const INTERNAL_REPLICAS: usize = 3;

/// The internal topics, each with its configured replication factor, if any.
pub(super) fn internal_topics(settings: &BrokerSettings) -> [(&'static str, Option<i16>); 3] {
    [
        (OFFSETS_TOPIC, settings.offsets.replication_factor),
        (TRANSACTIONS_TOPIC, settings.transactions.replication_factor),
        (SHARE_STATE_TOPIC, settings.share_coordinator.replication_factor),
    ]
}

/// The initial log directory of a new replica in a cluster. A broker with several directories
/// chooses one itself and reports it later.
pub(super) fn first_directory(image: &Image, broker: NodeId) -> Uuid {
    match image.brokers.get(&broker).map(|broker| &broker.log_directories[..]) {
        Some([]) => Uuid::ZERO,
        Some([only]) => only.id,
        _ => UNASSIGNED_DIRECTORY,
    }
}

/// The reason why a partition's replica list is rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvalidAssignment {
    #[error("a partition is assigned to no broker")]
    Empty,
    #[error("a partition is assigned to the broker {0} twice")]
    Twice(NodeId),
    #[error("a partition is assigned to the broker {0}, which is not registered")]
    UnknownBroker(NodeId),
    #[error("all brokers of a partition are fenced or shutting down")]
    AllOffline,
    #[error(
        "{factor} replicas are not possible: {usable} broker(s) are registered and not \
         cordoned (cordoned.log.dirs), and {active} of them are running"
    )]
    TooFewBrokers { factor: usize, usable: usize, active: usize },
    #[error("a partition is assigned to {given} brokers, but the topic has {expected} replicas")]
    Factor { expected: usize, given: usize },
}

/// Validates a replica list given by a client. `factor` is the required length, if known.
pub(super) fn check_assignment(
    image: &Image,
    replicas: &[NodeId],
    factor: Option<usize>,
) -> Result<(), InvalidAssignment> {
    if replicas.is_empty() {
        return Err(InvalidAssignment::Empty);
    }
    let mut seen = BTreeSet::new();
    for broker in replicas {
        if !seen.insert(broker) {
            return Err(InvalidAssignment::Twice(*broker));
        }
        if !image.brokers.contains_key(broker) {
            return Err(InvalidAssignment::UnknownBroker(*broker));
        }
    }
    match factor {
        Some(expected) if expected != replicas.len() => {
            Err(InvalidAssignment::Factor { expected, given: replicas.len() })
        }
        _ => Ok(()),
    }
}

/// Like [`check_assignment`], but also requires an active broker to lead the new partition.
pub(super) fn check_new_assignment(
    image: &Image,
    replicas: &[NodeId],
    factor: Option<usize>,
) -> Result<(), InvalidAssignment> {
    check_assignment(image, replicas, factor)?;
    let has_leader = replicas.iter().any(|replica| image.is_active(*replica));
    has_leader.then_some(()).ok_or(InvalidAssignment::AllOffline)
}

/// Chooses the replicas of `count` partitions, starting at partition index `first`.
pub(super) fn spread(
    image: &Image,
    policy: &Policy<'_>,
    prng: &mut Prng,
    first: usize,
    count: usize,
    factor: usize,
) -> Result<Vec<Vec<NodeId>>, InvalidAssignment> {
    if image.is_member {
        return Striping::new(image).place(prng, count, factor);
    }
    let brokers: Vec<NodeId> = image.brokers.keys().copied().collect();
    let start = brokers.iter().position(|broker| *broker == policy.broker).unwrap_or(0);
    let replicas = |partition: usize| {
        let replicas = 0..factor.min(brokers.len());
        replicas.map(|replica| brokers[(start + partition + replica) % brokers.len()]).collect()
    };
    Ok((first..first + count).map(replicas).collect())
}

/// Error message for when no log directory accepts new partitions.
pub(super) const ALL_CORDONED: &str = "no log directory takes new partitions: all of them are in \
                                       cordoned.log.dirs";

/// A log directory that accepts new partitions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Candidate {
    pub id: Uuid,
    /// Free space on the directory's device.
    pub free_bytes: u64,
    /// The device has no room for client writes.
    pub is_full: bool,
}

/// Distributes the new partitions of one command over the log directories.
pub struct DirectoryChooser(Vec<(Candidate, usize)>);

impl DirectoryChooser {
    pub fn of(image: &Image, policy: &Policy<'_>) -> Self {
        let candidates = &policy.log_directories;
        let counts = match candidates.len() {
            // With at most one directory, the counts do not matter.
            0 | 1 => BTreeMap::new(),
            _ => image.partitions_by_directory(),
        };
        let count = |id| counts.get(&id).copied().unwrap_or(0);
        Self(candidates.iter().map(|candidate| (*candidate, count(candidate.id))).collect())
    }

    /// Picks the directory with the fewest partitions, as Kafka does. Ties go to the most free
    /// space, and full directories come last. The policy must list at least one directory.
    pub fn choose(&mut self) -> Uuid {
        let order = |(candidate, count): &&mut (Candidate, usize)| {
            (candidate.is_full, *count, Reverse(candidate.free_bytes))
        };
        let (candidate, count) = self.0.iter_mut().min_by_key(order).expect("one was asked for");
        *count += 1;
        candidate.id
    }

    /// The initial state of a new partition.
    pub(super) fn new_partition(&mut self, image: &Image, replicas: &[NodeId]) -> PartitionState {
        let active: Vec<NodeId> =
            replicas.iter().copied().filter(|it| image.is_active(*it)).collect();
        let mut state = PartitionState {
            replicas: replicas.to_vec(),
            leader: choose_leader(image, active.iter().copied()).expect("one is active"),
            in_sync_replicas: active,
            ..PartitionState::default()
        };
        if image.is_member {
            state.directories = replicas.iter().map(|it| first_directory(image, *it)).collect();
        } else {
            state.log_directory = self.choose();
        }
        state
    }
}
