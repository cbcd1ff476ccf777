//! The benchmark result: the format that is saved as JSON, charted and compared.

use core::time::Duration;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::objective::Judgement;
use super::observed::{Amount, Latencies, Observed};
use super::{Assessment, EventResult, GeneratorPart, Integrity};
use crate::types::CollectTree as _;

/// Version of the result format. Increase it when old files can no longer be read.
pub const FORMAT: u32 = 1;

/// The reported quantiles, with their names.
pub const QUANTILES: [(&str, f64); 8] = [
    ("p50", 0.5),
    ("p75", 0.75),
    ("p90", 0.9),
    ("p95", 0.95),
    ("p99", 0.99),
    ("p99.9", 0.999),
    ("p99.99", 0.9999),
    ("max", 1.0),
];

/// Resolution of an `.hgrm` percentile file: the number of lines from 0 to 50 %, from 50 to 75 %,
/// from 75 to 87.5 %, and so on.
const HGRM_TICKS: u32 = 5;
/// Cells of the heat map for each doubling of the latency.
const CELLS_PER_OCTAVE: f64 = 4.0;

/// A complete benchmark result: the measurements and the setup that produced them.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// The [`FORMAT`] version with which the report was written.
    pub format: u32,
    /// Start time of the benchmark, in UTC.
    pub started_at: String,
    /// The machine, brokers and settings used.
    pub manifest: Manifest,
    /// The parts in the order in which they ran.
    pub parts: Vec<Part>,
    /// The result of `--find-capacity`, if that search completed.
    pub capacity: Option<Capacity>,
    #[serde(flatten)]
    pub assessment: Assessment,
    /// The inputs that were not applied as they were given.
    #[serde(default)]
    pub remarks: Vec<String>,
    /// The addresses by which the cluster was reached.
    #[serde(default)]
    pub cluster: String,
    /// The command that repeats the run, without the connection's options.
    #[serde(default)]
    pub command: String,
    /// The text of the scenario's file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scenario: Option<String>,
    /// Set in the result of `--part`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share: Option<RunShare>,
    /// The result of the second cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub against: Option<Box<Report>>,
}

/// Identifies one generator's part of a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RunShare {
    pub part: GeneratorPart,
    /// The start of the warm-up, in Unix milliseconds.
    pub start_millis: u64,
    /// A checksum of the load and its objectives.
    pub load_checksum: u32,
}

/// The result of a capacity search.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct Capacity {
    /// The highest rate that met the objectives, or `None` if no rate did.
    pub records_per_second: Option<f64>,
    /// That rate as a multiple of a scenario's own rates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scale: Option<f64>,
}

/// Details of the setup that can affect results, as name-value pairs grouped by subject, such as
/// "machine".
pub type Manifest = BTreeMap<String, BTreeMap<String, String>>;

