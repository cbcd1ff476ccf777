//! Delivery to share groups (KIP-932) at a partition's leader: the state machines of share
//! partitions and share sessions, and the requests that reach them. Performs no I/O.
//!
//! A share partition runs on the shard that owns its partition. All sessions are on the first
//! shard, because a member may use its session from any connection.

mod acknowledge;
mod acquire;
mod calls;
mod partition;
mod sessions;
mod spans;
mod waiting;

pub use self::acknowledge::{AcknowledgeType, Acknowledgement};
pub use self::acquire::{AcquiredRange, Demand, Selection};
pub use self::calls::{
    DeliveryAnswer, DeliveryQuestion, DeliveryRequest, ShareHolder, SharePartitionCall, Supply,
};
pub use self::partition::{DeadCause, DeadRange, DeliveryRules, SharePartition};
pub use self::sessions::{
    CLOSING_EPOCH, EndedSession, OPENING_EPOCH, SESSION_PARTITIONS_MAX, SessionOwner,
    ShareSessionCall, ShareSessionKey, ShareSessionView, ShareSessions,
};
pub use self::waiting::{Interest, WaitingFetches};
