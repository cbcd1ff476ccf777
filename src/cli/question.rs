//! Asks for confirmation before destructive operations.

use std::io::{self, IsTerminal as _};

use clap::Args;

use super::CliError;

/// Whether to ask before something is destroyed.
#[derive(Clone, Copy, Debug, Args)]
pub(super) struct Consent {
    /// Do not ask at a terminal; scripts are never asked
    #[arg(long, short = 'y')]
    yes: bool,
}

impl Consent {
    /// Skips the prompt, for commands where `--execute` is the confirmation.
    pub(super) const GIVEN: Self = Self { yes: true };

    /// Asks the user to confirm. Without a terminal, or with `--yes`, proceeds without asking.
    ///
    /// # Errors
    ///
    /// Fails if the user declines.
    pub(super) fn ask(self, what: &str) -> Result<(), CliError> {
        if self.yes || !io::stdin().is_terminal() || !io::stderr().is_terminal() {
            return Ok(());
        }
        eprint!("{what}? [y/N] ");
        let mut answer = String::new();
        let read = io::stdin().read_line(&mut answer);
        read.map_err(|error| CliError::io("standard input", &error))?;
        match answer.trim().to_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ => Err(failure!("nothing was changed")),
        }
    }
}
