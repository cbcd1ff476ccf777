//! The features that this release supports (KIP-584).

/// A feature that this version knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Feature {
    /// Kafka's name for it.
    pub name: &'static str,
    /// The lowest level; 0 is off.
    pub level_min: i16,
    /// The highest, which new clusters have.
    pub level_max: i16,
}

/// The features of every broker. Clients choose protocols by them, so only complete ones are here.
///
/// The levels of `metadata.version` are those of Kafka 4.3, from 3.3-IV3 to 4.3-IV0.
pub const FEATURES: [Feature; 4] = [
    Feature { name: GROUP_VERSION, level_min: 0, level_max: 1 },
    Feature { name: METADATA_VERSION, level_min: 7, level_max: 30 },
    Feature { name: STREAMS_VERSION, level_min: 0, level_max: 1 },
    Feature { name: TRANSACTION_VERSION, level_min: 0, level_max: 2 },
];

/// The features that only the nodes of a cluster have.
const CLUSTER_FEATURES: [Feature; 3] = [
    Feature { name: ELIGIBLE_LEADERS_VERSION, level_min: 0, level_max: 1 },
    Feature { name: KRAFT_VERSION, level_min: 0, level_max: 1 },
    Feature { name: MILLSTREAM_REPLICATION, level_min: 0, level_max: 1 },
];

/// The features with which a node of a cluster registers.
pub fn supported_features() -> Vec<Feature> {
    known_features(true).collect()
}

/// The features of a node of a cluster, or of a standalone broker.
pub fn known_features(is_member: bool) -> impl Iterator<Item = Feature> {
    FEATURES.into_iter().chain(CLUSTER_FEATURES.into_iter().filter(move |_| is_member))
}

/// Groups of the consumer protocol, from level 1 on (KIP-848).
pub const GROUP_VERSION: &str = "group.version";

/// Streams groups, from level 1 on (KIP-1071).
pub const STREAMS_VERSION: &str = "streams.version";

/// The feature of transactions: level 1 has flexible records, level 2 the protocol of KIP-890.
pub const TRANSACTION_VERSION: &str = "transaction.version";
/// The feature that decides the versions of metadata records and of requests between brokers.
pub const METADATA_VERSION: &str = "metadata.version";
/// The feature of voters that join and leave (KIP-853). The quorum stores its level.
pub const KRAFT_VERSION: &str = "kraft.version";
/// The feature of eligible leader replicas (KIP-966).
pub const ELIGIBLE_LEADERS_VERSION: &str = "eligible.leader.replicas.version";
/// Never finalized: its presence in a registration marks a Millstream node.
pub const MILLSTREAM_REPLICATION: &str = "millstream.replication";
