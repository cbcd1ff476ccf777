//! Runs a broker as a child process and measures it through procfs.

#[allow(unreachable_pub, reason = "the tests export this module")]
#[path = "../../tests/support/ports.rs"]
mod ports;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::{Duration, Instant};

use millstream::client::{Cluster, Connection, OffsetAt, Patience, offsets};
use millstream::security::connector::Connector;
use rustix::process::{Pid, Signal, kill_process, set_parent_process_death_signal};
use rustix::thread::{CpuSet, sched_setaffinity};

use crate::Result;

/// Timeout for a broker to respond or to exit.
const PATIENCE: Duration = Duration::from_secs(120);
/// Number of log lines shown when a broker fails to start.
const LOG_LINES: usize = 10;

/// A running broker. In a cluster it is the first node, and its methods cover all nodes.
pub(crate) struct Broker {
    pub(crate) address: String,
    child: Child,
    started: Instant,
    log: PathBuf,
    other_nodes: Vec<Broker>,
}

/// Returns an unused loopback address.
pub(crate) fn free_address() -> String {
    ports::free_address().to_string()
}

impl Broker {
    /// Spawns a broker that will listen on `address`, pinned to `cpus` unless that is empty. Its
    /// output goes to `log`. Does not wait until the broker is ready.
    pub(crate) fn start(
        mut command: Command,
        address: &str,
        cpus: &[usize],
        log: &Path,
    ) -> Result<Self> {
        let file = File::options().create(true).append(true).open(log)?;
        command.stdout(file.try_clone()?).stderr(file);
        end_with_this_process(&mut command, cpus);
        // The kernel frees a killed process's ring, and thus its listener, only after the exit.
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

    /// Waits for the first ApiVersions response. Returns the time since the process was started.
    pub(crate) fn await_answer(&mut self, connector: &Arc<Connector>) -> Result<Duration> {
        let answers = |address: &str| match connector.protocol.has_tls() {
            true => Cluster::secured(address, Arc::clone(connector))
                .is_ok_and(|mut it| it.brokers().is_ok()),
            false => Connection::open(address, PATIENCE).is_ok(),
        };
        while !answers(&self.address) {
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
            node.await_answer(connector)?;
        }
        Ok(self.started.elapsed())
    }

    /// Waits until all nodes have joined the cluster and every partition reports its start offset.
    /// Returns the time since the process was started.
    pub(crate) fn await_topics(&self, connector: &Arc<Connector>) -> Result<Duration> {
        let mut cluster = Cluster::secured(&self.address, Arc::clone(connector))?;
        while cluster.brokers().map_or(0, BTreeMap::len) < self.nodes().count() {
            if self.started.elapsed() > PATIENCE {
                return Err("the broker does not join its cluster".into());
            }
            std::thread::sleep(Duration::from_millis(20));
            cluster = Cluster::secured(&self.address, Arc::clone(connector))?;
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

    /// Peak resident memory, in bytes.
    pub(crate) fn resident_bytes_max(&self) -> Result<u64> {
        self.memory("VmHWM:")
    }

    /// Current resident memory, in bytes.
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

    /// Shuts all nodes down gracefully with SIGTERM.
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

/// Sends SIGKILL, which is harmless if the process has already exited.
impl Drop for Broker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Makes the child die with this process, however this one ends, and pins it to `cpus`.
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
    // SAFETY: between fork and exec, `prepare` only makes two system calls and reads its captures.
    unsafe { command.pre_exec(prepare) };
}
