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
    macro_rules! codes {
        ($($name:ident = $code:literal,)+) => {
            $(pub(super) const $name: u32 = $code;)+
            /// `inspect` withholds the values of all types that are not listed here.
            pub(super) const ALL: &[u32] = &[$($name),+];
        };
    }

    codes! {
        REGISTER_BROKER = 0,
        UNREGISTER_BROKER = 1,
        TOPIC = 2,
        PARTITION = 3,
        CONFIG = 4,
        PARTITION_CHANGE = 5,
        FENCE_BROKER = 7,
        UNFENCE_BROKER = 8,
        REMOVE_TOPIC = 9,
        FEATURE_LEVEL = 12,
        CLIENT_QUOTA = 14,
        PRODUCER_IDS = 15,
        BROKER_CHANGE = 17,
        NO_OP = 20,
        ZK_MIGRATION = 21,
        BEGIN_TRANSACTION = 23,
        END_TRANSACTION = 24,
        ABORT_TRANSACTION = 25,
        REGISTER_CONTROLLER = 27,
        CLEAR_ELR = 28,
        UNREGISTER_CONTROLLER = 29,
    }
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
