//! `millstream cluster features` and `set-feature`.

use clap::Args;

use crate::cli::json::Json;
use crate::cli::output::{print, print_rows};
use crate::cli::question::Consent;
use crate::cli::{Bootstrap, CliError, ReportArgs};
use crate::client::features::{self, FeatureLevels};
use crate::metadata::{METADATA_VERSION, consequence_of_level, metadata_level};

/// List the levels of the cluster's features
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  millstream cluster features --json")]
pub(super) struct FeaturesArgs {
    #[command(flatten)]
    report: ReportArgs,
}

/// Change the level of a feature
///
/// Every broker and every voter must support the level, and nodes without it cannot join afterwards.
/// share.version=2 enables dead letters, and metadata.version=32 address ranges in ACLs. Both shut
/// out Kafka 4.3 nodes.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream cluster set-feature share.version=2
  millstream cluster set-feature share.version=1 --downgrade")]
pub(super) struct SetFeatureArgs {
    /// The feature and its new level; 0 disables it
    #[arg(value_name = "FEATURE=LEVEL", value_parser = feature_level)]
    feature: (String, i16),
    /// Allow a lower level than the present one
    #[arg(long)]
    downgrade: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

fn feature_level(text: &str) -> Result<(String, i16), String> {
    let parsed = text.split_once('=').and_then(|(name, level)| {
        let level = level.parse().ok().filter(|level| *level >= 0 && !name.is_empty())?;
        Some((name.to_owned(), level))
    });
    parsed.ok_or_else(|| "write FEATURE=LEVEL, such as share.version=2".to_owned())
}

pub(super) fn list(args: &FeaturesArgs) -> Result<(), CliError> {
    let row = |(name, levels): (String, FeatureLevels)| {
        Json::object([
            ("feature", Json::text(&name)),
            ("level", levels.finalized.into()),
            ("supported_min", levels.supported_min.into()),
            ("supported_max", levels.supported_max.into()),
        ])
    };
    let features = features::describe(&mut args.report.bootstrap.cluster()?)?;
    print_rows(
        features.into_iter().map(row).collect(),
        args.report.json,
        "the cluster has no features",
    )
}

pub(super) fn set(args: &SetFeatureArgs) -> Result<(), CliError> {
    let (cluster, (name, level)) = (&mut args.bootstrap.cluster()?, &args.feature);
    let present = features::describe(cluster)?.get(name).map_or(0, |it| it.finalized);
    if *level < present && !args.downgrade {
        let is_final = name == METADATA_VERSION && metadata_level::loses_metadata(present, *level);
        let advice = match is_final {
            true => "a cluster cannot return to a level that lacks some of its metadata",
            false => "add --downgrade for a lower level",
        };
        bail!("{name} is at level {present}: {advice}");
    }
    if let Some(consequence) = consequence_of_level(name, *level).filter(|_| *level > present) {
        eprintln!("millstream: {consequence}");
        args.consent.ask(&format!("set {name} to {level}"))?;
    }
    features::set(cluster, name, *level, *level < present)?;
    print(format!("{name} is at level {level}\n"))
}