/// One part of a benchmark: the result of running a workload at one pace. A scenario has one
/// part with its totals, which holds a part for each load and each phase.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Part {
    /// Display name. Parts with the same name are repetitions.
    pub name: String,
    /// The target rate in records per second, or `None` if the part ran at full speed.
    pub offered_per_second: Option<f64>,
    /// Duration of the measurement, excluding the warm-up.
    pub seconds: f64,
    /// Records and bytes acknowledged during the measurement.
    pub acknowledged: Throughput,
    /// Records and bytes consumed during the measurement.
    pub consumed: Throughput,
    /// Latency from a record's due time to its acknowledgement.
    pub ack: Distribution,
    /// Latency from a record's due time to its arrival at a consumer.
    pub end_to_end: Distribution,
    /// Delay from a record's due time until the generator created it.
    pub schedule_lag: Distribution,
    /// Transaction statistics, if the run used transactions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transactions: Option<TransactionFigures>,
    /// The result for each objective.
    pub judgements: Vec<Judgement>,
    /// Number of errors by kind, including the warm-up.
    pub errors: BTreeMap<String, u64>,
    /// Quota throttle time that brokers imposed, summed over all clients.
    pub throttled_seconds: f64,
    pub generator_cpu_seconds: f64,
    /// The brokers' resource use, if they run on this machine.
    pub brokers: Option<BrokerUse>,
    /// Fraction of CPU time (0 to 1) that the hypervisor took from the generator's machine. The
    /// measured latencies include such pauses.
    #[serde(default)]
    pub stolen_share: Option<f64>,
    /// The measurements of each second.
    pub timeline: Vec<Moment>,
    #[serde(flatten)]
    pub assessment: Assessment,
    #[serde(default)]
    pub objectives: Vec<String>,
    #[serde(default)]
    pub asked: Asked,
    /// All acknowledged records, also those before and after the measured time.
    #[serde(default)]
    pub sent: Amount,
    /// The number of batches in `sent`.
    #[serde(default)]
    pub batches: u64,
    /// The share of the time in which the generator's busiest thread ran or waited for a core.
    #[serde(default)]
    pub generator_busy_share: f64,
    #[serde(default)]
    pub is_interrupted: bool,
    /// `None` if the offsets could not be checked, as with `acks=0`.
    #[serde(default)]
    pub integrity: Option<Integrity>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub groups: Option<GroupFigures>,
    /// The longest time that paused consumers took to read their backlog.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caught_up_seconds: Option<f64>,
    /// The periods with unusually long waits, in seconds since the end of the warm-up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disturbances: Vec<(f64, f64)>,
    /// The evidence that could not be gathered.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<String>,
    /// The brokers' own account of their slow requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub causes: Vec<BrokerCause>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<EventResult>,
    /// A record's latency counts in the phase in which it was due.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub phases: Vec<Part>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub loads: Vec<Part>,
}

/// The load that was asked for, as far as the verdict depends on it.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Asked {
    /// The records that were due in the measured time. `None` at full speed.
    pub records: Option<f64>,
    /// The average size of a key and a value.
    pub record_bytes: f64,
    pub produces: bool,
    pub consumes: bool,
    pub is_idempotent: bool,
    pub has_no_acks: bool,
    /// Set if the program has chosen the rate, so that missing it is no failure.
    pub is_derived: bool,
    pub linger_ms: f64,
    /// The most records that an aborted transaction hides, summed over all groups.
    pub deliveries_per_transaction: u64,
    /// With fewer asked records, a load may have none.
    pub idle_below: f64,
}

/// The work of a load's consumer groups.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct GroupFigures {
    pub commits: u64,
    pub failed_commits: u64,
    pub rebalances: u64,
    /// Records that a group received once more, because a rebalance came before their commit.
    pub read_again: u64,
}

/// Requests that took the brokers longer than an objective's limit, for one reason.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct BrokerCause {
    pub limit_ms: f64,
    pub requests: u64,
    pub cause: String,
    pub node: Option<i32>,
    pub log_directory: Option<String>,
    /// The cause and its culprit in words.
    pub text: String,
}

/// The transaction statistics of a run.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct TransactionFigures {
    pub committed: u64,
    pub per_second: f64,
    /// Latency from a transaction's last record to the acknowledgement of its commit. This
    /// corresponds to `commitTransaction()` in Kafka's Java client.
    pub commit: Distribution,
    /// Latency of the EndTxn request alone.
    pub end_request: Distribution,
}

/// The combined resource use of the broker processes.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct BrokerUse {
    pub cpu_seconds: f64,
    /// Bytes written to block devices.
    pub device_bytes: u64,
    /// Resident memory.
    pub resident_bytes: u64,
    /// Context switches of all threads.
    pub context_switches: u64,
}

impl core::ops::AddAssign for BrokerUse {
    fn add_assign(&mut self, other: Self) {
        self.cpu_seconds += other.cpu_seconds;
        self.device_bytes += other.device_bytes;
        self.resident_bytes += other.resident_bytes;
        self.context_switches += other.context_switches;
    }
}

