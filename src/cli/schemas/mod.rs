//! `millstream schemas`.

mod delete;
mod import;
mod reading;
mod register;
mod settings;

use clap::{Args, Subcommand};

use super::json::Json;
use super::output::{print, print_json};
use super::registry_access::RegistryArg;
use super::{Bootstrap, CliError};
use crate::config::nearest;
use crate::registry::client::{RegistryClient, printable};

/// List, show, register, check, delete and import the schemas of a registry
///
/// Works with any registry that has Confluent's REST API.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream schemas register orders-value order.avsc
  millstream schemas list --registry http://localhost:8081
  millstream schemas show orders-value
  millstream schemas check orders-value order.avsc
  millstream schemas import http://old-registry:8081")]
pub(super) struct SchemasArgs {
    #[command(subcommand)]
    action: SchemasAction,
}

#[derive(Debug, Subcommand)]
enum SchemasAction {
    List(reading::SchemaListArgs),
    #[command(aliases = ["get", "describe"])]
    Show(reading::SchemaShowArgs),
    #[command(alias = "create")]
    Register(register::SchemaRegisterArgs),
    Check(register::SchemaCheckArgs),
    Delete(delete::SchemaDeleteArgs),
    #[command(alias = "level")]
    Compatibility(settings::SchemaLevelArgs),
    Mode(settings::SchemaModeArgs),
    Import(Box<import::SchemaImportArgs>),
}

#[derive(Debug, Args)]
struct RegistryReportArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    registry: RegistryArg,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

impl RegistryReportArgs {
    fn client(&self) -> Result<RegistryClient, CliError> {
        self.registry.alone(&self.bootstrap)
    }

    fn print(&self, json: &Json, lines: &[String]) -> Result<(), CliError> {
        match self.json {
            true => print_json(json),
            false => print(String::from_iter(lines.iter().map(|it| printable(it) + "\n"))),
        }
    }
}

pub(super) fn run(args: &SchemasArgs) -> Result<(), CliError> {
    match &args.action {
        SchemasAction::List(args) => reading::list(args),
        SchemasAction::Show(args) => reading::show(args),
        SchemasAction::Register(args) => register::register(args),
        SchemasAction::Check(args) => register::check(args),
        SchemasAction::Delete(args) => delete::run(args),
        SchemasAction::Compatibility(args) => settings::level(args),
        SchemasAction::Mode(args) => settings::mode(args),
        SchemasAction::Import(args) => import::run(args),
    }
}

/// An empty subject, as from an unset variable, would address the whole registry.
pub(super) fn subject_name(text: &str) -> Result<String, &'static str> {
    // Subjects of JSON Schema may be URLs, but a login must not be sent or printed as a name.
    let authority = text.split_once("://").and_then(|it| it.1.split('/').next());
    if matches!(text, "" | "." | "..") {
        Err("expected a subject's name")
    } else if authority.is_some_and(|it| it.contains('@')) {
        Err("expected a subject's name; a registry's URL goes after --registry")
    } else {
        Ok(text.to_owned())
    }
}

/// The error for a subject without live versions, with the name that may have been meant.
pub(super) fn unknown_subject(client: &RegistryClient, subject: &str) -> CliError {
    let all = client.subjects(true).unwrap_or_default();
    let of_topic = all.get(&format!("{subject}-value")).map(String::as_str);
    let problem = match of_topic.or_else(|| nearest(subject, all.iter().map(String::as_str))) {
        _ if all.contains(subject) => {
            "is soft-deleted; `millstream schemas list --deleted` shows it".to_owned()
        }
        Some(other) => format!("does not exist; did you mean {other}?"),
        None => "does not exist; `millstream schemas list` shows those that do".to_owned(),
    };
    CliError::Message(printable(&format!("subject {subject} {problem}")))
}
