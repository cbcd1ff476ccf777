//! Queries the machine's resources and this process's share of them.

use std::fs;
use std::net::{Ipv6Addr, TcpListener, ToSocketAddrs as _};
use std::path::Path;
use std::thread;

use rustix::io::fcntl_dupfd_cloexec;
use rustix::process::{Resource, getrlimit, setrlimit};
use rustix::system::{sysinfo, uname};

/// A table for this many descriptors takes half a MiB of kernel memory.
const DESCRIPTORS_RESERVED: u64 = 65_536;

/// Returns the number of processors that this process may use.
pub(crate) fn cores() -> u16 {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    u16::try_from(cores).unwrap_or(u16::MAX)
}

/// Returns the machine's memory, or the cgroup memory limit if that is lower.
pub(crate) fn memory_bytes() -> u64 {
    let info = sysinfo();
    let machine = info.totalram.saturating_mul(u64::from(info.mem_unit));
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    memory_limit(&groups, Path::new("/sys/fs/cgroup")).map_or(machine, |limit| limit.min(machine))
}

/// Returns the lowest memory limit of a process's cgroups and their ancestors. `groups` is the
/// content of `/proc/PID/cgroup`, and `root` is the cgroup mount point.
///
/// For an unlimited group, cgroup v1 reports a number larger than any machine's memory, which is
/// returned as it is.
fn memory_limit(groups: &str, root: &Path) -> Option<u64> {
    let limits = groups.lines().flat_map(|line| {
        let mut fields = line.splitn(3, ':').skip(1);
        let (controllers, group) = (fields.next().unwrap_or(""), fields.next().unwrap_or(""));
        let (root, file) = match controllers {
            "" => (root.to_owned(), "memory.max"),
            _ => (root.join("memory"), "memory.limit_in_bytes"),
        };
        let is_of_memory = controllers.is_empty()
            || controllers.split(',').any(|controller| controller == "memory");
        // Try all ancestors: a container may mount its own cgroup as the root of the tree.
        let groups = Path::new(group.trim_start_matches('/')).ancestors();
        let limits = groups.filter(move |_| is_of_memory).filter_map(move |group| {
            let text = fs::read_to_string(root.join(group).join(file)).ok()?;
            text.trim().parse::<u64>().ok()
        });
        limits.collect::<Vec<u64>>()
    });
    limits.min()
}

/// Returns the host name to advertise: the machine's name if it resolves locally, otherwise
/// `localhost`.
pub(super) fn host_name() -> String {
    let name = uname().nodename().to_string_lossy().into_owned();
    let found = (name.as_str(), 0).to_socket_addrs().ok().and_then(|mut found| found.next());
    found.map_or_else(|| "localhost".to_owned(), |_| name)
}

/// Returns true if IPv6 sockets can be bound.
pub(super) fn has_ipv6() -> bool {
    TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok()
}

/// Raises the soft file descriptor limit to the hard limit. Connections and segments need many
/// descriptors, and the usual default is kept low only for programs that use `select`.
pub(crate) fn raise_descriptor_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // Ignore a failure: the broker still works, with fewer connections.
    let _ = setrlimit(Resource::Nofile, limit);
}

/// Makes the kernel allocate the descriptor table now. Each time that the table of a process with
/// threads grows, the thread that needs the room waits for an RCU grace period: a shard then stalls
/// for up to 70 ms while many clients connect.
pub(super) fn reserve_descriptors() {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let last = limit.min(DESCRIPTORS_RESERVED) as i32 - 1;
    // The table keeps its size when the duplicate is closed.
    drop(fcntl_dupfd_cloexec(std::io::stderr(), last));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs `memory_limit` for `groups` on a temporary cgroup tree made of `files`.
    fn limit(name: &str, groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        let name = format!("millstream-groups-{name}-{}", std::process::id());
        let root = std::env::temp_dir().join(name);
        for (path, text) in files {
            let path = root.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        }
        let limit = memory_limit(groups, &root);
        let _ = fs::remove_dir_all(root);
        limit
    }

    #[test]
    fn memory_is_limited_by_control_groups_of_both_versions() {
        let two = [("a/b/memory.max", "max"), ("a/memory.max", "1000")];
        assert_eq!(limit("two", "0::/a/b\n", &two), Some(1000));
        let groups = "5:cpu,cpuacct:/c\n4:memory:/docker/x\n1:name=systemd:/s\n0::/u\n";
        let one = [
            ("memory/docker/x/memory.limit_in_bytes", "2000"),
            ("memory/memory.limit_in_bytes", "9223372036854771712"),
            ("memory/c/memory.limit_in_bytes", "5"),
        ];
        assert_eq!(limit("one", groups, &one), Some(2000));
        let inside = [("memory/memory.limit_in_bytes", "3000")];
        assert_eq!(limit("inside", groups, &inside), Some(3000), "the container's own group");
        assert_eq!(limit("none", "0::/\n", &[("memory.max", "max")]), None);
    }
}
