//! `millstream completions`.

use clap::Args;
use clap_complete::Shell;
use clap_complete::env::Shells;

use super::CliError;
use super::output::print;

/// Environment variable that the shell scripts set when they call this program for completions.
pub(super) const VARIABLE: &str = "MILLSTREAM_COMPLETE";
const PROGRAM: &str = "millstream";

/// Print a script that completes commands, options, topics and groups in a shell
///
/// The names of topics and groups come from the cluster that the options or variables name.
/// Print the script again after an upgrade.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream completions bash > /etc/bash_completion.d/millstream
  millstream completions zsh > ~/.zfunc/_millstream
  millstream completions fish > ~/.config/fish/completions/millstream.fish")]
pub(super) struct CompletionsArgs {
    /// The shell
    shell: Shell,
}

/// Prints the shell script, which calls this program for each completion.
pub(super) fn run(args: &CompletionsArgs) -> Result<(), CliError> {
    let shells = Shells::builtins();
    let shell = shells.completer(&args.shell.to_string()).expect("both know the same shells");
    let mut script = Vec::new();
    shell
        .write_registration(VARIABLE, PROGRAM, PROGRAM, PROGRAM, &mut script)
        .map_err(|error| CliError::output(&error))?;
    print(script)
}
