//! Maps each partition to its owning shard. Every shard has a copy of the table; a transfer updates
//! all copies while the affected partitions are paused.

use crate::types::{Map, ShardId, TopicPartition, Uuid};

/// Returns the shard that owns a partition after its creation and after startup. Consecutive
/// partitions of a topic go to consecutive shards.
pub fn home(id: TopicPartition, shards: u16) -> ShardId {
    let (high, low) = id.topic.halves();
    let start = (high ^ low.rotate_left(32)).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
    let partition = u64::from(id.partition.get().unsigned_abs());
    let shard = (start + partition) % u64::from(shards);
    ShardId::new(u16::try_from(shard).expect("below the number of shards"))
}

#[derive(Clone, Copy, Debug)]
struct PartitionRoute {
    owner: ShardId,
    is_paused: bool,
}

#[derive(Debug)]
pub struct Placement {
    shards: u16,
    /// Routes of the partitions that are paused or not on their [`home`] shard. Other partitions
    /// have no entry.
    routes: Map<TopicPartition, PartitionRoute>,
    paused: Vec<TopicPartition>,
    version: u64,
    changes: u64,
    /// The value of [`Placement::surplus`] for each shard.
    surpluses: Vec<i64>,
}

impl Placement {
    pub fn new(shards: u16) -> Self {
        Self {
            shards,
            routes: Map::default(),
            paused: Vec::new(),
            version: 0,
            changes: 0,
            surpluses: vec![0; shards.into()],
        }
    }

    /// Returns the shard that serves a partition, or `None` while the partition is paused for a
    /// transfer.
    #[inline]
    pub fn route(&self, id: TopicPartition) -> Option<ShardId> {
        if self.routes.is_empty() {
            return Some(home(id, self.shards));
        }
        let route = self.look_up(id);
        (!route.is_paused).then_some(route.owner)
    }

    pub fn owner(&self, id: TopicPartition) -> ShardId {
        self.look_up(id).owner
    }

    #[inline(never)]
    fn look_up(&self, id: TopicPartition) -> PartitionRoute {
        let at_home = || PartitionRoute { owner: home(id, self.shards), is_paused: false };
        self.routes.get(&id).copied().unwrap_or_else(at_home)
    }

    /// Returns the number of finished transfers, or `None` during a transfer. Two shards with the
    /// same version have identical placement tables.
    pub fn version(&self) -> Option<u64> {
        self.paused.is_empty().then_some(self.version)
    }

    /// Total number of ownership changes.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Each source of a transfer adds its partitions. All resume together.
    pub fn pause(&mut self, ids: &[TopicPartition]) {
        for id in ids {
            let route = self.look_up(*id);
            assert!(!route.is_paused, "one transfer at a time");
            self.routes.insert(*id, PartitionRoute { is_paused: true, ..route });
        }
        self.paused.extend(ids);
    }

    /// # Panics
    /// Panics if the partition is not paused.
    pub fn set_owner(&mut self, id: TopicPartition, owner: ShardId) {
        let route = self.routes.get_mut(&id).filter(|it| it.is_paused).expect("it is paused");
        let before = std::mem::replace(&mut route.owner, owner);
        self.surpluses[before.index()] -= 1;
        self.surpluses[owner.index()] += 1;
        self.changes += u64::from(before != owner);
    }

    pub fn resume(&mut self) {
        for id in std::mem::take(&mut self.paused) {
            let owner = self.owner(id);
            match owner == home(id, self.shards) {
                true => self.routes.remove(&id),
                false => self.routes.insert(id, PartitionRoute { owner, is_paused: false }),
            };
        }
        self.version += 1;
    }

    pub fn forget_topic(&mut self, topic: Uuid) {
        for (id, route) in self.routes.extract_if(|id, _| id.topic == topic) {
            self.surpluses[route.owner.index()] -= 1;
            self.surpluses[home(id, self.shards).index()] += 1;
        }
    }

    /// Number of partitions that the shard owns now, minus the number that [`home`] assigns to it.
    pub fn surplus(&self, shard: ShardId) -> i64 {
        self.surpluses[shard.index()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::PartitionIndex;

    #[test]
    fn a_partition_has_no_route_while_it_is_paused_and_no_entry_once_it_is_home_again() {
        let [id, other] = [0, 1].map(|index| TopicPartition {
            topic: Uuid::from_halves(1, 2),
            partition: PartitionIndex::new(index),
        });
        let (mut placement, [first, second]) =
            (Placement::new(2), [id, other].map(|it| home(it, 2)));
        for (version, owner) in [(1, second), (2, first)] {
            placement.pause(&[id]);
            placement.set_owner(id, owner);
            assert_eq!((placement.route(id), placement.route(other)), (None, Some(second)));
            assert_eq!(placement.version(), None);
            placement.resume();
            assert_eq!((placement.route(id), placement.version()), (Some(owner), Some(version)));
            let surplus = i64::from(owner == second);
            assert_eq!([first, second].map(|it| placement.surplus(it)), [-surplus, surplus]);
        }
        assert!(placement.routes.is_empty());
        placement.pause(&[id]);
        placement.set_owner(id, second);
        placement.resume();
        placement.forget_topic(id.topic);
        assert_eq!((placement.route(id), placement.surplus(second)), (Some(first), 0));
    }
}
