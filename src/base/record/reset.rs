//! The batch that makes a partition forget its producers. A mirror appends it before a copy takes
//! writes, because the two clusters hand out the same producer ids.
//!
//! It is a data batch without records, as compaction leaves them. Some clients cannot read past a
//! control batch, and none may produce an empty one.

use super::{Attributes, BatchHeader, HEADER_BYTES, Producer, seal};
use crate::types::{LeaderEpoch, Offset, Timestamp};

/// Other batches without a producer have the sequence -1.
const RESET_SEQUENCE: i32 = -77;

#[inline]
pub fn is_producer_reset(header: &BatchHeader) -> bool {
    header.base_sequence == RESET_SEQUENCE
        && (header.record_count, header.last_offset_delta) == (0, 0)
        && !header.has_producer()
}

/// Builds a reset that takes `offset`.
pub fn producer_reset(offset: Offset, timestamp: Timestamp) -> [u8; HEADER_BYTES] {
    let header = BatchHeader {
        base_offset: offset,
        batch_length: 0,
        leader_epoch: LeaderEpoch::UNKNOWN,
        crc: 0,
        attributes: Attributes::default(),
        last_offset_delta: 0,
        base_timestamp: timestamp,
        max_timestamp: timestamp,
        producer_id: Producer::NONE.id,
        producer_epoch: Producer::NONE.epoch,
        base_sequence: RESET_SEQUENCE,
        record_count: 0,
    };
    let mut batch = [0; HEADER_BYTES];
    seal(header, &mut batch);
    batch
}
