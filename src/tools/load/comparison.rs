//! Tests whether two results differ by more than noise. Welch's t-test is applied to the logarithms
//! of repeated measurements, since latencies and rates vary multiplicatively.

use std::collections::BTreeSet;

use super::report::{Manifest, Moment, Part, Report};
use crate::types::CollectTree as _;

/// Critical values of Student's t at 99 % confidence, for 1 to 30 degrees of freedom.
const STUDENT_T: [f64; 30] = [
    63.657, 9.925, 5.841, 4.604, 4.032, 3.707, 3.499, 3.355, 3.250, 3.169, 3.106, 3.055, 3.012,
    2.977, 2.947, 2.921, 2.898, 2.878, 2.861, 2.845, 2.831, 2.819, 2.807, 2.797, 2.787, 2.779,
    2.771, 2.763, 2.756, 2.750,
];
const STUDENT_T_BEYOND: f64 = 2.7;
/// Number of samples into which a single run is split if it was not repeated.
const PIECES: usize = 5;
/// Two offered rates count as equal if they differ by at most this fraction of the larger one.
const OFFERS_DIFFER_MAX: f64 = 0.05;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum MeasureKind {
    /// The only kind of which more is better.
    Rate,
    /// Comparable only at the same offered rate.
    Latency,
    Cost,
}

/// The verdict on a change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Finding {
    /// A significant improvement.
    Better,
    /// A significant regression.
    Worse,
    /// The difference is not significant.
    Noise,
    /// There are too few samples, or the latencies were measured at different rates.
    Unknown,
}

/// The change of one measure between the two results.
#[derive(Clone, PartialEq, Debug)]
pub struct Change {
    /// Name of the benchmark part (a run at one pace) that was compared.
    pub part: String,
    pub measure: &'static str,
    /// Geometric mean of the "before" samples.
    pub before: f64,
    /// Geometric mean of the "after" samples.
    pub after: f64,
    /// The 99 % confidence interval of the change, in percent.
    pub percent: Option<(f64, f64)>,
    pub finding: Finding,
}

/// The comparison of two sets of results.
#[derive(Clone, PartialEq, Debug)]
pub struct Comparison {
    /// Differences in the setup, as (subject, name, before, after).
    pub circumstances: Vec<(String, String, String, String)>,
    /// The change of each measure in each part.
    pub changes: Vec<Change>,
    /// True if either side has only one run, so that run-to-run variation is unknown.
    pub is_single: bool,
}

struct Measure {
    name: &'static str,
    kind: MeasureKind,
    of_part: fn(&Part) -> f64,
    /// Extracts the value of one second, or `None` if the measure is not available per second.
    of_moment: Option<fn(&Moment) -> f64>,
}

const MEASURES: [Measure; 11] = [
    Measure {
        name: "acknowledged MB/s",
        kind: MeasureKind::Rate,
        of_part: |part| part.acknowledged.mb_per_second,
        of_moment: Some(|moment| moment.acknowledged.bytes as f64 / 1e6),
    },
    Measure {
        name: "consumed MB/s",
        kind: MeasureKind::Rate,
        of_part: |part| part.consumed.mb_per_second,
        of_moment: Some(|moment| moment.consumed.bytes as f64 / 1e6),
    },
    Measure {
        name: "ack p50 ms",
        kind: MeasureKind::Latency,
        of_part: |part| part.ack.quantile_ms(0.5),
        of_moment: Some(|moment| moment.ack_ms[0]),
    },
    Measure {
        name: "ack p99 ms",
        kind: MeasureKind::Latency,
        of_part: |part| part.ack.quantile_ms(0.99),
        of_moment: Some(|moment| moment.ack_ms[1]),
    },
    Measure {
        name: "ack p99.9 ms",
        kind: MeasureKind::Latency,
        of_part: |part| part.ack.quantile_ms(0.999),
        of_moment: None,
    },
    Measure {
        name: "end to end p50 ms",
        kind: MeasureKind::Latency,
        of_part: |part| part.end_to_end.quantile_ms(0.5),
        of_moment: Some(|moment| moment.end_to_end_ms[0]),
    },
    Measure {
        name: "end to end p99 ms",
        kind: MeasureKind::Latency,
        of_part: |part| part.end_to_end.quantile_ms(0.99),
        of_moment: Some(|moment| moment.end_to_end_ms[1]),
    },
    Measure {
        name: "transactions/s",
        kind: MeasureKind::Rate,
        of_part: |part| part.transactions.as_ref().map_or(0.0, |it| it.per_second),
        of_moment: None,
    },
    Measure {
        name: "commit p50 ms",
        kind: MeasureKind::Latency,
        of_part: |part| part.transactions.as_ref().map_or(0.0, |it| it.commit.quantile_ms(0.5)),
        of_moment: None,
    },
    Measure {
        name: "commit p99 ms",
        kind: MeasureKind::Latency,
        of_part: |part| part.transactions.as_ref().map_or(0.0, |it| it.commit.quantile_ms(0.99)),
        of_moment: None,
    },
    Measure {
        name: "broker CPU s/GiB",
        kind: MeasureKind::Cost,
        of_part: |part| part.broker_cpu_per_gib().unwrap_or(0.0),
        of_moment: None,
    },
];

