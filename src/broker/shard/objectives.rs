//! Holds acknowledged produce requests and delivered records against the latency objectives of their
//! topics, and makes background work yield while an objective burns. Performs no I/O.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::connections::Connection;
use super::delays::{AnsweredFetch, AnsweredRequest, Delays, nanos_between};
use super::{Effects, Message};
use crate::config::LatencyObjective;
use crate::gate::Session;
use crate::metrics::{Attainment, Blame, ByCause, DelayCause, Stamps, Suspects};
use crate::partition::DeliveredRange;
use crate::partitions::{PartitionService, ShardView, TopicEntry};
use crate::request::{AcknowledgedTopic, RequestWatch};
use crate::types::{Instant, TopicPartition, Uuid};

/// The key of the broker's objectives, which cover all topics without their own.
const BROKER: Uuid = Uuid::ZERO;
/// An objective burns if it is missed too often within one to two of these periods.
const PERIOD: Duration = Duration::from_secs(5);
/// Fewer misses in that time never count as burning, however few requests there are.
const MISSES_MIN: u64 = 3;
/// Background work yields for this long after the last sign of burning.
const YIELD_FOR: Duration = Duration::from_secs(10);
/// A shard does not tell all others again while this much is left, since another has just done so.
const YIELD_RENEWED_BELOW: Duration = Duration::from_millis(9500);
/// Other shards hear of continued burning at this interval.
const ANNOUNCE_EVERY: Duration = Duration::from_secs(1);

/// The counts of one objective on one shard.
#[derive(Clone, Debug)]
pub struct ObjectiveTally {
    /// `None` for an objective of the broker.
    pub topic: Option<Arc<str>>,
    pub objective: LatencyObjective,
    pub attainment: Attainment,
}

#[derive(Debug)]
struct Ledger {
    objective: LatencyObjective,
    attainment: Attainment,
    /// The requests, and the misses that background work may have caused, in the previous and in
    /// the current period.
    recent: [(u64, u64); 2],
    period_end: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Objectives {
    /// By topic id, or under [`BROKER`].
    ledgers: BTreeMap<Uuid, Vec<Ledger>>,
    announced_at: Option<Instant>,
}

impl Ledger {
    fn new(objective: &LatencyObjective) -> Self {
        let (objective, attainment) = (objective.clone(), Attainment::default());
        Self { objective, attainment, recent: [(0, 0); 2], period_end: Instant::new(0) }
    }

    fn count(&mut self, now: Instant, count: u64) {
        if now >= self.period_end {
            let previous =
                if now < self.period_end.after(PERIOD) { self.recent[1] } else { (0, 0) };
            (self.recent, self.period_end) = ([previous, (0, 0)], now.after(PERIOD));
        }
        self.attainment.requests += count;
        self.recent[1].0 += count;
    }

    fn is_missed_by(&self, nanos: u64) -> bool {
        nanos as f64 / 1e6 >= self.objective.limit_ms
    }

    /// Notes misses. Returns true if the objective burns, and background work may be the cause.
    fn miss(&mut self, nanos: &ByCause, blame: Blame, count: u64) -> bool {
        self.attainment.miss(nanos, blame, count);
        if matches!(blame.cause, DelayCause::Quota | DelayCause::Refusal | DelayCause::Consumer) {
            return false;
        }
        self.recent[1].1 += count;
        let [(requests, missed), (more_requests, more_missed)] = self.recent;
        let (requests, missed) = (requests + more_requests, missed + more_missed);
        missed >= MISSES_MIN && missed as f64 > (1.0 - self.objective.share) * requests as f64
    }
}

fn key_of(entry: &TopicEntry) -> Uuid {
    if entry.settings.has_own_objectives { entry.topic.id } else { BROKER }
}

/// Makes `ledgers` match `objectives`. An objective that stays keeps its counts.
fn align(ledgers: &mut Vec<Ledger>, objectives: &[LatencyObjective]) {
    if !ledgers.iter().map(|it| &it.objective).eq(objectives) {
        let mut old = core::mem::take(ledgers);
        let mut kept = |objective: &LatencyObjective| {
            old.extract_if(.., |it| it.objective == *objective).next()
        };
        ledgers.extend(objectives.iter().map(|it| kept(it).unwrap_or_else(|| Ledger::new(it))));
    }
}

/// Tells a shard which of its records a fetch has delivered. Only that shard knows their times.
#[derive(Debug)]
pub struct DeliveryNote {
    fetch: AnsweredFetch,
    ranges: Vec<(TopicPartition, DeliveredRange)>,
}

/// A response that is judged when it goes to the socket. The shard's clock stands still during a
/// part of a turn, so it would miss a stall in that part.
#[derive(Debug)]
pub(super) struct Acknowledgement {
    request: AnsweredRequest,
    topic: AcknowledgedTopic,
    ready: Instant,
}

pub(super) struct ObjectiveHost<'a> {
    pub(super) now: Instant,
    pub(super) objectives: &'a mut Objectives,
    pub(super) delays: &'a Delays,
    pub(super) view: &'a ShardView,
    pub(super) service: &'a mut PartitionService,
    pub(super) effects: &'a mut Effects,
}

