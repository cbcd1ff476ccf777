//! Adds up the cores' use of the limits that they share. A core writes a total only when its own
//! part changes, so the totals stay in every core's cache.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use crate::shard::{LimitUse, PoolLedger, Shard};
use crate::types::Now;

/// One core's handle to a total.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedTotal {
    total: Arc<CacheLine>,
    own: u64,
}

#[derive(Debug, Default)]
#[repr(align(64))]
struct CacheLine(AtomicU64);

impl SharedTotal {
    /// Publishes this core's part, and returns the sum of the other cores' parts.
    pub(super) fn exchange(&mut self, own: u64) -> u64 {
        if own != self.own {
            self.total.0.fetch_add(own.wrapping_sub(self.own), Ordering::Relaxed);
            self.own = own;
        }
        self.total.0.load(Ordering::Relaxed) - own
    }
}

/// One core's handles to all totals. Clone it for each core before the first exchange.
#[derive(Clone, Debug, Default)]
pub(super) struct LimitTotals {
    of_shards: [SharedTotal; LimitUse::COUNTS],
    /// The bytes of zero-copy sends, which count against `ulimit -l`.
    pub(super) locked_bytes: SharedTotal,
    pools: Arc<Mutex<PoolLedger>>,
}

impl LimitTotals {
    /// Returns whether the shard has reviewed its limits. A core never waits for the ledger: it
    /// tries again in its next turn.
    pub(super) fn review_pools(&self, now: Now, shard: &mut Shard) -> bool {
        shard.is_pool_review_due(now.instant)
            && self.pools.try_lock().map(|mut ledger| shard.review_pools(now, &mut ledger)).is_ok()
    }

    pub(super) fn exchange(&mut self, now: Now, shard: &mut Shard) {
        let LimitUse(own) = shard.limit_use();
        let others = |index: usize| self.of_shards[index].exchange(own[index].into()) as u32;
        shard.share_limits(now, LimitUse(std::array::from_fn(others)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_core_sees_the_current_parts_of_the_others() {
        let mut cores = vec![SharedTotal::default(); 3];
        let steps = [(0, 5), (1, 2), (2, 0), (0, 1), (2, 0)];
        assert_eq!(steps.map(|(core, own)| cores[core].exchange(own)), [0, 5, 7, 2, 3]);
    }
}
