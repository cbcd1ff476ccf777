//! `millstream slo`.

use clap::Args;

use super::json::Json;
use super::output::{print, print_json};
use super::table::Table;
use super::{CliError, ReportArgs, units};
use crate::insight::objectives::{ClusterObjectives, DelayShare, is_burning, subject};
use crate::runtime::{ObjectiveStanding, ObjectiveWindow};

const NONE: &str = "no requests were measured against an objective; set one with `millstream configs set \
                    --topic TOPIC 'latency.objectives=ack.p99<5ms'`\n";

/// Show how well the latency objectives are met, and where missed requests spent their time
///
/// An objective is a value of the topic or broker setting latency.objectives, such as ack.p99<5ms. Brokers
/// measure every produce request against it. The figures are those of the last hour, and of all brokers.
#[derive(Debug, Args)]
#[command(after_help = "\
Columns:
  MET          the requests that were within the limit
  BUDGET LEFT  the part of the allowed misses that is unused; negative if the objective is missed
  BURN RATE    the last minute's misses, as a multiple of those allowed

Examples:
  millstream configs set --topic orders 'latency.objectives=ack.p99<5ms'
  millstream slo
  millstream slo --topic orders --check --json")]
pub(super) struct SloArgs {
    /// Only the objectives that are set on this topic
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Exit with code 3 if an objective has no budget left
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    report: ReportArgs,
}

/// Prints the objectives.
pub(super) fn run(args: &SloArgs) -> Result<(), CliError> {
    let cluster = &mut args.report.bootstrap.cluster()?;
    if let Some(topic) = &args.topic {
        cluster.topic(topic, false)?;
    }
    let all = ClusterObjectives::gather(cluster)?;
    all.gaps.iter().for_each(|gap| eprintln!("millstream: {gap}"));
    let chosen = all.standings().filter(|it| args.topic.is_none() || it.topic == args.topic);
    let chosen: Vec<&ObjectiveStanding> = chosen.collect();
    let printed = match args.report.json {
        true => print_json(&Json::object([
            ("objectives", Json::list(chosen.iter().copied().map(as_json))),
            ("yielding_nodes", Json::ids(&all.yielding)),
        ])),
        false => print(text(&chosen, &all.yielding)),
    };
    // A closed stdout must not hide the verdict.
    if args.check && chosen.iter().any(|it| it.budget_left() < 0.0) {
        Err(CliError::Refuted)
    } else if args.check && !all.gaps.is_empty() {
        Err(failure!("the objectives cannot be judged without all brokers"))
    } else {
        printed
    }
}

fn window_json(window: &ObjectiveWindow) -> Json {
    let cause = |it: DelayShare| {
        Json::object([
            ("cause", Json::Text(it.cause)),
            ("requests", it.requests.into()),
            ("time_share", Json::Real(it.time)),
        ])
    };
    Json::object([
        ("requests", window.requests.into()),
        ("missed", window.misses().into()),
        ("attainment", window.attainment().map_or(Json::Null, Json::Real)),
        ("causes", Json::list(DelayShare::all(window).into_iter().map(cause))),
    ])
}

fn as_json(standing: &ObjectiveStanding) -> Json {
    Json::object([
        ("topic", standing.topic.as_ref().map_or(Json::Null, Json::text)),
        ("objective", Json::text(&standing.objective)),
        ("budget_left", Json::Real(standing.budget_left())),
        ("burn_rate", Json::Real(standing.burn_rate())),
        ("hour", window_json(&standing.hour)),
        ("minute", window_json(&standing.minute)),
    ])
}

fn text(standings: &[&ObjectiveStanding], yielding: &[i32]) -> String {
    let mut table = Table::new(&[
        "TOPIC",
        "OBJECTIVE",
        "REQUESTS",
        "MISSED",
        "MET",
        "BUDGET LEFT",
        "BURN RATE",
    ]);
    for it in standings {
        table.row(vec![
            it.topic.as_deref().unwrap_or("(all others)").to_owned(),
            it.objective.clone(),
            it.hour.requests.to_string(),
            it.hour.misses().to_string(),
            // Rounding up would show 100 % beside a miss.
            it.hour
                .attainment()
                .map_or("-".to_owned(), |met| format!("{:.3} %", (met * 1e5).floor() / 1e3)),
            format!("{:.0} %", 100.0 * it.budget_left()),
            format!("{:.1}", it.burn_rate()),
        ]);
    }
    let mut text = if table.is_empty() { NONE.to_owned() } else { table.render(0) };
    text.extend(standings.iter().filter_map(|it| explanation(it)));
    if !yielding.is_empty() {
        text += &format!("\nbackground work yields on node {}\n", units::ids(yielding));
    }
    text
}

/// Explains the last minute while the objective burns, and otherwise the hour.
fn explanation(standing: &ObjectiveStanding) -> Option<String> {
    let (window, span) =
        if is_burning(standing) { (&standing.minute, "minute") } else { (&standing.hour, "hour") };
    let causes = DelayShare::all(window);
    let main = causes.first()?;
    let times = causes
        .iter()
        .filter(|it| it.time >= 0.005)
        .map(|it| format!("{} {:.0} %", it.cause, 100.0 * it.time));
    let times = Some(times.collect::<Vec<_>>().join(", ")).filter(|it| !it.is_empty());
    Some(format!(
        "\n{} of {}: {} missed it in the last {span}, mostly {}\n{}  remedy: {}\n",
        standing.objective,
        subject(standing),
        units::count(window.misses(), "request"),
        main.explanation(),
        times.map_or(String::new(), |times| format!("  their time: {times}\n")),
        main.remedy()
    ))
}
