//! Assigns partitions and connections to shards. A light load is cheapest on one core: it needs no
//! messages or wake-ups between cores, and all appends share their commits. A heavy load needs all
//! cores.
//!
//! These state machines only decide. `shard/balancing` measures the load and performs the
//! transfers.

mod affinity;
mod meter;
mod placement;
mod planner;

use core::time::Duration;

pub use self::affinity::{Affinity, ShardVotes};
pub use self::meter::{LoadCounters, LoadMeter, ShardLoad, ThreadTimes};
pub use self::placement::{Placement, home};
pub use self::planner::{Planner, TransferOrder};
use crate::types::ShardId;

/// The value that stands for 100 %: shares of a core's time or of its load are counted in
/// thousandths.
pub const WHOLE: u32 = 1000;

/// The [`gathering_shard`] has 1/4 of the space for write-ahead logs.
pub const GATHERING_SHARE: u16 = 4;

/// The shard onto which loads are packed first, if equal shares would be too small for that. A small
/// log needs frequent checkpoints, each of which syncs all of its partitions.
pub fn gathering_shard(shards: u16) -> Option<ShardId> {
    (shards > GATHERING_SHARE).then(|| ShardId::new(shards - 1))
}

/// Timing and limits of balancing. The simulator uses smaller values.
#[derive(Clone, Copy, Debug)]
pub struct BalanceConfig {
    /// The time between two measurements of a busy shard.
    pub interval: Duration,
    /// The longest pause after a decision that was undone or had no effect.
    pub pause_max: Duration,
    /// Maximum number of partitions per transfer. The limit exists because the target shard's
    /// write-ahead log needs room for one block per partition.
    pub partitions_max: usize,
    /// The smallest tail memory of any shard. Each shard must be able to take a transfer.
    pub tail_bytes_min: usize,
    /// Minimum number of partition accesses that a connection must make before it may move to
    /// another shard.
    pub votes_min: u16,
}

impl Default for BalanceConfig {
    fn default() -> Self {
        Self {
            interval: Duration::from_millis(100),
            pause_max: Duration::from_secs(60),
            partitions_max: 128,
            tail_bytes_min: usize::MAX,
            votes_min: 32,
        }
    }
}
