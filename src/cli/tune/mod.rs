//! `millstream tune`. The rules are in `check::advice`.

mod boot;
mod files;
mod kernel;
mod plan;

use std::collections::BTreeSet;
use std::path::Path;

use clap::{Args, ValueEnum as _};

use self::boot::BootAction;
use self::kernel::UndoLog;
use self::plan::TuningPlan;
use super::check::{Grade, HostFacts, NodeSettingsArgs, TuningArea};
use super::output::{print, print_json};
use super::{CliError, units};

/// Set this machine's kernel up for a node, now and at each boot
///
/// Shows each change with its reason, and changes nothing without --execute. Without --config and
/// --data it reads /etc/millstream/server.properties, if that exists.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream tune --config server.properties
  sudo millstream tune --config server.properties --execute
  sudo millstream tune --data /mnt/a --data /mnt/b --skip governor,swap --execute
  sudo millstream tune --undo --execute")]
pub(super) struct TuneArgs {
    #[command(flatten)]
    node: NodeSettingsArgs,
    /// Make the changes; needs root
    #[arg(long)]
    execute: bool,
    /// Restore the earlier values, and remove the unit that tunes at boot
    #[arg(long, conflicts_with = "skip")]
    undo: bool,
    /// Areas to leave as they are, comma-separated
    #[arg(long, value_name = "AREAS", value_delimiter = ',')]
    skip: Vec<TuningArea>,
    /// Neither install nor remove the unit that tunes at boot
    #[arg(long)]
    no_boot: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &TuneArgs) -> Result<(), CliError> {
    let root = &args.node.root()?;
    let _lock = args.execute.then(|| kernel::lock(root)).transpose()?;
    let mut plan = if args.undo { plan_undo(args, root)? } else { plan_tuning(args, root)? };
    if args.execute {
        execute(&mut plan, root, args.undo)?;
    }
    let printed = match args.json {
        true => print_json(&plan.to_json(args.execute)),
        false => print(plan.to_text(args.execute)),
    };
    verdict(&plan).and(printed)
}

fn plan_tuning(args: &TuneArgs, root: &Path) -> Result<TuningPlan, CliError> {
    let mut settings = args.node.clone();
    settings.config = settings.unnamed_package_file().or(settings.config);
    let node = settings.resolve()?;
    let host = HostFacts::read(root, &node);
    let boot = match args.no_boot {
        true => BootAction::None,
        false => BootAction::for_tuning(root, (&host, &node), &args.skip)?,
    };
    let areas = TuningArea::value_variants().iter().filter(|area| !args.skip.contains(area));
    Ok(TuningPlan::following(areas.flat_map(|area| area.advise(&host, &node)), boot))
}

fn plan_undo(args: &TuneArgs, root: &Path) -> Result<TuningPlan, CliError> {
    let log = UndoLog::load(root)?;
    let values = log.changes.iter().filter_map(|it| Some((&*it.path, kernel::current(&it.path)?)));
    let boot = if args.no_boot { BootAction::None } else { BootAction::for_undo(root) };
    Ok(TuningPlan::undoing(&log, values.collect(), boot))
}

/// A change is logged before it is made and until it is undone, so a run may be killed at any point.
/// A value that the kernel rejects does not stop the other changes.
fn execute(plan: &mut TuningPlan, root: &Path, is_undo: bool) -> Result<(), CliError> {
    plan.writes.iter().try_for_each(|it| files::ensure_writable(root, &it.change.path))?;
    plan.boot.ensure_possible(root)?;
    let mut log = UndoLog::load(root)?;
    if !is_undo {
        log.changes.retain(|old| plan.writes.iter().all(|it| it.change != *old));
        log.changes.extend(plan.writes.iter().map(|it| it.change.clone()));
        log.save(root)?;
    }
    plan.boot.perform(root)?;
    for write in &mut plan.writes {
        write.error = kernel::apply(&write.change).err().map(|error| error.to_string());
    }
    log.changes.retain(|logged| match is_undo {
        true => plan.failed().any(|it| it.path == logged.path),
        false => plan.failed().all(|it| it != logged),
    });
    log.save(root)
}

fn verdict(plan: &TuningPlan) -> Result<(), CliError> {
    if let Some(first) = plan.failed().next() {
        let changes = units::count(plan.failed().count() as u64, "change");
        bail!("the kernel rejected {changes}, first of {}", first.path.display());
    }
    let unknown = plan.remaining.iter().filter(|it| it.grade == Grade::Unknown);
    let areas = Vec::from_iter(unknown.map(|it| it.subject).collect::<BTreeSet<_>>()).join(",");
    if !areas.is_empty() {
        bail!("some settings could not be judged: to leave them out, add --skip {areas}");
    }
    Ok(())
}
