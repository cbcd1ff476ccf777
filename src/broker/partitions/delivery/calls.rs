//! The requests that ShareFetch and ShareAcknowledge send to sessions and share partitions, and
//! their answers.

use std::sync::Arc;

use super::{
    Acknowledgement, AcquiredRange, Demand, Interest, SessionOwner, ShareSessionCall,
    ShareSessionKey, ShareSessionView,
};
use crate::coordinator::share::{ShareFailure, ShareKey};
use crate::log::Parts;
use crate::store::Reply;

/// A member that holds records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareHolder {
    pub member: Arc<str>,
    /// The serial number of the member's session. The late end of an earlier session releases
    /// nothing that a later one has acquired.
    pub session: u64,
}

#[derive(Debug)]
pub enum SharePartitionCall {
    /// Answered by [`DeliveryAnswer::Stored`].
    Acknowledge { member: Arc<str>, batches: Vec<Acknowledgement> },
    /// Releases the records of a session that ends. Answered by [`DeliveryAnswer::Stored`].
    Release(ShareHolder),
    /// Answered by [`DeliveryAnswer::Supplied`]. If the answer has neither records nor an offer and
    /// `waits` is set, the fetch waits as after a [`SharePartitionCall::Watch`] for one byte.
    Acquire { demand: Demand, waits: bool, generation: u64 },
    /// Answered by [`DeliveryAnswer::Supplied`] with an offer. If the offer is below the interest's
    /// threshold, the fetch waits for a [`DeliveryAnswer::Woken`].
    Watch { interest: Interest, generation: u64 },
    /// Ends a fetch's wait and passes its offer on. Not answered.
    Unwatch,
}

#[derive(Debug)]
pub enum DeliveryRequest {
    /// Answered by [`DeliveryAnswer::Session`].
    Session(ShareSessionKey, ShareSessionCall),
    /// A connection that has opened sessions is closed. Not answered.
    Disconnected(SessionOwner),
    Partition(ShareKey, SharePartitionCall),
}

/// A request on its way to the shard that serves it.
#[derive(Debug)]
pub struct DeliveryQuestion {
    pub request: DeliveryRequest,
    pub reply: Reply,
}

/// The records that a share partition gives to a fetch, or has for it.
#[derive(Debug, Default)]
pub struct Supply {
    pub ranges: Vec<AcquiredRange>,
    /// The whole batches that hold `ranges`.
    pub parts: Parts,
    /// The approximate size of the records that the fetch may acquire next.
    pub offered_bytes: u64,
}

impl Supply {
    pub fn offer(offered_bytes: u64) -> Self {
        Self { offered_bytes, ..Self::default() }
    }
}

#[derive(Debug)]
pub enum DeliveryAnswer {
    Session(Result<ShareSessionView, ShareFailure>),
    /// The share coordinator has committed the change, or the change is undone.
    Stored(Result<(), ShareFailure>),
    Supplied(Result<Supply, ShareFailure>),
    /// Ends a wait with an offer in bytes.
    Woken(Result<u64, ShareFailure>),
}
