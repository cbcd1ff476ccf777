//! Which brokers new partitions go to, and which of their log directories.

use core::cmp::Reverse;
use core::fmt;
use std::collections::{BTreeMap, BTreeSet};

use super::Policy;
use crate::metadata::{Image, PartitionState};
use crate::types::{LeaderEpoch, NodeId, Uuid};

/// More partitions in one request are refused, as by Kafka.
pub(super) const PARTITIONS_MAX: i32 = 10_000;

/// Why a partition cannot have these replicas.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum InvalidAssignment {
    /// There are none.
    Empty,
    /// One broker twice.
    Twice(NodeId),
    UnknownBroker(NodeId),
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
///
/// # Errors
/// Why they cannot be.
pub fn check_assignment(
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

/// Replicas for `count` partitions from the index `first` on: each next one begins with the next
/// broker.
pub(super) fn spread(
    image: &Image,
    policy: &Policy<'_>,
    first: usize,
    count: usize,
    factor: usize,
) -> Vec<Vec<NodeId>> {
    let brokers: Vec<NodeId> = image.brokers.keys().copied().collect();
    let start = brokers.iter().position(|broker| *broker == policy.broker).unwrap_or(0);
    let replicas = |partition: usize| {
        let replicas = 0..factor.min(brokers.len());
        replicas.map(|replica| brokers[(start + partition + replica) % brokers.len()]).collect()
    };
    (first..first + count).map(replicas).collect()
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
pub(super) struct Directories(Vec<(Candidate, usize)>);

impl Directories {
    pub(super) fn of(image: &Image, policy: &Policy<'_>) -> Self {
        let candidates = &policy.log_directories;
        let counts = match candidates.len() {
            // There is nothing to choose.
            1 => BTreeMap::new(),
            _ => image.partitions_by_directory(),
        };
        let count = |id| counts.get(&id).copied().unwrap_or(0);
        Self(candidates.iter().map(|candidate| (*candidate, count(candidate.id))).collect())
    }

    /// The one that has the fewest partitions, as in Kafka. Of equals it is the one with the most room,
    /// and one without any comes last.
    fn next(&mut self) -> Uuid {
        let order = |(candidate, count): &&mut (Candidate, usize)| {
            (candidate.is_full, *count, Reverse(candidate.free_bytes))
        };
        let (candidate, count) = self.0.iter_mut().min_by_key(order).expect("one was asked for");
        *count += 1;
        candidate.id
    }

    /// A partition's state at its creation.
    pub(super) fn new_partition(&mut self, replicas: &[NodeId]) -> PartitionState {
        PartitionState {
            replicas: replicas.to_vec(),
            in_sync_replicas: replicas.to_vec(),
            leader: replicas[0],
            leader_epoch: LeaderEpoch::new(0),
            partition_epoch: 0,
            log_directory: self.next(),
            ..PartitionState::default()
        }
    }
}
