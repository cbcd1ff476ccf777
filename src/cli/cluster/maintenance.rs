//! `millstream cluster maintenance`.

use core::time::Duration;
use std::thread;

use clap::{Args, ValueEnum};

use super::brokers;
use crate::cli::output::print;
use crate::cli::{Bootstrap, CliError, moves, units};
use crate::client::configs::{self, Resource};
use crate::client::groups::NamedPartition;
use crate::client::reassignments::elect_leaders;
use crate::client::visibility::all_topics;
use crate::client::{ClientError, Cluster, PartitionInfo, Patience, nodes};
use crate::config::MAINTENANCE;

/// Time limit for elections to show in the metadata.
const ELECTION_TIME_MAX: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(200);

/// Move a broker's leaderships away, or back
///
/// A broker in maintenance keeps its replicas in sync, but leads a partition only while no other replica is in
/// sync. The mode outlasts restarts. The exit code of `on` is 3 if the broker still leads partitions.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream cluster maintenance 2 on
  millstream cluster maintenance 2 off")]
pub(super) struct MaintenanceArgs {
    /// The broker's node id
    node: i32,
    /// Whether maintenance begins or ends
    mode: MaintenanceMode,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum MaintenanceMode {
    On,
    Off,
}

pub(super) fn run(args: &MaintenanceArgs) -> Result<(), CliError> {
    let (cluster, node) = (&mut args.bootstrap.cluster()?, args.node);
    let begins = args.mode == MaintenanceMode::On;
    brokers::find(cluster, node)?;
    // Hidden topics are refused before the mode changes.
    all_topics(cluster)?;
    if begins {
        check_support(cluster)?;
    }
    let partitions = switch(cluster, node, begins)?;
    let led: Vec<_> = partitions.iter().filter(|(_, info)| info.leader == node).collect();
    let count = units::count(led.len() as u64, "partition");
    if !begins {
        let waiting =
            partitions.iter().filter(|(_, it)| it.replicas[0] == node && it.leader != node);
        let later = match waiting.count() {
            0 => String::new(),
            count => format!(
                ". It is not in sync for {count} more: run `millstream cluster health --wait`, then \
                 `millstream cluster elect-leaders`"
            ),
        };
        return print(format!("broker {node} has left maintenance and leads {count}{later}\n"));
    }
    let Some(((topic, index), _)) = led.first() else {
        return print(format!("broker {node} is in maintenance and leads no partition\n"));
    };
    print(format!(
        "broker {node} is in maintenance, but still leads {count} that no other broker can lead, \
         such as {topic}-{index}: `millstream cluster doctor` names the reason\n"
    ))?;
    Err(CliError::Refuted)
}

/// Changes a broker's mode, and moves its leaderships. Returns all partitions.
pub(in crate::cli) fn switch(
    cluster: &mut Cluster,
    node: i32,
    begins: bool,
) -> Result<Vec<(NamedPartition, PartitionInfo)>, CliError> {
    set(cluster, node, begins)?;
    let mut in_maintenance = brokers(cluster)?;
    in_maintenance.retain(|other| *other != node);
    in_maintenance.extend(begins.then_some(node));
    move_leaderships(cluster, node, &in_maintenance)
}

pub(super) fn set(cluster: &mut Cluster, node: i32, is_on: bool) -> Result<(), ClientError> {
    let change = (MAINTENANCE.to_owned(), is_on.then(|| "true".to_owned()));
    configs::alter(cluster, &Resource::Broker(node), &[change], false)
}

/// The mode of each running broker that answers: `None` if the broker does not know the setting.
fn modes(cluster: &mut Cluster) -> Result<Vec<(i32, Option<bool>)>, ClientError> {
    let (running, cluster) = (cluster.brokers()?.clone(), &mut nodes::impatient(cluster));
    let modes = running.into_iter().filter_map(|(node, address)| {
        let settings = nodes::own_settings(cluster, (node, &address), Some(&[MAINTENANCE])).ok()?;
        Some((node, settings.get(MAINTENANCE).map(|it| it.eq_ignore_ascii_case("true"))))
    });
    Ok(modes.collect())
}

/// The running brokers that are in maintenance.
pub(in crate::cli) fn brokers(cluster: &mut Cluster) -> Result<Vec<i32>, ClientError> {
    Ok(modes(cluster)?.into_iter().filter(|it| it.1 == Some(true)).map(|it| it.0).collect())
}

/// Fails if a broker runs Kafka or an older release, which would drop or ignore the setting.
pub(in crate::cli) fn check_support(cluster: &mut Cluster) -> Result<(), CliError> {
    let Some((node, _)) = modes(cluster)?.into_iter().find(|it| it.1.is_none()) else {
        return Ok(());
    };
    Err(failure!(
        "node {node} runs Kafka or an older Millstream, which has no maintenance mode. A broker that \
         is stopped with SIGTERM hands its leaderships over anyway"
    ))
}

/// The replica that the controller prefers as the leader while some brokers are in
/// maintenance.
pub(super) fn preferred(info: &PartitionInfo, in_maintenance: &[i32]) -> Option<i32> {
    let first = info.replicas.first().copied()?;
    if !in_maintenance.contains(&first) && !in_maintenance.contains(&info.leader) {
        return Some(first);
    }
    let mut in_sync = info.replicas.iter().copied().filter(|it| info.in_sync_replicas.contains(it));
    let free = in_sync.clone().find(|it| !in_maintenance.contains(it));
    free.or(in_sync.next()).or(Some(first))
}

/// Asks for elections until `node` has lost or gained all leaderships that it can. Returns all
/// partitions.
fn move_leaderships(
    cluster: &mut Cluster,
    node: i32,
    in_maintenance: &[i32],
) -> Result<Vec<(NamedPartition, PartitionInfo)>, CliError> {
    let patience = Patience::new(ELECTION_TIME_MAX);
    loop {
        let partitions = moves::by_name(cluster.through_failover(all_topics)?);
        let is_due = |info: &PartitionInfo| {
            let next =
                preferred(info, in_maintenance).filter(|it| info.in_sync_replicas.contains(it));
            next.is_some_and(|next| next != info.leader && [next, info.leader].contains(&node))
        };
        let due = partitions.iter().filter(|(_, info)| is_due(info));
        let due: Vec<NamedPartition> = due.map(|(name, _)| name.clone()).collect();
        let Some((topic, index)) = due.first() else { return Ok(partitions.into_iter().collect()) };
        let failures = elect_leaders(cluster, &due, false)?;
        if patience.left().is_none() {
            let unknown = "it may run Kafka or an older Millstream, which has no maintenance mode";
            let reason = failures.first().map_or(unknown.to_owned(), ToString::to_string);
            bail!("the controller has not moved the leadership of {topic}-{index}: {reason}");
        }
        thread::sleep(PAUSE);
    }
}
