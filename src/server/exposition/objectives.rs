//! Metrics of latency objectives.

use super::{NANOS_PER_SECOND, Page};
use crate::figures::{BrokerPulse, ObjectiveFigures, ObjectiveStanding};
use crate::metrics::{Attainment, DelayCause};

/// The labels of an objective, without braces. Neither value can contain a character that needs an
/// escape.
fn labels(topic: Option<&str>, objective: &str) -> String {
    format!("topic=\"{}\",objective=\"{objective}\"", topic.unwrap_or_default())
}

pub(super) fn write(page: &mut Page, pulse: &BrokerPulse, figures: &ObjectiveFigures) {
    let all = || {
        pulse.objectives.iter().map(|((topic, text), (_, it))| (labels(topic.as_deref(), text), it))
    };
    let name = "millstream_objective_requests_total";
    page.head(name, "counter", "Produce requests that were held against a latency objective.");
    all().for_each(|(labels, it)| page.sample(name, &format!("{{{labels}}}"), it.requests));
    let by_cause = |value: fn(&Attainment, usize) -> f64| {
        all().flat_map(move |(labels, it)| {
            let labels = |cause: DelayCause| format!("{{{labels},cause=\"{}\"}}", cause.name());
            DelayCause::ALL.map(|cause| (labels(cause), value(it, cause as usize)))
        })
    };
    let help = "Requests that missed it, by their main cause.";
    page.family("millstream_objective_missed_total", help, by_cause(|it, at| it.missed[at] as f64));
    let help = "The time of those requests, by cause.";
    let seconds = by_cause(|it, at| it.missed_nanos[at] as f64 / NANOS_PER_SECOND);
    page.family("millstream_objective_missed_seconds_total", help, seconds);
    let mut gauge = |name, help, value: fn(&ObjectiveStanding) -> f64| {
        let samples = figures
            .objectives
            .iter()
            .map(|it| (format!("{{{}}}", labels(it.topic.as_deref(), &it.objective)), value(it)));
        page.family(name, help, samples);
    };
    let help = "Requests of the last hour that met the limit.";
    gauge("millstream_objective_attainment_ratio", help, |it| it.hour.attainment().unwrap_or(1.0));
    let help = "Allowed misses of the last hour that are unused.";
    gauge("millstream_objective_budget_left_ratio", help, ObjectiveStanding::budget_left);
    let help = "Misses of the last minute, per allowed miss.";
    gauge("millstream_objective_burn_rate", help, ObjectiveStanding::burn_rate);
    let help = "Whether background work yields to a latency objective.";
    page.single("millstream_background_yielding", help, u8::from(figures.is_yielding));
}
