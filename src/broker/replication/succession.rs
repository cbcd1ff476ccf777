//! Lets a new leader copy its predecessor's last records before it begins to lead.
//!
//! The controller moves leaderships off running brokers: in a preferred election, for a shutdown,
//! and for a reassignment. The old leader takes `acks=1` until it hears of that, so the new one
//! may lack acknowledged records. It therefore stays a follower of its *predecessor* for a moment:
//!
//! | the predecessor | answers a fetch of the new leader with |
//! |---|---|
//! | has not heard of the election | records, or `UNKNOWN_LEADER_EPOCH` if the fetch has the new epoch |
//! | has further records | those; `UNKNOWN_LEADER_EPOCH` while the fetch has the earlier epoch |
//! | has no further records, has handed over from a slow disk, or is Kafka or an earlier release | another error, which ends the wait |
//!
//! The log that results is one that the new leader could also have had if its metadata had come
//! late. So committed records are safe however the wait ends.

use core::time::Duration;
use std::collections::BTreeSet;

use crate::metadata::{Image, PartitionState};
use crate::types::{Instant, LeaderEpoch, Map, NodeId, TopicPartition};

/// A partition is without a leader during the wait, so a faulty predecessor is given up.
const SILENCE_MAX: Duration = Duration::from_secs(2);
const WAIT_MAX: Duration = Duration::from_secs(5);

/// Whether the replica that `state` has elected should first copy from the leader that it has
/// followed. A broker that stops is fenced only after the election, and may still serve then.
pub fn awaits_predecessor(
    image: &Image,
    state: &PartitionState,
    (leader, epoch): (NodeId, LeaderEpoch),
) -> bool {
    let runs = image.brokers.get(&leader).is_some_and(|it| !it.is_fenced || it.is_shutting_down);
    runs && state.replicas.contains(&leader) && epoch.get() == state.leader_epoch.get() - 1
}

#[derive(Clone, Copy, Debug)]
struct Succession {
    begun_at: Instant,
    ends_at: Instant,
}

/// The partitions of a shard that are elected, and still copy from their predecessors.
#[derive(Debug, Default)]
pub struct Successions {
    by_partition: Map<TopicPartition, Succession>,
    by_end: BTreeSet<(Instant, TopicPartition)>,
}

impl Successions {
    /// Does nothing if the partition waits already.
    pub fn begin(&mut self, now: Instant, id: TopicPartition) {
        if !self.contains(id) {
            self.insert(id, Succession { begun_at: now, ends_at: now.after(SILENCE_MAX) });
        }
    }

    pub fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.by_end.iter().map(|(_, id)| *id)
    }

    pub fn contains(&self, id: TopicPartition) -> bool {
        !self.by_end.is_empty() && self.by_partition.contains_key(&id)
    }

    /// Call when records of the partition have arrived.
    pub fn progressed(&mut self, now: Instant, id: TopicPartition) {
        self.change_end(id, |begun_at| now.after(SILENCE_MAX).min(begun_at.after(WAIT_MAX)));
    }

    /// Call when the predecessor has nothing more to give.
    pub fn end(&mut self, now: Instant, id: TopicPartition) {
        self.change_end(id, |_| now);
    }

    /// Call when the replica takes another role.
    pub fn cancel(&mut self, id: TopicPartition) {
        if let Some(succession) = self.by_partition.remove(&id) {
            self.by_end.remove(&(succession.ends_at, id));
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.by_end.first().map(|(end, _)| *end)
    }

    /// Takes a partition that should now begin to lead.
    pub fn next_ended(&mut self, now: Instant) -> Option<TopicPartition> {
        let &(_, id) = self.by_end.first().filter(|(end, _)| *end <= now)?;
        self.cancel(id);
        Some(id)
    }

    fn change_end(&mut self, id: TopicPartition, end: impl FnOnce(Instant) -> Instant) {
        if let Some(&Succession { begun_at, .. }) = self.by_partition.get(&id) {
            self.cancel(id);
            self.insert(id, Succession { begun_at, ends_at: end(begun_at) });
        }
    }

    fn insert(&mut self, id: TopicPartition, succession: Succession) {
        self.by_partition.insert(id, succession);
        self.by_end.insert((succession.ends_at, id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_ends_after_silence_and_at_its_limit_despite_progress() {
        let second = |count| Instant::new(0).after(Duration::from_secs(count));
        let (mut successions, id) = (Successions::default(), TopicPartition::default());
        successions.begin(second(10), id);
        successions.begin(second(11), id);
        assert_eq!(successions.deadline(), Some(second(12)));
        for (now, end) in [(11, 13), (12, 14), (13, 15), (14, 15)] {
            successions.progressed(second(now), id);
            assert_eq!(successions.next_ended(second(now)), None);
            assert_eq!(successions.deadline(), Some(second(end)));
        }
        assert_eq!(successions.next_ended(second(15)), Some(id));
        successions.progressed(second(15), id);
        assert_eq!(successions.deadline(), None);
    }
}
