//! Sets up the broker's log output: one line on stderr for each event.

use std::io::{self, IsTerminal as _};

use tracing_subscriber::EnvFilter;

use crate::config::{LogFormat, OperationSettings};

/// Installs the global `tracing` subscriber.
pub(super) fn begin(settings: &OperationSettings) {
    let level = EnvFilter::new(&settings.log_level);
    let filter = EnvFilter::try_from_default_env().unwrap_or(level);
    let lines = tracing_subscriber::fmt()
        .with_writer(io::stderr)
        // The subscriber reports its own errors with a macro that panics if stderr is closed. Turn
        // that off, or logging after the terminal has closed would stop the broker.
        .log_internal_errors(false)
        .with_env_filter(filter);
    match settings.log_format {
        LogFormat::Text => lines.with_ansi(io::stderr().is_terminal()).init(),
        LogFormat::Json => lines.json().flatten_event(true).with_current_span(false).init(),
    }
}
