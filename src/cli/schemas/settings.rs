//! `millstream schemas compatibility` and `mode`.

use clap::Args;

use super::{RegistryReportArgs, subject_name, unknown_subject};
use crate::cli::CliError;
use crate::cli::json::Json;
use crate::registry::api::LEVELS;
use crate::registry::client::{RegistryClient, RestFailure};

const MODES: [&str; 3] = ["READWRITE", "READONLY", "IMPORT"];

#[derive(Debug, Args)]
struct SchemaScopeArgs {
    /// The subject [default: the whole registry]
    #[arg(value_parser = subject_name)]
    subject: Option<String>,
    /// Let the subject follow the whole registry again
    #[arg(long, requires = "subject", conflicts_with = "set")]
    reset: bool,
    #[command(flatten)]
    report: RegistryReportArgs,
}

/// Show or set the compatibility level of the registry or of a subject
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream schemas compatibility
  millstream schemas compatibility orders-value --set FULL_TRANSITIVE
  millstream schemas compatibility orders-value --reset")]
pub(super) struct SchemaLevelArgs {
    /// The new level. BACKWARD: a new schema must read the data of the latest one. FORWARD: the
    /// reverse. FULL: both. TRANSITIVE: of all versions
    #[arg(long, value_name = "LEVEL", ignore_case = true, value_parser = LEVELS)]
    set: Option<String>,
    #[command(flatten)]
    scope: SchemaScopeArgs,
}

/// Show or set the mode of the registry or of a subject
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream schemas mode
  millstream schemas mode --set READONLY
  millstream schemas mode orders-value --reset")]
pub(super) struct SchemaModeArgs {
    /// The new mode
    #[arg(long, value_name = "MODE", ignore_case = true, value_parser = MODES)]
    set: Option<String>,
    /// Enter IMPORT although there are schemas
    #[arg(long, requires = "set")]
    force: bool,
    #[command(flatten)]
    scope: SchemaScopeArgs,
}

pub(super) fn level(SchemaLevelArgs { set, scope }: &SchemaLevelArgs) -> Result<(), CliError> {
    let (client, level) = (scope.report.client()?, set.as_deref().map(str::to_uppercase));
    if level.is_some() || scope.reset {
        client.set_level(scope.subject.as_deref(), level.as_deref())?;
    }
    scope.show(&client, "compatibility", &|subject| client.level(subject))
}

pub(super) fn mode(SchemaModeArgs { set, force, scope }: &SchemaModeArgs) -> Result<(), CliError> {
    let (client, mode) = (scope.report.client()?, set.as_deref().map(str::to_uppercase));
    if mode.is_some() || scope.reset {
        client.set_mode(scope.subject.as_deref(), mode.as_deref(), *force)?;
    }
    scope.show(&client, "mode", &|subject| client.mode(subject))
}

type OwnSetting = Result<Option<String>, RestFailure>;

impl SchemaScopeArgs {
    fn show(
        &self,
        client: &RegistryClient,
        name: &str,
        read: &dyn Fn(Option<&str>) -> OwnSetting,
    ) -> Result<(), CliError> {
        let subject = self.subject.as_deref();
        let own = read(subject)?;
        let is_inherited = own.is_none() && subject.is_some();
        let value = if is_inherited { read(None)? } else { own };
        let value = value.ok_or_else(|| {
            failure!("the registry reports no {name}: is the URL that of its API?")
        })?;
        if let Some(subject) =
            subject.filter(|it| client.versions(it).is_ok_and(|all| all.is_empty()))
        {
            eprintln!("millstream: {}", unknown_subject(client, subject));
        }
        let json = Json::object([
            ("subject", subject.map(Json::text).into()),
            (name, Json::text(&value)),
            ("inherited", Json::Bool(is_inherited)),
        ]);
        self.report.print(
            &json,
            &[if is_inherited { format!("{value} (the global setting)") } else { value }],
        )
    }
}
