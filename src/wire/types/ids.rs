use super::{Uuid, number};

number! {
    /// A node's id (`node.id`). Non-negative, except that Kafka uses -1 for "none".
    NodeId(i32)
}
number! {
    /// The 0-based index of a shard in this process. Never stored on disk.
    ShardId(u16)
}
number! {
    /// Identifies a client connection. Unique within one shard for the lifetime of the process.
    ConnectionId(u64)
}
number! {
    /// The index of a partition within its topic, from 0.
    PartitionIndex(i32)
}
number! {
    /// An idempotent producer's id (KIP-98); -1 means that the batch has no producer.
    ProducerId(i64)
}
number! {
    /// A producer's epoch, 0 to 32,767 (KIP-98); a higher one fences the lower.
    ProducerEpoch(i16)
}
number! {
    /// A partition's leader epoch (KIP-101). Increases with each leader change and each unclean
    /// restart.
    LeaderEpoch(i32)
}
number! {
    /// The epoch that the controller assigns to a broker when it registers.
    BrokerEpoch(i64)
}

impl ProducerId {
    /// Marks a batch written without idempotence.
    pub const NONE: Self = Self::new(-1);
}

impl LeaderEpoch {
    /// Sent by a client that does not know the epoch.
    pub const UNKNOWN: Self = Self::new(-1);
}

impl ShardId {
    /// The shard that runs the controller.
    pub const FIRST: Self = Self::new(0);

    /// The shard's index in per-shard arrays.
    pub fn index(self) -> usize {
        usize::from(self.get())
    }
}

/// Identifies a partition by topic id. Unlike a name, the id changes when a topic is deleted and
/// re-created.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct TopicPartition {
    /// The topic's id, never zero for a topic that exists.
    pub topic: Uuid,
    pub partition: PartitionIndex,
}
