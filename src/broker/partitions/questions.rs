//! What shards ask each other, and what they answer. A shard asks itself in the same words.

use std::sync::Arc;

use crate::coordinator::group;
use crate::coordinator::transaction::TransactionResponse;
use crate::io::MemoryRange;
use crate::log::{AbortedTransaction, Parts, TimestampTarget};
use crate::record::BatchHeader;
use crate::replication::{FetchPosition, FollowerId};
use crate::store::{AppendAnswer, AppendError, Marker};
use crate::types::{
    ConnectionId, Instant, LeaderEpoch, NodeId, Offset, ProducerEpoch, ProducerId, Timestamp,
};

/// A question about a partition, for the shard that owns it.
#[derive(Debug)]
pub enum Ask {
    /// Append a validated batch.
    Append {
        /// Its header as validated.
        header: Box<BatchHeader>,
        /// Everything behind the header.
        body: MemoryRange,
        /// Give all records this timestamp.
        log_append_time: Option<Timestamp>,
    },
    /// Refuse a batch for which too few replicas are in sync, and expect its retry.
    RefuseUnreplicated(Box<BatchHeader>),
    /// Append a marker.
    EndTransaction(Marker),
    /// Read from an offset.
    Read {
        offset: Offset,
        /// At most this many bytes.
        bytes_max: u64,
        /// The first batch whole, however large.
        first_whole: bool,
        /// The epoch in which the client believes the leader leads; -1 if it does not know.
        current_leader_epoch: LeaderEpoch,
        /// The epoch of the last record that the client has; -1 if it does not say.
        last_fetched_epoch: LeaderEpoch,
        /// Stop at the last stable offset, and list the aborted transactions.
        read_committed: bool,
    },
    /// An [`Ask::Read`] of a consumer that may read from a follower (KIP-392).
    ReadFromRack { rack: Arc<str>, read: Box<Self> },
    /// Count a follower's position, and read from there.
    Replicate(Box<FollowerRead>),
    /// Tell a fetch once the partition shows `bytes`, as [`ReadResult::visible_bytes`] counts.
    Watch { fetch: u64, bytes: u64 },
    /// Tell a fetch once the last stable offset is above `offset`.
    WatchStable { fetch: u64, offset: Offset },
    /// Forget a fetch that watches.
    Unwatch { fetch: u64 },
    /// One of the offsets that need no search.
    Bounds {
        /// As for [`Ask::Read`].
        current_leader_epoch: LeaderEpoch,
    },
    /// The bounds with the latest offset as their high watermark: for a follower, the log end offset.
    Latest { current_leader_epoch: LeaderEpoch, is_replica: bool },
    /// Find a record by timestamp.
    Find {
        target: TimestampTarget,
        /// As for [`Ask::Read`].
        current_leader_epoch: LeaderEpoch,
    },
    /// The first record at or behind an offset, as its batch's header tells it.
    At { offset: Offset },
    /// Delete the records before an offset.
    DeleteRecords {
        /// The new log start offset; none for the high watermark.
        offset: Option<Offset>,
    },
    /// Answer when the followers have deleted the records before an offset, unless it takes too long.
    AwaitDeletion { offset: Offset, until: Instant },
    /// Where a leader epoch ended (KIP-101).
    EpochEnd {
        epoch: LeaderEpoch,
        /// As for [`Ask::Read`].
        current_leader_epoch: LeaderEpoch,
    },
    /// How many bytes it has on disk.
    Size,
    /// The producers that it remembers.
    Producers,
}

#[derive(Debug)]
pub struct FollowerRead {
    pub follower: FollowerId,
    /// The connection of its session, on the shard that asks.
    pub connection: ConnectionId,
    pub position: FetchPosition,
    /// 0 reads nothing; otherwise the first batch is read whole.
    pub bytes_max: u64,
    /// The fetch may go on waiting although it gets records.
    pub waits_for_more: bool,
}

