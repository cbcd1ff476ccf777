//! Checks that a broker without work does not poll, as procfs reports it.

use std::time::Duration;

use millstream_testing::broker::{Broker, text};

use crate::Scratch;

const WINDOW: Duration = Duration::from_millis(300);
/// The thread may still be finishing startup during the first windows.
const WINDOWS_MAX: usize = 20;

/// How often the main thread has gone to sleep.
fn sleeps(pid: u32) -> Result<u64, String> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/status")).map_err(text)?;
    let count = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
    count.ok_or("/proc/PID/status lacks voluntary_ctxt_switches")?.trim().parse().map_err(text)
}

pub fn the_main_thread_sleeps_until_the_stop(scratch: &Scratch) -> Result<String, String> {
    let broker = Broker::start(&scratch.path("data"), 2, &scratch.path("broker.log"))?;
    let mut counts = vec![sleeps(broker.pid())?];
    for _ in 0..WINDOWS_MAX {
        std::thread::sleep(WINDOW);
        let count = sleeps(broker.pid())?;
        if counts.last() == Some(&count) {
            broker.stop()?;
            return Ok(format!("no wake-up after {count} sleeps"));
        }
        counts.push(count);
    }
    Err(format!("the main thread keeps waking: {counts:?}"))
}
