//! Checks the kernel, the CPU cores and this process's resource limits.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::process::{Resource, getrlimit};
use rustix::system::uname;

use super::Finding;
use crate::cli::{serve, units};
use crate::config::DriverSetting;
use crate::runtime::{DriverChoice, Drivers, Refusal};

/// Recommended file descriptor limit: enough for tens of thousands of connections plus segment
/// files.
const DESCRIPTORS_WANTED: u64 = 65_536;
const MEMORY_WANTED: u64 = 1 << 30;
/// Clock sources that need a system call for each read.
pub(super) const SLOW_CLOCKS: [&str; 3] = ["hpet", "acpi_pm", "jiffies"];
/// CPU frequency governors that slow an idle core down, so that it responds late when load arrives.
pub(super) const SLOW_GOVERNORS: [&str; 3] = ["powersave", "conservative", "ondemand"];
/// Duration of the busy loop that detects scheduling pauses.
const LOOK_FOR_PAUSES: Duration = Duration::from_millis(500);
/// Longest scheduling pause that is still graded good.
const PAUSE_MAX: Duration = Duration::from_millis(5);

/// Checks this process's limits, and the system settings under `root` (`/` except in tests).
pub(super) fn look(root: &Path) -> Vec<Finding> {
    let release = uname().release().to_string_lossy().into_owned();
    let limit = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
    let locked = getrlimit(Resource::Memlock).current;
    vec![
        kernel(&release),
        ring(serve::cores()),
        descriptors(limit),
        locked_memory(locked),
        memory(serve::memory_bytes()),
        cores(root, serve::cores()),
        governor(root),
        clock(root),
    ]
}

fn text(root: &Path, path: &str) -> Option<String> {
    fs::read_to_string(root.join(path)).ok().map(|text| text.trim().to_owned())
}

/// The version says little, because distributions backport features. [`ring`] tries them.
fn kernel(release: &str) -> Finding {
    Finding::good("kernel", format!("Linux {release}"))
}

fn ring(cores: u16) -> Finding {
    match Drivers::new(DriverSetting::Auto, usize::from(cores.max(1)), 0).open::<()>() {
        Ok((_, DriverChoice { refusal: None, .. })) => Finding::good("io_uring", "available"),
        Ok((_, DriverChoice { kind, refusal: Some(Refusal { cause, remedy }) })) => {
            Finding::slow("io_uring", format!("{cause}: the driver is {}", kind.name()), remedy)
        }
        Err(error) => {
            let Refusal { cause, remedy } = Refusal::of(&error);
            Finding::bad("io_uring", cause, remedy)
        }
    }
}

fn descriptors(limit: u64) -> Finding {
    if limit >= DESCRIPTORS_WANTED {
        return Finding::good("descriptors", format!("{limit}"));
    }
    let connections = limit / 4 * 3;
    Finding::slow(
        "descriptors",
        format!("limit {limit}, enough for {connections} connections"),
        "ulimit -n 1048576 as root, or LimitNOFILE=1048576 in the unit",
    )
}

/// Reports the locked memory limit, always graded good. The io_uring rings shrink to fit the limit,
/// and the separate `io_uring` check says if the limit is too low even for that.
fn locked_memory(limit: Option<u64>) -> Finding {
    let limit = limit.map_or_else(|| "unlimited".to_owned(), units::bytes);
    Finding::good("locked memory", limit)
}

fn memory(bytes: u64) -> Finding {
    let found = units::bytes(bytes);
    match bytes >= MEMORY_WANTED {
        true => Finding::good("memory", found),
        false => Finding::slow("memory", found, "give the broker 1 GiB or more"),
    }
}

fn cores(root: &Path, usable: u16) -> Finding {
    let found = usable.to_string();
    let of_version_2 = text(root, "sys/fs/cgroup/cpu.max").and_then(|max| {
        let (quota, period) = max.split_once(' ')?;
        Some(quota.parse::<f64>().ok()? / period.parse::<f64>().ok()?)
    });
    let of_version_1 = || {
        let number = |name: &str| {
            text(root, &format!("sys/fs/cgroup/cpu/cpu.cfs_{name}_us"))?.parse::<f64>().ok()
        };
        // A negative quota means no limit.
        Some(number("quota").filter(|quota| *quota > 0.0)? / number("period")?)
    };
    let quota = of_version_2.or_else(of_version_1);
    match quota {
        Some(quota) if quota < f64::from(usable) || quota.fract() > 0.0 => Finding::slow(
            "cores",
            format!(
                "{found}, but the cgroup limits CPU time to {quota}: the broker will be throttled"
            ),
            "use whole cores instead of a quota: --cpuset-cpus, or the CPU manager's static policy",
        ),
        _ => Finding::good("cores", found),
    }
}

