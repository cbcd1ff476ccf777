//! `millstream cluster health`: checks whether it is safe to stop a node.
//!
//! Metadata can be stale: the controller needs time to notice a dead node, and brokers need time to
//! hear of it. The check therefore waits for every node to catch up with the metadata log, and then
//! requests each broker's own metadata.

use core::time::Duration;
use std::thread;
use std::time::Instant;

use clap::Args;

use super::status::partition_counts;
use crate::cli::json::Json;
use crate::cli::output::{print, print_json};
use crate::cli::{CliError, ReportArgs, units};
use crate::client::{ClientError, Cluster, nodes, quorum};
use crate::insight::copy_meter::CopyMeter;
use crate::insight::doctor::ClusterTiering;
use crate::insight::overview::{Overview, by_name};

/// The pause between two checks of `--wait`.
const PAUSE: Duration = Duration::from_millis(500);
/// Time limit for nodes to catch up with the metadata log. A running node fetches twice a second.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);
const CATCH_UP_PAUSE: Duration = Duration::from_millis(100);
/// Maximum number of unhealthy topics named in the report.
const NAMED_MAX: usize = 5;

/// Check that all nodes run and all replicas are in sync, so that one node may be restarted
///
/// The exit code is 0 if there is a controller, every node answers and has the current metadata, every
/// replica is in sync, no log directory is full or offline, and no broker disagrees with its bucket.
/// Otherwise it is 3, or 1 if no broker answers.
/// A failing bucket, late uploads and an old backup are warnings, because their cure may need a restart.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream cluster health
  millstream cluster health --wait && ssh node2 systemctl restart millstream
  millstream cluster health --wait 10min --json")]
pub(super) struct HealthArgs {
    /// Check again until the cluster is healthy, for at most this long, such as 90 (seconds) or 10min
    /// [default: as long as --timeout if that is given, else without a limit]
    #[arg(long, short, value_name = "TIME", value_parser = time_limit)]
    #[allow(clippy::option_option, reason = "an option whose value may be left out")]
    wait: Option<Option<Duration>>,
    #[command(flatten)]
    report: ReportArgs,
}

fn time_limit(text: &str) -> Result<Duration, &'static str> {
    let seconds = units::with_units_resolved("wait.seconds", text).ok();
    let seconds = seconds.and_then(|seconds| seconds.parse().ok());
    seconds.map(Duration::from_secs).ok_or("write whole seconds, or a time such as 90s or 10min")
}

/// The result of one check. The cluster is healthy if there are no problems.
struct Verdict {
    overview: Overview,
    problems: Vec<String>,
    tiering: ClusterTiering,
    warnings: Vec<String>,
}

pub(super) fn run(args: &HealthArgs) -> Result<(), CliError> {
    let timeout = args.report.bootstrap.timeout.map(Duration::from_secs);
    let limit = args.wait.map_or(Duration::ZERO, |it| it.or(timeout).unwrap_or(Duration::MAX));
    let (begun, mut reported) = (Instant::now(), String::new());
    let mut cluster = args.report.bootstrap.cluster()?;
    loop {
        let verdict = check(&mut cluster);
        let obstacle = match &verdict {
            // Waiting brings no permissions.
            Ok(verdict) if verdict.overview.gap.is_some() => None,
            Ok(verdict) => verdict.problems.first().cloned(),
            Err(error) if error.is_denial() => None,
            Err(error) => Some(error.cause()),
        };
        let Some(obstacle) = obstacle.filter(|_| begun.elapsed() < limit) else {
            return report(verdict, args.report.json);
        };
        if obstacle != reported {
            eprintln!("waiting: {obstacle}");
            reported = obstacle;
        }
        thread::sleep(PAUSE);
        // Reconnect, because a stale connection to a restarted node would fail the next request.
        cluster = cluster.apart();
    }
}

