//! Which shard has which partitions and connections. A light load is cheapest on one core: it needs no
//! messages or wake-ups between cores, and all appends share their commits. A heavy load needs all cores.
//!
//! These machines only decide. `shard/balancing` measures, and carries the transfers out.

mod affinity;
mod meter;
mod placement;
mod planner;

use core::time::Duration;

pub use self::affinity::{Affinity, ShardVotes};
pub use self::meter::{LoadCounters, LoadMeter, ShardLoad, ThreadTimes};
pub use self::placement::{Placement, home};
pub use self::planner::{Planner, TransferOrder};

/// Shares of a core's time or of its load are counted in thousandths.
pub const WHOLE: u32 = 1000;

/// The pace of balancing. The simulator makes everything smaller.
#[derive(Clone, Copy, Debug)]
pub struct BalanceConfig {
    /// The time between two measurements of a busy shard.
    pub interval: Duration,
    /// The longest pause after a decision that was undone or had no effect.
    pub pause_max: Duration,
    /// Partitions in one transfer. The target's write-ahead log has to have room for a block of each.
    pub partitions_max: usize,
    /// Questions to partitions that a connection has to cause before it is judged.
    pub votes_min: u16,
}

impl Default for BalanceConfig {
    fn default() -> Self {
        Self {
            interval: Duration::from_millis(100),
            pause_max: Duration::from_secs(60),
            partitions_max: 128,
            votes_min: 32,
        }
    }
}
