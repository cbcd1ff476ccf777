//! Adds the results of loads, or of generators, that ran at the same time.
//!
//! Results may come from files, so the sums saturate.

use std::collections::BTreeMap;

use super::observed::Amount;
use super::recovery::include;
use super::report::{Asked, BrokerCause, Distribution, GroupFigures, Moment, Part, Throughput};
use crate::types::ColdSort as _;

fn add_count(sum: &mut u64, more: u64) {
    *sum = sum.saturating_add(more);
}

fn add_optional<T: Clone>(sum: &mut Option<T>, more: &Option<T>, add: impl FnOnce(&mut T, &T)) {
    match (sum.as_mut(), more) {
        (Some(sum), Some(more)) => add(sum, more),
        (None, _) => sum.clone_from(more),
        (_, None) => {}
    }
}

impl Distribution {
    /// Adds bucket to bucket, so the sum equals one histogram of all samples.
    fn add(&mut self, other: &Self) {
        let mut sum = self.latencies();
        sum.add(&other.latencies());
        *self = Self::of(&sum);
    }
}

impl Throughput {
    fn add(&mut self, other: &Self) {
        add_count(&mut self.records, other.records);
        add_count(&mut self.bytes, other.bytes);
        self.records_per_second += other.records_per_second;
        self.mb_per_second += other.mb_per_second;
    }
}

impl Amount {
    fn add(&mut self, other: Self) {
        add_count(&mut self.records, other.records);
        add_count(&mut self.bytes, other.bytes);
    }
}

/// Adds heat map cells, and estimates the median and the p99 of the sum from them.
fn add_cells(sum: (&mut Vec<(f64, u64)>, &mut [f64; 3]), more: (&[(f64, u64)], [f64; 3])) {
    let (cells, quantiles) = sum;
    cells.extend_from_slice(more.0);
    cells.cold_sort_by(|one, other| one.0.total_cmp(&other.0));
    cells.dedup_by(|later, earlier| {
        let is_same = later.0 < earlier.0 * 1.01;
        add_count(&mut earlier.1, if is_same { later.1 } else { 0 });
        is_same
    });
    let count = cells.iter().fold(0, |sum: u64, it| sum.saturating_add(it.1));
    let coarse = Distribution { count, buckets: cells.clone(), ..Default::default() };
    for ((quantile, other), share) in quantiles.iter_mut().zip(more.1).zip([0.5, 0.99, 1.0]) {
        *quantile = quantile.max(other).min(coarse.quantile_ms(share));
    }
}

impl Moment {
    fn add(&mut self, other: &Self) {
        self.acknowledged.add(other.acknowledged);
        self.consumed.add(other.consumed);
        add_cells((&mut self.ack_cells, &mut self.ack_ms), (&other.ack_cells, other.ack_ms));
        add_cells(
            (&mut self.end_to_end_cells, &mut self.end_to_end_ms),
            (&other.end_to_end_cells, other.end_to_end_ms),
        );
        add_count(&mut self.errors, other.errors);
        self.generator_cpu += other.generator_cpu;
    }

    /// Adds the same time of another load.
    pub fn join(&mut self, other: &Self) {
        self.add(other);
        self.behind = self.behind.saturating_add(other.behind);
        self.broker_cpu = self.broker_cpu.or(other.broker_cpu);
    }

    /// Extends this moment by the second that follows it.
    pub fn extend(&mut self, next: &Self) {
        self.add(next);
        self.further_seconds += 1;
        self.behind = self.behind.max(next.behind);
        add_optional(&mut self.broker_cpu, &next.broker_cpu, |sum, more| *sum += more);
    }
}

impl Asked {
    fn add(&mut self, other: &Self) {
        self.records = self.records.zip(other.records).map(|(one, other)| one + other);
        self.produces |= other.produces;
        self.has_no_acks |= other.has_no_acks;
        self.deliveries_per_transaction =
            self.deliveries_per_transaction.max(other.deliveries_per_transaction);
        self.consumes |= other.consumes;
    }
}

impl GroupFigures {
    pub fn add(&mut self, other: &Self) {
        add_count(&mut self.commits, other.commits);
        add_count(&mut self.failed_commits, other.failed_commits);
        add_count(&mut self.rebalances, other.rebalances);
        add_count(&mut self.read_again, other.read_again);
    }
}

