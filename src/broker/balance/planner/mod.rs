//! Plans partition transfers from the loads of all shards: spreads the load of a hot shard and
//! packs light loads together. The source shard chooses the partitions.
//!
//! Shards whose threads wait for processors gain nothing from running separately, so even their
//! heavier loads are packed. Such packing is a trial: it is undone if throughput drops, and retried
//! periodically.
//!
//! Packing stays within a NUMA node unless a disk is the limit, and spreading prefers to.

use core::cmp::Reverse;
use core::time::Duration;
use std::collections::VecDeque;
use std::sync::Arc;

use super::{BalanceConfig, ShardLoad, WHOLE, gathering_shard};
use crate::types::{ColdSort as _, Instant, ShardId, TopicPartition};

/// Limits on the summed loads of shards whose partitions are packed onto one shard. Packing saves
/// work, so the resulting load is far below the sum and does not overload that shard.
const PACKED_CPU_MAX: u32 = 700;
const PACKED_LOG_MAX: u32 = WHOLE;
const PACKED_PARTITIONS_MAX: usize = 1024;
/// Further sources join a transfer while it has at most this many busy partitions.
const JOINT_PARTITIONS_MAX: usize = 128;
/// Heavy loads are packed onto one shard on trial only if the shards together wait at least this
/// long for processors and use at most `TRIAL_CPU_MAX`. Both are in thousandths of a core.
const TRIAL_RUNNABLE_MIN: u32 = 250;
const TRIAL_CPU_MAX: u32 = 1150;
/// The planner may pack a load onto fewer shards as a trial. It spreads the load again if
/// throughput falls below this percentage, and in any case after `TRIAL_INTERVALS` measurements.
const TRIAL_BYTES_PERCENT: u64 = 85;
const TRIAL_INTERVALS: u32 = 100;
/// An overloaded shard passes load only to shards whose pressure is lower by at least this much.
pub(super) const PRESSURE_GAP: u32 = 250;
/// CPU use, in thousandths of a core, at which one target shard may not be enough. The shard then
/// spreads its load to all shards with much lower pressure.
const SATURATED_CPU: u32 = 950;
/// Durations in measurement intervals: how long a load report stays valid, how long a load takes to
/// settle after a transfer, and the initial length of a back-off.
const REPORT_INTERVALS: u32 = 10;
const SETTLING_INTERVALS: u32 = 2;
const PAUSE_INTERVALS: u32 = 10;
/// While a disk is the limit, packing waits for shorter back-offs of the gathering shard. Any other
/// target would need several checkpoints before the partitions could move on.
const AWAITED_REFUSAL_INTERVALS: u32 = 4 * PAUSE_INTERVALS;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransferOrder {
    pub source: ShardId,
    pub target: ShardId,
    /// Share of the source's usage to move, in thousandths.
    pub share: u32,
}

impl TransferOrder {
    /// Chooses the partitions to move from `busy` (partition and usage), busiest first. Skips
    /// partitions that fail `may_go`.
    pub fn choose(
        &self,
        mut busy: Vec<(TopicPartition, u64)>,
        mut may_go: impl FnMut(TopicPartition) -> bool,
    ) -> Vec<TopicPartition> {
        let total: u64 = busy.iter().map(|(_, usage)| usage).sum();
        // Allow 20 % more than the share. Otherwise a share of just under 50 % would fit neither of
        // two equally busy partitions, and nothing would move.
        let mut left =
            (u128::from(total) * u128::from(self.share * 6 / 5) / u128::from(WHOLE)) as u64;
        let mut wanted = (u128::from(total) * u128::from(self.share) / u128::from(WHOLE)) as u64;
        busy.cold_sort_by_key(|(id, usage)| (Reverse(*usage), *id));
        busy.retain(|(id, usage)| {
            let goes = *usage <= left && usage / 2 <= wanted && may_go(*id);
            if goes {
                (left, wanted) = (left - usage, wanted.saturating_sub(*usage));
            }
            goes
        });
        busy.into_iter().map(|(id, _)| id).collect()
    }
}

/// Exponential back-off that resets after a long time without use.
#[derive(Clone, Copy, Debug, Default)]
struct Pause {
    until: Instant,
    length: Duration,
}

