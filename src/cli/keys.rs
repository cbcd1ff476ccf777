//! Reads single key presses from a terminal, without waiting for Enter.

use core::time::Duration;
use std::io::{self, IsTerminal as _};
use std::thread;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::getpgrp;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr};

/// A reader of single key presses. While it exists, the terminal is in non-canonical mode without
/// echo; dropping it restores the previous settings.
pub(super) struct Keys {
    before: Termios,
}

impl Keys {
    /// Starts listening. Returns `None` if stdin is not a terminal or the process is a background
    /// job.
    pub(super) fn listen() -> Option<Self> {
        let stdin = io::stdin();
        let is_ours = stdin.is_terminal() && tcgetpgrp(&stdin).ok()? == getpgrp();
        let before = is_ours.then(|| tcgetattr(&stdin).ok()).flatten()?;
        let mut single = before.clone();
        single.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
        tcsetattr(&stdin, OptionalActions::Now, &single).ok()?;
        Some(Self { before })
    }

    /// Waits up to `time` for a key press and returns the key. A signal ends the wait early.
    pub(super) fn wait(&self, time: Duration) -> Option<u8> {
        let stdin = io::stdin();
        let mut files = [PollFd::new(&stdin, PollFlags::IN)];
        let timeout = Timespec::try_from(time).ok()?;
        let ready = poll(&mut files, Some(&timeout)).ok().filter(|ready| *ready > 0);
        let mut key = [0];
        let read = ready.map(|_| rustix::io::read(&stdin, &mut key));
        if read.is_some_and(|read| read != Ok(1)) {
            // The terminal is gone and would always poll as ready. Sleep to avoid a busy loop.
            thread::sleep(time);
            return None;
        }
        read.map(|_| key[0])
    }
}

impl Drop for Keys {
    fn drop(&mut self) {
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.before);
    }
}
