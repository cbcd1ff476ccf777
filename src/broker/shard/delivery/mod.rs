//! Hosts the delivery to share groups: the share partitions of the partitions that this shard
//! leads and, on the first shard, the share sessions.
//!
//! A share partition is loaded by its first fetch. It is dropped when it has been idle for a while,
//! when the leadership ends, or when the share coordinator fences it.

mod fetches;
mod letters;
mod loading;
mod sessions;
mod states;
mod transfers;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use self::fetches::{PendingRead, QueuedAcquire, stop_watching_log};
use self::letters::DeadLetters;
pub(super) use self::letters::LETTERS_DISK;
use self::loading::LoadStep;
pub(super) use self::transfers::TransferredShares;
use super::report::{SharePartitionReport, ShareReport};
use super::{Effects, Message};
use crate::config::ShareGroupSettings;
use crate::controller::setting_authors::group_settings;
use crate::coordinator::share::{ShareFailure, ShareKey};
use crate::metadata::{Image, SHARE_GROUPS_LEVEL, SHARE_VERSION, resource_type};
use crate::metrics::Metrics;
use crate::partitions::delivery::{
    DeliveryAnswer, DeliveryQuestion, DeliveryRequest, DeliveryRules, SessionOwner, SharePartition,
    SharePartitionCall, ShareSessions, Supply, WaitingFetches,
};
use crate::partitions::{Answer, HeldQuestion, PartitionService, ShardView};
use crate::protocol::ErrorCode;
use crate::store::{Destination, Reply};
use crate::types::{ConnectionId, Instant, LeaderEpoch, Map, Now, ShardId, TopicPartition};

/// A share partition without requests is dropped after this time.
const IDLE_MAX: Duration = Duration::from_secs(300);
/// A shard loads no further share partition once its others take this much memory. Their offsets in
/// flight do not count, since the limit of locks bounds those.
const SHARES_BYTES_MAX: usize = 64 << 20;
/// The key of a [`Reply`] whose answer is ignored.
const NO_SHARE: ShareId = 0;

/// Identifies one load of a share partition, so that late answers miss its successor.
type ShareId = u32;

#[derive(Debug)]
enum ShareStage {
    Loading(LoadStep),
    Loaded(SharePartition),
}

/// A share partition, and the requests that wait for it.
#[derive(Debug)]
struct HostedShare {
    id: ShareId,
    key: ShareKey,
    leader_epoch: LeaderEpoch,
    /// The generation of the group's sessions for which the share partition was loaded.
    generation: u64,
    settings: ShareGroupSettings,
    stage: ShareStage,
    /// The pause after the next failed load.
    retry_after: Duration,
    waiting: WaitingFetches,
    /// Acquisitions that wait for the load or for `reading`.
    queued: VecDeque<QueuedAcquire>,
    reading: Option<PendingRead>,
    /// The requests that wait for the next write, and for the write in flight.
    unwritten: Vec<Reply>,
    writing: Vec<Reply>,
    last_used: Instant,
    /// The share partition's entry in [`Delivery::timers`].
    due: Option<Instant>,
    redelivered: u64,
}

impl HostedShare {
    fn machine(&mut self) -> Option<&mut SharePartition> {
        match &mut self.stage {
            ShareStage::Loaded(machine) => Some(machine),
            ShareStage::Loading(_) => None,
        }
    }

    /// Whether dropping the share partition would lose nothing.
    fn is_unused(&self) -> bool {
        matches!(&self.stage, ShareStage::Loaded(machine) if machine.is_at_rest())
            && self.waiting.is_empty()
            && self.queued.is_empty()
            && self.reading.is_none()
    }

    fn deadline(&self) -> Option<Instant> {
        match &self.stage {
            ShareStage::Loading(LoadStep::Paused(until)) => Some(*until),
            ShareStage::Loading(_) => None,
            ShareStage::Loaded(machine) => {
                machine.deadline().into_iter().chain([self.last_used.after(IDLE_MAX)]).min()
            }
        }
    }
}

/// The reason that a share partition is dropped.
#[derive(Debug)]
enum Unload {
    /// Its state is out of date. Acknowledgements fail, and fetches ask again.
    Fenced(ShareFailure),
    /// It could not be loaded, and its fetches fail.
    Failed(ShareFailure),
}

