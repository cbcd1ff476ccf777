//! `millstream migrate status`.

use clap::Args;

use super::Product;
use super::fleet::{Fleet, FleetNode};
use crate::cli::json::Json;
use crate::cli::output::{print, print_json};
use crate::cli::table::Table;
use crate::cli::{CliError, ReportArgs, stalls, units};
use crate::client::visibility;

/// Show which node runs which program, and what is left to move
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream migrate status
  millstream migrate status --to kafka --json")]
pub(super) struct MigrationStatusArgs {
    /// The program that all nodes are to run
    #[arg(long, value_name = "PROGRAM", default_value = "millstream")]
    to: Product,
    #[command(flatten)]
    report: ReportArgs,
}

pub(super) fn run(args: &MigrationStatusArgs) -> Result<(), CliError> {
    let cluster = &mut args.report.bootstrap.cluster()?;
    let mut fleet = Fleet::gather(cluster, args.to)?;
    visibility::require_complete(fleet.overview.gap)?;
    fleet.overview.measure_again(cluster);
    let (overview, left) = (&fleet.overview, Vec::from_iter(fleet.left().map(|node| node.id)));
    let replicas: usize = fleet.left().map(|node| node.replicas).sum();
    if args.report.json {
        return print_json(&Json::object([
            ("to", args.to.json()),
            ("nodes", Json::list(fleet.nodes.iter().map(FleetNode::json))),
            ("controller", overview.status.controller.into()),
            ("nodes_left", Json::ids(&left)),
            ("replicas_left", replicas.into()),
            ("partitions_moving", overview.moves.len().into()),
            ("stalled_moves", stalls::json(&overview.stalls)),
            ("unhealthy_partitions", overview.ailing.len().into()),
            ("kafka_release_min", Json::text(fleet.kafka_release_min())),
        ]));
    }
    let mut table = Table::new(&["NODE", "ADDRESS", "ROLES", "RUNS", "REPLICAS"]);
    let mut notes = String::new();
    for node in &fleet.nodes {
        let FleetNode { id, address, replicas, software, .. } = node;
        let is_active = overview.status.controller == Some(*id) && node.is_voter;
        let roles = node.roles() + if is_active { " (active)" } else { "" };
        let runs = node.program("unknown");
        table.row(vec![id.to_string(), address.clone(), roles, runs, replicas.to_string()]);
        if let Err(error) = software {
            notes += &format!("node {id} cannot be asked: {error}\n");
        }
    }
    notes += &format!(
        "{}: {}\n",
        units::count(overview.partitions.len() as u64, "partition"),
        overview.counts()
    );
    if !overview.moves.is_empty() {
        let count = units::count(overview.moves.len() as u64, "partition");
        notes += &stalls::progress(&count, &overview.meter, &overview.stalls);
    }
    let target = args.to.name();
    notes += &match left.is_empty() {
        true => format!("all nodes run {target}\n"),
        false => format!(
            "left to move to {target}: {} ({}) with {}; `millstream migrate plan --to {}` has the steps\n",
            units::count(left.len() as u64, "node"),
            units::ids(&left),
            units::count(replicas as u64, "replica"),
            target.to_lowercase()
        ),
    };
    print(format!("{}\n{notes}", table.render(0)))
}
