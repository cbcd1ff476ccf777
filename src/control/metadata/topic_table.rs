//! The table of topics in a metadata image. Successive images share all unchanged data, so changing
//! one partition costs nearly the same with ten topics as with ten thousand.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use rpds::RedBlackTreeMapSync;

use super::Topic;
use crate::types::{Map, Uuid};

/// Number of buckets. A change copies one bucket, and a comparison skips shared buckets. Topic ids
/// are random, so the buckets are about equally large.
const BUCKETS: usize = 64;

type Bucket = Map<Uuid, Arc<Topic>>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct TopicTable {
    buckets: [Arc<Bucket>; BUCKETS],
    by_name: RedBlackTreeMapSync<Arc<str>, Uuid>,
}

const fn bucket_of(id: Uuid) -> usize {
    id.halves().1 as usize % BUCKETS
}

impl TopicTable {
    pub(super) fn new() -> Self {
        let empty = Arc::default();
        Self {
            buckets: core::array::from_fn(|_| Arc::clone(&empty)),
            by_name: RedBlackTreeMapSync::new_sync(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.by_name.size()
    }

    pub(super) fn get(&self, id: Uuid) -> Option<&Arc<Topic>> {
        self.buckets[bucket_of(id)].get(&id)
    }

    pub(super) fn get_mut(&mut self, id: Uuid) -> Option<&mut Arc<Topic>> {
        Arc::make_mut(&mut self.buckets[bucket_of(id)]).get_mut(&id)
    }

    pub(super) fn id_of(&self, name: &str) -> Option<Uuid> {
        self.by_name.get(name).copied()
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.by_name.keys().map(|name| &**name)
    }

    /// Iterates over the topics in name order, starting at the bound `name`.
    pub(super) fn starting_at<'a>(
        &'a self,
        name: Bound<&'a str>,
    ) -> impl Iterator<Item = &'a Arc<Topic>> {
        let ids = self.by_name.range::<str, _>((name, Bound::Unbounded));
        ids.map(|(_, id)| &self.buckets[bucket_of(*id)][id])
    }

    pub(super) fn unordered(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.buckets.iter().flat_map(|bucket| bucket.values())
    }

    pub(super) fn unordered_mut(&mut self) -> impl Iterator<Item = &mut Arc<Topic>> {
        self.buckets.iter_mut().flat_map(|bucket| Arc::make_mut(bucket).values_mut())
    }

    /// The topics that are not shared by pointer with `other`, keyed by name.
    pub(super) fn not_in(&self, other: &Self) -> BTreeMap<&str, &Arc<Topic>> {
        let mut found = BTreeMap::new();
        for (own, others) in self.buckets.iter().zip(&other.buckets) {
            for (id, topic) in own.iter().take_while(|_| !Arc::ptr_eq(own, others)) {
                if !others.get(id).is_some_and(|same| Arc::ptr_eq(same, topic)) {
                    found.insert(&*topic.name, topic);
                }
            }
        }
        found
    }

    pub(super) fn insert(&mut self, topic: Topic) {
        self.by_name.insert_mut(Arc::clone(&topic.name), topic.id);
        Arc::make_mut(&mut self.buckets[bucket_of(topic.id)]).insert(topic.id, Arc::new(topic));
    }

    pub(super) fn remove(&mut self, id: Uuid) {
        if let Some(topic) = Arc::make_mut(&mut self.buckets[bucket_of(id)]).remove(&id) {
            self.by_name.remove_mut(&topic.name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_shares_all_topics_but_the_changed_ones() {
        let id = |number| Uuid::from_halves(1, number);
        let topic = |number| {
            let name = format!("t{number}").into();
            Topic { id: id(number), name, partitions: Vec::new(), settings: Arc::default() }
        };
        let mut before = TopicTable::new();
        (0..1000).for_each(|number| before.insert(topic(number)));
        let mut after = before.clone();
        Arc::make_mut(after.get_mut(id(7)).unwrap()).partitions.push(Default::default());
        after.remove(id(8));
        after.insert(topic(1000));
        assert!(after.not_in(&before).into_keys().eq(["t1000", "t7"]));
        assert!(before.not_in(&after).into_keys().eq(["t7", "t8"]));
        let pairs = before.buckets.iter().zip(&after.buckets);
        assert_eq!(pairs.filter(|(one, other)| !Arc::ptr_eq(one, other)).count(), 3);
    }
}
