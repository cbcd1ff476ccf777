//! An imitation of a server's `/sys`, `/proc`, `/run` and `/etc` in a temporary directory.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::PathBuf;
use std::process::Command;

use millstream_testing::command::{finish, millstream};
use millstream_testing::folder::Folder;
use serde_json::Value;

pub(super) const SETTINGS: &str = "etc/millstream/server.properties";

/// Two NUMA nodes, each of four cores with two threads. The first core of node 1 is isolated.
const FILES: &str = "\
sys/devices/system/cpu/online 0-15
sys/devices/system/cpu/isolated 8
sys/devices/system/cpu/nohz_full 9
sys/devices/system/node/online 0-1
sys/devices/system/node/has_memory 0-1
sys/devices/system/node/node0/cpulist 0-7
sys/devices/system/node/node1/cpulist 8-15
sys/devices/system/cpu/cpufreq/policy0/scaling_governor powersave
sys/devices/system/cpu/cpufreq/policy0/scaling_available_governors performance powersave
sys/devices/system/clocksource/clocksource0/current_clocksource hpet
sys/devices/system/clocksource/clocksource0/available_clocksource tsc hpet acpi_pm
sys/kernel/mm/transparent_hugepage/enabled always madvise [never]
sys/kernel/mm/transparent_hugepage/defrag always defer defer+madvise [madvise] never
proc/meminfo SwapTotal:       8388608 kB
proc/sys/vm/swappiness 60
proc/sys/vm/zone_reclaim_mode 1
proc/sys/kernel/numa_balancing 3
proc/sys/kernel/random/boot_id first
proc/sys/net/core/somaxconn 65535
proc/sys/net/core/wmem_max 212992
proc/sys/net/core/rmem_max 4096
proc/1/comm systemd
run/systemd/system/other.service [Unit]";

pub(super) struct ServerCopy(pub(super) Folder);

impl ServerCopy {
    /// `a` is on LVM over an md array of an NVMe partition and a multipath NVMe disk. `b` links to a
    /// rotating disk, and the metadata is on a virtual one. Two of three network cards form a bond.
    pub(super) fn new() -> Self {
        let server = Self(Folder::in_memory());
        for (path, text) in FILES.lines().map(|line| line.split_once(' ').unwrap()) {
            server.write(path, text);
        }
        for cpu in 0..16 {
            let path = format!("sys/devices/system/cpu/cpu{cpu}/topology/thread_siblings_list");
            server.write(&path, &format!("{}-{}", cpu & !1, cpu | 1));
        }
        server.add_disks();
        server.interrupts("p0", &[(20, "nvme0q0", 0), (21, "nvme0q1", 0), (22, "nvme0q2", 8)]);
        server.interrupts("p2", &[(30, "ahci", 10)]);
        server.card(
            "eth0",
            "up",
            &[(40, "async", 0), (41, "rx", 11), (42, "rx", 11), (43, "rx", 11)],
        );
        server.card("eth1", "up", &[(50, "rx", 9), (51, "rx", 12)]);
        server.card("eth2", "down", &[(60, "rx", 8)]);
        server.write("sys/devices/virtual/net/bond0/operstate", "up");
        server.link("sys/class/net/bond0", "sys/devices/virtual/net/bond0");
        let [a, b, meta] = ["a/new", "b", "meta"].map(|name| server.text_path(name));
        let more = "socket.send.buffer.bytes=1048576\ncores=1";
        server.write(SETTINGS, &format!("log.dirs={a},{b}\nmetadata.log.dir={meta}\n{more}"));
        server
    }

