//! Sets up the broker's log output: one line on stderr for each event.

use std::io::{self, IsTerminal as _};
use std::sync::{Mutex, PoisonError};

use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, fmt, registry, reload};

use crate::config::{LogFormat, OperationSettings};
use crate::runtime::follow_log_level;

/// Installs the global `tracing` subscriber.
pub(super) fn begin(settings: &OperationSettings) {
    let first = settings.log_level.clone();
    let current = Mutex::new(first.clone());
    let filter_of = move |level: &str| {
        let of_environment = EnvFilter::try_from_default_env().ok().filter(|_| level == first);
        // The S3 client logs each retry. The broker reports the failure itself, at a limited rate.
        of_environment.unwrap_or_else(|| EnvFilter::new(format!("{level},object_store=off")))
    };
    let (filter, handle) = reload::Layer::new(filter_of(&settings.log_level));
    let filtered = registry().with(filter);
    // The subscriber reports its own errors with a macro that panics if stderr is closed. Turn that
    // off, or logging after the terminal has closed would stop the broker.
    let lines = fmt::layer().with_writer(io::stderr).log_internal_errors(false);
    match settings.log_format {
        LogFormat::Text => filtered.with(lines.with_ansi(io::stderr().is_terminal())).init(),
        LogFormat::Json => {
            filtered.with(lines.json().flatten_event(true).with_current_span(false)).init();
        }
    }
    follow_log_level(move |level| {
        let mut current = current.lock().unwrap_or_else(PoisonError::into_inner);
        if *current != level {
            handle.reload(filter_of(level)).expect("the subscriber is global");
            tracing::info!(from = *current, to = level, "log.level has changed");
            level.clone_into(&mut current);
        }
    });
}
