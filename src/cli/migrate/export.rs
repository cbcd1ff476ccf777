//! `millstream migrate export`.

use clap::{ArgGroup, Args};

use super::stopped::{NodeArgs, NodeSettings, StoppedDirectories};
use super::{list_obstacles, now, ownership};
use crate::cli::files::Files;
use crate::cli::json::Json;
use crate::cli::output::{print, print_json};
use crate::cli::{CliError, node_layout, units};
use crate::config::Endpoint;
use crate::migration::{
    Disk, ExportPlan, ExportSummary, NodeDirectories, NodeLayers, Objections, Obstacle,
    ObstacleKind, Occupant, finish_handover,
};

/// Hand the directories of a stopped Millstream node to Apache Kafka
///
/// It writes the files that Kafka leaves after a clean stop, and removes Millstream's own. No segment is copied.
/// If the command is interrupted, run it again. `millstream serve` takes the directories over again at any time.
#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("node").args(["path", "data", "config"]).required(true).multiple(true),
    after_help = "\
Examples:
  millstream migrate export --config server.properties && kafka-server-start.sh server.properties
  millstream migrate export --data /var/lib/millstream"
)]
pub(super) struct ExportArgs {
    #[command(flatten)]
    node: NodeArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Plans the export of a node that Millstream has. Also returns the warnings.
pub(super) fn plan(
    settings: &NodeSettings,
    node: &StoppedDirectories,
) -> Result<(ExportPlan, Vec<Obstacle>), Vec<Obstacle>> {
    let StoppedDirectories { directories, files, .. } = node;
    // Kafka looks for the metadata log only there, and refuses to find it elsewhere.
    let expected = settings.for_metadata.as_ref().unwrap_or(&settings.log_directories[0]);
    if settings.file.is_some() && !node_layout::is_same(expected, &directories.metadata) {
        return Err(vec![Obstacle::new(
            ObstacleKind::Setting,
            format!("with these settings, Kafka looks for the metadata log in {expected}"),
            format!("set metadata.log.dir={}", directories.metadata),
        )]);
    }
    finish_handover(Disk(files), directories)?;
    let plan =
        ExportPlan::read(&Files::ReadOnly, directories, settings.controller_endpoint(), now())?;
    let layers = NodeLayers::new(directories.node, settings.fixed(), Some(&plan.cluster));
    let mut obstacles = ownership::left_by_root(&plan.directories);
    obstacles.extend(layers.obstacles_for_kafka());
    obstacles.extend(layers.need_of_file().filter(|_| settings.file.is_none()));
    let mirrors = Objections::to_mirrors(&layers, &plan.cluster, now().timestamp);
    obstacles.extend(mirrors.obstacles);
    if obstacles.is_empty() { Ok((plan, mirrors.warnings)) } else { Err(obstacles) }
}

pub(super) fn run(args: &ExportArgs) -> Result<(), CliError> {
    let refused = |obstacles: Vec<Obstacle>| {
        let list = list_obstacles(&obstacles);
        failure!("the node cannot be exported. Nothing was changed.\n{}", list.trim_end())
    };
    let interrupted = |obstacle| failure!("{obstacle}, and run this command again");
    let settings = args.node.settings()?;
    let node = settings.lock()?.map_err(|obstacle| refused(obstacle.into()))?;
    let StoppedDirectories { directories, home, occupant, files, .. } = &node;
    if *occupant != Occupant::Millstream {
        ExportPlan::check_exported(Disk(files), directories).map_err(|it| refused(it.into()))?;
        ExportPlan::tidy(Disk(files), directories).map_err(interrupted)?;
        return match args.json {
            true => print_json(&Json::object([("exported", Json::Bool(false))])),
            false => print(format!("Kafka can already open {}\n", directories.root)),
        };
    }
    let (plan, warnings) = plan(&settings, &node).map_err(refused)?;
    if !warnings.is_empty() {
        eprint!("millstream: warning:\n{}", list_obstacles(&warnings));
    }
    home.iter().try_for_each(|home| home.complete(*files, directories.node))?;
    let summary = plan.execute(files).map_err(interrupted)?;
    let needed = kafka_settings(directories, &summary, &settings.controller_endpoint());
    let release = summary.kafka_release_min;
    if args.json {
        let needed = needed.iter().map(|(name, value)| ((*name).to_owned(), Json::text(value)));
        return print_json(&Json::object([
            ("exported", Json::Bool(true)),
            ("replicas", summary.replicas.into()),
            ("kafka_release_min", Json::text(release)),
            ("settings", Json::Object(needed.collect())),
        ]));
    }
    let lines = needed.iter().map(|(name, value)| format!("  {name}={value}\n"));
    print(format!(
        "exported {}. Start Kafka {release} or later, with these among its settings:\n{}",
        units::count(summary.replicas as u64, "replica"),
        lines.collect::<Vec<_>>().concat()
    ))
}

/// The settings with which Kafka finds the node's data.
fn kafka_settings(
    NodeDirectories { node, root, metadata, .. }: &NodeDirectories,
    summary: &ExportSummary,
    Endpoint { name, host, port }: &Endpoint,
) -> Vec<(&'static str, String)> {
    let paths: Vec<&str> = summary.log_directories.iter().map(|path| &**path).collect();
    let mut settings = vec![("node.id", node.to_string()), ("log.dirs", paths.join(","))];
    settings.extend((metadata != root).then(|| ("metadata.log.dir", metadata.to_string())));
    if summary.founds_cluster {
        settings.extend([
            ("process.roles", "broker,controller".to_owned()),
            ("listeners", format!("PLAINTEXT://localhost:9092,{name}://{host}:{port}")),
            ("controller.listener.names", name.clone()),
            ("controller.quorum.bootstrap.servers", format!("{host}:{port}")),
        ]);
        let factors = [
            "offsets.topic.replication.factor",
            "transaction.state.log.replication.factor",
            "transaction.state.log.min.isr",
            "share.coordinator.state.topic.replication.factor",
            "share.coordinator.state.topic.min.isr",
        ];
        settings.extend(factors.map(|name| (name, "1".to_owned())));
    }
    settings
}
