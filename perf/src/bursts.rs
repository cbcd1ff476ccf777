//! A load with bursts. Its measured seconds have four equal phases: calm, burst, calm, burst.

use millstream::load::report::Part;
use serde_json::{Map, Value, json};

use crate::Result;
use crate::figures::{BURST_P99, CALM_P99, Figures};

const PHASES: [&str; 4] = ["calm", "burst", "second calm", "second burst"];

/// The times and rates of a load with bursts. The warm-up is calm.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bursts {
    /// The rate of a burst by the load's own.
    pub(crate) factor: f64,
    pub(crate) warm_up: u64,
    pub(crate) seconds: u64,
}

impl Bursts {
    pub(crate) fn phase_seconds(self) -> u64 {
        self.seconds.div_ceil(PHASES.len() as u64)
    }

    /// The rate of each phase by the load's own.
    fn factors(self) -> [f64; 4] {
        [1.0, self.factor, 1.0, self.factor]
    }

    /// The scenario for `millstream bench`. Each option of `load` must have a value.
    pub(crate) fn scenario(self, load: &str) -> Result<String> {
        let words = Vec::from_iter(load.split_whitespace());
        let field = |pair: &[&str]| match pair {
            [name, value] => Some((name.strip_prefix("--")?.to_owned(), Value::from(*value))),
            _ => None,
        };
        let fields: Option<Map<_, _>> = words.chunks(2).map(field).collect();
        let fields = fields.ok_or("with `burst`, each option of the load needs a value")?;
        let duration = format!("{}s", self.phase_seconds());
        let phase = |(name, factor)| json!({"name": name, "duration": duration, "rate": format!("{factor}x")});
        let phases = Vec::from_iter(PHASES.iter().zip(self.factors()).map(phase));
        let warm_up = format!("{}s", self.warm_up);
        Ok(json!({"name": "bursts", "warm-up": warm_up, "loads": {"all": fields}, "phases": phases}).to_string())
    }

    /// The time since the start at which the records of `calm_seconds` at the load's own rate have come.
    pub(crate) fn due_seconds(self, calm_seconds: f64) -> f64 {
        let phases = self.factors().map(|factor| (self.phase_seconds() as f64, factor));
        let (mut left, mut due) = (calm_seconds, 0.0);
        for (seconds, factor) in [(self.warm_up as f64, 1.0)].into_iter().chain(phases) {
            let part = left.min(seconds * factor);
            (left, due) = (left - part, due + part / factor);
        }
        due + left
    }
}

/// The tails of the worse calm phase and of the worse burst, from the p99 of each phase.
pub(crate) fn figures(p99_ms: [f64; 4]) -> Figures {
    let [calm, burst, second_calm, second_burst] = p99_ms;
    [(CALM_P99.to_owned(), calm.max(second_calm)), (BURST_P99.to_owned(), burst.max(second_burst))]
        .into()
}

/// Fails if a phase has no acknowledgement.
pub(crate) fn figures_of(part: &Part) -> Result<Figures> {
    let tails = part.phases.iter().filter_map(|it| it.ack.quantiles_ms.get("p99").copied());
    Ok(figures(Vec::from_iter(tails).try_into().map_err(|_| "a phase has no latencies")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BURSTS: Bursts = Bursts { factor: 5.0, warm_up: 1, seconds: 8 };

    #[test]
    fn records_are_due_sooner_in_a_burst() {
        let due = [0.5, 3.0, 8.0, 13.0, 15.0, 25.0, 26.0].map(|it| BURSTS.due_seconds(it));
        assert_eq!(due, [0.5, 3.0, 4.0, 5.0, 7.0, 9.0, 10.0]);
    }

    #[test]
    fn an_option_without_a_value_is_refused() {
        assert!(BURSTS.scenario("--rate 1MB --groups 0").is_ok());
        assert!(BURSTS.scenario("--flat-out --groups 0").is_err());
    }
}
