//! Metrics of latency objectives.

use super::{NANOS_PER_SECOND, Page};
use crate::figures::{BrokerPulse, ObjectiveFigures, ObjectiveStanding};
use crate::metrics::{Attainment, DelayCause};

/// The name and help of a metric, and its value for an objective.
type Column<T, V> = (&'static str, &'static str, fn(&T) -> V);

/// The labels of an objective, without braces. Neither value can contain a character that needs an
/// escape.
fn labels(topic: Option<&str>, objective: &str) -> String {
    format!("topic=\"{}\",objective=\"{objective}\"", topic.unwrap_or_default())
}

impl Page {
    pub(super) fn objectives(&mut self, pulse: &BrokerPulse, figures: &ObjectiveFigures) {
        let all = || {
            pulse
                .objectives
                .iter()
                .map(|((topic, text), (_, it))| (labels(topic.as_deref(), text), it))
        };
        let name = "millstream_objective_requests_total";
        self.head(name, "counter", "Produce requests that were held against a latency objective.");
        all().for_each(|(labels, it)| self.sample(name, &format!("{{{labels}}}"), it.requests));
        let by_cause: [Column<(Attainment, usize), f64>; 2] = [
            (
                "millstream_objective_missed_total",
                "Requests that missed it, by their main cause.",
                |(it, at)| it.missed[*at] as f64,
            ),
            (
                "millstream_objective_missed_seconds_total",
                "The time of those requests, by cause.",
                |(it, at)| it.missed_nanos[*at] as f64 / NANOS_PER_SECOND,
            ),
        ];
        for (name, help, value) in by_cause {
            self.head(name, "counter", help);
            for ((labels, it), cause) in
                all().flat_map(|it| DelayCause::ALL.map(|cause| (it.clone(), cause)))
            {
                let labels = format!("{{{labels},cause=\"{}\"}}", cause.name());
                self.sample(name, &labels, value(&(*it, cause as usize)));
            }
        }
        let gauges: [Column<ObjectiveStanding, f64>; 3] = [
            (
                "millstream_objective_attainment_ratio",
                "Requests of the last hour that met the limit.",
                |it| it.hour.attainment().unwrap_or(1.0),
            ),
            (
                "millstream_objective_budget_left_ratio",
                "Allowed misses of the last hour that are unused.",
                ObjectiveStanding::budget_left,
            ),
            (
                "millstream_objective_burn_rate",
                "Misses of the last minute, per allowed miss.",
                ObjectiveStanding::burn_rate,
            ),
        ];
        for (name, help, value) in gauges {
            self.head(name, "gauge", help);
            for it in &figures.objectives {
                self.sample(
                    name,
                    &format!("{{{}}}", labels(it.topic.as_deref(), &it.objective)),
                    value(it),
                );
            }
        }
        let help = "Whether background work yields to a latency objective.";
        self.single("millstream_background_yielding", "gauge", help, u8::from(figures.is_yielding));
    }
}