impl Part {
    /// Returns the totals of a scenario's loads.
    pub fn of_loads(loads: Vec<Self>) -> Self {
        let mut total = loads.first().cloned().unwrap_or_default();
        loads.iter().skip(1).for_each(|load| total.add(load));
        total.phases.iter_mut().for_each(|phase| phase.objectives.clear());
        Self { loads, objectives: Vec::new(), gaps: Vec::new(), ..total }
    }

    /// Adds the measurements of a run with the same phases and loads. The sum must be assessed again.
    pub fn add(&mut self, other: &Self) {
        self.seconds = self.seconds.min(other.seconds);
        add_optional(&mut self.offered_per_second, &other.offered_per_second, |sum, more| {
            *sum += more
        });
        self.acknowledged.add(&other.acknowledged);
        self.consumed.add(&other.consumed);
        self.ack.add(&other.ack);
        self.end_to_end.add(&other.end_to_end);
        self.schedule_lag.add(&other.schedule_lag);
        add_optional(&mut self.transactions, &other.transactions, |sum, more| {
            add_count(&mut sum.committed, more.committed);
            sum.per_second += more.per_second;
            sum.commit.add(&more.commit);
            sum.end_request.add(&more.end_request);
        });
        for (error, count) in &other.errors {
            add_count(self.errors.entry(error.clone()).or_default(), *count);
        }
        self.throttled_seconds += other.throttled_seconds;
        self.generator_cpu_seconds += other.generator_cpu_seconds;
        self.generator_busy_share = self.generator_busy_share.max(other.generator_busy_share);
        // Generators on one machine see the same brokers.
        self.brokers = self.brokers.or(other.brokers);
        add_optional(&mut self.stolen_share, &other.stolen_share, |most, it| *most = most.max(*it));
        self.add_timeline(&other.timeline);
        self.asked.add(&other.asked);
        self.offered_per_second = self.asked.records.and(self.offered_per_second);
        self.sent.add(other.sent);
        add_count(&mut self.batches, other.batches);
        self.is_interrupted |= other.is_interrupted;
        add_optional(&mut self.integrity, &other.integrity, |sum, more| sum.add(more));
        add_optional(&mut self.groups, &other.groups, GroupFigures::add);
        add_optional(&mut self.caught_up_seconds, &other.caught_up_seconds, |most, it| {
            *most = most.max(*it);
        });
        other.disturbances.iter().for_each(|it| include(&mut self.disturbances, *it));
        self.gaps.extend_from_slice(&other.gaps);
        other.causes.iter().for_each(|it| self.add_cause(it));
        for event in &other.events {
            match self.events.iter_mut().find(|it| it.name == event.name) {
                Some(same) => {
                    same.ended = same.ended.max(event.ended);
                    same.error = same.error.take().or_else(|| event.error.clone());
                }
                None => self.events.push(event.clone()),
            }
        }
        self.phases.iter_mut().zip(&other.phases).for_each(|(sum, more)| sum.add(more));
        self.loads.iter_mut().zip(&other.loads).for_each(|(sum, more)| sum.add(more));
    }

    /// Adds a cause, and keeps the most frequent one first.
    pub fn add_cause(&mut self, cause: &BrokerCause) {
        match self
            .causes
            .iter_mut()
            .find(|it| it.limit_ms == cause.limit_ms && it.text == cause.text)
        {
            Some(same) => add_count(&mut same.requests, cause.requests),
            None => self.causes.push(cause.clone()),
        }
        self.causes.cold_sort_by_key(|it| core::cmp::Reverse(it.requests));
    }

    fn add_timeline(&mut self, other: &[Moment]) {
        let mut moments = BTreeMap::new();
        for moment in self.timeline.iter().chain(other) {
            let add = |sum: &mut Moment| sum.join(moment);
            moments.entry(moment.second).and_modify(add).or_insert_with(|| moment.clone());
        }
        self.timeline = moments.into_values().collect();
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;
    use crate::load::Latencies;
    use crate::prng::Prng;

    #[test]
    fn histograms_from_files_add_up_to_the_histogram_of_all_samples() {
        let (mut prng, mut all, mut sum) =
            (Prng::new(1), Latencies::default(), Distribution::default());
        for nanos_max in [100_000, 5_000_000, 900_000_000_000] {
            let mut own = Latencies::default();
            for _ in 0..5_000 {
                let latency = Duration::from_nanos(prng.below(nanos_max));
                [&mut own, &mut all].into_iter().for_each(|it| it.record(latency, 1));
            }
            let file = serde_json::to_string(&Distribution::of(&own)).unwrap();
            sum.add(&serde_json::from_str(&file).unwrap());
        }
        assert_eq!(sum, Distribution::of(&all));
    }
}
