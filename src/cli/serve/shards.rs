//! Builds each shard's configuration from its share of the broker-wide limits.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use super::start::Start;
use crate::balance::{BalanceConfig, GATHERING_SHARE, gathering_shard};
use crate::cli::node_layout::absolute;
use crate::config::{BrokerSettings, StorageSettings};
use crate::io::FileName;
use crate::prng::Prng;
use crate::request::Identity;
use crate::secrets::SecretSource;
use crate::shard::ShardConfig;
use crate::store::{CHECKPOINTS_PER_LOG, CompactionLimits, RESERVE_SHARDS_MAX, StoreConfig};
use crate::types::ShardId;
use crate::wal::WalLimits;

/// Default size of the first files of a write-ahead log. It is small, so that filling them with
/// zeros does not delay startup.
const FIRST_FILE_BYTES: u64 = 4 << 20;
/// By default the logs get this much for each core, but grow only to 1/32 of the free space.
const WAL_BYTES_PER_CORE: u64 = 64 << 20;
const WAL_FREE_SHARE: u64 = 32;
/// A log directory gets lanes only if it can spare this many first files for each core.
const LANE_SPARE_FILES: u64 = 8;
/// Divisor for the size from which a partition's pending appends wait for a round: 1/16
/// of the log's maximum commit size. At that size, syncing the segment directly costs as much as
/// logging the appends. With 128 KiB batches, a threshold of 64 KiB reached 274 MB/s and one of 256
/// KiB reached 206 MB/s.
const COMMITS_PER_GROUP: usize = 16;
/// Bytes of background writes that each write-ahead log commit permits, on top of an allowance for
/// the commit's own size. Smaller values did not reduce tail latency further (docs/decisions.md).
const BACKGROUND_PIECE_BYTES: usize = 256 << 10;
/// Incomplete requests, unsent responses and batches in flight between cores may together use 1/4
/// of `memory.bytes`.
const REQUESTS_SHARE: usize = 4;

/// Disk space for write-ahead logs, and memory for tails.
#[derive(Clone, Copy, Debug, Default)]
struct CoreShare {
    wal_bytes: u64,
    tail_bytes: usize,
}

impl CoreShare {
    fn divided(self, cores: usize) -> Self {
        Self { wal_bytes: self.wal_bytes / cores as u64, tail_bytes: self.tail_bytes / cores }
    }

    /// A shard's part of the broker's limits. The gathering shard gets a larger log, and more
    /// memory than the others only as far as that log needs it.
    fn of(self, shard: ShardId, cores: usize, gathering: Option<ShardId>) -> Self {
        let (equal, most) = (self.divided(cores), self.divided(GATHERING_SHARE.into()));
        let Some(gathering) = gathering else { return equal };
        let tail_bytes = (2 * most.wal_bytes as usize).clamp(equal.tail_bytes, most.tail_bytes);
        let rest = Self {
            wal_bytes: self.wal_bytes - most.wal_bytes,
            tail_bytes: self.tail_bytes - tail_bytes,
        };
        if shard == gathering { Self { tail_bytes, ..most } } else { rest.divided(cores - 1) }
    }
}

