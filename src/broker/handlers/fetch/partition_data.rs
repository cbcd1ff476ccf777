//! The parts of a Fetch response that consumers and followers have in common.

use crate::partitions::Bounds;
use crate::protocol::messages::fetch::{EpochEndOffset, PartitionData};
use crate::protocol::{ErrorCode, Records};
use crate::types::{LeaderEpoch, NodeId, Offset};

/// The first version whose requests and responses name topics by id.
pub(super) const TOPIC_IDS_FROM: i16 = 13;

/// The reason that a partition returns no records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Unread {
    /// The client should read from a follower in its rack.
    Nearer {
        bounds: Bounds,
        follower: NodeId,
    },
    Refused(ErrorCode),
    /// The client has records that this log lacks. The response carries the point of divergence and
    /// no error.
    Diverging {
        bounds: Bounds,
        epoch: LeaderEpoch,
        end: Offset,
    },
}

/// Builds a partition's part of the response, with a gap for `bytes` of records that are spliced in
/// when it is sent.
#[inline]
pub(super) fn bounded_partition<'a>(
    partition_index: i32,
    bounds: &Bounds,
    bytes: u64,
) -> PartitionData<'a> {
    PartitionData {
        partition_index,
        high_watermark: bounds.high_watermark.get(),
        last_stable_offset: bounds.last_stable.get(),
        log_start_offset: bounds.log_start.get(),
        records: Some(Records::Cut { bytes: usize::try_from(bytes).expect("bounded above") }),
        ..Default::default()
    }
}

pub(super) fn unread_partition<'a>(partition_index: i32, unread: &Unread) -> PartitionData<'a> {
    match unread {
        Unread::Diverging { bounds, epoch, end } => PartitionData {
            diverging_epoch: EpochEndOffset { epoch: epoch.get(), end_offset: end.get() },
            ..bounded_partition(partition_index, bounds, 0)
        },
        Unread::Nearer { bounds, follower } => PartitionData {
            preferred_read_replica: follower.get(),
            ..bounded_partition(partition_index, bounds, 0)
        },
        Unread::Refused(error) => PartitionData {
            partition_index,
            error_code: error.code(),
            high_watermark: -1,
            records: Some(Records::EMPTY),
            ..Default::default()
        },
    }
}
