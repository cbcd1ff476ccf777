//! `millstream migrate check`.

mod certificates;
mod cluster;
mod described;
mod node;

use clap::Args;

use super::stopped::NodeArgs;
use super::{Product, list_obstacles, obstacles_json};
use crate::cli::json::Json;
use crate::cli::output::{print, print_json};
use crate::cli::{CliError, ReportArgs, units};
use crate::migration::Obstacle;

/// Say what stands in the way of a move, and the command that cures it
///
/// Without a path it asks a running cluster, and reads the first batch of each partition. With the settings or the
/// directories of a stopped node, it reads every batch of that node; while the node runs, only its settings.
/// The exit code is 3 if there are obstacles.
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
}

pub(super) fn run(args: &MigrationCheckArgs) -> Result<(), CliError> {
    let CheckReport { target, subject, obstacles, warnings } = match args.node.is_given() {
        true => node::check(&args.node, args.to)?,
        false => cluster::check(
            &mut args.report.bootstrap.cluster()?,
            args.to.unwrap_or(Product::Millstream),
        )?,
    };
    if args.report.json {
        print_json(&Json::object([
            ("to", target.json()),
            ("checked", Json::text(subject)),
            ("ready", Json::Bool(obstacles.is_empty())),
            ("obstacles", obstacles_json(&obstacles)),
            ("warnings", obstacles_json(&warnings)),
        ]))?;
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
        let verdict = if obstacles.is_empty() { "ready" } else { "not ready" };
        print(format!("{text}\n{verdict} for {}\n", target.name()))?;
    }
    if obstacles.is_empty() { Ok(()) } else { Err(CliError::Refuted) }
}
