//! Reads the machine's topology, and binds threads to the processors that the plan gives them.

mod plan;

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::thread;

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

pub use self::plan::ThreadPlacement;
use self::plan::{CpuTopology, Processor, cpu_list};
use crate::config::{ThreadSettings, parse_cpus};

const CPU_DIRECTORY: &str = "/sys/devices/system/cpu";

/// The processors of all threads but the shards', and whether they differ from those that the
/// process began with.
static WORKERS: OnceLock<(Vec<usize>, bool)> = OnceLock::new();

impl ThreadPlacement {
    /// Plans where the threads run, and moves the calling thread to the workers' processors. Call
    /// it once, before other threads start: they inherit those processors.
    ///
    /// # Errors
    ///
    /// A setting names processors that this process cannot use.
    pub fn begin(shards: usize, settings: &ThreadSettings) -> Result<Self, String> {
        Self::check(settings)?;
        let isolated = listed(&Path::new(CPU_DIRECTORY).join("isolated"));
        let processor = |&id: &usize| {
            let directory = PathBuf::from(format!("{CPU_DIRECTORY}/cpu{id}"));
            let siblings = listed(&directory.join("topology/thread_siblings_list"));
            let (core, numa_node) = (*siblings.first().unwrap_or(&id), linked_node(&directory));
            let is_isolated = isolated.contains(&id);
            Processor { id, core, numa_node: numa_node.unwrap_or(0), is_isolated }
        };
        let allowed = allowed_cpus();
        let topology = CpuTopology {
            allowed: allowed.iter().map(processor).collect(),
            named_for_shards: settings.shard_cpus.iter().map(processor).collect(),
            has_quota: thread::available_parallelism().is_ok_and(|it| it.get() < allowed.len()),
        };
        let placement = topology.place(shards, settings);
        WORKERS.get_or_init(|| (placement.workers.clone(), placement.workers != allowed));
        join_workers();
        Ok(placement)
    }

    /// Tries the named processors. They may be outside of the affinity mask, as isolated ones are.
    ///
    /// # Errors
    ///
    /// Names the processors that the kernel refuses.
    pub fn check(settings: &ThreadSettings) -> Result<(), String> {
        let before = allowed_cpus();
        let lists = [("shard.cpus", &settings.shard_cpus), ("worker.cpus", &settings.worker_cpus)];
        for (name, cpus) in lists {
            let refused = Vec::from_iter(cpus.iter().copied().filter(|it| !bind(&[*it])));
            bind(&before);
            if !refused.is_empty() {
                return Err(format!(
                    "{name} names processors that are missing, offline or outside of this \
                     process's cpuset: {}; see `lscpu`",
                    cpu_list(&refused)
                ));
            }
        }
        Ok(())
    }

    /// The number of shards if `cores` is 0. `usable` counts the processors of this process.
    pub fn default_shards(usable: usize, settings: &ThreadSettings) -> usize {
        let free = allowed_cpus().iter().filter(|it| !settings.worker_cpus.contains(it)).count();
        match (settings.shard_cpus.len(), free) {
            (0, 0) => usable,
            (0, free) => usable.min(free),
            (named, _) => named,
        }
    }
}

fn listed(path: &Path) -> Vec<usize> {
    std::fs::read_to_string(path).ok().and_then(|it| parse_cpus(&it)).unwrap_or_default()
}

fn allowed_cpus() -> Vec<usize> {
    let all = sched_getaffinity(None).unwrap_or_else(|_| CpuSet::new());
    (0..CpuSet::MAX_CPU).filter(|cpu| all.is_set(*cpu)).collect()
}

/// Binds the calling thread to `cpus`. Returns `false` if the kernel refuses; the thread then
/// works where it is. An unchanged mask is not set, so that it still grows with the cpuset.
pub(super) fn bind(cpus: &[usize]) -> bool {
    let mut set = CpuSet::new();
    cpus.iter().for_each(|cpu| set.set(*cpu));
    sched_getaffinity(None) == Ok(set) || sched_setaffinity(None, &set).is_ok()
}

/// Moves a thread that a shard has started off that shard's processor.
pub(super) fn join_workers() {
    if let Some((cpus, _)) = WORKERS.get() {
        bind(cpus);
    }
}

/// The workers' processors, if they are set apart from the process's.
pub(super) fn separate_workers() -> Option<&'static [usize]> {
    WORKERS.get().filter(|(_, is_separate)| *is_separate).map(|(cpus, _)| &cpus[..])
}

/// The directory of a processor has a link `nodeN` to its NUMA node.
fn linked_node(directory: &Path) -> Option<u16> {
    let mut entries = std::fs::read_dir(directory).ok()?.flatten();
    entries.find_map(|entry| entry.file_name().to_str()?.strip_prefix("node")?.parse().ok())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_processor_names_its_numa_node() {
        let cpu = std::env::temp_dir().join(format!("millstream-cpu-{}", std::process::id()));
        fs::create_dir_all(cpu.join("topology")).unwrap();
        assert_eq!(linked_node(&cpu), None);
        fs::create_dir(cpu.join("node12")).unwrap();
        assert_eq!(linked_node(&cpu), Some(12));
        fs::remove_dir_all(cpu).unwrap();
    }
}
