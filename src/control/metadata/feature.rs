//! The features that this release supports (KIP-584).

/// The highest `metadata.version` of Kafka 4.3.
pub(super) const KAFKA_4_3_LEVEL: i16 = 30;

/// A feature and the range of levels that this release supports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Feature {
    /// The feature's name in Kafka.
    pub name: &'static str,
    /// The lowest supported level; 0 means disabled.
    pub level_min: i16,
    pub level_max: i16,
}

impl Feature {
    /// The level that a cluster gets without a command: the highest one that Kafka 4.3 nodes
    /// support too.
    pub fn default_level(&self) -> i16 {
        match self.name {
            SHARE_VERSION => SHARE_GROUPS_LEVEL,
            METADATA_VERSION => KAFKA_4_3_LEVEL,
            _ => self.level_max,
        }
    }
}

/// The warning shown on raising a feature to `level`, if the level shuts out nodes.
pub fn consequence_of_level(name: &str, level: i16) -> Option<&'static str> {
    match name {
        SHARE_VERSION if level == DEAD_LETTERS_LEVEL => Some(
            "share.version=2 enables dead letters, and shuts out Kafka 4.3 nodes: they support \
             only level 1, and can no longer join this cluster",
        ),
        METADATA_VERSION if level > KAFKA_4_3_LEVEL => Some(
            "a metadata.version above 30 shuts out Kafka 4.3 nodes, and releases of Millstream \
             without that level. From 32 on, this cannot be undone",
        ),
        _ => None,
    }
}

/// The features that every broker has, standalone or in a cluster. Clients choose protocols based
/// on these, so only fully implemented features are listed.
///
/// The levels of `metadata.version` are the same as in Kafka 4.4, from 3.3-IV3 to 4.4-IV2.
pub const FEATURES: [Feature; 5] = [
    Feature { name: GROUP_VERSION, level_min: 0, level_max: 1 },
    Feature { name: METADATA_VERSION, level_min: 7, level_max: 33 },
    Feature { name: SHARE_VERSION, level_min: 0, level_max: DEAD_LETTERS_LEVEL },
    Feature { name: STREAMS_VERSION, level_min: 0, level_max: 1 },
    Feature { name: TRANSACTION_VERSION, level_min: 0, level_max: 2 },
];

/// The features that only the nodes of a cluster have.
const CLUSTER_FEATURES: [Feature; 3] = [
    Feature { name: ELIGIBLE_LEADERS_VERSION, level_min: 0, level_max: 1 },
    Feature { name: KRAFT_VERSION, level_min: 0, level_max: 1 },
    Feature { name: MILLSTREAM_REPLICATION, level_min: 0, level_max: MIRRORING_LEVEL },
];

/// The features with which a node of a cluster registers.
pub fn supported_features() -> Vec<Feature> {
    known_features(true).collect()
}

/// The features of a cluster node if `is_member` is set, otherwise of a standalone broker.
pub fn known_features(is_member: bool) -> impl Iterator<Item = Feature> {
    FEATURES.into_iter().chain(CLUSTER_FEATURES.into_iter().filter(move |_| is_member))
}

/// Level 1 enables groups of the consumer protocol (KIP-848).
pub const GROUP_VERSION: &str = "group.version";

/// The feature of share groups, with the levels [`SHARE_GROUPS_LEVEL`] and [`DEAD_LETTERS_LEVEL`].
pub const SHARE_VERSION: &str = "share.version";
/// The level of [`SHARE_VERSION`] that enables share groups (KIP-932).
pub const SHARE_GROUPS_LEVEL: i16 = 1;
/// The level of [`SHARE_VERSION`] that enables dead letters (KIP-1191). Kafka 4.3 does not know it.
pub const DEAD_LETTERS_LEVEL: i16 = 2;

/// Level 1 enables streams groups (KIP-1071).
pub const STREAMS_VERSION: &str = "streams.version";

/// Level 1 enables flexible transaction records, level 2 the protocol of KIP-890.
pub const TRANSACTION_VERSION: &str = "transaction.version";
/// The feature that decides the versions of metadata records and of requests between brokers.
pub const METADATA_VERSION: &str = "metadata.version";
/// Level 1 lets voters join and leave (KIP-853). The quorum stores this feature's level.
pub const KRAFT_VERSION: &str = "kraft.version";
/// Level 1 enables eligible leader replicas (KIP-966).
pub const ELIGIBLE_LEADERS_VERSION: &str = "eligible.leader.replicas.version";
/// A pseudo-feature that is never enabled. A node lists it in its registration to show that it runs
/// Millstream rather than Kafka.
pub const MILLSTREAM_REPLICATION: &str = "millstream.replication";
/// A node that supports this level of [`MILLSTREAM_REPLICATION`] knows the settings for latency
/// objectives, balancing and maintenance.
pub const UPKEEP_LEVEL: i16 = 2;
/// A node that supports this level of [`MILLSTREAM_REPLICATION`] knows tiered topics.
pub const TIERING_LEVEL: i16 = 3;
/// A node that supports this level of [`MILLSTREAM_REPLICATION`] reads the objects and metadata of
/// format 11.
pub const FORMAT_11_LEVEL: i16 = 4;
/// A node that supports this level of [`MILLSTREAM_REPLICATION`] knows objectives for deliveries.
pub const DELIVERY_LEVEL: i16 = 5;
/// A node that supports this level of [`MILLSTREAM_REPLICATION`] knows the validation of schema ids.
pub const SCHEMAS_LEVEL: i16 = 6;
/// A node that supports this level of [`MILLSTREAM_REPLICATION`] knows mirrors.
pub const MIRRORING_LEVEL: i16 = 7;
/// A pseudo-feature that is never enabled. A node lists it in its registration if it runs the schema
/// registry.
pub const MILLSTREAM_REGISTRY: &str = "millstream.registry";
/// A pseudo-feature that is never enabled. A broker lists it in its registration if it has tiered
/// storage.
pub const MILLSTREAM_TIERING: &str = "millstream.tiering";
/// A pseudo-feature that is never enabled. A node lists it in its registration if it knows
/// elections by the replicas' logs, and disk quorums.
pub const MILLSTREAM_LOG_REPORTS: &str = "millstream.log.reports";
/// A pseudo-feature that is never enabled. A broker lists it in its registration if its data is not
/// that of a clean stop: it has crashed, or runs on a snapshot.
pub const MILLSTREAM_CRASHED: &str = "millstream.crashed";
