//! `millstream restore`.

mod first_start;
mod losses;
mod mirrors;
mod moment;
mod report;
mod schemas;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::{fs, io, thread};

use clap::{Args, ValueEnum};

use self::losses::{LossChoices, RestoreLoss};
use self::schemas::SchemaRestore;
use super::CliError;
use super::bucket_access::{AccessSettings, BucketAccess};
use super::files::Files;
use super::migrate::import_options;
use crate::io::FileName;
use crate::migration::{
    Disk, NodeDirectories, OffsetsChoice, RESTORE_MARK, RestoreOptions, RestorePlan, RestoredRole,
};
use crate::runtime::create_directory;
use crate::tier::silence_of_stopped;
use crate::types::ClusterId;

/// Build a broker from the bucket of a lost cluster
///
/// It gets the topics, settings, quotas, ACLs, schemas, the offsets of groups and all uploaded records. No segment is
/// downloaded. Start it with `millstream serve`, and add further nodes, with which the topics get their replicas back.
/// If a group could skip records, the command refuses until --rewind or --accept-loss decides. Without --execute, it
/// only shows its plan.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream restore --config server.properties --data /var/lib/millstream
  millstream restore --config server.properties --data /var/lib/millstream --execute
  millstream restore --config server.properties --data ./restored --rewind totals --accept-loss results --execute
  millstream restore --config server.properties --data ./staging --read-only --execute
  millstream restore --set remote.log.storage.url=file:///mnt/bucket --data ./restored --execute")]
pub(super) struct RestoreArgs {
    #[command(flatten)]
    access: BucketAccess,
    /// The new broker's log directory, which must be empty or missing
    #[arg(long, short, value_name = "DIR")]
    data: PathBuf,
    /// The lost cluster, if the bucket has several
    #[arg(long, value_name = "ID", value_parser = cluster_id, allow_hyphen_values = true)]
    cluster_id: Option<ClusterId>,
    /// The number of a backup of the metadata [default: the newest]
    #[arg(long, value_name = "N")]
    backup: Option<u32>,
    /// The number of a backup of _schemas [default: the newest]
    #[arg(long, value_name = "N")]
    schemas_backup: Option<u32>,
    /// Build a copy for staging, which reads the bucket and never changes it; the source may keep running
    #[arg(long)]
    read_only: bool,
    /// The committed offsets that the groups get
    #[arg(long, value_name = "WHICH", default_value = "consistent")]
    offsets: OffsetsOption,
    #[command(flatten)]
    losses: LossChoices,
    /// Restore, instead of showing the plan
    #[arg(long)]
    execute: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum OffsetsOption {
    /// The newest whose results were all uploaded: a job that writes to tiered topics may repeat
    /// records, and skips none
    Consistent,
    /// The newest: a job skips the records whose results are lost
    Newest,
}

fn cluster_id(text: &str) -> Result<ClusterId, &'static str> {
    ClusterId::parse(text).ok_or("expected a cluster id, as in meta.properties")
}

impl RestoreArgs {
    fn takes_newest(&self) -> bool {
        matches!(self.offsets, OffsetsOption::Newest)
    }

    fn check_empty(&self) -> Result<(), CliError> {
        if self.data.to_string_lossy().contains(',') {
            bail!("--data: expected one directory, without a comma");
        }
        match fs::read_dir(&self.data) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(CliError::io(self.data.display(), &error)),
            Ok(entries) => match entries.flatten().all(|it| it.file_name() == "lost+found") {
                true => Ok(()),
                false => Err(failure!(
                    "{} is not empty: restore into an empty directory",
                    self.data.display()
                )),
            },
        }
    }
}

