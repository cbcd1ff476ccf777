//! `millstream cluster recover`.

mod directory;
mod report;

use core::time::Duration;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use clap::{ArgGroup, Args};

use self::directory::StoppedNode;
use self::report::{RecoveryOutcome, RecoveryReport};
use crate::cli::client_settings::{ClientOptions, ClientSettings, Destination};
use crate::cli::json::Json;
use crate::cli::output::{print, print_json};
use crate::cli::{CliError, timestamp};
use crate::client::{ClientError, Cluster};
use crate::consensus::SurvivingLog;
use crate::metadata::{Image, Loader, METADATA_VERSION};
use crate::protocol::messages::describe_cluster::{
    DescribeClusterRequest, DescribeClusterResponse,
};
use crate::security::connector::Connector;
use crate::types::{Address, CollectTree as _, Offset};

/// Timeout for probing whether a former controller is still running.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(1);
/// The `endpoint_type` of DescribeCluster that asks for controllers.
const CONTROLLERS: i8 = 2;

/// Make a quorum of one stopped node, after most controllers are lost for good
///
/// Run it on the machine of the surviving node with the newest metadata log: the highest epoch, then the
/// highest offset. It shows what may be lost, and changes nothing without --execute. Afterwards start that
/// node, then the surviving brokers, then replacements with empty directories.
///
/// The old voters must stay off: a majority of them would be a second cluster with the same id. Each of them
/// may start again with an empty directory, or after --rejoin.
///
/// The command first asks the other controllers whether the quorum works. The connection options are for their
/// listeners.
#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("node").args(["path", "data", "config"]).required(true).multiple(true),
    after_help = "\
Examples:
  millstream cluster recover --data /var/lib/millstream              show what may be lost
  millstream cluster recover --config server.properties --execute    recover from this node
  millstream cluster recover --data /var/lib/millstream --rejoin --execute
                                                                     on another surviving controller"
)]
pub(super) struct RecoverArgs {
    /// The node's data directory, or its file of settings
    #[arg(conflicts_with_all = ["data", "config"])]
    path: Option<PathBuf>,
    /// The data directory; with several log directories, the one with __cluster_metadata-0
    #[arg(long, short, value_name = "DIR")]
    data: Option<PathBuf>,
    /// The node's file of settings, for its log.dirs; --data wins over it
    #[arg(long, short, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Set this controller's metadata log aside, so that it joins a quorum that another node has recovered.
    /// It keeps its replicas
    #[arg(long)]
    rejoin: bool,
    /// Make the change
    #[arg(long)]
    execute: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientOptions,
}

impl RecoverArgs {
    fn root(&self) -> Result<PathBuf, CliError> {
        match (&self.path, &self.data, &self.config) {
            (Some(file), ..) if file.is_file() => directory::named_in(file),
            (Some(root), ..) | (_, Some(root), _) => Ok(root.clone()),
            (.., file) => {
                directory::named_in(file.as_ref().expect("clap requires one of the three"))
            }
        }
    }
}

pub(super) fn run(args: &RecoverArgs) -> Result<(), CliError> {
    let node = StoppedNode::lock(&args.root()?)?;
    let disk = &mut |op| node.perform(op);
    let log = SurvivingLog::read(&node.root, node.id, node.directory_id, disk)
        .map_err(CliError::Message)?;
    if args.rejoin {
        return rejoin(args, &node, &log);
    }
    let image = image_of(&node, &log)?;
    let outcome = if log.is_just_recovered() {
        RecoveryOutcome::AlreadyRecovered
    } else if log.is_whole_quorum() {
        RecoveryOutcome::OnlyVoter
    } else {
        refuse_working_quorum(&args.client, &node, &log, &image)?;
        if args.execute { RecoveryOutcome::Recovered } else { RecoveryOutcome::Planned }
    };
    let report = RecoveryReport { node: &node, log: &log, image: &image, outcome };
    if !args.json {
        print(report.findings())?;
    }
    if outcome == RecoveryOutcome::Recovered {
        let records = image.recovery_records(node.id);
        log.recover(records, timestamp::now(), disk)
            .map_err(|reason| failure!("{reason}. Remove the cause, and run the command again"))?;
    }
    if args.json { print_json(&report.json()) } else { print(report.conclusion()) }
}

