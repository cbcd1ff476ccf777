//! What a generator has to know of the cluster.

use std::collections::BTreeMap;

use crate::types::Uuid;

/// Topics and who leads their partitions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Topology {
    /// In the order in which they are counted everywhere here.
    pub topics: Vec<Topic>,
    /// The version of Produce that all brokers speak.
    pub produce_version: i16,
    /// The same of Fetch.
    pub fetch_version: i16,
    pub coordinators: TransactionCoordinators,
}

impl Topology {
    /// Whether this node leads a partition or coordinates a producer; -1 asks for partitions without a
    /// leader.
    pub(super) fn needs(&self, node: i32) -> bool {
        self.topics.iter().any(|topic| topic.leaders.contains(&node))
            || self.coordinators.nodes.values().any(|coordinator| *coordinator == node)
    }
}

/// Where transactional producers send their requests, and in which versions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TransactionCoordinators {
    /// By transactional id.
    pub nodes: BTreeMap<String, i32>,
    pub add_partitions_version: i16,
    pub end_version: i16,
}

/// A topic.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Topic {
    pub name: String,
    /// The id, zero where brokers have none.
    pub id: Uuid,
    /// The node that leads each partition, -1 where there is none.
    pub leaders: Vec<i32>,
}
