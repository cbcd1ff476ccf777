//! `millstream migrate plan`.

use clap::{Args, ValueEnum};

use super::fleet::{Fleet, FleetNode};
use super::{Product, list_obstacles, mirroring};
use crate::cli::json::Json;
use crate::cli::output::{print, print_json};
use crate::cli::{CliError, ReportArgs, units};
use crate::client::{Cluster, visibility};
use crate::types::ColdSort as _;

const FILE: &str = "server.properties";
const HEALTH: &str = "millstream cluster health --wait";

/// Print the steps that move this cluster, and change nothing
///
/// Nodes that already run the target are left out, so the command can be run again after any step. The opposite
/// --to prints the way back. A cluster that Millstream cannot join, such as one with ZooKeeper, is moved by a mirror.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream migrate plan --bootstrap kafka1:9092
  millstream migrate plan --by reassignment
  millstream migrate plan --by mirror
  millstream migrate plan --to kafka --json")]
pub(super) struct PlanArgs {
    /// The program that all nodes are to run
    #[arg(long, value_name = "PROGRAM", default_value = "millstream")]
    to: Product,
    /// How the cluster is moved [default: swap, or mirror where no node can be swapped]
    #[arg(long, value_name = "METHOD")]
    by: Option<MigrationMethod>,
    #[command(flatten)]
    report: ReportArgs,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum MigrationMethod {
    /// Restart each node with the other program, on its own disks
    Swap,
    /// Start new brokers, and copy the partitions to them
    Reassignment,
    /// Copy topics and offsets to a new cluster, without access to the old one's nodes
    Mirror,
}

struct MigrationPlan {
    method: MigrationMethod,
    /// The reason why only a mirror applies.
    reason: Option<&'static str>,
    steps: Vec<PlanStep>,
}

pub(super) struct PlanStep {
    text: String,
    /// The node on whose machine the commands run; `None` for any machine that reaches the cluster.
    node: Option<i32>,
    commands: Vec<String>,
}

impl PlanStep {
    pub(super) fn anywhere(text: impl Into<String>, commands: &[&str]) -> Self {
        let commands = commands.iter().map(|command| (*command).to_owned()).collect();
        Self { text: text.into(), node: None, commands }
    }
}

pub(super) fn run(args: &PlanArgs) -> Result<(), CliError> {
    let MigrationPlan { method, reason, steps } =
        plan(&mut args.report.bootstrap.cluster()?, args)?;
    if args.report.json {
        let steps = steps.iter().map(|PlanStep { text, node, commands }| {
            let commands = Json::list(commands.iter().map(Json::text));
            Json::object([
                ("text", Json::text(text)),
                ("node", (*node).into()),
                ("commands", commands),
            ])
        });
        return print_json(&Json::object([
            ("to", args.to.json()),
            ("by", method.to_possible_value().map(|it| Json::text(it.get_name())).into()),
            ("reason", reason.map(Json::text).into()),
            ("steps", Json::list(steps)),
        ]));
    }
    if steps.is_empty() {
        return print(format!("all nodes run {}\n", args.to.name()));
    }
    let mut text = String::new();
    match (reason, method) {
        (Some(reason), MigrationMethod::Mirror) => {
            text += &format!(
                "No node can be swapped: {reason}. A mirror moves it, and keeps its offsets.\n"
            )
        }
        (Some(reason), _) => eprintln!("millstream: {reason}: only --by mirror applies now"),
        (None, _) if args.by.is_none() && args.to == Product::Millstream => {
            eprintln!("millstream: {}", mirroring::OFFER)
        }
        (None, _) => {}
    }
    for (number, step) in (1..).zip(&steps) {
        text += &format!("{number}. {}\n", step.text);
        text.extend(step.commands.iter().map(|command| format!("     {command}\n")));
    }
    print(text)
}

fn plan(cluster: &mut Cluster, args: &PlanArgs) -> Result<MigrationPlan, CliError> {
    let by_mirror = |cluster: &mut Cluster, reason| {
        Ok(MigrationPlan {
            method: MigrationMethod::Mirror,
            reason,
            steps: mirroring::steps(cluster)?,
        })
    };
    match (args.by, args.to) {
        (Some(MigrationMethod::Mirror), Product::Millstream) => return by_mirror(cluster, None),
        (Some(MigrationMethod::Mirror), Product::Kafka) => {
            bail!("a mirror copies only into Millstream: use --by swap, or MirrorMaker 2")
        }
        _ => cluster.brokers()?,
    };
    let fleet = Fleet::gather(cluster, args.to);
    let reason = match args.to {
        Product::Millstream => mirroring::reason(cluster, fleet.as_ref().ok())?,
        Product::Kafka => None,
    };
    if reason.is_some() && args.by.is_none() {
        return by_mirror(cluster, reason);
    }
    let fleet =
        fleet.and_then(|it| Ok(visibility::require_complete(it.overview.gap).map(|()| it)?));
    let fleet = fleet.map_err(|error| match args.to {
        Product::Millstream => failure!("{error}; {}", mirroring::OFFER),
        Product::Kafka => error,
    })?;
    if args.to == Product::Kafka
        && let mirrors @ [_, ..] = &mirroring::obstacles(cluster)?[..]
    {
        bail!("the cluster cannot go back to Kafka:\n{}", list_obstacles(mirrors).trim_end());
    }
    let method = args.by.unwrap_or(MigrationMethod::Swap);
    Ok(MigrationPlan { method, reason, steps: steps(&fleet, method)? })
}

fn steps(fleet: &Fleet, method: MigrationMethod) -> Result<Vec<PlanStep>, CliError> {
    let mut left: Vec<&FleetNode> = fleet.left().collect();
    if left.is_empty() {
        return Ok(Vec::new());
    }
    // The active controller goes last, so that the quorum elects only once.
    left.cold_sort_by_key(|node| {
        (node.is_voter, fleet.overview.status.controller == Some(node.id))
    });
    let brokers = fleet.nodes.iter().filter(|node| node.is_broker).map(|node| &*node.address);
    let export = format!("export MILLSTREAM_BOOTSTRAP={}", brokers.collect::<Vec<_>>().join(","));
    let check = format!("millstream migrate check --to {}", fleet.target.name().to_lowercase());
    let mut steps = vec![PlanStep::anywhere("Remove all obstacles.", &[&export, &check])];
    match method {
        MigrationMethod::Reassignment if fleet.overview.status.quorum.is_none() => {
            bail!("no other broker can join this one, since it has no KRaft quorum: use --by swap");
        }
        MigrationMethod::Reassignment => {
            if let Some(FleetNode { id, software: Err(error), .. }) =
                left.iter().find(|node| node.is_broker && node.product().is_none())
            {
                bail!("broker {id} may be an old or a new one, since it cannot be asked: {error}");
            }
            steps.extend(reassignment(fleet, &left));
        }
        _ => steps.extend(left.iter().flat_map(|node| swap(fleet, node, ""))),
    }
    let elect = "millstream cluster elect-leaders";
    steps
        .push(PlanStep::anywhere("Give the partitions their preferred leaders.", &[HEALTH, elect]));
    Ok(steps)
}

fn program(fleet: &Fleet) -> String {
    match fleet.target {
        Product::Millstream => "Millstream".to_owned(),
        Product::Kafka => format!("Kafka {} or later", fleet.kafka_release_min()),
    }
}

fn start_command(target: Product) -> String {
    match target {
        Product::Millstream => format!("millstream serve --config {FILE}"),
        Product::Kafka => format!("kafka-server-start.sh {FILE}"),
    }
}

/// The steps that restart a node with the target. `edit` is a change to its settings.
fn swap(fleet: &Fleet, node: &FleetNode, edit: &str) -> [PlanStep; 2] {
    let check = format!("millstream migrate check --config {FILE}");
    let (ready, checks) = match fleet.target {
        Product::Millstream => {
            (format!(", and check the settings on node {}", node.id), vec![HEALTH, &check])
        }
        Product::Kafka => (String::new(), vec![HEALTH]),
    };
    let FleetNode { id, address, .. } = node;
    let export = format!("millstream migrate export --config {FILE}");
    let export = (fleet.target == Product::Kafka).then_some(export);
    let unless = match node.product() {
        Some(_) => String::new(),
        None => format!(" Skip this if it already runs {}.", fleet.target.name()),
    };
    let text = format!(
        "Stop node {id} ({address}) with SIGTERM{edit}, and start {} with its file of settings.{unless}",
        program(fleet)
    );
    let commands = export.into_iter().chain([start_command(fleet.target)]).collect();
    [
        PlanStep::anywhere(format!("Wait until all replicas are in sync{ready}."), &checks),
        PlanStep { text, node: Some(*id), commands },
    ]
}

/// Brokers are replaced by new ones. Voters keep their ids and their metadata logs: that works for
/// static quorums too, and leaves no registration behind, which Kafka could never remove.
fn reassignment(fleet: &Fleet, left: &[&FleetNode]) -> Vec<PlanStep> {
    let mut steps = Vec::new();
    let old: Vec<i32> = left.iter().filter(|it| it.is_broker).map(|it| it.id).collect();
    let is_new = |node: &&FleetNode| node.is_broker && node.product() == Some(fleet.target);
    let started = fleet.nodes.iter().filter(is_new).count();
    let first_id = fleet.nodes.iter().map(|node| node.id).max().unwrap_or(0).saturating_add(1);
    let cluster = fleet.overview.status.id.as_deref().unwrap_or("CLUSTER_ID");
    let factors = fleet.overview.partitions.values().map(|it| it.replicas.len());
    // A partition that is moving lists its old and its new replicas.
    let factor = factors.max().filter(|_| fleet.overview.moves.is_empty()).unwrap_or(0);
    let missing = old.len().max(factor).saturating_sub(started);
    for (id, model) in (first_id..).zip(old.iter().cycle().take(missing)) {
        let format = format!("kafka-storage.sh format --cluster-id={cluster} --config {FILE}");
        let format = (fleet.target == Product::Kafka).then_some(format);
        let text = format!(
            "On a new machine, start {} with a copy of node {model}'s file, but with node.id={id}, \
             process.roles=broker, its own addresses and no controller listener.",
            program(fleet)
        );
        let commands = format.into_iter().chain([start_command(fleet.target)]).collect();
        steps.push(PlanStep { text, node: Some(id), commands });
    }
    if !old.is_empty() {
        let drain = format!("millstream cluster drain {}", units::ids(&old).replace(',', " "));
        let text = "Move all replicas to the new brokers. --throttle limits the rate.";
        steps.push(PlanStep::anywhere(text, &[HEALTH, &drain]));
        let text = "Give all clients, and MILLSTREAM_BOOTSTRAP, the addresses of the new brokers.";
        steps.push(PlanStep::anywhere(text, &[]));
    }
    for node in left {
        let unregister = format!("millstream cluster unregister {}", node.id);
        if node.is_voter {
            let edit = ", set process.roles=controller, remove all listeners but the controller's";
            steps.extend(swap(fleet, node, if node.is_broker { edit } else { "" }));
        }
        if node.is_broker {
            let text = match node.is_voter {
                true => format!("Remove broker {} from the metadata.", node.id),
                false => {
                    format!("Shut node {} down, and remove it from the metadata.", node.id)
                }
            };
            steps.push(PlanStep::anywhere(text, &[&unregister]));
        }
    }
    steps
}
