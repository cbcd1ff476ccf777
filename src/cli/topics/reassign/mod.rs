//! `millstream topics reassign`.

mod plan_file;
mod weighing;

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;

use self::weighing::Measure;
use super::{check_partitions, with_remedy};
use crate::cli::moves::{self, MoveOptions};
use crate::cli::names::TopicsArg;
use crate::cli::output::print;
use crate::cli::question::Consent;
use crate::cli::{Bootstrap, CliError, units};
use crate::client::reassignments::{self, ReplicaMove};
use crate::client::visibility::all_topics;
use crate::client::{Cluster, TopicInfo};

/// Move partitions to other brokers
///
/// Spreads replicas and leaders evenly over the brokers and their racks, and copies as little as it can.
/// Without --execute it only shows the plan. Clients keep working during the moves.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream topics reassign --all
  millstream topics reassign --all --replication-factor 3 --throttle 50MiB --execute
  millstream topics reassign --all --by bytes --save-plan plan.json
  millstream topics reassign --plan plan.json --save-rollback back.json --execute
  millstream topics reassign visits --to 4,5,6 --execute
  millstream topics reassign visits --partition 0 --replicas 2,3,1 --execute
  millstream topics reassign visits --cancel")]
pub(super) struct ReassignArgs {
    #[command(flatten)]
    topics: TopicsArg,
    /// All topics, also the internal ones
    #[arg(long, conflicts_with_all = ["names", "topic"])]
    all: bool,
    /// Only this partition; may be given several times
    #[arg(long, value_name = "N", conflicts_with = "all")]
    partition: Vec<i32>,
    /// Use only these brokers, comma-separated [default: all that run and are not cordoned]
    #[arg(long, value_name = "NODES", value_delimiter = ',')]
    to: Vec<i32>,
    /// Also change the number of replicas
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    replication_factor: Option<u16>,
    /// Exactly these replicas, comma-separated; the first is the preferred leader
    #[arg(long, value_name = "NODES", value_delimiter = ',', conflicts_with_all = ["to", "replication_factor"])]
    replicas: Vec<i32>,
    /// What to even out between the brokers
    #[arg(long, value_name = "MEASURE", default_value = "count", conflicts_with = "replicas")]
    by: Measure,
    /// Take the moves from a JSON file of --save-plan or kafka-reassign-partitions.sh
    #[arg(long, value_name = "FILE", conflicts_with_all = CHOOSING)]
    plan: Option<PathBuf>,
    /// Write the moves to this file, in the JSON of kafka-reassign-partitions.sh
    #[arg(long, value_name = "FILE")]
    save_plan: Option<PathBuf>,
    /// Write the plan that undoes the moves to this file
    #[arg(long, value_name = "FILE")]
    save_rollback: Option<PathBuf>,
    /// Start the moves, and wait until they are complete
    #[arg(long, conflicts_with = "dry_run")]
    execute: bool,
    /// Follow the moves in progress, and remove their throttle at the end; --throttle changes it
    #[arg(long, conflicts_with_all = PLANNING)]
    wait: bool,
    /// Cancel the moves in progress, and remove their throttle
    #[arg(long, conflicts_with_all = PLANNING, conflicts_with_all = ["wait", "throttle"])]
    cancel: bool,
    #[command(flatten)]
    options: MoveOptions,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

/// The options that describe new moves, and therefore conflict with `--wait` and `--cancel`.
const PLANNING: [&str; 8] = [
    "to",
    "replication_factor",
    "replicas",
    "by",
    "save_plan",
    "save_rollback",
    "dry_run",
    "no_wait",
];
/// The options that choose partitions and brokers, which a plan file does itself.
const CHOOSING: [&str; 8] =
    ["names", "topic", "all", "partition", "to", "replication_factor", "replicas", "by"];

pub(super) fn run(args: &ReassignArgs) -> Result<(), CliError> {
    let wanted = args.plan.as_deref().map(plan_file::read).transpose()?;
    let cluster = &mut args.bootstrap.cluster()?;
    let topics = match &wanted {
        Some(wanted) => plan_file::select(wanted, cluster.topics()?)?,
        None => select(args, cluster)?,
    };
    if args.wait || args.cancel {
        return attend(args, cluster, topics);
    }
    let planned = match &wanted {
        Some(wanted) => plan_file::moves(cluster, wanted, topics)?,
        None => plan(args, cluster, topics)?,
    };
    if let Some(path) = &args.save_plan {
        plan_file::save_plan(path, &planned)?;
    }
    if let Some(path) = &args.save_rollback {
        plan_file::save_rollback(path, &planned)?;
    }
    let options = MoveOptions { dry_run: !args.execute, consent: Consent::GIVEN, ..args.options };
    options.carry_out(cluster, &planned)?;
    if !args.execute && !planned.is_empty() {
        eprintln!("nothing was changed: --execute starts the moves");
    }
    Ok(())
}

fn plan(
    args: &ReassignArgs,
    cluster: &mut Cluster,
    topics: Vec<TopicInfo>,
) -> Result<Vec<ReplicaMove>, CliError> {
    let mut goal = moves::open_goal(cluster)?;
    let named = [&args.to[..], &args.replicas].concat();
    let running = cluster.brokers()?;
    let down: Vec<i32> = named.iter().copied().filter(|node| !running.contains_key(node)).collect();
    if let Some(node) = down.iter().find(|node| !may_keep(args, &topics, **node)) {
        let running = units::ids(running.keys());
        bail!(
            "broker {node} is unknown or down, so it can keep replicas but not get any: choose from \
             {running}"
        );
    }
    if BTreeSet::from_iter(&named).len() < named.len() {
        bail!("{}: name each broker once", units::ids(&named));
    }
    for node in &down {
        eprintln!("millstream: broker {node} is down: it keeps replicas, and gets no new ones");
    }
    if !args.to.is_empty() {
        goal.targets = args.to.iter().copied().filter(|node| !down.contains(node)).collect();
        let used = topics.iter().flat_map(|topic| &topic.partitions).flat_map(|it| &it.replicas);
        goal.leaving = used.copied().filter(|node| !args.to.contains(node)).collect();
    }
    (goal.replication_factor, goal.balances) = (args.replication_factor.map(usize::from), true);
    if !args.replicas.is_empty() {
        let all = moves::by_name(moves::settled(cluster, topics)?);
        let others = all.into_iter().filter(|it| it.1.replicas != args.replicas);
        let moved = others.map(|(partition, it)| ReplicaMove {
            partition,
            from: it.replicas,
            to: named.clone(),
        });
        return Ok(moved.collect());
    }
    let Some(scale) = args.by.weigh(cluster)? else { return moves::plan(cluster, &goal, topics) };
    goal.weights = Some(scale.weights_of(&topics));
    let planned = moves::plan(cluster, &goal, topics)?;
    print(scale.table(&goal.targets, &planned))?;
    Ok(planned)
}

/// Returns true if `node`, a broker that is down, is acceptable as a target because no data has to
/// be copied to it. With `--replicas` the broker must already hold every selected partition, and
/// with `--to` at least one.
fn may_keep(args: &ReassignArgs, topics: &[TopicInfo], node: i32) -> bool {
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    let mut holds = partitions.map(|info| info.replicas.contains(&node));
    if args.replicas.is_empty() { holds.any(|it| it) } else { holds.all(|it| it) }
}

fn select(args: &ReassignArgs, cluster: &mut Cluster) -> Result<Vec<TopicInfo>, CliError> {
    if args.all {
        return Ok(all_topics(cluster)?);
    }
    let mut topics = args.topics.resolve(cluster, |cluster, name| {
        cluster.topic(name, false).map_err(|error| with_remedy(name, error))
    })?;
    if topics.is_empty() {
        bail!("which topics? Name them, or add --all");
    }
    for TopicInfo { name, partitions, .. } in &mut topics {
        check_partitions(name, partitions.len(), &args.partition)?;
        partitions.retain(|info| args.partition.is_empty() || args.partition.contains(&info.index));
    }
    Ok(topics)
}

/// Waits for or cancels the pending moves.
fn attend(
    args: &ReassignArgs,
    cluster: &mut Cluster,
    topics: Vec<TopicInfo>,
) -> Result<(), CliError> {
    let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
    let (selected, mut moving) = (moves::by_name(topics), reassignments::list(cluster)?);
    moving.retain(|it| selected.contains_key(&it.partition));
    if moving.is_empty() {
        print("nothing is moving\n")?;
    } else if args.cancel {
        reassignments::cancel(cluster, &moving)?;
        print(format!("cancelled {}\n", units::count(moving.len() as u64, "move")))?;
    } else {
        args.options.set_throttle(cluster, &moving)?;
        moves::follow(cluster, &moving)?;
    }
    moves::unthrottle(cluster, names.iter())
}
