//! Decides the verdict of a run from its result alone, so that merged results are judged alike.

use serde::{Deserialize, Serialize};

use super::objective::{Judgement, Objective, TOO_FEW, holds};
use super::observed::Fault;
use super::report::{Capacity, Moment, NOT_CONSUMED, Part, Report};
use crate::types::ColdSort as _;
use crate::verdict::Verdict;

/// A rate is not held if a smaller share is acknowledged in time, and records queue for long.
const RATE_KEPT: f64 = 0.95;
const QUEUED_MS: f64 = 2_000.0;
/// A generator that is this late with 1 % of its records has not sent the load that was asked.
const LATE_MS: f64 = 1_000.0;
const BUSY_SHARE: f64 = 0.9;
const SIZE_TOLERANCE: f64 = 0.1;
/// Fewer records of mixed sizes may miss the average by chance.
const SIZE_RECORDS_MIN: u64 = 10_000;
const MORE_GENERATORS: &str = "add --threads, or machines with --hosts";

/// A verdict with its reasons.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Assessment {
    pub verdict: Verdict,
    pub failures: Vec<String>,
    /// The evidence that is missing.
    pub unknown: Vec<String>,
    /// Facts that a reader should know, which do not decide the verdict.
    pub notes: Vec<String>,
}

impl Assessment {
    /// Adds a reason. That of a pass is a note.
    pub fn add(&mut self, verdict: Verdict, reason: String) {
        self.verdict = self.verdict.max(verdict);
        let reasons = match verdict {
            Verdict::Passed => &mut self.notes,
            Verdict::Unknown => &mut self.unknown,
            Verdict::Failed => &mut self.failures,
        };
        if !reasons.contains(&reason) {
            reasons.push(reason);
        }
    }

    /// Adds the reasons of another assessment, each after `prefix`.
    pub fn include(&mut self, prefix: &str, other: &Self) {
        for (verdict, reasons) in [
            (Verdict::Failed, &other.failures),
            (Verdict::Unknown, &other.unknown),
            (Verdict::Passed, &other.notes),
        ] {
            reasons.iter().for_each(|reason| self.add(verdict, format!("{prefix}{reason}")));
        }
    }
}

impl Report {
    /// Returns this report, and that of the second cluster.
    pub fn clusters(&self) -> impl Iterator<Item = &Self> {
        core::iter::once(self).chain(self.against.as_deref())
    }

    /// Decides the verdict from the assessed parts. In a search for the capacity, misses are expected.
    pub fn assess(&mut self, is_search: bool) {
        let mut found = Assessment::default();
        for part in &self.parts {
            let prefix =
                if self.parts.len() > 1 { format!("{}: ", part.name) } else { String::new() };
            let mut kept = Assessment::default();
            let loads =
                if part.loads.is_empty() { core::slice::from_ref(part) } else { &part.loads };
            loads.iter().for_each(|load| load.check_integrity(&mut kept));
            found.include(&prefix, if is_search { &kept } else { &part.assessment });
        }
        match self.capacity {
            Some(capacity) => self.check_capacity(capacity, &mut found),
            None if is_search || self.parts.is_empty() => {
                found.add(Verdict::Unknown, "the run was interrupted".to_owned());
            }
            None => {}
        }
        self.remarks.iter().for_each(|it| found.add(Verdict::Passed, it.clone()));
        self.assessment = found;
    }

    /// A capacity is known only if the cluster itself has failed at the next higher rate.
    fn check_capacity(&self, capacity: Capacity, found: &mut Assessment) {
        let rate = |part: &Part| part.offered_per_second.unwrap_or(f64::INFINITY);
        let bounds = self.parts.iter().filter(|it| !holds(it) || it.offered_per_second.is_none());
        // The rates of a single load are rounded.
        let held = capacity.records_per_second.unwrap_or(-1.0);
        let mut bounds: Vec<&Part> = bounds.filter(|it| rate(it) > held + 0.5).collect();
        bounds.cold_sort_by(|one, other| rate(one).total_cmp(&rate(other)));
        if self.parts.iter().any(|it| (rate(it) - held).abs() <= 0.5 && it.throttled_seconds > 0.0)
        {
            found.add(
                Verdict::Passed,
                "a quota throttled the clients, so that rate may not last".to_owned(),
            );
        }
        let Some(next) = bounds.first() else { return };
        let failed = bounds.iter().find(|it| it.assessment.verdict == Verdict::Failed);
        if capacity.records_per_second.is_none() {
            let verdict = failed.map_or(Verdict::Unknown, |_| Verdict::Failed);
            found.add(verdict, "no rate met the objectives".to_owned());
            let lowest = failed.unwrap_or(next);
            found.include(&format!("{}: ", lowest.name), &lowest.assessment);
        } else if next.assessment.verdict == Verdict::Unknown {
            found
                .include(&format!("the capacity may be higher: {}: ", next.name), &next.assessment);
        } else if next.assessment.verdict == Verdict::Passed && next.generator_was_busy() {
            found.add(Verdict::Unknown, format!("the generator was the limit; {MORE_GENERATORS}"));
        }
    }
}

