//! The last hour of a broker, in bounded rings of samples. Performs no I/O.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::documents::{GroupLag, HistoryPoint, NodeHistory, ObjectiveFigures, ObjectiveStanding};
use super::{DirectoryPath, ObjectiveWindow};
use crate::metrics::{Attainment, Histogram};
use crate::shard::Pulse;
use crate::types::{ColdSort as _, Now};

/// The time between two samples.
pub(super) const TICK_MILLIS: i64 = 5_000;
const MINUTE_MILLIS: i64 = 60_000;
const HOUR_MILLIS: i64 = 60 * MINUTE_MILLIS;
const TICKS_PER_MINUTE: usize = (MINUTE_MILLIS / TICK_MILLIS) as usize;
const SAMPLES_MAX: usize = 60 * TICKS_PER_MINUTE + 1;
/// A history has at most this many points; longer ones have longer intervals.
const POINTS_MAX: i64 = 120;
/// Limit on the objectives that are reported: the broker's, then those of topics by name.
const OBJECTIVES_MAX: usize = 1000;
/// Limit on the groups of one sample of the lag history. Those with the greatest lag are kept.
const GROUPS_KEPT: usize = 200;

/// The topic and the text of an objective.
type ObjectiveKey = (Option<Arc<str>>, Arc<str>);
/// The share and the counts of each objective.
pub(crate) type ObjectiveCounts = BTreeMap<ObjectiveKey, (f64, Attainment)>;
/// The counts at some Unix milliseconds.
type CountRing = VecDeque<(i64, Arc<ObjectiveCounts>)>;
pub(crate) type Carried = BTreeMap<ObjectiveKey, CarriedCounts>;
pub(super) type GroupLags = BTreeMap<Arc<str>, GroupLag>;
/// A time, and the groups with the greatest lag at that time.
type LagSample = (i64, Vec<(Arc<str>, GroupLag)>);

/// An objective's counts from earlier runs.
#[derive(Clone, Debug, Default)]
pub(crate) struct CarriedCounts {
    pub(super) total: ObjectiveWindow,
    /// The counts of consecutive intervals, each with its end in Unix milliseconds.
    pub(super) slices: Vec<(i64, ObjectiveWindow)>,
}

/// The pulses of all cores, added up.
#[derive(Debug, Default)]
pub(crate) struct BrokerPulse {
    sample: Sample,
    pub(crate) objectives: ObjectiveCounts,
    pub(crate) is_yielding: bool,
    is_starting: bool,
    omitted: usize,
    directories: Vec<DirectoryPath>,
}

/// Cumulative counts.
#[derive(Debug, Default)]
struct Sample {
    at_millis: i64,
    at_nanos: u64,
    written_bytes: u64,
    sent_bytes: i64,
    acknowledgements: Histogram,
    commits: Histogram,
    busy_nanos: Vec<u64>,
    disk_used: Option<f64>,
    lag: (i64, f64),
}

#[derive(Debug, Default)]
pub(crate) struct History {
    samples: VecDeque<Sample>,
    /// The objectives at each tick of the last minute, and at each minute of the last hour.
    recent: CountRing,
    minutes: CountRing,
    pub(crate) carried: Carried,
    ticks: usize,
    lags: VecDeque<LagSample>,
    /// The last lag of every group.
    pub(super) groups: GroupLags,
}

