//! Refuses producers while the bucket of tiered storage shows that their records would be lost, or
//! would take the offsets of others.

use std::collections::BTreeMap;

use super::Store;
use crate::config::TierMode;
use crate::partition::Partition;
use crate::types::TopicPartition;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AppendBarrier {
    /// The broker has yet to compare its state with the bucket.
    Checking,
    BehindBucket,
    /// A restore has replaced this cluster.
    Replaced,
}

#[derive(Debug, Default)]
pub(super) struct Barriers {
    of_all: Option<AppendBarrier>,
    by_partition: BTreeMap<TopicPartition, AppendBarrier>,
}

impl Barriers {
    /// Internal topics stay open, so that consumers can still fetch the records that are only here.
    #[cold]
    pub(super) fn of(&self, partition: &Partition) -> Option<AppendBarrier> {
        let barrier = self.of_all.or_else(|| self.by_partition.get(&partition.id).copied());
        // A slow bucket must not stop the topics that do not use it.
        let is_exempt =
            barrier == Some(AppendBarrier::Checking) && partition.settings.tiering == TierMode::Off;
        barrier.filter(|_| !partition.settings.is_internal && !is_exempt)
    }
}

impl Store {
    /// Sets or lifts the barrier for all partitions.
    pub fn bar_all(&mut self, barrier: Option<AppendBarrier>) {
        self.roles.barriers.of_all = barrier;
        self.barriers_changed();
    }

    /// Sets or lifts the barrier of one partition.
    pub fn bar(&mut self, id: TopicPartition, barrier: Option<AppendBarrier>) {
        self.roles.barriers.by_partition.remove(&id);
        self.roles.barriers.by_partition.extend(barrier.map(|it| (id, it)));
        self.barriers_changed();
    }

    fn barriers_changed(&mut self) {
        let Barriers { of_all, by_partition } = &self.roles.barriers;
        self.roles.has_barriers = of_all.is_some() || !by_partition.is_empty();
        self.roles.checks_appends = self.roles.has_barriers || self.roles.is_member;
    }
}