impl BrokerUse {
    /// Returns the resources used since the sample `earlier`. `resident_bytes` is not a counter, so
    /// it keeps its current value.
    #[must_use]
    pub fn since(self, earlier: Self) -> Self {
        Self {
            cpu_seconds: self.cpu_seconds - earlier.cpu_seconds,
            device_bytes: self.device_bytes.saturating_sub(earlier.device_bytes),
            resident_bytes: self.resident_bytes,
            context_switches: self.context_switches.saturating_sub(earlier.context_switches),
        }
    }
}

/// Totals and per-second rates of records and bytes.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Throughput {
    pub records: u64,
    /// Bytes of keys and values.
    pub bytes: u64,
    pub records_per_second: f64,
    /// Rate in MB/s, where 1 MB is 1,000,000 bytes.
    pub mb_per_second: f64,
}

/// A distribution of latencies.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Distribution {
    /// Number of samples.
    pub count: u64,
    pub mean_ms: f64,
    /// Latencies keyed by the names in [`QUANTILES`].
    pub quantiles_ms: BTreeMap<String, f64>,
    /// Histogram buckets in ascending order, as (upper bound in milliseconds, number of samples in
    /// the bucket).
    pub buckets: Vec<(f64, u64)>,
}

/// The measurements of one second of a run.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Moment {
    /// Seconds since the end of the warm-up. Negative during the warm-up.
    pub second: i64,
    /// A long scenario adds this many following seconds to the counts and the CPU times.
    #[serde(default)]
    pub further_seconds: u64,
    pub acknowledged: Amount,
    pub consumed: Amount,
    /// Consumer lag in records at the end of this second, summed over all groups.
    pub behind: i64,
    /// Median, p99 and maximum acknowledgement latency.
    pub ack_ms: [f64; 3],
    /// Median, p99 and maximum end-to-end latency.
    pub end_to_end_ms: [f64; 3],
    /// Heat map cells of acknowledgement latency, as (upper bound in milliseconds, count).
    pub ack_cells: Vec<(f64, u64)>,
    /// Heat map cells of end-to-end latency, in the same form.
    pub end_to_end_cells: Vec<(f64, u64)>,
    /// Number of errors in this second.
    pub errors: u64,
    /// CPU use of the generator, in cores.
    pub generator_cpu: f64,
    /// CPU use of the brokers in cores, if they run on this machine.
    pub broker_cpu: Option<f64>,
}

/// Formats milliseconds with about three significant digits.
pub fn milliseconds(ms: f64) -> String {
    match ms {
        ..10.0 => format!("{ms:.2}"),
        ..100.0 => format!("{ms:.1}"),
        _ => format!("{ms:.0}"),
    }
}

fn millis(duration: Duration) -> f64 {
    // Round to a microsecond, which is finer than the histogram's resolution.
    (duration.as_secs_f64() * 1e6).round() / 1e3
}

impl Distribution {
    /// Summarizes a histogram.
    pub fn of(latencies: &Latencies) -> Self {
        if latencies.count() == 0 {
            return Self::default();
        }
        let histogram = latencies.histogram();
        let named =
            |&(name, share): &(&str, f64)| (name.to_owned(), millis(latencies.quantile(share)));
        let buckets = histogram.iter_recorded().map(|bucket| {
            (bucket.value_iterated_to() as f64 / 1e6, bucket.count_since_last_iteration())
        });
        Self {
            count: latencies.count(),
            mean_ms: millis(Duration::from_nanos(histogram.mean() as u64)),
            quantiles_ms: QUANTILES.iter().map(named).collect_tree(),
            buckets: buckets.collect(),
        }
    }

    /// Returns the latency in milliseconds at quantile `share`, from 0 to 1.
    pub fn quantile_ms(&self, share: f64) -> f64 {
        // Subtract an epsilon so that floating-point error cannot push 0.999 * 1000 up to rank
        // 1000.
        let wanted = (share * self.count as f64 - 1e-6).ceil().max(1.0) as u64;
        let mut seen = 0u64;
        let found = self.buckets.iter().find(|(_, count)| {
            seen = seen.saturating_add(*count);
            seen >= wanted
        });
        found.or(self.buckets.last()).map_or(0.0, |(bound, _)| *bound)
    }

