//! Merges the per-second reports of the driver threads.

use std::collections::BTreeMap;
use std::time::Duration;

use super::clock::ThreadTimes;
use super::driver::start_of;
use super::processes::{BrokerProcesses, CoreTime};
use crate::load::report::{BrokerUse, GroupFigures, Moment, NOT_CONSUMED, Part};
use crate::load::{Disturbances, Observed, Pace, Rules, Workload};

/// A longer scenario puts several seconds into each moment, so that its memory is constant.
const MOMENTS_MAX: u64 = 900;

/// The merged reports for one second.
#[derive(Debug, Default)]
struct Second {
    observed: Observed,
    cpu: Duration,
    /// Number of threads that have reported.
    count: usize,
}

/// The resource use of the brokers and of the machine during the measurement window.
#[derive(Debug, Default)]
struct MachineUse {
    brokers: BrokerProcesses,
    latest: Option<BrokerUse>,
    before: Option<BrokerUse>,
    total: Option<BrokerUse>,
    cores_before: Option<CoreTime>,
    stolen_share: Option<f64>,
}

impl MachineUse {
    /// Takes the sample after a second. Returns the brokers' CPU time in that second.
    fn sample(&mut self, second: i64, duration: Duration) -> Option<f64> {
        let (used, cores) = (self.brokers.used(), CoreTime::now());
        if second < 0 {
            (self.before, self.cores_before) = (used, cores);
        }
        if (second as f64) < duration.as_secs_f64() {
            self.total = used.zip(self.before).map(|(now, before)| now.since(before));
            self.stolen_share = cores
                .zip(self.cores_before)
                .and_then(|(now, before)| now.stolen_share_since(before));
        }
        let before = core::mem::replace(&mut self.latest, used);
        used.zip(before).map(|(now, before)| now.since(before).cpu_seconds)
    }
}

/// The accumulated measurements of a run.
#[derive(Debug)]
pub(super) struct Gathering<'a> {
    workload: &'a Workload,
    rules: &'a Rules,
    /// The time in which each thread ran or waited for a core.
    busy: Vec<Duration>,
    /// Records not yet consumed, summed over all groups.
    behind: i64,
    /// True if the consumers started with records from before the run.
    had_backlog: bool,
    /// Seconds that some threads have not reported yet.
    seconds: BTreeMap<i64, Second>,
    last_second: i64,
    machine: MachineUse,
    total: Observed,
    /// The latencies of each phase, and its seconds as one moment.
    phases: Vec<(Observed, Moment)>,
    timeline: Vec<Moment>,
    disturbances: Disturbances,
    /// The last second of a pause whose backlog the consumers have yet to read.
    paused_in: Option<i64>,
    caught_up_seconds: Option<i64>,
}

impl<'a> Gathering<'a> {
    pub(super) fn new(
        workload: &'a Workload,
        rules: &'a Rules,
        threads: usize,
        behind: i64,
        brokers: BrokerProcesses,
    ) -> Self {
        let mut machine = MachineUse { brokers, ..MachineUse::default() };
        machine.sample(-1, workload.duration);
        Self {
            workload,
            rules,
            busy: vec![Duration::ZERO; threads],
            behind,
            had_backlog: behind > 0,
            seconds: BTreeMap::new(),
            last_second: i64::MIN,
            machine,
            total: Observed::default(),
            phases: vec![Default::default(); workload.phases.len()],
            timeline: Vec::new(),
            disturbances: Disturbances::default(),
            paused_in: None,
            caught_up_seconds: None,
        }
    }

    fn is_measured(&self, second: i64) -> bool {
        second >= 0 && (second as f64) < self.workload.duration.as_secs_f64()
    }

    fn phase_of(&self, second: i64) -> usize {
        self.rules.phases.phase_at(start_of(second, self.rules.window()))
    }

    /// Adds one thread's report for a second.
    pub(super) fn add(
        &mut self,
        thread: usize,
        second: i64,
        observed: &Observed,
        times: ThreadTimes,
    ) {
        if self.is_measured(second) {
            self.busy[thread] += times.cpu + times.queued;
        }
        let own = self.phase_of(second);
        let gathered = self.seconds.entry(second).or_default();
        for (phase, observed) in observed.of_other_phases.iter().chain([(&own, observed)]) {
            gathered.observed.add(observed);
            self.phases.get_mut(*phase).into_iter().for_each(|it| it.0.add(observed));
        }
        gathered.cpu += times.cpu;
        gathered.count += 1;
    }

    /// Merges the oldest pending second into the totals and returns its figures. Returns `None`
    /// while a thread has yet to report that second, unless the run `is_over`.
    pub(super) fn next(&mut self, is_over: bool) -> Option<Moment> {
        let entry = self.seconds.first_entry()?;
        if entry.get().count < self.busy.len() && !is_over {
            return None;
        }
        let (number, Second { observed, cpu, .. }) = entry.remove_entry();
        let mut moment = Moment::new(number, &observed, cpu);
        let produced = observed.acknowledged.records as i64 * self.workload.groups as i64;
        self.behind += produced - observed.consumed.records as i64;
        // Records that are read more than once can make the count negative.
        moment.behind = self.behind.max(0);
        moment.broker_cpu = self.machine.sample(number, self.workload.duration);
        self.total.add(&observed);
        self.last_second = number;
        let mut width = 1;
        if self.workload.is_scenario() {
            self.follow_scenario(&moment, &observed, produced);
            width =
                (self.workload.duration + self.workload.warm_up).as_secs().div_ceil(MOMENTS_MAX);
        }
        let begins =
            number % width as i64 == 0 || number == self.workload.duration.as_secs() as i64;
        match self.timeline.last_mut() {
            Some(last) if !begins => last.extend(&moment),
            _ => self.timeline.push(moment.clone()),
        }
        Some(moment)
    }

