//! The code that request handlers share: their view of the shard, the ways to wait for partitions
//! and coordinators, and the mapping of internal errors to Kafka error codes.

pub(crate) mod access;
pub(crate) mod authorizer;
pub(crate) mod context;
pub(crate) mod control_error;
pub(crate) mod coordinator_call;
pub(crate) mod coordinator_topics;
pub(crate) mod error;
pub(crate) mod leader_hints;
pub(crate) mod partition_call;
pub(crate) mod replicas;
pub(crate) mod responder;
pub(crate) mod shared_responses;
mod state;
pub(crate) mod subscriptions;
pub(crate) mod watch;

pub use self::access::{Access, PendingWrites, Subject};
pub use self::authorizer::Authorizer;
pub use self::context::{Context, Frame, Handled, Software};
pub use self::coordinator_topics::CoordinatorKind;
pub use self::responder::Responder;
pub use self::shared_responses::{LARGE_RESPONSE_BYTES, SharedResponses};
pub use self::state::{Mutations, RequestState};
pub use self::subscriptions::{PushedMetrics, Subscriptions};
pub use self::watch::{
    AcknowledgedTopic, FigureOrder, FigureWork, RelayOrder, RequestWatch, TopicUse, UsedTopics,
};
pub use crate::partitions::{ClusterView, Identity};