impl Unload {
    fn not_leader() -> Self {
        Self::Fenced(not_leader())
    }
}

fn memory_bytes(key: &ShareKey) -> usize {
    size_of::<HostedShare>() + key.group.len()
}

fn not_leader() -> ShareFailure {
    let message = "this broker does not lead the partition: look for its leader again";
    ShareFailure::new(ErrorCode::NotLeaderOrFollower, message)
}

#[derive(Debug, Default)]
pub(super) struct Delivery {
    shares: Map<ShareId, Box<HostedShare>>,
    ids: BTreeMap<TopicPartition, BTreeMap<Arc<str>, ShareId>>,
    last_id: ShareId,
    shares_bytes: usize,
    /// A timer may fire early: it is moved only to an earlier time.
    timers: BTreeSet<(Instant, ShareId)>,
    due: Option<Instant>,
    /// The resolved settings of groups that have overrides.
    group_settings: BTreeMap<Arc<str>, ShareGroupSettings>,
    sessions: ShareSessions,
    pub(super) letters: DeadLetters,
    /// This shard's connections that have opened a session.
    pub(super) owners: Map<ConnectionId, SessionOwner>,
    /// Answers that the shard has to deliver.
    pub(super) answers: VecDeque<(Reply, Answer)>,
}

impl Delivery {
    #[inline]
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.due
    }

    /// Updates [`Delivery::deadline`] after an input.
    pub(super) fn reschedule(&mut self) {
        let timer = self.timers.first().map(|(due, _)| *due);
        self.due = timer.into_iter().chain(self.letters.writer.deadline()).min();
    }

    fn next_id(&mut self) -> ShareId {
        loop {
            self.last_id = self.last_id.wrapping_add(1);
            if self.last_id != NO_SHARE && !self.shares.contains_key(&self.last_id) {
                return self.last_id;
            }
        }
    }

    fn insert(&mut self, share: HostedShare) {
        self.shares_bytes += memory_bytes(&share.key);
        let ShareKey { group, partition } = share.key.clone();
        self.ids.entry(partition).or_default().insert(group, share.id);
        self.shares.insert(share.id, Box::new(share));
    }

    fn id_of(&self, key: &ShareKey) -> Option<ShareId> {
        self.ids.get(&key.partition)?.get(&key.group).copied()
    }

    fn answer(&mut self, reply: Reply, answer: DeliveryAnswer) {
        if reply.to == Destination::Request {
            self.answers.push_back((reply, Answer::Delivery(Box::new(answer))));
        }
    }

    pub(super) fn report(&self, image: &Image) -> ShareReport {
        let ids = self.ids.values().flat_map(BTreeMap::values);
        let partitions = ids.filter_map(|id| {
            let share = self.shares.get(id)?;
            let ShareStage::Loaded(machine) = &share.stage else { return None };
            let TopicPartition { topic, partition } = share.key.partition;
            Some(SharePartitionReport {
                group: Arc::clone(&share.key.group),
                name: (Arc::clone(image.topic(topic)?), partition),
                start_offset: machine.start_offset(),
                in_flight: machine.held_records(),
                redelivered: share.redelivered,
            })
        });
        ShareReport { sessions: self.sessions.len(), partitions: partitions.collect() }
    }
}

/// [`Delivery`] with the state of the shard that it works on.
pub(super) struct DeliveryHost<'a> {
    pub(super) now: Now,
    pub(super) delivery: &'a mut Delivery,
    pub(super) view: &'a ShardView,
    pub(super) service: &'a mut PartitionService,
    pub(super) effects: &'a mut Effects,
    pub(super) metrics: &'a mut Metrics,
}

