//! Process metrics, under the standard Prometheus names.

use std::sync::OnceLock;

use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

use super::{NANOS_PER_SECOND, Page};

pub(super) fn write(page: &mut Page) {
    let used = clock_gettime(ClockId::ProcessCPUTime);
    let seconds = used.tv_sec as f64 + used.tv_nsec as f64 / NANOS_PER_SECOND;
    let help = "User and system CPU time spent, in seconds.";
    page.single("process_cpu_seconds_total", help, seconds);
    if let Some(started) = start_time() {
        let help = "Start time of the process, in seconds since 1970.";
        page.single("process_start_time_seconds", help, started);
    }
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    for (key, unit, name, help) in [
        ("VmRSS:", 1024, "process_resident_memory_bytes", "Resident memory of the process."),
        ("VmSize:", 1024, "process_virtual_memory_bytes", "Virtual memory of the process."),
        ("Threads:", 1, "process_threads", "Threads of the process."),
    ] {
        if let Some(value) = number(&status, key) {
            page.single(name, help, value * unit);
        }
    }
    let limit = |resource| getrlimit(resource).current.unwrap_or(u64::MAX);
    let help = "Limit of the virtual memory.";
    page.single("process_virtual_memory_max_bytes", help, limit(Resource::As));
    if let Ok(open) = std::fs::read_dir("/proc/self/fd") {
        page.single("process_open_fds", "Open descriptors.", open.count());
    }
    let help = "Limit of open descriptors.";
    page.single("process_max_fds", help, limit(Resource::Nofile));
}

/// Parses the number on the line of a `/proc` file that begins with `key`.
fn number(text: &str, key: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(key))?;
    value.split_whitespace().next()?.parse().ok()
}

/// The process start time in Unix seconds. It is derived from the kernel's boot time, which shifts
/// when the clock is set. Alerts would mistake such a shift for a broker restart, so the value is
/// computed only once.
fn start_time() -> Option<f64> {
    static START_TIME: OnceLock<Option<f64>> = OnceLock::new();
    *START_TIME.get_or_init(|| {
        let system = number(&std::fs::read_to_string("/proc/stat").ok()?, "btime")?;
        let process = std::fs::read_to_string("/proc/self/stat").ok()?;
        // The process name (field 2, in parentheses) may contain spaces, so count from field 3,
        // which follows it. The start time in ticks is field 22.
        let ticks: u64 =
            process.rsplit_once(')')?.1.split_whitespace().nth(22 - 3)?.parse().ok()?;
        Some(system as f64 + ticks as f64 / rustix::param::clock_ticks_per_second() as f64)
    })
}