pub(super) fn run(args: &RestoreArgs) -> Result<(), CliError> {
    let settings = args.access.settings()?;
    args.check_empty()?;
    let store = millstream_bucket::open_store(&settings.tiering.location);
    let store = store.map_err(CliError::Message)?;
    let offsets = match args.offsets {
        OffsetsOption::Consistent => OffsetsChoice::Consistent,
        OffsetsOption::Newest => OffsetsChoice::Newest,
    };
    let options = RestoreOptions {
        cluster_id: args.cluster_id,
        backup: args.backup,
        offsets,
        is_read_only: args.read_only,
        regains_replicas: !args.read_only && !args.losses.accepts(RestoreLoss::Replicas),
    };
    let read = || -> Result<RestorePlan, CliError> {
        let plan = RestorePlan::read(&*store, options, super::timestamp::now());
        let mut plan = plan.map_err(CliError::Message)?;
        args.losses.rewind(&mut plan).map_err(CliError::Message)?;
        // A read-only copy replaces no cluster, so no application loses anything by it.
        if args.execute && !args.read_only {
            args.losses.check(&plan, args.takes_newest())?;
        }
        Ok(plan)
    };
    let plan = read()?;
    let plan = match args.read_only || !args.execute {
        true => plan,
        false => watch_lost_cluster(&plan, &settings, read)?,
    };
    let schemas = SchemaRestore::read(&*store, &plan, args.schemas_backup);
    let schemas = schemas.map_err(CliError::Message)?;
    if !args.execute {
        return report::show(&plan, &schemas, args);
    }
    args.check_empty()?;
    let failed = |error: io::Error| CliError::io(args.data.display(), &error);
    create_directory(&args.data).map_err(failed)?;
    let path = fs::canonicalize(&args.data).map_err(failed)?;
    let role = RestoredRole::new(args.read_only, import_options(false, false).seed);
    if let RestoredRole::Owner(stamps) = role {
        plan.take_prefix(&*store, stamps).map_err(CliError::Message)?;
        plan.fence_lost_cluster(&*store).map_err(CliError::Message)?;
        schemas.reserve_ids().map_err(CliError::Message)?;
        plan.extend_manifests(&*store).map_err(CliError::Message)?;
    }
    restore(&plan, &schemas, role, &settings, &path.to_string_lossy()).map_err(|error| {
        failure!(
            "{error}\nThe restore is incomplete: empty {}, and run this command again",
            path.display()
        )
    })?;
    if let RestoredRole::Owner(stamps) = role {
        plan.release_prefix(&*store, stamps).map_err(CliError::Message)?;
    }
    report::show(&plan, &schemas, args)
}

/// Returns a new plan, if no broker has written to the bucket since the earlier one.
fn watch_lost_cluster(
    earlier: &RestorePlan,
    settings: &AccessSettings,
    read: impl Fn() -> Result<RestorePlan, CliError>,
) -> Result<RestorePlan, CliError> {
    let wait =
        silence_of_stopped(earlier.heartbeat.map_or(settings.tiering.interval, |it| it.interval));
    eprintln!("watching the bucket for {} s, to see that the cluster is gone", wait.as_secs());
    thread::sleep(wait);
    let plan = read()?;
    if plan.has_changed_since(earlier) {
        bail!(
            "cluster {} still writes to the bucket, so nothing was restored: stop all its brokers, \
             or make a copy with --read-only",
            plan.cluster_id
        );
    }
    Ok(plan)
}

fn restore(
    plan: &RestorePlan,
    schemas: &SchemaRestore<'_>,
    role: RestoredRole,
    settings: &AccessSettings,
    path: &str,
) -> Result<(), CliError> {
    let (files, root) = (Files::like(path)?, FileName::new(path));
    let lock = files.lock(&root)?;
    let node =
        NodeDirectories { node: settings.node, metadata: root.clone(), root, others: Vec::new() };
    let written = plan.write(Disk(&files), &node, role, import_options(false, false).seed);
    written.map_err(|obstacle| CliError::Message(obstacle.to_string()))?;
    drop(lock);
    first_start::run(plan, schemas, &settings.text, path)?;
    let unmarked = fs::remove_file(Path::new(path).join(RESTORE_MARK));
    unmarked.and_then(|()| File::open(path)?.sync_all()).map_err(|error| CliError::io(path, &error))
}
