//! Metrics of latency objectives.

use super::{NANOS_PER_SECOND, Page};
use crate::figures::{ObjectiveFigures, ObjectiveStanding, ObjectiveWindow};
use crate::metrics::DelayCause;

/// The labels of an objective, without braces. Neither value can contain a character that needs an
/// escape.
fn labels(topic: Option<&str>, objective: &str) -> String {
    format!("topic=\"{}\",objective=\"{objective}\"", topic.unwrap_or_default())
}

pub(super) fn write(page: &mut Page, figures: &ObjectiveFigures) {
    let all = || {
        figures.objectives.iter().map(|it| (labels(it.topic.as_deref(), &it.objective), &it.total))
    };
    let name = "millstream_objective_requests_total";
    page.head(name, "counter", "Produce requests or delivered records held against an objective.");
    all().for_each(|(labels, it)| page.sample(name, &format!("{{{labels}}}"), it.requests));
    let by_cause = |value: fn(&ObjectiveWindow, &str) -> Option<f64>| {
        all().flat_map(move |(labels, it)| {
            let labels = |cause: DelayCause| format!("{{{labels},cause=\"{}\"}}", cause.name());
            DelayCause::ALL.map(|cause| (labels(cause), value(it, cause.name()).unwrap_or(0.0)))
        })
    };
    let help = "Requests that missed it, by their main cause.";
    page.family(
        "millstream_objective_missed_total",
        help,
        by_cause(|it, cause| Some(*it.missed.get(cause)? as f64)),
    );
    let help = "The time of those requests, by cause.";
    let seconds =
        by_cause(|it, cause| Some(*it.missed_nanos.get(cause)? as f64 / NANOS_PER_SECOND));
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
