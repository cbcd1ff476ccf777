//! The result of a benchmark, as it is written to files, read again, drawn and compared.

use core::time::Duration;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::objective::Judgement;
use super::observed::{Amount, Latencies, Observed};
use crate::types::CollectTree as _;

/// The version of the format, raised when old files can no longer be read.
pub const FORMAT: u32 = 1;

/// The quantiles that people look at, with their names.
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

/// Lines of a histogram file for each halving of the distance to 100 %.
const HGRM_TICKS: u32 = 5;
/// Cells of the heat map for each doubling of the latency.
const CELLS_PER_OCTAVE: f64 = 4.0;

/// What was measured, where, and with what settings.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Report {
    /// [`FORMAT`]
    pub format: u32,
    /// When it began, in UTC.
    pub started_at: String,
    /// What may make a difference, by subject and name.
    pub manifest: Manifest,
    /// One after the other.
    pub parts: Vec<Part>,
    /// What was found when the highest rate was searched at which the objectives hold.
    pub capacity: Option<Capacity>,
}

/// The result of a search.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct Capacity {
    /// Records per second; none when no rate held.
    pub records_per_second: Option<f64>,
}

/// Subjects such as the machine, and for each the names and values of what may make a difference.
pub type Manifest = BTreeMap<String, BTreeMap<String, String>>;

/// A run of one workload at one pace.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Part {
    /// What people call it; parts with the same name are repetitions.
    pub name: String,
    /// Records per second that were due, none in a closed loop.
    pub offered_per_second: Option<f64>,
    /// How long it took, without the warm-up.
    pub seconds: f64,
    /// Records and bytes that were acknowledged in that time.
    pub acknowledged: Throughput,
    /// Records and bytes that consumers received in that time.
    pub consumed: Throughput,
    /// From when a record was due until it was acknowledged.
    pub ack: Distribution,
    /// From when a record was due until a consumer had it.
    pub end_to_end: Distribution,
    /// How late the generator itself was.
    pub schedule_lag: Distribution,
    /// None in a run without transactions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transactions: Option<TransactionFigures>,
    /// Which objectives held.
    pub judgements: Vec<Judgement>,
    /// How often each thing went wrong, the warm-up included.
    pub errors: BTreeMap<String, u64>,
    /// How long brokers told clients to wait for their quotas, all clients together.
    pub throttled_seconds: f64,
    pub generator_cpu_seconds: f64,
    /// What the brokers used, where they run on this machine.
    pub brokers: Option<BrokerUse>,
    /// The share of the generator's cores that their host gave to others, 0 to 1: latencies contain it.
    #[serde(default)]
    pub stolen_share: Option<f64>,
    /// Second by second.
    pub timeline: Vec<Moment>,
}

/// The transactions of a run.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct TransactionFigures {
    pub committed: u64,
    pub per_second: f64,
    /// From a transaction's last record until its commit was acknowledged: the time that
    /// `commitTransaction()` of Kafka's Java client takes.
    pub commit: Distribution,
    /// The EndTxn request alone.
    pub end_request: Distribution,
}

/// What processes used, all together.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct BrokerUse {
    pub cpu_seconds: f64,
    /// Bytes that were sent to devices.
    pub device_bytes: u64,
    /// Memory that they hold.
    pub resident_bytes: u64,
    /// Context switches of all their threads.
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
    /// What was used since an earlier moment. Memory is that of now.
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

/// How much in all, and in a second.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Throughput {
    pub records: u64,
    /// Bytes of keys and values.
    pub bytes: u64,
    pub records_per_second: f64,
    /// 1,000,000 bytes per second.
    pub mb_per_second: f64,
}

/// A distribution of latencies.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Distribution {
    /// How many latencies.
    pub count: u64,
    /// Their mean in milliseconds.
    pub mean_ms: f64,
    /// Milliseconds by the names of [`QUANTILES`].
    pub quantiles_ms: BTreeMap<String, f64>,
    /// Upper bounds in milliseconds, and how many latencies lie below each and above the last one.
    pub buckets: Vec<(f64, u64)>,
}

/// A second of a run.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Moment {
    /// Counted from the end of the warm-up.
    pub second: i64,
    pub acknowledged: Amount,
    /// What was received.
    pub consumed: Amount,
    /// Records in the log that consumers had not received at the end of it, for each group once.
    pub behind: i64,
    /// Milliseconds: median, p99 and maximum.
    pub ack_ms: [f64; 3],
    /// The same from end to end.
    pub end_to_end_ms: [f64; 3],
    /// Acknowledgement latencies by cell: the cell's upper bound in milliseconds, and the count.
    pub ack_cells: Vec<(f64, u64)>,
    /// The same from end to end.
    pub end_to_end_cells: Vec<(f64, u64)>,
    /// Things that went wrong.
    pub errors: u64,
    /// Cores that the generator used.
    pub generator_cpu: f64,
    /// Cores that the brokers used, where they run on this machine.
    pub broker_cpu: Option<f64>,
}

fn millis(duration: Duration) -> f64 {
    // To a microsecond, which is more than the histogram tells anyway.
    (duration.as_secs_f64() * 1e6).round() / 1e3
}

impl Distribution {
    /// What a histogram tells.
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

    /// The latency in milliseconds that this share, from 0 to 1, does not exceed.
    pub fn quantile_ms(&self, share: f64) -> f64 {
        // 0.999 * 1000 is a little more than 999.
        let wanted = (share * self.count as f64 - 1e-6).ceil().max(1.0) as u64;
        let mut seen = 0;
        let found = self.buckets.iter().find(|(_, count)| {
            seen += count;
            seen >= wanted
        });
        found.or(self.buckets.last()).map_or(0.0, |(bound, _)| *bound)
    }
}

impl Distribution {
    /// The distribution in the form of HdrHistogram's tools: milliseconds by percentile.
    pub fn hgrm(&self) -> String {
        let mut latencies = Latencies::default();
        for (bound, count) in &self.buckets {
            latencies.record(Duration::from_secs_f64(bound / 1e3), *count);
        }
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
    /// A second of a run, in which the generator used so much CPU time.
    pub fn new(second: i64, observed: &Observed, cpu: Duration) -> Self {
        let three = |latencies: &Latencies| {
            [latencies.quantile(0.5), latencies.quantile(0.99), latencies.max()].map(millis)
        };
        Self {
            second,
            acknowledged: observed.acknowledged,
            consumed: observed.consumed,
            behind: 0,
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

/// How often this went wrong: records that no consumer had when the run was over.
pub const NOT_CONSUMED: &str = "records not consumed";

impl Part {
    /// Seconds of CPU time that the brokers took for each GiB that was produced, consumers
    /// included; none where it is not known.
    pub fn broker_cpu_per_gib(&self) -> Option<f64> {
        let gib = self.gib();
        self.brokers.filter(|_| gib > 0.0).map(|brokers| brokers.cpu_seconds / gib)
    }

    /// GiB that were produced, however often they were consumed; without producers those that were
    /// consumed.
    pub fn gib(&self) -> f64 {
        let of = if self.acknowledged.bytes > 0 { self.acknowledged } else { self.consumed };
        of.bytes as f64 / f64::from(1 << 30)
    }

    /// A run from all that was observed in it and its seconds.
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
            name: String::new(),
            offered_per_second: None,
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
            judgements: Vec::new(),
            errors: errors.collect_tree(),
            throttled_seconds: total.throttled.as_secs_f64(),
            generator_cpu_seconds: generator_cpu,
            brokers: None,
            stolen_share: None,
            timeline,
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
