//! Transfers partitions between shards. Clients see no error, only a pause of about one commit.
//!
//! All shards first hold back their requests for the partitions. Queues between shards are FIFO, so
//! once all shards have confirmed the pause, the source shard has seen every earlier request. The
//! source waits until the partitions are idle and sends them. A transfer may have several sources.
//! Once all have sent their partitions, the target shard tells all shards to resume.

use core::time::Duration;
use std::sync::Arc;

use super::{BalanceMessage, Balancing};
use crate::balance::TransferOrder;
use crate::partitions::{HeldQuestion, PartitionService, ShardView};
use crate::planted::{Bug, planted};
use crate::replication::Leadership;
use crate::shard::delivery::TransferredShares;
use crate::shard::replica_host::{Following, Roles};
use crate::shard::report::{PartitionHistory, ReportHistory};
use crate::shard::{Coordinators, Delivery, Effects, Message};
use crate::store::{TransferRoom, TransferredPartition};
use crate::types::{Instant, Now, ShardId, TopicPartition};

/// One transfer moves at most 1/4 of a shard's memory for in-memory tails (the partitions' newest
/// records). The target shard reserves twice the transfer's size, since the tails keep growing
/// until the partitions are paused.
const MEMORY_SHARE: usize = 4;
/// Maximum extra memory that the target shard reserves in case nearly empty in-memory tails grow
/// before the partitions are paused.
const GROWTH_BYTES_MAX: usize = 1 << 20;
/// A transfer asks for disk space for the growth of at most this many sources, split among all. The
/// target accepts only a few MiB of unreserved bytes, and would refuse further sources.
const GROWING_SOURCES_MAX: usize = 4;
/// How long a transfer waits for a partition to become idle: a quarter of a measurement interval
/// plus the time of four commits, but at most two intervals. A partition that is still busy then
/// stays on its shard.
const PATIENCE_SHARE: u32 = 4;
const PATIENCE_COMMITS: u32 = 4;
const PATIENCE_INTERVALS_MAX: u32 = 2;
/// The patience with a disk that is the limit. Clients wait long anyway, and fewer logs are the cure.
/// It does not apply to a transaction's verification, which may wait for a marker that the pause
/// holds back.
const SHORTAGE_INTERVALS: u32 = 6;
/// Source shards share a slow disk, so a transfer waits one more interval per this many sources.
const SOURCES_PER_INTERVAL: u32 = 4;
const SHORTAGE_INTERVALS_MAX: u32 = 20;

/// A replica with the state that its shard keeps outside the store.
#[derive(Debug)]
pub struct TransferredReplica {
    pub(super) stored: TransferredPartition,
    leadership: Option<Leadership>,
    history: PartitionHistory,
    shares: TransferredShares,
}

/// The source shard's state during a transfer.
#[derive(Debug)]
pub(super) struct OutgoingTransfer {
    target: ShardId,
    sources: usize,
    ids: Arc<[TopicPartition]>,
    /// The memory and disk space that the target shard has reserved; `None` if it has refused the
    /// transfer.
    room: Option<TransferRoom>,
    /// The number of shards that have not confirmed the pause.
    unpaused: u16,
    /// Set once all shards have confirmed the pause.
    gives_up_at: Option<Instant>,
    /// Set once the usual patience is over, and the transfer waits only for its disk.
    is_extended: bool,
}

impl OutgoingTransfer {
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.gives_up_at
    }
}

/// The balancing state, together with all state that a shard keeps for a partition.
pub(super) struct TransferHost<'a> {
    pub(super) balancing: &'a mut Balancing,
    pub(super) view: &'a ShardView,
    pub(super) service: &'a mut PartitionService,
    pub(super) following: &'a mut Following,
    pub(super) coordinators: &'a Coordinators,
    pub(super) delivery: &'a mut Delivery,
    pub(super) history: &'a mut ReportHistory,
    pub(super) effects: &'a mut Effects,
}

