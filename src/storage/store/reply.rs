//! The address of an answer. The store hands it back unchanged and reads only its [`Acks`].

use crate::types::ShardId;

/// The part of a shard that waits for an answer. It gives [`Reply::key`] its meaning.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Destination {
    /// A waiting request. The key is the id of its operation.
    Request,
    /// A connection that counts its appends with `acks=0`. The key is the connection's id.
    Connection,
    /// The host of coordinators. The key names one of its waits.
    Coordinators,
    /// The append order, which holds a batch back. The key names the batch's verification.
    Verification,
    /// The timestamp lookups. One runs at a time, so there is no key.
    Lookup,
    /// The store's compaction. The job names its partition, so there is no key.
    Compaction,
}

/// The replicas that must have a batch before its append is answered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Acks {
    /// All in-sync replicas: `acks=all`, markers and the records of coordinators.
    All,
    /// The leader alone: `acks=0` and `acks=1`.
    Leader,
}

/// The address of an answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reply {
    /// The shard that asked.
    pub shard: ShardId,
    pub to: Destination,
    pub key: u64,
    /// The index of the question within its request; 0 for other destinations.
    pub item: u32,
    /// Only appends use it.
    pub acks: Acks,
}

// Every append and read copies its reply several times. Keys inside `Destination` would add 8 bytes.
const _: () = assert!(size_of::<Option<Reply>>() == 16);

impl Reply {
    pub const fn new(shard: ShardId, to: Destination, key: u64) -> Self {
        Self { shard, to, key, item: 0, acks: Acks::All }
    }

    /// The address of one item of a waiting request.
    pub const fn to_request(shard: ShardId, operation: u64, item: u32) -> Self {
        Self { item, ..Self::new(shard, Destination::Request, operation) }
    }

    pub(super) const fn is_leader_only(self) -> bool {
        matches!(self.acks, Acks::Leader)
    }
}
