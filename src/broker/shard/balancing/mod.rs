//! Drives the state machines of `balance`. Each busy shard reports its load to the first shard,
//! which plans and orders one partition transfer at a time.

mod connections;
mod partitions;
mod planning;

use std::sync::Arc;

pub use self::connections::TransferredConnection;
use self::connections::{Departure, HandoverHost, LeavingConnection};
use self::partitions::{OutgoingTransfer, TransferHost, TransferredReplica};
use self::planning::{Planning, PlanningNews};
use super::{Connections, Effect, Shard};
use crate::balance::{
    BalanceConfig, LoadCounters, LoadMeter, ShardLoad, ThreadTimes, TransferOrder,
};
use crate::partitions::{PartitionService, ShardView};
use crate::store::TransferRoom;
use crate::types::{ConnectionId, Instant, Now, ShardId, TopicPartition};

/// No further partitions are packed onto a shard once it owns this many more than it was assigned
/// by default.
const SURPLUS_PARTITIONS_MAX: i64 = 1024;
/// A shard with at least this number of connections accepts no transferred ones.
const CONNECTIONS_MAX: usize = 2048;

/// Messages between shards for balancing, in the order in which a transfer uses them.
#[derive(Debug)]
pub enum BalanceMessage {
    /// To the first shard, which replies with [`BalanceMessage::Loads`].
    Load(ShardLoad),
    Loads(Arc<[ShardLoad]>),
    /// To each of a transfer's sources: start it.
    Begin {
        order: TransferOrder,
        sources: usize,
    },
    /// From a transfer's only source to the first shard: no partition can be transferred.
    Declined,
    /// From the source shard to all shards: hold back requests for these partitions.
    Pause {
        ids: Arc<[TopicPartition]>,
        target: ShardId,
        room: TransferRoom,
    },
    /// To the source shard: the sender has paused the partitions, and will send no further requests
    /// for them. `has_room` can be false only if the sender is the target.
    Paused {
        has_room: bool,
    },
    /// To the first shard: the target lacks room.
    Refused,
    /// To the target: the transferred partitions, possibly none.
    Partitions {
        replicas: Vec<TransferredReplica>,
        sources: usize,
    },
    /// From the target to all: the target now owns these partitions. Other paused partitions have
    /// not moved. `givers` are the sources that have sent any.
    Resume {
        moved: Arc<[TopicPartition]>,
        givers: Arc<[ShardId]>,
    },
    /// To the first shard: the sender has resumed.
    Resumed {
        givers: Arc<[ShardId]>,
    },
    /// To the source shard: a checkpoint on the partition's new shard now covers the transferred
    /// partition.
    Durable(TopicPartition),
}

#[derive(Debug, Default)]
pub(super) struct Balancing {
    /// `None` if balancing is disabled.
    config: Option<BalanceConfig>,
    meter: LoadMeter,
    measures_at: Instant,
    /// Total bytes received at the last measurement.
    received_bytes: u64,
    /// The loads of all shards, as of this shard's last report.
    loads: Arc<[ShardLoad]>,
    /// Present only on the first shard.
    planning: Option<Planning>,
    outgoing: Option<OutgoingTransfer>,
    /// The partitions of each source that has sent its part of the current transfer.
    incoming: Vec<(ShardId, Vec<TransferredReplica>)>,
    leaving: Vec<LeavingConnection>,
    /// Number of connections moved to the shards that own their partitions since the last
    /// measurement.
    dismissed: usize,
}

impl Balancing {
    pub(super) fn new(
        config: Option<BalanceConfig>,
        shard: ShardId,
        shards: u16,
        numa_nodes: &[u16],
    ) -> Self {
        let config = config.filter(|_| shards > 1);
        let planning = config
            .filter(|_| shard == ShardId::FIRST)
            .map(|it| Planning::new(it, shards, numa_nodes));
        Self { config, planning, ..Self::default() }
    }

    #[inline]
    pub(super) fn is_on(&self) -> bool {
        self.config.is_some()
    }

    /// Whether a partition transfer is in progress; known only on the first shard. New metadata
    /// images are not published during a transfer, so that source and target shard have the same
    /// image.
    pub(super) fn is_transferring(&self) -> bool {
        self.planning.as_ref().is_some_and(Planning::is_transferring)
    }

    fn config(&self) -> BalanceConfig {
        self.config.expect("balancing is on")
    }

    /// On the first shard: lets no further transfer begin.
    pub(super) fn end_transfers(&mut self) {
        self.planning.iter_mut().for_each(|it| it.is_stopping = true);
    }

    #[inline]
    pub(super) fn deadline(
        &self,
        connections: &Connections,
        service: &PartitionService,
    ) -> Option<Instant> {
        if self.leaving.iter().any(|it| it.may_leave(connections, service)) {
            return Some(Instant::new(0));
        }
        self.outgoing.as_ref()?.deadline()
    }
}

impl Shard {
    /// Advances load balancing at the end of an event loop iteration. Load measurements need no
    /// timer, because an idle shard has nothing to report.
    pub(super) fn tick_balancing(&mut self, now: Now) {
        if self.balancing.measures_at <= now.instant && self.view.is_running() {
            self.balancing.measures_at = now.instant.after(self.balancing.config().interval);
            self.effects.push(Effect::MeasureCpu);
        }
        if self.balancing.outgoing.is_some() {
            for (id, owner) in self.transfer_host().continue_transfer(now) {
                self.view.placement.set_owner(id, owner);
            }
        }
        if !self.balancing.leaving.is_empty() {
            self.hand_connections_over(now);
        }
    }