impl BrokerPulse {
    /// `cores` has each core's pulse and busy time, in the order of the cores.
    pub(crate) fn of(now: Now, cores: Vec<(Pulse, u64)>) -> Self {
        let mut all = Self::default();
        let sum = &mut all.sample;
        sum.at_millis = (now.timestamp.get() + TICK_MILLIS / 2) / TICK_MILLIS * TICK_MILLIS;
        sum.at_nanos = now.instant.get();
        for (pulse, busy_nanos) in cores {
            sum.written_bytes += pulse.written_bytes;
            sum.sent_bytes += pulse.sent_bytes;
            sum.acknowledgements.add(&pulse.acknowledgements);
            sum.commits.add(&pulse.commits);
            sum.busy_nanos.push(busy_nanos);
            let used = pulse
                .disks
                .iter()
                .map(|it| 1.0 - it.free_bytes as f64 / it.total_bytes.max(1) as f64);
            sum.disk_used = used.chain(sum.disk_used).reduce(f64::max);
            all.is_yielding |= pulse.is_yielding;
            all.is_starting |= !pulse.has_started;
            if all.directories.is_empty() {
                all.directories.extend(
                    pulse
                        .directories
                        .iter()
                        .map(|(id, path)| DirectoryPath::new(pulse.node, *id, path)),
                );
            }
            for it in pulse.objectives {
                let entry = all.objectives.entry((it.topic, it.objective.text));
                entry.or_insert((it.objective.share, Attainment::default())).1.add(&it.attainment);
            }
        }
        all.omitted = all.objectives.len().saturating_sub(OBJECTIVES_MAX);
        all.objectives =
            core::mem::take(&mut all.objectives).into_iter().take(OBJECTIVES_MAX).collect();
        all
    }
}

pub(super) fn push_bounded<T>(ring: &mut VecDeque<T>, item: T, length_max: usize) {
    if ring.len() == length_max {
        ring.pop_front();
    }
    ring.push_back(item);
}

impl History {
    pub(super) fn add(
        &mut self,
        BrokerPulse { mut sample, objectives, is_starting, .. }: BrokerPulse,
    ) {
        let at_millis = sample.at_millis;
        self.carried.retain(|key, counts| {
            // A slice must not stay for longer if the clock was set back.
            counts.slices.iter_mut().for_each(|(end, _)| *end = at_millis.min(*end));
            counts.slices.retain(|(end, _)| *end > at_millis - HOUR_MILLIS);
            is_starting || objectives.contains_key(key)
        });
        let lags = || self.groups.values();
        sample.lag = (
            lags().filter_map(|it| it.records).fold(0, i64::saturating_add),
            lags().filter_map(|it| it.seconds).fold(0.0, f64::max),
        );
        // After the clock was set back, the later times would appear twice.
        self.samples.retain(|it| it.at_millis < sample.at_millis);
        push_bounded(&mut self.samples, sample, SAMPLES_MAX);
        let objectives = Arc::new(objectives);
        if self.ticks.is_multiple_of(TICKS_PER_MINUTE) {
            push_bounded(&mut self.minutes, (at_millis, Arc::clone(&objectives)), 60);
        }
        push_bounded(&mut self.recent, (at_millis, objectives), TICKS_PER_MINUTE);
        self.ticks += 1;
    }

    pub(super) fn add_lags(&mut self, at_millis: i64, groups: GroupLags) {
        let known = groups.iter().filter(|(_, lag)| lag.records.is_some());
        let mut kept: Vec<_> = known.map(|(id, lag)| (Arc::clone(id), *lag)).collect();
        kept.cold_sort_by_key(|(_, lag)| core::cmp::Reverse(lag.records));
        kept.truncate(GROUPS_KEPT);
        kept.shrink_to_fit();
        self.lags.retain(|(at, _)| (at_millis - HOUR_MILLIS..at_millis).contains(at));
        push_bounded(&mut self.lags, (at_millis, kept), SAMPLES_MAX);
        self.groups = groups;
    }

    pub(super) fn lags_of(&self, group: &str) -> Vec<(i64, GroupLag)> {
        let own = |(at, all): &LagSample| Some((*at, all.iter().find(|it| *it.0 == *group)?.1));
        self.lags.iter().filter_map(own).collect()
    }

