//! `check` and `tune` on a copy of a server's files. No test may run `tune` without `--root`.

mod server;

use std::fs;

use millstream_testing::command::{binary, failure, finish};
use millstream_testing::folder::{Folder, content};

use self::server::{SETTINGS, ServerCopy};

const UNIT: &str = "etc/systemd/system/millstream-tune.service";
const LINK: &str = "etc/systemd/system/multi-user.target.wants/millstream-tune.service";
const SWAPPINESS: &str = "proc/sys/vm/swappiness";
const NONE: [&str; 0] = [];
const CHANGES: [&str; 17] = [
    "sys/devices/p0/nvme0n1/queue/scheduler mq-deadline none",
    "sys/devices/p1/nvme1c1n1/queue/scheduler kyber none",
    "sys/devices/p2/sda/queue/scheduler bfq mq-deadline",
    "sys/devices/p3/vda/queue/scheduler mq-deadline none",
    // Processor 10 has the interrupt of sda. Whole cores come before hyper-threads.
    "proc/irq/41/smp_affinity_list 0-15 12",
    "proc/irq/42/smp_affinity_list 0-15 14",
    "proc/irq/43/smp_affinity_list 0-15 11",
    "proc/irq/50/smp_affinity_list 0-15 13",
    "proc/irq/51/smp_affinity_list 0-15 15",
    "proc/sys/vm/swappiness 60 1",
    "proc/sys/kernel/numa_balancing 3 2",
    "proc/sys/vm/zone_reclaim_mode 1 0",
    "sys/kernel/mm/transparent_hugepage/enabled never madvise",
    "sys/kernel/mm/transparent_hugepage/defrag madvise defer",
    "proc/sys/net/core/wmem_max 212992 1048576",
    "sys/devices/system/cpu/cpufreq/policy0/scaling_governor powersave performance",
    "sys/devices/system/clocksource/clocksource0/current_clocksource hpet tsc",
];

#[track_caller]
fn assert_tuned(server: &ServerCopy, is_tuned: bool) {
    for change in CHANGES {
        let words = Vec::from_iter(change.split(' '));
        assert_eq!(server.value(words[0]), words[1 + usize::from(is_tuned)], "{change}");
    }
}

/// Asserts that `check` has findings that start with these texts, and returns its exit code.
#[track_caller]
fn assert_finds(server: &ServerCopy, options: &str, expected: &[&str]) -> i32 {
    let (code, report) = server.report(&format!("check --quick --config {SETTINGS}{options}"));
    let found = server.rows(&report["findings"], &["directory", "grade", "subject", "found"]);
    for start in expected {
        assert!(found.iter().any(|it| it.starts_with(start)), "{start}: {found:#?}");
    }
    code
}

#[test]
fn a_server_is_tuned_and_restored() {
    let server = ServerCopy::new();
    let before = content(server.0.path());
    assert_eq!(server.changes("tune"), CHANGES);
    let shown = String::from_utf8(finish(server.command("tune"), b"").stdout).unwrap();
    assert!(shown.contains("stalls all clients") && shown.contains("ness: 60 -> 1\n"), "{shown}");
    let areas = ["scheduler nvme0n1", "interrupts eth0", "interrupts eth1", "swap 8", "numa"];
    let assert_graded = |grade: &str| {
        let expected = areas.map(|area| format!("{grade} {area}"));
        assert_finds(&server, "", &expected.each_ref().map(String::as_str));
    };
    assert_graded("slow");
    assert!(content(server.0.path()) == before);

    assert_eq!(server.changes("tune --execute"), CHANGES);
    assert_graded("good");
    assert_eq!(server.report("tune").1["boot"], "keep");
    assert_eq!(server.changes("tune --execute"), NONE);
    assert_eq!(server.changes("tune --undo").len(), CHANGES.len());
    assert_tuned(&server, true);
    assert_eq!(server.changes("tune --execute --set socket.send.buffer.bytes=2MiB").len(), 1);

    server.changes("tune --undo --execute");
    assert_tuned(&server, false);
    assert!(!server.0.has(UNIT) && !server.path(LINK).is_symlink());
    server.write(SWAPPINESS, "1");
    assert_eq!(server.changes("tune --undo --execute"), NONE);
}

