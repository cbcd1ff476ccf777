//! The registrations of brokers and controllers.

use std::collections::BTreeMap;

use crate::config::Endpoint;
use crate::types::{BrokerEpoch, NodeId, Uuid};

/// The lowest and the highest level that a node supports, by feature.
pub type FeatureRanges = BTreeMap<String, (i16, i16)>;

/// Placeholder for the directory of a replica whose broker has not reported one yet (KIP-858).
pub const UNASSIGNED_DIRECTORY: Uuid = Uuid::from_halves(0, 1);

/// Special value of the previous broker epoch in a registration: the broker was restored from a
/// backup. A controller that does not know this value treats it as an unclean shutdown, like any
/// other mismatching epoch.
pub const RESTORED_EPOCH: BrokerEpoch = BrokerEpoch::new(-2);
/// Another such value: the log directories that are online have all that was synced to them.
/// Records that were only in memory, or in an offline directory, may be missing.
pub const PARTIAL_EPOCH: BrokerEpoch = BrokerEpoch::new(-3);

/// A registered broker. The journal stores only the fields from `id` through `log_directories`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Broker {
    pub id: NodeId,
    /// Identifies the broker's process; chosen at random at each startup.
    pub incarnation: Uuid,
    /// Raised at each registration.
    pub epoch: BrokerEpoch,
    /// The advertised address of each listener.
    pub endpoints: Vec<Endpoint>,
    pub rack: Option<String>,
    /// The broker's log directories. An image built from the cluster's metadata log lists only the
    /// online ones, without paths.
    pub log_directories: Vec<DirectoryState>,
    /// A fenced broker leads no partition and is hidden from clients.
    pub is_fenced: bool,
    pub is_shutting_down: bool,
    pub features: FeatureRanges,
    /// Kafka's security protocol code for each endpoint; a missing entry means plaintext.
    pub security_protocols: Vec<i16>,
    /// The directories that accept no new replicas; `None` until the broker has reported them.
    pub cordoned_directories: Option<Vec<Uuid>>,
}

impl Broker {
    /// The broker's endpoint for a listener, if it has that listener.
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

    pub(crate) fn shares_directory(&self, other: &Self) -> bool {
        self.online_directories().any(|id| other.online_directories().any(|it| it == id))
    }

    /// Whether a replica in `directory` can be served. An unreported directory counts as online.
    pub fn has_online_directory(&self, directory: Uuid) -> bool {
        directory == Uuid::ZERO
            || directory == UNASSIGNED_DIRECTORY
            || self.log_directories.is_empty()
            || self.online_directories().any(|id| id == directory)
    }
}

/// A broker's log directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DirectoryState {
    /// The id in the directory's `meta.properties`.
    pub id: Uuid,
    pub path: String,
    /// Whether the directory's partitions can be served.
    pub is_online: bool,
}

impl DirectoryState {
    /// An online directory without a path, as stored in the cluster image.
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
    /// Kafka's security protocol code for each endpoint; a missing entry means plaintext.
    pub security_protocols: Vec<i16>,
    pub features: FeatureRanges,
}

pub(super) fn endpoint(name: &str, host: &str, port: u16) -> Endpoint {
    Endpoint { name: name.to_owned(), host: host.to_owned(), port }
}

/// Converts a node's listeners and features into the message types of the module `$api`.
macro_rules! described {
    ($node:expr, $api:ident, $listener:ident, $feature:ident) => {{
        let listeners = $node.endpoints.iter().enumerate().map(|(index, it)| $api::$listener {
            name: &it.name,
            host: &it.host,
            port: it.port,
            security_protocol: $node.security_protocols.get(index).copied().unwrap_or(0),
        });
        let features = $node.features.iter().map(|(name, levels)| $api::$feature {
            name,
            min_supported_version: levels.0,
            max_supported_version: levels.1,
        });
        (listeners.collect::<Vec<_>>(), features.collect::<Vec<_>>())
    }};
}
pub(crate) use described;
