//! The registrations of brokers and controllers.

use std::collections::BTreeMap;

use crate::config::Endpoint;
use crate::types::{BrokerEpoch, NodeId, Uuid};

/// The lowest and the highest level that a node supports, by feature.
pub type FeatureRanges = BTreeMap<String, (i16, i16)>;

/// Stands for the directory of a replica whose broker has not reported one yet (KIP-858).
pub const UNASSIGNED_DIRECTORY: Uuid = Uuid::from_halves(0, 1);

/// The previous epoch with which a broker registers if it was restored from a backup. Controllers
/// that do not know this value take it for an unclean stop, like any epoch that does not match.
pub const RESTORED_EPOCH: BrokerEpoch = BrokerEpoch::new(-2);

/// A registered broker. The journal stores the fields up to `log_directories`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Broker {
    pub id: NodeId,
    /// Chosen at random at each start.
    pub incarnation: Uuid,
    /// Raised at each registration.
    pub epoch: BrokerEpoch,
    /// Where the clients of each listener reach it.
    pub endpoints: Vec<Endpoint>,
    pub rack: Option<String>,
    /// In the cluster image: the online ones, without paths.
    pub log_directories: Vec<DirectoryState>,
    /// A fenced broker leads nothing and is hidden from clients.
    pub is_fenced: bool,
    pub is_shutting_down: bool,
    pub features: FeatureRanges,
    /// Kafka's number of the protocol of each endpoint; a missing one is plaintext.
    pub security_protocols: Vec<i16>,
    /// The directories that take no new replicas; `None` until the broker has reported them.
    pub cordoned_directories: Option<Vec<Uuid>>,
}

impl Broker {
    /// Where clients of a listener reach this broker, if it has a listener of that name.
    pub fn endpoint(&self, listener: &str) -> Option<&Endpoint> {
        self.endpoints.iter().find(|endpoint| endpoint.name == listener)
    }

    /// Whether the broker may lead and be in sync.
    pub fn is_active(&self) -> bool {
        !self.is_fenced && !self.is_shutting_down
    }

    pub fn online_directories(&self) -> impl Iterator<Item = Uuid> {
        self.log_directories.iter().filter(|it| it.is_online).map(|it| it.id)
    }

    /// Whether a replica in `directory` can be served. An unreported directory counts as online.
    pub fn has_online_directory(&self, directory: Uuid) -> bool {
        directory == Uuid::ZERO
            || directory == UNASSIGNED_DIRECTORY
            || self.log_directories.is_empty()
            || self.online_directories().any(|id| id == directory)
    }
}

/// What the controller knows of one log directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DirectoryState {
    /// Its id, from its `meta.properties`.
    pub id: Uuid,
    /// Its path on the broker.
    pub path: String,
    /// Whether the partitions in it can be served.
    pub is_online: bool,
}

impl DirectoryState {
    /// A directory as the cluster image has it.
    pub fn online(id: Uuid) -> Self {
        Self { id, path: String::new(), is_online: true }
    }
}

/// A registered controller (KIP-919).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ControllerNode {
    pub id: NodeId,
    pub incarnation: Uuid,
    pub endpoints: Vec<Endpoint>,
    /// Kafka's number of the protocol of each endpoint; a missing one is plaintext.
    pub security_protocols: Vec<i16>,
    pub features: FeatureRanges,
}
