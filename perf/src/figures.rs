//! The figures of a run, under names that are the same for all peers.

use std::collections::BTreeMap;

use hdrhistogram::Histogram;
use millstream::load::Fault;
use millstream::load::report::{BrokerUse, Distribution, Moment, Part};

use crate::Result;

/// Values by figure name.
pub(crate) type Figures = BTreeMap<String, f64>;

/// All figure names, in display order.
pub(crate) const NAMES: [&str; 53] = [
    "topics made ms",
    "start ms",
    "all partitions served ms",
    PRODUCED,
    "healthy produced MB/s",
    DISK_SHARE,
    "consumed MB/s",
    "transactions a second",
    "commit p50 ms",
    "commit p99 ms",
    "healthy commit p99 ms",
    "commit p99.9 ms",
    "EndTxn p50 ms",
    "EndTxn p99 ms",
    "ack p50 ms",
    "ack p99 ms",
    "healthy ack p99 ms",
    CALM_P99,
    BURST_P99,
    WORST_MINUTE,
    "ack p99.9 ms",
    ACK_MAX,
    "end to end p50 ms",
    "end to end p99 ms",
    "healthy end to end p99 ms",
    "end to end p99.9 ms",
    "rebalance ms",
    "slowest rebalance ms",
    "heartbeat p50 ms",
    "heartbeat p99 ms",
    "records consumed a second",
    "members joined a second",
    "CPU s/GiB",
    "records per CPU s",
    "cores busy",
    "peak memory MiB",
    "memory KiB each",
    "context switches per MiB",
    PAGE_FAULTS,
    DEVICE_BYTES,
    DEVICE_WRITES,
    DEVICE_OPERATIONS,
    DEVICE_READS,
    "generator CPU s/GiB",
    GENERATOR_LATE,
    "cores taken by the host %",
    "ack p99, last quarter by first",
    "CPU, last quarter by first",
    MEMORY_GROWTH,
    DISK_WARNINGS,
    RETRIED,
    ERRORS,
    FAILURES,
];
pub(crate) const PRODUCED: &str = "produced MB/s";
/// The produced bytes by the limit of one disk.
pub(crate) const DISK_SHARE: &str = "share of the disk's rate";
pub(crate) const DEVICE_BYTES: &str = "device bytes per byte";
pub(crate) const DEVICE_OPERATIONS: &str = "device writes a second";
pub(crate) const DISK_WARNINGS: &str = "warnings that name the disk";
pub(crate) const RETRIED: &str = "errors that a retry hid";
pub(crate) const SECONDS: &str = "measured seconds";
/// Suffix of a latency in the better half of its turn, by which a single turn can show an outlier.
pub(crate) const BETTER_HALF: &str = ", better half";
pub(crate) const CALM_P99: &str = "ack p99 ms between bursts";
pub(crate) const BURST_P99: &str = "ack p99 ms in a burst";
const WORST_MINUTE: &str = "ack p99 ms of the worst minute";
pub(crate) const ACK_MAX: &str = "ack max ms";
pub(crate) const PAGE_FAULTS: &str = "page faults per MiB";
pub(crate) const DEVICE_WRITES: &str = "device writes MB/s";
pub(crate) const DEVICE_READS: &str = "device reads MB/s";
/// Refused, unanswered and lost requests, including those of the warm-up.
pub(crate) const ERRORS: &str = "errors";
/// The generator's own p99.9 delay behind its schedule, which is included in the latencies.
const GENERATOR_LATE: &str = "generator late p99.9 ms";
/// Growth of the broker's memory after it has had time to settle.
pub(crate) const MEMORY_GROWTH: &str = "memory, last third by middle";
/// Errors that clients cannot hide by retrying.
pub(crate) const FAILURES: &str = "failures";
/// Largest memory growth ratio that still counts as flat.
const SWAY_MAX: f64 = 1.05;
/// Minimum length of a run for which the drift from its start to its end is reported.
const DRIFT_SECONDS: f64 = 300.0;

