//! `millstream bucket continue`.

use core::cmp::Ordering;

use clap::Args;

use super::activity::Activity;
use super::{folder, read_manifest};
use crate::cli::CliError;
use crate::cli::bucket_access::BucketAccess;
use crate::cli::output::print;
use crate::tier::{GivenUpRecords, Manifest, ObjectStore, PartitionKeys, TierConflict};
use crate::types::Offset;

/// Let a partition's uploads continue although its leader disagrees with the bucket
///
/// The leader's log has the whole command. Uploaded records from the offset on are set aside, and consumers
/// skip missing records before it. While the cluster runs, only the logged command is accepted. Without
/// --execute, the command only shows its plan.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream bucket continue MkU3OEVBNTcwNTJENDM2Qg/q1Sh-9_ISia_zwGINzRvyQ/0 --at 1000 --conflict 5d1e07c2 -c server.properties")]
pub(super) struct ContinueArgs {
    /// The partition's folder: CLUSTER_ID/TOPIC_ID/PARTITION
    #[arg(value_parser = folder, allow_hyphen_values = true)]
    folder: PartitionKeys,
    /// The offset at which uploads continue
    #[arg(long, value_name = "OFFSET")]
    at: i64,
    /// The code of the conflict, as in the leader's log; not needed while the cluster is stopped
    #[arg(long, value_name = "CODE")]
    conflict: Option<String>,
    #[command(flatten)]
    access: BucketAccess,
    /// Change the manifest, instead of showing the plan
    #[arg(long)]
    execute: bool,
}

/// Under a leader that agrees with its manifest, the change would only hide records.
fn check_conflict(
    args: &ContinueArgs,
    store: &dyn ObjectStore,
    manifest: &Manifest,
) -> Result<(), CliError> {
    let (folder, at) = (args.folder.folder(), Offset::new(args.at));
    if args.conflict == Some(TierConflict::code(&args.folder, at, manifest.number)) {
        return Ok(());
    }
    let keys = args.folder.cluster().expect("the folder was parsed");
    let runs = Activity::read(store, keys).and_then(|before| before.goes_on(store, keys));
    if runs.map_err(|error| failure!("cannot read {}: {error}", keys.folder()))? {
        bail!(
            "the cluster of {folder} runs, and --conflict does not show that its leader reports a \
             conflict at offset {at}, so nothing was changed. Run the command in the leader's \
             newest log line or in `millstream cluster health`, or stop the cluster"
        );
    }
    Ok(())
}

pub(super) fn run(args: &ContinueArgs) -> Result<(), CliError> {
    let store = millstream_bucket::open_store(&args.access.settings()?.tiering.location);
    let (store, at) = (store.map_err(CliError::Message)?, Offset::new(args.at));
    let (current, version) =
        read_manifest(&*store, &args.folder).map_err(CliError::Message)?.unzip();
    let next = Manifest::continued_at(current.as_ref(), at)
        .ok_or_else(|| failure!("--at: {at} is not an offset"))?;
    if let Some(manifest) = current.as_ref().filter(|_| args.execute) {
        check_conflict(args, &*store, manifest)?;
    }
    let effect = match current.as_ref().map(|it| (at.cmp(&it.end), it.end)) {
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
        let folder = args.folder.folder();
        let listing =
            store.list(&folder).map_err(|error| failure!("cannot list {folder}: {error}"))?;
        let given_up = current.map(|it| GivenUpRecords::by_cut(&it, at, &listing));
        // The manifest comes first, so that a refused write gives nothing up.
        next.replace(&*store, &args.folder, version).map_err(CliError::Message)?;
        given_up.unwrap_or_default().write(&*store, &args.folder).map_err(|error| {
            failure!(
                "the leader continues, but the records that it gives up could not be marked in \
                 {folder}: {error}. Do not put an earlier manifest back there"
            )
        })?;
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
