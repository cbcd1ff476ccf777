//! `millstream cluster drain`, `uncordon`, `unregister` and `elect-leaders`.

use clap::Args;

use super::maintenance;
use crate::cli::moves::{self, MoveOptions};
use crate::cli::names::TopicsArg;
use crate::cli::output::print;
use crate::cli::question::Consent;
use crate::cli::{Bootstrap, CliError, units};
use crate::client::configs::{self, Resource};
use crate::client::nodes::{self, RegisteredBroker};
use crate::client::reassignments::elect_leaders;
use crate::client::visibility::all_topics;
use crate::client::{ClientError, Cluster, PartitionInfo, TopicInfo, quorum};

/// The broker setting that excludes log directories from new replica placement (KIP-1066).
const CORDON: &str = "cordoned.log.dirs";

/// Move all replicas off brokers, so that they can be removed
///
/// The brokers are cordoned first: they get no new replicas until `cluster uncordon` or `cluster unregister`.
/// A broker may be running or dead. Name all that are to go, or one gets the replicas of another. A restart
/// needs no drain: a stopping broker hands its leaderships over by itself.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream cluster drain 4 --dry-run
  millstream cluster drain 4 5 --throttle 50MiB")]
pub(super) struct DrainArgs {
    /// The node ids of the brokers
    #[arg(required = true)]
    node: Vec<i32>,
    #[command(flatten)]
    options: MoveOptions,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

/// Let drained brokers get new replicas again
///
/// It removes their setting cordoned.log.dirs. `topics reassign --all` moves partitions back to them.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  millstream cluster uncordon 4")]
pub(super) struct UncordonArgs {
    /// The node ids of the brokers
    #[arg(required = true)]
    node: Vec<i32>,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

/// Remove a drained and stopped broker from the cluster's metadata
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  millstream cluster unregister 4")]
pub(super) struct UnregisterArgs {
    /// The broker's node id
    node: i32,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

/// Make the preferred replicas the leaders, as after a restart
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream cluster elect-leaders                    all topics
  millstream cluster elect-leaders visits --unclean")]
pub(super) struct ElectArgs {
    #[command(flatten)]
    topics: TopicsArg,
    /// Instead, give offline partitions a leader that is not in sync. The records that it lacks are lost
    #[arg(long)]
    unclean: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

pub(super) fn drain(args: &DrainArgs) -> Result<(), CliError> {
    let cluster = &mut args.bootstrap.cluster()?;
    if !move_replicas_off(cluster, &args.node, args.options)? {
        return Ok(());
    }
    args.node.iter().try_for_each(|&node| {
        let voter = match is_voter(cluster, node) {
            true => format!("run `millstream cluster remove-voter {node}`, "),
            false => String::new(),
        };
        print(format!(
            "broker {node} has no replicas. To remove it, {voter}stop it, and run `millstream \
             cluster unregister {node}`\n"
        ))
    })
}

/// Cordons the brokers and moves their replicas. Returns true if none are left.
pub(super) fn move_replicas_off(
    cluster: &mut Cluster,
    nodes: &[i32],
    options: MoveOptions,
) -> Result<bool, CliError> {
    let mut topics = all_topics(cluster)?;
    for node in nodes.iter().filter(|node| replicas_on(&topics, **node) == 0) {
        find(cluster, *node)?;
    }
    let has_replicas = |topics: &[TopicInfo]| nodes.iter().any(|it| replicas_on(topics, *it) > 0);
    let mut is_cordoned = options.dry_run;
    let mut cordon_once = |cluster: &mut Cluster| match core::mem::replace(&mut is_cordoned, true) {
        true => Ok(()),
        false => cordon(cluster, nodes),
    };
    if !has_replicas(&topics) {
        cordon_once(cluster)?;
        topics = cluster.through_failover(all_topics)?;
    }
    // Repeat, since topics created before the cordon took effect may have replicas on the brokers.
    while has_replicas(&topics) {
        let mut goal = moves::open_goal(cluster)?;
        goal.targets.retain(|node| !nodes.contains(node));
        goal.leaving.extend(nodes);
        let planned = moves::plan(cluster, &goal, topics)?;
        options.carry_out_after(cluster, &planned, &mut cordon_once)?;
        if !options.completes() {
            return Ok(false);
        }
        options.follow_earlier(cluster, |it| it.from.iter().any(|at| nodes.contains(at)))?;
        topics = cluster.through_failover(all_topics)?;
    }
    Ok(true)
}

fn set_cordon(cluster: &mut Cluster, node: i32, paths: Option<&str>) -> Result<(), ClientError> {
    let change = (CORDON.to_owned(), paths.map(str::to_owned));
    configs::alter(cluster, &Resource::Broker(node), &[change], false)
}

fn cordon(cluster: &mut Cluster, nodes: &[i32]) -> Result<(), CliError> {
    let registered = nodes::registered(cluster)?;
    if registered.keys().all(|node| nodes.contains(node)) {
        eprintln!("millstream: no broker was cordoned, since no other one could take new topics");
        return Ok(());
    }
    // An unregistered broker may still hold replicas, but gets no new ones: skip it.
    for &node in nodes.iter().filter(|node| registered.contains_key(node)) {
        match set_cordon(cluster, node, Some("*")) {
            Ok(()) => print(format!(
                "cordoned broker {node}: it gets no new replicas until `millstream cluster uncordon \
                 {node}`\n"
            ))?,
            // Kafka supports the setting only from 4.3 on.
            Err(error @ ClientError::Refused { .. }) => {
                eprintln!(
                    "millstream: broker {node} may still get replicas of new topics: {error}"
                );
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

pub(super) fn uncordon(args: &UncordonArgs) -> Result<(), CliError> {
    let cluster = &mut args.bootstrap.cluster()?;
    for &node in &args.node {
        set_cordon(cluster, node, None)?;
        print(format!("uncordoned broker {node}\n"))?;
        // Ignore errors: a broker that is down cannot describe its settings.
        let settings = configs::describe(cluster, &Resource::Broker(node)).unwrap_or_default();
        let of_file = settings.iter().find(|it| it.name == CORDON && it.source_name() == "file");
        if let Some(paths) = of_file.and_then(|it| it.value.as_ref()).filter(|it| !it.is_empty()) {
            eprintln!("millstream: the configuration of broker {node} still has {CORDON}={paths}");
        }
    }
    Ok(())
}

fn is_voter(cluster: &mut Cluster, node: i32) -> bool {
    quorum::describe(cluster).is_ok_and(|quorum| quorum.voter(node).is_some())
}

pub(super) fn unregister(args: &UnregisterArgs) -> Result<(), CliError> {
    remove_registration(&mut args.bootstrap.cluster()?, args.node)
}

pub(super) fn remove_registration(cluster: &mut Cluster, node: i32) -> Result<(), CliError> {
    let replicas = replicas_on(&cluster.through_failover(all_topics)?, node);
    if replicas > 0 {
        let replicas = units::count(replicas as u64, "replica");
        bail!("broker {node} still has {replicas}: run `millstream cluster drain {node}` first");
    }
    if cluster.brokers()?.contains_key(&node) {
        bail!("broker {node} is running: stop it first");
    }
    // Clear the cordon and the maintenance mode, or a later node with this id would inherit them.
    // Kafka allows that only while the broker is registered. A refusal is ignored here, because
    // `unregister` below reports an unknown id.
    for cleared in [set_cordon(cluster, node, None), maintenance::set(cluster, node, false)] {
        match cleared {
            Ok(()) | Err(ClientError::Refused { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    nodes::unregister(cluster, node)?;
    if is_voter(cluster, node) {
        eprintln!(
            "node {node} is still a voter: `millstream cluster remove-voter {node}` ends that"
        );
    }
    print(format!("unregistered broker {node}\n"))
}

pub(super) fn elect(args: &ElectArgs) -> Result<(), CliError> {
    let cluster = &mut args.bootstrap.cluster()?;
    let topics = match args.topics.names().next() {
        None => all_topics(cluster)?,
        Some(_) => args.topics.resolve(cluster, |cluster, name| Ok(cluster.topic(name, false)?))?,
    };
    let in_maintenance = if args.unclean { Vec::new() } else { maintenance::brokers(cluster)? };
    let preferred = |info: &PartitionInfo| maintenance::preferred(info, &in_maintenance);
    let mut partitions = moves::by_name(topics);
    partitions.retain(|_, info| match args.unclean {
        true => info.leader < 0,
        false => preferred(info) != Some(info.leader),
    });
    // The controller reports no failure for a preferred replica that is down and in maintenance.
    let is_ready = |info: &&PartitionInfo| {
        args.unclean || preferred(info).is_some_and(|it| info.in_sync_replicas.contains(&it))
    };
    let ready = partitions.values().filter(is_ready).count();
    let partitions: Vec<_> = partitions.into_keys().collect();
    if partitions.is_empty() {
        return print("no partition needs an election\n");
    }
    if args.unclean {
        let count = units::count(partitions.len() as u64, "partition");
        args.consent.ask(&format!("accept the loss of acknowledged records in {count}"))?;
    }
    let failures = elect_leaders(cluster, &partitions, args.unclean)?;
    let elected = partitions.len().saturating_sub(failures.len()).min(ready);
    print(format!("elected {}\n", units::count(elected as u64, "leader")))?;
    let Some(first) = failures.first() else { return Ok(()) };
    Err(failure!(
        "{} failed, because replicas are down or not in sync yet (see `millstream cluster status`). \
         The first: {first}",
        units::count(failures.len() as u64, "election")
    ))
}

pub(super) fn replicas_on(topics: &[TopicInfo], node: i32) -> usize {
    topics.iter().flat_map(|it| &it.partitions).filter(|it| it.replicas.contains(&node)).count()
}

pub(super) fn find(cluster: &mut Cluster, node: i32) -> Result<RegisteredBroker, CliError> {
    let mut brokers = nodes::registered(cluster)?;
    brokers.remove(&node).ok_or_else(|| {
        let known = units::ids(brokers.keys());
        failure!("there is no broker {node}: the cluster has {known}")
    })
}
