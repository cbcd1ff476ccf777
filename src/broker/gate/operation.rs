//! Pending requests, which wait for other shards, a commit, more data or the controller.

use std::collections::BTreeSet;

use slab::Slab;

use super::table::{Auditing, auditing};
use crate::connection::Turn;
use crate::controller;
use crate::handlers::fetch::{Fetch, FollowerFetch};
use crate::handlers::produce::Produce;
use crate::log::Parts;
use crate::metrics::{Stamps, Times};
use crate::partitions::{Answer, BatchRejection, OperationId};
use crate::protocol::{ApiKey, ErrorCode};
use crate::request::context::{Context, Pending, Step};
use crate::types::{ConnectionId, Instant, Requester};

/// Once the requests of closed connections hold this much memory, a shard keeps no further ones.
const ORPHAN_BYTES_MAX: usize = 8 << 20;

/// The API-specific state of a pending request. Only Produce and Fetch have dedicated variants.
#[derive(Debug)]
pub enum Kind {
    Produce(Produce),
    Fetch(Box<Fetch>),
    FollowerFetch(Box<FollowerFetch>),
    Other(Box<dyn Pending>),
}

impl From<Produce> for Kind {
    #[inline]
    fn from(produce: Produce) -> Self {
        Self::Produce(produce)
    }
}

impl From<Box<Fetch>> for Kind {
    #[inline]
    fn from(fetch: Box<Fetch>) -> Self {
        Self::Fetch(fetch)
    }
}

impl From<Box<FollowerFetch>> for Kind {
    #[inline]
    fn from(fetch: Box<FollowerFetch>) -> Self {
        Self::FollowerFetch(fetch)
    }
}

impl Kind {
    /// Number of partitions of a Produce or consumer Fetch; 0 for other requests.
    pub fn partitions(&self) -> usize {
        match self {
            Self::Produce(produce) => produce.partitions(),
            Self::Fetch(fetch) => fetch.partitions(),
            _ => 0,
        }
    }

    /// Approximate memory use of the request's per-partition state, which can be large even for a
    /// small request. `None` means that the caller should estimate it from the request's size.
    pub fn memory_bytes(&self) -> Option<usize> {
        match self {
            Self::Produce(produce) => Some(produce.memory_bytes()),
            Self::Fetch(fetch) => Some(fetch.memory_bytes()),
            // Not counted here: this memory is bounded by the size limit of the fetch session.
            Self::FollowerFetch(_) => Some(0),
            Self::Other(pending) => pending.memory_bytes(),
        }
    }

    /// Shows `visit` the records that the request has gathered for its response.
    pub fn visit_records(&mut self, visit: &mut dyn FnMut(&mut Parts)) {
        match self {
            Self::Produce(_) => {}
            Self::Fetch(fetch) => fetch.records().for_each(visit),
            Self::FollowerFetch(fetch) => fetch.records().for_each(visit),
            Self::Other(pending) => pending.visit_records(visit),
        }
    }

    /// The time at which the operation must be woken.
    pub fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Produce(produce) => produce.deadline(),
            Self::Fetch(fetch) => fetch.deadline(),
            Self::FollowerFetch(fetch) => Some(fetch.deadline()),
            Self::Other(pending) => pending.deadline(),
        }
    }
}

/// The state of a pending request after an input.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Settled {
    Waiting,
    Responded,
    /// The request is complete and gets no response.
    Silent,
    /// A request that expects no response (acks=0) failed with this error, so the client must be
    /// disconnected.
    Unacknowledged(ErrorCode),
}

/// A pending request.
#[derive(Debug)]
pub struct Operation {
    pub connection: ConnectionId,
    pub api: ApiKey,
    /// Timestamps of the stages that the request has passed.
    pub stamps: Stamps,
    /// Size of the request.
    pub bytes: usize,
    /// The request's position in its connection's response order.
    pub turn: Turn,
    /// Echoed in the response.
    pub correlation_id: i32,
    /// The version of request and response.
    pub version: i16,
    pub memory_bytes: usize,
    /// The scheduled wake-up time, if any.
    pub deadline: Option<Instant>,
    pub kind: Kind,
}