/// The figures of the generator's report, plus the broker's peak memory.
pub(crate) fn of(part: &Part, resident_bytes_max: u64) -> Figures {
    let mut figures = vec![
        (PRODUCED, part.acknowledged.mb_per_second),
        ("consumed MB/s", part.consumed.mb_per_second),
        ("peak memory MiB", mib(resident_bytes_max as f64)),
        ("generator CPU s/GiB", part.generator_cpu_seconds / part.gib()),
        (ERRORS, part.errors.values().sum::<u64>() as f64),
        (FAILURES, part.errors.get(&Fault::GivenUp.to_string()).copied().unwrap_or(0) as f64),
    ];
    if part.acknowledged.records == 0 {
        figures.push(("records consumed a second", part.consumed.records_per_second));
    }
    if let Some(used) = part.brokers {
        let bytes = part.gib() * f64::from(1 << 30);
        let records = part.acknowledged.records.max(part.consumed.records) as f64;
        figures.extend([
            ("CPU s/GiB", used.cpu_seconds / part.gib()),
            ("records per CPU s", records / used.cpu_seconds),
            ("cores busy", used.cpu_seconds / part.seconds),
            ("context switches per MiB", used.context_switches as f64 / mib(bytes)),
            (DEVICE_BYTES, used.device_bytes as f64 / bytes),
            (DEVICE_WRITES, used.device_bytes as f64 / 1e6 / part.seconds),
        ]);
    }
    let mut figures: Figures =
        figures.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    for (name, of) in [("ack", &part.ack), ("end to end", &part.end_to_end)] {
        figures.extend(latencies(name, of));
    }
    figures.extend(part.ack.quantiles_ms.get("max").map(|ms| (ACK_MAX.to_owned(), *ms)));
    let (middle, end) = (part.seconds as i64 / 2, part.seconds as i64);
    figures.extend(better_half(&[0..middle, middle..end].map(|it| ack_tails(part, it))));
    let minutes = (0..end / 60).map(|minute| ack_tails(part, 60 * minute..60 * (minute + 1)));
    let worst = minutes.filter_map(|it| it.get("ack p99 ms").copied()).reduce(f64::max);
    figures.extend(worst.map(|ms| (WORST_MINUTE.to_owned(), ms)));
    if let Some(transactions) = &part.transactions {
        figures.insert("transactions a second".to_owned(), transactions.per_second);
        figures.extend(latencies("commit", &transactions.commit));
        figures.extend(latencies("EndTxn", &transactions.end_request));
    }
    let stolen = part.stolen_share.map(|share| share * 100.0);
    figures.extend(stolen.map(|percent| ("cores taken by the host %".to_owned(), percent)));
    let late = part.schedule_lag.quantiles_ms.get("p99.9");
    figures.extend(late.map(|ms| (GENERATOR_LATE.to_owned(), *ms)));
    if part.seconds >= DRIFT_SECONDS {
        let p99 = drift(part, |moment| Some(moment.ack_ms[1]));
        let cpu = drift(part, |moment| moment.broker_cpu);
        figures.extend(p99.map(|drift| ("ack p99, last quarter by first".to_owned(), drift)));
        figures.extend(cpu.map(|drift| ("CPU, last quarter by first".to_owned(), drift)));
    }
    figures.retain(|_, value| value.is_finite());
    figures
}

/// The tails of some seconds of a run. They come from its heat map, and are up to a fifth too long.
fn ack_tails(part: &Part, seconds: std::ops::Range<i64>) -> Figures {
    let moments = part.timeline.iter().filter(|moment| seconds.contains(&moment.second));
    let mut buckets: Vec<(f64, u64)> = moments.flat_map(|it| &it.ack_cells).copied().collect();
    buckets.sort_by(|a, b| a.0.total_cmp(&b.0));
    let count = buckets.iter().map(|(_, count)| count).sum();
    let all = Distribution { count, buckets, ..Distribution::default() };
    let tails = [("ack p99 ms", 0.99), ("ack p99.9 ms", 0.999)].into_iter().filter(|_| count > 0);
    tails.map(|(name, share)| (name.to_owned(), all.quantile_ms(share))).collect()
}

/// The lower value of each latency that both halves of a turn have.
pub(crate) fn better_half([first, second]: &[Figures; 2]) -> Figures {
    let lower = |(name, ms): (&String, &f64)| {
        Some((format!("{name}{BETTER_HALF}"), ms.min(*second.get(name)?)))
    };
    first.iter().filter_map(lower).collect()
}

/// Ratio of a per-second figure's median in the last quarter of a run to that in the first.
fn drift(part: &Part, of: fn(&Moment) -> Option<f64>) -> Option<f64> {
    let counts = |moment: &&Moment| moment.second >= 0 && (moment.second as f64) < part.seconds;
    let seconds: Vec<f64> = part.timeline.iter().filter(counts).filter_map(of).collect();
    let quarter = seconds.len() / 4;
    let median = |seconds: &[f64]| Some(Spread::over(seconds.to_vec())?.median);
    Some(median(&seconds[seconds.len() - quarter..])? / median(&seconds[..quarter])?)
}