/// Returns one shard configuration for each core.
pub(super) fn configs(start: &Start, identity: &Identity) -> Vec<ShardConfig> {
    let (settings, cores) = (&start.settings, usize::from(start.cores));
    let storage = &settings.storage;
    let root = absolute(&start.root);
    let others: Vec<FileName> = start.others.iter().map(|path| absolute(path)).collect();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let mut dice = Prng::new(now.as_nanos() as u64 ^ (u64::from(std::process::id()) << 32));
    let requests = storage.memory_bytes / REQUESTS_SHARE;
    let gathering = gathering_shard(start.cores).filter(|_| settings.balances_cores);
    let wal_bytes = wal_bytes(settings, start.cores, free_bytes(start).unwrap_or(0));
    let all = CoreShare { wal_bytes, tail_bytes: storage.memory_bytes - requests };
    let tail_bytes_min = all.of(ShardId::FIRST, cores, gathering).tail_bytes;
    let balance = BalanceConfig { tail_bytes_min, ..BalanceConfig::default() };
    let reserve_bytes = storage.disk_reserve_bytes / u64::from(start.cores.min(RESERVE_SHARDS_MAX));
    // Each new log begins with three files, and the earlier logs stay until the first checkpoint.
    let wanted = 2 * first_bytes(start) + reserve_bytes * cores as u64;
    let is_short_of_space =
        start.last_run.is_some() && free_bytes(start).is_some_and(|free| free < wanted);
    let config = |shard| {
        let share = all.of(ShardId::new(shard), cores, gathering);
        let (wal, tail_bytes_max) = (wal_limits(storage, share), share.tail_bytes);
        let checkpoint_bytes = checkpoint_bytes(storage, wal.bytes_max);
        let lane_spare_bytes = LANE_SPARE_FILES * wal.first_file_bytes * cores as u64;
        ShardConfig {
            shard: ShardId::new(shard),
            shards: start.cores,
            settings: Arc::clone(settings),
            identity: identity.clone(),
            root: root.clone(),
            log_directories: others.clone(),
            last_run: start.last_run,
            is_short_of_space,
            seed: dice.next_u64(),
            secrets: SecretSource::new(system_seed()),
            request_memory_bytes: requests / cores,
            balance: settings.balances_cores.then_some(balance),
            numa_nodes: Arc::default(),
            store: StoreConfig {
                wal_parent: root.join("wal"),
                wal_id: 0,
                shard: ShardId::new(shard),
                wal,
                shards: start.cores,
                batch_bytes_max: (requests as u64).max(settings.network.request_bytes_max as u64),
                lane_spare_bytes: storage.has_wal_lanes.then_some(lane_spare_bytes),
                sync_bytes: wal.commit_bytes_max / COMMITS_PER_GROUP,
                background_piece_bytes: BACKGROUND_PIECE_BYTES,
                tail_bytes_max,
                checkpoint_bytes,
                first_checkpoint_bytes: checkpoint_bytes.min(FIRST_FILE_BYTES),
                checkpoint_interval: storage.checkpoint_interval,
                reserve_bytes,
                producer_expiry: storage.producer_id_expiry,
                retention_interval: storage.retention_check_interval,
                compaction: CompactionLimits::share(&storage.compaction, cores, tail_bytes_max),
            },
        }
    };
    (0..start.cores).map(config).collect()
}

pub(super) fn first_file_bytes(start: &Start) -> u64 {
    wal_limits(&start.settings.storage, CoreShare::default()).first_file_bytes
}

/// The disk space of the first two files of each write-ahead log.
pub(super) fn first_bytes(start: &Start) -> u64 {
    2 * first_file_bytes(start) * u64::from(start.cores)
}

/// The free space of the first log directory, if its file system reports one.
pub(super) fn free_bytes(start: &Start) -> Option<u64> {
    let space = rustix::fs::statvfs(&start.root).ok().filter(|it| it.f_blocks > 0)?;
    Some(space.f_bavail.saturating_mul(space.f_frsize))
}

/// `wal.bytes.max`, or a default that grows with the cores.
fn wal_bytes(settings: &BrokerSettings, cores: u16, free_bytes: u64) -> u64 {
    let by_cores = (WAL_BYTES_PER_CORE * u64::from(cores)).min(free_bytes / WAL_FREE_SHARE);
    let least = if settings.is_set("wal.bytes.max") { 0 } else { by_cores };
    settings.storage.wal_bytes_max.max(least)
}

fn system_seed() -> [u8; 32] {
    let mut seed = [0; 32];
    let random = crate::security::rustls::crypto::aws_lc_rs::default_provider().secure_random;
    random.fill(&mut seed).expect("the system has randomness");
    seed
}

