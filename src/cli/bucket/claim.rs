//! `millstream bucket claim`.

use clap::Args;

use super::activity::Activity;
use crate::cli::CliError;
use crate::cli::bucket_access::BucketAccess;
use crate::cli::migrate::import_options;
use crate::cli::output::print;
use crate::prng::Prng;
use crate::tier::{BucketOwner, ClusterKeys, OwnerStamp, Precondition};

/// Make a cluster the owner of its prefix in the bucket
///
/// A broker that does not own its prefix logs this command. The present owner must be stopped, and can change
/// nothing there afterwards. Without --execute, the command only shows its plan.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream bucket claim MkU3OEVBNTcwNTJENDM2Qg --stamp 5d1e07c2a94b3f68-812-0b7f3c9e41d2a655 -c server.properties")]
pub(super) struct ClaimArgs {
    /// The cluster's folder, as in the broker's log
    #[arg(value_parser = cluster, allow_hyphen_values = true)]
    cluster: ClusterKeys,
    /// The new owner's stamp, as in the broker's log
    #[arg(long, value_parser = stamp)]
    stamp: OwnerStamp,
    #[command(flatten)]
    access: BucketAccess,
    /// Change the owner, instead of showing the plan
    #[arg(long)]
    execute: bool,
}

fn cluster(text: &str) -> Result<ClusterKeys, &'static str> {
    text.parse().map(ClusterKeys).map_err(|_| "expected a cluster id, as in the broker's log")
}

fn stamp(text: &str) -> Result<OwnerStamp, &'static str> {
    OwnerStamp::parse(text).ok_or("expected a stamp, as in the broker's log")
}

pub(super) fn run(args: &ClaimArgs) -> Result<(), CliError> {
    let (settings, keys) = (args.access.settings()?.tiering, args.cluster);
    let store = millstream_bucket::open_store(&settings.location).map_err(CliError::Message)?;
    let failed = |error| failure!("cannot claim {}: {error}", keys.folder());
    let before = Activity::read(&*store, keys).map_err(failed)?;
    let owner = before.owner.as_ref().map(|(bytes, _)| BucketOwner::decode(bytes));
    let present = match &owner {
        Some(Ok(it)) => format!("its owner has the stamp {}", it.stamp),
        Some(Err(what)) => format!("the object {} {what}", keys.owner()),
        None if before.heartbeat.is_some() => "it has no owner".to_owned(),
        None => "no cluster has used it: check remote.log.storage.url".to_owned(),
    };
    print(format!(
        "{}: {present}\nThe new owner applies its own retention, and removes the objects of the \
         topics that it has deleted.\n",
        keys.folder()
    ))?;
    if !args.execute {
        return print("nothing was changed: add --execute to claim\n");
    }
    if before.goes_on(&*store, keys).map_err(failed)? {
        bail!(
            "a cluster still writes to this prefix, so nothing was changed. If that is not the \
             rightful owner, stop all its brokers"
        );
    }
    let unchanged = before.owner.map_or(Precondition::Absent, |it| Precondition::Unchanged(it.1));
    let random = Prng::new(import_options(false, false).seed).next_u64();
    let claim = BucketOwner::released(args.stamp.claimed(random as u32));
    store.put(&keys.owner(), claim.encode(), unchanged).map_err(failed)?;
    print("claimed: the cluster with that stamp continues within a few seconds\n")
}
