//! Views that refresh periodically until the user quits.

use std::io::{self, IsTerminal as _};
use std::thread;
use std::time::{Duration, Instant};

use super::CliError;
use super::keys::Keys;
use super::output::print;
use super::screen::{HOME, Size};
use super::signals::Signals;

pub(super) struct Refresher {
    signals: Signals,
    keys: Option<Keys>,
    /// True if stdout is a terminal.
    pub(super) is_screen: bool,
}

impl Refresher {
    pub(super) fn new() -> Result<Self, CliError> {
        let (signals, is_screen) = (Signals::register()?, io::stdout().is_terminal());
        Ok(Self { signals, keys: if is_screen { Keys::listen() } else { None }, is_screen })
    }

    /// Waits until the next refresh is due. Returns true if the user quit with `q` or a signal.
    pub(super) fn is_over(&self, interval: Duration) -> bool {
        let until = Instant::now() + interval;
        loop {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() || self.signals.asked_to_end() {
                return self.signals.asked_to_end();
            }
            match &self.keys {
                Some(keys) if matches!(keys.wait(left), Some(b'q' | b'Q')) => return true,
                Some(_) => {}
                // Sleep in short steps, because a signal does not interrupt the sleep.
                None => thread::sleep(left.min(Duration::from_millis(100))),
            }
        }
    }

    /// Prints a view. On a terminal, it overwrites the previous view.
    pub(super) fn show(&self, view: &str) -> Result<(), CliError> {
        match self.is_screen {
            false => print(format!("{view}\n")),
            true => print(format!("{HOME}{}", Size::of(io::stdout()).fit(view).0)),
        }
    }
}
