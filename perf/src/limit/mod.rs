//! What bare system calls do here: what no broker can be better than.

mod copy;
mod disk;
mod echo;
mod network;

use std::fs;
use std::path::Path;
use std::time::Duration;

use rustix::fs::OFlags;
use rustix::time::{ClockId, clock_gettime};

use self::disk::DSYNC;
use self::echo::Shape;
use crate::Result;
use crate::figures::Figures;

/// Runs for some time, with a directory of its own. Some are told by the workload's load what to do.
type Program = fn(&Path, Duration, &str) -> Result<Figures>;

const PROGRAMS: [(&str, Program); 16] = [
    ("write-16k", |directory, time, _| disk::write_durably(directory, time, 16 << 10)),
    ("write-1m", |directory, time, _| disk::write_durably(directory, time, 1 << 20)),
    ("write-5000", |directory, time, _| disk::write_at_rate(directory, time, 5_000, DSYNC)),
    ("write-100", |directory, time, _| disk::write_at_rate(directory, time, 100, DSYNC)),
    ("write-100-sync", |directory, time, _| {
        disk::write_at_rate(directory, time, 100, OFlags::SYNC)
    }),
    ("pwrite-16k", |directory, time, _| disk::write_to_cache(directory, time, 16 << 10)),
    ("pwrite-1m", |directory, time, _| disk::write_to_cache(directory, time, 1 << 20)),
    ("copy", |_, time, _| copy::copy(time)),
    ("send", |_, time, _| network::send(time)),
    ("sendfile", |directory, time, _| network::send_file(directory, time)),
    ("fetch", |directory, time, _| network::fetch(directory, time)),
    ("echo-1", |_, time, _| echo::by_epoll(time, Shape::new(1))),
    ("echo-5", |_, time, _| echo::by_epoll(time, Shape::new(5))),
    ("epoll", |_, time, load| echo::by_epoll(time, Shape::parse(load)?)),
    ("ring", |_, time, load| echo::by_ring(time, Shape::parse(load)?)),
    ("glommio", |_, time, load| echo::by_glommio(time, Shape::parse(load)?)),
];

/// One of them.
#[derive(Clone, Copy)]
pub(crate) struct Limit(Program);

impl Limit {
    pub(crate) fn find(name: &str) -> Result<Self> {
        let names = PROGRAMS.map(|(name, _)| name).join(", ");
        let found = PROGRAMS.iter().find(|(known, _)| *known == name);
        let (_, program) = found.ok_or_else(|| format!("no limit:{name}: there are {names}"))?;
        Ok(Self(*program))
    }

    pub(crate) fn run(self, directory: &Path, seconds: u64, load: &str) -> Result<Figures> {
        (self.0)(directory, Duration::from_secs(seconds), load)
    }
}

/// What this thread has used so far: CPU seconds, and bytes that went to the device.
#[derive(Clone, Copy)]
struct Used {
    cpu_seconds: f64,
    device_bytes: f64,
}

impl Used {
    fn now() -> Result<Self> {
        let cpu = clock_gettime(ClockId::ThreadCPUTime);
        let io = fs::read_to_string("/proc/thread-self/io")?;
        let written = io.lines().find_map(|line| line.strip_prefix("write_bytes: "));
        let device_bytes = written.unwrap_or("0").parse()?;
        Ok(Self { cpu_seconds: cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9, device_bytes })
    }

    /// What was used since then for so many bytes.
    fn figures(self, bytes: u64) -> Result<Figures> {
        let (now, bytes) = (Self::now()?, bytes as f64);
        let cpu_seconds = now.cpu_seconds - self.cpu_seconds;
        let device = (now.device_bytes - self.device_bytes) / bytes;
        let mut figures =
            Figures::from([("CPU s/GiB".to_owned(), cpu_seconds / bytes * f64::from(1 << 30))]);
        if device > 0.0 {
            figures.insert("device bytes per byte".to_owned(), device);
        }
        Ok(figures)
    }
}
