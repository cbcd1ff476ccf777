//! Benchmarks brokers side by side; see `perf/README.md`. The executable is `examples/perf.rs`.

mod background;
mod broker;
mod bursts;
mod chart;
mod counters;
mod disk;
mod fault;
mod figures;
mod file_system;
mod foreign_load;
mod groups;
mod kafka;
mod kept;
mod limit;
mod lines;
mod load;
mod memory;
mod nats;
mod peer;
mod run;
mod settle;
mod site;
mod table;
mod tls;
mod turn;
mod workload;

use std::error::Error;
use std::path::Path;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use millstream::cli::bench::{self, BenchArgs};
use millstream::cli::serve::{self, ServeArgs};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Measures brokers beside each other.
#[derive(Parser)]
struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Run(run::RunArgs),
    Lines(lines::LinesArgs),
    /// `millstream serve`, built from this source
    #[command(hide = true)]
    Serve(ServeArgs),
    /// `millstream bench`, built from this source
    #[command(hide = true)]
    Bench(Box<BenchArgs>),
    #[command(hide = true)]
    Consumers(groups::consumers::ConsumersArgs),
    #[command(hide = true)]
    Members(groups::members::MembersArgs),
    #[command(hide = true)]
    WriteOnce(limit::once::WriteOnceArgs),
}

/// The directory of the workloads, peers and lines. A copy of this program finds them in the
/// repository from whose root it is run.
fn definitions() -> &'static Path {
    let is_at_root = Path::new("perf/lines.toml").is_file();
    Path::new(if is_at_root { "perf" } else { env!("CARGO_MANIFEST_DIR") })
}

fn read_definitions<T: serde::de::DeserializeOwned>(name: &str) -> Result<T> {
    let path = definitions().join(name);
    let read = || -> Result<T> { Ok(toml::from_str(&std::fs::read_to_string(&path)?)?) };
    Ok(read().map_err(|error| format!("{}: {error}", path.display()))?)
}

/// Parses the command line and runs the command.
pub fn run() -> ExitCode {
    let result = match CommandLine::parse().command {
        Command::Run(args) => run::run(&args),
        Command::Lines(args) => lines::run(&args),
        Command::Serve(args) => serve::run(&args).map_err(Into::into),
        Command::Bench(args) => bench::run(&args).map_err(Into::into),
        Command::Consumers(args) => groups::consumers::run(&args),
        Command::Members(args) => groups::members::run(&args),
        Command::WriteOnce(args) => limit::once::run(&args),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("perf: {error}");
            ExitCode::FAILURE
        }
    }
}