/// Why a question cannot be answered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AskError {
    /// The partition is not here, or is not led here.
    NotHere,
    /// A new leader's high watermark may be below one that a client has seen (KIP-207).
    OffsetNotAvailable,
    /// The consumer should read from this follower.
    Nearer { bounds: Bounds, follower: NodeId },
    /// The client knows an older epoch of the leader.
    FencedLeaderEpoch,
    /// The client knows a newer epoch of the leader.
    UnknownLeaderEpoch,
    /// The offset is below the log start or above the log end.
    OffsetOutOfRange(Bounds),
    /// The client has records that this log does not have: the logs part at the end of an epoch.
    Diverging { bounds: Bounds, epoch: LeaderEpoch, end: Offset },
    /// The bytes cannot be read.
    Storage,
}

/// The offsets at which a partition begins and ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bounds {
    pub log_start: Offset,
    pub high_watermark: Offset,
    pub last_stable: Offset,
    pub leader_epoch: LeaderEpoch,
    /// The epoch of the first record, and of the last one that is visible.
    pub epochs: (Option<LeaderEpoch>, Option<LeaderEpoch>),
}

/// A part of a partition.
#[derive(Debug)]
pub struct ReadResult {
    /// Where the partition begins and ends.
    pub bounds: Bounds,
    /// The bytes.
    pub parts: Parts,
    pub aborted: Vec<AbortedTransaction>,
    /// The bytes that the partition had shown when this was read, counted from the start of the
    /// process.
    pub visible_bytes: u64,
    /// The segment of the high watermark, or of the last stable offset if that is lower.
    pub newest_segment: Offset,
}

/// A record that was looked for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FoundRecord {
    pub offset: Offset,
    pub timestamp: Timestamp,
    /// The epoch in which it was appended.
    pub leader_epoch: LeaderEpoch,
}

/// A producer that a partition remembers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ActiveProducer {
    pub id: ProducerId,
    /// The newest epoch that wrote.
    pub epoch: ProducerEpoch,
    /// The sequence of the last record; -1 when no batch is remembered.
    pub last_sequence: i32,
    /// The timestamp of its last batch.
    pub last_timestamp: Timestamp,
    pub coordinator_epoch: i32,
    pub transaction_first_offset: Option<Offset>,
}

/// The bytes of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartitionSize {
    /// Of its segments.
    pub bytes: u64,
    /// Of its copy in the log directory that it is being moved to.
    pub copied_bytes: u64,
    /// Offsets that the copy does not have.
    pub copy_lag: i64,
}

/// An answer.
#[derive(Debug)]
pub enum Answer {
    /// To [`Ask::Append`] and [`Ask::EndTransaction`].
    Appended(AppendAnswer),
    /// To [`Ask::Read`].
    Read(Result<ReadResult, AskError>),
    /// To an [`Ask::Replicate`] that brings no records. An idle partition need not be asked before it wakes
    /// the session.
    Unread {
        bounds: Bounds,
        is_idle: bool,
    },
    /// To [`Ask::Bounds`] and [`Ask::Latest`].
    Bounds(Result<Bounds, AskError>),
    /// To [`Ask::Find`] and [`Ask::At`].
    Found(Result<Option<FoundRecord>, AskError>),
    /// To [`Ask::DeleteRecords`]: the log start offset, which is durable.
    Deleted(Result<Offset, AskError>),
    /// To [`Ask::EpochEnd`]: the epoch found and its end, if any.
    EpochEnd(Result<Option<(LeaderEpoch, Offset)>, AskError>),
    /// To a [`super::CoordinatorRequest::Groups`].
    Group(Box<group::Response>),
    Transaction(Box<TransactionResponse>),
    /// To [`Ask::Size`].
    Size(Result<PartitionSize, AskError>),
    /// To [`Ask::Producers`], by id.
    Producers(Result<Vec<ActiveProducer>, AskError>),
}

impl From<AppendError> for Answer {
    fn from(error: AppendError) -> Self {
        Self::Appended(Err(error))
    }
}