impl Operation {
    /// Breaks down the request's latency, assuming that its response is ready at `now`.
    pub fn times(&self, now: Instant) -> Times {
        let wait = match &self.kind {
            Kind::Fetch(fetch) => fetch.waited_nanos(),
            Kind::FollowerFetch(_) => u64::MAX,
            // These requests wait for other members or for records, so count all their time as an intended
            // wait rather than as processing.
            _ if matches!(self.api, ApiKey::JoinGroup | ApiKey::SyncGroup | ApiKey::ShareFetch) => {
                u64::MAX
            }
            // Only queries for figures wait. They would fill the console's list of slow requests.
            _ if matches!(self.api, ApiKey::DescribeConfigs | ApiKey::DescribeNode) => u64::MAX,
            _ => 0,
        };
        self.stamps.times(now, wait)
    }

    /// Handles a partition's answer.
    pub fn answered(&mut self, ctx: &mut Context<'_>, item: u32, answer: Answer) -> Settled {
        if let Answer::Appended(Ok(appended)) = &answer {
            let stamps = &mut self.stamps;
            stamps.appended = stamps.appended.max(appended.at.0);
            stamps.durable = stamps.durable.max(appended.at.1);
            stamps.checkpoint_until = stamps.checkpoint_until.max(appended.checkpoint_until);
        }
        match &mut self.kind {
            Kind::Produce(produce) => match produce.answered(item, answer, self.version) {
                true => return settle_produce(produce, ctx),
                false => return Settled::Waiting,
            },
            Kind::Fetch(fetch) => match fetch.answered(ctx, item, answer) {
                true => fetch.respond(ctx),
                false => return Settled::Waiting,
            },
            Kind::FollowerFetch(fetch) => match fetch.answered(ctx, item, answer) {
                true => fetch.respond(ctx),
                false => return Settled::Waiting,
            },
            Kind::Other(pending) => {
                let step = pending.answered(ctx, item, answer);
                return self.follow(step);
            }
        }
        Settled::Responded
    }

    /// Handles the controller's answer. A Metadata request does not respond here but later, in
    /// [`Operation::look_again`].
    pub fn commanded(&mut self, ctx: &mut Context<'_>, answer: controller::Answer) -> Settled {
        let Kind::Other(pending) = &mut self.kind else {
            unreachable!("{:?} asks no controller", self.kind)
        };
        let step = pending.commanded(ctx, answer);
        self.follow(step)
    }

    /// Resumes the operation after a watched partition received data or the deadline passed.
    pub fn look_again(&mut self, ctx: &mut Context<'_>) -> Settled {
        match &mut self.kind {
            Kind::Fetch(fetch) => match fetch.look_again(ctx) {
                true => fetch.respond(ctx),
                false => return Settled::Waiting,
            },
            Kind::FollowerFetch(fetch) => match fetch.look_again(ctx) {
                true => fetch.respond(ctx),
                false => return Settled::Waiting,
            },
            Kind::Produce(produce) => {
                produce.time_out();
                produce.respond(ctx);
            }
            Kind::Other(pending) => {
                let step = pending.look_again(ctx);
                return self.follow(step);
            }
        }
        Settled::Responded
    }

    fn total_bytes(&self) -> usize {
        size_of::<Self>() + self.memory_bytes
    }

    fn follow(&mut self, step: Step) -> Settled {
        match step {
            Step::Waiting => Settled::Waiting,
            Step::Responded => Settled::Responded,
            Step::Next(next) => {
                self.kind = Kind::Other(next);
                Settled::Waiting
            }
        }
    }

    /// Handles a Produce batch that a worker thread found invalid.
    pub fn refused(
        &mut self,
        ctx: &mut Context<'_>,
        item: u32,
        rejection: BatchRejection,
    ) -> Settled {
        self.stamps.prepared = ctx.now.instant;
        let Kind::Produce(produce) = &mut self.kind else {
            unreachable!("only a produce has batches prepared")
        };
        if !produce.refused(item, rejection) {
            return Settled::Waiting;
        }
        settle_produce(produce, ctx)
    }

