//! `millstream cluster add-voter` and `remove-voter`.

use clap::Args;

use crate::cli::output::print;
use crate::cli::{Bootstrap, CliError, units};
use crate::client::Cluster;
use crate::client::quorum::{self, QuorumInfo, QuorumReplica};
use crate::config::parse_address;
use crate::types::Address;

/// Make a running controller a voter of the metadata quorum
///
/// New Millstream controllers become voters by themselves, unless controller.quorum.auto.join.enable is
/// false or they were removed before.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  millstream cluster add-voter 4")]
pub(super) struct AddVoterArgs {
    /// The controller's node id
    node: i32,
    /// Its controller listener [default: asked of the active controller]
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    address: Option<Address>,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

/// Remove a voter from the metadata quorum
///
/// Do this before you stop a controller for good, or the quorum counts it as failed.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  millstream cluster remove-voter 4")]
pub(super) struct RemoveVoterArgs {
    /// The voter's node id
    node: i32,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

fn address(text: &str) -> Result<Address, &'static str> {
    parse_address(text).ok_or("expected HOST:PORT")
}

pub(super) fn add(args: &AddVoterArgs) -> Result<(), CliError> {
    let (cluster, node) = (&mut args.bootstrap.cluster()?, args.node);
    let quorum = cluster.through_failover(quorum::describe)?;
    let observer = match (quorum.voter(node), quorum.observer(node)) {
        (None, Some(observer)) => observer,
        (Some(voter), Some(observer))
            if voter.directory != observer.directory && !voter.is_running() =>
        {
            bail!(
                "node {node} is still a voter with its previous disk: run `millstream cluster \
                 remove-voter {node}` first"
            );
        }
        (Some(_), _) => return print(format!("node {node} is a voter already\n")),
        (None, None) => {
            bail!(
                "node {node} does not fetch the metadata log: start it first, with `millstream serve \
                 --node-id {node} --join HOST:PORT`"
            );
        }
    };
    let Some((name, leader)) = quorum.listeners.get(&quorum.leader) else {
        bail!("this cluster cannot change its voters: it needs kraft.version 1");
    };
    let address = match &args.address {
        Some(address) => Some(address.clone()),
        None => quorum::controller_address(cluster, leader, node).map_err(|error| {
            let cause = error.cause();
            failure!("{cause}: name the listener of node {node} with --address")
        })?,
    };
    let Some(address) = address else {
        bail!(
            "node {node} is not a controller: restart it with controller in process.roles and a {name} \
             listener"
        );
    };
    quorum::add_voter(cluster, observer, (name, &address))?;
    print(format!("added voter {node}; {}\n", tolerance(quorum.voters.len() + 1)))
}

pub(super) fn remove(args: &RemoveVoterArgs) -> Result<(), CliError> {
    remove_voter(&mut args.bootstrap.cluster()?, args.node)
}

pub(super) fn remove_voter(cluster: &mut Cluster, node: i32) -> Result<(), CliError> {
    let quorum = cluster.through_failover(quorum::describe)?;
    quorum::remove_voter(cluster, removable(&quorum, node)?)?;
    print(format!("removed voter {node}; {}\n", tolerance(quorum.voters.len() - 1)))
}

/// Returns the voter if the quorum keeps a running majority without it.
pub(super) fn removable(quorum: &QuorumInfo, node: i32) -> Result<&QuorumReplica, CliError> {
    let others: Vec<_> = quorum.voters.iter().filter(|voter| voter.node != node).collect();
    let down: Vec<i32> = others.iter().filter(|it| !it.is_running()).map(|it| it.node).collect();
    let Some(voter) = quorum.voter(node) else {
        let voters = units::ids(others.iter().map(|voter| &voter.node));
        bail!("node {node} is not a voter: the voters are {voters}");
    };
    if others.is_empty() {
        bail!("node {node} is the only voter: add another first");
    }
    if 2 * down.len() >= others.len() {
        bail!(
            "without node {node} the quorum would lose its majority: first start or remove the voters \
             that are down ({})",
            units::ids(&down)
        );
    }
    Ok(voter)
}

fn tolerance(voters: usize) -> String {
    let count = units::count(voters as u64, "voter");
    format!("the quorum has {count}, of which {} may fail", (voters - 1) / 2)
}