fn report(verdict: Result<Verdict, ClientError>, json: bool) -> Result<(), CliError> {
    let problems = match &verdict {
        Ok(verdict) => verdict.problems.clone(),
        Err(error) => vec![error.cause()],
    };
    let overview = verdict.as_ref().ok().map(|verdict| &verdict.overview);
    let tiering = verdict.as_ref().ok().map(|verdict| &verdict.tiering);
    let warnings = verdict.iter().flat_map(|verdict| &verdict.warnings);
    let notes = warnings.clone().map(|warning| format!("warning: {warning}"));
    let notes = notes.chain(tiering.and_then(ClusterTiering::summary));
    let notes: String = notes.map(|it| it.replace(char::is_control, "\u{fffd}") + "\n").collect();
    let printed = match overview {
        _ if json => print_json(&Json::object([
            ("healthy", Json::Bool(problems.is_empty())),
            ("problems", Json::list(problems.iter().map(Json::text))),
            ("controller", overview.and_then(|it| it.status.controller).into()),
            ("partitions", overview.map(partition_counts).into()),
            ("warnings", Json::list(warnings.map(Json::text))),
            ("upload_lag_ms", tiering.and_then(ClusterTiering::upload_lag_millis).into()),
            ("backup_age_ms", tiering.and_then(ClusterTiering::backup_age_millis).into()),
        ])),
        Some(overview) if problems.is_empty() => print(format!(
            "healthy: {} up, {} in sync\n{notes}",
            units::count(overview.status.nodes.len() as u64, "node"),
            units::count(overview.partitions.len() as u64, "partition")
        )),
        Some(_) => print(format!("not healthy:\n  {}\n{notes}", problems.join("\n  "))),
        None => Ok(()),
    };
    // Return a failed check before any print error: a closed stdout would give exit code 0.
    verdict?;
    if problems.is_empty() { printed } else { Err(CliError::Refuted) }
}

fn check(cluster: &mut Cluster) -> Result<Verdict, ClientError> {
    let mut overview = Overview::gather(cluster, CopyMeter::default())?;
    let mut problems = overview.node_problems();
    if overview.status.controller.is_none() {
        let problem =
            "there is no controller: a majority of the voters must be running and connected";
        problems.insert(0, problem.to_owned());
    }
    if problems.is_empty() && overview.ailing.is_empty() {
        let cluster = &mut nodes::impatient(cluster);
        let confirmed =
            await_catch_up(cluster, &overview).and_then(|()| compare_views(cluster, &mut overview));
        problems.extend(confirmed.err());
    }
    problems.extend(partition_problem(&overview));
    let (tiering, mut warnings) = ClusterTiering::gather(cluster, &overview);
    problems.extend(tiering.obstacles().into_iter().map(|it| it.finding));
    warnings.extend(tiering.findings().into_iter().map(|it| it.finding));
    Ok(Verdict { overview, problems, tiering, warnings })
}

/// Waits until every node has fetched the metadata that the controller had when the check began.
fn await_catch_up(cluster: &mut Cluster, overview: &Overview) -> Result<(), String> {
    // A ZooKeeper-based cluster has no quorum.
    let Some(before) = &overview.status.quorum else { return Ok(()) };
    let begun = Instant::now();
    loop {
        let now = quorum::describe(cluster).map_err(|error| error.cause())?;
        if now.epoch != before.epoch {
            return Err("the controller has changed during the check".to_owned());
        }
        let mut nodes = overview.status.nodes.iter().map(|node| node.id);
        match nodes.find(|node| !now.has_caught_up(*node, before.now_ms)) {
            None => return Ok(()),
            Some(node) if begun.elapsed() >= CATCH_UP_MAX => {
                return Err(format!(
                    "node {node} does not have the current metadata: it is down, still catching up, \
                     or cut off from the controller"
                ));
            }
            Some(_) => thread::sleep(CATCH_UP_PAUSE),
        }
    }
}

/// Requests every broker's own metadata. The first response that shows an unhealthy partition
/// replaces the partitions in `overview`.
///
/// This detects a broker that has just restarted: it serves requests only after it has learned
/// which in-sync replica sets it was dropped from.
fn compare_views(cluster: &Cluster, overview: &mut Overview) -> Result<(), String> {
    for node in overview.status.nodes.iter().filter(|node| node.is_broker) {
        let topics = cluster.only_at(&node.address).and_then(|mut broker| broker.topics());
        let down = |error: ClientError| format!("node {} is down: {}", node.id, error.cause());
        let partitions = by_name(topics.map_err(down)?);
        let ailing = overview.ailing_among(&partitions);
        if !ailing.is_empty() {
            (overview.partitions, overview.ailing) = (partitions, ailing);
            break;
        }
    }
    Ok(())
}

fn partition_problem(overview: &Overview) -> Option<String> {
    let mut topics: Vec<&str> = overview.ailing.iter().map(|(_, (topic, _))| &**topic).collect();
    topics.sort_unstable_by_key(|topic| (overview.is_internal(topic), *topic));
    topics.dedup();
    if topics.len() > NAMED_MAX {
        topics.truncate(NAMED_MAX);
        topics.push("...");
    }
    (!topics.is_empty())
        .then(|| format!("partitions: {} (in {})", overview.counts(), topics.join(", ")))
}
