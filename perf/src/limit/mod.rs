//! Benchmarks of bare system calls: the limits that no broker can beat on this machine.

mod copy;
mod disk;
mod echo;
mod network;
pub(crate) mod once;
mod parallel;

use std::fs;
use std::path::Path;
use std::time::Duration;

use rustix::fs::OFlags;
use rustix::time::{ClockId, clock_gettime};

use self::disk::DSYNC;
use self::echo::Shape;
use crate::Result;
use crate::disk::MemoryDisk;
use crate::figures::Figures;

/// The conditions under which a limit runs.
pub(crate) struct Trial<'a> {
    pub(crate) directory: &'a Path,
    /// Ignored by the limits that need no warm-up.
    pub(crate) warm_up: Duration,
    pub(crate) time: Duration,
    /// The workload's load, from which some limits take their options.
    pub(crate) load: &'a str,
    pub(crate) bare_writer: Option<&'a str>,
    /// The disk of the directory, if the workload has one.
    pub(crate) disks: &'a [MemoryDisk],
}

type Program = fn(&Trial<'_>) -> Result<Figures>;

const PROGRAMS: [(&str, Program); 23] = [
    ("write-once", once::measure),
    ("write-16k", |it| disk::write_durably(it.directory, it.time, 16 << 10)),
    ("write-1m", |it| disk::write_durably(it.directory, it.time, 1 << 20)),
    ("write-parallel", parallel::write),
    ("append-parallel", |it| parallel::append(it, 4, 4 << 20)),
    ("append-partitions", |it| parallel::append(it, 16, 256 << 10)),
    ("write-transactions", parallel::commit_transactions),
    ("write-5000", |it| disk::write_at_rate(it, 5_000, DSYNC)),
    ("write-5000-client", |it| disk::write_beside_client(it, 5_000)),
    ("write-1000", |it| disk::write_at_rate(it, 1_000, DSYNC)),
    ("write-100", |it| disk::write_at_rate(it, 100, DSYNC)),
    ("write-100-sync", |it| disk::write_at_rate(it, 100, OFlags::SYNC)),
    ("pwrite-16k", |it| disk::write_to_cache(it.directory, it.time, 16 << 10)),
    ("pwrite-1m", |it| disk::write_to_cache(it.directory, it.time, 1 << 20)),
    ("copy", |it| copy::copy(it.time)),
    ("send", |it| network::send(it.time)),
    ("sendfile", |it| network::send_file(it.directory, it.time)),
    ("fetch", |it| network::fetch(it.directory, it.time)),
    ("echo-1", |it| echo::by_epoll(it.time, Shape::new(1))),
    ("echo-5", |it| echo::by_epoll(it.time, Shape::new(5))),
    ("epoll", |it| echo::by_epoll(it.time, Shape::parse(it.load)?)),
    ("ring", |it| echo::by_ring(it.time, Shape::parse(it.load)?)),
    ("glommio", |it| echo::by_glommio(it.time, Shape::parse(it.load)?)),
];

/// One of the benchmarks in `PROGRAMS`.
#[derive(Clone, Copy)]
pub(crate) struct Limit(Program);

impl Limit {
    pub(crate) fn find(name: &str) -> Result<Self> {
        let names = PROGRAMS.map(|(name, _)| name).join(", ");
        let found = PROGRAMS.iter().find(|(known, _)| *known == name);
        let (_, program) = found.ok_or_else(|| format!("no limit:{name}: there are {names}"))?;
        Ok(Self(*program))
    }

    pub(crate) fn run(self, trial: &Trial<'_>) -> Result<Figures> {
        (self.0)(trial)
    }
}

/// Cumulative resource use of this thread: CPU seconds, and bytes written to the device.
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

    /// The figures for processing `bytes` bytes since this snapshot was taken.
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
