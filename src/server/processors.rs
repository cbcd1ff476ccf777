//! The processors on which the shards run.

use std::path::Path;

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

/// The processors that this process may use.
pub(super) fn processors() -> Vec<usize> {
    let all = sched_getaffinity(None).unwrap_or_else(|_| CpuSet::new());
    (0..CpuSet::MAX_CPU).filter(|cpu| all.is_set(*cpu)).collect()
}

pub(super) fn pin(cpu: usize) {
    let mut set = CpuSet::new();
    set.set(cpu);
    // Ignore errors: a thread that cannot be pinned still works.
    let _ = sched_setaffinity(None, &set);
}

/// The NUMA node of a processor, or 0 if the kernel names none.
pub(super) fn numa_node(cpu: usize) -> u16 {
    linked_node(Path::new(&format!("/sys/devices/system/cpu/cpu{cpu}"))).unwrap_or(0)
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