impl Part {
    /// Judges the objectives, the delivery and the events of this run and of its loads.
    pub fn assess(&mut self) {
        self.assess_within(None);
    }

    /// The objectives of a scenario's `totals` also hold for each load, so that a large load cannot
    /// hide the misses of a small one.
    fn assess_within(&mut self, totals: Option<&Self>) {
        let mut loads = core::mem::take(&mut self.loads);
        let inherits = loads.len() > 1;
        loads.iter_mut().for_each(|load| load.assess_within(inherits.then_some(&*self)));
        let is_limited =
            self.generator_limits_rate() || loads.iter().any(Self::generator_limits_rate);
        self.judge_objectives(totals, is_limited);
        let has_phases = self.phases.len() > 1;
        for (at, phase) in self.phases.iter_mut().enumerate() {
            phase.judge_objectives(totals.and_then(|it| it.phases.get(at)), is_limited);
            if loads.is_empty() && has_phases {
                // A burst may queue up. Its objectives say how far.
                let mut found = core::mem::take(&mut phase.assessment);
                phase.check_rate(Verdict::Passed, &mut found);
                phase.assessment = found;
            }
            self.assessment.include(&format!("phase {}: ", phase.name), &phase.assessment);
        }
        let mut found = core::mem::take(&mut self.assessment);
        if loads.is_empty() {
            self.check_delivery(&mut found);
            self.check_integrity(&mut found);
            self.check_rate(Verdict::Failed, &mut found);
            self.check_sizes(&mut found);
        } else if self.ack.count == 0 && self.consumed.records == 0 {
            found.add(Verdict::Unknown, "no record was measured".to_owned());
        }
        loads
            .iter()
            .for_each(|load| found.include(&format!("load {}: ", load.name), &load.assessment));
        self.check_events(&mut found);
        self.gaps.iter().for_each(|gap| found.add(Verdict::Unknown, gap.clone()));
        let is_check = !loads.is_empty() || (self.phases.is_empty() && !self.objectives.is_empty());
        if self.is_interrupted && is_check {
            found.add(
                Verdict::Unknown,
                format!("the run was interrupted after {:.0} s", self.seconds),
            );
        }
        (self.assessment, self.loads) = (found, loads);
    }

    fn judge_objectives(&mut self, totals: Option<&Self>, is_limited: bool) {
        let parsed = |it: &String| it.parse::<Objective>().ok();
        let inherited = totals.iter().flat_map(|it| &it.objectives);
        let inherited = inherited.filter(|it| !self.objectives.contains(it)).filter_map(parsed);
        let all = self.objectives.iter().filter_map(parsed);
        let all = all.chain(inherited.filter(|it| it.has_enough_samples(self)));
        let judgements: Vec<Judgement> = all.map(|it| it.judge(self, is_limited)).collect();
        self.assessment = Assessment::default();
        for it in judgements.iter().filter(|it| !it.holds) {
            let verb = if it.verdict == Verdict::Failed { " missed" } else { "" };
            let cause = self.causes.iter().find(|cause| cause.limit_ms > it.limit_ms - 1e-3);
            let cause = cause.map_or(String::new(), |it| format!("; the brokers name {}", it.text));
            self.assessment
                .add(it.verdict, format!("{}{verb}: {}{cause}", it.objective, it.reason));
        }
        self.judgements = judgements;
    }

    /// The records that the groups lack, beyond those that aborted transactions may hide.
    pub(super) fn not_consumed(&self) -> u64 {
        let aborted = self.error_count(&Fault::Aborted.to_string());
        let hidden = aborted.saturating_mul(self.asked.deliveries_per_transaction);
        self.error_count(NOT_CONSUMED).saturating_sub(hidden)
    }

    fn error_count(&self, name: &str) -> u64 {
        self.errors.get(name).copied().unwrap_or(0)
    }

    /// The share of the asked records that were acknowledged within the measured time.
    pub fn rate_share(&self) -> f64 {
        // With random arrivals, fewer records than the rate's average may have been due.
        let due = self.ack.count.max(self.schedule_lag.count) as f64;
        let asked = self.asked.records.map(|asked| asked.min(due)).filter(|asked| *asked >= 1.0);
        asked.map_or(1.0, |asked| self.acknowledged.records as f64 / asked)
    }

