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
mod lending;
mod outbound;
mod predecessor;
mod questions;
mod schema_check;
mod serving;
mod tiered;
mod topics;
mod verification;
mod view;

use crate::partition::Partition;
use crate::store::{Reply, Store};
use crate::types::{ConnectionId, Now, TopicPartition};

pub use self::append_order::AppendOrder;
pub use self::coordinator_log::{LoadedBatches, LoadedEntry};
pub use self::fetch_session::{FetchSession, FetchSessions};
pub use self::follower_session::FollowerSession;
pub use self::host_questions::{CoordinatorQuestion, CoordinatorRequest};
pub use self::job::{Job, JobResult, Prepared};
pub(crate) use self::job::{SMALL_BYTES, recompressed};
pub use self::leading::{FollowerWake, Leading};
pub use self::lending::{Lending, LentBuffers};
pub use self::outbound::{HeldQuestion, Outbound, Question};
pub use self::questions::{
    ActiveProducer, Answer, Ask, AskError, Bounds, FollowerRead, FoundRecord, PartitionSize,
    ReadResult, TierBoundary,
};
pub use self::schema_check::BatchRejection;
pub(crate) use self::schema_check::FAULTS_MAX;
pub use self::tiered::{TierAsk, TierRequest};
pub(crate) use self::topics::is_internal;
pub use self::topics::{TopicEntry, Topics};
pub(crate) use self::verification::may_need_verification;
pub use self::verification::{TransactionalWrite, VerificationRequest, offsets_batch_options};
pub use self::view::{ClusterView, Identity, ShardView};

/// Identifies a pending request. Ids are not reused, so a late answer cannot reach the wrong
/// request.
pub type OperationId = u64;

/// The partitions of one shard, and the work that is queued for them and for other shards.
#[derive(Debug)]
pub struct PartitionService {
    store: Store,
    outbound: Outbound,
    append_order: AppendOrder,
    leading: Leading,
}

impl PartitionService {
    pub(crate) fn new(store: Store, outbound: Outbound) -> Self {
        Self { store, outbound, append_order: AppendOrder::default(), leading: Leading::default() }
    }

    /// Serves requests at the time `now`.
    #[inline]
    pub(crate) fn at<'a>(&'a mut self, now: Now, view: &'a ShardView) -> Partitions<'a> {
        let Self { store, outbound, append_order, leading } = self;
        Partitions { now, view, store, outbound, append_order, leading }
    }

    #[inline]
    pub(crate) fn store(&self) -> &Store {
        &self.store
    }

    #[inline]
    pub(crate) fn store_mut(&mut self) -> &mut Store {
        &mut self.store
    }

    #[inline]
    pub(crate) fn leading(&self) -> &Leading {
        &self.leading
    }

    #[inline]
    pub(crate) fn leading_mut(&mut self) -> &mut Leading {
        &mut self.leading
    }

    #[inline]
    pub(crate) fn outbound(&mut self) -> &mut Outbound {
        &mut self.outbound
    }

    #[inline]
    pub(crate) fn append_order(&mut self) -> &mut AppendOrder {
        &mut self.append_order
    }

    #[inline]
    pub(crate) fn partition(&self, slot: u32) -> &Partition {
        self.store.partition(slot)
    }

    #[inline]
    pub(crate) fn partition_mut(&mut self, slot: u32) -> &mut Partition {
        self.store.partition_mut(slot)
    }

    /// Whether a batch of the connection waits to be appended.
    pub(crate) fn has_batches_of(&self, connection: ConnectionId) -> bool {
        self.append_order.has(connection)
    }

    /// Whether the partition is idle, and no search for a record will deliver its result here.
    pub(crate) fn is_at_rest(&self, slot: u32) -> bool {
        self.store.is_at_rest(slot) && self.outbound.record_searches == 0
    }
}

/// A [`PartitionService`] while one input is handled.
#[derive(Debug)]
pub struct Partitions<'a> {
    now: Now,
    view: &'a ShardView,
    store: &'a mut Store,
    outbound: &'a mut Outbound,
    append_order: &'a mut AppendOrder,
    leading: &'a mut Leading,
}

impl Partitions<'_> {
    /// Asks the shard that owns a partition. Returns the answer if this shard has it at once;
    /// otherwise the answer goes to `reply`.
    pub fn ask(&mut self, id: TopicPartition, ask: Ask, reply: Reply) -> Option<Answer> {
        let route = self.view.placement.route(id);
        if route == Some(self.view.shard) {
            return self.serve(id, ask, reply);
        }
        self.outbound.ask_elsewhere(route, id, ask, reply);
        None
    }
}
