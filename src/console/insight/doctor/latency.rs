//! Findings about slow disks and latency objectives.

use super::Severity::{Problem, Warning};
use super::{Diagnosis, Evidence};
use crate::insight::objectives::{DelayShare, is_burning, subject, unit};
use crate::runtime::ObjectiveStanding;

pub(super) fn check(evidence: &Evidence) -> Vec<Diagnosis> {
    let disks = evidence.slow_directories.iter().map(|(node, path)| slow_disk(*node, path));
    let pausing = evidence.pausing_directories.iter().map(|(node, path)| pausing_disk(*node, path));
    disks.chain(pausing).chain(evidence.objectives.standings().filter_map(objective)).collect()
}

fn slow_disk(node: i32, path: &str) -> Diagnosis {
    let finding = format!(
        "log directory {path} of node {node} is on a slow or hung disk, so its replicas give way"
    );
    let remedy = "check the device, its limits and its other users: the replicas return by \
                  themselves once it is as fast as the others";
    Problem.of("disks", finding, remedy)
}

fn pausing_disk(node: i32, path: &str) -> Diagnosis {
    let finding = format!(
        "log directory {path} of node {node} is on a disk that pauses: writes have waited 100 ms or \
         more several times in the last minute"
    );
    let remedy = "check the device, its limits and its other users: clients will wait for it once \
                  another replica is away";
    Warning.of("disks", finding, remedy)
}

fn objective(standing: &ObjectiveStanding) -> Option<Diagnosis> {
    let causes = DelayShare::all(&standing.minute);
    let main = causes.first().filter(|_| is_burning(standing))?;
    let (missed, requests) = (standing.minute.misses(), standing.minute.requests);
    let culprit = standing.minute.culprits.iter().find(|it| it.culprit.cause == main.cause);
    let culprit = culprit.map_or(String::new(), |it| format!(" ({})", it.culprit));
    let unit = unit(standing);
    let finding = format!(
        "objective {} of {} is missed by {missed} of the last minute's {requests} {unit}s, mostly {}{culprit}",
        standing.objective,
        subject(standing),
        main.explanation()
    );
    let severity = if standing.budget_left() < 0.0 { Problem } else { Warning };
    Some(severity.of("objectives", finding, main.remedy()))
}
