//! The inputs and results of an append, and the checks of a batch against its partition.

use super::{Reply, copies};
use crate::io::MemoryRange;
use crate::partition::{Marker, MarkerFenced, Partition, ProducerBatch, SequenceCheck};
use crate::record::BatchHeader;
use crate::types::{Instant, LeaderEpoch, NodeId, Offset, ProducerEpoch, Timestamp};

/// The result of a successful append.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Appended {
    /// The offset of the first record.
    pub base_offset: Offset,
    /// The timestamp given to all records if the topic uses `LogAppendTime`; otherwise -1.
    pub log_append_time: Timestamp,
    pub log_start_offset: Offset,
    /// When the batch was appended, and when it became durable. Zero for a duplicate.
    pub at: (Instant, Instant),
    /// The last instant, up to the batch's acknowledgement, at which the shard was running a
    /// checkpoint.
    pub checkpoint_until: Instant,
    /// The follower that confirmed the batch last, if the acknowledgement waited for one.
    pub follower: Option<NodeId>,
}

/// Why a batch was not appended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AppendError {
    /// This broker is not the leader. A batch that was waiting for followers may stay in the log.
    NotHere,
    /// Fewer replicas are in sync than `min.insync.replicas` demands.
    NotEnoughReplicas,
    /// An earlier batch of the producer is missing, and a retry of it is expected.
    AwaitsEarlierBatch,
    /// The sequence has a gap that no retry will close.
    OutOfOrder,
    /// The batch has the sequence of an ended transaction's batch, and may or may not be its retry.
    ReusedSequence,
    /// The producer has already written with a newer epoch.
    OldProducerEpoch {
        /// The producer's newest epoch.
        current: ProducerEpoch,
    },
    /// The marker comes from a coordinator that has been replaced.
    OldCoordinatorEpoch,
    /// The batch would open a transaction that the coordinator has not confirmed.
    NotInTransaction,
    /// The batch is not transactional, but its producer has an open transaction.
    TransactionOpen,
    /// The batch is larger than a segment.
    LargerThanSegment {
        /// The topic's `segment.bytes`.
        segment_bytes: u64,
    },
    /// The partition's log directory is offline.
    Offline,
    /// The device is full.
    StorageFull,
    /// The batch would wait for a disk that does not respond.
    Stalled,
    /// The broker is stopping.
    Stopping,
    Barred(super::AppendBarrier),
    /// A conditional append expected another log end or leader epoch.
    LogEndMoved,
    /// The schema registry cannot tell now whether the batch's schema ids exist.
    SchemasUnavailable,
    /// The topic's state of mirroring does not allow this kind of append.
    Mirrored,
}

pub type AppendAnswer = Result<Appended, AppendError>;

/// The acknowledgement of an append that waits for a disk or for followers.
pub(super) type PendingAnswer = (Reply, Appended);

/// A validated batch of a client.
#[derive(Clone, Copy, Debug)]
pub struct Batch<'a> {
    /// The header as received.
    pub header: &'a BatchHeader,
    /// The bytes after the header.
    pub body: &'a [u8],
    /// If set, all records get this timestamp.
    pub log_append_time: Option<Timestamp>,
}

/// The input of [`Store::append`](super::Store::append).
#[derive(Clone, Copy, Debug)]
pub struct AppendRequest<'a> {
    pub(super) class: AppendClass,
    pub(super) batch: Batch<'a>,
    pub(super) reply: Option<Reply>,
    /// The batch's body, in memory that outlives the call.
    pub(super) kept_body: Option<&'a MemoryRange>,
}

impl<'a> AppendRequest<'a> {
    /// A batch that stays with the caller if it finds no room. Without a `reply`, no event follows.
    #[inline]
    pub fn borrowed(class: AppendClass, batch: Batch<'a>, reply: Option<Reply>) -> Self {
        Self { class, batch, reply, kept_body: None }
    }

    /// A batch that the store queues if it finds no room, and checks when it gets room. `body` has the
    /// same bytes as `batch.body`.
    #[inline]
    pub fn kept(class: AppendClass, batch: Batch<'a>, body: &'a MemoryRange, reply: Reply) -> Self {
        Self { class, batch, reply: Some(reply), kept_body: Some(body) }
    }
}