    fn is_behind(&self) -> bool {
        self.rate_share() < RATE_KEPT
            && self.ack.quantile_ms(1.0) > QUEUED_MS + self.asked.linger_ms
    }

    /// Returns true if more records would give the run a verdict.
    pub fn lacks_only_samples(&self) -> bool {
        self.assessment.verdict == Verdict::Unknown
            && self.assessment.unknown.iter().all(|it| it.contains(TOO_FEW))
    }

    pub fn generator_was_busy(&self) -> bool {
        self.generator_busy_share >= BUSY_SHARE
    }

    fn generator_limits_rate(&self) -> bool {
        let is_late = self.schedule_lag.quantile_ms(0.99) >= self.ack.quantile_ms(0.99) / 2.0;
        self.is_behind() && (self.generator_was_busy() || is_late)
    }

    fn check_delivery(&self, found: &mut Assessment) {
        let blame = if self.generator_limits_rate() { Verdict::Unknown } else { Verdict::Failed };
        let given_up = Fault::GivenUp.to_string();
        if let count @ 1.. = self.error_count(&given_up) {
            let others = self.errors.keys().filter(|it| **it != given_up && *it != NOT_CONSUMED);
            let errors: String = others.map(|it| format!("; {it}")).collect();
            found.add(blame, format!("{count} records were never acknowledged{errors}"));
        } else if self.asked.produces && self.ack.count == 0 {
            found.add(self.without_samples(), "no record was measured".to_owned());
        }
        let counts_warm_up = self.asked.produces || self.is_interrupted;
        let has_consumed = self.consumed.records > 0
            || self.timeline.iter().any(|it| counts_warm_up && it.consumed.records > 0);
        if let count @ 1.. = self.not_consumed() {
            found.add(blame, format!("{count} acknowledged records were not consumed"));
        } else if self.asked.consumes && !has_consumed {
            found.add(self.without_samples(), "the consumers received nothing".to_owned());
        }
    }

    /// A scenario may have a load so light that none of its records falls into a short run.
    fn without_samples(&self) -> Verdict {
        let is_idle =
            self.asked.produces && self.asked.records.is_some_and(|it| it < self.asked.idle_below);
        if is_idle { Verdict::Passed } else { Verdict::Unknown }
    }

    fn check_integrity(&self, found: &mut Assessment) {
        if self.asked.produces && self.integrity.as_ref().is_none_or(|it| it.unexplained > 0) {
            let reason = "a full check for lost and doubled records needs acknowledgements, no \
                          transactions and no other producers";
            found.add(Verdict::Passed, reason.to_owned());
        }
        let Some(of) = &self.integrity else { return };
        let partitions = of.partitions.join(", ");
        if of.lost > 0 {
            found.add(
                Verdict::Failed,
                format!("{} acknowledged records were lost: {partitions}", of.lost),
            );
        }
        if of.doubled > 0 {
            // Without idempotence, a retry may be stored twice.
            let verdict = if self.asked.is_idempotent { Verdict::Failed } else { Verdict::Passed };
            found.add(verdict, format!("{} records were stored twice: {partitions}", of.doubled));
        }
    }

    fn check_rate(&self, if_behind: Verdict, found: &mut Assessment) {
        let binding = |verdict| if self.asked.is_derived { Verdict::Passed } else { verdict };
        let reached = format!("{:.0} % of the rate was reached", 100.0 * self.rate_share());
        let late_ms = self.schedule_lag.quantile_ms(0.99);
        let limit = |how: &str| format!("the generator was the limit: {how}; {MORE_GENERATORS}");
        if self.generator_limits_rate() {
            found.add(binding(Verdict::Unknown), limit(&reached));
        } else if self.is_behind() {
            found.add(binding(if_behind), format!("the cluster fell behind: {reached}"));
        } else if late_ms >= LATE_MS {
            found.add(binding(Verdict::Unknown), limit(&format!("it was {late_ms:.0} ms late")));
        } else if self.rate_share() < RATE_KEPT && self.ack.count >= 100 {
            found.add(Verdict::Passed, format!("{reached} within the measured time"));
        } else if self.asked.records.is_none() && self.generator_was_busy() {
            found.add(Verdict::Passed, limit("the cluster may take more"));
        }
    }

    fn check_sizes(&self, found: &mut Assessment) {
        let (sent, asked) =
            (self.sent.bytes as f64 / self.sent.records as f64, self.asked.record_bytes);
        if (sent - asked).abs() > asked * SIZE_TOLERANCE + 1.0 {
            let is_chance = self.sent.records < SIZE_RECORDS_MIN;
            let verdict = if is_chance { Verdict::Passed } else { Verdict::Unknown };
            found.add(verdict, format!("records had {sent:.0} bytes on average, not {asked:.0}"));
        }
    }

