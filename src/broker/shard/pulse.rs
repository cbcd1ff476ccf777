//! Small views of a shard for the broker's history and its console. Unlike a report, none of them
//! visits all partitions.

use core::net::IpAddr;
use std::sync::Arc;

use super::{Connections, ObjectiveTally};
use crate::gate::Party;
use crate::io::{FileName, FreeSpace};
use crate::metrics::Histogram;
use crate::request::{Software, TopicUse};
use crate::types::{NodeId, Principal, Uuid};

/// A shard's cumulative traffic and latency.
#[derive(Clone, Debug)]
pub struct Pulse {
    /// The time until produce requests were answered.
    pub acknowledgements: Histogram,
    pub commits: Histogram,
    /// Bytes appended as a leader.
    pub written_bytes: u64,
    /// Bytes sent, without the records for followers. Those may be counted on another shard, so
    /// only the sum over all shards has a meaning.
    pub sent_bytes: i64,
    pub disks: Vec<FreeSpace>,
    pub objectives: Vec<ObjectiveTally>,
    /// The ids and paths of the log directories.
    pub directories: Vec<(Uuid, FileName)>,
    pub node: NodeId,
    /// Until this is set, `objectives` may be incomplete.
    pub has_started: bool,
    /// Set while background work yields to an objective.
    pub is_yielding: bool,
}

/// A connected client that has used a topic.
#[derive(Clone, Debug)]
pub struct TopicClient {
    pub role: TopicUse,
    pub principal: Principal,
    pub address: IpAddr,
    pub client: Arc<str>,
    pub software: Option<Software>,
}

/// One entry for each connection and kind of use.
pub(super) fn clients_of(connections: &Connections, topic: Uuid) -> Vec<TopicClient> {
    let sessions = connections.sessions().filter(|it| it.party != Party::ControllerClient);
    let uses = sessions.flat_map(|it| [(it, TopicUse::Produce), (it, TopicUse::Consume)]);
    let clients =
        uses.filter(|(it, role)| it.topics.has((topic, *role))).map(|(it, role)| TopicClient {
            role,
            principal: it.requester.principal.clone(),
            address: it.peer.ip(),
            client: Arc::clone(&it.client),
            software: it.software.as_deref().cloned(),
        });
    clients.collect()
}
