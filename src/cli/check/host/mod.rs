//! Reads facts about the machine from `/sys` and `/proc`. It judges nothing and writes nothing.

pub(super) mod block;
pub(super) mod interrupts;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use self::block::DirectoryDisks;
use self::interrupts::InterruptSource;
use super::NodeNeeds;
use crate::types::ColdSort as _;

pub(super) type ProcessorSet = BTreeSet<u16>;

/// A kernel setting, which is a file in `/sys` or `/proc`.
#[derive(Clone, Debug)]
pub(crate) struct Tunable {
    pub(super) path: PathBuf,
    pub(crate) value: String,
    /// The values that the kernel offers, if it lists them.
    pub(super) choices: Vec<String>,
}

impl Tunable {
    /// Reads a plain value, or a list with the current value in brackets.
    pub(crate) fn read(path: PathBuf) -> Option<Self> {
        let text = text(&path)?;
        let chosen = text.split_once('[').and_then(|(_, rest)| rest.split_once(']'));
        let value = chosen.map_or(&*text, |(value, _)| value).to_owned();
        let choices = text.split_whitespace().map(|it| it.trim_matches(['[', ']']).to_owned());
        Some(Self { path, value, choices: choices.collect() })
    }

    /// Reads a value whose choices are in another file of the same directory.
    fn with_choices(directory: &Path, name: &str, choices: &str) -> Option<Self> {
        let choices = Self::read(directory.join(choices)).map(|it| it.choices).unwrap_or_default();
        Some(Self { choices, ..Self::read(directory.join(name))? })
    }

    pub(super) fn number(&self) -> Option<u64> {
        self.value.parse().ok()
    }

    pub(super) fn offers(&self, value: &str) -> bool {
        self.choices.iter().any(|it| it == value)
    }
}

pub(super) struct HostProcessors {
    /// Empty if `/sys` is not visible.
    pub(super) online: ProcessorSet,
    /// The processors of `isolcpus` and `nohz_full`.
    pub(super) isolated: ProcessorSet,
    /// All hyper-threads except the first of each core.
    pub(super) siblings: ProcessorSet,
    /// The processors of each NUMA node. Empty on a kernel without NUMA.
    pub(super) nodes: BTreeMap<u16, ProcessorSet>,
    pub(super) nodes_with_memory: BTreeSet<u16>,
}

impl HostProcessors {
    fn read(system: &Path) -> Self {
        let list = |name: &str| numbers(&text(&system.join(name)).unwrap_or_default());
        let online = list("cpu/online");
        let threads = |it| list(&format!("cpu/cpu{it}/topology/thread_siblings_list"));
        let node = |it| (it, list(&format!("node/node{it}/cpulist")));
        Self {
            isolated: &list("cpu/isolated") | &list("cpu/nohz_full"),
            siblings: online.iter().flat_map(|it| threads(*it).into_iter().skip(1)).collect(),
            nodes: list("node/online").into_iter().map(node).collect(),
            nodes_with_memory: list("node/has_memory"),
            online,
        }
    }
}

/// The state of the machine. A field is `None` if its file is missing or unreadable.
pub(crate) struct HostFacts {
    pub(super) processors: HostProcessors,
    /// In the order of [`NodeNeeds::directories`].
    pub(super) directories: Vec<DirectoryDisks>,
    pub(super) interrupts: Vec<InterruptSource>,
    pub(super) has_irqbalance: bool,
    pub(super) swap_bytes: Option<u64>,
    pub(super) swappiness: Option<Tunable>,
    pub(super) numa_balancing: Option<Tunable>,
    pub(super) zone_reclaim: Option<Tunable>,
    pub(super) huge_pages: Option<Tunable>,
    pub(super) huge_page_defrag: Option<Tunable>,
    pub(super) governors: Vec<Tunable>,
    pub(super) clock: Option<Tunable>,
    /// In the order of [`NodeNeeds::sockets`].
    pub(super) socket_limits: Vec<Option<Tunable>>,
}

impl HostFacts {
    /// Reads the files under `root`, which is a canonical path.
    pub(crate) fn read(root: &Path, node: &NodeNeeds) -> Self {
        let tunable = |path: &str| Tunable::read(root.join(path));
        let system = root.join("sys/devices/system");
        let directories: Vec<_> =
            node.directories.iter().map(|it| DirectoryDisks::read(root, it)).collect();
        let governors = children(&system.join("cpu/cpufreq")).into_iter().filter_map(|policy| {
            Tunable::with_choices(&policy, "scaling_governor", "scaling_available_governors")
        });
        let clocks = system.join("clocksource/clocksource0");
        let limits = node.sockets.iter().map(|it| format!("proc/sys/net/core/{}", it.sysctl));
        Self {
            processors: HostProcessors::read(&system),
            interrupts: interrupts::sources(root, &directories),
            directories,
            has_irqbalance: interrupts::has_irqbalance(root),
            swap_bytes: swap_bytes(root),
            swappiness: tunable("proc/sys/vm/swappiness"),
            numa_balancing: tunable("proc/sys/kernel/numa_balancing"),
            zone_reclaim: tunable("proc/sys/vm/zone_reclaim_mode"),
            huge_pages: tunable("sys/kernel/mm/transparent_hugepage/enabled"),
            huge_page_defrag: tunable("sys/kernel/mm/transparent_hugepage/defrag"),
            governors: governors.collect(),
            clock: Tunable::with_choices(&clocks, "current_clocksource", "available_clocksource"),
            socket_limits: limits.map(|path| tunable(&path)).collect(),
        }
    }

    pub(crate) fn mount_points(&self) -> BTreeSet<&Path> {
        self.directories.iter().filter_map(|it| Some(&*it.mount.as_ref()?.point)).collect()
    }
}

fn swap_bytes(root: &Path) -> Option<u64> {
    let memory = text(&root.join("proc/meminfo"))?;
    let total = memory.lines().find_map(|line| line.strip_prefix("SwapTotal:"))?;
    total.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
}

/// Reads a file without surrounding blanks. Names in it, as of mount points, need not be UTF-8.
fn text(path: &Path) -> Option<String> {
    fs::read(path).ok().map(|bytes| String::from_utf8_lossy(&bytes).trim().to_owned())
}

/// Lists a directory in the order of names. An unreadable directory counts as empty.
fn children(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    paths.cold_sort();
    paths
}

fn name_of(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Parses a list such as `0-3,8`. Other text, such as the `(null)` of `nohz_full`, has no numbers.
fn numbers(list: &str) -> BTreeSet<u16> {
    let range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        Some(first.parse::<u16>().ok()?..=last.parse().ok()?)
    };
    list.split(',').filter_map(range).flatten().collect()
}