impl TransferHost<'_> {
    fn roles(&mut self) -> Roles<'_> {
        Roles { following: self.following, view: self.view, service: self.service }
    }

    /// Returns the partition's index in the store, if the partition may be transferred and has no
    /// ISR change or deletion pending.
    fn transferable_slot(&self, id: TopicPartition) -> Option<u32> {
        let slot = self.service.store().slot(id)?;
        (self.service.store().may_transfer(slot) && self.service.leading().is_settled(id))
            .then_some(slot)
    }

    pub(super) fn begin_transfer(&mut self, order: TransferOrder, sources: usize) {
        let tail_bytes_max =
            self.service.store().tail_bytes_max().min(self.balancing.config().tail_bytes_min)
                / MEMORY_SHARE;
        let all = TransferRoom {
            tail_bytes: tail_bytes_max,
            unreserved_bytes: u64::MAX,
            directories: u64::MAX,
        };
        // Sources differ, so each may send twice its part.
        let count_max = self.balancing.config().partitions_max.div_ceil(sources.div_ceil(2));
        let (mut left, mut count_left) = (all, count_max);
        let mut directories = 0;
        let ids = order.choose(self.service.store().busy_partitions().collect(), |id| {
            let slot = (count_left > 0).then(|| self.transferable_slot(id)).flatten();
            let room = slot.map(|slot| self.service.store_mut().transfer_room(slot));
            let Some(room) = room.filter(|room| left.take(*room)) else { return false };
            (count_left, directories) = (count_left - 1, directories | room.directories);
            true
        });
        if ids.is_empty() {
            let nothing = BalanceMessage::Partitions { replicas: Vec::new(), sources };
            return match sources {
                1 => self.effects.send_balance(ShardId::FIRST, BalanceMessage::Declined),
                _ => self.effects.send_balance(order.target, nothing),
            };
        }
        let growth_bytes = GROWTH_BYTES_MAX.min(tail_bytes_max / MEMORY_SHARE);
        let room = TransferRoom {
            tail_bytes: 2 * (all.tail_bytes - left.tail_bytes) + growth_bytes,
            unreserved_bytes: 2 * (all.unreserved_bytes - left.unreserved_bytes)
                + (growth_bytes / sources.div_ceil(GROWING_SOURCES_MAX)) as u64,
            directories,
        };
        let (ids, target): (Arc<[_]>, _) = (ids.into(), order.target);
        let pause = || BalanceMessage::Pause { ids: Arc::clone(&ids), target, room };
        self.effects.send_to_all(|| Message::Balance(Box::new(pause())));
        let (room, unpaused) = (Some(room), self.view.shards);
        self.balancing.outgoing = Some(OutgoingTransfer {
            target,
            sources,
            ids,
            room,
            unpaused,
            gives_up_at: None,
            is_extended: false,
        });
    }

    pub(super) fn confirm_pause(
        &mut self,
        now: Now,
        source: ShardId,
        target: ShardId,
        room: TransferRoom,
    ) {
        let has_room = target != self.view.shard
            || self.view.serving && self.service.store_mut().expect_partitions(room, now.instant);
        if !has_room {
            self.effects.send_balance(ShardId::FIRST, BalanceMessage::Refused);
        }
        self.effects.send_balance(source, BalanceMessage::Paused { has_room });
    }

    pub(super) fn paused(&mut self, now: Now, has_room: bool) {
        let interval = self.balancing.config().interval;
        let transfer = self.balancing.outgoing.as_mut().expect("it has asked for the pause");
        transfer.room = transfer.room.filter(|_| has_room);
        transfer.unpaused -= 1;
        if transfer.unpaused > 0 {
            return;
        }
        let store = self.service.store_mut();
        let patience =
            interval / PATIENCE_SHARE + store.figures().last_commit_time * PATIENCE_COMMITS;
        let patience = match transfer.room {
            None => Duration::ZERO,
            Some(_) => patience.min(interval * PATIENCE_INTERVALS_MAX),
        };
        transfer.gives_up_at = Some(now.instant.after(patience));
        if transfer.room.is_some() {
            store.set_leaving(transfer.ids.iter().filter_map(|id| store.slot(*id)).collect());
            // Stop fetching these partitions, or replicated batches would keep them from idling.
            transfer.ids.iter().for_each(|id| self.following.release(now.instant, *id));
        }
    }

    /// Whether the partition is idle and can leave this shard. It must stay while a transaction
    /// verification, a record search or a call of a share partition is pending, because their
    /// results are delivered here.
    fn is_at_rest(&self, id: TopicPartition, slot: u32) -> bool {
        self.service.is_at_rest(slot)
            && !self.coordinators.is_verifying(id)
            && self.delivery.may_give_away(id)
    }

    fn keeps_waiting(&mut self, now: Instant) -> bool {
        let Some(transfer) = &self.balancing.outgoing else { return true };
        let Some(end) = transfer.gives_up_at else { return true };
        let store = self.service.store();
        let mut slots =
            transfer.ids.iter().filter_map(|id| Some((*id, self.transferable_slot(*id)?)));
        if now < end && !transfer.is_extended {
            return slots.any(|(id, slot)| !self.is_at_rest(id, slot));
        }
        let awaits_disk = transfer.room.is_some()
            && store.has_disk_shortage()
            && slots.any(|(_, slot)| !store.is_at_rest(slot));
        if transfer.is_extended {
            return awaits_disk && now < end;
        }
        let intervals = SHORTAGE_INTERVALS + (transfer.sources as u32 / SOURCES_PER_INTERVAL);
        let end =
            now.after(self.balancing.config().interval * intervals.min(SHORTAGE_INTERVALS_MAX));
        let transfer = self.balancing.outgoing.as_mut().expect("just seen");
        (transfer.gives_up_at, transfer.is_extended) = (Some(end), true);
        awaits_disk
    }

    /// Sends the partitions once all are idle. At the deadline, sends only the idle ones. Returns
    /// each sent partition with its new owner, for the placement.
    pub(super) fn continue_transfer(&mut self, now: Now) -> Vec<(TopicPartition, ShardId)> {
        if self.keeps_waiting(now.instant) {
            return Vec::new();
        }
        let OutgoingTransfer { target, sources, ids, mut room, .. } =
            self.balancing.outgoing.take().expect("just seen");
        self.service.store_mut().set_leaving(Vec::new());
        let mut replicas = Vec::new();
        for &id in &*ids {
            let slot = self.transferable_slot(id).filter(|it| self.is_at_rest(id, *it));
            let store = self.service.store_mut();
            let fits =
                |slot: &u32| room.as_mut().is_some_and(|it| it.take(store.transfer_room(*slot)));
            let Some(slot) = slot.filter(fits) else {
                self.roles().take(now, id);
                continue;
            };
            self.following.release(now.instant, id);
            replicas.push(TransferredReplica {
                shares: self.delivery.give_away(id, self.view.shard, self.service.store_mut()),
                stored: self.service.store_mut().give_away(slot, target),
                leadership: self.service.leading_mut().leaderships.by_partition.remove(&id),
                history: self.history.remove(id),
            });
        }
        if !replicas.is_empty() {
            self.balancing.meter.reset();
        }
        let owners = replicas.iter().map(|it| (it.stored.id(), target)).collect();
        self.effects.send_balance(target, BalanceMessage::Partitions { replicas, sources });
        owners
    }

    /// Takes the partitions of all sources at once, so that they share the next checkpoints.
    pub(super) fn take_incoming(&mut self, now: Now) {
        let incoming = std::mem::take(&mut self.balancing.incoming);
        let moved: Arc<[_]> =
            incoming.iter().flat_map(|it| &it.1).map(|it| it.stored.id()).collect();
        let givers: Arc<[_]> =
            incoming.iter().filter(|it| !it.1.is_empty()).map(|it| it.0).collect();
        incoming.into_iter().for_each(|(source, all)| self.take_partitions(now, source, all));
        let resume =
            || BalanceMessage::Resume { moved: Arc::clone(&moved), givers: Arc::clone(&givers) };
        self.effects.send_to_all(|| Message::Balance(Box::new(resume())));
    }

    fn take_partitions(&mut self, now: Now, source: ShardId, all: Vec<TransferredReplica>) {
        let ids: Vec<_> = all.iter().map(|it| it.stored.id()).collect();
        let mut partitions = Vec::new();
        for TransferredReplica { stored, leadership, history, shares } in all {
            let id = stored.id();
            let leaderships = &mut self.service.leading_mut().leaderships;
            leaderships.by_partition.extend(leadership.map(|it| (id, it)));
            self.history.insert(id, history);
            self.delivery.take_over(shares);
            partitions.push(stored);
        }
        self.service.store_mut().take_over(source, partitions);
        for id in ids {
            self.roles().take(now, id);
            // Wake the followers' fetches: the source shard may not have sent its last wake-ups.
            self.service.leading_mut().wake_followers(id);
            self.balancing.meter.reset();
        }
    }

    /// Forwards the requests that were held during the pause to their partitions' owners. Stops at
    /// the first request for this shard and returns it. The caller serves that request and calls
    /// again.
    pub(super) fn next_held_question(&mut self) -> Option<Message> {
        loop {
            let held = &mut self.service.outbound().held;
            let next = if planted(Bug::OvertakeHeldQuestions) {
                held.pop_back()
            } else {
                held.pop_front()
            };
            let (id, message) = match next? {
                HeldQuestion::Partition(id, ask, reply) => (id, Message::Ask { id, ask, reply }),
                HeldQuestion::Host(question) => (question.id, Message::AskHost(question)),
                HeldQuestion::Delivery(id, question) => (id, Message::Delivery(question)),
            };
            match self.view.placement.owner(id) {
                own if own == self.view.shard => return Some(message),
                other => self.effects.send(other, message),
            }
        }
    }

    /// Confirms the end of the pause to the first shard.
    pub(super) fn resumed(&mut self, now: Now, givers: Arc<[ShardId]>) {
        if self.view.cluster.is_member && self.view.serving {
            self.roles().share_throttles(now);
        }
        self.effects.send_balance(ShardId::FIRST, BalanceMessage::Resumed { givers });
    }
}