    /// Cleans up an operation whose response is no longer needed.
    fn abandon(&mut self, ctx: &mut Context<'_>) {
        match &mut self.kind {
            Kind::Fetch(fetch) => fetch.unwatch(ctx),
            Kind::FollowerFetch(fetch) => fetch.abandon(ctx),
            Kind::Other(pending) => pending.abandon(ctx),
            Kind::Produce(_) => {}
        }
    }
}

fn settle_produce(produce: &Produce, ctx: &mut Context<'_>) -> Settled {
    if !produce.is_silent() {
        produce.respond(ctx);
        return Settled::Responded;
    }
    produce.first_error().map_or(Settled::Silent, Settled::Unacknowledged)
}

/// The pending requests of a shard, with their deadlines.
#[derive(Debug, Default)]
pub struct Operations {
    slots: Slab<(u32, Operation)>,
    /// Counts insertions, so that a reused slot gets a different id.
    generation: u32,
    deadlines: BTreeSet<(Instant, OperationId)>,
    /// The memory of the requests that have outlived their connections.
    orphan_bytes: usize,
}

impl Operations {
    /// The id that [`Operations::insert`] will give next.
    pub fn next_id(&self) -> OperationId {
        let slot = self.slots.vacant_key() as u64;
        u64::from(self.generation) << 32 | slot
    }

    /// Adds an operation under [`Operations::next_id`].
    pub fn insert(&mut self, operation: Operation) -> OperationId {
        let id = self.next_id();
        if let Some(deadline) = operation.deadline {
            self.deadlines.insert((deadline, id));
        }
        self.slots.insert((self.generation, operation));
        self.generation = self.generation.wrapping_add(1);
        id
    }

    fn slot(&self, id: OperationId) -> Option<usize> {
        let slot = (id & u64::from(u32::MAX)) as usize;
        let (generation, _) = self.slots.get(slot)?;
        (u64::from(*generation) == id >> 32).then_some(slot)
    }

    pub fn remove(&mut self, id: OperationId) -> Option<Operation> {
        let slot = self.slot(id)?;
        let (_, operation) = self.slots.remove(slot);
        if let Some(deadline) = operation.deadline {
            self.deadlines.remove(&(deadline, id));
        }
        Some(operation)
    }

    /// Ends the request `ctx.operation`, whose connection has closed. An audited request stays
    /// until it has its result, or a client could hide a change by disconnecting.
    pub(crate) fn disconnect(&mut self, ctx: &mut Context<'_>, who: &Requester) {
        let Some(operation) = self.get_mut(ctx.operation) else { return };
        let (api, bytes) = (operation.api, operation.total_bytes());
        if ctx.has_audit_file() && auditing(api) == Auditing::Audited {
            if self.orphan_bytes < ORPHAN_BYTES_MAX {
                self.orphan_bytes += bytes;
                return;
            }
            let description = "disconnected before the result of the request was known";
            ctx.audit_change_by(who, api.name(), || description.to_owned());
        }
        if let Some(mut operation) = self.remove(ctx.operation) {
            operation.abandon(ctx);
        }
    }

    /// Releases the memory of a request that [`Operations::disconnect`] has kept.
    pub(crate) fn orphan_settled(&mut self, operation: &Operation) {
        self.orphan_bytes = self.orphan_bytes.saturating_sub(operation.total_bytes());
    }

    pub fn get_mut(&mut self, id: OperationId) -> Option<&mut Operation> {
        let slot = self.slot(id)?;
        Some(&mut self.slots[slot].1)
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// Pops an operation whose deadline has passed.
    pub fn due(&mut self, now: Instant) -> Option<OperationId> {
        let (deadline, id) = self.deadlines.first().copied()?;
        if deadline > now {
            return None;
        }
        self.deadlines.pop_first();
        let slot = self.slot(id).expect("deadlines go with their operations");
        self.slots[slot].1.deadline = None;
        Some(id)
    }

    pub fn len(&self) -> usize {
        self.slots.len()
    }

    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }
}
