//! Names in a log directory, other than those of partitions. `docs/storage.md` describes the files.

use crate::types::Uuid;

/// The directory of the write-ahead logs. It marks the first log directory.
pub const WAL_DIRECTORY: &str = "wal";
/// The directory of the journal's snapshots.
pub const JOURNAL_DIRECTORY: &str = "metadata";
/// This file exists only after a clean shutdown.
pub const CLEAN_MARKER: &str = "clean-shutdown";
/// The counts of latency objectives, between a clean stop and the next start.
pub const OBJECTIVE_COUNTS: &str = "objectives.counts";
/// What the disk of a log directory was measured to take.
pub const DISK_RATES: &str = "disk.rates";
/// The operator creates this file in a directory restored from a backup.
pub const RESTORED_MARKER: &str = "restored";
/// The operator creates this file on a new disk that replaces a lost one. An empty directory is not
/// enough, since it may be the mount point of an unmounted disk.
pub const REPLACED_MARKER: &str = "replaced";
/// This file names `metadata.log.dir` if the metadata log is kept there.
pub const METADATA_LOG_POINTER: &str = "metadata-log-directory";
/// Lock file that marks a log directory as in use.
pub const LOCK_FILE: &str = ".lock";

const SNAPSHOT_SUFFIX: &str = ".snapshot";
/// Width of the entry index in a snapshot's file name.
const INDEX_DIGITS: usize = 20;

/// The file name of the journal's snapshot that ends with entry `index`.
pub fn journal_snapshot_name(index: u64) -> String {
    format!("{index:0INDEX_DIGITS$}{SNAPSHOT_SUFFIX}")
}

/// The inverse of [`journal_snapshot_name`].
pub fn journal_snapshot_index(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(SNAPSHOT_SUFFIX)?;
    let plain = digits.len() == INDEX_DIGITS && digits.bytes().all(|it| it.is_ascii_digit());
    plain.then(|| digits.parse().ok())?
}

/// Parses the name of a write-ahead log's directory into the log's id.
pub fn wal_id_named(name: &str) -> Option<u64> {
    u64::from_str_radix(name, 16).ok().filter(|_| name.len() == 16)
}

/// Parses a partition directory name into topic and partition.
pub fn partition_named(name: &str) -> Option<(&str, u32)> {
    let (topic, partition) = name.rsplit_once('-')?;
    Some((topic, partition.parse().ok()?))
}

/// The content of Kafka's `partition.metadata`.
pub fn partition_metadata(topic: Uuid) -> Vec<u8> {
    format!("version: 0\ntopic_id: {topic}").into_bytes()
}
