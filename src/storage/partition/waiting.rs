//! Long polls: the fetches that wait for more data in a partition.

use std::collections::BTreeSet;

use crate::types::{Map, ShardId};

/// A waiting fetch. It runs on the shard that owns its connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Waiter {
    pub shard: ShardId,
    /// The fetch's id on that shard.
    pub fetch: u64,
    /// The fetch wakes when the partition's count of bytes below the high watermark reaches this
    /// value. For `read_committed`, the value is a last stable offset instead.
    pub bytes: u64,
}

/// The waiters of one partition. No operation scans all of them, so any number may wait.
#[derive(Debug, Default)]
pub struct Waiting {
    /// Ordered by wake threshold.
    waiters: BTreeSet<(u64, ShardId, u64)>,
    bytes: Map<(ShardId, u64), u64>,
}

impl Waiting {
    pub fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    /// Adds a waiter, to be woken once. Replaces the threshold if the fetch is already waiting.
    pub fn add(&mut self, waiter: Waiter) {
        let Waiter { shard, fetch, bytes } = waiter;
        self.remove(shard, fetch);
        self.bytes.insert((shard, fetch), bytes);
        self.waiters.insert((bytes, shard, fetch));
    }

    /// Removes a fetch that has completed.
    pub fn remove(&mut self, shard: ShardId, fetch: u64) {
        if let Some(bytes) = self.bytes.remove(&(shard, fetch)) {
            self.waiters.remove(&(bytes, shard, fetch));
        }
    }

    /// Moves the waiters with a threshold up to `bytes` to `tell`.
    pub fn reached(&mut self, bytes: u64, tell: &mut Vec<Waiter>) {
        while self.waiters.first().is_some_and(|first| first.0 <= bytes) {
            tell.extend(self.take_first());
        }
    }

    /// Moves all waiters to `tell`, as when the partition is removed or changes its leader.
    pub fn take_all(&mut self, tell: &mut Vec<Waiter>) {
        self.reached(u64::MAX, tell);
    }

    fn take_first(&mut self) -> Option<Waiter> {
        let (bytes, shard, fetch) = self.waiters.pop_first()?;
        self.bytes.remove(&(shard, fetch));
        Some(Waiter { shard, fetch, bytes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waiter(fetch: u64, bytes: u64) -> Waiter {
        Waiter { shard: ShardId::FIRST, fetch, bytes }
    }

    #[test]
    fn each_is_told_once_when_there_is_enough() {
        let (mut waiting, mut told) = (Waiting::default(), Vec::new());
        (0..4).for_each(|fetch| waiting.add(waiter(fetch, 10 * fetch)));
        waiting.add(waiter(3, 5));
        waiting.remove(ShardId::FIRST, 1);
        waiting.reached(15, &mut told);
        assert_eq!(told, [waiter(0, 0), waiter(3, 5)]);
        told.clear();
        waiting.take_all(&mut told);
        assert_eq!(told, [waiter(2, 20)]);
        assert!(waiting.is_empty() && waiting.bytes.is_empty());
    }

    #[test]
    fn very_many_wait_and_leave_in_time() {
        let mut waiting = Waiting::default();
        let start = std::time::Instant::now();
        (0..100_000).for_each(|fetch| waiting.add(waiter(fetch, 1 << 40)));
        (0..1_000).for_each(|bytes| waiting.reached(bytes, &mut Vec::new()));
        (0..100_000).rev().for_each(|fetch| waiting.remove(ShardId::FIRST, fetch));
        assert!(waiting.is_empty());
        // A linear scan for each operation would take ten billion steps, which is a hang.
        assert!(start.elapsed().as_secs() < 30, "{:?}", start.elapsed());
    }
}
