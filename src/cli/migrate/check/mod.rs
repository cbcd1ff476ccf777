//! `millstream migrate check`.

mod certificates;
mod cluster;
mod node;

use clap::Args;

use super::stopped::NodeArgs;
use super::{Product, list_obstacles, obstacles_json};
use crate::cli::json::Json;
use crate::cli::output::{print, print_json};
use crate::cli::{Bootstrap, CliError, units};
use crate::config::{Effect, Value, broker_setting};
use crate::migration::{Obstacle, ObstacleKind};

/// Say what stands in the way of a move, and the command that cures it
///
/// Without a path it asks a running cluster, and reads the first batch of each partition. With the settings or the
/// directories of a stopped node, it reads every batch of that node; while the node runs, only its settings.
/// The exit code is 3 if there are obstacles.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream migrate check --bootstrap kafka1:9092
  millstream migrate check --to kafka --json
  millstream migrate check --config server.properties    on a stopped node")]
pub(super) struct MigrationCheckArgs {
    #[command(flatten)]
    node: NodeArgs,
    /// The program that the cluster is to run [default: millstream; kafka for Millstream's directories]
    #[arg(long, value_name = "PROGRAM")]
    to: Option<Product>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

struct CheckReport {
    target: Product,
    /// One line about the cluster or node that was checked.
    subject: String,
    obstacles: Vec<Obstacle>,
    /// The move works despite these, but clients notice it.
    warnings: Vec<Obstacle>,
}

pub(super) fn run(args: &MigrationCheckArgs) -> Result<(), CliError> {
    let CheckReport { target, subject, obstacles, mut warnings } = match args.node.is_given() {
        true => node::check(&args.node, args.to)?,
        false => {
            cluster::check(&mut args.bootstrap.cluster()?, args.to.unwrap_or(Product::Millstream))?
        }
    };
    if args.node.is_given() && target == Product::Millstream {
        for setting in args.node.settings()?.file.iter().flat_map(|file| file.counting()) {
            certificates::warn(&mut warnings, &setting.name, &setting.value);
        }
    }
    if args.json {
        print_json(&Json::object([
            ("to", target.json()),
            ("checked", Json::text(subject)),
            ("ready", Json::Bool(obstacles.is_empty())),
            ("obstacles", obstacles_json(&obstacles)),
            ("warnings", obstacles_json(&warnings)),
        ]))?;
    } else {
        let mut text = format!("{subject}\n");
        for (list, noun) in [(&warnings, "warning"), (&obstacles, "obstacle")] {
            if !list.is_empty() {
                text += &format!(
                    "\n{}:\n{}",
                    units::count(list.len() as u64, noun),
                    list_obstacles(list)
                );
            }
        }
        let verdict = if obstacles.is_empty() { "ready" } else { "not ready" };
        print(format!("{text}\n{verdict} for {}\n", target.name()))?;
    }
    if obstacles.is_empty() { Ok(()) } else { Err(CliError::Refuted) }
}

/// The obstacle if Millstream does not start with this setting of `owner`.
fn refused_setting(owner: &str, name: &str, value: &str) -> Option<Obstacle> {
    let is_plugin = name.ends_with(".callback.handler.class")
        && !name.ends_with("client.callback.handler.class")
        && !value.starts_with("org.apache.kafka.");
    // A listener's own value has a prefix.
    let plain = name.strip_prefix("listener.name.").and_then(|rest| Some(rest.split_once('.')?.1));
    let definition = broker_setting(plain.unwrap_or(name));
    let cure = match definition.map(|definition| definition.effect) {
        _ if value.is_empty() => return None,
        Some(Effect::Refused { harmless, way_out }) if !harmless.contains(&value) => {
            way_out.to_owned()
        }
        _ if name == "remote.log.storage.manager.class.name" => {
            "Kafka's plugins cannot be loaded: turn tiered storage off for the move, and then set \
             remote.log.storage.url (docs/tiered-storage.md)"
                .to_owned()
        }
        _ if is_plugin => {
            "Java classes cannot be loaded: use a mechanism of docs/authentication.md".to_owned()
        }
        _ => Value::parse(definition?, value).err()?,
    };
    Some(Obstacle::new(ObstacleKind::Setting, format!("{owner} has {name}={value}"), cure))
}
