//! `millstream man`.

use std::fs;
use std::path::PathBuf;

use clap::{Args, Command};

use super::CliError;

/// Write manual pages, one for each command
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream man ~/.local/share/man/man1")]
pub(super) struct ManArgs {
    /// The directory to write to; created if it is missing
    directory: PathBuf,
}

/// Writes the manual pages of `command` and all its subcommands.
pub(super) fn run(args: &ManArgs, command: Command) -> Result<(), CliError> {
    fs::create_dir_all(&args.directory)
        .and_then(|()| clap_mangen::generate_to(command, &args.directory))
        .map_err(|error| {
            let directory = args.directory.display();
            failure!("could not write manual pages to {directory}: {error}")
        })
}
