//! The group, transaction and share coordinators. Each is a pure state machine for one partition of
//! an internal topic; `shard/coordinators` runs them and performs their I/O.

mod framing;
pub mod group;
pub mod re2;
pub mod share;
pub mod transaction;

use crate::types::{ProducerEpoch, ProducerId};

/// Maximum size of one append's records, regardless of the topic's settings. A larger append could
/// not be read back.
pub const APPEND_BYTES_MAX: usize = 16 << 20;

/// Identifies a request that awaits its response. Chosen by the coordinator's caller, and unique
/// until the response is sent.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ReplyId(pub u64);

/// Identifies an append in flight. Ids increase and are never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct AppendId(pub u64);

/// A record of `__consumer_offsets`, `__transaction_state` or `__share_group_state`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CoordinatorRecord {
    /// The key, in Kafka's format.
    pub key: Vec<u8>,
    /// The value; `None` for a tombstone.
    pub value: Option<Vec<u8>>,
}

/// The reason why a coordinator's append has failed for good.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AppendFailure {
    /// There is no space, too few replicas are in sync, or the append timed out.
    Unavailable,
    /// Another broker leads the partition now.
    NotLeader,
    /// The records do not fit into a batch or a segment.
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
    /// Wraps the raw id and epoch from a request or a record.
    pub const fn new(id: i64, epoch: i16) -> Self {
        Self { id: ProducerId::new(id), epoch: ProducerEpoch::new(epoch) }
    }
}
