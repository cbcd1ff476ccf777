//! Output helpers shared by the commands.

use std::io::{self, IsTerminal as _, Write as _};

use super::CliError;
use super::json::Json;
use crate::client::host;

/// Prints to standard output.
pub(super) fn print(text: impl AsRef<[u8]>) -> Result<(), CliError> {
    if host::if_simulated(|host| host.print(text.as_ref())).is_some() {
        return Ok(());
    }
    let mut out = io::stdout().lock();
    let written = out.write_all(text.as_ref()).and_then(|()| out.flush());
    written.map_err(|error| CliError::output(&error))
}

/// Prints JSON as one line.
pub(super) fn print_json(json: &Json) -> Result<(), CliError> {
    let mut line = Vec::new();
    json.write(&mut line);
    line.push(b'\n');
    print(line)
}

/// Prints `rows`, which must be objects with the same fields, as a table or as JSON. If the table
/// would be empty, prints the message `none` to stderr instead.
pub(super) fn print_rows(rows: Vec<Json>, json: bool, none: &str) -> Result<(), CliError> {
    if json {
        return print_json(&Json::List(rows));
    }
    if rows.is_empty() {
        eprintln!("{none}");
        return Ok(());
    }
    print(Json::List(rows).table().expect("rows with the same fields"))
}

/// A one-line progress indicator on stderr. Prints nothing unless stderr is a terminal.
#[derive(Debug)]
pub(super) struct Progress {
    shown: bool,
    is_terminal: bool,
}

impl Progress {
    pub(super) fn new() -> Self {
        Self { shown: false, is_terminal: io::stderr().is_terminal() }
    }

    /// Shows the label `what`, followed by `done/all`.
    pub(super) fn show(&mut self, what: &str, done: usize, all: usize) {
        if self.is_terminal && all > 1 {
            self.shown = true;
            eprint!("\r\x1b[K{what} {done}/{all}");
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.shown {
            eprint!("\r\x1b[K");
        }
    }
}