    fn follow_scenario(&mut self, moment: &Moment, observed: &Observed, produced: i64) {
        let (phase, is_measured) = (self.phase_of(moment.second), self.is_measured(moment.second));
        if is_measured {
            self.phases[phase].1.extend(moment);
        }
        let rate = |phase: usize| self.workload.phases[phase].rate.to;
        if rate(phase) > 1.5 * rate(self.phase_of(moment.second - 1)) {
            self.disturbances.forget_usual();
        }
        let mut longest = observed.longest_ack;
        if self.workload.phases[phase].pauses_consumers && (is_measured || moment.second < 0) {
            self.paused_in = Some(moment.second);
        } else if self.paused_in.is_none() {
            longest = longest.max(observed.longest_end_to_end);
        } else if self.behind <= produced / 2 {
            let seconds = self.paused_in.take().map(|since| moment.second - since);
            self.caught_up_seconds = self.caught_up_seconds.max(seconds);
        }
        if !longest.0.is_zero() {
            let end = (longest.1.get() as i64 - self.rules.window().from.get() as i64) as f64 / 1e9;
            self.disturbances.observe((end - longest.0.as_secs_f64(), end));
        }
    }

    /// Returns the number of this run's records that the groups have not received. It is negative
    /// if they have received more.
    pub(super) fn missing(&self) -> i64 {
        // The offsets of an old backlog do not tell its number of records.
        let received =
            if self.had_backlog { self.total.consumed_new } else { self.total.consumed.records };
        self.total.acknowledged.records as i64 * self.workload.groups as i64 - received as i64
    }

    /// Returns true if the groups have all records that were acknowledged up to a second's end.
    pub(super) fn has_all_of(&self, second: i64) -> bool {
        self.last_second >= second && self.missing() == 0
    }

    /// Builds the result of the run. `duration` is the length of the measured period.
    pub(super) fn finish(self, duration: Duration, groups: Option<GroupFigures>) -> Part {
        let (workload, missing) = (self.workload, self.missing().max(0) as u64);
        let part = |(from, until): (Duration, Duration), observed, timeline, missing| {
            let mut part = Part::new((until - from).as_secs_f64(), observed, timeline);
            part.asked = workload.asked(from, until);
            part.offered_per_second = match workload.pace {
                Pace::Rate(rate) if !workload.is_scenario() => Some(rate.to),
                Pace::Rate(_) => part.asked.records.map(|it| it / part.seconds.max(1e-9)),
                Pace::Unlimited => None,
            };
            part.errors.extend((missing > 0).then(|| (NOT_CONSUMED.to_owned(), missing)));
            part
        };
        let phases =
            workload.timed_phases().zip(&self.phases).map(|((from, phase), (of, moment))| {
                let span =
                    (from.min(duration), (from + Duration::from_secs(phase.seconds)).min(duration));
                let own =
                    (of.ack.count() * workload.groups as u64).saturating_sub(of.end_to_end.count());
                let part = part(span, of, vec![moment.clone()], missing.min(own));
                Part { name: phase.name.clone(), timeline: Vec::new(), ..part }
            });
        let busiest = self.busy.iter().max().copied().unwrap_or_default();
        Part {
            phases: phases.collect(),
            brokers: self.machine.total,
            stolen_share: self.machine.stolen_share,
            generator_busy_share: (busiest.as_secs_f64() / duration.as_secs_f64().ceil().max(1.0))
                .min(1.0),
            is_interrupted: duration < workload.duration,
            groups: groups.map(|it| GroupFigures { read_again: self.total.read_again, ..it }),
            caught_up_seconds: self.caught_up_seconds.map(|it| it as f64),
            disturbances: self.disturbances.periods,
            ..part((Duration::ZERO, duration), &self.total, self.timeline, missing)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::{Amount, LoadPhase, Rate, Spacing};
    use crate::types::Instant;

    #[test]
    fn a_long_scenario_keeps_its_counts_in_a_bounded_timeline() {
        let (seconds, rate) = (2_000, Rate::constant(5.0, Spacing::Even));
        let phases =
            vec![LoadPhase { name: "soak".to_owned(), seconds, rate, pauses_consumers: false }];
        let (duration, usual) =
            (Duration::from_secs(seconds), crate::load::tests::workload(Pace::Rate(rate)));
        let workload = Workload { phases, duration, groups: 0, ..usual };
        let rules = Rules::new(&workload, 1).starting_at(&workload, Instant::new(1 << 60));
        let mut gathering = Gathering::new(&workload, &rules, 1, 0, BrokerProcesses::default());
        let mut observed = Observed::default();
        observed.acknowledged = Amount { records: 5, bytes: 50 };
        for second in -1..=seconds as i64 {
            gathering.add(0, second, &observed, ThreadTimes::default());
            assert!(gathering.next(false).is_some());
        }
        let part = gathering.finish(duration, None);
        assert!(part.timeline.len() as u64 <= MOMENTS_MAX);
        assert_eq!([&part, &part.phases[0]].map(|it| it.acknowledged.records), [10_000; 2]);
    }
}
