//! The state of partitions, read directly from the shards. Share consumers find leaders by it, and
//! the properties use it to tell leaderships apart.

use core::fmt;
use std::sync::Arc;

use super::ShareModel;
use crate::metadata::resource_type;
use crate::model::Key;
use crate::shard::Shard;
use crate::types::{LeaderEpoch, NodeId};

/// The time in which one process leads a partition in one epoch. Locks, and the delivery counts of
/// locked records, are kept in memory and last only that long.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LeaderTerm {
    pub(crate) node: NodeId,
    process: u32,
    epoch: LeaderEpoch,
    truncations: u32,
}

impl fmt::Display for LeaderTerm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} (process {}, epoch {})", self.node, self.process, self.epoch)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct SourcePartition {
    pub(crate) topic: Arc<str>,
    /// The newest leadership. It is `None` until a leader knows the settings of the groups, since
    /// that leader would apply the defaults.
    pub(crate) term: Option<LeaderTerm>,
    /// The highest log start offset of any replica so far.
    pub(crate) log_start: i64,
    /// Each rise of the high watermark, with its time.
    ends: Vec<(i64, u64)>,
}

impl SourcePartition {
    /// The highest high watermark of any replica so far.
    pub(crate) fn end(&self) -> i64 {
        self.ends.last().map_or(0, |(end, _)| *end)
    }

    /// When the high watermark passed `offset`.
    pub(crate) fn committed_at(&self, offset: i64) -> u64 {
        let index = self.ends.partition_point(|(end, _)| *end <= offset);
        self.ends.get(index).map_or(u64::MAX, |(_, at)| *at)
    }
}

impl ShareModel {
    /// Call when simulated replicas have a log truncated. The broker follows meanwhile, although
    /// its leader epoch stays.
    pub(crate) fn interrupt_term(&mut self, key: Key) {
        if let Some(term) = self.sources.get_mut(&key).and_then(|source| source.term.as_mut()) {
            term.truncations += 1;
        }
    }

    /// Call after each turn of a shard. `now` is on the clients' clock.
    pub(crate) fn observe(&mut self, node: NodeId, process: u32, shard: &Shard, now: u64) {
        if self.groups.is_empty() {
            return;
        }
        let image = shard.image();
        let knows_groups = image.resources(resource_type::GROUP).count() == self.groups.len();
        for partition in shard.store().partitions() {
            let Some(topic) = image.topic(partition.id.topic) else { continue };
            let key = (topic.id, partition.id.partition.get());
            let source = self.sources.entry(key).or_insert_with(|| SourcePartition {
                topic: Arc::clone(&topic.name),
                term: None,
                log_start: 0,
                ends: Vec::new(),
            });
            source.log_start = source.log_start.max(partition.log_start().get());
            let end = partition.high_watermark().offset.get();
            if end > source.end() {
                source.ends.push((end, now));
            }
            let Some(state) = image.partition(partition.id) else { continue };
            let epoch = state.leader_epoch;
            let is_newest = source
                .term
                .is_none_or(|it| it.epoch < epoch || (it.epoch == epoch && it.process != process));
            if knows_groups && state.leader == node && is_newest {
                source.term = Some(LeaderTerm { node, process, epoch, truncations: 0 });
            }
        }
    }
}
