//! Converts the log directories of a stopped node from Apache Kafka to Millstream, and back.
//!
//! Both programs use the same segments and the same metadata log, so a conversion only exchanges the
//! small files that describe them. It has two phases: a plan, which only reads and may find
//! [`Obstacle`]s, and the changes. The directory `wal` decides whose the node is, so renaming that
//! directory is the commit point in both directions (`handover.rs`).
//!
//! `restore` builds a node from a lost cluster's bucket in the same way.
//!
//! The crate performs no I/O itself: all requests go through [`BlockingFiles`] or the bucket's store.

mod conditions;
mod disk;
mod export;
mod handover;
mod import;
mod kafka_files;
mod obstacle;
mod releases;
mod restore;
mod stored;

use millstream_base::{io, record};
use millstream_control::{consensus, metadata};
use millstream_settings::config;
use millstream_storage::{log, partition, store, tier, wal};
use millstream_wire::{prng, types};

pub use self::conditions::{NodeLayers, Objections, SettingValues};
pub use self::disk::{BlockingFiles, Disk};
pub use self::export::{ExportPlan, ExportSummary};
pub use self::handover::{NodeDirectories, Occupant, bar_kafka, finish_handover, occupant};
pub use self::import::{ImportOptions, ImportPlan, ImportSummary};
pub use self::obstacle::{Obstacle, ObstacleKind};
pub use self::releases::{features_beyond_millstream, first_release_with, oldest_kafka_for};
pub use self::restore::{
    MissingEvidence, OffsetsChoice, RESTORE_MARK, RestoreOptions, RestorePlan, RestoredMoment,
    RestoredPartition, RestoredRole, RestoredTopic, StoredSchemaBackup, StoredSchemas,
};
pub use self::stored::{replay_lane, replay_log, with_journal_entries};
