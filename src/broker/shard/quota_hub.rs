//! Adds up the quota usage of many shards on the first one. If each told all others, the messages
//! would grow with the square of the cores.

use core::time::Duration;
use std::collections::BTreeMap;

use crate::quota::{Bucket, Usage};
use crate::types::{Instant, ShardId};

/// Up to this many shards tell each other directly.
pub(super) const DIRECT_SHARDS_MAX: u16 = 8;
const COLLECT_FOR: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
pub(super) struct QuotaHub {
    by_shard: BTreeMap<ShardId, BTreeMap<Bucket, f64>>,
    pub(super) deadline: Option<Instant>,
}

impl QuotaHub {
    pub(super) fn collect(&mut self, now: Instant, from: ShardId, usage: &Usage) {
        self.deadline.get_or_insert(now.after(COLLECT_FOR));
        let own = self.by_shard.entry(from).or_default();
        usage.iter().for_each(|(bucket, amount)| *own.entry(bucket.clone()).or_default() += amount);
    }

    /// For each shard, the collected usage of the others.
    pub(super) fn take(&mut self, shards: u16) -> Vec<(ShardId, Usage)> {
        let (by_shard, mut total) = (core::mem::take(self).by_shard, BTreeMap::<_, f64>::new());
        by_shard
            .values()
            .flatten()
            .for_each(|(bucket, it)| *total.entry(bucket).or_default() += it);
        let without = |own: &BTreeMap<Bucket, f64>| -> Usage {
            let rest =
                total.iter().map(|(it, all)| ((*it).clone(), all - own.get(*it).unwrap_or(&0.0)));
            rest.filter(|(_, amount)| *amount > 0.0).collect()
        };
        let all = without(&BTreeMap::new());
        let for_shard = |it| (it, by_shard.get(&it).map_or_else(|| Usage::clone(&all), without));
        (0..shards).map(ShardId::new).map(for_shard).filter(|(_, it)| !it.is_empty()).collect()
    }
}
