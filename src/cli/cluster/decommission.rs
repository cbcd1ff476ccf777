//! `millstream cluster decommission`: `drain`, `remove-voter` and `unregister` in one command.

use core::time::Duration;
use std::thread;

use clap::Args;

use super::{brokers, voters};
use crate::cli::moves::{self, MoveOptions};
use crate::cli::output::print;
use crate::cli::{Bootstrap, CliError, units};
use crate::client::reassignments::THROTTLED;
use crate::client::visibility::all_topics;
use crate::client::{Cluster, configs, features, nodes, quorum};
use crate::metadata::KRAFT_VERSION;
use crate::types::ColdSort as _;

const PAUSE: Duration = Duration::from_millis(300);

/// Remove nodes from the cluster permanently
///
/// It moves their replicas to the other brokers, takes them out of the quorum, waits until you have stopped
/// them, and unregisters them. A node may be running or dead. If the command is interrupted, or returns early
/// because of --no-wait, run it again: it continues with the step that is left.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream cluster decommission 4 --dry-run
  millstream cluster decommission 4 5 --throttle 50MiB")]
pub(super) struct DecommissionArgs {
    /// The node ids
    #[arg(required = true)]
    node: Vec<i32>,
    #[command(flatten)]
    options: MoveOptions,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

pub(super) fn run(args: &DecommissionArgs) -> Result<(), CliError> {
    let (cluster, options) = (&mut args.bootstrap.cluster()?, args.options);
    let voters = leaving_voters(cluster, &args.node)?;
    let brokers = leaving_brokers(cluster, &args.node, &voters)?;
    if !options.dry_run {
        options.consent.ask(&format!("remove node {} permanently", units::ids(&args.node)))?;
    }
    let is_drained = brokers.is_empty() || brokers::move_replicas_off(cluster, &brokers, options)?;
    if options.dry_run {
        let steps = [("remove voter", &voters), ("unregister broker", &brokers)];
        let mut steps = steps.into_iter().filter(|(_, nodes)| !nodes.is_empty());
        return steps
            .try_for_each(|(step, it)| print(format!("would {step} {}\n", units::ids(it))));
    }
    if !is_drained {
        return print("run this command again when the moves are complete\n");
    }
    if options.throttle.is_some() {
        // An earlier run may have left its throttle behind.
        let topics = all_topics(cluster)?;
        let mut throttled = configs::readable_topic_values(cluster, &topics, THROTTLED[0])?;
        throttled.retain(|_, replicas| !replicas.is_empty() && replicas != "*");
        moves::unthrottle(cluster, throttled.keys())?;
    }
    voters.iter().try_for_each(|node| voters::remove_voter(cluster, *node))?;
    if !await_stop(cluster, &brokers, options.no_wait)? {
        return Ok(());
    }
    for node in &brokers {
        brokers::remove_registration(cluster, *node)?;
    }
    for node in voters.iter().filter(|node| !brokers.contains(node)) {
        print(format!("stop node {node} if it still runs\n"))?;
    }
    print(format!("node {} left the cluster\n", units::ids(&args.node)))
}

/// Returns the voters among `nodes`. Fails if they could not be removed, so that no replica is moved
/// in vain.
fn leaving_voters(cluster: &mut Cluster, nodes: &[i32]) -> Result<Vec<i32>, CliError> {
    let mut quorum = cluster.through_failover(quorum::describe)?;
    let mut leaving: Vec<_> = quorum.voters.iter().filter(|it| nodes.contains(&it.node)).collect();
    // Dead voters go first, which keeps the majority. The leader goes last, which saves elections.
    leaving.cold_sort_by_key(|it| (it.is_running(), it.node == quorum.leader));
    let leaving: Vec<i32> = leaving.into_iter().map(|it| it.node).collect();
    for node in &leaving {
        voters::removable(&quorum, *node)?;
        quorum.voters.retain(|voter| voter.node != *node);
    }
    let Some(first) = leaving.first() else { return Ok(leaving) };
    if features::describe(cluster)?.get(KRAFT_VERSION).is_none_or(|it| it.finalized == 0) {
        bail!(
            "node {first} is a voter, and this cluster cannot change its voters: it needs \
             {KRAFT_VERSION} 1. `millstream cluster drain {first}` only moves its replicas"
        );
    }
    Ok(leaving)
}

/// Returns the nodes that are registered as brokers or still hold replicas.
fn leaving_brokers(
    cluster: &mut Cluster,
    nodes: &[i32],
    voters: &[i32],
) -> Result<Vec<i32>, CliError> {
    let (registered, topics) = (nodes::registered(cluster)?, all_topics(cluster)?);
    let mut leaving = Vec::new();
    for &node in nodes {
        if registered.contains_key(&node) || brokers::replicas_on(&topics, node) > 0 {
            leaving.extend(Some(node).filter(|node| !leaving.contains(node)));
        } else if !voters.contains(&node) {
            eprintln!("millstream: node {node} is neither a broker nor a voter");
        }
    }
    if leaving.is_empty() && voters.is_empty() {
        bail!(
            "nothing to remove: the brokers are {}. Kafka before 4.0 lists no stopped brokers: use \
             `millstream cluster unregister` for those",
            units::ids(registered.keys())
        );
    }
    if registered.iter().all(|(node, broker)| broker.is_fenced || leaving.contains(node)) {
        bail!("no running broker would be left: add one first");
    }
    Ok(leaving)
}

/// Returns true once none of the brokers runs, or false at once if one does and `no_wait` is set.
fn await_stop(cluster: &mut Cluster, brokers: &[i32], no_wait: bool) -> Result<bool, CliError> {
    let mut announced = Vec::new();
    loop {
        let mut running = cluster.through_failover(nodes::registered)?;
        running.retain(|node, broker| brokers.contains(node) && !broker.is_fenced);
        let running: Vec<i32> = running.into_keys().collect();
        if running.is_empty() {
            return Ok(true);
        }
        if running != announced {
            let next = if no_wait { "and run this command again" } else { "now; waiting for that" };
            print(format!("stop node {} {next}\n", units::ids(&running)))?;
        }
        if no_wait {
            return Ok(false);
        }
        announced = running;
        thread::sleep(PAUSE);
    }
}
