//! Checks the settings and directories of a stopped node, by planning its import or export.

use super::CheckReport;
use crate::cli::files::Files;
use crate::cli::migrate::stopped::{NodeArgs, NodeSettings, StoppedDirectories};
use crate::cli::migrate::{Product, export, import_options};
use crate::cli::serve::rehearsal;
use crate::cli::{CliError, units};
use crate::metadata::Image;
use crate::migration::{
    Disk, ExportPlan, ImportPlan, ImportSummary, NodeDirectories, NodeLayers, Objections, Obstacle,
    ObstacleKind, Occupant,
};
use crate::types::NodeId;

pub(super) fn check(args: &NodeArgs, target: Option<Product>) -> Result<CheckReport, CliError> {
    let settings = args.settings()?;
    let node = settings.lock()?;
    let is_ours = node.as_ref().is_ok_and(|node| node.occupant == Occupant::Millstream);
    let target = target.unwrap_or(if is_ours { Product::Kafka } else { Product::Millstream });
    let judge = |directories, cluster| match target {
        Product::Millstream => {
            let mut found = objections(args, &settings, directories, cluster);
            for (name, value) in &settings.fixed() {
                super::certificates::warn(&mut found.warnings, name, value);
            }
            found
        }
        Product::Kafka => Objections::default(),
    };
    if let Some(running) = node.as_ref().err().filter(|it| it.kind == ObstacleKind::InUse) {
        let subject = "the settings of a running node; its directories were not read".to_owned();
        let Objections { obstacles, mut warnings } = judge(None, None);
        warnings.push(running.clone());
        // Only a file of settings for Millstream can be judged while the node runs.
        let is_unchecked = target == Product::Kafka || settings.file.is_none();
        let doubts = Vec::from_iter(
            is_unchecked.then(|| "the node runs, so nothing was checked: stop it first".to_owned()),
        );
        return Ok(CheckReport {
            obstacles,
            warnings,
            doubts,
            ..CheckReport::new(target, subject)
        });
    }
    let (node, mut cluster) = (node.as_ref().map_err(|it| vec![it.clone()]), None);
    let directories = node.as_ref().ok().map(|node| &node.directories);
    let mut of_export = Vec::new();
    let read = node.and_then(|node| match (target, node.occupant) {
        (Product::Kafka, Occupant::Millstream) => {
            let (plan, warnings) = export::plan(&settings, node)?;
            let summary = plan.summary;
            of_export = warnings;
            let replicas = units::count(summary.replicas as u64, "replica");
            let release = summary.kafka_release_min;
            Ok(format!("Millstream has left {replicas} for Kafka {release} or later"))
        }
        (Product::Millstream, Occupant::Kafka | Occupant::Nobody) => {
            let (found, image) = plan_import(&settings, node)?;
            cluster = Some(image);
            Ok(found)
        }
        (Product::Kafka, _) => {
            ExportPlan::check_exported(Disk(&Files::ReadOnly), &node.directories)?;
            Ok("Kafka can open them as they are".to_owned())
        }
        (Product::Millstream, _) => Ok("Millstream has already taken them over".to_owned()),
    });
    let Objections { mut obstacles, mut warnings } = judge(directories, cluster.as_ref());
    warnings.extend(of_export);
    let found = read.map_err(|found| obstacles.extend(found)).map(|text| format!(": {text}"));
    let subject = settings.log_directories.join(", ") + &found.unwrap_or_default();
    Ok(CheckReport { obstacles, warnings, ..CheckReport::new(target, subject) })
}

/// The objections to a start of Millstream, except those to the content of the directories.
fn objections(
    args: &NodeArgs,
    settings: &NodeSettings,
    directories: Option<&NodeDirectories>,
    cluster: Option<&Image>,
) -> Objections {
    if let (Some(file), data) = args.paths()
        && settings.errors.is_empty()
    {
        return rehearsal::of_file((file, data), directories, cluster);
    }
    let (mut found, mut fixed) = (Objections::default(), settings.fixed());
    for error in &settings.errors {
        let problem = format!("{}{} keeps Millstream from starting", error.place, error.name);
        found.obstacles.push(Obstacle::new(ObstacleKind::Setting, problem, &error.problem));
        fixed.remove(&error.name);
    }
    let id = ["node.id", "broker.id"].iter().find_map(|it| fixed.get(*it)?.trim().parse().ok());
    if let Some(node) = directories.map(|it| it.node).or(id.map(NodeId::new)) {
        found.judge_node(&NodeLayers::new(node, fixed, cluster));
    }
    for topic in cluster.iter().flat_map(|it| it.topics()) {
        found.judge_topic(&topic.name, &topic.settings);
    }
    if settings.file.is_none() {
        let problem = "the node's file of settings, its key stores and its ports were not checked";
        found.warnings.push(Obstacle::new(ObstacleKind::Setting, problem, "add --config FILE"));
    }
    found
}

/// Returns a description of Kafka's directories, and the content of the metadata log.
fn plan_import(
    settings: &NodeSettings,
    node: &StoppedDirectories,
) -> Result<(String, Image), Vec<Obstacle>> {
    let StoppedDirectories { directories, home, occupant, .. } = node;
    let is_broker = *occupant == Occupant::Kafka;
    home.iter().try_for_each(|home| home.check(directories.node, is_broker, is_broker))?;
    if !is_broker {
        let cluster = ImportPlan::check_controller(&Files::ReadOnly, directories)?;
        return Ok(("a controller's metadata log".to_owned(), cluster));
    }
    let compacts = settings.resolved.as_ref().is_none_or(|it| it.topic_defaults.cleanup.compact);
    let plan = ImportPlan::read(&Files::ReadOnly, directories, import_options(compacts, true))?;
    let ImportSummary { replicas, segment_bytes, was_clean, torn_bytes, .. } = plan.summary;
    let stop = match was_clean {
        true => "after a clean stop".to_owned(),
        false => format!("after a crash, with {} of torn writes", units::bytes(torn_bytes)),
    };
    let (replicas, size) = (units::count(replicas as u64, "replica"), units::bytes(segment_bytes));
    Ok((format!("Kafka has left {replicas} of {size} {stop}"), plan.cluster))
}