/// The kind of an append, which decides its checks and whether a full device refuses it.
#[derive(Clone, Copy, Debug)]
pub enum AppendClass {
    Ordinary,
    /// A batch that may be appended only at the base offset and in the leader epoch of its header.
    Conditional,
    Marker(Marker),
    /// A coordinator's record that ends a transaction.
    Decision,
    /// A batch fetched from the leader, which has already checked and stamped it.
    Follower {
        /// The log end offset expected before this batch. A mismatch shows that an earlier batch
        /// was refused. The base offset cannot show that, since offset gaps are valid.
        after: Offset,
        /// Set if the fetch response is large enough for a round.
        is_bulk: bool,
    },
    /// A batch that the leader of a mirrored partition appends at the offsets of its header. The
    /// first two fields are as for a follower.
    Copy {
        after: Offset,
        is_bulk: bool,
        leader_epoch: LeaderEpoch,
    },
}

/// The immediate outcome of an append.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The append has succeeded or failed.
    Answered(AppendAnswer),
    /// Appended; `StoreEvent::Appended` follows.
    Pending,
    /// Nothing was appended for lack of room. A borrowed batch may be tried again after
    /// `StoreEvent::Room`. A kept one is queued, and `StoreEvent::Appended` follows.
    NoRoom,
}

impl AppendClass {
    pub(super) fn obeys_barriers(&self) -> bool {
        matches!(self, Self::Ordinary | Self::Conditional | Self::Copy { .. })
    }

    #[inline]
    pub(super) fn keeps_offsets(&self) -> bool {
        matches!(self, Self::Follower { .. } | Self::Copy { .. })
    }

    #[inline]
    pub(super) fn is_bulk(&self) -> bool {
        matches!(self, Self::Follower { is_bulk: true, .. } | Self::Copy { is_bulk: true, .. })
    }

    /// Validates a batch's header against the partition. Returns the batch that it duplicates, if
    /// any.
    #[inline]
    pub(super) fn check(
        &self,
        partition: &mut Partition,
        batch: &Batch<'_>,
    ) -> Result<Option<ProducerBatch>, AppendError> {
        let header = batch.header;
        if let Self::Marker(marker) = self {
            return match partition.producers.accept_marker(marker) {
                Ok(()) => Ok(None),
                Err(MarkerFenced::Producer(current)) => {
                    Err(AppendError::OldProducerEpoch { current })
                }
                Err(MarkerFenced::Coordinator) => Err(AppendError::OldCoordinatorEpoch),
            };
        }
        if let Self::Follower { after, .. } = *self {
            if header.attributes.is_control() {
                partition.producers.void_verifications(header.producer_id, |_| true);
            }
            let ascends = after == partition.end().offset && header.base_offset >= after;
            return if ascends { Ok(None) } else { Err(AppendError::OutOfOrder) };
        }
        if let Self::Copy { after, leader_epoch, .. } = *self {
            return copies::check_copy(partition, header, after, leader_epoch).map(|()| None);
        }
        if matches!(self, Self::Conditional)
            && (header.base_offset, header.leader_epoch)
                != (partition.end().offset, partition.leader_epoch)
        {
            return Err(AppendError::LogEndMoved);
        }
        let segment_bytes = partition.settings.log.segment_bytes;
        if header.total_bytes() as u64 > segment_bytes {
            return Err(AppendError::LargerThanSegment { segment_bytes });
        }
        if !header.has_producer() {
            return Ok(None);
        }
        match partition.producers.check(header, batch.log_append_time.is_some()) {
            SequenceCheck::Append => Ok(None),
            SequenceCheck::Duplicate(original) => Ok(Some(original)),
            SequenceCheck::OutOfOrder => Err(AppendError::OutOfOrder),
            SequenceCheck::Reused => Err(AppendError::ReusedSequence),
            SequenceCheck::NotInTransaction => Err(AppendError::NotInTransaction),
            SequenceCheck::TransactionOpen => Err(AppendError::TransactionOpen),
            SequenceCheck::OldEpoch => {
                let current = partition.producers.epoch_of(header.producer_id);
                Err(AppendError::OldProducerEpoch { current })
            }
        }
    }
}