    pub(super) fn of_minutes(&self, minutes: u32) -> NodeHistory {
        let span = i64::from(minutes.clamp(1, 60)) * MINUTE_MILLIS;
        let step = (span / POINTS_MAX).max(TICK_MILLIS) / TICK_MILLIS * TICK_MILLIS;
        let end_of = |sample: &Sample| (sample.at_millis + step - 1) / step * step;
        let from = self.samples.back().map_or(0, |last| end_of(last) - span);
        let all: Vec<&Sample> = self.samples.iter().filter(|it| end_of(it) >= from).collect();
        let ends = all.chunk_by(|one, next| end_of(one) == end_of(next)).filter_map(<[_]>::last);
        let mut marks: Vec<&Sample> = ends.copied().collect();
        // A young broker's first interval begins with its first sample.
        if let Some(first) =
            all.first().filter(|it| end_of(it) > from && it.at_nanos < marks[0].at_nanos)
        {
            marks.insert(0, first);
        }
        let points =
            marks.array_windows().map(|[before, after]| point(before, after, end_of(after)));
        let core_loads = match all[..] {
            [.., before, after] => {
                let busy = after.busy_nanos.iter().zip(&before.busy_nanos);
                let elapsed = after.at_nanos.saturating_sub(before.at_nanos).max(1) as f64;
                busy.map(|(after, before)| {
                    (after.saturating_sub(*before) as f64 / elapsed).min(1.0)
                })
                .collect()
            }
            _ => Vec::new(),
        };
        NodeHistory { points: points.collect(), core_loads }
    }

    /// The objectives of `now`, with their requests of the last hour and of the last minute.
    pub(crate) fn objectives(&self, now: &BrokerPulse) -> ObjectiveFigures {
        let standings = now.objectives.iter().map(|(key, (share, attainment))| {
            let carried = self.carried.get(key);
            // A ring that is not full reaches back to the start, when all counts were zero.
            let window = |ring: &CountRing, length_max: usize, millis: i64| {
                let oldest = ring.front().filter(|_| ring.len() == length_max);
                let is_unbroken = ring.iter().all(|it| it.1.contains_key(key));
                let before = oldest.filter(|_| is_unbroken).and_then(|it| it.1.get(key));
                let own = before.map(|(_, before)| attainment.since(before));
                let mut sum =
                    ObjectiveWindow::of(own.as_ref().unwrap_or(attainment), &now.directories);
                let slices = carried.into_iter().flat_map(|it| &it.slices);
                slices
                    .filter(|it| it.0 > now.sample.at_millis - millis)
                    .for_each(|it| sum.add(&it.1));
                sum
            };
            let mut total = ObjectiveWindow::of(attainment, &now.directories);
            if let Some(carried) = carried {
                total.add(&carried.total);
            }
            ObjectiveStanding {
                topic: key.0.as_deref().map(str::to_owned),
                objective: key.1.to_string(),
                share: *share,
                hour: window(&self.minutes, 60, HOUR_MILLIS),
                minute: window(&self.recent, TICKS_PER_MINUTE, MINUTE_MILLIS),
                total,
            }
        });
        ObjectiveFigures {
            objectives: standings.collect(),
            is_yielding: now.is_yielding,
            log_directories: now.directories.clone(),
            omitted: now.omitted,
        }
    }

    /// The counts for the next run. `last` is the pulse of the stopped cores.
    pub(crate) fn to_carry(&self, last: &BrokerPulse) -> Carried {
        let recent_from = self.recent.front().map_or(i64::MAX, |it| it.0);
        let marks = self.minutes.iter().filter(|it| it.0 < recent_from).chain(&self.recent);
        let marks =
            marks.map(|(at, it)| (*at, &**it)).chain([(last.sample.at_millis, &last.objectives)]);
        let all = last.objectives.iter().map(|(key, (_, attainment))| {
            let mut counts = self.carried.get(key).cloned().unwrap_or_default();
            counts.total.add(&ObjectiveWindow::of(attainment, &last.directories));
            let (mut before, mut slices) = (&Attainment::default(), Vec::new());
            let none = before;
            for (index, (at, objectives)) in marks.clone().enumerate() {
                let after = objectives.get(key).map_or(none, |it| &it.1);
                if after.requests < before.requests {
                    // The objective was removed and set again.
                    slices.clear();
                }
                let new = after.since(core::mem::replace(&mut before, after));
                // The first mark of a full ring has the counts from before the hour.
                if new.requests > 0 && (index > 0 || self.minutes.len() < 60) {
                    slices.push((at, ObjectiveWindow::of(&new, &last.directories)));
                }
            }
            counts.slices.extend(slices);
            (key.clone(), counts)
        });
        all.filter(|(_, counts)| counts.total.requests > 0).collect()
    }
}

