//! Divides the broker's memory and log space among its shards by their demand. Performs no I/O.
//!
//! Each shard has a *share* of a pool, and never less than a *floor*. While any shard is short, the
//! bytes above the floors go to the short shards, in proportion to their recent activity. A limit
//! rises only by bytes that another shard has given up, so the limits never add up to more than the
//! shares.

use core::time::Duration;

use super::replica_host::CopyLedger;
use crate::planted::{Bug, planted};

/// Activity fades with a time constant of this many review intervals.
const REMEMBERED_INTERVALS: u32 = 20;
/// A limit ignores a target that is within 1/8 of it, since each change frees or allocates.
const STEADY_SHARE: u64 = 8;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Pool {
    Tails,
    Requests,
    Logs,
    KeyMap,
    RemoteIndexes,
}

impl Pool {
    pub const ALL: [Self; 5] =
        [Self::Tails, Self::Requests, Self::Logs, Self::KeyMap, Self::RemoteIndexes];

    pub fn name(self) -> &'static str {
        ["tails", "requests", "wal", "compaction_keys", "remote_indexes"][self as usize]
    }
}

/// The state of one shard in a pool, or the sum of several.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PoolEntry {
    pub(super) share: u64,
    pub(super) floor: u64,
    /// 0 unless the shard is short.
    pub(super) weight: u64,
    pub(super) limit: u64,
}

impl PoolEntry {
    pub(super) fn replace(&mut self, before: Self, after: Self) {
        self.share = self.share + after.share - before.share;
        self.floor = self.floor + after.floor - before.floor;
        self.weight = self.weight + after.weight - before.weight;
        self.limit = self.limit + after.limit - before.limit;
    }

    /// The limit that the shard should have. `all` includes this entry.
    pub(super) fn target(self, all: Self) -> u64 {
        let part = u128::from(all.share - all.floor) * u128::from(self.weight);
        let fair =
            part.checked_div(all.weight.into()).map_or(self.share, |it| self.floor + it as u64);
        if planted(Bug::BorrowHeldBytes) {
            return fair;
        }
        if self.weight > 0 && fair.abs_diff(self.limit) < self.limit / STEADY_SHARE {
            return self.limit;
        }
        fair.min(self.limit + all.share.saturating_sub(all.limit))
    }
}

/// The sums of all shards' entries. The driver passes it to one shard at a time.
#[derive(Debug)]
pub struct PoolLedger {
    pub(super) totals: [PoolEntry; Pool::ALL.len()],
    pub(super) copying: CopyLedger,
    /// The least time between two reviews by one shard.
    pub(super) interval: Duration,
}

impl PoolLedger {
    pub fn new(interval: Duration) -> Self {
        Self { totals: Default::default(), copying: CopyLedger::default(), interval }
    }
}

impl Default for PoolLedger {
    fn default() -> Self {
        Self::new(Duration::from_millis(100))
    }
}

/// A sum of bytes or events in which old ones fade.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RecentActivity {
    sum: u64,
    counter: u64,
}

impl RecentActivity {
    pub(super) fn fade(&mut self, elapsed: Duration, interval: Duration) {
        let kept = (interval * REMEMBERED_INTERVALS).as_nanos();
        self.sum = (u128::from(self.sum) * kept / (kept + elapsed.as_nanos())) as u64;
    }

    /// Returns the sum.
    pub(super) fn add(&mut self, amount: u64) -> u64 {
        self.sum += amount;
        self.sum
    }

    /// Adds the growth of a cumulative counter.
    pub(super) fn follow(&mut self, counter: u64) -> u64 {
        let before = core::mem::replace(&mut self.counter, counter);
        self.add(counter.saturating_sub(before))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reviews all shards three times. The first cannot free `pinned` bytes.
    fn settle(shards: &mut [PoolEntry; 4], weights: [u64; 4], pinned: u64) -> [u64; 4] {
        for index in (0..12).map(|it| it % 4) {
            shards[index].weight = weights[index];
            let mut all = PoolEntry::default();
            shards.iter().for_each(|it| all.replace(PoolEntry::default(), *it));
            assert!(all.limit <= all.share);
            shards[index].limit =
                shards[index].target(all).max(if index == 0 { pinned } else { 0 });
        }
        shards.map(|it| it.limit)
    }

    #[test]
    fn short_shards_get_the_bytes_that_the_others_have_given_up() {
        let shards = &mut [PoolEntry { share: 100, floor: 50, weight: 0, limit: 100 }; 4];
        assert_eq!(settle(shards, [7, 0, 0, 0], 0), [250, 50, 50, 50]);
        assert_eq!(settle(shards, [1, 3, 0, 0], 220), [220, 80, 50, 50]);
        assert_eq!(settle(shards, [1, 3, 0, 0], 0), [100, 200, 50, 50]);
        assert_eq!(settle(shards, [11, 30, 0, 0], 0), [100, 200, 50, 50]);
        assert_eq!(settle(shards, [0; 4], 0), [100; 4]);
    }

    #[test]
    fn the_activity_of_an_idle_shard_ends_within_a_minute() {
        let mut activity = RecentActivity::default();
        assert_eq!([1 << 30; 2].map(|counter| activity.follow(counter)), [1 << 30; 2]);
        (0..120).for_each(|_| {
            activity.fade(Duration::from_millis(500), PoolLedger::default().interval)
        });
        assert_eq!(activity.add(0), 0);
    }
}
