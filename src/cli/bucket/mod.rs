//! `millstream bucket`.

mod activity;
mod claim;
mod continuation;
mod set_aside;

use clap::{Args, Subcommand};

use super::CliError;
use crate::tier::{Manifest, ObjectStore, ObjectVersion, PartitionKeys};

/// Find and repair disagreements between brokers and the bucket of tiered storage
///
/// These commands work on the bucket itself, while the brokers run or not. They delete no segment.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream bucket set-aside --config server.properties")]
pub(super) struct BucketArgs {
    #[command(subcommand)]
    command: BucketCommand,
}

#[derive(Debug, Subcommand)]
enum BucketCommand {
    SetAside(set_aside::SetAsideArgs),
    Continue(continuation::ContinueArgs),
    Claim(claim::ClaimArgs),
}

pub(super) fn run(args: &BucketArgs) -> Result<(), CliError> {
    match &args.command {
        BucketCommand::SetAside(args) => set_aside::run(args),
        BucketCommand::Continue(args) => continuation::run(args),
        BucketCommand::Claim(args) => claim::run(args),
    }
}

fn folder(text: &str) -> Result<PartitionKeys, &'static str> {
    PartitionKeys::parse(text)
        .ok_or("expected CLUSTER_ID/TOPIC_ID/PARTITION, as in the broker's log")
}

fn read_manifest(
    store: &dyn ObjectStore,
    keys: &PartitionKeys,
) -> Result<Option<(Manifest, ObjectVersion)>, String> {
    Manifest::load(store, keys).map_err(|error| format!("cannot read {}: {error}", keys.folder()))
}
