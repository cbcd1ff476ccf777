//! `millstream bucket continue`.

use core::cmp::Ordering;

use clap::Args;

use super::{folder, read_manifest};
use crate::cli::CliError;
use crate::cli::bucket_access::BucketAccess;
use crate::cli::output::print;
use crate::tier::{Manifest, PartitionKeys};
use crate::types::Offset;

/// Let a partition's uploads continue although its leader disagrees with the bucket
///
/// The leader's log names the folder and the offset. Uploaded records from that offset on are set aside, and
/// consumers skip missing records before it. Without --execute, the command only shows its plan.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream bucket continue MkU3OEVBNTcwNTJENDM2Qg/q1Sh-9_ISia_zwGINzRvyQ/0 --at 1000 -c server.properties")]
pub(super) struct ContinueArgs {
    /// The partition's folder: CLUSTER_ID/TOPIC_ID/PARTITION
    #[arg(value_parser = folder, allow_hyphen_values = true)]
    folder: PartitionKeys,
    /// The offset at which uploads continue
    #[arg(long, value_name = "OFFSET")]
    at: i64,
    #[command(flatten)]
    access: BucketAccess,
    /// Change the manifest, instead of showing the plan
    #[arg(long)]
    execute: bool,
}

pub(super) fn run(args: &ContinueArgs) -> Result<(), CliError> {
    let store = millstream_bucket::open_store(&args.access.settings()?.tiering.location);
    let (store, at) = (store.map_err(CliError::Message)?, Offset::new(args.at));
    let (current, version) =
        read_manifest(&*store, &args.folder).map_err(CliError::Message)?.unzip();
    let next = Manifest::continued_at(current.as_ref(), at)
        .ok_or_else(|| failure!("--at: {at} is not an offset"))?;
    let effect = match current.map(|it| (at.cmp(&it.end), it.end)) {
        None => {
            "there is no manifest: the leader builds one from the folder's segments, or begins \
                 with its local log"
                .to_owned()
        }
        Some((Ordering::Less, end)) => format!(
            "the uploaded records from {at} to {end} are set aside, and new records get their offsets"
        ),
        Some((Ordering::Equal, _)) => "all uploaded records stay in the log".to_owned(),
        Some((Ordering::Greater, end)) => format!("consumers skip the offsets from {end} to {at}"),
    };
    let outcome = if args.execute {
        next.replace(&*store, &args.folder, version).map_err(CliError::Message)?;
        "the leader continues within remote.log.manager.task.interval.ms"
    } else {
        "nothing was changed: add --execute to continue"
    };
    print(format!(
        "{}: {effect}\nThe leader then applies the topic's retention. If tiering is turned off, it \
         deletes all segments.\n{outcome}\n",
        args.folder.folder()
    ))
}
