//! The requests about partitions that shards send to each other, and their answers. A shard uses
//! the same types for its own partitions.

use std::sync::Arc;

use super::delivery::DeliveryAnswer;
use crate::coordinator::group;
use crate::coordinator::share::ShareResponse;
use crate::coordinator::transaction::TransactionResponse;
use crate::io::MemoryRange;
use crate::log::{AbortedTransaction, BatchRuns, Parts, SegmentRange, TimestampTarget};
use crate::protocol::ErrorCode;
use crate::record::BatchHeader;
use crate::replication::{FetchPosition, FollowerId};
use crate::store::{AppendAnswer, AppendError, Marker};
use crate::types::{
    ConnectionId, Instant, LeaderEpoch, NodeId, Offset, ProducerEpoch, ProducerId, Timestamp,
};

/// A request about a partition, for the shard that owns the partition.
#[derive(Debug)]
pub enum Ask {
    /// Append a validated batch.
    Append {
        /// The validated header.
        header: Box<BatchHeader>,
        /// The batch without its header.
        body: MemoryRange,
        /// Give all records this timestamp.
        log_append_time: Option<Timestamp>,
    },
    /// Record that this batch was rejected for lack of in-sync replicas, so that the partition
    /// expects the producer to retry it.
    RefuseUnreplicated(Box<BatchHeader>),
    /// Like [`Ask::RefuseUnreplicated`], for a batch whose schema ids cannot be checked now.
    RefuseUnchecked(Box<BatchHeader>),
    /// Append a validated batch only at the base offset and in the leader epoch of its header.
    AppendConditionally { header: Box<BatchHeader>, body: MemoryRange },
    /// Append a marker.
    EndTransaction(Marker),
    /// Read from an offset.
    Read {
        offset: Offset,
        bytes_max: u64,
        /// Return the first batch whole, even if it exceeds `bytes_max`.
        first_whole: bool,
        /// The leader epoch known to the client, or -1.
        current_leader_epoch: LeaderEpoch,
        /// The epoch of the client's last record, or -1.
        last_fetched_epoch: LeaderEpoch,
        /// Stop at the last stable offset, and list the aborted transactions.
        read_committed: bool,
        /// Begin after a mirror's reset that is at `offset`.
        skips_reset: bool,
    },
    /// An [`Ask::Read`] of a consumer that may read from a follower (KIP-392).
    ReadFromRack { rack: Arc<str>, read: Box<Self> },
    /// Find the bytes of evicted chunks again. Any replica answers.
    ReadRange(Box<SegmentRange>),
    /// Record a follower's position, and read from there.
    Replicate(Box<FollowerRead>),
    /// Wake a fetch once [`ReadResult::visible_bytes`] reaches `bytes`.
    Watch { fetch: u64, bytes: u64 },
    /// Wake a fetch once the last stable offset is above `offset`.
    WatchStable { fetch: u64, offset: Offset },
    /// Cancel an earlier [`Ask::Watch`] or [`Ask::WatchStable`] of this fetch.
    Unwatch { fetch: u64 },
    /// Return the partition's [`Bounds`].
    Bounds {
        /// As for [`Ask::Read`].
        current_leader_epoch: LeaderEpoch,
    },
    /// Return the bounds for a lookup of the latest offset. If `is_replica` is set, their
    /// `high_watermark` field holds the log end offset.
    Latest { current_leader_epoch: LeaderEpoch, is_replica: bool },
    /// Return an offset at which a tier begins or ends.
    Boundary { boundary: TierBoundary, current_leader_epoch: LeaderEpoch },
    /// Find a record by timestamp.
    Find {
        target: TimestampTarget,
        /// As for [`Ask::Read`].
        current_leader_epoch: LeaderEpoch,
    },
    /// Find the first batch at or after an offset, and describe its first record from the header.
    At { offset: Offset },
    /// Delete the records before an offset.
    DeleteRecords {
        /// The new log start offset; `None` means the high watermark.
        offset: Option<Offset>,
    },
    /// Answer once the followers have deleted the records before `offset`. The wait is dropped
    /// after `until`.
    AwaitDeletion { offset: Offset, until: Instant },
    /// Return the end offset of a leader epoch (KIP-101).
    EpochEnd {
        epoch: LeaderEpoch,
        /// As for [`Ask::Read`].
        current_leader_epoch: LeaderEpoch,
    },
    /// Return the partition's size on disk.
    Size,
    /// List the partition's active producers.
    Producers,
}

impl Ask {
    /// A read by the broker itself, which checks no leader epoch.
    pub fn own_read(
        offset: Offset,
        bytes_max: u64,
        first_whole: bool,
        read_committed: bool,
    ) -> Self {
        let (current_leader_epoch, last_fetched_epoch) =
            (LeaderEpoch::UNKNOWN, LeaderEpoch::UNKNOWN);
        Self::Read {
            offset,
            bytes_max,
            first_whole,
            current_leader_epoch,
            last_fetched_epoch,
            read_committed,
            skips_reset: false,
        }
    }
}

/// The special offsets of ListOffsets that depend on tiered storage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TierBoundary {
    LogStart,
    LocalLogStart,
    LastUploaded,
    FirstPendingUpload,
}

#[derive(Debug)]
pub struct FollowerRead {
    pub follower: FollowerId,
    /// The follower's connection, on the shard that sent this request.
    pub connection: ConnectionId,
    pub position: FetchPosition,
    /// 0 reads nothing; otherwise the first batch is read whole.
    pub bytes_max: u64,
    /// Set if the fetch may keep waiting after it gets records.
    pub waits_for_more: bool,
}