impl Comparison {
    /// Compares the reports from before and after a change. Each side may have several.
    pub fn new(before: &[Report], after: &[Report]) -> Self {
        let mut changes = Vec::new();
        let mut is_single = false;
        let mut names: Vec<&str> = Vec::new();
        for part in before.iter().flat_map(|report| &report.parts) {
            if !names.contains(&part.name.as_str()) {
                names.push(&part.name);
            }
        }
        for name in names {
            let named = |reports: &'_ [Report]| -> Vec<Part> {
                let parts = reports.iter().flat_map(|report| &report.parts);
                parts.filter(|part| part.name == name).cloned().collect()
            };
            let (before, after) = (named(before), named(after));
            if after.is_empty() {
                continue;
            }
            is_single |= before.len() == 1 || after.len() == 1;
            let of = |measure| change(name, measure, &before, &after);
            changes.extend(MEASURES.iter().filter_map(of));
        }
        let first = |reports: &[Report]| {
            reports.first().map_or_else(Manifest::new, |report| report.manifest.clone())
        };
        Self { circumstances: differences(&first(before), &first(after)), changes, is_single }
    }
}

fn change(part: &str, measure: &Measure, before: &[Part], after: &[Part]) -> Option<Change> {
    let (one, two) = (samples(measure, before), samples(measure, after));
    if one.is_empty() || two.is_empty() {
        return None;
    }
    let (mean_one, spread_one) = mean_and_spread(&one);
    let (mean_two, spread_two) = mean_and_spread(&two);
    let difference = mean_two - mean_one;
    let percent = spread_one.zip(spread_two).map(|(one_spread, two_spread)| {
        let reach = reach((one_spread, one.len()), (two_spread, two.len()));
        let percent = |log: f64| (log.exp() - 1.0) * 100.0;
        (percent(difference - reach), percent(difference + reach))
    });
    let is_comparable = measure.kind != MeasureKind::Latency || offers_are_alike(before, after);
    let finding = match percent {
        None => Finding::Unknown,
        Some(_) if !is_comparable => Finding::Unknown,
        Some((low, high)) if low <= 0.0 && high >= 0.0 => Finding::Noise,
        Some((low, _)) if (low > 0.0) == (measure.kind == MeasureKind::Rate) => Finding::Better,
        Some(_) => Finding::Worse,
    };
    Some(Change {
        part: part.to_owned(),
        measure: measure.name,
        before: mean_one.exp(),
        after: mean_two.exp(),
        percent,
        finding,
    })
}

/// Returns true if both sides were offered about the same rate. A higher load alone can raise
/// latency.
fn offers_are_alike(before: &[Part], after: &[Part]) -> bool {
    let mean = |parts: &[Part]| {
        let offered = parts.iter().filter_map(|part| part.offered_per_second);
        offered.sum::<f64>() / parts.len() as f64
    };
    let (before, after) = (mean(before), mean(after));
    (before - after).abs() <= before.max(after) * OFFERS_DIFFER_MAX
}

/// Returns the logarithms of a measure's samples. Each run gives one sample. If there is only one
/// run, it is split into time slices that give one sample each.
fn samples(measure: &Measure, parts: &[Part]) -> Vec<f64> {
    let values: Vec<f64> = match (parts, measure.of_moment) {
        ([part], Some(of_moment)) => {
            let counts = |moment: &&Moment| {
                moment.second >= 0 && ((moment.second + 1) as f64) <= part.seconds
            };
            let moments: Vec<f64> = part.timeline.iter().filter(counts).map(of_moment).collect();
            let piece = moments.len().div_ceil(PIECES).max(1);
            // Average over slices, because consecutive seconds are strongly correlated.
            let mean = |piece: &[f64]| piece.iter().sum::<f64>() / piece.len() as f64;
            moments.chunks(piece).map(mean).collect()
        }
        _ => parts.iter().map(measure.of_part).collect(),
    };
    // A value of zero means "not measured".
    let positive = values.into_iter().filter(|value| *value > 0.0);
    positive.map(f64::ln).collect()
}

/// Returns the mean and, with at least two values, the sample variance.
fn mean_and_spread(values: &[f64]) -> (f64, Option<f64>) {
    let count = values.len() as f64;
    let mean = values.iter().sum::<f64>() / count;
    let squares = values.iter().map(|value| (value - mean).powi(2)).sum::<f64>();
    (mean, (values.len() > 1).then(|| squares / (count - 1.0)))
}

/// Returns the half-width of the confidence interval of the difference, with Welch-Satterthwaite
/// degrees of freedom.
fn reach((one, one_count): (f64, usize), (two, two_count): (f64, usize)) -> f64 {
    let (one, two) = (one / one_count as f64, two / two_count as f64);
    let variance = one + two;
    if variance == 0.0 {
        return 0.0;
    }
    let share = |of: f64, count: usize| of * of / (count as f64 - 1.0);
    let freedom = variance * variance / (share(one, one_count) + share(two, two_count));
    let student = STUDENT_T.get((freedom as usize).max(1) - 1).copied();
    student.unwrap_or(STUDENT_T_BEYOND) * variance.sqrt()
}