impl DeliveryHost<'_> {
    /// Routes the questions that this shard's requests and connections have queued.
    pub(super) fn route_questions(&mut self) {
        for mut question in std::mem::take(&mut self.service.outbound().delivery_questions) {
            if self.name_owner(&mut question.request) {
                self.route(question);
            }
        }
    }

    /// Serves a question, or sends it to the shard that does.
    fn route(&mut self, question: DeliveryQuestion) {
        let route = match &question.request {
            DeliveryRequest::Partition(key, _) => self.view.placement.route(key.partition),
            DeliveryRequest::Session(..) | DeliveryRequest::Disconnected(_) => Some(ShardId::FIRST),
        };
        match (route, &question.request) {
            (None, DeliveryRequest::Partition(key, _)) => {
                let held = HeldQuestion::Delivery(key.partition, Box::new(question));
                self.service.outbound().held.push_back(held);
            }
            (Some(other), _) if other != self.view.shard => {
                self.effects.send(other, Message::Delivery(Box::new(question)));
            }
            _ => self.asked(question),
        }
    }

    pub(super) fn asked(&mut self, DeliveryQuestion { request, reply }: DeliveryQuestion) {
        match request {
            DeliveryRequest::Session(key, call) => self.serve_session(&key, call, reply),
            DeliveryRequest::Disconnected(owner) => self.end_sessions(owner),
            DeliveryRequest::Partition(key, call) => match call {
                SharePartitionCall::Acknowledge { member, batches } => {
                    self.acknowledge(&key, &member, &batches, reply);
                }
                SharePartitionCall::Release(holder) => self.release(&key, &holder, reply),
                SharePartitionCall::Acquire { demand, waits, generation } => {
                    self.acquire(&key, generation, demand, waits, reply);
                }
                SharePartitionCall::Watch { interest, generation } => {
                    self.watch(&key, generation, interest, reply);
                }
                SharePartitionCall::Unwatch => self.unwatch(&key, reply),
            },
        }
    }

    /// Handles an answer of the share coordinator or of the store.
    pub(super) fn answered(&mut self, key: u64, answer: Answer) {
        let Ok(id) = ShareId::try_from(key) else { return };
        self.with_share(id, |host, share| match (&share.stage, answer) {
            (ShareStage::Loading(_), answer) => host.continue_load(share, answer),
            (_, Answer::ShareState(response)) => host.written(share, *response),
            (_, answer) => {
                host.read_ended(share, answer);
                Ok(())
            }
        });
    }

    /// Runs the timers, and sends the writes that this turn has gathered.
    pub(super) fn tick(&mut self) {
        self.tick_letters();
        let now = self.now.instant;
        let due: Vec<_> =
            self.delivery.timers.extract_if(..=(now, ShareId::MAX), |_| true).collect();
        for (_, id) in due {
            self.with_share(id, |host, share| {
                share.due = None;
                if share.last_used.after(IDLE_MAX) <= now {
                    if share.is_unused() {
                        return Err(Unload::not_leader());
                    }
                    share.last_used = now;
                }
                host.retry_load(share)?;
                host.write(share);
                Ok(())
            });
        }
    }

    /// Follows a new image: its leaders, `share.version` and, if `is_configured`, its settings.
    pub(super) fn metadata_changed(&mut self, is_configured: bool) {
        if is_configured {
            self.delivery.group_settings.clear();
        }
        if !self.is_enabled() {
            self.delivery.sessions.clear();
        }
        let ids = self.delivery.ids.values().flat_map(BTreeMap::values);
        for id in ids.copied().collect::<Vec<_>>() {
            self.with_share(id, |host, share| {
                if is_configured {
                    share.settings = host.settings_of(&share.key.group);
                }
                let rules = host.rules(&share.settings);
                if let Some(machine) = share.machine() {
                    machine.rules = rules;
                }
                Ok(())
            });
        }
    }

    fn is_enabled(&self) -> bool {
        self.view.image.feature_level(SHARE_VERSION) >= SHARE_GROUPS_LEVEL
    }

    fn settings_of(&mut self, group: &Arc<str>) -> ShareGroupSettings {
        if let Some(settings) = self.delivery.group_settings.get(group) {
            return *settings;
        }
        let broker = &self.view.settings;
        let Some(overrides) = self.view.image.settings(resource_type::GROUP, group) else {
            return broker.group_defaults.share;
        };
        let settings = group_settings(overrides, broker);
        self.delivery.group_settings.insert(Arc::clone(group), settings.share);
        settings.share
    }

    fn rules(&self, settings: &ShareGroupSettings) -> DeliveryRules {
        DeliveryRules {
            lock: settings.record_lock,
            deliveries_max: i16::try_from(settings.deliveries_max).unwrap_or(i16::MAX),
            locks_max: settings.record_locks_max.into(),
            is_renewable: settings.renewable,
            has_dead_letters: settings.has_dead_letter_topic,
        }
    }

    /// The partition's index in the store, if this shard serves it as its leader.
    fn led_slot(&self, id: TopicPartition) -> Option<u32> {
        let store = self.service.store();
        store.slot(id).filter(|slot| store.leads(*slot) && !self.view.stopping)
    }

    fn reply_to(&self, id: ShareId) -> Reply {
        Reply::new(self.view.shard, Destination::Delivery, id.into())
    }

    /// Passes an input to a share partition, then serves its fetches and sets its timer. Returns
    /// `false`, without calling `input`, if the share partition is gone.
    fn with_share(
        &mut self,
        id: ShareId,
        input: impl FnOnce(&mut Self, &mut HostedShare) -> Result<(), Unload>,
    ) -> bool {
        let Some(mut share) = self.delivery.shares.remove(&id) else { return false };
        if !self.still_leads(&mut share) {
            self.unload(*share, Unload::not_leader());
            return false;
        }
        if let Some(machine) = share.machine() {
            self.metrics.shares.locks_expired += machine.expire(self.now.instant);
        }
        match input(self, &mut share) {
            Ok(()) => self.keep(share),
            Err(reason) => self.unload(*share, reason),
        }
        true
    }

    /// Whether no other broker can have led the partition since the share partition was loaded.
    fn still_leads(&self, share: &mut HostedShare) -> bool {
        let slot = self.led_slot(share.key.partition).filter(|_| self.is_enabled());
        let Some(epoch) = slot.map(|slot| self.service.partition(slot).leader_epoch) else {
            return false;
        };
        let before = std::mem::replace(&mut share.leader_epoch, epoch);
        epoch == before || before.get().checked_add(1) == Some(epoch.get())
    }

    fn keep(&mut self, mut share: Box<HostedShare>) {
        self.serve_fetches(&mut share);
        if let Some(due) = share.deadline().filter(|due| share.due.is_none_or(|it| *due < it)) {
            share.due.replace(due).map(|before| self.delivery.timers.remove(&(before, share.id)));
            self.delivery.timers.insert((due, share.id));
        }
        let dead = share.machine().map(SharePartition::take_dead).unwrap_or_default();
        // The state `Archiving` of these ranges is stored.
        for range in dead {
            self.delivery.letters.writer.push(self.now.instant, &share.key, range);
        }
        self.delivery.shares.insert(share.id, share);
    }

    fn unload(&mut self, share: HostedShare, reason: Unload) {
        let HostedShare { id, key, due, waiting, queued, reading, unwritten, writing, .. } = share;
        stop_watching_log(self.view.shard, self.service.store_mut(), id, key.partition);
        // The next load hands the ranges over again.
        self.delivery.letters.writer.forget(&key);
        let delivery = &mut *self.delivery;
        delivery.shares_bytes -= memory_bytes(&key);
        due.map(|due| delivery.timers.remove(&(due, id)));
        if let Some(groups) = delivery.ids.get_mut(&key.partition) {
            groups.remove(&key.group);
            if groups.is_empty() {
                delivery.ids.remove(&key.partition);
            }
        }
        let (failure, offer) = match reason {
            Unload::Fenced(failure) => (failure, Ok(u64::MAX)),
            Unload::Failed(failure) => (failure.clone(), Err(failure)),
        };
        for reply in writing.into_iter().chain(unwritten) {
            delivery.answer(reply, DeliveryAnswer::Stored(Err(failure.clone())));
        }
        for acquire in reading.map(|read| read.acquire).into_iter().chain(queued) {
            delivery
                .answer(acquire.reply, DeliveryAnswer::Supplied(offer.clone().map(Supply::offer)));
        }
        for reply in waiting.into_waiting() {
            delivery.answer(reply, DeliveryAnswer::Woken(offer.clone()));
        }
    }
}
