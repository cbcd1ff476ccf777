//! `millstream topics alter`.

use clap::Args;

use super::with_remedy;
use crate::cli::moves::{self, MoveOptions};
use crate::cli::names::TopicArg;
use crate::cli::output::print;
use crate::cli::{Bootstrap, CliError, units};
use crate::client::admin::add_partitions;

/// Add partitions to a topic, or change its number of replicas
///
/// With more partitions, records with a key may go to another partition than before. New replicas are
/// copied while clients keep working.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream topics alter visits --partitions 12
  millstream topics alter visits --replication-factor 3 --throttle 50MiB")]
pub(super) struct AlterArgs {
    #[command(flatten)]
    topic: TopicArg,
    /// The new number of partitions, all together
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i32).range(1..),
        required_unless_present = "replication_factor", conflicts_with_all = ["dry_run", "no_wait"])]
    partitions: Option<i32>,
    /// The new number of replicas of each partition
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    replication_factor: Option<u16>,
    #[command(flatten)]
    options: MoveOptions,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

pub(super) fn run(args: &AlterArgs) -> Result<(), CliError> {
    let (cluster, name) = (&mut args.bootstrap.cluster()?, args.topic.name());
    if let Some(replicas) = args.replication_factor {
        let topic = cluster.topic(name, false).map_err(|error| with_remedy(name, error))?;
        let mut goal = moves::open_goal(cluster)?;
        goal.replication_factor = Some(replicas.into());
        let planned = moves::plan(cluster, &goal, vec![topic])?;
        args.options.carry_out(cluster, &planned)?;
        if args.options.completes() {
            args.options.follow_earlier(cluster, |it| it.partition.0 == name)?;
            print(format!("topic {name} has {}\n", units::count(replicas.into(), "replica")))?;
        }
    }
    if let Some(partitions) = args.partitions {
        add_partitions(cluster, name, partitions).map_err(|error| with_remedy(name, error))?;
        print(format!("topic {name} has {partitions} partitions\n"))?;
    }
    Ok(())
}