fn differences(before: &Manifest, after: &Manifest) -> Vec<(String, String, String, String)> {
    let mut found = Vec::new();
    let subjects: BTreeSet<&String> = before.keys().chain(after.keys()).collect_tree();
    for subject in subjects {
        let (one, two) = (before.get(subject), after.get(subject));
        let names = one.into_iter().chain(two).flat_map(|values| values.keys());
        for name in names.collect_tree::<BTreeSet<_>>() {
            let value = |of: Option<&std::collections::BTreeMap<String, String>>| {
                of.and_then(|values| values.get(name)).map_or("-", String::as_str).to_owned()
            };
            let (one, two) = (value(one), value(two));
            if one != two {
                found.push((subject.clone(), name.clone(), one, two));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::report::{FORMAT, Throughput};
    use crate::prng::Prng;

    fn part(mb_per_second: f64, p50_ms: f64) -> Part {
        let ack = super::super::report::Distribution {
            count: 1,
            buckets: vec![(p50_ms, 1)],
            ..Default::default()
        };
        let acknowledged = Throughput { mb_per_second, ..Default::default() };
        Part { name: "all".to_owned(), ack, acknowledged, ..Default::default() }
    }

    fn report(parts: Vec<Part>, kernel: &str) -> Report {
        let machine = [("kernel".to_owned(), kernel.to_owned())].into();
        let manifest = [("machine".to_owned(), machine)].into();
        let started_at = String::new();
        Report { format: FORMAT, started_at, manifest, parts, ..Report::default() }
    }

    fn finding(comparison: &Comparison, measure: &str) -> Finding {
        comparison.changes.iter().find(|change| change.measure == measure).unwrap().finding
    }

    #[test]
    fn a_change_counts_when_it_is_more_than_repetitions_differ() {
        let before = [report(vec![part(100.0, 5.0), part(103.0, 5.2), part(98.0, 4.9)], "6.1")];
        let after = [
            report(vec![part(130.0, 5.1), part(128.0, 4.8)], "6.2"),
            report(vec![part(133.0, 5.3)], "6.2"),
        ];
        let comparison = Comparison::new(&before, &after);
        assert!(!comparison.is_single);
        assert_eq!(finding(&comparison, "acknowledged MB/s"), Finding::Better);
        assert_eq!(finding(&comparison, "ack p50 ms"), Finding::Noise);
        let back = Comparison::new(&after, &before);
        assert_eq!(finding(&back, "acknowledged MB/s"), Finding::Worse);
        let kernel = ["machine", "kernel", "6.1", "6.2"].map(str::to_owned);
        let [subject, name, one, two] = kernel;
        assert_eq!(comparison.circumstances, [(subject, name, one, two)]);
    }

    #[test]
    fn a_single_run_is_compared_by_its_pieces() {
        let run = |mb: f64, seed: u64| {
            let mut prng = Prng::new(seed);
            let moment = |second: i64| {
                let bytes = (mb * 1e4) as u64 * (95 + prng.below(11));
                let acknowledged = super::super::Amount { records: 0, bytes };
                Moment { second, acknowledged, ..Default::default() }
            };
            let timeline = (-2..20).map(moment).collect();
            report(vec![Part { seconds: 20.0, timeline, ..part(mb, 1.0) }], "")
        };
        let same = Comparison::new(&[run(100.0, 1)], &[run(100.0, 2)]);
        assert_eq!(finding(&same, "acknowledged MB/s"), Finding::Noise);
        assert!(same.is_single);
        let slower = Comparison::new(&[run(100.0, 1)], &[run(80.0, 2)]);
        assert_eq!(finding(&slower, "acknowledged MB/s"), Finding::Worse);
        assert_eq!(finding(&slower, "ack p99.9 ms"), Finding::Unknown);
    }

    #[test]
    fn latencies_at_different_rates_are_not_compared() {
        let run = |offered: f64, p50_ms: f64| {
            let part = |_| Part { offered_per_second: Some(offered), ..part(100.0, p50_ms) };
            [report((0..4).map(part).collect(), "")]
        };
        let of =
            |offered| finding(&Comparison::new(&run(1e3, 5.0), &run(offered, 9.0)), "ack p50 ms");
        assert_eq!((of(1.01e3), of(2e3)), (Finding::Worse, Finding::Unknown));
    }

    #[test]
    fn noise_is_rarely_taken_for_a_change() {
        let mut prng = Prng::new(7);
        let mut noisy = || {
            let part = |_| part(100.0 + prng.below(1_000) as f64 / 100.0, 1.0);
            [report((0..4).map(part).collect(), "")]
        };
        let found = (0..1_000).filter(|_| {
            let comparison = Comparison::new(&noisy(), &noisy());
            finding(&comparison, "acknowledged MB/s") != Finding::Noise
        });
        let found = found.count();
        assert!(found < 25, "{found} of 1,000");
    }
}
