//! Checks the settings and directories of a stopped node, by planning its import or export.

use super::{CheckReport, refused_setting};
use crate::cli::files::Files;
use crate::cli::migrate::stopped::{NodeArgs, NodeSettings, StoppedDirectories};
use crate::cli::migrate::{Product, export, import_options};
use crate::cli::{CliError, units};
use crate::config::Properties;
use crate::migration::{
    Disk, ExportPlan, ImportPlan, ImportSummary, Obstacle, ObstacleKind, Occupant,
};

pub(super) fn check(args: &NodeArgs, target: Option<Product>) -> Result<CheckReport, CliError> {
    let settings = args.settings()?;
    let node = settings.lock()?;
    let is_ours = node.as_ref().is_ok_and(|node| node.occupant == Occupant::Millstream);
    let target = target.unwrap_or(if is_ours { Product::Kafka } else { Product::Millstream });
    let mut obstacles = match target {
        Product::Millstream => setting_obstacles(&settings),
        Product::Kafka => Vec::new(),
    };
    if let Some(running) = node.as_ref().err().filter(|it| it.kind == ObstacleKind::InUse) {
        let subject = "the settings of a running node; its directories were not read".to_owned();
        return Ok(CheckReport { target, subject, obstacles, warnings: vec![running.clone()] });
    }
    let read = node.map_err(Vec::from).and_then(|node| match (target, node.occupant) {
        (Product::Kafka, Occupant::Millstream) => {
            let replicas = export::plan(&settings, &node)?.summary.replicas;
            Ok(format!("Millstream has left {}", units::count(replicas as u64, "replica")))
        }
        (Product::Millstream, Occupant::Kafka | Occupant::Nobody) => plan_import(&settings, &node),
        (Product::Kafka, _) => {
            ExportPlan::check_exported(Disk(&Files::ReadOnly), &node.directories)?;
            Ok("Kafka can open them as they are".to_owned())
        }
        (Product::Millstream, _) => Ok("Millstream has already taken them over".to_owned()),
    });
    let found = read.map_err(|found| obstacles.extend(found)).map(|text| format!(": {text}"));
    let subject = settings.log_directories.join(", ") + &found.unwrap_or_default();
    Ok(CheckReport { target, subject, obstacles, warnings: Vec::new() })
}

fn setting_obstacles(settings: &NodeSettings) -> Vec<Obstacle> {
    let set = settings.file.iter().flat_map(Properties::counting);
    let accepted = set.filter(|it| settings.errors.iter().all(|error| error.name != it.name));
    let plugins = accepted.filter_map(|it| refused_setting("the file", &it.name, it.value.trim()));
    let rejected = settings.errors.iter().map(|error| {
        let problem = format!("{}{} keeps Millstream from starting", error.place, error.name);
        Obstacle::new(ObstacleKind::Setting, problem, &error.problem)
    });
    rejected.chain(plugins).collect()
}

fn plan_import(
    settings: &NodeSettings,
    node: &StoppedDirectories,
) -> Result<String, Vec<Obstacle>> {
    let StoppedDirectories { directories, home, occupant, .. } = node;
    let is_broker = *occupant == Occupant::Kafka;
    home.iter().try_for_each(|home| home.check(directories.node, is_broker, is_broker))?;
    if !is_broker {
        ImportPlan::check_controller(&Files::ReadOnly, directories)?;
        return Ok("a controller's metadata log".to_owned());
    }
    let compacts = settings.resolved.as_ref().is_none_or(|it| it.topic_defaults.cleanup.compact);
    let plan = ImportPlan::read(&Files::ReadOnly, directories, import_options(compacts, true))?;
    let ImportSummary { replicas, segment_bytes, was_clean, torn_bytes } = plan.summary;
    let stop = match was_clean {
        true => "after a clean stop".to_owned(),
        false => format!("after a crash, with {} of torn writes", units::bytes(torn_bytes)),
    };
    let (replicas, size) = (units::count(replicas as u64, "replica"), units::bytes(segment_bytes));
    Ok(format!("Kafka has left {replicas} of {size} {stop}"))
}