    /// Returns the histogram from which this distribution was made.
    pub(super) fn latencies(&self) -> Latencies {
        let mut latencies = Latencies::default();
        for (bound, count) in &self.buckets {
            latencies.record(Duration::from_nanos((bound * 1e6).round() as u64), *count);
        }
        latencies
    }

    /// Formats the distribution as HdrHistogram's percentile output, in milliseconds.
    pub fn hgrm(&self) -> String {
        let latencies = self.latencies();
        let histogram = latencies.histogram();
        let (mut text, mut total) = (String::new(), 0);
        text += "       Value     Percentile TotalCount 1/(1-Percentile)\n\n";
        for at in histogram.iter_quantiles(HGRM_TICKS) {
            total += at.count_since_last_iteration();
            let (value, share) = (at.value_iterated_to() as f64 / 1e6, at.quantile_iterated_to());
            text += &format!("{value:12.3} {share:2.12} {total:10}");
            text +=
                &if share < 1.0 { format!(" {:14.2}\n", 1.0 / (1.0 - share)) } else { "\n".into() };
        }
        let (mean, deviation) = (histogram.mean() / 1e6, histogram.stdev() / 1e6);
        text += &format!("#[Mean    = {mean:12.3}, StdDeviation   = {deviation:12.3}]\n");
        let (max, count) = (histogram.max() as f64 / 1e6, histogram.len());
        text += &format!("#[Max     = {max:12.3}, Total count    = {count:12}]\n");
        text
    }
}

impl Throughput {
    fn of(amount: Amount, seconds: f64) -> Self {
        let Amount { records, bytes } = amount;
        let seconds = seconds.max(1e-9);
        Self {
            records,
            bytes,
            records_per_second: records as f64 / seconds,
            mb_per_second: bytes as f64 / 1e6 / seconds,
        }
    }
}

impl Moment {
    /// Summarizes one second. `cpu` is the generator's CPU time in that second.
    pub fn new(second: i64, observed: &Observed, cpu: Duration) -> Self {
        let three = |latencies: &Latencies| {
            [latencies.quantile(0.5), latencies.quantile(0.99), latencies.max()].map(millis)
        };
        Self {
            second,
            acknowledged: observed.acknowledged,
            consumed: observed.consumed,
            behind: 0,
            further_seconds: 0,
            ack_ms: three(&observed.ack),
            end_to_end_ms: three(&observed.end_to_end),
            ack_cells: cells(&observed.ack),
            end_to_end_cells: cells(&observed.end_to_end),
            errors: observed.faults.values().sum(),
            generator_cpu: cpu.as_secs_f64(),
            broker_cpu: None,
        }
    }
}

fn cells(latencies: &Latencies) -> Vec<(f64, u64)> {
    let mut cells: BTreeMap<i32, u64> = BTreeMap::new();
    for bucket in latencies.histogram().iter_recorded() {
        let micros = (bucket.value_iterated_to() as f64 / 1e3).max(1.0);
        let cell = (micros.log2() * CELLS_PER_OCTAVE).floor() as i32;
        *cells.entry(cell).or_default() += bucket.count_since_last_iteration();
    }
    let bound = |cell: i32| (f64::from(cell + 1) / CELLS_PER_OCTAVE).exp2() / 1e3;
    cells.into_iter().map(|(cell, count)| (bound(cell), count)).collect()
}

/// Key in [`Part::errors`] for the number of records still unconsumed at the end of the run.
pub const NOT_CONSUMED: &str = "records not consumed";

impl Part {
    /// Returns the brokers' CPU seconds per GiB produced, including the work for consumers. Returns
    /// `None` if unknown.
    pub fn broker_cpu_per_gib(&self) -> Option<f64> {
        let gib = self.gib();
        self.brokers.filter(|_| gib > 0.0).map(|brokers| brokers.cpu_seconds / gib)
    }

