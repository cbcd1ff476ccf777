//! Runs the machines of `balance`. Each busy shard measures its load and reports it to the first shard, which
//! plans and orders one transfer of partitions at a time.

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

/// No load is packed onto a shard once it has this many beyond its own.
const SURPLUS_PARTITIONS_MAX: i64 = 1024;
/// A shard with this many connections takes none from others.
const CONNECTIONS_MAX: usize = 2048;

/// In the order in which a transfer uses them.
#[derive(Debug)]
pub enum BalanceMessage {
    /// For the first shard, which answers with [`BalanceMessage::Loads`].
    Load(ShardLoad),
    Loads(Arc<[ShardLoad]>),
    /// For the source.
    Begin(TransferOrder),
    /// For the first shard: no partition can go.
    Declined,
    /// From the source to all: hold back questions about these partitions.
    Pause {
        ids: Arc<[TopicPartition]>,
        target: ShardId,
        room: TransferRoom,
    },
    /// It follows the sender's last question about them. Only the target may lack room.
    Paused {
        has_room: bool,
    },
    /// For the first shard: the target lacks room.
    Refused,
    /// For the target; possibly none.
    Partitions(Vec<TransferredReplica>),
    /// From the target to all: it owns these, and the other paused partitions have stayed.
    Resume(Arc<[TopicPartition]>),
    /// For the first shard.
    Resumed {
        has_moved: bool,
    },
    /// For the source: a checkpoint of the sender has the partition.
    Durable(TopicPartition),
}

/// The first shard's part.
#[derive(Debug)]
struct Planning {
    planner: Planner,
    /// The transfer in progress, and the number of shards that have yet to resume.
    transfer: Option<(TransferOrder, u16)>,
    /// The shards stop when that transfer has ended, and no other one begins.
    is_stopping: bool,
}

#[derive(Debug, Default)]
pub(super) struct Balancing {
    /// `None` if everything stays where it is.
    config: Option<BalanceConfig>,
    meter: LoadMeter,
    measures_at: Instant,
    /// The bytes that clients had sent at the last measurement.
    received_bytes: u64,
    /// Of all shards, as of this one's last report.
    loads: Arc<[ShardLoad]>,
    planning: Option<Planning>,
    outgoing: Option<OutgoingTransfer>,
    leaving: Vec<LeavingConnection>,
    /// Connections that have been sent to the owners of their partitions since the last measurement.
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

    /// Images wait meanwhile, so that source and target have the same one. Only the first shard knows.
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
    /// Runs at the end of a turn. Measurements need no timer: an idle shard has nothing to report.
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

    /// On the first shard: stops all shards, as soon as no partition is between two of them.
    pub(super) fn stop_all(&mut self) {
        self.balancing.planning.iter_mut().for_each(|it| it.is_stopping = true);
        if !self.balancing.is_transferring() {
            self.send_to_all(|| Message::Stop);
        }
    }

    /// On the first shard: has a transfer carried out that the loads do not call for.
    #[cfg(feature = "simulation")]
    pub fn insist_on_transfer(&mut self, order: TransferOrder) {
        self.balancing.planning().planner.insist(order);
    }
}
