//! Holds every acknowledged produce request against the latency objectives of its topics, and makes
//! background work yield while an objective burns. Performs no I/O.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::config::LatencyObjective;
use crate::metrics::{Attainment, Circumstances, DelayCause, Stamps};
use crate::partitions::{ShardView, TopicEntry};
use crate::request::{AcknowledgedTopic, RequestWatch};
use crate::types::{Instant, Uuid};

/// The key of the broker's objectives, which cover all topics without their own.
const BROKER: Uuid = Uuid::ZERO;
/// A turn of the event loop that takes this long counts as a busy core.
const LONG_TURN_NANOS: u64 = 1_000_000;
const LONG_TURNS_KEPT: usize = 64;
/// An objective burns if it is missed too often within one to two of these periods.
const PERIOD: Duration = Duration::from_secs(5);
/// Fewer misses in that time never count as burning, however few requests there are.
const MISSES_MIN: u64 = 3;
/// Background work yields for this long after the last sign of burning.
const YIELD_FOR: Duration = Duration::from_secs(10);
/// A shard does not tell all others again while this much is left, since another has just done so.
pub(super) const YIELD_RENEWED_BELOW: Duration = Duration::from_millis(9500);
/// Other shards hear of continued burning at this interval.
const ANNOUNCE_EVERY: Duration = Duration::from_secs(1);
/// A new sample makes up 1/8 of the usual commit time.
const COMMIT_SMOOTHING: u64 = 8;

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
    /// The start and end of the last long turns.
    long_turns: VecDeque<(u64, u64)>,
    /// The smoothed commit time of requests that met no checkpoint.
    usual_commit_nanos: u64,
    announced_at: Option<Instant>,
}

impl Ledger {
    fn new(objective: &LatencyObjective) -> Self {
        let (objective, attainment) = (objective.clone(), Attainment::default());
        Self { objective, attainment, recent: [(0, 0); 2], period_end: Instant::new(0) }
    }

    fn count(&mut self, now: Instant) {
        if now >= self.period_end {
            let previous =
                if now < self.period_end.after(PERIOD) { self.recent[1] } else { (0, 0) };
            (self.recent, self.period_end) = ([previous, (0, 0)], now.after(PERIOD));
        }
        self.attainment.requests += 1;
        self.recent[1].0 += 1;
    }

    /// Notes a miss that background work may have caused. Returns true if the objective burns.
    fn burns_after_miss(&mut self) -> bool {
        self.recent[1].1 += 1;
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

impl Objectives {
    #[inline]
    pub(super) fn turn_took(&mut self, end: Instant, nanos: u64) {
        if nanos >= LONG_TURN_NANOS {
            self.long_turns.truncate(LONG_TURNS_KEPT - 1);
            self.long_turns.push_front((end.get().saturating_sub(nanos), end.get()));
        }
    }

    /// The time since `received` that this core spent in its two longest turns. A request needs the
    /// core about twice, so further long turns have only overlapped with its other waits.
    fn busy_nanos(&self, received: Instant) -> u64 {
        let overlaps = self
            .long_turns
            .iter()
            .map(|(start, end)| end.saturating_sub(received.get().max(*start)));
        let longest =
            overlaps.fold([0, 0], |[first, second], it| [first.max(it), second.max(first.min(it))]);
        longest.iter().sum()
    }

    /// Judges the produce request whose topics are in `watch`, and which is answered now. Returns
    /// an instant if the background work of all shards must yield until then.
    #[inline(never)]
    pub(super) fn judge(
        &mut self,
        now: Instant,
        stamps: &Stamps,
        quota_wait: Duration,
        view: &ShardView,
        watch: &mut RequestWatch,
    ) -> Option<Instant> {
        let (times, quota_nanos) = (stamps.times(now, 0), quota_wait.as_nanos() as u64);
        let met_checkpoint = stamps.checkpoint_until > stamps.received;
        if !met_checkpoint && times.commit > 0 {
            let rest = self.usual_commit_nanos * (COMMIT_SMOOTHING - 1);
            self.usual_commit_nanos = (rest + times.commit) / COMMIT_SMOOTHING;
        }
        let (millis, mut burns) = ((times.total() + quota_nanos) as f64 / 1e6, false);
        let (topics, acknowledged) = (&view.topics, &mut watch.acknowledged);
        while let Some(AcknowledgedTopic { id, mut is_refused, mut awaits_followers }) =
            acknowledged.pop()
        {
            let Some(entry) = topics.by_id(id).filter(|it| !it.settings.objectives.is_empty())
            else {
                continue;
            };
            // A request counts once for the broker, however many of its topics share that budget.
            let among = if key_of(entry) == BROKER { acknowledged.len() } else { 0 };
            let shares =
                |it: &mut AcknowledgedTopic| topics.by_id(it.id).map(key_of) == Some(BROKER);
            for other in acknowledged.extract_if(..among, shares) {
                (is_refused, awaits_followers) =
                    (is_refused | other.is_refused, awaits_followers | other.awaits_followers);
            }
            let is_miss = |it: &LatencyObjective| is_refused || millis >= it.limit_ms;
            let explained = entry.settings.objectives.iter().any(is_miss).then(|| {
                let usual_commit_nanos = met_checkpoint.then_some(self.usual_commit_nanos);
                let busy_nanos = self.busy_nanos(stamps.received);
                Circumstances { usual_commit_nanos, awaits_followers, quota_nanos, busy_nanos }
                    .explain(&times)
            });
            let ledgers = self.ledgers.entry(key_of(entry)).or_default();
            align(ledgers, &entry.settings.objectives);
            for ledger in ledgers {
                ledger.count(now);
                if let Some(nanos) = explained.as_ref().filter(|_| is_miss(&ledger.objective)) {
                    let cause = ledger.attainment.miss(nanos, is_refused);
                    burns |= !matches!(cause, DelayCause::Quota | DelayCause::Refusal)
                        && ledger.burns_after_miss();
                }
            }
        }
        (burns && self.announced_at.is_none_or(|at| now.since(at) >= ANNOUNCE_EVERY)).then(|| {
            self.announced_at = Some(now);
            now.after(YIELD_FOR)
        })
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
                attainment: it.attainment,
            }));
            self.ledgers.insert(key, ledgers);
        }
        tallies
    }
}
