//! Which brokers new partitions go to, and which of their log directories.

use core::cmp::Reverse;
use core::fmt;
use std::collections::{BTreeMap, BTreeSet};

use super::Policy;
use super::striping::Striping;
use crate::config::BrokerSettings;
use crate::metadata::{
    Image, OFFSETS_TOPIC, PartitionState, TRANSACTIONS_TOPIC, UNASSIGNED_DIRECTORY,
};
use crate::prng::Prng;
use crate::types::{NodeId, Uuid};

/// More partitions in one request are refused, as by Kafka.
pub(super) const PARTITIONS_MAX: i32 = 10_000;

/// The replicas of an internal topic whose factor is not set, once there are as many brokers.
pub(super) const INTERNAL_REPLICAS: usize = 3;

/// The internal topics, each with its replication factor if that is set.
pub(super) fn internal_topics(settings: &BrokerSettings) -> [(&'static str, Option<i16>); 2] {
    [
        (OFFSETS_TOPIC, settings.offsets.replication_factor),
        (TRANSACTIONS_TOPIC, settings.transactions.replication_factor),
    ]
}

/// The replication factor of a topic that is created without one.
pub(super) fn default_factor(image: &Image, settings: &BrokerSettings, topic: &str) -> i16 {
    match internal_topics(settings).into_iter().find(|(name, _)| image.is_member && *name == topic)
    {
        Some((_, Some(factor))) => factor,
        Some((_, None)) => Striping::new(image).brokers().clamp(1, INTERNAL_REPLICAS) as i16,
        None => settings.topic_creation.replication_factor,
    }
}

/// The directory of a new replica in a cluster. A broker with several chooses and reports it.
pub(super) fn first_directory(image: &Image, broker: NodeId) -> Uuid {
    match image.brokers.get(&broker).map(|broker| &broker.log_directories[..]) {
        Some([]) => Uuid::ZERO,
        Some([only]) => only.id,
        _ => UNASSIGNED_DIRECTORY,
    }
}

/// Why a partition cannot have these replicas.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum InvalidAssignment {
    /// There are none.
    Empty,
    /// One broker twice.
    Twice(NodeId),
    UnknownBroker(NodeId),
    /// None of the brokers could lead.
    AllOffline,
    /// The controller cannot place `factor` replicas on the brokers that are not cordoned.
    TooFewBrokers {
        factor: usize,
        usable: usize,
        active: usize,
    },
    /// Other partitions have another number of replicas.
    Factor {
        /// Of the others.
        expected: usize,
        given: usize,
    },
}

impl fmt::Display for InvalidAssignment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("a partition is assigned to no broker"),
            Self::AllOffline => {
                f.write_str("all brokers of a partition are fenced or shutting down")
            }
            Self::TooFewBrokers { factor, usable, active } => write!(
                f,
                "{factor} replicas are not possible: {usable} broker(s) are registered and not \
                 cordoned (cordoned.log.dirs), and {active} of them are running"
            ),
            Self::Twice(broker) => {
                write!(f, "a partition is assigned to the broker {broker} twice")
            }
            Self::UnknownBroker(broker) => {
                write!(f, "a partition is assigned to the broker {broker}, which is not registered")
            }
            Self::Factor { expected, given } => write!(
                f,
                "a partition is assigned to {given} brokers, but the topic has {expected} replicas"
            ),
        }
    }
}

/// Checks what a client wants the replicas of a partition to be; `factor` is their number, where it
/// is known.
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

/// The same for a new partition, which also needs a leader.
pub(super) fn check_new_assignment(
    image: &Image,
    replicas: &[NodeId],
    factor: Option<usize>,
) -> Result<(), InvalidAssignment> {
    check_assignment(image, replicas, factor)?;
    let has_leader = replicas.iter().any(|replica| image.is_active(*replica));
    has_leader.then_some(()).ok_or(InvalidAssignment::AllOffline)
}

/// Replicas for `count` partitions from the index `first` on.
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

/// What is said where no log directory takes new partitions.
pub(super) const ALL_CORDONED: &str = "no log directory takes new partitions: all of them are in \
                                       cordoned.log.dirs";

/// A log directory that takes new partitions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Candidate {
    pub id: Uuid,
    /// What its device has left.
    pub free_bytes: u64,
    /// Its device has no room for what clients send.
    pub is_full: bool,
}

/// Shares the partitions of one command out among the log directories.
pub struct DirectoryChooser(Vec<(Candidate, usize)>);

impl DirectoryChooser {
    pub fn of(image: &Image, policy: &Policy<'_>) -> Self {
        let candidates = &policy.log_directories;
        let counts = match candidates.len() {
            // There is nothing to choose.
            0 | 1 => BTreeMap::new(),
            _ => image.partitions_by_directory(),
        };
        let count = |id| counts.get(&id).copied().unwrap_or(0);
        Self(candidates.iter().map(|candidate| (*candidate, count(candidate.id))).collect())
    }

    /// The one that has the fewest partitions, as in Kafka. Of equals it is the one with the most room,
    /// and one without any comes last. The policy must have named a directory.
    pub fn choose(&mut self) -> Uuid {
        let order = |(candidate, count): &&mut (Candidate, usize)| {
            (candidate.is_full, *count, Reverse(candidate.free_bytes))
        };
        let (candidate, count) = self.0.iter_mut().min_by_key(order).expect("one was asked for");
        *count += 1;
        candidate.id
    }

    /// A partition's state at its creation.
    pub(super) fn new_partition(&mut self, image: &Image, replicas: &[NodeId]) -> PartitionState {
        let active: Vec<NodeId> =
            replicas.iter().copied().filter(|it| image.is_active(*it)).collect();
        let mut state = PartitionState {
            replicas: replicas.to_vec(),
            leader: active[0],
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
