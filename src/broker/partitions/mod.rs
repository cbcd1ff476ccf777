//! The partition service: serves appends, reads and lookups ([`Ask`]) for this shard's partitions,
//! and routes those for other partitions to the owning shard. Handlers, coordinators and
//! replication all use the service. It knows no Kafka API and writes no responses; each answer goes
//! to the address in the [`Reply`] that came with the request.

mod append_order;
mod coordinator_log;
pub mod dead_letters;
pub mod delivery;
pub(crate) mod fetch_session;
mod follower_session;
mod host_questions;
mod job;
mod leading;
mod outbound;
mod questions;
mod serving;
mod tiered;
mod topics;
mod verification;

use crate::balance::Placement;
use crate::config::BrokerSettings;
use crate::metadata::Image;
use crate::store::{Reply, Store};
use crate::types::{NodeId, Now, ShardId, TopicPartition};

pub use self::append_order::AppendOrder;
pub use self::coordinator_log::{LoadedBatches, LoadedEntry};
pub use self::fetch_session::{FetchSession, FetchSessions};
pub use self::follower_session::FollowerSession;
pub use self::host_questions::{CoordinatorQuestion, CoordinatorRequest};
pub use self::job::{Job, JobResult, Prepared};
pub(crate) use self::job::{SMALL_BYTES, recompressed};
pub use self::leading::{FollowerWake, Leading};
pub use self::outbound::{HeldQuestion, Outbound, Question};
pub use self::questions::{
    ActiveProducer, Answer, Ask, AskError, Bounds, FollowerRead, FoundRecord, PartitionSize,
    ReadResult, TierBoundary,
};
pub use self::tiered::{TierAsk, TierRequest};
pub(crate) use self::topics::is_internal;
pub use self::topics::{TopicEntry, Topics};
pub(crate) use self::verification::may_need_verification;
pub use self::verification::{TransactionalWrite, VerificationRequest, offsets_batch_options};

/// Identifies a pending request. Ids are not reused, so a late answer cannot reach the wrong
/// request.
pub type OperationId = u64;

/// The partition service of one shard: the shard's state, borrowed while one input is handled.
#[derive(Debug)]
pub struct Partitions<'a> {
    pub now: Now,
    pub shard: ShardId,
    pub node: NodeId,
    pub placement: &'a Placement,
    pub settings: &'a BrokerSettings,
    pub image: &'a Image,
    pub store: &'a mut Store,
    pub outbound: &'a mut Outbound,
    pub append_order: &'a mut AppendOrder,
    pub leading: &'a mut Leading,
}

impl Partitions<'_> {
    /// Asks the shard that owns a partition. Returns the answer if this shard has it at once;
    /// otherwise the answer goes to `reply`.
    pub fn ask(&mut self, id: TopicPartition, ask: Ask, reply: Reply) -> Option<Answer> {
        let route = self.placement.route(id);
        if route == Some(self.shard) {
            return self.serve(id, ask, reply);
        }
        self.outbound.ask_elsewhere(route, id, ask, reply);
        None
    }
}
