//! Merges the per-second reports of the driver threads.

use std::collections::BTreeMap;
use std::time::Duration;

use super::processes::{BrokerProcesses, CoreTime};
use crate::load::Observed;
use crate::load::report::{BrokerUse, Moment, NOT_CONSUMED, Part};

/// The merged reports for one second.
#[derive(Debug, Default)]
struct Second {
    observed: Observed,
    cpu: Duration,
    /// Number of threads that have reported.
    count: usize,
}

/// The accumulated measurements of a run.
#[derive(Debug, Default)]
pub(super) struct Gathering {
    threads: usize,
    /// Number of consumer groups, each of which receives every record.
    groups: usize,
    /// Records not yet consumed, summed over all groups.
    behind: i64,
    /// True if the consumers started with records from before the run.
    had_backlog: bool,
    /// Seconds that some threads have not reported yet.
    seconds: BTreeMap<i64, Second>,
    brokers: BrokerProcesses,
    /// The brokers' resource use at the latest sample. The next field holds their use at the start
    /// of the measurement window.
    brokers_used: Option<BrokerUse>,
    brokers_used_before: Option<BrokerUse>,
    total: Observed,
    timeline: Vec<Moment>,
    duration: Duration,
    brokers_total: Option<BrokerUse>,
    cores_before: Option<CoreTime>,
    stolen_share: Option<f64>,
}

impl Gathering {
    pub(super) fn new(
        (threads, groups): (usize, usize),
        behind: i64,
        brokers: BrokerProcesses,
        duration: Duration,
    ) -> Self {
        let used = brokers.used();
        Self {
            threads,
            groups,
            behind,
            had_backlog: behind > 0,
            brokers,
            brokers_used: used,
            brokers_used_before: used,
            duration,
            cores_before: CoreTime::now(),
            ..Self::default()
        }
    }

    /// Adds one thread's report for a second.
    pub(super) fn add(&mut self, second: i64, observed: &Observed, cpu: Duration) {
        let gathered = self.seconds.entry(second).or_default();
        gathered.observed.add(observed);
        gathered.cpu += cpu;
        gathered.count += 1;
    }

    /// Merges the oldest pending second into the totals and returns its figures. Returns `None`
    /// while a thread has yet to report that second, unless the run `is_over`.
    pub(super) fn next(&mut self, is_over: bool) -> Option<&Moment> {
        let entry = self.seconds.first_entry()?;
        if entry.get().count < self.threads && !is_over {
            return None;
        }
        let (number, Second { observed, cpu, .. }) = entry.remove_entry();
        let mut moment = Moment::new(number, &observed, cpu);
        let produced = observed.acknowledged.records as i64 * self.groups as i64;
        if self.groups > 0 {
            self.behind += produced - observed.consumed.records as i64;
        }
        // Records that are read more than once can make the count negative.
        moment.behind = self.behind.max(0);
        let used = self.brokers.used();
        moment.broker_cpu =
            used.zip(self.brokers_used).map(|(now, before)| now.since(before).cpu_seconds);
        self.brokers_used = used;
        let cores = CoreTime::now();
        if number < 0 {
            self.brokers_used_before = used;
            self.cores_before = cores;
        }
        if (number as f64) < self.duration.as_secs_f64() {
            self.brokers_total =
                used.zip(self.brokers_used_before).map(|(now, before)| now.since(before));
            self.stolen_share = cores
                .zip(self.cores_before)
                .and_then(|(now, before)| now.stolen_share_since(before));
        }
        self.total.add(&observed);
        self.timeline.push(moment);
        self.timeline.last()
    }

    /// Builds the result of the run. `duration` is the length of the measured period.
    pub(super) fn finish(self, duration: Duration) -> Part {
        let mut part = Part::new(duration.as_secs_f64(), &self.total, self.timeline);
        part.brokers = self.brokers_total;
        part.stolen_share = self.stolen_share;
        if self.behind > 0 && !self.had_backlog {
            part.errors.insert(NOT_CONSUMED.to_owned(), self.behind as u64);
        }
        part
    }
}
