//! How long something is tried again, and how fast.

use core::time::Duration;
use std::thread;
use std::time::Instant;

use super::ClientError;
use super::notice::{self, SILENCE_MAX};

const PAUSE_MIN: Duration = Duration::from_millis(20);
/// Short, since it adds to the time that a failover takes.
const PAUSE_MAX: Duration = Duration::from_millis(160);

/// Counts the time since something last worked, and pauses between attempts, longer each time.
#[derive(Debug)]
pub struct Patience {
    limit: Duration,
    since: Instant,
    pause: Duration,
}

impl Patience {
    /// Gives up after `limit` without success.
    pub fn new(limit: Duration) -> Self {
        Self { limit, since: Instant::now(), pause: PAUSE_MIN }
    }

    /// Something worked: the time starts again.
    pub fn progressed(&mut self) {
        self.since = Instant::now();
        self.pause = PAUSE_MIN;
    }

    /// The time left, none once it is over.
    pub fn left(&self) -> Option<Duration> {
        self.limit.checked_sub(self.since.elapsed()).filter(|left| !left.is_zero())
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

    /// Pauses after a failure. People are told when nothing has worked for a second.
    ///
    /// # Errors
    /// The failure itself when it will not go away, or when the time is over.
    pub fn after(&mut self, error: ClientError) -> Result<(), ClientError> {
        if !error.is_retriable() {
            return Err(error);
        }
        let Some(left) = self.left() else {
            let seconds = self.limit.as_secs();
            return Err(ClientError::TimedOut { seconds, last: Box::new(error) });
        };
        if self.since.elapsed() >= SILENCE_MAX {
            notice::say(|| format!("{}; trying for {} s", error.cause(), left.as_secs().max(1)));
        }
        thread::sleep(self.pause.min(left));
        self.pause = PAUSE_MAX.min(self.pause * 2);
        Ok(())
    }
}
