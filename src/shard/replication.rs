//! What the other replicas of a partition mean for this shard.

use super::Shard;
use crate::types::{Now, Offset, TopicPartition};

/// News about a replicated partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplicationInput {
    /// All other in-sync replicas have the batches before this offset.
    Replicated(Offset),
    /// Another leader was elected, whose log lacks the batches from this offset on.
    Diverged(Offset),
}

impl Shard {
    pub(super) fn replication(&mut self, now: Now, id: TopicPartition, input: ReplicationInput) {
        let Some(slot) = self.parts.store.slot(id) else { return };
        match input {
            ReplicationInput::Replicated(end) => self.parts.store.set_replicated(slot, Some(end)),
            ReplicationInput::Diverged(end) => {
                self.parts.store.truncate(slot, end, now);
                // A coordinator cannot tell which of its pending records stay: it is loaded again.
                self.uncoordinate_lost(now);
            }
        }
    }
}
