//! Latency objectives (SLOs), such as `ack.p99.9<5ms`.

use core::fmt;
use core::str::FromStr;

use serde::{Deserialize, Serialize};

use super::report::{Distribution, Part, milliseconds};
use crate::config::LatencyObjective;
use crate::verdict::Verdict;

/// Fraction of the offered rate that must be acknowledged for a run to pass.
const KEPT: f64 = 0.98;
pub(super) const TOO_FEW: &str = "records are too few, the percentile needs";

/// The kind of latency. Both kinds start when the record was due to be sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Measure {
    /// Ends when the broker acknowledges the record.
    Ack,
    /// Ends when a consumer receives the record.
    EndToEnd,
}

/// An upper limit on a latency quantile.
#[derive(Clone, PartialEq, Debug)]
pub struct Objective {
    pub measure: Measure,
    /// The fraction of records, from 0 to 1, that must stay below the limit.
    pub share: f64,
    pub limit_ms: f64,
    text: String,
}

/// The result of checking one objective.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Judgement {
    /// The objective as the user wrote it.
    pub objective: String,
    pub limit_ms: f64,
    /// The measured latency, or `None` if too few records arrived to determine it.
    pub measured_ms: Option<f64>,
    pub holds: bool,
    #[serde(default)]
    pub verdict: Verdict,
    /// The measured latency in words, or why there is none.
    #[serde(default)]
    pub reason: String,
}

impl Measure {
    /// Returns this latency's distribution in a run.
    pub fn of(self, part: &Part) -> &Distribution {
        match self {
            Self::Ack => &part.ack,
            Self::EndToEnd => &part.end_to_end,
        }
    }
}

impl Objective {
    /// The fewest samples among which the objective allows one miss.
    fn samples_min(&self) -> u64 {
        if self.share < 1.0 { (1.0 / (1.0 - self.share)).round() as u64 } else { 1 }
    }

    pub(super) fn has_enough_samples(&self, part: &Part) -> bool {
        self.measure.of(part).count >= self.samples_min()
    }

    /// Checks the objective against a run. `is_limited` says that the generator could not keep its
    /// rate.
    pub(super) fn judge(&self, part: &Part, is_limited: bool) -> Judgement {
        let (latencies, needed) = (self.measure.of(part), self.samples_min());
        // Records that were refused or never consumed count as the slowest.
        let refused = part.schedule_lag.count.saturating_sub(part.ack.count);
        let missing = match self.measure {
            Measure::Ack => refused,
            Measure::EndToEnd => refused.saturating_add(part.not_consumed()),
        };
        let count = latencies.count;
        let share = self.share * count.saturating_add(missing) as f64 / count as f64;
        let measured = (count > 0 && share <= 1.0).then(|| latencies.quantile_ms(share));
        let (verdict, reason) = match measured {
            _ if part.asked.records.is_none() => (
                Verdict::Unknown,
                "latency at full speed measures only queues: set a rate".to_owned(),
            ),
            _ if self.measure == Measure::Ack && part.asked.has_no_acks => {
                (Verdict::Unknown, "with acks=0 there are no acknowledgements".to_owned())
            }
            None if missing == 0 => (Verdict::Unknown, "no records were measured".to_owned()),
            Some(ms) if ms < self.limit_ms && count < needed => {
                (Verdict::Unknown, format!("{count} {TOO_FEW} {needed}"))
            }
            Some(ms) if ms < self.limit_ms => (Verdict::Passed, in_words(ms)),
            _ if is_limited => (Verdict::Unknown, "the generator did not keep its rate".to_owned()),
            None => (Verdict::Failed, format!("{missing} records never arrived")),
            Some(ms) => match self.excusing_delay_ms(part, ms) {
                Some(delay) => {
                    let (ms, delay) = (in_words(ms), in_words(delay));
                    (Verdict::Unknown, format!("{ms}, but the generator itself was {delay} late"))
                }
                None => (Verdict::Failed, in_words(ms)),
            },
        };
        let (objective, limit_ms, holds) =
            (self.text.clone(), self.limit_ms, verdict == Verdict::Passed);
        Judgement { objective, limit_ms, measured_ms: measured, holds, verdict, reason }
    }

    /// Returns the generator's own delay if that can explain a miss.
    fn excusing_delay_ms(&self, part: &Part, measured_ms: f64) -> Option<f64> {
        let delay = part.schedule_lag.quantile_ms(self.share);
        let fastest = self.measure.of(part).quantile_ms(0.0) - part.schedule_lag.quantile_ms(0.0);
        let decides = measured_ms - delay < self.limit_ms && delay > self.limit_ms / 10.0;
        // A late generator sends a burst, which then queues in the broker.
        let dominates = delay > measured_ms / 2.0 && fastest < self.limit_ms;
        (decides || dominates).then_some(delay)
    }
}

fn in_words(ms: f64) -> String {
    format!("{} ms", milliseconds(ms))
}

impl FromStr for Objective {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let LatencyObjective { is_end_to_end, share, limit_ms, text } = text.parse()?;
        let measure = if is_end_to_end { Measure::EndToEnd } else { Measure::Ack };
        Ok(Self { measure, share, limit_ms, text: text.to_string() })
    }
}

impl fmt::Display for Objective {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Returns true if a run sustained the offered rate and met all its objectives.
pub fn holds(part: &Part) -> bool {
    part.rate_share() >= KEPT && part.assessment.verdict == Verdict::Passed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::report::{Asked, NOT_CONSUMED, Throughput};

    #[test]
    fn an_objective_holds_when_its_share_stays_below_the_limit() {
        let ack = Distribution {
            count: 1_000,
            buckets: vec![(1.0, 989), (4.0, 10), (9.0, 1)],
            ..Default::default()
        };
        let asked = |records| Asked { records: Some(records), ..Default::default() };
        let part = Part { ack, asked: asked(1_000.0), ..Default::default() };
        let judge = |text: &str| text.parse::<Objective>().unwrap().judge(&part, false);
        for (text, measured, holds) in [
            ("ack.p50<1.5ms", 1.0, true),
            ("ack.p99 < 5ms", 4.0, true),
            ("ack.p99.9<4ms", 4.0, false),
            ("ack.p99.9<5000us", 4.0, true),
            ("ack.p99.99<5ms", 9.0, false),
            ("ack.max<0.01s", 9.0, true),
        ] {
            let judgement = judge(text);
            assert_eq!((judgement.measured_ms, judgement.holds), (Some(measured), holds), "{text}");
        }
        assert!(!judge("e2e.p50<1s").holds, "nothing was consumed");
        let errors = [(NOT_CONSUMED.to_owned(), 100)].into();
        let late = Part { end_to_end: part.ack.clone(), errors, ..part.clone() };
        for (text, holds) in
            [("e2e.p50<1.5ms", true), ("e2e.p90<5ms", true), ("e2e.p95<9999s", false)]
        {
            assert_eq!(
                text.parse::<Objective>().unwrap().judge(&late, false).holds,
                holds,
                "{text}"
            );
        }
        let judgements = vec![judge("ack.p50<1.5ms")];
        let acknowledged = Throughput { records: 990, ..Default::default() };
        let part = Part { judgements, acknowledged, ..part };
        assert!(holds(&part));
        let acknowledged = Throughput { records: 900, ..acknowledged };
        assert!(!holds(&Part { acknowledged, ..part }), "it is behind");
        for text in ["", "ack<5ms", "ack.p99<5", "ack.p101<5ms", "lag.p50<1ms", "ack.p99<-1ms"] {
            assert!(text.parse::<Objective>().is_err(), "{text}");
        }
    }
}