    fn add_disks(&self) {
        for (path, rotational, scheduler) in [
            ("virtual/dm-0", "0", "none"),
            ("virtual/md0", "0", "none"),
            ("virtual/nvme1n1", "0", "none"),
            ("p0/nvme0n1", "0", "[mq-deadline] none"),
            ("p1/nvme1c1n1", "0", "none [kyber]"),
            ("p1/nvme1c1n11", "0", "none [kyber]"),
            ("p2/sda", "1", "none mq-deadline [bfq]"),
            ("p2/sdb", "0", "none [mq-deadline]"),
            ("p3/vda", "1", "none [mq-deadline]"),
        ] {
            let (name, path) = (path.split_once('/').unwrap().1, format!("sys/devices/{path}"));
            self.write(&format!("{path}/queue/rotational"), rotational);
            self.write(&format!("{path}/queue/scheduler"), scheduler);
            self.link(&format!("sys/block/{name}"), &path);
        }
        self.write("sys/block/nvme0n1/nvme0n1p1/partition", "1");
        self.link("sys/block/dm-0/slaves/md0", "sys/block/md0");
        self.link("sys/block/md0/slaves/nvme0n1p1", "sys/block/nvme0n1/nvme0n1p1");
        self.link("sys/block/md0/slaves/nvme1n1", "sys/block/nvme1n1");
        self.link("sys/dev/block/8:16", "sys/block/sdb");
        let mut mounts = "1 1 8:16 / / rw - ext4 /dev/sdb rw".to_owned();
        for (point, number, device) in
            [("a", "253:0", "dm-0"), ("disk-2", "8:0", "sda"), ("meta", "254:0", "vda")]
        {
            fs::create_dir(self.path(point)).unwrap();
            self.link(&format!("sys/dev/block/{number}"), &format!("sys/block/{device}"));
            let point = self.text_path(point);
            mounts += &format!("\n2 1 {number} / {point} rw - xfs /dev/{device} rw");
        }
        self.write("proc/self/mountinfo", &mounts);
        self.link("b", "disk-2");
    }

    /// Gives a device on node 1 its interrupts, each with its number, handler and processor.
    pub(super) fn interrupts(&self, device: &str, all: &[(u32, &str, u16)]) {
        self.write(&format!("sys/devices/{device}/numa_node"), "1");
        for (number, handler, processor) in all {
            self.write(&format!("sys/devices/{device}/msi_irqs/{number}"), "msix");
            let directory = format!("proc/irq/{number}");
            fs::create_dir_all(self.path(&directory).join(handler)).unwrap();
            self.write(&format!("{directory}/smp_affinity_list"), "0-15");
            self.write(&format!("{directory}/effective_affinity_list"), &processor.to_string());
        }
    }

    fn card(&self, name: &str, state: &str, interrupts: &[(u32, &str, u16)]) {
        let path = format!("sys/devices/{name}/net/{name}");
        self.write(&format!("{path}/operstate"), state);
        self.link(&format!("sys/class/net/{name}"), &path);
        self.interrupts(name, interrupts);
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.path().canonicalize().unwrap().join(name)
    }

    pub(super) fn text_path(&self, name: &str) -> String {
        self.path(name).display().to_string()
    }

    pub(super) fn write(&self, name: &str, line: &str) {
        self.0.write(name, &format!("{line}\n"));
    }

    /// The content of a file, or the part of it in brackets.
    pub(super) fn value(&self, name: &str) -> String {
        let text = self.0.read(name);
        text.split(['[', ']']).nth(1).unwrap_or(text.trim()).to_owned()
    }

    pub(super) fn link(&self, name: &str, target: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        symlink(self.path(target), self.path(name)).unwrap();
    }

    pub(super) fn set_mode(&self, name: &str, mode: u32) {
        fs::set_permissions(self.path(name), fs::Permissions::from_mode(mode)).unwrap();
    }

    /// Every command of these tests is built here, so none reaches the real machine.
    pub(super) fn command(&self, line: &str) -> Command {
        let mut command = millstream(&Vec::from_iter(line.split(' ')));
        command.arg("--root").arg(self.0.path()).current_dir(self.0.path());
        command
    }

    /// Returns the exit code and the output of a command with `--json`.
    pub(super) fn report(&self, line: &str) -> (i32, Value) {
        let output = finish(self.command(&format!("{line} --json")), b"");
        let report =
            serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
        (output.status.code().unwrap(), report)
    }

    /// Runs a command that must succeed, and returns its changes as `path from to`.
    pub(super) fn changes(&self, line: &str) -> Vec<String> {
        let (code, report) = self.report(line);
        assert_eq!(code, 0, "{report}");
        self.rows(&report["changes"], &["path", "from", "to"])
    }

    /// Joins some fields of each object, with paths relative to the copy.
    pub(super) fn rows(&self, list: &Value, fields: &[&str]) -> Vec<String> {
        let row =
            |it: &Value| Vec::from_iter(fields.iter().filter_map(|f| it[f].as_str())).join(" ");
        list.as_array().unwrap().iter().map(|it| row(it).replace(&self.text_path(""), "")).collect()
    }
}
