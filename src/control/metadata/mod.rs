//! The cluster's metadata: an immutable image, and the records that turn one image into the next.
//! Nodes that apply the same records have the same image.
//!
//! Two logs store such records. The *metadata log* is the quorum's, has Kafka's format, and yields
//! the cluster image. The *journal* is each broker's own, and yields the local image that its
//! shards hold. A standalone broker has only a journal.

mod admission;
mod bucket;
mod deleted_credentials;
mod feature;
mod former_replicas;
mod founding;
mod image;
mod journal;
mod kafka;
mod log_cuts;
mod maps;
mod node;
mod producer_jumps;
mod quota;
mod record;
mod redaction;
pub(crate) mod tally;
mod topic_name;
mod topic_table;

pub use self::admission::add_listeners_advice;
pub use self::bucket::{
    BUCKET_ACTIVATIONS, BUCKET_DEACTIVATED, BUCKET_DELETED, BUCKET_FULL, BUCKET_MATCHED,
    BUCKET_NEW, BUCKET_OWNER, BUCKET_PLACE, BUCKET_REFILL, BUCKET_REPLACED, BUCKET_SOURCE,
    BucketDeletion, RefillReport, newly_tiered_name, noted_upload_end, refill_name,
    upload_end_note,
};
pub use self::deleted_credentials::credential_key;
pub use self::feature::{
    DEAD_LETTERS_LEVEL, DELIVERY_LEVEL, ELIGIBLE_LEADERS_VERSION, FEATURES, FORMAT_11_LEVEL,
    Feature, GROUP_VERSION, KRAFT_VERSION, METADATA_VERSION, MILLSTREAM_REGISTRY,
    MILLSTREAM_REPLICATION, MILLSTREAM_TIERING, MIRRORING_LEVEL, SCHEMAS_LEVEL, SHARE_GROUPS_LEVEL,
    SHARE_VERSION, STREAMS_VERSION, TIERING_LEVEL, TRANSACTION_VERSION, UPKEEP_LEVEL,
    consequence_of_level, known_features, supported_features,
};
pub use self::feature::{MILLSTREAM_CRASHED, MILLSTREAM_LOG_REPORTS};
pub use self::founding::{
    FOUNDED_WITH_DISK_QUORUMS, complete_defaults, with_former_defaults, with_new_defaults,
};
pub use self::image::{ApplyError, Image, Topic};
pub use self::journal::{JournalEntry, SnapshotFault};
pub use self::kafka::{
    CarriedFault, CarriedMessage, CarriedRecord, CarriedRecords, Loader, RecordEncoder,
    WithheldRecord, check_formatted_records, formatted_carried_records, metadata_level,
};
pub use self::log_cuts::LogCut;
pub(crate) use self::maps::put;
pub(crate) use self::node::described;
pub use self::node::{
    Broker, ControllerNode, DirectoryState, FeatureRanges, PARTIAL_EPOCH, RESTORED_EPOCH,
    UNASSIGNED_DIRECTORY,
};
pub(crate) use self::producer_jumps::PRODUCER_ID_STEP;
pub use self::quota::{QuotaEntity, QuotaValue, Quotas};
pub use self::record::{DiskQuorumChange, LogIndex, MetadataRecord, NO_LEADER, PartitionState};
pub use self::redaction::shown_setting;
pub use self::topic_name::{InvalidTopicName, name_in_metrics, validate_topic_name};

/// The topic that holds groups and committed offsets, one partition for each coordinator.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The topic that holds the state of transactional ids, one partition for each coordinator.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";
/// The topic that holds the state of share partitions, one partition for each coordinator.
pub const SHARE_STATE_TOPIC: &str = "__share_group_state";
/// The topic that holds the schema registry, in the format of Confluent's.
pub const SCHEMAS_TOPIC: &str = "_schemas";

pub const IN_SYNC_MIN_SETTING: &str = "min.insync.replicas";

/// Kafka's resource type codes (`ConfigResource.Type`).
pub mod resource_type {
    /// The bucket of tiered storage. Kafka has this number for an unknown type.
    pub const BUCKET: i8 = 0;
    pub const TOPIC: i8 = 2;
    /// A broker. The empty resource name selects the default for all brokers.
    pub const BROKER: i8 = 4;
    /// A broker's loggers.
    pub const BROKER_LOGGER: i8 = 8;
    /// A subscription to client metrics.
    pub const CLIENT_METRICS: i8 = 16;
    pub const GROUP: i8 = 32;
}
