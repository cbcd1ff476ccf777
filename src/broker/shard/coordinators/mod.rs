//! The shard's group, transaction and share coordinators: one state machine for each partition of
//! the internal topics that this shard leads. [`Coordinators`] holds the machines and their pending
//! operations. [`CoordinatorHost`] routes requests and responses, appends records, reports commits
//! and runs timers.

mod end_offsets;
mod groups;
mod guest;
mod host;
mod loading;
mod remote;
mod share_queue;
mod share_routing;
mod share_states;
mod transactions;
mod verification;

use core::any::Any;
use core::ops::Range;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use self::guest::{Guest, downcast};
pub(super) use self::host::CoordinatorHost;
use self::host::Step;
use self::loading::Loading;
use self::remote::RemoteCalls;
use self::share_routing::ShareRouting;
use self::verification::PendingVerification;
use super::images::partitions_of;
use crate::coordinator::group::{Groups, StateCall};
use crate::coordinator::share::ShareKey;
use crate::coordinator::transaction::MarkerId;
use crate::coordinator::{AppendId, ReplyId};
use crate::metadata::Image;
use crate::partitions::ShardView;
use crate::planted::{Bug, planted};
use crate::prng::Prng;
use crate::request::CoordinatorKind;
use crate::store::{Marker, Reply, Store};
use crate::types::{Instant, LeaderEpoch, TopicPartition};

/// A pending operation of the coordinator layer, kept so that its result can be dispatched.
#[derive(Debug)]
enum Wait {
    /// A coordinator's append. The number is its size in bytes if the store has queued it, else 0.
    Append(TopicPartition, AppendId, usize),
    /// A read from a partition whose coordinator is loading.
    Load(TopicPartition),
    /// A marker that the transaction coordinator of this partition has sent.
    SentMarker(TopicPartition, MarkerId),
    /// A marker that is being appended to this partition, and the reply address of its sender.
    ReceivedMarker(TopicPartition, Marker, Reply),
    /// A call of this partition's group coordinator to a share coordinator.
    GroupShareState(TopicPartition, StateCall),
    Verification(Box<PendingVerification>),
    /// A block of producer ids from the controller.
    ProducerIds,
    /// A move of the log start that the share coordinator of this partition has asked for.
    Pruning(TopicPartition),
    /// An attempt at the calls with these numbers in the queue of a share partition.
    ShareCall(ShareKey, Range<u64>),
    /// The creation of `__share_group_state`.
    ShareTopic,
}

/// The coordinator of one partition.
#[derive(Debug)]
struct Coordinator {
    machine: Box<dyn Guest>,
    /// The leader epoch at takeover. A later epoch means that another broker may have led in
    /// between.
    leader_epoch: Option<LeaderEpoch>,
    /// Load progress; `None` once loaded.
    loading: Option<Loading>,
    /// The state machine's deadline, as currently recorded in [`Coordinators::due`].
    due: Option<Instant>,
}

/// All coordinators of a shard.
#[derive(Debug, Default)]
pub(super) struct Coordinators {
    by_partition: BTreeMap<TopicPartition, Coordinator>,
    /// The deadlines of all coordinators that have one.
    due: BTreeSet<(Instant, TopicPartition)>,
    /// Partitions whose coordinator is loading and ready to read its next chunk of batches.
    to_load: VecDeque<TopicPartition>,
    /// Partitions that could not be read, and when to try again.
    to_retry: BTreeSet<(Instant, TopicPartition)>,
    /// The earliest retry of a load or of a call to a share coordinator. Kept as one field, because
    /// every turn reads it.
    retry_at: Option<Instant>,
    /// The reply address of each request that a coordinator has not responded to yet.
    asked: BTreeMap<u64, Reply>,
    waits: BTreeMap<u64, Wait>,
    queued_bytes: usize,
    /// Disk reads in flight for loading coordinators, by request token: the key in `waits` and the
    /// number of bytes requested.
    reading: BTreeMap<u32, (u64, usize)>,
    /// Transactional ids that wait for a block of producer ids, with their coordinators.
    lack_producer_ids: Vec<(TopicPartition, Arc<str>)>,
    /// The last key allocated for `asked` or `waits`.
    next: u64,
    /// When the first shard may next be told that offsets were taken in a transaction.
    use_report_at: Instant,
    pub(super) remote: RemoteCalls,
    share_routing: ShareRouting,
    /// A stack of the work that `CoordinatorHost` has left. Empty when `Shard::handle` returns.
    steps: Vec<Step>,
}