fn governor(root: &Path) -> Finding {
    let cores = fs::read_dir(root.join("sys/devices/system/cpu")).into_iter().flatten().flatten();
    let governors: BTreeSet<String> = cores
        .filter_map(|core| text(&core.path(), "cpufreq/scaling_governor"))
        .filter(|governor| !governor.is_empty())
        .collect();
    let found = governors.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
    if governors.iter().any(|governor| SLOW_GOVERNORS.contains(&governor.as_str())) {
        return Finding::slow("governor", found, "cpupower frequency-set -g performance");
    }
    Finding::good("governor", if found.is_empty() { "left to the host".to_owned() } else { found })
}

fn clock(root: &Path) -> Finding {
    let directory = "sys/devices/system/clocksource/clocksource0";
    let of = |name: &str| text(root, &format!("{directory}/{name}")).unwrap_or_default();
    let clock = of("current_clocksource");
    if !SLOW_CLOCKS.contains(&clock.as_str()) {
        return Finding::good("clock", if clock.is_empty() { "unknown".to_owned() } else { clock });
    }
    let available = of("available_clocksource");
    let better = available.split(' ').find(|other| !SLOW_CLOCKS.contains(other));
    let remedy = match better {
        Some(better) if !better.is_empty() => {
            format!("echo {better} > /{directory}/current_clocksource")
        }
        _ => "boot with tsc=reliable, if the processor's clock is".to_owned(),
    };
    Finding::slow("clock", format!("{clock}: reading it takes a system call"), remedy)
}

/// Checks for scheduling pauses: reads the clock in a busy loop and grades the longest gap between
/// two reads, during which the thread was not running.
pub(super) fn pauses() -> Finding {
    let begun = Instant::now();
    let (mut last, mut longest) = (begun, Duration::ZERO);
    while last.duration_since(begun) < LOOK_FOR_PAUSES {
        let now = Instant::now();
        longest = longest.max(now.duration_since(last));
        last = now;
    }
    let found = format!("a busy core was interrupted for up to {}", units::duration(longest));
    match longest <= PAUSE_MAX {
        true => Finding::good("pauses", found),
        false => Finding::slow(
            "pauses",
            found,
            "keep other work off these cores; on a virtual machine, ask for cores of its own",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::check::Grade;

    /// A temporary directory that stands in for a machine's root file system.
    struct Files(std::path::PathBuf);

    impl Files {
        fn new(name: &str, files: &[(&str, &str)]) -> Self {
            let name = format!("millstream-check-{name}-{}", std::process::id());
            let root = std::env::temp_dir().join(name);
            for (path, text) in files {
                let path = root.join(path);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, format!("{text}\n")).unwrap();
            }
            Self(root)
        }
    }

    impl Drop for Files {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    #[test]
    fn each_finding_says_what_to_type() {
        let clocks = "sys/devices/system/clocksource/clocksource0";
        let files = Files::new(
            "slow",
            &[
                ("sys/fs/cgroup/cpu.max", "150000 100000"),
                ("sys/devices/system/cpu/cpu0/cpufreq/scaling_governor", "performance"),
                ("sys/devices/system/cpu/cpu1/cpufreq/scaling_governor", "powersave"),
                (&format!("{clocks}/current_clocksource"), "hpet"),
                (&format!("{clocks}/available_clocksource"), "hpet tsc acpi_pm"),
            ],
        );
        for (finding, remedy) in [
            (cores(&files.0, 2), "--cpuset-cpus"),
            (governor(&files.0), "cpupower frequency-set -g performance"),
            (clock(&files.0), "echo tsc > /sys/devices/system/clocksource/clocksource0/current"),
            (descriptors(1024), "ulimit -n"),
            (memory(100 << 20), "1 GiB"),
        ] {
            assert_eq!(finding.grade, Grade::Slow, "{finding:?}");
            assert!(finding.remedy.as_ref().unwrap().contains(remedy), "{finding:?}");
        }
        assert_eq!(kernel("5.15.0-91-generic").grade, Grade::Good);
    }

    #[test]
    fn quotas_of_control_groups_version_1_are_seen() {
        let quota = "sys/fs/cgroup/cpu/cpu.cfs_quota_us";
        for (micros, grade) in [("150000", Grade::Slow), ("-1", Grade::Good)] {
            let period = ("sys/fs/cgroup/cpu/cpu.cfs_period_us", "100000");
            let files = Files::new("version-1", &[(quota, micros), period]);
            assert_eq!(cores(&files.0, 2).grade, grade, "{micros}");
        }
    }

    #[test]
    fn a_machine_that_tells_little_is_not_blamed() {
        let files = Files::new("plain", &[("sys/fs/cgroup/cpu.max", "max 100000")]);
        let findings = [cores(&files.0, 4), governor(&files.0), clock(&files.0), kernel("6.1.0")];
        assert!(findings.iter().all(|finding| finding.grade == Grade::Good), "{findings:?}");
    }
}
