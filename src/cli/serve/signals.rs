//! Signal handling of the broker. No signal that operators commonly send causes the loss of
//! acknowledged records.

use std::ffi::c_int;
use std::{fs, io, thread};

use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
use signal_hook::iterator;
use signal_hook::low_level::signal_name;

use super::service;
use crate::runtime::Stopper;

/// Signals that stop the broker gracefully, as in Kafka.
const STOPPING: [c_int; 3] = [SIGHUP, SIGINT, SIGTERM];
/// Signals that are logged and ignored. Operators send SIGQUIT to Kafka to get a JVM thread dump.
const IGNORED: [c_int; 3] = [SIGQUIT, SIGUSR1, SIGUSR2];

const STILL_STOPPING: &str = "still stopping: acknowledged records are being written to disk; \
                              `kill -9` would lose those of ack.durability=memory";

/// The registered signals, queued until [`Signals::stop_on`] handles them.
pub(super) struct Signals(iterator::Signals);

impl Signals {
    pub(super) fn register() -> io::Result<Self> {
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        // Under `nohup`, SIGHUP stays ignored so that the broker outlives its terminal.
        let outlives = ignores(&status, SIGHUP);
        let heard = STOPPING.into_iter().filter(|signal| !(outlives && *signal == SIGHUP));
        iterator::Signals::new(heard.chain(IGNORED)).map(Self)
    }

    /// Starts a thread that handles the signals and stops the broker through `stopper`.
    pub(super) fn stop_on(mut self, stopper: Stopper) {
        thread::spawn(move || {
            let mut is_stopping = false;
            for signal in self.0.forever() {
                let name = signal_name(signal).unwrap_or("a signal");
                if !STOPPING.contains(&signal) {
                    tracing::warn!("{name} changes nothing: SIGTERM stops this broker");
                } else if is_stopping {
                    // Do not exit on a repeated signal: closing a terminal sends several at once.
                    tracing::warn!("{STILL_STOPPING}");
                } else {
                    is_stopping = true;
                    service::stopping();
                    stopper.stop();
                }
            }
        });
    }
}

/// Returns true if `status`, the content of `/proc/PID/status`, lists the signal as ignored.
fn ignores(status: &str, signal: c_int) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask >> (signal - 1) & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ignored_signal_is_found() {
        // Signals 1 and 13, as under nohup in a program that ignores SIGPIPE.
        let status = "SigBlk:\t0000000000000000\nSigIgn:\t0000000000001001\nSigCgt:\t0\n";
        assert!(ignores(status, SIGHUP));
        assert!(!ignores(status, SIGINT));
        assert!(!ignores("", SIGHUP));
    }
}
