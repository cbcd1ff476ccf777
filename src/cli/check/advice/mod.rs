//! Decides from a machine's facts which kernel settings should change. It performs no I/O. `check`
//! prints the findings, and `tune` makes the changes.

mod interrupts;

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use super::host::block::BlockDevice;
use super::host::{HostFacts, Tunable};
use super::machine::{SLOW_CLOCKS, SLOW_GOVERNORS};
use super::{Finding, NodeNeeds};
use crate::cli::units;

/// The broker asks for a listen queue of at least this length, even with a lower setting.
const BACKLOG_MIN: u32 = 1024;

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum TuningArea {
    Scheduler,
    Interrupts,
    Swap,
    Numa,
    HugePages,
    Sockets,
    Governor,
    Clock,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct KernelChange {
    pub(crate) path: PathBuf,
    pub(crate) from: String,
    pub(crate) to: String,
}

/// A finding, and the changes that resolve it if `tune` has any.
pub(crate) struct TuningAdvice {
    pub(crate) finding: Finding,
    pub(crate) changes: Vec<KernelChange>,
}

impl TuningArea {
    /// The subject of the area's findings, and its name in `--skip`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Scheduler => "scheduler",
            Self::Interrupts => "interrupts",
            Self::Swap => "swap",
            Self::Numa => "numa",
            Self::HugePages => "huge-pages",
            Self::Sockets => "sockets",
            Self::Governor => "governor",
            Self::Clock => "clock",
        }
    }

    pub(crate) fn advise(self, host: &HostFacts, node: &NodeNeeds) -> Vec<TuningAdvice> {
        match self {
            Self::Swap => vec![swap(host)],
            Self::Sockets => sockets(host, node),
            // For the other areas, a missing file means that the kernel lacks the feature.
            _ if host.processors.online.is_empty() => vec![self.unknown("/sys is not visible")],
            Self::Scheduler => schedulers(host),
            Self::Interrupts => interrupts::advise(host),
            Self::Numa => numa(host),
            Self::HugePages => huge_pages(host),
            Self::Governor => Vec::from_iter(governor(host)),
            Self::Clock => Vec::from_iter(clock(host)),
        }
    }

    fn good(self, found: impl Into<String>) -> TuningAdvice {
        TuningAdvice { finding: Finding::good(self.name(), found), changes: Vec::new() }
    }

    fn unknown(self, found: impl Into<String>) -> TuningAdvice {
        let remedy = "if this is a container, run the command on its host";
        let finding = Finding::unknown(self.name(), found.into(), remedy);
        TuningAdvice { finding, changes: Vec::new() }
    }

    /// A problem that only the operator can resolve.
    fn manual(self, found: String, remedy: &str) -> TuningAdvice {
        TuningAdvice { finding: Finding::slow(self.name(), found, remedy), changes: Vec::new() }
    }

    fn tunable(self, found: impl Into<String>, changes: Vec<KernelChange>) -> TuningAdvice {
        let remedy = "run `millstream tune` with the same settings";
        TuningAdvice { finding: Finding::slow(self.name(), found.into(), remedy), changes }
    }
}

fn set(tunable: &Tunable, to: impl ToString) -> KernelChange {
    KernelChange { path: tunable.path.clone(), from: tunable.value.clone(), to: to.to_string() }
}

fn schedulers(host: &HostFacts) -> Vec<TuningAdvice> {
    let (mut advice, mut seen) = (Vec::new(), BTreeSet::new());
    for directory in &host.directories {
        let path = directory.path.display();
        if directory.disks().next().is_none() {
            advice.push(TuningArea::Scheduler.unknown(match &directory.existing {
                Ok(_) => format!("no block device is visible under {path}"),
                Err(error) => format!("{path}: {error}"),
            }));
        }
        let unseen = directory.devices.iter().filter(|device| seen.insert(&device.name));
        advice.extend(unseen.filter_map(scheduler));
    }
    advice
}

/// Returns `None` for an upper device that needs no change. Only dm-multipath has a scheduler there.
fn scheduler(device: &BlockDevice) -> Option<TuningAdvice> {
    let (area, name) = (TuningArea::Scheduler, &device.name);
    let Some(scheduler) = &device.scheduler else {
        return device.is_disk.then(|| area.good(format!("{name} has no scheduler")));
    };
    let found = format!("{name} uses {}", scheduler.value);
    // Virtual disks claim to rotate, even on a host with flash disks.
    let (wanted, reason) = if name.starts_with("vd") || name.starts_with("xvd") {
        ("none", "the host of a virtual disk orders its requests again")
    } else if !device.is_rotational {
        ("none", "flash gains nothing from sorted requests, and commits wait for the sorting")
    } else if scheduler.value == "bfq" {
        ("mq-deadline", "it keeps the disk idle between the requests of different threads")
    } else {
        return device.is_disk.then(|| area.good(format!("{found}, and rotates")));
    };
    if scheduler.value == wanted {
        return device.is_disk.then(|| area.good(found));
    }
    let found = format!("{found}: {reason}");
    Some(match scheduler.offers(wanted) {
        true => area.tunable(found, vec![set(scheduler, wanted)]),
        false => area.manual(found, &format!("use a kernel that offers the scheduler {wanted}")),
    })
}

