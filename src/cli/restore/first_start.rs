//! Runs a restored broker once, on loopback: its partitions claim their manifests, its groups get
//! their offsets, and `_schemas` gets its records.

use core::time::Duration;
use std::env;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use super::mirrors;
use super::schemas::SchemaRestore;
use crate::cli::CliError;
use crate::client::{Cluster, OffsetAt, groups, offsets, share_groups};
use crate::migration::RestorePlan;

/// How long one request may be repeated.
const TIMEOUT: Duration = Duration::from_secs(600);
const SETTINGS: [&str; 6] = [
    "admin.listen=",
    "log.level=warn",
    // No backup is written while the offsets are incomplete.
    "remote.log.manager.task.interval.ms=1d",
    // No partition starts without its uploaded records.
    "remote.list.offsets.request.timeout.ms=1d",
    "cores=1",
    // A registry would refuse the records of `_schemas`.
    "schema.registry.listen=",
];

pub(super) fn run(
    plan: &RestorePlan,
    schemas: &SchemaRestore<'_>,
    settings: &str,
    data: &str,
) -> Result<(), CliError> {
    let failed = |error: io::Error| CliError::io("the restored broker", &error);
    let mut broker = spawn(plan, settings, data).map_err(failed)?;
    let mut lines = BufReader::new(broker.stdout.take().expect("it is piped")).lines();
    let Some(port) = lines.by_ref().map_while(Result::ok).find_map(|it| it.parse::<u16>().ok())
    else {
        let status = broker.wait().map_err(failed)?;
        bail!("the restored broker ended with {status}");
    };
    let filled = fill(plan, schemas, &format!("127.0.0.1:{port}"));
    kill_process(Pid::from_child(&broker), Signal::TERM).map_err(|error| failed(error.into()))?;
    let status = broker.wait().map_err(failed)?;
    filled?;
    match status.success() {
        true => Ok(()),
        false => Err(failure!("the restored broker ended with {status}")),
    }
}

/// The settings go through a pipe, because they may have a secret.
fn spawn(plan: &RestorePlan, settings: &str, data: &str) -> io::Result<Child> {
    let mut command = Command::new(env::current_exe()?);
    command.args(["serve", "--stop-with-parent", "--restoring", "--config", "/dev/stdin"]);
    command.args(["--data", data, "--listen", "127.0.0.1:0"]);
    command.args(SETTINGS.into_iter().flat_map(|setting| ["--set", setting]));
    if let count @ 1.. = plan.share_partitions {
        command.args(["--set", &format!("share.coordinator.state.topic.num.partitions={count}")]);
    }
    let mut broker = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    broker.stdin.take().expect("it is piped").write_all(settings.as_bytes())?;
    Ok(broker)
}

fn fill(plan: &RestorePlan, schemas: &SchemaRestore<'_>, address: &str) -> Result<(), CliError> {
    let mut cluster = Cluster::new(address)?;
    cluster.set_timeout(TIMEOUT);
    for restored in plan.topics.iter().filter(|it| it.manifests().next().is_some()) {
        let mut topic = cluster.topic(&restored.name, false)?;
        let all: Vec<i32> = (0..restored.partitions.len() as i32).collect();
        let patience = cluster.patience();
        let ends = offsets(&mut cluster, &mut topic, &all, OffsetAt::End, patience)?;
        for ((index, end), partition) in ends.iter().zip(&restored.partitions) {
            if partition.end() > *end {
                bail!(
                    "partition {index} of {} ends at {end} instead of {}",
                    restored.name,
                    partition.end()
                );
            }
        }
    }
    for (group, positions) in &plan.offsets {
        if plan.share_groups.contains(group) {
            cluster
                .patience()
                .retry(|| share_groups::set_starts(&mut cluster, group, positions))?;
        } else {
            groups::commit(&mut cluster, group, None, positions)?;
        }
    }
    schemas.fill(plan, &mut cluster)?;
    mirrors::mark_schemas(plan, &mut cluster)
}
