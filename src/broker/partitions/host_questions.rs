//! Requests for the coordinator layer (`shard/coordinators`) of the shard that owns a partition.

use super::questions::Answer;
use super::verification::VerificationRequest;
use crate::coordinator::group::{GroupError, Request};
use crate::coordinator::share::{ShareFailure, ShareRequest};
use crate::coordinator::transaction::{TransactionError, TransactionRequest, TransactionResponse};
use crate::protocol::ErrorCode;
use crate::store::{AppendError, Marker, Reply};
use crate::types::TopicPartition;

/// A request about one partition, handled by the coordinator layer of the shard that owns the
/// partition.
#[derive(Debug)]
pub enum CoordinatorRequest {
    /// For a partition of `__consumer_offsets`; answered by [`Answer::Group`].
    Groups(Box<Request>),
    /// For a partition of `__transaction_state`; answered by [`Answer::Transaction`].
    Transactions(Box<TransactionRequest>),
    /// For a partition of `__share_group_state`; answered by [`Answer::ShareState`].
    ShareStates(Box<ShareRequest>),
    /// Appends a transaction marker to any partition, as WriteTxnMarkers does; answered by
    /// [`Answer::Appended`].
    Marker(Marker),
    /// Verifies that a partition is part of a producer's transaction; answered by
    /// [`Answer::Transaction`].
    Verify(Box<VerificationRequest>),
    /// Finds the high watermark of any partition, whichever broker leads it; answered by
    /// [`Answer::EndOffset`].
    EndOffset,
}

impl CoordinatorRequest {
    /// Returns the error answer for a request whose coordinator partition does not exist. The
    /// client then sends FindCoordinator again, which creates the internal topic.
    pub fn without_partition(self) -> Answer {
        match self {
            Self::Groups(request) => {
                Answer::Group(Box::new(request.refused(GroupError::NotCoordinator)))
            }
            Self::Transactions(_) | Self::Verify(_) => {
                let refused = TransactionResponse::Refused(TransactionError::NotCoordinator);
                Answer::Transaction(Box::new(refused))
            }
            Self::ShareStates(_) => {
                Answer::ShareState(Box::new(Err(ShareFailure::NOT_COORDINATOR)))
            }
            Self::EndOffset => Answer::EndOffset(Err(ErrorCode::UnknownTopicOrPartition)),
            Self::Marker(_) => AppendError::NotHere.into(),
        }
    }
}

/// A request on its way to the shard that owns partition `id`.
#[derive(Debug)]
pub struct CoordinatorQuestion {
    pub id: TopicPartition,
    pub request: CoordinatorRequest,
    pub reply: Reply,
}
