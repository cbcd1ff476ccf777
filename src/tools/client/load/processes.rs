//! Measures the resource use of brokers on this machine through procfs.

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::Path;

use rustix::param::clock_ticks_per_second;

use crate::load::report::BrokerUse;
use crate::types::CollectTree as _;

/// The state code of a listening socket in `/proc/net/tcp`.
const LISTENING: &str = "0A";

/// The local processes that listen on the brokers' addresses.
#[derive(Clone, Debug, Default)]
pub struct BrokerProcesses {
    pids: BTreeSet<u32>,
}

impl BrokerProcesses {
    /// Finds the processes that listen on these addresses. Brokers that run on another machine or
    /// under another user are not found.
    pub fn find<'a>(addresses: impl IntoIterator<Item = &'a SocketAddr>) -> Self {
        let is_here = |ip: IpAddr| TcpListener::bind((ip, 0)).is_ok();
        let here = addresses.into_iter().filter(|address| is_here(address.ip()));
        let ports: BTreeSet<u16> = here.map(SocketAddr::port).collect_tree();
        let mut sockets = BTreeSet::new();
        for file in ["/proc/net/tcp", "/proc/net/tcp6"] {
            let text = fs::read_to_string(file).unwrap_or_default();
            sockets.extend(text.lines().skip(1).filter_map(|line| listener(line, &ports)));
        }
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
        Self { pids: pids.filter(|pid| has_one(*pid, &sockets)).collect_tree() }
    }

    pub fn pids(&self) -> impl Iterator<Item = u32> {
        self.pids.iter().copied()
    }

    /// Returns the cumulative resource use of all processes, or `None` if none was found.
    pub fn used(&self) -> Option<BrokerUse> {
        let mut all = None;
        for pid in &self.pids {
            let used = used(*pid).unwrap_or_default();
            *all.get_or_insert_with(BrokerUse::default) += used;
        }
        all
    }
}

/// Cumulative CPU time of all cores since boot, in clock ticks.
#[derive(Clone, Copy, Debug)]
pub(super) struct CoreTime {
    all: u64,
    /// Steal time: the cores had work, but the hypervisor ran other virtual machines.
    stolen: u64,
}

impl CoreTime {
    /// Reads `/proc/stat`. Returns `None` if the counters are unavailable.
    pub(super) fn now() -> Option<Self> {
        Self::parse(&fs::read_to_string("/proc/stat").ok()?)
    }

    /// Parses the aggregate `cpu` line of `/proc/stat`: user, nice, system, idle, iowait, irq,
    /// softirq and steal. The guest columns are left out, because user and nice already include
    /// that time.
    fn parse(text: &str) -> Option<Self> {
        let fields = text.lines().next()?.strip_prefix("cpu ")?.split_whitespace().take(8);
        let ticks: Vec<u64> = fields.map_while(|field| field.parse().ok()).collect();
        Some(Self { all: ticks.iter().sum(), stolen: *ticks.get(7)? })
    }

    /// Returns the fraction of CPU time stolen since `earlier`.
    pub(super) fn stolen_share_since(self, earlier: Self) -> Option<f64> {
        let all = self.all.checked_sub(earlier.all).filter(|all| *all > 0)?;
        Some(self.stolen.saturating_sub(earlier.stolen) as f64 / all as f64)
    }
}

/// Parses a line of `/proc/net/tcp`. Returns `socket:[inode]` if the socket listens on one of
/// `ports`.
fn listener(line: &str, ports: &BTreeSet<u16>) -> Option<String> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let port = u16::from_str_radix(fields.get(1)?.rsplit(':').next()?, 16).ok()?;
    let listens = *fields.get(3)? == LISTENING && ports.contains(&port);
    listens.then(|| fields.get(9).map(|inode| format!("socket:[{inode}]")))?
}

fn has_one(pid: u32, sockets: &BTreeSet<String>) -> bool {
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    let mut targets = descriptors.filter_map(|entry| fs::read_link(entry.path()).ok());
    targets.any(|target| target.to_str().is_some_and(|target| sockets.contains(target)))
}

fn used(pid: u32) -> Option<BrokerUse> {
    let directory = format!("/proc/{pid}");
    let stat = fs::read_to_string(Path::new(&directory).join("stat")).ok()?;
    // Skip the process name, which is in parentheses and may itself contain spaces and parentheses.
    let fields: Vec<&str> = stat.rsplit(')').next()?.split_whitespace().collect();
    let ticks = |at: usize| fields.get(at).and_then(|field| field.parse::<f64>().ok());
    let field = |file: &str, name: &str| {
        let text = fs::read_to_string(Path::new(&directory).join(file)).unwrap_or_default();
        let line = text.lines().find_map(|line| line.strip_prefix(name).map(str::to_owned));
        line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok()).unwrap_or(0)
    };
    Some(BrokerUse {
        cpu_seconds: (ticks(11)? + ticks(12)?) / clock_ticks_per_second() as f64,
        device_bytes: field("io", "write_bytes:"),
        resident_bytes: field("status", "VmRSS:") * 1024,
        context_switches: context_switches(pid),
    })
}

/// Sums the context switches of all threads, because `/proc/PID/status` counts only the main
/// thread.
fn context_switches(pid: u32) -> u64 {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let of_thread = |status: String| {
        let lines = status.lines().filter(|line| line.contains("ctxt_switches:"));
        lines.filter_map(|line| line.split_whitespace().last()?.parse::<u64>().ok()).sum::<u64>()
    };
    threads
        .filter_map(|entry| fs::read_to_string(entry.path().join("status")).ok().map(of_thread))
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_that_the_host_took_is_a_share_of_all_cores() {
        let texts = ["cpu  10 0 20 70 0 0 0 0 5 0\ncpu0 1", "cpu  60 0 20 95 0 0 0 25 5 0"];
        let [before, after] = texts.map(|text| CoreTime::parse(text).unwrap());
        assert_eq!(after.stolen_share_since(before), Some(0.25));
        assert_eq!(before.stolen_share_since(before), None);
        assert!(CoreTime::parse("cpu  1 2 3").is_none());
    }
}
