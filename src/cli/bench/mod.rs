//! `millstream bench`.

mod compare;
mod live;
mod manifest;
mod measurement;
mod openmessaging;
mod options;
mod summary;
mod topics;

use std::fs;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};

use self::measurement::Measurement;
use self::options::LoadOptions;
use super::output::print;
use super::serve::raise_descriptor_limit;
use super::{Bootstrap, CliError, timestamp};
use crate::client::load::Threads;
use crate::load::Objective;
use crate::load::report::{FORMAT, Report};

/// By default, one generator thread runs per four cores. A thread drives hundreds of connections,
/// and more threads would take CPU from brokers on the same machine.
const CORES_PER_THREAD: usize = 4;

/// Measure the throughput and latency of a cluster
///
/// Producers and consumers use the defaults of Kafka's clients: batches of 16 KiB, 5 ms of linger, and
/// acks=all. Latency counts from the time a record was due to be sent, so a stall shows in all records
/// that were due during it. Partitions are assigned to consumers directly, without consumer groups.
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "\
Examples:
  millstream bench
  millstream bench --rate 5000 --linger 0 --slo 'ack.p99.9<5ms' --slo 'e2e.p99<20ms'
  millstream bench --find-capacity --slo 'e2e.p99<20ms' --html report.html
  millstream bench --transaction-records 100 --producers 10 --flat-out
  millstream bench --share-consumers 16 --partitions 1 --rate 50k
  millstream bench --repeat 5 --json > before.json
  millstream bench compare before.json after.json

A run may write several GB per second to the brokers' disks; topics that it creates are deleted at
the end. The exit code is 3 if an objective is missed."
)]
pub struct BenchArgs {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// Read the load from a workload file of the OpenMessaging Benchmark; command-line options override
    /// it
    #[arg(long, value_name = "FILE", help_heading = "Load")]
    workload: Option<PathBuf>,
    /// Read client and topic settings from a driver file of that benchmark; command-line options
    /// override it
    #[arg(long, value_name = "FILE", help_heading = "Load")]
    driver: Option<PathBuf>,
    #[command(flatten)]
    load: LoadOptions,
    /// A latency objective, such as ack.p99.9<5ms or e2e.max<1s; may be given several times
    #[arg(long = "slo", value_name = "OBJECTIVE", help_heading = "Measuring")]
    objectives: Vec<Objective>,
    /// Search for the highest rate at which all objectives are met
    #[arg(long, requires = "objectives", conflicts_with_all = ["rate", "repeat"],
        help_heading = "Measuring")]
    find_capacity: bool,
    /// Repeat the whole run N times, so that `compare` can tell a change from noise
    #[arg(long, value_name = "N", default_value_t = 1, help_heading = "Measuring")]
    repeat: usize,
    /// Threads that generate load [default: one for every four cores]
    #[arg(long, value_name = "N", help_heading = "Measuring")]
    threads: Option<usize>,
    /// Pin those threads to these cores, such as 2,3
    #[arg(long, value_name = "CORES", value_delimiter = ',', help_heading = "Measuring")]
    cpus: Vec<usize>,
    /// Print the result as JSON, for `compare`
    #[arg(long, help_heading = "Result")]
    json: bool,
    /// Write a report with charts to this file
    #[arg(long, value_name = "FILE", help_heading = "Result")]
    html: Option<PathBuf>,
    /// Write latency histograms to this directory, in the format of HdrHistogram's tools
    #[arg(long, value_name = "DIRECTORY", help_heading = "Result")]
    hgrm: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum Command {
    Compare(compare::CompareArgs),
}

/// Runs the load and prints the result.
///
/// # Errors
///
/// Fails if the cluster does not respond, the topics cannot be created, or an objective is missed.
pub fn run(args: &BenchArgs) -> Result<(), CliError> {
    match &args.command {
        Some(Command::Compare(args)) => compare::run(args),
        None => measure(args),
    }
}

fn measure(args: &BenchArgs) -> Result<(), CliError> {
    raise_descriptor_limit();
    let started_at = timestamp::format(timestamp::now());
    let mut load = with_files(args)?;
    let mut cluster = args.bootstrap.patient_cluster()?;
    load.choose_protocol(&mut cluster)?;
    let load = &load;
    let workload = load.workload(load.pace())?;
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let count = args.threads.unwrap_or(cores.div_ceil(CORES_PER_THREAD));
    let threads = Threads { count, cpus: args.cpus.clone() };
    let topics = topics::prepare(&mut cluster, load)?;
    let manifest = manifest::gather(&mut cluster, &topics.names, &workload, &threads);
    let (names, objectives) = (&topics.names[..], &args.objectives[..]);
    let measurement =
        Measurement { cluster: &mut cluster, topics: names, load, threads, objectives };
    let measured = if args.find_capacity {
        measurement.find_capacity()
    } else {
        measurement.run(args.repeat).map(|parts| (parts, None))
    };
    topics.remove(&mut cluster);
    let (parts, capacity) = measured?;
    let report = Report { format: FORMAT, started_at, manifest, parts, capacity };
    // Print the result first, because writing the files may fail on a full disk.
    if args.json {
        print(json(&report) + "\n")?;
    } else {
        print(summary::text(&report))?;
    }
    if let Some(path) = &args.html {
        write(path, &page(&report))?;
    }
    if let Some(directory) = &args.hgrm {
        write_histograms(directory, &report)?;
    }
    let mut judgements = report.parts.iter().flat_map(|part| &part.judgements).peekable();
    let holds = match report.capacity {
        Some(capacity) => capacity.records_per_second.is_some(),
        // No part was judged, so the run passes only if the user gave no objectives.
        None if judgements.peek().is_none() => args.objectives.is_empty(),
        None => judgements.all(|it| it.holds),
    };
    if holds { Ok(()) } else { Err(CliError::Refuted) }
}

/// Merges the load options. The command line overrides the driver and workload files.
fn with_files(args: &BenchArgs) -> Result<LoadOptions, CliError> {
    let mut load = args.load.clone();
    if let Some(path) = &args.driver {
        load = load.or(openmessaging::driver(path)?);
    }
    if let Some(path) = &args.workload {
        load = load.or(openmessaging::workload(path)?);
    }
    Ok(load)
}

fn json(report: &Report) -> String {
    serde_json::to_string(report).expect("names are strings")
}

/// Renders the report as a self-contained HTML page with charts.
fn page(report: &Report) -> String {
    // Escape `<` so that the JSON cannot close the element in which it is embedded.
    let json = json(report).replace('<', "\\u003c");
    include_str!("report.html").replace("@REPORT@", &json)
}

fn write(path: &Path, text: &str) -> Result<(), CliError> {
    fs::write(path, text).map_err(|error| CliError::io(path.display(), &error))
}

fn write_histograms(directory: &Path, report: &Report) -> Result<(), CliError> {
    fs::create_dir_all(directory).map_err(|error| CliError::io(directory.display(), &error))?;
    for (at, part) in report.parts.iter().enumerate() {
        let commit = part.transactions.as_ref().map(|it| ("commit", &it.commit));
        for (name, of) in [("ack", &part.ack), ("e2e", &part.end_to_end)].into_iter().chain(commit)
        {
            if of.count > 0 {
                write(&directory.join(format!("{}-{name}.hgrm", at + 1)), &of.hgrm())?;
            }
        }
    }
    Ok(())
}