fn latencies(name: &str, of: &Distribution) -> Figures {
    let named = |quantile: &&str| {
        of.quantiles_ms.get(*quantile).map(|ms| (format!("{name} {quantile} ms"), *ms))
    };
    ["p50", "p99", "p99.9"].iter().filter_map(named).collect()
}

/// The figures for the resources that a broker's processes used for `bytes` of records.
pub(crate) fn of_processes(used: BrokerUse, bytes: f64, resident_bytes_max: u64) -> Figures {
    let figures = [
        ("CPU s/GiB", used.cpu_seconds / bytes * f64::from(1 << 30)),
        (DEVICE_BYTES, used.device_bytes as f64 / bytes),
        ("context switches per MiB", used.context_switches as f64 / mib(bytes)),
        ("peak memory MiB", mib(resident_bytes_max as f64)),
    ];
    figures.map(|(name, value)| (name.to_owned(), value)).into()
}

/// Quantiles in milliseconds from a histogram of nanoseconds.
pub(crate) fn of_histogram(name: &str, of: &Histogram<u64>) -> Figures {
    let quantiles = [("p50", 0.5), ("p99", 0.99), ("p99.9", 0.999)];
    let ms = |quantile| of.value_at_quantile(quantile) as f64 / 1e6;
    quantiles.map(|(quantile, at)| (format!("{name} {quantile} ms"), ms(at))).into()
}

fn mib(bytes: f64) -> f64 {
    bytes / f64::from(1 << 20)
}

/// Checks that a run stayed in a steady state.
///
/// # Errors
///
/// Fails if memory has grown or a client gave up on a request.
pub(crate) fn check_steady(figures: &Figures) -> Result<()> {
    let of = |name| figures.get(name).copied().unwrap_or(f64::NAN);
    let (growth, failures) = (of(MEMORY_GROWTH), of(FAILURES));
    if growth <= SWAY_MAX && failures == 0.0 {
        return Ok(());
    }
    let all = serde_json::to_string_pretty(figures)?;
    Err(format!("it was not steady: {all}").into())
}

/// The median of each figure.
pub(crate) fn medians(rounds: &[Figures]) -> Figures {
    let names = rounds.iter().flat_map(BTreeMap::keys);
    names.filter_map(|name| Some((name.clone(), Spread::of(name, rounds)?.median))).collect()
}

/// Median and range of a figure over several rounds.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    pub(crate) least: f64,
    pub(crate) most: f64,
}

impl Spread {
    /// None when no round has the figure.
    pub(crate) fn of(name: &str, rounds: &[Figures]) -> Option<Self> {
        Self::over(rounds.iter().filter_map(|it| it.get(name).copied()).collect())
    }

    pub(crate) fn over(mut values: Vec<f64>) -> Option<Self> {
        values.sort_by(f64::total_cmp);
        let (least, most) = (*values.first()?, *values.last()?);
        let middle = values.len() / 2;
        let median = if values.len().is_multiple_of(2) {
            f64::midpoint(values[middle - 1], values[middle])
        } else {
            values[middle]
        };
        Some(Self { median, least, most })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rounds(values: &[f64]) -> Vec<Figures> {
        values.iter().map(|value| [("x".to_owned(), *value)].into()).collect()
    }

    #[test]
    fn a_steady_run_grows_by_nothing_and_fails_nobody() {
        let judge = |growth, failures| {
            let figures = [(MEMORY_GROWTH, growth), (FAILURES, failures)];
            check_steady(&figures.map(|(name, value)| (name.to_owned(), value)).into()).is_ok()
        };
        assert!(judge(1.01, 0.0));
        assert!(!judge(1.2, 0.0));
        assert!(!judge(1.0, 1.0));
        assert!(check_steady(&Figures::new()).is_err(), "nobody looked");
    }

    #[test]
    fn the_median_is_in_the_middle() {
        let of = |values: &[f64]| Spread::of("x", &rounds(values));
        assert_eq!(of(&[3.0, 1.0, 2.0]), Some(Spread { median: 2.0, least: 1.0, most: 3.0 }));
        assert_eq!(of(&[4.0, 1.0, 2.0, 9.0]).map(|spread| spread.median), Some(3.0));
        assert_eq!(of(&[]), None);
        assert_eq!(medians(&rounds(&[5.0, 7.0, 6.0])), [("x".to_owned(), 6.0)].into());
    }
}