impl ObjectiveHost<'_> {
    /// Keeps the produce request whose topics are in `watch` for [`Self::sending`].
    #[inline(never)]
    pub(super) fn acknowledged(
        &mut self,
        stamps: Stamps,
        quota_wait: Duration,
        open: &mut Connection,
        watch: &mut RequestWatch,
    ) {
        let (times, quota_nanos) = (stamps.times(self.now, 0), quota_wait.as_nanos() as u64);
        let (suspects, pressure) = (watch.suspects, open.session.pressure);
        let request = AnsweredRequest { stamps, times, suspects, pressure, quota_nanos };
        for topic in watch.acknowledged.iter().filter(|it| it.refusal.is_none()) {
            if let Some(histogram) = watch.timed.get_mut(&topic.id) {
                histogram.record(times.total());
            }
        }
        let (topics, acknowledged) = (&self.view.topics, &mut watch.acknowledged);
        while let Some(AcknowledgedTopic { id, mut refusal }) = acknowledged.pop() {
            let Some(entry) = topics.by_id(id).filter(|it| !it.settings.objectives.is_empty())
            else {
                continue;
            };
            // A request counts once for the broker, however many of its topics share that budget.
            let among = if key_of(entry) == BROKER { acknowledged.len() } else { 0 };
            let shares =
                |it: &mut AcknowledgedTopic| topics.by_id(it.id).map(key_of) == Some(BROKER);
            for other in acknowledged.extract_if(..among, shares) {
                refusal = refusal.or(other.refusal);
            }
            let topic = AcknowledgedTopic { id, refusal };
            open.unjudged.push(Acknowledgement { request, topic, ready: self.now });
        }
    }

    /// Judges the acknowledgements that a connection sends now.
    #[inline(never)]
    pub(super) fn sending(&mut self, open: &mut Connection) {
        let mut burns = false;
        for Acknowledgement { request, topic, ready } in open.unjudged.drain(..) {
            let Some(entry) = self.view.topics.by_id(topic.id) else { continue };
            let (taken, unsent) =
                (request.times.total() + request.quota_nanos, nanos_between(ready, self.now));
            let ledgers = self.objectives.ledgers_of(entry);
            for ledger in ledgers.iter_mut().filter(|it| !it.objective.is_delivery()) {
                ledger.count(self.now, 1);
                if topic.refusal.is_some() || ledger.is_missed_by(taken + unsent) {
                    let (mut nanos, mut blame) = self.delays.explain(&request);
                    nanos[DelayCause::Core as usize] += unsent;
                    if DelayCause::greatest(&nanos) == DelayCause::Core {
                        blame = request.suspects.blame(DelayCause::Core);
                    }
                    burns |= ledger.miss(&nanos, topic.refusal.unwrap_or(blame), 1);
                }
            }
        }
        if burns {
            self.make_background_yield();
        }
    }

    /// Has the records in `watch`, which are delivered now, judged by the shards that own them.
    #[inline(never)]
    pub(super) fn fetched(&mut self, stamps: &Stamps, session: &Session, watch: &mut RequestWatch) {
        let throttle = session.pressure.filter(|it| it.1.cause == DelayCause::Quota);
        let fetch = AnsweredFetch {
            consumer: session.peer,
            arrived: stamps.arrived(),
            answered: self.now,
            lingered_nanos: watch.lingered_nanos,
            throttled_until: throttle.map(|it| it.0),
        };
        let mut elsewhere = BTreeMap::<_, Vec<_>>::new();
        for (id, range) in watch.delivered.drain(..) {
            match self.view.placement.owner(id) {
                owner if owner == self.view.shard => self.delivered(&fetch, id, range),
                owner => elsewhere.entry(owner).or_default().push((id, range)),
            }
        }
        for (owner, ranges) in elsewhere {
            self.effects.send(owner, Message::Delivered(Box::new(DeliveryNote { fetch, ranges })));
        }
    }

    #[inline(never)]
    pub(super) fn noted(&mut self, note: &DeliveryNote) {
        note.ranges.iter().for_each(|(id, range)| self.delivered(&note.fetch, *id, *range));
    }

    fn delivered(&mut self, fetch: &AnsweredFetch, id: TopicPartition, range: DeliveredRange) {
        let (view, store) = (self.view, self.service.store_mut());
        let (Some(entry), Some(slot)) = (view.topics.by_id(id.topic), store.slot(id)) else {
            return;
        };
        let partition = store.partition_mut(slot);
        let Some(timeline) = &mut partition.timeline else { return };
        let (leader, directory) = (view.identity.node, partition.log.log_directory().id);
        let (ledgers, mut burns) = (self.objectives.ledgers_of(entry), false);
        timeline.delivered(fetch.consumer, fetch.arrived, range, |run, records| {
            for ledger in ledgers.iter_mut().filter(|it| it.objective.is_delivery()) {
                ledger.count(self.now, records);
                if ledger.is_missed_by(nanos_between(run.appended(), fetch.answered)) {
                    let nanos = self.delays.explain_delivery(run, fetch);
                    let follower = run.follower.zip(view.image.partition(id));
                    let follower = follower.map(|(node, state)| (node, state.directory_of(node)));
                    let suspects = Suspects { leader, directory, awaits_followers: true, follower };
                    burns |=
                        ledger.miss(&nanos, suspects.blame(DelayCause::greatest(&nanos)), records);
                }
            }
        });
        if burns {
            self.make_background_yield();
        }
    }

    fn make_background_yield(&mut self) {
        let (now, until) = (self.now, self.now.after(YIELD_FOR));
        if self.objectives.announced_at.is_some_and(|at| now.since(at) < ANNOUNCE_EVERY) {
            return;
        }
        self.objectives.announced_at = Some(now);
        if !self.service.store().is_yielding(now.after(YIELD_RENEWED_BELOW)) {
            self.service.store_mut().yield_until(until);
            self.effects.send_to_others(self.view.shard, || Message::Yield(until));
        }
    }
}

impl Objectives {
    fn ledgers_of(&mut self, entry: &TopicEntry) -> &mut [Ledger] {
        let ledgers = self.ledgers.entry(key_of(entry)).or_default();
        align(ledgers, &entry.settings.objectives);
        ledgers
    }

    /// The counts of all objectives that are set now. Drops the counts of the others.
    pub(super) fn tallies(&mut self, view: &ShardView) -> Vec<ObjectiveTally> {
        let of_topics = view
            .topics
            .with_objectives()
            .map(|it| (it.topic.id, Some(&it.topic.name), &*it.settings));
        let (mut before, mut tallies) = (core::mem::take(&mut self.ledgers), Vec::new());
        for (key, topic, settings) in
            [(BROKER, None, &view.settings.topic_defaults)].into_iter().chain(of_topics)
        {
            let mut ledgers = before.remove(&key).unwrap_or_default();
            align(&mut ledgers, &settings.objectives);
            tallies.extend(ledgers.iter().map(|it| ObjectiveTally {
                topic: topic.cloned(),
                objective: it.objective.clone(),
                attainment: it.attainment.clone(),
            }));
            self.ledgers.insert(key, ledgers);
        }
        tallies
    }
}
