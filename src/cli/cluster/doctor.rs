//! `millstream cluster doctor`.

use clap::Args;

use super::examination::{AdminPorts, gather};
use super::verdict_json;
use crate::cli::failure::conclude;
use crate::cli::json::Json;
use crate::cli::output::{print, print_json};
use crate::cli::{Bootstrap, CliError};
use crate::insight::doctor::{Diagnosis, Severity, diagnose, text};
use crate::verdict::Verdict;

/// Look for everything that is wrong or will go wrong, and name the remedy
///
/// It changes nothing. The exit code is 3 if there is a problem or ACLs hide topics, and with --strict also
/// if there is a warning. Otherwise it is 1 if a check could not be made.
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
    let evidence = match gather(&args.bootstrap, &args.ports, false) {
        Ok((evidence, _)) => evidence,
        Err(error) => {
            let doubts = [error.to_string()];
            let printed =
                if args.json { print_json(&json(Vec::new(), &doubts, false)) } else { Ok(()) };
            return conclude(false, &doubts, printed);
        }
    };
    let (findings, doubts) = (diagnose(&evidence), &evidence.unchecked);
    // Scripts rely on exit code 3 for a cluster that ACLs hide.
    let is_refuted = has_failed(&findings, args.strict) || evidence.overview.gap.is_some();
    let printed = if args.json {
        print_json(&json(findings, doubts, args.strict))
    } else {
        print(text(&evidence))
    };
    conclude(is_refuted, doubts, printed)
}

fn has_failed(findings: &[Diagnosis], is_strict: bool) -> bool {
    findings.iter().any(|it| is_strict || it.severity == Severity::Problem)
}

fn json(findings: Vec<Diagnosis>, doubts: &[String], is_strict: bool) -> Json {
    let verdict = Verdict::of(has_failed(&findings, is_strict), doubts);
    let findings = findings.into_iter().map(|it| {
        Json::object([
            ("severity", Json::text(it.severity.name())),
            ("check", Json::text(it.check)),
            ("finding", Json::Text(it.finding)),
            ("remedy", Json::Text(it.remedy)),
        ])
    });
    let unchecked = Json::list(doubts.iter().map(Json::text));
    Json::object([
        ("findings", Json::list(findings)),
        ("not_checked", unchecked.clone()),
        ("verdict", verdict_json(verdict)),
        ("unknown", unchecked),
    ])
}