fn image_of(node: &StoppedNode, log: &SurvivingLog) -> Result<Image, CliError> {
    let (mut loader, root) = (Loader::new(node.cluster_id), &node.root);
    loader
        .apply(log.end(), log.epoch(), &log.records())
        .map_err(|reason| failure!("could not read the metadata log in {root}: {reason}"))?;
    if loader.image().feature_level(METADATA_VERSION) == 0 {
        let cause = log.damage().map_or_else(
            || "it is of a standalone broker, or of a node that was emptied".to_owned(),
            |damage| format!("its metadata log is damaged: {damage}"),
        );
        bail!(
            "{root} has no metadata of a cluster, since {cause}. Run the command on a node that \
             has kept its metadata log"
        );
    }
    Ok(Image::clone(loader.image()))
}

/// Fails if another controller reports a quorum leader. In that case the majority is not lost, or
/// another node has already been recovered.
fn refuse_working_quorum(
    client: &ClientOptions,
    node: &StoppedNode,
    log: &SurvivingLog,
    image: &Image,
) -> Result<(), CliError> {
    let registered = image.controllers.values().map(|controller| {
        let first = controller.endpoints.first();
        (controller.id, first.map(|at| Address { host: at.host.clone(), port: at.port }))
    });
    let others = log.voters().into_iter().chain(registered).filter(|(id, _)| *id != node.id);
    let addresses: BTreeSet<Address> = others.filter_map(|(_, address)| address).collect_tree();
    let cluster_id = node.cluster_id.to_string();
    let mut settings = ClientSettings::gather(client, Destination::Brokers(None))?;
    settings.ask_for_password()?;
    let connector = settings.connector()?;
    for address in addresses.iter().map(Address::to_string) {
        let leader = match leader_at(&address, &cluster_id, &connector) {
            Err(error) if error.is_denial() => {
                bail!(
                    "a controller runs at {address} and may be part of a working quorum, so nothing \
                     was changed. Stop it, or let this command ask it: {error}"
                );
            }
            leader => leader.ok().flatten(),
        };
        if let Some(leader) = leader {
            bail!(
                "the quorum works: the controller at {address} says that node {leader} leads it. A \
                 recovery would make a second cluster, so nothing was changed. Start node {}; if \
                 another node was recovered, run this command with --rejoin first",
                node.id
            );
        }
    }
    Ok(())
}

fn leader_at(
    address: &str,
    cluster_id: &str,
    connector: &Arc<Connector>,
) -> Result<Option<i32>, ClientError> {
    let mut cluster = Cluster::secured(address, Arc::clone(connector))?;
    cluster.set_timeout(CONTROLLER_TIMEOUT);
    let request = DescribeClusterRequest { endpoint_type: CONTROLLERS, ..Default::default() };
    let answer = cluster.ask_at_most(address, i16::MAX, &request)?;
    let response: DescribeClusterResponse<'_> = answer.decode()?;
    answer.check(response.error_code, || "could not describe the controllers".to_owned())?;
    Ok(Some(response.controller_id).filter(|id| *id >= 0 && response.cluster_id == cluster_id))
}

fn rejoin(args: &RecoverArgs, node: &StoppedNode, log: &SurvivingLog) -> Result<(), CliError> {
    let (id, root, aside) = (node.id, &node.root, log.aside_path());
    let has_log = log.end() > Offset::ZERO;
    if has_log && args.execute {
        log.set_aside(&mut |op| node.perform(op)).map_err(CliError::Message)?;
    }
    if args.json {
        return print_json(&Json::object([
            ("directory", Json::text(root)),
            ("node", id.get().into()),
            ("cluster_id", Json::text(node.cluster_id)),
            ("executed", Json::Bool(has_log && args.execute)),
            ("old_log", has_log.then(|| Json::text(&aside)).into()),
        ]));
    }
    let next = "Start it with settings that name the recovered node: it fetches the metadata, and \
                becomes a voter.";
    print(match (has_log, args.execute) {
        (false, _) => format!("Node {id} has no metadata log to set aside. {next}\n"),
        (true, true) => format!("The metadata log of node {id} is now in {aside}. {next}\n"),
        (true, false) => format!(
            "Node {id} would move its metadata log (epoch {}, offset {}) to {aside}, and take over \
             the metadata of the recovered quorum. Its replicas then follow the leaders of that \
             quorum, and drop the records that those lack.\nNothing was changed. Add --execute to \
             do it.\n",
            log.epoch(),
            log.end()
        ),
    })
}
