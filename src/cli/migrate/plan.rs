//! `millstream migrate plan`.

use clap::{Args, ValueEnum};

use super::Product;
use super::fleet::{Fleet, FleetNode};
use crate::cli::json::Json;
use crate::cli::output::{print, print_json};
use crate::cli::{CliError, ReportArgs, units};
use crate::client::visibility;

const FILE: &str = "server.properties";
const HEALTH: &str = "millstream cluster health --wait";

/// Print the steps that move this cluster, and change nothing
///
/// Nodes that already run the target are left out, so the command can be run again after any step. The opposite
/// --to prints the way back.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream migrate plan --bootstrap kafka1:9092
  millstream migrate plan --by reassignment
  millstream migrate plan --to kafka --json")]
pub(super) struct PlanArgs {
    /// The program that all nodes are to run
    #[arg(long, value_name = "PROGRAM", default_value = "millstream")]
    to: Product,
    /// How the nodes are exchanged
    #[arg(long, value_name = "METHOD", default_value = "swap")]
    by: MigrationMethod,
    #[command(flatten)]
    report: ReportArgs,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum MigrationMethod {
    /// Restart each node with the other program, on its own disks
    Swap,
    /// Start new brokers, and copy the partitions to them
    Reassignment,
}

struct PlanStep {
    text: String,
    /// The node on whose machine the commands run; `None` for any machine that reaches the cluster.
    node: Option<i32>,
    commands: Vec<String>,
}

impl PlanStep {
    fn anywhere(text: impl Into<String>, commands: &[&str]) -> Self {
        let commands = commands.iter().map(|command| (*command).to_owned()).collect();
        Self { text: text.into(), node: None, commands }
    }
}

pub(super) fn run(args: &PlanArgs) -> Result<(), CliError> {
    let fleet = &Fleet::gather(&mut args.report.bootstrap.cluster()?, args.to)?;
    visibility::require_complete(fleet.overview.gap)?;
    let steps = steps(fleet, args.by)?;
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
            ("to", fleet.target.json()),
            ("steps", Json::list(steps)),
        ]));
    }
    if steps.is_empty() {
        return print(format!("all nodes run {}\n", fleet.target.name()));
    }
    let mut text = String::new();
    for (number, step) in (1..).zip(&steps) {
        text += &format!("{number}. {}\n", step.text);
        text.extend(step.commands.iter().map(|command| format!("     {command}\n")));
    }
    print(text)
}

fn steps(fleet: &Fleet, method: MigrationMethod) -> Result<Vec<PlanStep>, CliError> {
    let mut left: Vec<&FleetNode> = fleet.left().collect();
    if left.is_empty() {
        return Ok(Vec::new());
    }
    // The active controller goes last, so that the quorum elects only once.
    left.sort_by_key(|node| (node.is_voter, fleet.overview.status.controller == Some(node.id)));
    let brokers = fleet.nodes.iter().filter(|node| node.is_broker).map(|node| &*node.address);
    let export = format!("export MILLSTREAM_BOOTSTRAP={}", brokers.collect::<Vec<_>>().join(","));
    let check = format!("millstream migrate check --to {}", fleet.target.name().to_lowercase());
    let mut steps = vec![PlanStep::anywhere("Remove all obstacles.", &[&export, &check])];
    match method {
        MigrationMethod::Swap => steps.extend(left.iter().flat_map(|node| swap(fleet, node, ""))),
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
