//! Handles Ctrl-C and SIGTERM for commands that must clean up before they exit.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::flag;

use crate::cli::CliError;

/// The exit code that shells report for a process killed by SIGINT.
const EXIT: i32 = 130;

/// Handlers for SIGINT and SIGTERM. The first signal requests a graceful stop, and a second one
/// exits the process immediately.
pub(super) struct Signals {
    asked: Arc<AtomicBool>,
    /// While set, even the first signal exits the process. A command sets this when exiting loses
    /// nothing and a graceful stop could take long.
    at_once: Arc<AtomicBool>,
}

impl Signals {
    pub(super) fn register() -> Result<Self, CliError> {
        let signals = Self { asked: Arc::default(), at_once: Arc::default() };
        for signal in [SIGINT, SIGTERM] {
            // Register the exit handlers before the handler that sets `asked`. Handlers run in that
            // order, so only a second signal finds `asked` set and exits.
            let registered = [&signals.asked, &signals.at_once]
                .into_iter()
                .try_for_each(|when| {
                    flag::register_conditional_shutdown(signal, EXIT, Arc::clone(when)).map(drop)
                })
                .and_then(|()| flag::register(signal, Arc::clone(&signals.asked)));
            registered.map_err(|error| CliError::io("signals cannot be waited for", &error))?;
        }
        Ok(signals)
    }

    /// Lets the loss of the terminal request a graceful stop too, except under `nohup`.
    pub(super) fn include_hangup(&self) -> Result<(), CliError> {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let ignored = status
            .lines()
            .find_map(|it| u64::from_str_radix(it.strip_prefix("SigIgn:")?.trim(), 16).ok());
        if ignored.is_some_and(|mask| mask & (1 << (SIGHUP - 1)) == 0) {
            flag::register(SIGHUP, Arc::clone(&self.asked))
                .map_err(|error| CliError::io("SIGHUP", &error))?;
        }
        Ok(())
    }

    pub(super) fn asked_to_end(&self) -> bool {
        self.asked.load(Ordering::Relaxed)
    }

    pub(super) fn may_end_at_once(&self, at_once: bool) {
        self.at_once.store(at_once, Ordering::Relaxed);
    }
}
