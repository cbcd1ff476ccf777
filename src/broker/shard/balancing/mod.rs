//! Drives the state machines of `balance`. Each busy shard reports its load to the first shard,
//! which plans and orders one partition transfer at a time.

mod connections;
mod partitions;

use std::sync::Arc;

use self::connections::LeavingConnection;
pub use self::connections::TransferredConnection;
use self::partitions::{OutgoingTransfer, TransferredReplica};
use super::{Effect, Message, Shard};
use crate::balance::{
    BalanceConfig, LoadCounters, LoadMeter, Planner, ShardLoad, ThreadTimes, TransferOrder,
};
use crate::store::TransferRoom;
use crate::types::{Instant, Now, ShardId, TopicPartition};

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
    /// To the source: start a transfer.
    Begin(TransferOrder),
    /// To the first shard: no partition can be transferred.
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
    Partitions(Vec<TransferredReplica>),
    /// From the target to all: the target now owns these partitions. Other paused partitions have
    /// not moved.
    Resume(Arc<[TopicPartition]>),
    /// To the first shard: the sender has resumed.
    Resumed {
        has_moved: bool,
    },
    /// To the source shard: a checkpoint on the partition's new shard now covers the transferred
    /// partition.
    Durable(TopicPartition),
}

/// Balancing state that only the first shard has.
#[derive(Debug)]
struct Planning {
    planner: Planner,
    /// The transfer in progress, and the number of shards that have yet to resume.
    transfer: Option<(TransferOrder, u16)>,
    /// If set, no new transfer begins, and the shards stop after the current one.
    is_stopping: bool,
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
    planning: Option<Planning>,
    outgoing: Option<OutgoingTransfer>,
    leaving: Vec<LeavingConnection>,
    /// Number of connections moved to the shards that own their partitions since the last
    /// measurement.
    dismissed: usize,
}

impl Balancing {
    pub(super) fn new(config: Option<BalanceConfig>, shard: ShardId, shards: u16) -> Self {
        let config = config.filter(|_| shards > 1);
        let planning = config.filter(|_| shard == ShardId::FIRST).map(|config| Planning {
            planner: Planner::new(config, shards),
            transfer: None,
            is_stopping: false,
        });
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
        self.planning.as_ref().is_some_and(|it| it.transfer.is_some())
    }

    fn config(&self) -> BalanceConfig {
        self.config.expect("balancing is on")
    }

    fn planning(&mut self) -> &mut Planning {
        self.planning.as_mut().expect("only the first shard plans")
    }
}

impl Shard {
    /// Advances load balancing at the end of an event loop iteration. Load measurements need no
    /// timer, because an idle shard has nothing to report.
    pub(super) fn tick_balancing(&mut self, now: Now) {
        if self.balancing.measures_at <= now.instant && self.serving && !self.stopping {
            self.balancing.measures_at = now.instant.after(self.balancing.config().interval);
            self.effects.push(Effect::MeasureCpu);
        }
        if self.balancing.outgoing.is_some() {
            self.continue_transfer(now);
        }
        if !self.balancing.leaving.is_empty() {
            self.hand_connections_over(now);
        }
    }

    pub(super) fn balancing_deadline(&self) -> Option<Instant> {
        if self.balancing.leaving.iter().any(|it| self.may_leave(it)) {
            return Some(Instant::new(0));
        }
        self.balancing.outgoing.as_ref()?.deadline()
    }

    pub(super) fn cpu_measured(&mut self, now: Now, thread: ThreadTimes) {
        let (store, balancing) = (&mut self.parts.store, &mut self.balancing);
        let counters = LoadCounters {
            at: now.instant,
            thread,
            served_bytes: store.served_bytes(),
            commit_nanos: store.figures().commit_time.sum_nanos(),
            shortages: store.figures().shortages,
        };
        let load = ShardLoad {
            has_enough_partitions: self.parts.placement.surplus(self.parts.shard)
                >= SURPLUS_PARTITIONS_MAX,
            has_enough_connections: self.connections.len() >= CONNECTIONS_MAX,
            has_enough_sessions: self.parts.sessions.is_full(),
            lacks_memory: self.connections.permits.is_half_used(),
            ..balancing.meter.measure(counters, store.busy_partitions().count())
        };
        store.age_usage();
        balancing.dismissed = 0;
        let received_bytes = self.metrics.received_bytes;
        let was_asked =
            std::mem::replace(&mut balancing.received_bytes, received_bytes) < received_bytes;
        if was_asked || load.busy_partitions > 0 {
            self.tell(ShardId::FIRST, BalanceMessage::Load(load));
        }
    }

    pub(super) fn tell(&mut self, to: ShardId, message: BalanceMessage) {
        self.send(to, Message::Balance(Box::new(message)));
    }

    pub(super) fn balance_message(&mut self, now: Now, from: ShardId, message: BalanceMessage) {
        match message {
            BalanceMessage::Load(load) => {
                let planner = &mut self.balancing.planning().planner;
                planner.report(now.instant, from, load);
                let loads = planner.loads(now.instant);
                self.tell(from, BalanceMessage::Loads(loads));
                self.order_next_transfer(now);
            }
            BalanceMessage::Loads(loads) => self.balancing.loads = loads,
            BalanceMessage::Begin(order) => self.begin_transfer(order),
            BalanceMessage::Declined => self.transfer_ended(now, false),
            BalanceMessage::Pause { ids, target, room } => {
                self.pause(now, from, &ids, target, room)
            }
            BalanceMessage::Refused => self.balancing.planning().planner.refused(now.instant, from),
            BalanceMessage::Paused { has_room } => self.paused(now, has_room),
            BalanceMessage::Partitions(replicas) => self.take_partitions(now, from, replicas),
            BalanceMessage::Resume(moved) => self.resume_partitions(now, from, &moved),
            BalanceMessage::Resumed { has_moved } => {
                let (_, missing) = self.balancing.planning().transfer.as_mut().expect("ordered");
                *missing -= 1;
                if *missing == 0 {
                    self.transfer_ended(now, has_moved);
                }
            }
            BalanceMessage::Durable(id) => self.parts.store.forget_departure(id, from),
        }
    }

    fn order_next_transfer(&mut self, now: Now) {
        let has_one_image = self.director().journal.has_published_all();
        let (shards, planning) = (self.parts.shards, self.balancing.planning());
        if !has_one_image || planning.transfer.is_some() || planning.is_stopping {
            return;
        }
        if let Some(order) = planning.planner.next(now.instant) {
            planning.transfer = Some((order, shards));
            self.tell(order.source, BalanceMessage::Begin(order));
        }
    }

    fn transfer_ended(&mut self, now: Now, has_moved: bool) {
        let planning = self.balancing.planning();
        let (order, _) = planning.transfer.take().expect("ordered");
        planning.planner.ended(now.instant, order, has_moved);
        let is_stopping = planning.is_stopping;
        self.publish(now);
        if is_stopping {
            self.stop_all();
        }
        self.order_next_transfer(now);
    }

    /// On the first shard: stops all shards as soon as no transfer is in progress.
    pub(super) fn stop_all(&mut self) {
        self.balancing.planning.iter_mut().for_each(|it| it.is_stopping = true);
        if !self.balancing.is_transferring() {
            self.send_to_all(|| Message::Stop);
        }
    }

    /// On the first shard: forces a transfer regardless of load.
    #[cfg(feature = "simulation")]
    pub fn insist_on_transfer(&mut self, order: TransferOrder) {
        self.balancing.planning().planner.insist(order);
    }
}