    /// Returns the GiB produced or, in a run without producers, the GiB consumed.
    pub fn gib(&self) -> f64 {
        let of = if self.acknowledged.bytes > 0 { self.acknowledged } else { self.consumed };
        of.bytes as f64 / f64::from(1 << 30)
    }

    /// Builds a part from a run's total measurements and its per-second timeline.
    pub fn new(seconds: f64, total: &Observed, timeline: Vec<Moment>) -> Self {
        let counts = |moment: &&Moment| moment.second >= 0 && (moment.second as f64) < seconds;
        let (mut acknowledged, mut consumed) = (Amount::default(), Amount::default());
        let mut generator_cpu = 0.0;
        for moment in timeline.iter().filter(counts) {
            acknowledged += moment.acknowledged;
            consumed += moment.consumed;
            generator_cpu += moment.generator_cpu;
        }
        let errors = total.faults.iter().map(|(fault, count)| (fault.to_string(), *count));
        Self {
            seconds,
            acknowledged: Throughput::of(acknowledged, seconds),
            consumed: Throughput::of(consumed, seconds),
            ack: Distribution::of(&total.ack),
            end_to_end: Distribution::of(&total.end_to_end),
            schedule_lag: Distribution::of(&total.schedule_lag),
            transactions: (total.transactions + total.commit.count() > 0).then(|| {
                TransactionFigures {
                    committed: total.transactions,
                    per_second: total.transactions as f64 / seconds.max(1e-9),
                    commit: Distribution::of(&total.commit),
                    end_request: Distribution::of(&total.end_request),
                }
            }),
            errors: errors.collect_tree(),
            throttled_seconds: total.throttled.as_secs_f64(),
            generator_cpu_seconds: generator_cpu,
            timeline,
            sent: total.acknowledged,
            batches: total.batches,
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn latencies() -> Latencies {
        let mut latencies = Latencies::default();
        for micros in 1..=10_000 {
            latencies.record(Duration::from_micros(micros), 3);
        }
        latencies
    }

    #[test]
    fn a_distribution_keeps_what_the_histogram_knows() {
        let of = Distribution::of(&latencies());
        assert_eq!(of.count, 30_000);
        for (share, expected) in [(0.5, 5.0), (0.99, 9.9), (0.999, 9.99), (1.0, 10.0)] {
            assert!((of.quantile_ms(share) / expected - 1.0).abs() < 2e-3, "{share}");
        }
        assert!((of.quantiles_ms["p99"] / 9.9 - 1.0).abs() < 2e-3);
        assert_eq!(Distribution::default().quantile_ms(0.5), 0.0);
    }

    #[test]
    fn a_histogram_file_has_a_line_for_each_percentile() {
        let text = Distribution::of(&latencies()).hgrm();
        let line = text.lines().find(|line| line.contains(" 0.500000000000 ")).unwrap();
        let fields: Vec<f64> = line.split_whitespace().map(|it| it.parse().unwrap()).collect();
        assert!((fields[0] / 5.0 - 1.0).abs() < 2e-3 && fields[3] == 2.0, "{line}");
        assert!(text.lines().rev().nth(1).unwrap().starts_with("#[Mean"));
        assert!(text.lines().rev().nth(2).unwrap().contains(" 1.000000000000      30000"));
    }

    #[test]
    fn a_part_counts_its_seconds_without_warm_up_and_late_answers() {
        let acknowledged = Amount { records: 10, bytes: 1_000_000 };
        let observed = Observed { acknowledged, ..Default::default() };
        let moment = |second| Moment::new(second, &observed, Duration::from_millis(100));
        let part = Part::new(2.0, &observed, [-1, 0, 1, 2].map(moment).into());
        assert_eq!((part.acknowledged.records, part.acknowledged.mb_per_second), (20, 1.0));
        assert!((part.generator_cpu_seconds - 0.2).abs() < 1e-9);
    }
}
