//! `millstream log-dirs`.

use core::str::FromStr;
use core::time::Duration;
use std::thread;

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCompleter;

use super::json::Json;
use super::names::complete_topic;
use super::output::{Progress, print, print_rows};
use super::{Bootstrap, CliError, ReportArgs, units};
use crate::client::log_directories::{LogDirectory, Replica, begin_move, describe};
use crate::client::{Cluster, grouped};
use crate::protocol::ErrorCode;
use crate::types::ColdSort as _;

/// Show the data directories of brokers, and move partitions between them
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream log-dirs list
  millstream log-dirs describe --topic visits
  millstream log-dirs move visits:3 /disk2")]
pub(super) struct LogDirsArgs {
    #[command(subcommand)]
    action: LogDirsAction,
}

#[derive(Debug, Subcommand)]
enum LogDirsAction {
    /// List data directories with their size and free space
    #[command(after_help = "\
Example:
  millstream log-dirs list --json")]
    List {
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Show the partitions in data directories, the largest first
    #[command(after_help = "\
Example:
  millstream log-dirs describe --topic visits")]
    Describe {
        /// Only partitions of this topic
        #[arg(long, short = 't', value_name = "NAME", add = ArgValueCompleter::new(complete_topic))]
        topic: Option<String>,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Move partitions to another directory of their broker
    ///
    /// Clients keep working during the move, and it continues if you stop this command. To cancel, move
    /// the partition back to where it is.
    #[command(after_help = "\
Examples:
  millstream log-dirs move visits /disk2
  millstream log-dirs move visits:3 /disk2 --no-wait")]
    Move {
        /// The topic, or one partition of it
        #[arg(value_name = "TOPIC[:PARTITION]", add = ArgValueCompleter::new(complete_topic))]
        partition: Partitions,
        /// The new directory, as shown by `millstream log-dirs list`
        directory: String,
        /// Only the replicas on this broker [default: on all brokers]
        #[arg(long, value_name = "NODE")]
        broker: Option<i32>,
        /// Do not wait until the move is complete
        #[arg(long)]
        no_wait: bool,
        #[command(flatten)]
        bootstrap: Bootstrap,
    },
}

/// Selects one or all partitions of a topic, optionally on a single broker.
#[derive(Clone, Debug)]
struct Partitions {
    topic: String,
    partition: Option<i32>,
    broker: Option<i32>,
}

impl FromStr for Partitions {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Some((topic, partition)) = text.split_once(':') else {
            return Ok(Self { topic: text.to_owned(), partition: None, broker: None });
        };
        let partition = partition.parse().map_err(|_| "write visits, or visits:3".to_owned())?;
        Ok(Self { topic: topic.to_owned(), partition: Some(partition), broker: None })
    }
}

impl Partitions {
    fn have(&self, node: i32, replica: &Replica) -> bool {
        let is_one = self.partition.is_none_or(|partition| partition == replica.partition);
        replica.topic == self.topic && is_one && self.broker.is_none_or(|broker| broker == node)
    }
}

pub(super) fn run(args: &LogDirsArgs) -> Result<(), CliError> {
    match &args.action {
        LogDirsAction::List { report } => {
            let directories = directories(&report.bootstrap)?;
            let rows = directories.iter().map(|directory| {
                let partitions = directory.replicas.iter().filter(|it| !it.is_future);
                let bytes: i64 = directory.replicas.iter().map(|it| it.size_bytes).sum();
                let state = match (directory.is_online, directory.is_cordoned) {
                    (false, _) => "offline",
                    (true, true) => "cordoned",
                    (true, false) => "online",
                };
                Json::object([
                    ("broker", directory.node.into()),
                    ("directory", Json::text(&directory.path)),
                    ("state", Json::text(state)),
                    ("partitions", partitions.count().into()),
                    ("size_bytes", Json::size(bytes)),
                    ("usable_bytes", Json::size(directory.usable_bytes.unwrap_or(-1))),
                    ("total_bytes", Json::size(directory.total_bytes.unwrap_or(-1))),
                ])
            });
            print_rows(rows.collect(), report.json, "there are no data directories")
        }
        LogDirsAction::Describe { topic, report } => {
            let directories = directories(&report.bootstrap)?;
            let replicas = replicas_in(&directories);
            let wanted = |name: &str| topic.as_ref().is_none_or(|topic| topic == name);
            let mut replicas: Vec<_> = replicas.filter(|(_, it)| wanted(&it.topic)).collect();
            replicas.cold_sort_by_key(|(_, replica)| core::cmp::Reverse(replica.size_bytes));
            let rows = replicas.into_iter().map(|(directory, replica)| {
                Json::object([
                    ("topic", Json::text(&replica.topic)),
                    ("partition", replica.partition.into()),
                    ("broker", directory.node.into()),
                    ("size_bytes", Json::size(replica.size_bytes)),
                    ("lag", replica.lag.into()),
                    ("state", Json::text(if replica.is_future { "copy" } else { "current" })),
                    ("directory", Json::text(&directory.path)),
                ])
            });
            print_rows(rows.collect(), report.json, "there are no such partitions")
        }
        LogDirsAction::Move { partition, directory, broker, no_wait, bootstrap } => {
            let partition = &Partitions { broker: *broker, ..partition.clone() };
            move_partitions(&mut bootstrap.cluster()?, partition, directory, *no_wait)
        }
    }
}

/// Interval between two polls of a move's progress.
const PAUSE: Duration = Duration::from_millis(200);
const MIB: i64 = 1 << 20;

fn move_partitions(
    cluster: &mut Cluster,
    wanted: &Partitions,
    path: &str,
    no_wait: bool,
) -> Result<(), CliError> {
    let topic = wanted.topic.as_str();
    let directories = describe(cluster, |_, _| ())?;
    let current =
        replicas_in(&directories).filter(|(at, it)| wanted.have(at.node, it) && !it.is_future);
    let by_node = grouped(current.map(|(at, it)| (at.node, it.partition)));
    let count: usize = by_node.values().map(Vec::len).sum();
    if count == 0 {
        bail!("no online data directory has this partition of {topic}");
    }
    for (node, partitions) in &by_node {
        begin_move(cluster, *node, (topic, partitions), path).map_err(|error| {
            match error.code() {
                Some(ErrorCode::LogDirNotFound) => failure!(
                    "broker {node} has no data directory {path}; `millstream log-dirs list` shows them"
                ),
                _ => error.into(),
            }
        })?;
    }
    if !no_wait {
        await_moves(cluster, wanted, path)?;
    }
    let done = if no_wait { "moving" } else { "moved" };
    print(format!("{done} {} of {topic} to {path}\n", units::count(count as u64, "partition")))
}

/// Waits until all copying has ended. Fails if a selected replica is not in `path` by then.
fn await_moves(cluster: &mut Cluster, wanted: &Partitions, path: &str) -> Result<(), CliError> {
    let mut progress = Progress::new();
    loop {
        let directories = describe(cluster, |_, _| ())?;
        let replicas = replicas_in(&directories);
        let replicas: Vec<_> =
            replicas.filter(|(directory, replica)| wanted.have(directory.node, replica)).collect();
        let is_elsewhere = |(directory, _): &&(&LogDirectory, &Replica)| directory.path != path;
        if !replicas.iter().any(|(_, replica)| replica.is_future) {
            let Some((directory, replica)) = replicas.iter().find(is_elsewhere) else {
                return Ok(());
            };
            bail!(
                "{}-{} stayed in {}: the move failed or was cancelled; see the log of broker {}",
                replica.topic,
                replica.partition,
                directory.path,
                directory.node
            );
        }
        let mib = |is_elsewhere: bool| {
            let there = replicas.iter().filter(|it| (it.0.path != path) == is_elsewhere);
            let bytes: i64 = there.map(|(_, replica)| replica.size_bytes).sum();
            usize::try_from(bytes / MIB).unwrap_or(0)
        };
        progress.show("MiB copied", mib(false), mib(false).max(mib(true)));
        thread::sleep(PAUSE);
    }
}

fn directories(bootstrap: &Bootstrap) -> Result<Vec<LogDirectory>, CliError> {
    let mut progress = Progress::new();
    let asked = |done, all| progress.show("asking brokers", done, all);
    Ok(describe(&mut bootstrap.cluster()?, asked)?)
}

fn replicas_in(directories: &[LogDirectory]) -> impl Iterator<Item = (&LogDirectory, &Replica)> {
    directories.iter().flat_map(|at| at.replicas.iter().map(move |it| (at, it)))
}
