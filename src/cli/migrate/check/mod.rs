//! `millstream migrate check`.

mod certificates;
mod cluster;
mod described;
mod node;

use clap::Args;

use super::stopped::NodeArgs;
use super::{Product, list_obstacles, obstacles_json};
use crate::cli::cluster::verdict_json;
use crate::cli::failure::conclude;
use crate::cli::json::Json;
use crate::cli::output::{print, print_json};
use crate::cli::{CliError, ReportArgs, units};
use crate::migration::Obstacle;
use crate::verdict::Verdict;

/// Say what stands in the way of a move, and the command that cures it
///
/// Without a path it asks a running cluster, and reads the first batch of each partition. With the settings or the
/// directories of a stopped node, it reads every batch of that node; while the node runs, only its settings.
/// The exit code is 3 if there are obstacles, and otherwise 1 if a node or a topic could not be checked.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream migrate check --bootstrap kafka1:9092
  millstream migrate check --to kafka --json
  millstream migrate check --config server.properties    on a stopped node")]
pub(super) struct MigrationCheckArgs {
    #[command(flatten)]
    node: NodeArgs,
    /// The program that the cluster is to run [default: millstream; kafka for Millstream's directories]
    #[arg(long, value_name = "PROGRAM")]
    to: Option<Product>,
    #[command(flatten)]
    report: ReportArgs,
}

struct CheckReport {
    target: Product,
    /// One line about the cluster or node that was checked.
    subject: String,
    obstacles: Vec<Obstacle>,
    /// The move works despite these, but clients notice it.
    warnings: Vec<Obstacle>,
    /// The parts that could not be checked, each with the reason.
    doubts: Vec<String>,
    /// Set if ACLs hide a part of the cluster. One of the obstacles then says only that.
    has_gap: bool,
}

impl CheckReport {
    fn new(target: Product, subject: String) -> Self {
        let (obstacles, warnings, doubts) = Default::default();
        Self { target, subject, obstacles, warnings, doubts, has_gap: false }
    }
}

pub(super) fn run(args: &MigrationCheckArgs) -> Result<(), CliError> {
    let target = args.to.unwrap_or(Product::Millstream);
    let report = match args.node.is_given() {
        true => node::check(&args.node, args.to),
        false => cluster::check(&mut args.report.bootstrap.cluster()?, target),
    };
    let CheckReport { target, subject, obstacles, warnings, doubts, has_gap } = match report {
        Ok(report) => report,
        Err(error) if args.report.json => CheckReport {
            doubts: vec![error.to_string()],
            ..CheckReport::new(target, "nothing".to_owned())
        },
        Err(error) => return Err(CliError::Unjudged(vec![error.to_string()])),
    };
    let verdict = Verdict::of(obstacles.len() > usize::from(has_gap), &doubts);
    let printed = if args.report.json {
        print_json(&Json::object([
            ("to", target.json()),
            ("checked", Json::text(subject)),
            ("ready", Json::Bool(verdict == Verdict::Passed)),
            ("verdict", verdict_json(verdict)),
            ("unknown", Json::list(doubts.iter().map(Json::text))),
            ("obstacles", obstacles_json(&obstacles)),
            ("warnings", obstacles_json(&warnings)),
        ]))
    } else {
        let mut text = format!("{subject}\n");
        for (list, noun) in [(&warnings, "warning"), (&obstacles, "obstacle")] {
            if !list.is_empty() {
                text += &format!(
                    "\n{}:\n{}",
                    units::count(list.len() as u64, noun),
                    list_obstacles(list)
                );
            }
        }
        let name = target.name();
        print(match verdict {
            Verdict::Passed => format!("{text}\nready for {name}\n"),
            Verdict::Unknown => format!("{text}\nthe move to {name} {verdict}\n"),
            Verdict::Failed => format!("{text}\nnot ready for {name}\n"),
        })
    };
    conclude(!obstacles.is_empty(), &doubts, printed)
}
