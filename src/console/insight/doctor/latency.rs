//! Findings about latency objectives.

use super::Severity::{Problem, Warning};
use super::{Diagnosis, Evidence};
use crate::insight::objectives::{DelayShare, is_burning, subject};
use crate::runtime::ObjectiveStanding;

pub(super) fn check(evidence: &Evidence) -> Vec<Diagnosis> {
    evidence.objectives.standings().filter_map(objective).collect()
}

fn objective(standing: &ObjectiveStanding) -> Option<Diagnosis> {
    let causes = DelayShare::all(&standing.minute);
    let main = causes.first().filter(|_| is_burning(standing))?;
    let (missed, requests) = (standing.minute.misses(), standing.minute.requests);
    let finding = format!(
        "objective {} of {} is missed by {missed} of the last minute's {requests} requests, mostly {}",
        standing.objective,
        subject(standing),
        main.explanation()
    );
    let severity = if standing.budget_left() < 0.0 { Problem } else { Warning };
    Some(severity.of("objectives", finding, main.remedy()))
}