/// The reason that an [`Ask`] failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AskError {
    /// This shard does not host or does not lead the partition.
    NotHere,
    /// The leader is newly elected, and its high watermark may still be below one that a client has
    /// seen (KIP-207).
    OffsetNotAvailable,
    /// The consumer should read from this follower.
    Nearer { bounds: Bounds, follower: NodeId },
    /// The client's leader epoch is older than the partition's.
    FencedLeaderEpoch,
    /// The client's leader epoch is newer than the partition's.
    UnknownLeaderEpoch,
    /// The offset is below the log start or above the log end.
    OffsetOutOfRange(Bounds),
    /// The client has records that this log lacks: the logs diverge at `end`, the end of `epoch`.
    Diverging { bounds: Bounds, epoch: LeaderEpoch, end: Offset },
    /// The partition's storage is unavailable or damaged.
    Storage,
}

/// The offsets at which a partition begins and ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bounds {
    /// Over both tiers.
    pub log_start: Offset,
    /// The only log start offset that followers learn.
    pub local_log_start: Offset,
    pub high_watermark: Offset,
    pub last_stable: Offset,
    pub leader_epoch: LeaderEpoch,
}

/// The result of reading a partition.
#[derive(Debug)]
pub struct ReadResult {
    pub bounds: Bounds,
    pub parts: Parts,
    pub aborted: Vec<AbortedTransaction>,
    /// Total bytes that had become visible to consumers in this partition between startup and the
    /// read.
    pub visible_bytes: u64,
    /// Base offset of the segment that contains the last stable offset. Without open transactions,
    /// that offset is the high watermark.
    pub newest_segment: Offset,
}

/// The record found by a search.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FoundRecord {
    pub offset: Offset,
    pub timestamp: Timestamp,
    /// The leader epoch in which the record was appended.
    pub leader_epoch: LeaderEpoch,
}

impl FoundRecord {
    /// An offset that is reported without a timestamp.
    pub fn at(offset: Offset, leader_epoch: Option<LeaderEpoch>) -> Self {
        let leader_epoch = leader_epoch.unwrap_or(LeaderEpoch::UNKNOWN);
        Self { offset, timestamp: Timestamp::NONE, leader_epoch }
    }
}

/// A producer in a partition's producer state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ActiveProducer {
    pub id: ProducerId,
    /// The producer's latest epoch in this partition.
    pub epoch: ProducerEpoch,
    /// The sequence of the last record; -1 when no batch is remembered.
    pub last_sequence: i32,
    /// The timestamp of the producer's last batch.
    pub last_timestamp: Timestamp,
    pub coordinator_epoch: i32,
    pub transaction_first_offset: Option<Offset>,
}

/// The size of a partition on disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartitionSize {
    /// Total size of the segments.
    pub bytes: u64,
    /// Size of the copy in the target directory of a move.
    pub copied_bytes: u64,
    /// Number of offsets that the copy still lacks.
    pub copy_lag: i64,
}

#[derive(Debug)]
pub enum Answer {
    /// Answers [`Ask::Append`] and [`Ask::EndTransaction`].
    Appended(AppendAnswer),
    /// Answers [`Ask::Read`] and [`Ask::ReadRange`].
    Read(Result<ReadResult, AskError>),
    /// Answers an [`Ask::Replicate`] that returns no records. If `is_idle` is set, the partition
    /// need not be read again until it notifies the follower's fetch session of a change.
    Unread {
        bounds: Bounds,
        is_idle: bool,
    },
    /// Answers [`Ask::Bounds`] and [`Ask::Latest`].
    Bounds(Result<Bounds, AskError>),
    /// Answers [`Ask::Find`], [`Ask::At`] and [`Ask::Boundary`].
    Found(Result<Option<FoundRecord>, AskError>),
    /// Answers [`Ask::DeleteRecords`] with the durable log start offset.
    Deleted(Result<Offset, AskError>),
    /// Answers [`Ask::EpochEnd`] with the epoch found and its end offset, if any.
    EpochEnd(Result<Option<(LeaderEpoch, Offset)>, AskError>),
    /// Answers [`super::CoordinatorRequest::Groups`].
    Group(Box<group::Response>),
    Transaction(Box<TransactionResponse>),
    /// Answers [`super::Outbound::ask_share_state`].
    ShareState(Box<ShareResponse>),
    /// Answers [`super::Outbound::ask_delivery`].
    Delivery(Box<DeliveryAnswer>),
    /// Answers [`super::Partitions::read_runs`]. Its failures arrive as [`Answer::Read`].
    Runs(Box<BatchRuns>),
    /// Answers [`super::CoordinatorRequest::EndOffset`].
    EndOffset(Result<Offset, ErrorCode>),
    /// Answers [`Ask::Size`].
    Size(Result<PartitionSize, AskError>),
    /// Answers [`Ask::Producers`], sorted by producer id.
    Producers(Result<Vec<ActiveProducer>, AskError>),
    /// The driver's answer to a query for the broker's figures.
    Figures(Option<Arc<str>>),
    /// The body of a source's response to a relayed request.
    Relayed(Result<Vec<u8>, (ErrorCode, String)>),
}

impl From<AppendError> for Answer {
    fn from(error: AppendError) -> Self {
        Self::Appended(Err(error))
    }
}
