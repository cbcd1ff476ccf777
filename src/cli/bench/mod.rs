//! `millstream bench`.

mod arguments;
mod capture;
mod causes;
mod compare;
mod division;
mod hosts;
mod junit;
mod live;
mod manifest;
mod measurement;
mod merge;
mod openmessaging;
mod options;
mod output;
mod scenario;
mod series;
mod summary;
mod topics;
mod trial;
mod yaml;

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};

use self::hosts::GeneratorOptions;
use self::options::LoadOptions;
use self::output::ResultOptions;
use super::serve::raise_descriptor_limit;
use super::{Bootstrap, CliError};
use crate::load::Objective;

/// Measure the throughput and latency of a cluster
///
/// Producers and consumers use the defaults of Kafka's clients: batches of 16 KiB, 5 ms of linger, and
/// acks=all. Latency counts from the time a record was due to be sent, so a stall shows in all records
/// that were due during it. Consumers join groups only in a scenario.
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    group = ArgGroup::new("judged").args(["objectives", "scenario"]).multiple(true),
    after_help = "\
Examples:
  millstream bench
  millstream bench --rate 5000 --linger 0 --slo 'ack.p99.9<5ms' --slo 'e2e.p99<20ms'
  millstream bench --find-capacity --slo 'e2e.p99<20ms' --html report.html
  millstream bench --transaction-records 100 --producers 10 --flat-out
  millstream bench --share-consumers 16 --partitions 1 --rate 50k
  millstream bench --scenario low-latency -d 30 --html report.html
  millstream bench --scenario today.yaml --scale 3 --hosts load1,load2 --against kafka:9092
  millstream bench --repeat 5 --json > before.json
  millstream bench compare before.json after.json

A run may write several GB per second to the brokers' disks; topics that it creates are deleted at
the end. The exit code is 3 if an objective is missed, the rate is not held, or a record is refused,
lost or not consumed. It is 1 if the run could not be judged."
)]
pub struct BenchArgs {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// Run the loads, phases and events of a YAML file, or a scenario that `bench scenarios` lists; -d
    /// shortens it
    #[arg(long, value_name = "FILE", help_heading = "Scenario")]
    scenario: Option<PathBuf>,
    /// Multiply all rates by this factor
    #[arg(long, value_name = "FACTOR", value_parser = scale, default_value = "1", help_heading = "Scenario")]
    scale: f64,
    /// Let the scenario's events run their shell commands
    #[arg(long, requires = "scenario", help_heading = "Scenario")]
    allow_commands: bool,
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
    #[arg(long, requires = "judged", conflicts_with_all = ["rate", "repeat"],
        help_heading = "Measuring")]
    find_capacity: bool,
    /// Repeat the whole run N times, so that `compare` can tell a change from noise [default: 1; 2
    /// with a second cluster]
    #[arg(long, value_name = "N", help_heading = "Measuring")]
    repeat: Option<usize>,
    /// Threads that generate load [default: one for every four cores]
    #[arg(long, value_name = "N", help_heading = "Measuring")]
    threads: Option<usize>,
    /// Pin those threads to these cores, such as 2,3
    #[arg(long, value_name = "CORES", value_delimiter = ',', help_heading = "Measuring")]
    cpus: Vec<usize>,
    /// Run on this cluster too, in alternating turns, and show both side by side
    #[arg(long, value_name = "HOST:PORT", help_heading = "Measuring")]
    against: Option<String>,
    /// The profile with that cluster's addresses, TLS and login
    #[arg(long, value_name = "NAME", help_heading = "Measuring")]
    against_profile: Option<String>,
    #[command(flatten)]
    generators: GeneratorOptions,
    #[command(flatten)]
    result: ResultOptions,
}

#[derive(Debug, Subcommand)]
enum Command {
    Capture(Box<capture::CaptureArgs>),
    Compare(compare::CompareArgs),
    Merge(merge::MergeArgs),
    Scenarios(scenario::ScenariosArgs),
}

/// Runs the load and prints the result.
///
/// # Errors
///
/// Fails if the cluster does not respond, the topics cannot be created, or an objective is missed.
pub fn run(args: &BenchArgs) -> Result<(), CliError> {
    match &args.command {
        Some(Command::Compare(args)) => compare::run(args),
        Some(Command::Capture(args)) => capture::run(args),
        Some(Command::Merge(args)) => merge::run(args),
        Some(Command::Scenarios(args)) => scenario::show(args),
        None => {
            raise_descriptor_limit();
            args.result.check()?;
            args.result.publish(&series::run(args).inspect_err(|it| args.result.publish_error(it))?)
        }
    }
}

fn scale(text: &str) -> Result<f64, String> {
    let factor = text.trim_end_matches('x').parse().ok().filter(|it| (1e-9..=1e6).contains(it));
    factor.ok_or_else(|| "write a factor, such as 2 or 0.5".to_owned())
}
