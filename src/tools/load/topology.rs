//! The cluster metadata that a generator needs.

use std::collections::BTreeMap;

use crate::types::Uuid;

/// The topics, their partition leaders and the API versions to use.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Topology {
    /// The topics. Producers and consumers refer to them by index.
    pub topics: Vec<Topic>,
    /// The Produce version that all brokers support.
    pub produce_version: i16,
    /// The Fetch version that all brokers support.
    pub fetch_version: i16,
    /// The ShareFetch version that all brokers support, if the run has share consumers.
    pub share_fetch_version: i16,
    pub coordinators: TransactionCoordinators,
}

impl Topology {
    /// Returns true if the node leads a partition or is a producer's transaction coordinator.
    /// Passing -1 ("no leader") tests whether any partition lacks a leader.
    pub(super) fn needs(&self, node: i32) -> bool {
        self.topics.iter().any(|topic| topic.leaders.contains(&node))
            || self.coordinators.nodes.values().any(|coordinator| *coordinator == node)
    }
}

/// The coordinators of the transactional producers, and the API versions to use with them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TransactionCoordinators {
    /// The coordinator's node id, by transactional id.
    pub nodes: BTreeMap<String, i32>,
    pub add_partitions_version: i16,
    pub end_version: i16,
}

/// A topic and its partition leaders.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Topic {
    pub name: String,
    /// The topic id, or zero if the brokers do not support ids.
    pub id: Uuid,
    /// The leader's node id for each partition, or -1 if it has none.
    pub leaders: Vec<i32>,
}