impl Pause {
    fn is_recent(&self, now: Instant, config: &BalanceConfig) -> bool {
        !self.length.is_zero() && now.since(self.until) < config.pause_max
    }

    fn extend(&mut self, now: Instant, config: &BalanceConfig) {
        if now < self.until {
            self.until = now.after(self.length);
            return;
        }
        let length = if self.is_recent(now, config) { 2 * self.length } else { Duration::ZERO };
        self.length = length.max(config.interval * PAUSE_INTERVALS).min(config.pause_max);
        self.until = now.after(self.length);
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct KnownShard {
    load: ShardLoad,
    reported_at: Instant,
    /// After a transfer, the shard's load is unknown until this time.
    settles_at: Instant,
    /// Keeps the shard from giving partitions away for a while after a transfer that moved nothing.
    pause: Pause,
    /// Keeps the shard from receiving partitions for a while after it refused a transfer for lack
    /// of room.
    refusal: Pause,
    trial: Option<Trial>,
    numa_node: u16,
}

#[derive(Clone, Copy, Debug)]
struct Trial {
    until: Instant,
    /// Total throughput of the packed shards before the trial.
    bytes_per_second: u64,
}

impl KnownShard {
    fn passes_trial(&self, now: Instant) -> bool {
        self.trial.is_some_and(|trial| {
            let has_lost = self.load.is_steady
                && self.load.bytes_per_second < trial.bytes_per_second / 100 * TRIAL_BYTES_PERCENT;
            now < trial.until && !has_lost && !self.load.is_exhausted
        })
    }
}

#[derive(Debug)]
pub struct Planner {
    config: BalanceConfig,
    shards: Vec<KnownShard>,
    orders: VecDeque<TransferOrder>,
    /// Expiry of `orders`: after this time the loads they were planned for are outdated.
    orders_until: Instant,
    /// Suspends packing partitions onto fewer shards after a load was spread, so that a bursty load
    /// stays spread.
    packing: Pause,
}

fn shard_id(index: usize) -> ShardId {
    ShardId::new(u16::try_from(index).expect("few cores"))
}

impl Planner {
    pub fn new(config: BalanceConfig, shards: u16) -> Self {
        let shards = vec![KnownShard::default(); shards.into()];
        Self {
            config,
            shards,
            orders: VecDeque::new(),
            orders_until: Instant::new(0),
            packing: Pause::default(),
        }
    }

    /// Sets the NUMA node of each shard.
    #[must_use]
    pub fn on_numa_nodes(mut self, nodes: &[u16]) -> Self {
        self.shards.iter_mut().zip(nodes).for_each(|(shard, node)| shard.numa_node = *node);
        self
    }

    fn are_apart(&self, one: usize, other: usize) -> bool {
        self.shards[one].numa_node != self.shards[other].numa_node
    }

    pub fn report(&mut self, now: Instant, shard: ShardId, load: ShardLoad) {
        let known = &mut self.shards[shard.index()];
        (known.load, known.reported_at) = (load, now);
    }

    /// Returns the loads of all shards. A shard without a recent report counts as idle.
    pub fn loads(&self, now: Instant) -> Arc<[ShardLoad]> {
        let load = |it: &KnownShard| {
            let is_recent = now.since(it.reported_at) < self.config.interval * REPORT_INTERVALS;
            let load = if is_recent { it.load } else { ShardLoad::default() };
            let is_gathering = it.passes_trial(now);
            ShardLoad { is_gathering, is_hot: load.is_hot && !is_gathering, ..load }
        };
        self.shards.iter().map(load).collect()
    }

    /// Queues a transfer ahead of all planned transfers.
    pub fn insist(&mut self, order: TransferOrder) {
        self.orders.push_front(order);
        self.orders_until = Instant::new(u64::MAX);
    }

    /// Returns the next transfer to run. Call only while no transfer is in progress.
    pub fn next(&mut self, now: Instant) -> Option<TransferOrder> {
        if self.orders.is_empty() || now >= self.orders_until {
            self.orders.clear();
            self.orders_until = now.after(self.config.interval * REPORT_INTERVALS);
            let loads = self.loads(now);
            self.plan_spreading(now, &loads);
            if self.orders.is_empty() && now >= self.packing.until {
                self.plan_packing(now, &loads);
            }
        }
        self.orders.pop_front()
    }

    /// Returns `first`, and the following orders that pack further shards onto its target. They run
    /// as one transfer: on a slow disk each transfer takes long, and costs the target checkpoints.
    pub fn join(&mut self, first: TransferOrder) -> Vec<TransferOrder> {
        let busy = |it: &TransferOrder| self.shards[it.source.index()].load.busy_partitions;
        let (mut joined, mut partitions) = (vec![first], busy(&first));
        while let Some(next) = self.orders.pop_front_if(|it| {
            (it.target, it.share) == (first.target, WHOLE)
                && partitions + busy(it) <= JOINT_PARTITIONS_MAX
                && joined.iter().all(|other| other.source != it.source)
        }) {
            partitions += busy(&next);
            joined.push(next);
        }
        joined
    }

    /// Records that the target of the current transfer lacks room. Call [`Planner::ended`]
    /// afterwards.
    pub fn refused(&mut self, now: Instant, target: ShardId) {
        self.shards[target.index()].refusal.extend(now, &self.config);
        self.orders.retain(|it| it.target != target);
    }

    pub fn ended(&mut self, now: Instant, order: TransferOrder, has_moved: bool) {
        if !has_moved {
            if self.may_take(now, order.target.index()) {
                self.shards[order.source.index()].pause.extend(now, &self.config);
                self.orders.retain(|it| it.source != order.source);
            }
            return;
        }
        let trial = self.shards[order.source.index()].trial.take();
        // Pause packing after a load was spread, unless the cause was only the expiry of a trial.
        if order.share < WHOLE && trial.is_none_or(|it| now < it.until) {
            self.packing.extend(now, &self.config);
        }
        for shard in [order.source, order.target] {
            let known = &mut self.shards[shard.index()];
            (known.load.is_steady, known.load.is_hot) = (false, false);
            known.settles_at = now.after(self.config.interval * SETTLING_INTERVALS);
        }
    }

    fn may_give(&self, now: Instant, index: usize) -> bool {
        now >= self.shards[index].pause.until
    }

    fn may_take(&self, now: Instant, index: usize) -> bool {
        now >= self.shards[index].refusal.until
    }

    fn plan_spreading(&mut self, now: Instant, loads: &[ShardLoad]) {
        let is_source = |it: &usize| loads[*it].is_hot && loads[*it].busy_partitions > 1;
        let mut sources: Vec<usize> = (0..loads.len()).filter(is_source).collect();
        sources.retain(|it| self.may_give(now, *it));
        sources.cold_sort_by_key(|it| Reverse(loads[*it].pressure()));
        let is_target = |it: &usize| {
            !loads[*it].is_hot && now >= self.shards[*it].settles_at && self.may_take(now, *it)
        };
        let mut targets: Vec<usize> = (0..loads.len()).filter(is_target).collect();
        targets.cold_sort_by_key(|it| loads[*it].pressure());
        for (rank, source) in sources.iter().enumerate() {
            let load = &loads[*source];
            let wanted = match load.cpu >= SATURATED_CPU {
                true => {
                    (load.busy_partitions - 1).min(targets.len().div_ceil(sources.len() - rank))
                }
                false => 1,
            };
            let is_below = |it: &&usize| loads[**it].pressure() + PRESSURE_GAP <= load.pressure();
            let mut chosen: Vec<usize> = targets.iter().take_while(is_below).copied().collect();
            chosen.cold_sort_by_key(|it| self.are_apart(*source, *it));
            chosen.truncate(wanted);
            targets.retain(|it| !chosen.contains(it));
            self.level(*source, &chosen, loads);
        }
    }

    /// Orders transfers after which the source and its targets have the same pressure.
    fn level(&mut self, source: usize, targets: &[usize], loads: &[ShardLoad]) {
        let mut left = loads[source].pressure();
        let sum = left + targets.iter().map(|it| loads[*it].pressure()).sum::<u32>();
        let level = sum / (targets.len() as u32 + 1);
        for target in targets {
            let part = level.saturating_sub(loads[*target].pressure()).min(left / 2);
            if part > 0 {
                let (source, target) = (shard_id(source), shard_id(*target));
                self.orders.push_back(TransferOrder { source, target, share: part * WHOLE / left });
                left -= part;
            }
        }
    }

    /// Packs light loads, or else packs on trial if that frees more shards. Many shards that share
    /// a disk lengthen each other's commits, so they would otherwise be packed only in pairs.
    fn plan_packing(&mut self, now: Instant, loads: &[ShardLoad]) {
        let is_light =
            |sum: &ShardLoad| sum.cpu <= PACKED_CPU_MAX && sum.log <= PACKED_LOG_MAX && !sum.is_hot;
        let light = self.groups(now, loads, is_light);
        let mut trials = self.groups(now, loads, |sum| sum.cpu <= TRIAL_CPU_MAX);
        trials.retain(|(shards, sum)| shards.len() > 1 && sum.runnable >= TRIAL_RUNNABLE_MIN);
        let freed = |groups: &[(Vec<usize>, ShardLoad)]| {
            groups.iter().map(|(shards, _)| shards.len() - 1).sum::<usize>()
        };
        // After a spread the load may well be too heavy for a trial, so take the safe step first.
        let is_careful = self.packing.is_recent(now, &self.config) && freed(&light) > 0;
        if is_careful || freed(&light) >= freed(&trials) {
            return light.iter().for_each(|(shards, _)| self.pack(shards));
        }
        let until = now.after(self.config.interval * TRIAL_INTERVALS);
        for (shards, ShardLoad { bytes_per_second, .. }) in trials {
            self.shards[shards[0]].trial = Some(Trial { until, bytes_per_second });
            self.pack(&shards);
        }
    }

    fn pack(&mut self, shards: &[usize]) {
        let order = |it: &usize| TransferOrder {
            source: shard_id(*it),
            target: shard_id(shards[0]),
            share: WHOLE,
        };
        self.orders.extend(shards[1..].iter().map(order));
    }

    /// Finds groups of shards with steady loads that fit on one shard (first fit: the gathering
    /// shard, then the busiest). The first shard of each group receives the partitions of the others.
    fn groups(
        &self,
        now: Instant,
        loads: &[ShardLoad],
        fits: impl Fn(&ShardLoad) -> bool,
    ) -> Vec<(Vec<usize>, ShardLoad)> {
        let mut steady: Vec<usize> = (0..loads.len()).filter(|it| loads[*it].is_steady).collect();
        steady.cold_sort_by_key(|it| Reverse((loads[*it].busy_partitions, loads[*it].cpu)));
        if let Some(gathering) = gathering_shard(loads.len() as u16).map(ShardId::index)
            && steady.iter().any(|it| *it == gathering || loads[*it].has_disk_shortage)
        {
            let KnownShard { settles_at, refusal, .. } = self.shards[gathering];
            let has_just_refused = now < refusal.until
                && refusal.length
                    < self.config.pause_max.min(self.config.interval * AWAITED_REFUSAL_INTERVALS)
                && steady.iter().any(|it| loads[*it].has_disk_shortage);
            if has_just_refused || (!loads[gathering].is_steady && now < settles_at) {
                return Vec::new();
            }
            steady.retain(|it| *it != gathering);
            steady.insert(0, gathering);
        }
        // On a disk at its limit, partitions come to rest only if most logs pause together. A shard
        // that backs off therefore still joins the transfer of others.
        let only_joins = |it: usize| loads[it].has_disk_shortage && !self.may_give(now, it);
        steady.get_mut(1..).unwrap_or_default().cold_sort_by_key(|it| only_joins(*it));
        let mut groups: Vec<(Vec<usize>, ShardLoad)> = Vec::new();
        for shard in steady {
            let has_room = |(shards, sum): &&mut (Vec<usize>, ShardLoad)| {
                let sum = sum.with(&loads[shard]);
                fits(&sum)
                    && sum.busy_partitions <= PACKED_PARTITIONS_MAX
                    && !sum.has_enough_partitions
                    && self.may_take(now, shards[0])
                    && (self.may_give(now, shard) || only_joins(shard) && shards.len() > 1)
                    && (loads[shard].has_disk_shortage || !self.are_apart(shard, shards[0]))
            };
            match groups.iter_mut().find(has_room) {
                Some((shards, sum)) => {
                    shards.push(shard);
                    *sum = sum.with(&loads[shard]);
                }
                None => groups.push((vec![shard], loads[shard])),
            }
        }
        groups
    }
}

#[cfg(test)]
mod tests;
