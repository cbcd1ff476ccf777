//! What this broker coordinates for its clients. Each coordinator is a pure state machine for one
//! partition of an internal topic; `shard/coordinators.rs` hosts them.

mod framing;
pub mod group;
pub mod re2;
pub mod transaction;

use crate::types::{ProducerEpoch, ProducerId};

/// The records of one append are at most of this size, whatever the topic allows: what is larger
/// could not be read back.
pub const APPEND_BYTES_MAX: usize = 16 << 20;

/// A request that waits for its answer, named by the host: unique until answered.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ReplyId(pub u64);

/// An append in flight: ascending, never used again.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct AppendId(pub u64);

/// A record for a coordinator's partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CoordinatorRecord {
    /// The key, in Kafka's format.
    pub key: Vec<u8>,
    /// The value; none for a tombstone.
    pub value: Option<Vec<u8>>,
}

/// Why a coordinator's records are not in the log and never will be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AppendFailure {
    /// There is no room, too few replicas are in sync, or time is up.
    Unavailable,
    /// The partition is led by another broker now.
    NotLeader,
    /// The records do not fit a batch or a segment.
    TooLarge,
    /// The partition knows a newer epoch of the transactional producer.
    FencedProducer,
    /// The transaction ended between its verification and the append.
    NotInTransaction,
}

/// The id and epoch under which a producer writes in transactions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionalProducer {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}

impl TransactionalProducer {
    /// From the bare numbers of a request or a record.
    pub const fn new(id: i64, epoch: i16) -> Self {
        Self { id: ProducerId::new(id), epoch: ProducerEpoch::new(epoch) }
    }
}
