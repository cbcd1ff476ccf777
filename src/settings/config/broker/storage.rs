//! Storage settings.

use core::time::Duration;

use crate::config::error::SettingError;
use crate::config::reader::Reader;

/// Alignment of writes to the write-ahead log.
const COMMIT_BLOCK_BYTES: usize = 4096;

/// How thoroughly compressed batches are validated (`produce.validation`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Validation {
    Header,
    /// Decompresses the batch and checks every record.
    Full,
}

/// What a disk runs out of under its load.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum DiskShortage {
    #[default]
    Nothing,
    Bytes,
    Operations,
}

/// Compaction limits for all cores together (`log.cleaner.*`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CompactionSettings {
    pub enabled: bool,
    /// Maximum size of the key map.
    pub map_bytes_max: usize,
    /// Limit on bytes read and written per second.
    pub bytes_per_second: u64,
    /// The pause when there is nothing to compact.
    pub backoff: Duration,
}

/// Settings for memory, the write-ahead log, checkpoints and background work.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StorageSettings {
    pub validation: Validation,
    /// Memory for recent records and requests in flight (`memory.bytes`).
    pub memory_bytes: usize,
    /// Disk space for the write-ahead logs of all cores together.
    pub wal_bytes_max: u64,
    /// Maximum size of one write-ahead log file.
    pub wal_file_bytes_max: u64,
    /// Maximum size of one write to the write-ahead log.
    pub wal_commit_bytes_max: usize,
    /// Whether log directories on other file systems get write-ahead logs of their own.
    pub has_wal_lanes: bool,
    /// A checkpoint starts once this number of bytes has been written to the write-ahead log since
    /// the previous checkpoint.
    pub checkpoint_bytes: u64,
    /// The longest time between two checkpoints.
    pub checkpoint_interval: Duration,
    /// `disk.bottleneck`, unless it is `auto`.
    pub disk_shortage: Option<DiskShortage>,
    /// What each disk takes in a second, where the operator has said so.
    pub disk_bytes_per_second: Option<u64>,
    pub disk_operations_per_second: Option<u64>,
    /// Disk space that produce requests may not use.
    pub disk_reserve_bytes: u64,
    /// Interval between scans for segments past their retention.
    pub retention_check_interval: Duration,
    pub compaction: CompactionSettings,
    /// Rate limit for moving partitions between log directories.
    pub moved_bytes_per_second: u64,
    /// How long an idle producer's sequence numbers are remembered.
    pub producer_id_expiry: Duration,
}

pub(super) fn read(
    reader: &Reader<'_>,
    request_bytes_max: usize,
) -> Result<StorageSettings, SettingError> {
    let full = reader.text("produce.validation")? == "full";
    let given = |name| reader.whole(name).map(|rate: u64| (rate > 0).then_some(rate));
    let settings = StorageSettings {
        validation: if full { Validation::Full } else { Validation::Header },
        memory_bytes: reader.whole("memory.bytes")?,
        wal_bytes_max: reader.whole("wal.bytes.max")?,
        wal_file_bytes_max: reader.whole("wal.file.bytes")?,
        wal_commit_bytes_max: reader.whole("wal.commit.bytes.max")?,
        has_wal_lanes: reader.boolean("wal.lanes.enable")?,
        checkpoint_bytes: reader.whole("checkpoint.bytes")?,
        checkpoint_interval: reader.millis("checkpoint.interval.ms")?,
        disk_shortage: match reader.text("disk.bottleneck")?.as_str() {
            "none" => Some(DiskShortage::Nothing),
            "bytes" => Some(DiskShortage::Bytes),
            "operations" => Some(DiskShortage::Operations),
            _ => None,
        },
        disk_bytes_per_second: given("disk.bytes.per.second")?,
        disk_operations_per_second: given("disk.operations.per.second")?,
        disk_reserve_bytes: reader.whole("disk.reserve.bytes")?,
        retention_check_interval: reader.millis("log.retention.check.interval.ms")?,
        compaction: CompactionSettings {
            enabled: reader.boolean("log.cleaner.enable")?,
            map_bytes_max: reader.whole("log.cleaner.dedupe.buffer.size")?,
            bytes_per_second: reader.number("log.cleaner.io.max.bytes.per.second")? as u64,
            backoff: reader.millis("log.cleaner.backoff.ms")?,
        },
        moved_bytes_per_second: reader.whole("replica.alter.log.dirs.io.max.bytes.per.second")?,
        producer_id_expiry: reader.millis("producer.id.expiration.ms")?,
    };
    check_wal(reader, &settings, request_bytes_max)?;
    Ok(settings)
}

fn check_wal(
    reader: &Reader<'_>,
    settings: &StorageSettings,
    request_bytes_max: usize,
) -> Result<(), SettingError> {
    if !settings.wal_commit_bytes_max.is_multiple_of(COMMIT_BLOCK_BYTES) {
        let problem = format!("expected a multiple of {COMMIT_BLOCK_BYTES}");
        return Err(reader.refuse("wal.commit.bytes.max", problem));
    }
    // A batch must fit into one write-ahead log file, so the file size must exceed the largest
    // request. Check only if the operator set both sizes: otherwise the write-ahead log creates a
    // larger file when needed.
    let request = "socket.request.max.bytes";
    let are_given = !reader.is_default(request) && !reader.is_default("wal.file.bytes");
    if are_given && settings.wal_file_bytes_max <= request_bytes_max as u64 {
        let problem = format!("expected more than {request}, which is {request_bytes_max}");
        return Err(reader.refuse_pair("wal.file.bytes", request, problem));
    }
    // The write-ahead log needs room for two files: one takes appends while a checkpoint writes the
    // other's records to segments.
    if settings.wal_bytes_max / 2 < settings.wal_file_bytes_max {
        let file = settings.wal_file_bytes_max;
        let problem = format!("expected at least twice wal.file.bytes, which is {file}");
        return Err(reader.refuse_pair("wal.bytes.max", "wal.file.bytes", problem));
    }
    Ok(())
}
