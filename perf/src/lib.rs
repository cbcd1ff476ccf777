//! Benchmarks brokers side by side; see `perf/README.md`. The executable is `examples/perf.rs`.

mod background;
mod broker;
mod chart;
mod counters;
mod figures;
mod file_system;
mod foreign_load;
mod groups;
mod kafka;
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
mod throttle;
mod tls;
mod turn;
mod workload;

use std::error::Error;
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
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("perf: {error}");
            ExitCode::FAILURE
        }
    }
}