impl Coordinators {
    /// The number of queued steps. They belong to outer calls that are still in progress.
    pub(super) fn depth(&self) -> usize {
        self.steps.len()
    }

    /// Starts a coordinator for each partition of the internal topics that this shard leads and
    /// does not coordinate yet.
    pub(super) fn start_all(&mut self, view: &ShardView, store: &Store, prng: &mut Prng) {
        for kind in CoordinatorKind::ALL {
            let Some(entry) = view.topics.by_name(kind.topic_name()) else { continue };
            let partitions = entry.topic.partitions.len();
            for id in partitions_of(&entry.topic) {
                let Some(slot) = led_slot(store, id) else { continue };
                if view.stopping || self.by_partition.contains_key(&id) {
                    continue;
                }
                let partition = store.partition(slot);
                let end = if planted(Bug::LoadToHighWatermark) {
                    partition.high_watermark().offset
                } else {
                    partition.end().offset
                };
                let loading = Some(Loading::new(partition.log.start_offset(), end));
                let machine: Box<dyn Guest> = match kind {
                    CoordinatorKind::Groups => groups::new_guest(view, prng),
                    CoordinatorKind::Transactions => transactions::new_guest(view, partitions),
                    CoordinatorKind::ShareStates => share_states::new_guest(view, partitions),
                };
                let leader_epoch = leader_epoch(&view.image, id);
                self.by_partition
                    .insert(id, Coordinator { machine, leader_epoch, loading, due: None });
                self.to_load.push_back(id);
            }
        }
    }

    /// Passes the new metadata image to all coordinators, and changed settings to the group
    /// coordinators.
    pub(super) fn metadata_changed(
        &mut self,
        view: &ShardView,
        topics_created: bool,
        configured: bool,
    ) {
        let settings = configured.then(|| groups::settings(view));
        let image = &view.image;
        for coordinator in self.by_partition.values_mut() {
            coordinator.machine.metadata_changed(image, topics_created);
            if let Some(settings) = &settings
                && let Some(groups) = downcast::<Groups>(&mut *coordinator.machine)
            {
                groups.configure(settings.clone());
            }
        }
    }

