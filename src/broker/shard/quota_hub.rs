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

    pub(super) fn take(&mut self) -> CollectedUsage {
        let (by_shard, mut total) = (core::mem::take(self).by_shard, BTreeMap::<_, f64>::new());
        for (bucket, amount) in by_shard.values().flatten() {
            *total.entry(bucket).or_default() += amount;
        }
        let total = total.into_iter().map(|(bucket, amount)| (bucket.clone(), amount)).collect();
        CollectedUsage { by_shard, total }
    }
}

/// All shards get the same one, and each subtracts its own part.
#[derive(Debug)]
pub struct CollectedUsage {
    by_shard: BTreeMap<ShardId, BTreeMap<Bucket, f64>>,
    total: Vec<(Bucket, f64)>,
}

impl CollectedUsage {
    pub(super) fn without(&self, shard: ShardId) -> Vec<(Bucket, f64)> {
        let own = |bucket| self.by_shard.get(&shard).and_then(|it| it.get(bucket)).unwrap_or(&0.0);
        let rest = self.total.iter().map(|(bucket, all)| (bucket.clone(), all - own(bucket)));
        rest.filter(|(_, amount)| *amount > 0.0).collect()
    }
}
