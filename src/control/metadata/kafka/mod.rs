//! Encodes and replays the cluster's metadata log in Kafka's record formats
//! (`schema/kafka/metadata_records.txt`).

mod carried;
mod encoder;
mod formatted;
mod loader;
mod recovery;
mod replay;
mod snapshot;
#[cfg(test)]
mod tests;

pub use self::carried::{
    CarriedFault, CarriedMessage, CarriedRecord, CarriedRecords, WithheldRecord,
    check_formatted_records,
};
pub use self::encoder::RecordEncoder;
pub use self::formatted::formatted_carried_records;
pub use self::loader::Loader;

/// The first byte of every record.
const FRAME_VERSION: u32 = 1;
/// The `leader` value in a `PartitionChangeRecord` that leaves the leader and its epoch unchanged.
const SAME_LEADER: i32 = -2;

/// Key of a Kafka record that is stored verbatim instead of being applied: its record type, and up
/// to two parts of its own key.
pub(super) type KeptKey = (u32, String, String);

/// Kafka's record type codes (`MetadataRecordType`), except those of carried records.
mod record_type {
    pub(super) const REGISTER_BROKER: u32 = 0;
    pub(super) const UNREGISTER_BROKER: u32 = 1;
    pub(super) const TOPIC: u32 = 2;
    pub(super) const PARTITION: u32 = 3;
    pub(super) const CONFIG: u32 = 4;
    pub(super) const PARTITION_CHANGE: u32 = 5;
    pub(super) const FENCE_BROKER: u32 = 7;
    pub(super) const UNFENCE_BROKER: u32 = 8;
    pub(super) const REMOVE_TOPIC: u32 = 9;
    pub(super) const FEATURE_LEVEL: u32 = 12;
    pub(super) const CLIENT_QUOTA: u32 = 14;
    pub(super) const PRODUCER_IDS: u32 = 15;
    pub(super) const BROKER_CHANGE: u32 = 17;
    pub(super) const NO_OP: u32 = 20;
    pub(super) const ZK_MIGRATION: u32 = 21;
    pub(super) const BEGIN_TRANSACTION: u32 = 23;
    pub(super) const END_TRANSACTION: u32 = 24;
    pub(super) const ABORT_TRANSACTION: u32 = 25;
    pub(super) const REGISTER_CONTROLLER: u32 = 27;
    pub(super) const CLEAR_ELR: u32 = 28;
    pub(super) const UNREGISTER_CONTROLLER: u32 = 29;

    /// `inspect` withholds the values of all types that are not listed here.
    pub(super) const ALL: &[u32] = &[
        REGISTER_BROKER,
        UNREGISTER_BROKER,
        TOPIC,
        PARTITION,
        CONFIG,
        PARTITION_CHANGE,
        FENCE_BROKER,
        UNFENCE_BROKER,
        REMOVE_TOPIC,
        FEATURE_LEVEL,
        CLIENT_QUOTA,
        PRODUCER_IDS,
        BROKER_CHANGE,
        NO_OP,
        ZK_MIGRATION,
        BEGIN_TRANSACTION,
        END_TRANSACTION,
        ABORT_TRANSACTION,
        REGISTER_CONTROLLER,
        CLEAR_ELR,
        UNREGISTER_CONTROLLER,
    ];
}

/// The levels of `metadata.version` that introduce a capability (Kafka's `MetadataVersion`).
pub mod metadata_level {
    pub const ZK_MIGRATION: i16 = 8;
    pub const SCRAM: i16 = 11;
    /// From this level on, shrinking the in-sync replicas does not bump the leader epoch.
    pub const SHRINK_KEEPS_EPOCH: i16 = 12;
    pub const DELEGATION_TOKENS: i16 = 14;
    pub const CONTROLLERS: i16 = 15;
    pub const DIRECTORIES: i16 = 17;
    pub const ELIGIBLE_LEADERS: i16 = 23;
    pub const CORDONING: i16 = 30;
    /// The first level of Kafka 4.4. It changes no record.
    pub const KAFKA_4_4: i16 = 31;
    /// From this level on, the host of a new ACL may be a range in CIDR notation.
    pub const HOST_RANGES: i16 = 32;
    pub const CONTROLLER_REMOVAL: i16 = 33;
    /// The levels that introduced new records or fields. A downgrade from one of these to a lower
    /// level would lose metadata.
    const WITH_NEW_RECORDS: [i16; 10] = [8, 11, 13, 14, 15, 17, 23, 30, 32, 33];

    /// Whether a change from the level `present` to `next` might delete metadata.
    pub fn loses_metadata(present: i16, next: i16) -> bool {
        WITH_NEW_RECORDS.iter().any(|step| next < *step && *step <= present)
    }
}
