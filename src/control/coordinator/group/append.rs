//! Tracks the group coordinator's in-flight appends: the changes to apply once each is durable, and
//! the requests waiting for it.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::offsets::Committed;
use super::{
    AppendFailure, AppendId, CommittedTopic, DeletedOffsets, GroupError, JoinRequest, ReplyId,
    Response, TransactionalProducer,
};
use crate::types::{Instant, PartitionIndex};

/// An offset that a record commits, or deletes if `value` is `None`.
#[derive(Debug)]
pub(super) struct OffsetChange {
    pub(super) group: Arc<str>,
    pub(super) topic: String,
    pub(super) partition: PartitionIndex,
    pub(super) value: Option<Committed>,
}

/// A static member that rejoins a stable group under a new member id (KIP-345).
#[derive(Debug)]
pub(super) struct Replacement {
    pub(super) group: Arc<str>,
    pub(super) generation: i32,
    pub(super) old: Arc<str>,
    pub(super) new: Arc<str>,
    pub(super) request: JoinRequest,
    pub(super) reply: ReplyId,
}

/// The operation that caused an append.
#[derive(Debug)]
pub(super) enum Purpose {
    /// A deletion of offsets, and of groups that have no offsets left, for which no request waits.
    Forget {
        groups: Vec<Arc<str>>,
    },
    /// Records that a group has become empty. A failure is harmless: the last generation would be
    /// reloaded and its members would time out.
    Empty,
    /// An `OffsetCommit`. Here and in the next three variants, `reply` is `None` once the request
    /// has timed out.
    Commit {
        reply: Option<ReplyId>,
        topics: Vec<CommittedTopic>,
        /// Set for TxnOffsetCommit.
        producer: Option<TransactionalProducer>,
    },
    Copy {
        reply: Option<ReplyId>,
    },
    DeleteOffsets {
        reply: Option<ReplyId>,
        topics: Vec<DeletedOffsets>,
    },
    DeleteGroups {
        reply: Option<ReplyId>,
        groups: Vec<Arc<str>>,
        results: Vec<(String, Result<(), GroupError>)>,
    },
    /// Stores the assignment that a classic group's leader sent in `SyncGroup`.
    Assign {
        group: Arc<str>,
        generation: i32,
        assignments: BTreeMap<String, Arc<[u8]>>,
    },
    /// A static member rejoined under a new member id.
    Replace(Box<Replacement>),
    /// Changes to a group's members or assignment (see `draft.rs`). The waiting requests are kept
    /// in the group, not here.
    Change {
        group: Arc<str>,
    },
}

impl Purpose {
    pub(super) fn producer(&self) -> Option<TransactionalProducer> {
        match self {
            Self::Commit { producer, .. } => *producer,
            _ => None,
        }
    }

    /// Builds the response for the request that waits for this append. Returns `None` if no request
    /// waits or the response was already taken.
    pub(super) fn answer(
        &mut self,
        result: Result<(), AppendFailure>,
    ) -> Option<(ReplyId, Response)> {
        match self {
            Self::Commit { reply, topics, .. } => {
                let (reply, mut topics) = (reply.take()?, core::mem::take(topics));
                if let Err(failure) = result {
                    for (_, answer) in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                        *answer = answer.and(Err(failure.of_commit()));
                    }
                }
                Some((reply, Response::Commit(topics)))
            }
            Self::Copy { reply } => {
                let answer = result.map(|()| Default::default()).map_err(AppendFailure::of_commit);
                Some((reply.take()?, Response::CopyOffsets(answer)))
            }
            Self::DeleteOffsets { reply, topics } => {
                let (reply, topics) = (reply.take()?, core::mem::take(topics));
                let answer = result.map(|()| topics).map_err(AppendFailure::of_group);
                Some((reply, Response::DeleteOffsets(answer)))
            }
            Self::DeleteGroups { reply, results, .. } => {
                let (reply, mut results) = (reply.take()?, core::mem::take(results));
                for (_, answer) in &mut results {
                    *answer = answer.and(result.map_err(AppendFailure::of_group));
                }
                Some((reply, Response::Delete(results)))
            }
            Self::Forget { .. }
            | Self::Empty
            | Self::Assign { .. }
            | Self::Replace(_)
            | Self::Change { .. } => None,
        }
    }
}

#[derive(Debug)]
pub(super) struct Append {
    pub(super) changes: Vec<OffsetChange>,
    pub(super) purpose: Purpose,
    pub(super) begun: Instant,
}

/// The appends in flight.
#[derive(Debug, Default)]
pub(super) struct Appends {
    next: u64,
    under_way: BTreeMap<AppendId, Append>,
    /// All appends with a lower id have completed or timed out.
    late_until: AppendId,
}

impl Appends {
    pub(super) fn begin(&mut self, append: Append) -> AppendId {
        let id = AppendId(self.next);
        self.next += 1;
        self.under_way.insert(id, append);
        id
    }

    pub(super) fn end(&mut self, id: AppendId, result: Result<(), AppendFailure>) -> Append {
        let first = self.under_way.first_key_value().map(|(first, _)| *first);
        assert!(result.is_err() || first == Some(id), "the log is durable in its order");
        self.under_way.remove(&id).expect("each append ends once")
    }

    pub(super) fn purpose(&self, id: AppendId) -> Option<&Purpose> {
        self.under_way.get(&id).map(|append| &append.purpose)
    }

    /// When the next append times out.
    pub(super) fn deadline(&self, timeout: Duration) -> Option<Instant> {
        let (_, append) = self.under_way.range(self.late_until..).next()?;
        Some(append.begun.after(timeout))
    }

    /// Returns the next append that has timed out and was not returned before. The append stays in
    /// flight, because it may still become durable.
    pub(super) fn take_late(&mut self, now: Instant, timeout: Duration) -> Option<&mut Append> {
        let (id, append) = self.under_way.range_mut(self.late_until..).next()?;
        if append.begun.after(timeout) > now {
            return None;
        }
        self.late_until = AppendId(id.0 + 1);
        Some(append)
    }

    pub(super) fn into_purposes(self) -> impl Iterator<Item = Purpose> {
        self.under_way.into_values().map(|append| append.purpose)
    }
}

impl AppendFailure {
    /// Converts the failure to the error code for an offset commit.
    pub(super) fn of_commit(self) -> GroupError {
        match self {
            Self::TooLarge => GroupError::InvalidCommitOffsetSize,
            _ => self.of_group(),
        }
    }

    /// Converts the failure to the error code for any request other than an offset commit.
    pub(super) fn of_group(self) -> GroupError {
        match self {
            Self::Unavailable => GroupError::CoordinatorNotAvailable,
            Self::NotLeader => GroupError::NotCoordinator,
            Self::TooLarge => GroupError::UnknownServerError,
            Self::FencedProducer => GroupError::InvalidProducerEpoch,
            Self::NotInTransaction => GroupError::InvalidTxnState,
        }
    }
}