fn point(before: &Sample, after: &Sample, at_millis: i64) -> HistoryPoint {
    let seconds = after.at_nanos.saturating_sub(before.at_nanos).max(1) as f64 / 1e9;
    HistoryPoint {
        at_millis,
        written_bytes_per_second: (after.written_bytes.saturating_sub(before.written_bytes) as f64
            / seconds) as u64,
        sent_bytes_per_second: ((after.sent_bytes - before.sent_bytes) as f64 / seconds) as u64,
        acknowledgements: (&after.acknowledgements.since(&before.acknowledgements)).into(),
        commits: (&after.commits.since(&before.commits)).into(),
        disk_used: after.disk_used,
        lag_records: after.lag.0,
        lag_seconds: after.lag.1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A broker that writes 1,000 bytes and 100 requests a second. One request in ten misses during
    /// its first ten minutes.
    fn pulse(tick: u64) -> BrokerPulse {
        let seconds = tick * 5;
        let (at_millis, at_nanos) =
            (1_000 * seconds as i64 + 7 * TICK_MILLIS, seconds * 1_000_000_000);
        let sample =
            Sample { at_millis, at_nanos, written_bytes: 1000 * seconds, ..Sample::default() };
        let mut attainment = Attainment { requests: 100 * seconds, ..Attainment::default() };
        attainment.missed[0] = 10 * seconds.min(600);
        let objectives = [((None, "ack.p99<5ms".into()), (0.99, attainment))].into();
        BrokerPulse { sample, objectives, ..BrokerPulse::default() }
    }

    fn after(ticks: u64) -> History {
        let mut history = History::default();
        (0..=ticks).for_each(|tick| history.add(pulse(tick)));
        history
    }

    #[test]
    fn an_hour_is_kept_in_bounded_points_with_true_rates() {
        for (ticks, minutes, count) in [(1, 60, 1), (3, 10, 3), (5000, 10, 120), (5000, 60, 120)] {
            let history = after(ticks);
            let points = history.of_minutes(minutes).points;
            assert_eq!(points.len(), count, "{ticks}, {minutes}");
            assert!(points.iter().all(|it| it.written_bytes_per_second == 1000), "{points:?}");
            assert!(history.samples.len() <= SAMPLES_MAX);
        }
    }

    #[test]
    fn carried_counts_keep_their_age() {
        for ticks in [3, 240, 1000] {
            let (history, last) = (after(ticks), pulse(ticks));
            let next = History { carried: history.to_carry(&last), ..History::default() };
            let standing = |downtime| {
                let idle =
                    BrokerPulse { objectives: pulse(0).objectives, ..pulse(ticks + downtime) };
                next.objectives(&idle).objectives.remove(0)
            };
            let before = history.objectives(&last).objectives.remove(0);
            assert_eq!(standing(0).hour, before.hour);
            assert_eq!((standing(12).minute.requests, standing(720).hour.requests), (0, 0));
            assert_eq!(standing(720).total, before.total);
        }
    }

    #[test]
    fn the_burn_rate_follows_the_last_minute_and_the_budget_the_last_hour() {
        for (minutes, burn_rate, budget_left) in [(5, 10.0, -9.0), (20, 0.0, -4.0), (75, 0.0, 1.0)]
        {
            let ticks = minutes * 12;
            let standing = &after(ticks).objectives(&pulse(ticks)).objectives[0];
            assert!((standing.burn_rate() - burn_rate).abs() < 1e-6, "{standing:?}");
            assert!((standing.budget_left() - budget_left).abs() < 1e-6, "{standing:?}");
        }
    }
}
