//! The command line: one module for each command.

#[macro_use]
mod failure;

mod acknowledgement;
mod acls;
mod admin_port;
pub mod bench;
mod bootstrap;
mod bucket;
mod bucket_access;
mod check;
mod client_settings;
mod cluster;
mod completions;
mod configs;
mod consume;
mod escapes;
mod files;
mod from;
mod groups;
mod inspect;
mod isolation;
mod json;
mod keys;
mod log_dirs;
mod man;
mod metadata_home;
mod migrate;
mod mirror;
mod moves;
mod names;
mod node_layout;
mod offsets;
mod output;
mod password;
mod produce;
mod question;
mod quotas;
mod refresh;
mod registry_access;
mod restore;
mod schemas;
mod screen;
mod secure;
pub mod serve;
mod signals;
mod slo;
mod slowlog;
mod stalls;
mod table;
mod text;
mod top;
mod topics;
mod transactions;
mod tune;
mod usage_error;
mod users;
mod verify;

use std::io::Write as _;

use clap::{CommandFactory as _, Parser, Subcommand};
use clap_complete::CompleteEnv;

pub use self::bootstrap::Bootstrap;
use self::bootstrap::ReportArgs;
pub use self::failure::CliError;
use crate::insight::{timestamp, units};

/// Exit code for a check that ran and failed. Codes 1 and 2 mean that the command could not run.
const REFUTED: i32 = 3;

/// A Kafka-compatible event broker, and tools for any Kafka cluster
#[derive(Debug, Parser)]
#[command(
    name = "millstream",
    version,
    arg_required_else_help = true,
    after_help = "\
Examples:
  millstream serve                            run a broker on 127.0.0.1:9092
  echo hello | millstream produce greetings   write a record
  millstream consume greetings                read it
  millstream COMMAND --help                   options and examples of a command"
)]
struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Serve(serve::ServeArgs),
    Produce(produce::ProduceArgs),
    Consume(consume::ConsumeArgs),
    Topics(topics::TopicsArgs),
    Groups(groups::GroupsArgs),
    Offsets(offsets::OffsetsArgs),
    Transactions(transactions::TransactionsArgs),
    Schemas(schemas::SchemasArgs),
    Cluster(cluster::ClusterArgs),
    Migrate(migrate::MigrateArgs),
    Mirror(mirror::MirrorArgs),
    Restore(restore::RestoreArgs),
    Bucket(bucket::BucketArgs),
    Configs(configs::ConfigsArgs),
    Quotas(quotas::QuotasArgs),
    LogDirs(log_dirs::LogDirsArgs),
    Users(users::UsersArgs),
    Acls(acls::AclsArgs),
    Secure(secure::SecureArgs),
    Bench(Box<bench::BenchArgs>),
    Verify(verify::VerifyArgs),
    Check(check::CheckArgs),
    Tune(tune::TuneArgs),
    Top(top::TopArgs),
    Slo(slo::SloArgs),
    Slowlog(slowlog::SlowlogArgs),
    Inspect(inspect::InspectArgs),
    Completions(completions::CompletionsArgs),
    Man(man::ManArgs),
    /// Parse schemas and decode records for the broker that starts this process
    #[command(hide = true)]
    SchemaWorker,
}

/// Parses the command line, runs the command, and ends the process.
pub fn run() -> ! {
    CompleteEnv::with_factory(CommandLine::command).var(completions::VARIABLE).complete();
    let line = CommandLine::try_parse().unwrap_or_else(|it| usage_error::redacted(it).exit());
    let code = match execute(line.command) {
        // A closed stdout, as with `| head`, is not a failure.
        Ok(()) | Err(CliError::OutputClosed) => 0,
        Err(CliError::Logged) => 1,
        Err(CliError::Refuted) => REFUTED,
        Err(error) => {
            eprintln!("millstream: {error}");
            1
        }
    };
    let _ = std::io::stdout().flush();
    // Threads may still be in a TLS handshake, so the destructors of C libraries must not run. AWS-LC's
    // clears the random generator under them, which can abort the process.
    signal_hook::low_level::exit(code)
}

/// Runs the command with these arguments on the calling thread, as the simulator does.
///
/// # Errors
///
/// Fails if the arguments are invalid, or the command fails.
pub fn run_words(words: &[String]) -> Result<(), CliError> {
    let words = ["millstream"].into_iter().chain(words.iter().map(String::as_str));
    execute(CommandLine::try_parse_from(words).map_err(|error| failure!("{error}"))?.command)
}

fn execute(command: Command) -> Result<(), CliError> {
    match command {
        Command::Serve(args) => serve::run(&args).map_err(CliError::from),
        Command::Produce(args) => produce::run(&args),
        Command::Consume(args) => consume::run(&args),
        Command::Tune(args) => tune::run(&args),
        Command::Topics(args) => topics::run(&args),
        Command::Groups(args) => groups::run(&args),
        Command::Offsets(args) => offsets::run(&args),
        Command::Transactions(args) => transactions::run(&args),
        Command::Schemas(args) => schemas::run(&args),
        Command::SchemaWorker => crate::registry::run_worker(),
        Command::Cluster(args) => cluster::run(&args),
        Command::Migrate(args) => migrate::run(&args),
        Command::Mirror(args) => mirror::run(&args),
        Command::Restore(args) => restore::run(&args),
        Command::Bucket(args) => bucket::run(&args),
        Command::Configs(args) => configs::run(&args),
        Command::Quotas(args) => quotas::run(&args),
        Command::LogDirs(args) => log_dirs::run(&args),
        Command::Users(args) => users::run(&args),
        Command::Acls(args) => acls::run(&args),
        Command::Secure(args) => secure::run(&args),
        Command::Bench(args) => bench::run(&args),
        Command::Verify(args) => verify::run(&args),
        Command::Check(args) => check::run(&args),
        Command::Top(args) => top::run(&args),
        Command::Slo(args) => slo::run(&args),
        Command::Slowlog(args) => slowlog::run(&args),
        Command::Completions(args) => completions::run(&args),
        Command::Man(args) => man::run(&args, CommandLine::command()),
        Command::Inspect(args) => inspect::run(&args),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Collects every command and option under `command`, in the form `topics create --partitions`.
    fn interface(command: &clap::Command, path: &str, found: &mut BTreeSet<String>) {
        found.insert(path.to_owned());
        for option in command.get_arguments() {
            let long =
                option.get_long().into_iter().chain(option.get_all_aliases().unwrap_or_default());
            found.extend(long.map(|name| format!("{path} --{name}")));
            let aliases = option.get_all_short_aliases().unwrap_or_default();
            let short = option.get_short().into_iter().chain(aliases);
            found.extend(short.map(|letter| format!("{path} -{letter}")));
        }
        for command in command.get_subcommands() {
            interface(command, format!("{path} {}", command.get_name()).trim_start(), found);
        }
    }

    /// Checks that every command and option listed in `interface.txt` still exists, because users'
    /// scripts depend on them. Each release adds its new ones to the file, and no line is ever
    /// removed.
    #[test]
    fn no_command_or_option_disappears() {
        let mut found = BTreeSet::new();
        interface(&CommandLine::command(), "", &mut found);
        let promised = include_str!("interface.txt").lines();
        let missing: Vec<_> = promised.filter(|line| !found.contains(*line)).collect();
        assert!(missing.is_empty(), "{missing:#?}");
    }
}