/// Returns the write-ahead log limits of one core. The log exceeds the file size limit if a single
/// batch needs a larger file.
fn wal_limits(storage: &StorageSettings, share: CoreShare) -> WalLimits {
    let commit_bytes_max = storage.wal_commit_bytes_max;
    // A file has room for two commits: one full commit, plus the partial last blocks of segments
    // that are copied into the log with it.
    let first_file_bytes = FIRST_FILE_BYTES.max(2 * commit_bytes_max as u64);
    // Recovery holds the log in memory twice: as read from disk, and in the partitions' in-memory
    // tails. Capping the log at half the tail memory keeps both copies within that budget, unless
    // the partitions' blocks alone exceed it.
    let bytes_max = share.wal_bytes.min(share.tail_bytes as u64 / 2).max(4 * first_file_bytes);
    WalLimits {
        bytes_max,
        first_file_bytes,
        file_bytes_max: storage.wal_file_bytes_max.max(2 * first_file_bytes).min(bytes_max / 2),
        commit_bytes_max,
    }
}

/// Returns the amount of write-ahead log data that triggers a checkpoint.
fn checkpoint_bytes(storage: &StorageSettings, wal_bytes_max: u64) -> u64 {
    storage.checkpoint_bytes.min(wal_bytes_max / CHECKPOINTS_PER_LOG)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Machine, Sources};

    const MIB: u64 = 1 << 20;

    fn settings(overrides: &[&str]) -> BrokerSettings {
        let machine = Machine { memory_bytes: 1 << 40, cores: 2 };
        let sources = Sources { file: None, overrides, machine, strict: true };
        BrokerSettings::resolve(&sources).unwrap().settings
    }

    #[test]
    fn only_the_default_size_of_the_logs_grows_with_the_cores_and_the_free_space() {
        let gib = |set, cores, device: u64| wal_bytes(&settings(set), cores, device << 30) >> 30;
        assert_eq!([2, 16, 64, 192].map(|cores| gib(&[], cores, 4000)), [1, 1, 4, 12]);
        assert_eq!([8, 64].map(|device| gib(&[], 192, device)), [1, 2]);
        assert_eq!(gib(&["wal.bytes.max=1073741824"], 192, 4000), 1);
    }

    fn limits(memory_mib: u64, cores: usize) -> (u64, u64) {
        let storage = settings(&[&format!("memory.bytes={}", memory_mib * MIB)]).storage;
        let all = CoreShare { wal_bytes: storage.wal_bytes_max, tail_bytes: storage.memory_bytes };
        let limits = wal_limits(&storage, all.divided(cores));
        (limits.bytes_max / MIB, limits.file_bytes_max / MIB)
    }

    #[test]
    fn the_gathering_shard_has_a_large_log_within_the_limits_of_the_broker() {
        for (memory_mib, expected) in [(1024, 256), (4096, 512), (65_536, 1024)] {
            let all = CoreShare { wal_bytes: 1024 * MIB, tail_bytes: memory_mib << 20 };
            let shares =
                Vec::from_iter((0..64).map(|it| all.of(ShardId::new(it), 64, gathering_shard(64))));
            assert_eq!((shares[63].wal_bytes / MIB, shares[63].tail_bytes >> 20), (256, expected));
            assert!(shares.iter().map(|it| it.wal_bytes).sum::<u64>() <= all.wal_bytes);
            assert!(shares.iter().map(|it| it.tail_bytes).sum::<usize>() <= all.tail_bytes);
        }
    }

    /// The test uses `wal.bytes.max` = 1,024 MiB and `wal.file.bytes` = 128 MiB.
    #[test]
    fn what_a_start_may_have_to_replay_fits_twice_into_the_memory_of_the_tails() {
        assert_eq!(limits(8192, 1), (1024, 128));
        assert_eq!(limits(8192, 2), (512, 128));
        assert_eq!(limits(1024, 1), (512, 128));
        assert_eq!(limits(256, 2), (64, 32));
        // Here the minimum log size of four files applies: a commit could not fit in a smaller log.
        assert_eq!(limits(64, 16), (16, 8));
    }
}
