//! `millstream mirror delete`.

use clap::Args;

use super::MirrorScope;
use super::mirrored::{self, ChangeMode, names};
use super::plan::{MirrorPlan, refuse_any};
use super::time_limit::WaitLimit;
use crate::cli::{CliError, ReportArgs};
use crate::config::StoredMirror;

/// Remove a mirror's settings and secrets; its topics and their records stay
///
/// Each of its topics must be switched or deleted first.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream mirror delete old")]
pub(super) struct DeleteMirrorArgs {
    /// The mirror
    name: String,
    #[command(flatten)]
    report: ReportArgs,
}

pub(super) fn run(args: &DeleteMirrorArgs) -> Result<(), CliError> {
    let (name, target) = (&args.name, &mut args.report.bootstrap.cluster()?);
    target.brokers()?;
    let status = mirrored::reread(target, &MirrorScope::whole(name))?;
    let remedy = "switch them with `millstream mirror promote` or `failover`, or pause the \
        mirror and delete them";
    refuse_any("topics are still mirrored", names(&status, |it| !it.is_switched()), remedy)?;
    // The controller removes all keys with this one. Topics keep the time of their switch for `migrate`.
    mirrored::alter_mirror(
        target,
        name,
        &vec![(StoredMirror::BOOTSTRAP.to_owned(), None)],
        ChangeMode::Apply,
    )?;
    WaitLimit::new(target.timeout()).wait(|| {
        Ok(mirrored::find(target, name)?.map(|_| "the brokers still list the mirror".to_owned()))
    })?;
    MirrorPlan::new(name, args.report.json).executed(&format!("deleted mirror {name}"))
}
