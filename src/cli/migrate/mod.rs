//! `millstream migrate`.

mod check;
mod export;
mod fleet;
mod mirroring;
pub(super) mod ownership;
mod plan;
mod status;
mod stopped;

use std::time::{SystemTime, UNIX_EPOCH};

use clap::{Args, Subcommand, ValueEnum};

use super::json::Json;
use super::{CliError, timestamp};
use crate::config::{BrokerSettings, Source, describe_broker};
use crate::migration::{ImportOptions, Obstacle, SettingValues};
use crate::types::{ColdSort as _, CollectTree as _, Instant, Now};

/// Maximum number of obstacles of one kind in text output. JSON lists all.
const SHOWN_MAX: usize = 10;

/// Move a cluster from Apache Kafka to Millstream, or back
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream migrate check --bootstrap kafka1:9092
  millstream migrate plan --bootstrap kafka1:9092
  millstream migrate status --bootstrap kafka1:9092
  millstream migrate export --config server.properties")]
pub(super) struct MigrateArgs {
    #[command(subcommand)]
    action: MigrateAction,
}

#[derive(Debug, Subcommand)]
enum MigrateAction {
    Check(check::MigrationCheckArgs),
    Plan(plan::PlanArgs),
    Status(status::MigrationStatusArgs),
    Export(export::ExportArgs),
}

/// The program that a node runs, or is to run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Product {
    Millstream,
    Kafka,
}

impl Product {
    fn name(self) -> &'static str {
        match self {
            Self::Millstream => "Millstream",
            Self::Kafka => "Kafka",
        }
    }

    fn json(self) -> Json {
        Json::text(self.name().to_lowercase())
    }
}

pub(super) fn run(args: &MigrateArgs) -> Result<(), CliError> {
    match &args.action {
        MigrateAction::Check(args) => check::run(args),
        MigrateAction::Plan(args) => plan::run(args),
        MigrateAction::Status(args) => status::run(args),
        MigrateAction::Export(args) => export::run(args),
    }
}

fn now() -> Now {
    Now::new(Instant::new(0), timestamp::now())
}

pub(super) fn import_options(compacts_by_default: bool, reads_all: bool) -> ImportOptions {
    let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let seed = time.as_nanos() as u64 ^ (u64::from(std::process::id()) << 32);
    ImportOptions { now: now(), seed, compacts_by_default, reads_all }
}

/// The settings of the file and the command line as a running node reports them: with variables
/// replaced, and without secrets.
pub(super) fn fixed_values(settings: &BrokerSettings) -> SettingValues {
    let all = describe_broker(settings, |_| true).into_iter().flat_map(|it| it.synonyms);
    let fixed = all.filter(|it| it.source == Source::Static);
    fixed.filter_map(|it| Some((it.name, it.value?))).collect_tree()
}

/// Formats each obstacle as a line with the problem and a line with the cure.
pub(super) fn list_obstacles(obstacles: &[Obstacle]) -> String {
    let mut sorted = obstacles.to_vec();
    sorted.cold_sort_by_key(|obstacle| obstacle.kind);
    let mut text = String::new();
    for of_kind in sorted.chunk_by(|one, other| one.kind == other.kind) {
        for Obstacle { problem, cure, .. } in of_kind.iter().take(SHOWN_MAX) {
            text += &format!("- {problem}\n  cure: {cure}\n");
        }
        if of_kind.len() > SHOWN_MAX {
            let more = of_kind.len() - SHOWN_MAX;
            text += &format!("- and {more} more: `millstream migrate check --json` lists all\n");
        }
    }
    text
}

fn obstacles_json(obstacles: &[Obstacle]) -> Json {
    Json::list(obstacles.iter().map(|Obstacle { kind, problem, cure }| {
        Json::object([
            ("kind", Json::text(kind.name())),
            ("problem", Json::text(problem)),
            ("cure", Json::text(cure)),
        ])
    }))
}