fn swap(host: &HostFacts) -> TuningAdvice {
    let area = TuningArea::Swap;
    let (bytes, swappiness) = match (host.swap_bytes, &host.swappiness) {
        (Some(0), _) => return area.good("none"),
        (Some(bytes), Some(swappiness)) => (bytes, swappiness),
        _ => return area.unknown("/proc/meminfo or vm.swappiness is not visible"),
    };
    let found = format!("{}, vm.swappiness={}", units::bytes(bytes), swappiness.value);
    if swappiness.number().is_some_and(|it| it <= 1) {
        return area.good(found);
    }
    let found = format!("{found}: a page that was swapped out stalls all clients of a core");
    area.tunable(found, vec![set(swappiness, 1)])
}

fn numa(host: &HostFacts) -> Vec<TuningAdvice> {
    let (area, nodes) = (TuningArea::Numa, &host.processors.nodes);
    if nodes.len() <= 1 {
        return vec![area.good("1 node")];
    }
    let Some(reclaim) = &host.zone_reclaim else {
        return vec![area.unknown("vm.zone_reclaim_mode is not visible")];
    };
    let mut advice = Vec::new();
    // The lowest bit balances between sockets. The next one is for tiers of memory, and stays.
    if let Some(balancing) = &host.numa_balancing
        && let Some(mode) = balancing.number().filter(|mode| mode & 1 == 1)
    {
        let found = "kernel.numa_balancing is on: its sampling causes page faults on busy cores";
        advice.push(area.tunable(found, vec![set(balancing, mode & !1)]));
    }
    if reclaim.value != "0" {
        let found = "vm.zone_reclaim_mode is on: allocations wait while another node has room";
        advice.push(area.tunable(found, vec![set(reclaim, 0)]));
    }
    let with_memory = &host.processors.nodes_with_memory;
    for (node, processors) in nodes {
        if !processors.is_empty() && !with_memory.is_empty() && !with_memory.contains(node) {
            let found = format!("node {node} has processors but no memory");
            advice.push(area.manual(found, "spread the memory modules over all nodes"));
        }
    }
    if advice.is_empty() {
        advice.push(area.good(format!("{} nodes, without balancing or zone reclaim", nodes.len())));
    }
    advice
}

fn huge_pages(host: &HostFacts) -> Vec<TuningAdvice> {
    let area = TuningArea::HugePages;
    let (Some(enabled), Some(defrag)) = (&host.huge_pages, &host.huge_page_defrag) else {
        let found = "not in this kernel: large writes take more processor time".to_owned();
        return vec![area.manual(found, "use a kernel with transparent huge pages")];
    };
    let mut advice = Vec::new();
    if enabled.value == "never" {
        let found = "off: large writes take more processor time";
        advice.push(area.tunable(found, vec![set(enabled, "madvise")]));
    }
    if !["defer", "never"].contains(&&*defrag.value) {
        let found = format!("defrag={}: a core waits while memory is compacted", defrag.value);
        advice.push(area.tunable(found, vec![set(defrag, "defer")]));
    }
    if advice.is_empty() {
        advice.push(area.good(format!("{}, defrag={}", enabled.value, defrag.value)));
    }
    advice
}

fn sockets(host: &HostFacts, node: &NodeNeeds) -> Vec<TuningAdvice> {
    let area = TuningArea::Sockets;
    let advice = node.sockets.iter().zip(&host.socket_limits).map(|(need, limit)| {
        let Some(limit) = limit else {
            return area.unknown(format!("net.core.{} is not visible", need.sysctl));
        };
        let wanted = need.value.max(if need.sysctl == "somaxconn" { BACKLOG_MIN } else { 0 });
        let found = format!("net.core.{}={}", need.sysctl, limit.value);
        if limit.number() >= Some(wanted.into()) {
            return area.good(found);
        }
        let found = format!("{found}: the node asks for {wanted} ({})", need.setting);
        area.tunable(found, vec![set(limit, wanted)])
    });
    advice.collect()
}

fn governor(host: &HostFacts) -> Option<TuningAdvice> {
    let slow = host.governors.iter().filter(|it| SLOW_GOVERNORS.contains(&&*it.value));
    let name = &slow.clone().next()?.value;
    let found = format!("{name}: an idle core slows down, and responds late when load arrives");
    if !slow.clone().all(|it| it.offers("performance")) {
        return Some(TuningArea::Governor.manual(found, "modprobe cpufreq_performance"));
    }
    Some(TuningArea::Governor.tunable(found, slow.map(|it| set(it, "performance")).collect()))
}

fn clock(host: &HostFacts) -> Option<TuningAdvice> {
    let clock = host.clock.as_ref().filter(|it| SLOW_CLOCKS.contains(&&*it.value))?;
    let found = format!("{}: reading it takes a system call", clock.value);
    // The kernel lists the best source first, and leaves out those that it found unstable.
    let is_fast = |name: &&String| !SLOW_CLOCKS.iter().any(|slow| name.ends_with(slow));
    Some(match clock.choices.iter().find(is_fast) {
        Some(better) => TuningArea::Clock.tunable(found, vec![set(clock, better)]),
        None => TuningArea::Clock.manual(found, "see in dmesg why the kernel offers no other"),
    })
}
