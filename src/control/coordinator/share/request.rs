//! The requests that a share coordinator serves, and its responses.

use std::borrow::Cow;
use std::sync::Arc;

use crate::protocol::ErrorCode;
use crate::types::{LeaderEpoch, Offset, TopicPartition};

/// Names a share partition: one group's view of one partition.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ShareKey {
    pub group: Arc<str>,
    pub partition: TopicPartition,
}

/// The state of a record in a share partition. The numbers are Kafka's.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum DeliveryState {
    Available = 0,
    /// A member holds the record. Leaders do not store this state.
    Acquired = 1,
    Acknowledged = 2,
    /// The record is on its way to the dead letter topic (KIP-1191).
    Archiving = 3,
    Archived = 4,
}

/// A range of offsets with one state and one delivery count.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StateBatch {
    pub first_offset: Offset,
    pub last_offset: Offset,
    pub state: DeliveryState,
    pub delivery_count: i16,
}

/// The stored state of a share partition. Each number is -1 where it is unknown.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareState {
    pub state_epoch: i32,
    pub leader_epoch: LeaderEpoch,
    pub start_offset: Offset,
    /// The number of offsets from `start_offset` on whose delivery has ended (KIP-1226).
    pub delivery_complete_count: i32,
    pub batches: Vec<StateBatch>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ShareCall {
    /// InitializeShareGroupState: replaces the state.
    Initialize { state_epoch: i32, start_offset: Offset },
    /// ReadShareGroupState: returns the state, and fences leaders of earlier epochs.
    Read { leader_epoch: LeaderEpoch },
    /// WriteShareGroupState: merges the batches into the state.
    Write(ShareState),
    /// DeleteShareGroupState.
    Delete,
    /// ReadShareGroupStateSummary: returns the state without its batches.
    Summary,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareRequest {
    pub key: ShareKey,
    pub call: ShareCall,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareFailure {
    pub code: ErrorCode,
    pub message: Cow<'static, str>,
}

/// The state for [`ShareCall::Read`] and [`ShareCall::Summary`], and `None` for the other calls.
pub type ShareResponse = Result<Option<ShareState>, ShareFailure>;
