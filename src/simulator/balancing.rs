//! Fake CPU times and forced transfers, so that partitions and connections change shards
//! constantly.

use core::time::Duration;

use super::model::CLUSTER_PACE;
use crate::balance::{BalanceConfig, ThreadTimes, TransferOrder, WHOLE};
use crate::plan::{Feature, Plan, RunKind};
use crate::prng::Prng;
use crate::shard::Shard;
use crate::types::{Instant, ShardId};

/// Draws the configuration for balancing load between shards, or `None` if this run does not
/// balance.
pub(super) fn config(plan: Plan) -> Option<BalanceConfig> {
    let mut prng = Prng::new(plan.seed ^ 0xba1a);
    let pace = if plan.kind() >= RunKind::Cluster { CLUSTER_PACE } else { 1 };
    let interval = Duration::from_millis(pace << prng.below(2));
    let config = BalanceConfig {
        interval,
        pause_max: 20 * interval,
        partitions_max: 1 + prng.below(3) as usize,
        votes_min: 1 + prng.below(8) as u16,
        ..BalanceConfig::default()
    };
    plan.has(Feature::Transfers).then_some(config)
}

#[derive(Clone, Copy, Debug, Default)]
struct SimThread {
    measured_at: Instant,
    cpu_nanos: u64,
    is_hot: bool,
}

#[derive(Debug)]
pub(super) struct SimLoads {
    prng: Prng,
    threads: Vec<SimThread>,
    /// If set, all shards are idle and no transfer is forced.
    pub(super) is_calm: bool,
}

impl SimLoads {
    pub(super) fn new(seed: u64, shards: usize) -> Self {
        Self { prng: Prng::new(seed), threads: vec![SimThread::default(); shards], is_calm: false }
    }

    /// Returns fake CPU times for `shard`. On the first shard, sometimes also forces partitions to
    /// move from one or two random shards to another.
    pub(super) fn measure(&mut self, now: Instant, shard: &mut Shard) -> ThreadTimes {
        let shards = self.threads.len() as u64;
        if shard.id() == ShardId::FIRST && self.prng.percent(25) && !self.is_calm {
            let source = self.prng.below(shards);
            let target = (source + 1 + self.prng.below(shards - 1)) % shards;
            let [source, target] = [source, target].map(|it| ShardId::new(it as u16));
            shard.insist_on_transfer(TransferOrder { source, target, share: WHOLE });
            let second = ShardId::new((now.get() % shards) as u16);
            if second != source && second != target {
                shard.insist_on_transfer(TransferOrder { source: second, target, share: WHOLE });
            }
        }
        let thread = &mut self.threads[shard.id().index()];
        thread.is_hot ^= self.prng.percent(if thread.is_hot { 25 } else { 8 });
        let nanos = now.since(std::mem::replace(&mut thread.measured_at, now)).as_nanos() as u64;
        thread.cpu_nanos += if thread.is_hot && !self.is_calm { nanos } else { nanos / 10 };
        ThreadTimes { running_nanos: thread.cpu_nanos, runnable_nanos: 0 }
    }
}
