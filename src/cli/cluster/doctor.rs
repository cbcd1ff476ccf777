//! `millstream cluster doctor`.

use clap::Args;

use super::examination::{AdminPorts, gather};
use crate::cli::json::Json;
use crate::cli::output::{print, print_json};
use crate::cli::{Bootstrap, CliError};
use crate::insight::doctor::{Evidence, Severity, diagnose, text};

/// Look for everything that is wrong or will go wrong, and name the remedy
///
/// It changes nothing. The exit code is 3 if there is a problem or ACLs hide topics, and with --strict also
/// if there is a warning.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream cluster doctor
  millstream cluster doctor --strict --json")]
pub(super) struct DoctorArgs {
    /// Exit with code 3 on warnings too
    #[arg(long)]
    strict: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    ports: AdminPorts,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

pub(super) fn run(args: &DoctorArgs) -> Result<(), CliError> {
    let evidence = gather(&args.bootstrap, &args.ports, false)?.0;
    let printed = if args.json { print_json(&as_json(&evidence)) } else { print(text(&evidence)) };
    // A closed stdout must not hide the verdict.
    match diagnose(&evidence).first() {
        Some(worst) if args.strict || worst.severity == Severity::Problem => Err(CliError::Refuted),
        _ if evidence.overview.gap.is_some() => Err(CliError::Refuted),
        _ => printed,
    }
}

pub(super) fn as_json(evidence: &Evidence) -> Json {
    let findings = diagnose(evidence).into_iter().map(|it| {
        Json::object([
            ("severity", Json::text(it.severity.name())),
            ("check", Json::text(it.check)),
            ("finding", Json::Text(it.finding)),
            ("remedy", Json::Text(it.remedy)),
        ])
    });
    let unchecked = Json::list(evidence.unchecked.iter().map(Json::text));
    Json::object([("findings", Json::list(findings)), ("not_checked", unchecked)])
}
