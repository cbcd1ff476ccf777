//! Latency objectives (SLOs), such as `ack.p99.9<5ms`.

use core::fmt;
use core::str::FromStr;

use serde::{Deserialize, Serialize};

use super::report::{Distribution, NOT_CONSUMED, Part};
use crate::config::LatencyObjective;

/// Fraction of the offered rate that must be acknowledged for a run to pass.
const KEPT: f64 = 0.98;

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
    /// Checks the objective against a run. A run without measurements fails.
    pub fn judge(&self, part: &Part) -> Judgement {
        let latencies = self.measure.of(part);
        // Records that were never consumed count as the slowest.
        let missing = match self.measure {
            Measure::Ack => 0,
            Measure::EndToEnd => part.errors.get(NOT_CONSUMED).copied().unwrap_or(0),
        };
        let share = self.share * (latencies.count + missing) as f64 / latencies.count as f64;
        let measured = (latencies.count > 0 && share <= 1.0).then(|| latencies.quantile_ms(share));
        let holds = measured.is_some_and(|measured| measured < self.limit_ms);
        let (objective, limit_ms) = (self.text.clone(), self.limit_ms);
        Judgement { objective, limit_ms, measured_ms: measured, holds }
    }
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
    let reached = part.acknowledged.records_per_second;
    let keeps_up = part.offered_per_second.is_none_or(|offered| reached >= offered * KEPT);
    keeps_up && part.judgements.iter().all(|judgement| judgement.holds)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::report::Throughput;

    #[test]
    fn an_objective_holds_when_its_share_stays_below_the_limit() {
        let ack = Distribution {
            count: 1_000,
            buckets: vec![(1.0, 989), (4.0, 10), (9.0, 1)],
            ..Default::default()
        };
        let part = Part { ack, ..Default::default() };
        let judge = |text: &str| text.parse::<Objective>().unwrap().judge(&part);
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
            assert_eq!(text.parse::<Objective>().unwrap().judge(&late).holds, holds, "{text}");
        }
        let judgements = vec![judge("ack.p50<1.5ms")];
        let acknowledged = Throughput { records_per_second: 990.0, ..Default::default() };
        let part = Part { judgements, acknowledged, ..part };
        assert!(holds(&Part { offered_per_second: Some(1_000.0), ..part.clone() }));
        assert!(!holds(&Part { offered_per_second: Some(1_100.0), ..part }), "it is behind");
        for text in ["", "ack<5ms", "ack.p99<5", "ack.p101<5ms", "lag.p50<1ms", "ack.p99<-1ms"] {
            assert!(text.parse::<Objective>().is_err(), "{text}");
        }
    }
}
