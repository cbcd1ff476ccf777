//! What the cluster consists of: an immutable image, and the records that lead from one image to the
//! next. Every node that applies the same records has the same image.

mod image;
mod node;
mod quota;
mod record;
mod topic_name;

pub use self::image::{ApplyError, Image, Topic};
pub use self::node::{Broker, ControllerNode, DirectoryState, FeatureRanges, UNASSIGNED_DIRECTORY};
pub use self::quota::{QuotaEntity, QuotaValue, Quotas};
pub use self::record::{LogIndex, MetadataEntry, MetadataRecord, PartitionState, SnapshotFault};
pub use self::topic_name::{InvalidTopicName, name_in_metrics, validate_topic_name};

/// The topic that holds groups and committed offsets, one partition for each coordinator.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The topic that holds the state of transactional ids, one partition for each coordinator.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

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

/// Kafka's numbers for kinds of resources (`ConfigResource.Type`).
pub mod resource_type {
    pub const TOPIC: i8 = 2;
    /// A broker; the empty name stands for the default of all.
    pub const BROKER: i8 = 4;
    /// A broker's loggers.
    pub const BROKER_LOGGER: i8 = 8;
    /// A subscription to client metrics.
    pub const CLIENT_METRICS: i8 = 16;
    pub const GROUP: i8 = 32;
}
