//! Retry time limits and backoff.

use core::time::Duration;
use std::time::Instant;

use super::notice::{self, SILENCE_MAX};
use super::{ClientError, host};

const PAUSE_MIN: Duration = Duration::from_millis(20);
/// Maximum backoff. It is short because it adds to the failover time.
const PAUSE_MAX: Duration = Duration::from_millis(160);

/// A retry budget: limits the time since the last success, with exponential backoff between
/// attempts.
#[derive(Debug)]
pub struct Patience {
    limit: Duration,
    since: Instant,
    pause: Duration,
}

impl Patience {
    /// Creates a budget that runs out after `limit` without a success.
    pub fn new(limit: Duration) -> Self {
        Self { limit, since: host::now(), pause: PAUSE_MIN }
    }

    /// Records a success, which resets the time limit and the backoff.
    pub fn progressed(&mut self) {
        self.since = host::now();
        self.pause = PAUSE_MIN;
    }

    /// Returns the remaining time, or `None` once it has run out.
    pub fn left(&self) -> Option<Duration> {
        self.limit.checked_sub(host::elapsed(self.since)).filter(|left| !left.is_zero())
    }

    /// Repeats an attempt until it succeeds.
    ///
    /// # Errors
    /// As for [`Patience::after`].
    pub fn retry<T>(
        &mut self,
        mut attempt: impl FnMut() -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        loop {
            match attempt() {
                Err(error) => self.after(error)?,
                done => return done,
            }
        }
    }

    /// Backs off after a failure. Prints a notice once nothing has succeeded for a second.
    ///
    /// # Errors
    ///
    /// Returns `error` if it is not retriable, or `TimedOut` if the time has run out.
    pub fn after(&mut self, error: ClientError) -> Result<(), ClientError> {
        if !error.is_retriable() {
            return Err(error);
        }
        let Some(left) = self.left() else {
            let seconds = self.limit.as_secs();
            return Err(ClientError::TimedOut { seconds, last: Box::new(error) });
        };
        if host::elapsed(self.since) >= SILENCE_MAX {
            notice::say(|| format!("{}; trying for {} s", error.cause(), left.as_secs().max(1)));
        }
        host::sleep(self.pause.min(left));
        self.pause = PAUSE_MAX.min(self.pause * 2);
        Ok(())
    }
}
