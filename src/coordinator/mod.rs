//! What this broker coordinates for its clients. Each coordinator is a pure state machine for one
//! partition of an internal topic; `shard/coordinators.rs` hosts them.

pub mod group;
pub mod transaction;

use self::group::{encode_record, record_prefix};
use crate::types::{ProducerEpoch, ProducerId};

pub(crate) use self::group::whole_name_pattern;
pub use self::group::{
    APPEND_BYTES_MAX, AppendFailure, AppendId, GroupRecord as CoordinatorRecord, ReplyId,
    TransactionalProducer, partition_of,
};

impl TransactionalProducer {
    /// From the bare numbers of a request or a record.
    pub const fn new(id: i64, epoch: i16) -> Self {
        Self { id: ProducerId::new(id), epoch: ProducerEpoch::new(epoch) }
    }
}