    fn check_events(&mut self, found: &mut Assessment) {
        let is_stuck = self.not_consumed() > 0;
        for event in &mut self.events {
            let recovery = event.recovery(&self.disturbances, self.seconds);
            let until = event.ended + 2.0;
            let is_during = |it: &&Moment| {
                (event.began - 1.0 - it.further_seconds as f64..until).contains(&(it.second as f64))
            };
            if recovery == Some(0.0)
                && self.timeline.iter().filter(is_during).all(|it| it.acknowledged.records == 0)
            {
                found.add(
                    Verdict::Unknown,
                    format!("event {}: no record was sent at that time", event.name),
                );
            }
            event.recovery_seconds = recovery.filter(|_| !is_stuck && event.error.is_none());
            let limit = event.recover_within_seconds.unwrap_or(f64::INFINITY);
            let (verdict, reason) = match (&event.error, event.recovery_seconds) {
                (Some(error), _) => (Verdict::Unknown, error.clone()),
                (_, Some(seconds)) if seconds <= limit => continue,
                (_, Some(seconds)) => {
                    (Verdict::Failed, format!("recovery took {seconds:.1} s, more than {limit} s"))
                }
                (_, None) if self.seconds - event.began > limit => {
                    (Verdict::Failed, format!("no recovery within {limit} s"))
                }
                (_, None) => (Verdict::Unknown, "the run ended before the recovery".to_owned()),
            };
            found.add(verdict, format!("event {}: {reason}", event.name));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::report::{Asked, Distribution, Throughput};

    fn latencies(buckets: &[(f64, u64)]) -> Distribution {
        let count = buckets.iter().map(|it| it.1).sum();
        Distribution { count, buckets: buckets.to_vec(), ..Default::default() }
    }

    fn run(ack: &[(f64, u64)], objective: &str) -> Part {
        let ack = latencies(ack);
        Part {
            asked: Asked { records: Some(ack.count as f64), produces: true, ..Default::default() },
            acknowledged: Throughput { records: ack.count, ..Default::default() },
            schedule_lag: latencies(&[(0.1, ack.count)]),
            objectives: vec![objective.to_owned()],
            ack,
            ..Default::default()
        }
    }

    #[track_caller]
    fn ends(mut part: Part, verdict: Verdict, reason: &str) {
        part.assess();
        let found = format!("{:?}", part.assessment);
        assert!(part.assessment.verdict == verdict && found.contains(reason), "{found}");
    }

    #[test]
    fn a_stall_is_blamed_on_the_side_that_stood_still() {
        let stalled = run(&[(2.0, 900), (600.0, 100)], "ack.p99<50ms");
        ends(stalled.clone(), Verdict::Failed, "ack.p99<50ms missed");
        let schedule_lag = latencies(&[(0.1, 900), (520.0, 100)]);
        ends(Part { schedule_lag, ..stalled }, Verdict::Unknown, "the generator");
    }

    #[test]
    fn a_rate_that_is_not_reached_is_blamed_on_the_side_that_was_busy() {
        let mut slow = run(&[(5_000.0, 1_000)], "ack.p99<60s");
        slow.acknowledged.records = 500;
        ends(slow.clone(), Verdict::Failed, "the cluster fell behind: 50 %");
        ends(Part { generator_busy_share: 0.99, ..slow }, Verdict::Unknown, "the generator");
    }

    #[test]
    fn nothing_passes_without_evidence() {
        let sound = run(&[(2.0, 100)], "ack.p99<50ms");
        ends(sound.clone(), Verdict::Passed, "");
        ends(run(&[(2.0, 99)], "ack.p99<50ms"), Verdict::Unknown, "needs 100");
        ends(run(&[], "ack.max<50ms"), Verdict::Unknown, "no record");
        ends(Part { is_interrupted: true, ..sound }, Verdict::Unknown, "interrupted");
        let mut idle = Part { objectives: Vec::new(), ..run(&[], "") };
        idle.asked.idle_below = 2.0;
        ends(Part::of_loads(vec![idle]), Verdict::Unknown, "no record");
    }

    #[test]
    fn a_large_load_does_not_hide_the_misses_of_a_small_one() {
        let small = Part { name: "small".to_owned(), ..run(&[(90.0, 100)], "ack.max<1s") };
        let mut total = Part::of_loads(vec![run(&[(2.0, 100_000)], "ack.max<1s"), small]);
        total.objectives = vec!["ack.p99<50ms".to_owned()];
        ends(total, Verdict::Failed, "load small: ack.p99<50ms missed");
    }
}
