//! The error type of all commands.

use core::fmt;
use std::io;

use crate::client::ClientError;

/// The reason why a command failed or ended early.
#[derive(Debug)]
pub enum CliError {
    /// The reader closed stdout, as `| head` does. This is not reported as an error.
    OutputClosed,
    /// The error has already been logged.
    Logged,
    /// A check failed, and the command has already printed the result.
    Refuted,
    /// An error message to print for the user.
    Message(String),
}

impl CliError {
    /// Wraps an I/O error, prefixed with the name of the file or resource.
    pub fn io(what: impl fmt::Display, error: &io::Error) -> Self {
        Self::Message(format!("{what}: {error}"))
    }

    /// Wraps an error from writing to stdout. A broken pipe becomes `OutputClosed`.
    pub fn output(error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::OutputClosed,
            _ => Self::io("standard output", error),
        }
    }
}

impl fmt::Display for CliError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OutputClosed => f.write_str("the output was closed"),
            Self::Logged => f.write_str("the log says why"),
            Self::Refuted => f.write_str("what was checked does not hold"),
            Self::Message(message) => f.write_str(message),
        }
    }
}

impl core::error::Error for CliError {}

impl From<ClientError> for CliError {
    fn from(error: ClientError) -> Self {
        if error.ends_transaction() {
            let cause =
                "it timed out, or another producer or an operator took over the transactional id";
            return Self::Message(format!("{error}: {cause}"));
        }
        Self::Message(error.to_string())
    }
}
