//! One run on this machine: its share of the load, and its start.

use std::time::Duration;
use std::{io, thread};

use signal_hook::consts::SIGTERM;

use crate::cli::output::print;
use crate::cli::signals::Signals;
use crate::cli::{CliError, timestamp};
use crate::client::load::{Clock, Threads};
use crate::load::GeneratorPart;
use crate::types::{Instant, Timestamp};

/// The line with which a controlled part says that it can start, followed by its time to connect.
pub(super) const READY: &str = "millstream-bench-ready ";

#[derive(Clone, Copy, Debug)]
pub(super) enum StartRule {
    AtOnce,
    At(Timestamp),
    /// When a line arrives on standard input, so that the machines' clocks need not agree.
    Controlled,
}

pub(super) struct Trial<'a> {
    pub(super) part: GeneratorPart,
    pub(super) scale: f64,
    pub(super) threads: Threads,
    pub(super) signals: &'a Signals,
    pub(super) start: StartRule,
    /// The start in Unix milliseconds, on which the parts of one run agree.
    pub(super) start_millis: u64,
    pub(super) remarks: &'a mut Vec<String>,
}

impl Trial<'_> {
    /// Names an input that is not applied as it was given: now, and in the result.
    pub(super) fn remark(&mut self, remark: String) {
        if !self.remarks.contains(&remark) {
            eprintln!("millstream: {remark}");
            self.remarks.push(remark);
        }
    }

    /// Returns the start, about `lead` before it. Later calls do not wait.
    pub(super) fn await_start(
        &mut self,
        clock: Clock,
        lead: Duration,
    ) -> Result<Instant, CliError> {
        let start = match core::mem::replace(&mut self.start, StartRule::AtOnce) {
            StartRule::AtOnce => clock.now().after(lead),
            StartRule::At(time) => {
                Instant::new(time.get().unsigned_abs().saturating_mul(1_000_000))
            }
            StartRule::Controlled => return self.await_controller(clock, lead),
        };
        if clock.now() > start.after(lead) {
            let late = clock.now().since(start).as_secs_f64();
            bail!("the load was ready {late:.1} s after --start-at: choose a later time");
        }
        while clock.now().after(lead) < start {
            if self.signals.asked_to_end() {
                bail!("interrupted before the start");
            }
            thread::sleep(Duration::from_millis(10));
        }
        self.start_millis = start.get() / 1_000_000;
        Ok(start)
    }

    fn await_controller(&mut self, clock: Clock, lead: Duration) -> Result<Instant, CliError> {
        print(format!("\n{READY}{}\n", lead.as_millis()))?;
        let (start_millis, lead_millis): (u64, u32) = from_controller()?;
        self.start_millis = start_millis;
        // The end of the input means Ctrl-C on the controlling machine, or a lost connection.
        thread::spawn(|| {
            _ = io::copy(&mut io::stdin(), &mut io::sink());
            _ = signal_hook::low_level::raise(SIGTERM);
        });
        Ok(clock.now().after(Duration::from_millis(lead_millis.into())))
    }
}

/// Reads one line of JSON from the command that has started this part.
pub(super) fn from_controller<T: serde::de::DeserializeOwned>() -> Result<T, CliError> {
    let line = io::stdin().lines().next().and_then(Result::ok);
    line.and_then(|it| serde_json::from_str(&it).ok())
        .ok_or_else(|| failure!("the start was called off"))
}

/// Parses `--start-at`.
pub(super) fn start_time(text: &str) -> Result<Timestamp, String> {
    const DAY_MILLIS: i64 = 86_400_000;
    let unix = text.parse::<f64>().ok().map(|seconds| Timestamp::new((seconds * 1e3) as i64));
    let time = unix.or_else(|| Timestamp::from_rfc3339(text));
    let time = time.ok_or("write a time, such as 2027-01-31T12:00:00Z, or Unix seconds")?;
    match time.get().saturating_sub(timestamp::now().get()) {
        ..0 => Err("that time has passed".to_owned()),
        DAY_MILLIS.. => Err("that is more than a day from now".to_owned()),
        _ => Ok(time),
    }
}