    fn next(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    /// Registers a pending operation, and returns the key under which its result will arrive.
    fn wait(&mut self, wait: Wait) -> u64 {
        let key = self.next();
        self.waits.insert(key, wait);
        key
    }

    fn take_wait(&mut self, key: u64) -> Option<Wait> {
        let wait = self.waits.remove(&key);
        if let Some(Wait::Append(_, _, queued_bytes)) = wait {
            self.queued_bytes -= queued_bytes;
        }
        wait
    }

    /// Whether a transaction verification for partition `id` is waiting for the transaction
    /// coordinator.
    pub(super) fn is_verifying(&self, id: TopicPartition) -> bool {
        self.waits.values().any(|wait| matches!(wait, Wait::Verification(it) if it.id == id))
    }

    /// Forgets the pending appends, reads and sent markers of a partition's coordinator.
    fn end_waits(&mut self, id: TopicPartition) {
        let of_partition = self.waits.iter().filter(|(_, wait)| match wait {
            Wait::Append(of, ..)
            | Wait::Load(of)
            | Wait::Pruning(of)
            | Wait::SentMarker(of, _)
            | Wait::GroupShareState(of, _) => *of == id,
            Wait::ReceivedMarker(..)
            | Wait::Verification(_)
            | Wait::ProducerIds
            | Wait::ShareCall(..)
            | Wait::ShareTopic => false,
        });
        let keys: Vec<u64> = of_partition.map(|(key, _)| *key).collect();
        for key in keys {
            self.take_wait(key);
        }
    }

    /// Updates the partition's entry in `due` from its coordinator's current deadline.
    fn schedule(&mut self, id: TopicPartition) {
        let Some(coordinator) = self.by_partition.get_mut(&id) else { return };
        let next = coordinator.machine.deadline();
        let before = std::mem::replace(&mut coordinator.due, next);
        if before != next {
            before.map(|before| self.due.remove(&(before, id)));
            next.map(|next| self.due.insert((next, id)));
        }
    }

    /// Returns the partition's coordinator state machine, if it has the type `G`.
    fn machine<G: Guest>(&mut self, id: TopicPartition) -> Option<&mut G> {
        downcast(&mut *self.by_partition.get_mut(&id)?.machine)
    }

    /// Iterates over all coordinator state machines of the type `G`.
    pub(super) fn machines<G: Any>(&self) -> impl Iterator<Item = &G> {
        self.by_partition.values().filter_map(|it| (&*it.machine as &dyn Any).downcast_ref())
    }

    /// The state machines of the type `G` that have read their whole partitions.
    pub(super) fn loaded<G: Any>(&self) -> impl Iterator<Item = (TopicPartition, &G)> {
        let loaded = self.by_partition.iter().filter(|(_, it)| it.loading.is_none());
        loaded.filter_map(|(id, it)| Some((*id, (&*it.machine as &dyn Any).downcast_ref()?)))
    }

    fn kind(&self, id: TopicPartition) -> Option<CoordinatorKind> {
        self.by_partition.get(&id).map(|coordinator| coordinator.machine.kind())
    }

    /// Stores a request's reply address, and returns the id with which the coordinator will respond
    /// to the request.
    fn register(&mut self, reply: Reply) -> ReplyId {
        let key = self.next();
        self.asked.insert(key, reply);
        ReplyId(key)
    }

    /// Schedules the load of a partition to continue after `pause`.
    fn retry_later(&mut self, now: Instant, pause: Duration, id: TopicPartition) {
        self.to_retry.insert((now.after(pause), id));
        self.schedule_retries();
    }

    /// Queues the partitions whose retry is due for loading.
    fn retry_due(&mut self, now: Instant) {
        let due = self.to_retry.extract_if(.., |(instant, _)| *instant <= now);
        self.to_load.extend(due.map(|(_, id)| id));
        self.schedule_retries();
    }

    fn schedule_retries(&mut self) {
        let load = self.to_retry.first().map(|(instant, _)| *instant);
        self.retry_at = load.into_iter().chain(self.share_routing.deadline()).min();
    }

    /// When the next load step or coordinator timer is due.
    pub(super) fn deadline(&self) -> Option<Instant> {
        if !self.to_load.is_empty() {
            return Some(Instant::new(0));
        }
        super::earlier(self.due.first().map(|(due, _)| *due), self.retry_at)
    }
}

/// Returns the partition's index in the store, if this shard is currently serving as its leader.
fn led_slot(store: &Store, id: TopicPartition) -> Option<u32> {
    store.slot(id).filter(|it| store.leads(*it) && !store.partition(*it).replica.is_stranded())
}

fn leader_epoch(image: &Image, id: TopicPartition) -> Option<LeaderEpoch> {
    image.partition(id).map(|state| state.leader_epoch)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_that_could_not_be_read_is_read_again_after_a_while() {
        let (mut coordinators, id) = (Coordinators::default(), TopicPartition::default());
        let failed = Instant::new(7);
        let pause = Duration::from_secs(5);
        coordinators.retry_later(failed, pause, id);
        let due = failed.after(pause);
        assert_eq!(coordinators.deadline(), Some(due));
        coordinators.retry_due(Instant::new(due.get() - 1));
        assert!(coordinators.to_load.is_empty());
        coordinators.retry_due(due);
        assert_eq!(coordinators.to_load, [id]);
        coordinators.to_load.clear();
        assert_eq!(coordinators.deadline(), None, "once for each failure");
    }
}
