//! A broker as a process of its own: started, watched through procfs, ended.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::TcpListener;
use std::ops::Range;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::{Duration, Instant};

use millstream::client::{Cluster, Connection, OffsetAt, Patience, offsets};
use rustix::process::{Pid, Signal, kill_process, set_parent_process_death_signal};
use rustix::thread::{CpuSet, sched_setaffinity};

use crate::Result;

/// How long a broker may take to answer, or to end.
const PATIENCE: Duration = Duration::from_secs(120);
const PORTS: Range<u32> = 20_000..30_000;
/// Lines of its log that are shown when it does not start.
const LOG_LINES: usize = 10;

/// A running broker. In a cluster it is the first node, and its methods cover all nodes.
pub(crate) struct Broker {
    pub(crate) address: String,
    child: Child,
    started: Instant,
    log: PathBuf,
    other_nodes: Vec<Broker>,
}

/// An address on loopback that nobody uses. It is none of those that the kernel gives to clients:
/// who tries to connect to such a port before the broker listens may get itself.
pub(crate) fn free_address() -> Result<String> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let first = std::process::id();
    for _ in PORTS {
        let port = PORTS.start + (first + NEXT.fetch_add(1, Relaxed)) % PORTS.len() as u32;
        let address = format!("127.0.0.1:{port}");
        if TcpListener::bind(&address).is_ok() {
            return Ok(address);
        }
    }
    Err("no port is free".into())
}

impl Broker {
    /// Runs the command, whose broker will answer at this address, on some cores or on all. What it
    /// says goes to `log`. Nothing has been awaited when this returns.
    pub(crate) fn start(
        mut command: Command,
        address: &str,
        cpus: &[usize],
        log: &Path,
    ) -> Result<Self> {
        let file = File::options().create(true).append(true).open(log)?;
        command.stdout(file.try_clone()?).stderr(file);
        end_with_this_process(&mut command, cpus);
        // The kernel takes a killed process's ring apart, and with it the listener, after its end.
        let asked = Instant::now();
        while TcpListener::bind(address).is_err() && asked.elapsed() < PATIENCE {
            std::thread::sleep(Duration::from_millis(1));
        }
        let started = Instant::now();
        let name = command.get_program().to_string_lossy().into_owned();
        let child = command.spawn().map_err(|error| format!("{name}: {error}"))?;
        let (address, log) = (address.to_owned(), log.to_owned());
        Ok(Self { address, child, started, log, other_nodes: Vec::new() })
    }

    pub(crate) fn add_node(&mut self, node: Self) {
        self.other_nodes.push(node);
    }

    fn nodes(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(&self.other_nodes)
    }

    pub(crate) fn addresses(&self) -> impl Iterator<Item = &str> {
        self.nodes().map(|node| node.address.as_str())
    }

    pub(crate) fn pids(&self) -> impl Iterator<Item = u32> {
        self.nodes().map(|node| node.child.id())
    }

    /// Waits for the first ApiVersions answer; the time since the process was started.
    pub(crate) fn await_answer(&mut self) -> Result<Duration> {
        while Connection::open(&self.address, PATIENCE).is_err() {
            let ended = self.child.try_wait()?;
            if ended.is_some() || self.started.elapsed() > PATIENCE {
                let log = fs::read_to_string(&self.log)?;
                let lines: Vec<&str> = log.lines().rev().take(LOG_LINES).collect();
                let lines = lines.into_iter().rev().collect::<Vec<_>>().join("\n");
                return Err(
                    format!("the broker does not answer; its log ends with\n{lines}").into()
                );
            }
            std::thread::sleep(Duration::from_micros(200));
        }
        for node in &mut self.other_nodes {
            node.await_answer()?;
        }
        Ok(self.started.elapsed())
    }

    /// Waits until it is a part of its cluster and says of every partition where it begins; the time
    /// since the process was started.
    pub(crate) fn await_topics(&self) -> Result<Duration> {
        let mut cluster = Cluster::new(&self.address)?;
        while cluster.brokers().map_or(0, BTreeMap::len) < self.nodes().count() {
            if self.started.elapsed() > PATIENCE {
                return Err("the broker does not join its cluster".into());
            }
            std::thread::sleep(Duration::from_millis(20));
            cluster = Cluster::new(&self.address)?;
        }
        for mut topic in cluster.topics()? {
            let partitions: Vec<i32> = topic.partitions.iter().map(|it| it.index).collect();
            offsets(
                &mut cluster,
                &mut topic,
                &partitions,
                OffsetAt::Start,
                Patience::new(PATIENCE),
            )?;
        }
        Ok(self.started.elapsed())
    }

    /// The most memory that the process held so far, in bytes.
    pub(crate) fn resident_bytes_max(&self) -> Result<u64> {
        self.memory("VmHWM:")
    }

    /// The memory that it holds now, in bytes.
    pub(crate) fn resident_bytes(&self) -> Result<u64> {
        self.memory("VmRSS:")
    }

    fn memory(&self, name: &str) -> Result<u64> {
        let of_node = |pid| -> Result<u64> {
            let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
            let line = status.lines().find_map(|line| line.strip_prefix(name));
            let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
            Ok(kib.ok_or("the broker ended")? * 1024)
        };
        self.pids().map(of_node).sum()
    }

    /// Ends it in order.
    pub(crate) fn stop(mut self) -> Result<()> {
        for node in self.nodes() {
            kill_process(Pid::from_child(&node.child), Signal::TERM)?;
        }
        let asked = Instant::now();
        let others = self.other_nodes.iter_mut().map(|node| &mut node.child);
        for child in others.chain([&mut self.child]) {
            while child.try_wait()?.is_none() && asked.elapsed() < PATIENCE {
                std::thread::sleep(Duration::from_millis(5));
            }
        }
        Ok(())
    }
}

/// kill -9, which does no harm to a process that has ended.
impl Drop for Broker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Lets a process end with this one, whatever ends that, and keeps it on some cores.
pub(crate) fn end_with_this_process(command: &mut Command, cpus: &[usize]) {
    let mut set = CpuSet::new();
    cpus.iter().for_each(|cpu| set.set(*cpu));
    let is_bound = !cpus.is_empty();
    let prepare = move || {
        set_parent_process_death_signal(Some(Signal::KILL))?;
        if is_bound {
            sched_setaffinity(None, &set)?;
        }
        Ok(())
    };
    // SAFETY: between fork and exec it makes two system calls and touches no memory but its own.
    unsafe { command.pre_exec(prepare) };
}
