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
use super::verdict_json;
use crate::cli::failure::conclude;
use crate::cli::json::Json;
use crate::cli::output::{print, print_json};
use crate::cli::{CliError, ReportArgs, units};
use crate::client::nodes::{self, MissingEvidence};
use crate::client::{ClientError, Cluster, quorum};
use crate::insight::copy_meter::CopyMeter;
use crate::insight::doctor::ClusterTiering;
use crate::insight::overview::{Overview, by_name};
use crate::types::ColdSort as _;
use crate::verdict::Verdict;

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
/// Otherwise it is 3. It is 1 if the cluster could not be judged: no broker answers, an answer is withheld,
/// or the cluster is still forming. If ACLs hide the cluster or topics, it is 3.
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

/// The result of one check. The cluster is healthy if there are no problems and no doubts.
struct HealthReport {
    overview: Overview,
    /// Also has a line for `overview.gap`.
    problems: Vec<String>,
    doubts: Vec<MissingEvidence>,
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
            Ok(verdict) if verdict.doubts.iter().any(|it| it.is_denial) => None,
            Ok(verdict) => {
                verdict.problems.first().or(verdict.doubts.first().map(|it| &it.reason)).cloned()
            }
            Err(error) if error.is_denial() => None,
            Err(error) => Some(error.cause()),
        };
        let Some(obstacle) = obstacle.filter(|_| begun.elapsed() < limit) else {
            return report(&verdict, args.report.json);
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

fn report(verdict: &Result<HealthReport, ClientError>, json: bool) -> Result<(), CliError> {
    let (problems, doubts) = match verdict {
        Ok(it) => (it.problems.clone(), it.doubts.iter().map(|it| it.reason.clone()).collect()),
        Err(error) => (vec![error.cause()], vec![error.to_string()]),
    };
    let overview = verdict.as_ref().ok().map(|verdict| &verdict.overview);
    let has_gap = overview.is_some_and(|it| it.gap.is_some());
    let has_failed = overview.is_some() && problems.len() > usize::from(has_gap);
    let result = Verdict::of(has_failed, &doubts);
    let tiering = verdict.as_ref().ok().map(|verdict| &verdict.tiering);
    let warnings = verdict.iter().flat_map(|verdict| &verdict.warnings);
    let notes = warnings.clone().map(|warning| format!("warning: {warning}"));
    let notes = notes.chain(tiering.and_then(ClusterTiering::summary));
    let notes: String = notes.map(|it| it.replace(char::is_control, "\u{fffd}") + "\n").collect();
    let printed = match overview {
        _ if json => print_json(&Json::object([
            ("healthy", Json::Bool(result == Verdict::Passed)),
            ("verdict", verdict_json(result)),
            ("unknown", Json::list(doubts.iter().map(Json::text))),
            ("problems", Json::list(problems.iter().map(Json::text))),
            ("controller", overview.and_then(|it| it.status.controller).into()),
            ("partitions", overview.map(partition_counts).into()),
            ("warnings", Json::list(warnings.map(Json::text))),
            ("upload_lag_ms", tiering.and_then(ClusterTiering::upload_lag_millis).into()),
            ("backup_age_ms", tiering.and_then(ClusterTiering::backup_age_millis).into()),
        ])),
        Some(overview) if result == Verdict::Passed => print(format!(
            "healthy: {} up, {} in sync\n{notes}",
            units::count(overview.status.nodes.len() as u64, "node"),
            units::count(overview.partitions.len() as u64, "partition")
        )),
        Some(_) if has_failed => {
            let unchecked =
                doubts.iter().skip(has_gap.into()).map(|it| format!("not checked: {it}"));
            let lines: Vec<String> = problems.iter().cloned().chain(unchecked).collect();
            print(format!("not healthy:\n  {}\n{notes}", lines.join("\n  ")))
        }
        Some(_) if has_gap => print(format!("{result}:\n  {}\n{notes}", doubts.join("\n  "))),
        _ => print(notes),
    };
    // Scripts rely on exit code 3 for a cluster that ACLs hide.
    conclude(has_failed || has_gap, &doubts, printed)
}

fn check(cluster: &mut Cluster) -> Result<HealthReport, ClientError> {
    let mut overview = Overview::gather(cluster, CopyMeter::default())?;
    let mut problems = overview.node_problems();
    if overview.status.controller.is_none() {
        let problem =
            "there is no controller: a majority of the voters must be running and connected";
        problems.insert(0, problem.to_owned());
    }
    let mut doubts = overview.doubts();
    if problems.is_empty() && overview.ailing.is_empty() {
        let cluster = &mut nodes::impatient(cluster);
        let confirmed =
            await_catch_up(cluster, &overview).and_then(|()| compare_views(cluster, &mut overview));
        problems.extend(confirmed.err());
    }
    problems.extend(partition_problem(&overview));
    let (tiering, unanswered) = ClusterTiering::gather(cluster, &overview);
    doubts.extend(unanswered.into_iter().filter(|it| !it.is_denial || overview.gap.is_none()));
    problems.extend(tiering.obstacles().into_iter().map(|it| it.finding));
    let mut warnings: Vec<String> = tiering.findings().into_iter().map(|it| it.finding).collect();
    warnings.extend(overview.missing_member().filter(|_| !overview.is_new()));
    warnings.extend(unknown_roles(&overview));
    Ok(HealthReport { overview, problems, doubts, tiering, warnings })
}

/// A voter that runs without the controller role shows only in its settings. This is a warning,
/// because the check must pass for a user who has only DESCRIBE.
fn unknown_roles(overview: &Overview) -> Option<String> {
    let nodes = overview.status.nodes.iter().filter(|node| {
        node.is_broker
            && overview.voter(node.id).is_some()
            && overview.status.controller != Some(node.id)
            && node.details.as_ref().is_ok_and(|it| it.has_controller_role.is_none())
    });
    let ids: Vec<i32> = nodes.map(|node| node.id).collect();
    (!ids.is_empty()).then(|| {
        let ids = units::ids(&ids);
        format!(
            "process.roles of voter {ids} is not checked without DESCRIBE_CONFIGS on the cluster"
        )
    })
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
    let brokers = overview.status.nodes.iter().filter(|node| node.is_broker);
    for node in brokers.clone() {
        let down = |error: ClientError| format!("node {} is down: {}", node.id, error.cause());
        let mut broker = cluster.only_at(&node.address).map_err(down)?;
        let partitions = by_name(broker.topics().map_err(down)?);
        let registered = nodes::registered(&mut broker).map_err(down)?;
        let states = registered.iter().map(|(id, it)| (*id, it.is_fenced));
        if !states.eq(brokers.clone().map(|it| (it.id, false))) {
            return Err("a broker has joined or left during the check".to_owned());
        }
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
    topics.cold_sort_by_key(|topic| (overview.is_internal(topic), *topic));
    topics.dedup();
    if topics.len() > NAMED_MAX {
        topics.truncate(NAMED_MAX);
        topics.push("...");
    }
    (!topics.is_empty())
        .then(|| format!("partitions: {} (in {})", overview.counts(), topics.join(", ")))
}
