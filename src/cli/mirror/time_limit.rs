//! Waiting for the brokers, within `--wait`.

use core::time::Duration;
use std::time::Instant;

use crate::cli::{CliError, units};
use crate::client::host;
use crate::registry::client::printable;

const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
const NOTICE_INTERVAL: Duration = Duration::from_secs(3);

/// Parses a time such as `90s` or `5m`. A plain number is seconds, as for `--timeout`.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    let with_unit = || units::with_units_resolved("retention.ms", text).ok()?.parse().ok();
    let seconds = text.parse().ok().map(Duration::from_secs);
    seconds
        .or_else(|| with_unit().map(Duration::from_millis))
        .ok_or_else(|| "write a time such as 500ms, 10s or 5m".to_owned())
}

#[derive(Clone, Copy, Debug)]
pub(super) struct WaitLimit {
    pub(super) start: Instant,
    limit: Duration,
}

impl WaitLimit {
    pub(super) fn new(limit: Duration) -> Self {
        Self { start: host::now(), limit }
    }

    /// Repeats `obstacle` until it returns `None`.
    pub(super) fn wait(
        self,
        mut obstacle: impl FnMut() -> Result<Option<String>, CliError>,
    ) -> Result<(), CliError> {
        let began = host::now();
        let mut noticed = began;
        while let Some(reason) = obstacle()? {
            let reason = printable(&reason);
            if host::elapsed(self.start) >= self.limit {
                bail!("gave up after {} (--wait): {reason}", units::duration(self.limit));
            }
            if host::elapsed(noticed) >= NOTICE_INTERVAL {
                host::print_notice(&format!("waiting: {reason}"));
                noticed = host::now();
            }
            host::sleep((host::elapsed(began) / 10).clamp(PAUSE_MIN, PAUSE_MAX));
        }
        Ok(())
    }
}