    /// Measures this shard's load, and reports it to the first shard unless this shard is idle.
    pub(super) fn cpu_measured(&mut self, now: Now, thread: ThreadTimes) {
        let store = self.service.store_mut();
        let counters = LoadCounters {
            at: now.instant,
            thread,
            served_bytes: store.served_bytes(),
            commit_nanos: store.figures().committing_nanos,
            shortages: store.figures().shortages,
            has_disk_shortage: store.has_disk_shortage(),
        };
        let load = ShardLoad {
            has_enough_partitions: self.view.placement.surplus(self.view.shard)
                >= SURPLUS_PARTITIONS_MAX,
            has_enough_connections: self.connections.len() >= CONNECTIONS_MAX,
            has_enough_sessions: self.request_state.sessions.is_full(),
            lacks_memory: self.connections.permits.is_half_used(),
            ..self.balancing.meter.measure(counters, store.busy_partitions().count())
        };
        store.age_usage();
        self.balancing.dismissed = 0;
        let received_bytes = self.metrics.received_bytes;
        let was_asked =
            std::mem::replace(&mut self.balancing.received_bytes, received_bytes) < received_bytes;
        if was_asked || load.busy_partitions > 0 {
            self.effects.send_balance(ShardId::FIRST, BalanceMessage::Load(load));
        }
    }

    fn transfer_host(&mut self) -> TransferHost<'_> {
        TransferHost {
            balancing: &mut self.balancing,
            view: &self.view,
            service: &mut self.service,
            following: &mut self.following,
            coordinators: &self.coordinators,
            delivery: &mut self.delivery,
            history: &mut self.history,
            effects: &mut self.effects,
        }
    }

    fn handover_host(&mut self) -> HandoverHost<'_> {
        let Self { view, connections, service, request_state, delivery, effects, .. } = self;
        let sessions = &mut request_state.sessions;
        HandoverHost { view, connections, service, sessions, delivery, effects }
    }

    pub(super) fn balance_message(&mut self, now: Now, from: ShardId, message: BalanceMessage) {
        match message {
            BalanceMessage::Load(_)
            | BalanceMessage::Declined
            | BalanceMessage::Refused
            | BalanceMessage::Resumed { .. } => self.plan(now, from, message),
            BalanceMessage::Loads(loads) => self.balancing.loads = loads,
            BalanceMessage::Begin { order, sources } => {
                self.transfer_host().begin_transfer(order, sources)
            }
            BalanceMessage::Pause { ids, target, room } => {
                self.view.placement.pause(&ids);
                self.transfer_host().confirm_pause(now, from, target, room)
            }
            BalanceMessage::Paused { has_room } => self.transfer_host().paused(now, has_room),
            BalanceMessage::Partitions { replicas, sources } => {
                let ShardView { placement, shard, .. } = &mut self.view;
                replicas.iter().for_each(|it| placement.set_owner(it.stored.id(), *shard));
                self.metrics.partition_transfers += replicas.len() as u64;
                self.balancing.incoming.push((from, replicas));
                if self.balancing.incoming.len() == sources {
                    self.transfer_host().take_incoming(now)
                }
            }
            BalanceMessage::Resume { moved, givers } => {
                self.resume_partitions(now, from, &moved);
                self.transfer_host().resumed(now, givers);
            }
            BalanceMessage::Durable(id) => self.service.store_mut().forget_departure(id, from),
        }
    }

    fn plan(&mut self, now: Now, from: ShardId, message: BalanceMessage) {
        let Some(planning) = &mut self.balancing.planning else { return };
        let Some(news) = planning.receive(now, from, message, &mut self.effects) else { return };
        if matches!(news, PlanningNews::TransferEnded) {
            let is_stopping = planning.is_stopping;
            self.publish(now);
            if is_stopping {
                self.stop_all();
            }
        }
        if let (Some(planning), Some(director)) = (&mut self.balancing.planning, &self.director)
            && director.journal.has_published_all()
        {
            planning.order_next(now, &mut self.effects);
        }
    }

    fn resume_partitions(&mut self, now: Now, owner: ShardId, moved: &[TopicPartition]) {
        moved.iter().for_each(|id| self.view.placement.set_owner(*id, owner));
        // Release the held requests before ending the pause. New requests that they trigger then
        // queue after them, which preserves the order.
        while let Some(message) = self.transfer_host().next_held_question() {
            self.message(now, self.view.shard, message);
        }
        self.view.placement.resume();
        if let Some(mirroring) = &mut self.following.mirroring {
            mirroring.partitions_moved(now, &self.view, moved);
        }
    }

    /// Moves the connections that are ready to their target shards. Runs only at the end of an
    /// event loop iteration, so that the driver has no pending input for a moved connection.
    fn hand_connections_over(&mut self, now: Now) {
        for leaving in std::mem::take(&mut self.balancing.leaving) {
            match self.handover_host().try_leave(now, leaving) {
                Departure::Pending => self.balancing.leaving.push(leaving),
                Departure::Cancelled => self.resume(now, leaving.connection),
                Departure::Closed => {}
                Departure::Left => {
                    self.review_unsent();
                    self.wake_permits(now);
                }
            }
        }
    }

    pub(super) fn adopt(
        &mut self,
        now: Now,
        connection: ConnectionId,
        state: TransferredConnection,
    ) {
        self.handover_host().arrive(now, connection, state);
        self.metrics.connection_transfers += 1;
        self.resume(now, connection);
    }

    /// On the first shard: forces a transfer regardless of load.
    pub fn insist_on_transfer(&mut self, order: TransferOrder) {
        if let Some(planning) = &mut self.balancing.planning {
            planning.planner.insist(order);
        }
    }
}