#[test]
fn the_unit_tunes_the_next_boot_without_the_settings_file() {
    let server = ServerCopy::new();
    server.changes("tune --execute --skip clock");
    let unit = server.0.read(LINK);
    assert!(unit.contains("-disk\\x2d2.mount"), "{unit}");
    let start = format!("ExecStart=\"{}\" ", binary().canonicalize().unwrap().display());
    let line = unit.lines().find_map(|it| it.strip_prefix(&start)).unwrap().replace('"', "");

    let rebooted = ServerCopy::new();
    rebooted.write(SETTINGS, "cores=many");
    let line = line.replace(&server.text_path(""), &rebooted.text_path(""));
    assert_eq!(rebooted.changes(&line), CHANGES[..16]);
    assert!(!rebooted.0.has(UNIT));
    rebooted.changes("tune --undo --execute");
    assert_tuned(&rebooted, false);

    server.changes("tune --execute --data a/5%$x\"\n");
    assert!(server.0.read(UNIT).contains(r#"/a/5%%$$x\x22\x0a" "#));
}

#[test]
fn undo_keeps_values_that_tune_did_not_set() {
    let server = ServerCopy::new();
    server.changes("tune --execute");
    server.write("proc/sys/kernel/random/boot_id", "second");
    assert_eq!(server.changes("tune --undo"), NONE);
    server.write("proc/sys/kernel/random/boot_id", "first");
    server.write(SWAPPINESS, "10");
    server.write(UNIT, "[Unit]");
    fs::remove_dir_all(server.path("proc/irq/41")).unwrap();
    assert_eq!(server.changes("tune --undo --execute").len(), CHANGES.len() - 2);
    assert_eq!(server.value(SWAPPINESS), "10");
    assert!(server.0.has(UNIT));
}

#[test]
fn an_obstacle_is_found_before_the_first_change() {
    let refuses = |words: &str, prepare: &dyn Fn(&ServerCopy)| {
        let server = ServerCopy::new();
        prepare(&server);
        let message = failure(server.command("tune --execute"));
        assert!(message.contains(words), "{message}");
        assert_tuned(&server, false);
        assert!(!server.0.has(LINK));
    };
    refuses("as root", &|it| it.set_mode(SWAPPINESS, 0o444));
    refuses("not written by this command", &|it| it.write(UNIT, "[Unit]"));
    refuses("--no-boot", &|it| fs::remove_dir_all(it.path("run")).unwrap());
    refuses("is damaged", &|it| it.write("run/millstream-tune/changes.json", "{"));
    refuses("cores=many", &|it| it.write(SETTINGS, "cores=many"));
    refuses("other users can change", &|it| {
        let program = format!(".{}", binary().canonicalize().unwrap().display());
        it.write(&program, "");
        it.set_mode(program.rsplit_once('/').unwrap().0, 0o777);
    });
    let other = Folder::temporary();
    other.write("value", "60");
    refuses("outside of", &|it| {
        fs::remove_file(it.path(SWAPPINESS)).unwrap();
        it.link(SWAPPINESS, other.path().join("value").to_str().unwrap());
    });
    let lock = fs::File::create(other.path().join("lock")).unwrap();
    lock.lock().unwrap();
    refuses("is running", &|it| it.link("run/millstream-tune", other.path().to_str().unwrap()));
}

#[test]
fn interrupts_move_only_if_they_are_misplaced_and_nothing_else_places_them() {
    let server = ServerCopy::new();
    let moved = || {
        let changes = server.changes("tune");
        let moves = changes.iter().filter_map(|it| it.strip_prefix("proc/irq/"));
        Vec::from_iter(moves.map(|it| it.replace("/smp_affinity_list 0-15", "")))
    };
    server.interrupts("eth0", &[(41, "rx", 0)]);
    server.set_mode("proc/irq/50/smp_affinity_list", 0o444);
    assert_eq!(moved(), NONE);
    server.write("run/irqbalance/irqbalance9.sock", "");
    server.interrupts("p2", &[(30, "ahci", 3)]);
    assert_eq!(moved(), ["30 10"], "to the device's NUMA node");
    server.write("sys/devices/system/cpu/isolated", "3,8-15");
    assert_eq!(moved(), ["30 0", "41 2", "42 4", "43 6"], "that node is isolated");
    server.write("proc/700/comm", "irqbalance");
    assert_eq!(moved(), NONE);
    assert_finds(&server, "", &["slow interrupts sda has 1 queue on 1 processor, placed by irqb"]);
    for hidden in ["proc/1", "proc/700"] {
        fs::remove_dir_all(server.path(hidden)).unwrap();
    }
    assert_eq!(moved(), NONE, "only the socket of irqbalance is visible");
}

#[test]
fn check_covers_each_directory_of_the_settings() {
    let server = ServerCopy::new();
    let mounts = server.0.read("proc/self/mountinfo").replace("sda rw", "sda rw,nobarrier");
    let mounts = mounts.replace("254:0", "0:40").replace("xfs /dev/vda", "btrfs /dev/vda");
    server.write("proc/self/mountinfo", &mounts.replace("dm-0 rw", "dm-0 ro"));
    server.link("sys/fs/btrfs/id/devices/sda", "sys/block/sda");
    server.link("sys/fs/btrfs/id/devices/vda", "sys/block/vda");
    server.write("sys/devices/system/node/has_memory", "0");
    let expected = [
        "a/new good disks nvme0n1, nvme1c1n1",
        "a/new bad directory a is mounted read-only",
        "b bad file system xfs without barriers",
        "meta good disks sda, vda",
        "good settings 1 core,",
        "slow numa node 1 has processors but no memory",
    ];
    assert_eq!(assert_finds(&server, "", &expected), 3);
    server.link("gone", "unmounted");
    let expected = ["gone/x unknown directory", "meta slow disks shared with b", "slow settings"];
    assert_eq!(assert_finds(&server, " -d gone/x -d b -d meta -s cores=1024", &expected), 1);
    server.write(SETTINGS, "cores=1");
    assert_finds(&server, "", &["/var/lib/millstream "]);
}

#[test]
fn facts_that_a_container_hides_are_unknown() {
    let server = ServerCopy::new();
    for hidden in ["sys/class/net", "sys/dev", "proc/sys/vm"] {
        fs::remove_dir_all(server.path(hidden)).unwrap();
    }
    let expected = ["unknown scheduler", "unknown interrupts", "unknown swap", "unknown numa"];
    assert_ne!(assert_finds(&server, "", &expected), 1);
    let message = failure(server.command("tune"));
    let (_, option) = message.trim().rsplit_once(" add ").unwrap();
    assert_eq!(server.changes(&format!("tune {option}")), CHANGES[12..]);
}

#[test]
fn a_directory_that_cannot_be_measured_does_not_hide_the_next() {
    let (server, disk) = (ServerCopy::new(), Folder::temporary());
    server.link("real", disk.path().to_str().unwrap());
    let (code, report) = server.report("check -d /proc -d real");
    assert!(code == 1 && report["disk"].is_null(), "{report}");
    let rate = report["directories"][1]["disk"]["write_bytes_per_second"].as_u64();
    assert!(rate > Some(0), "{report}");
}
