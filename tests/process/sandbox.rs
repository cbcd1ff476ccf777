//! The sandbox of the shipped systemd unit: the broker works fully under its system call filter.

use std::collections::BTreeSet;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use millstream_testing::broker::{Broker, text};
use millstream_testing::requests::ensure_topic;
use rustix::fs::{Advice, fadvise};
use seccompiler::BpfProgram;

use crate::Scratch;
use crate::consumer::Consumer;
use crate::mount::run;
use crate::producer::{Producer, Shape};

/// The `@system-service` set of systemd 252, for machines without systemd.
const SYSTEM_SERVICE: &str = include_str!("system-service.txt");
const TOPIC: &str = "sandbox";
const PARTITIONS: i32 = 2;
const SHAPE: Shape = Shape { records_max: 10, filler_bytes_max: 20_000 };
const BATCHES: usize = 100;

/// Adds the system calls of a systemd set to `names`, expanding nested sets.
fn expand(set: &str, names: &mut BTreeSet<String>) {
    let told = run(Command::new("systemd-analyze").args(["syscall-filter", set]));
    let Ok(told) = told else {
        assert_eq!(set, "@system-service", "only this set is kept in the repository");
        return names.extend(SYSTEM_SERVICE.lines().map(str::to_owned));
    };
    for name in told.lines().skip(1).map(str::trim) {
        match name.chars().next() {
            Some('@') => expand(name, names),
            Some('#') | None => {}
            Some(_) => drop(names.insert(name.to_owned())),
        }
    }
}

/// The system calls that the unit allows.
fn allowed() -> Result<BTreeSet<String>, String> {
    let unit = Path::new(env!("CARGO_MANIFEST_DIR")).join("packaging/millstream.service");
    let unit = std::fs::read_to_string(unit).map_err(text)?;
    let mut lines = unit.lines().filter_map(|line| line.strip_prefix("SystemCallFilter="));
    let (Some(filter), None) = (lines.next(), lines.next()) else {
        return Err("the unit does not have one SystemCallFilter=".to_owned());
    };
    let mut names = BTreeSet::new();
    for word in filter.split_whitespace() {
        if word.starts_with('@') {
            expand(word, &mut names);
        } else {
            names.insert(word.to_owned());
        }
    }
    Ok(names)
}

/// A seccomp filter that kills the process on any system call outside `names`. Names that this
/// architecture lacks are skipped.
fn filter(names: &BTreeSet<String>) -> Result<BpfProgram, String> {
    let arch = std::env::consts::ARCH.try_into().map_err(text)?;
    let compile = |names: &[&String]| {
        let calls: Vec<String> =
            names.iter().map(|name| format!("{{\"syscall\":\"{name}\"}}")).collect();
        let json = format!(
            "{{\"all\":{{\"mismatch_action\":\"kill_process\",\"match_action\":\"allow\",\
             \"filter\":[{}]}}}}",
            calls.join(",")
        );
        seccompiler::compile_from_json(json.as_bytes(), arch)
    };
    let known: Vec<&String> = names.iter().filter(|name| compile(&[name]).is_ok()).collect();
    let mut programs = compile(&known).map_err(text)?;
    programs.remove("all").ok_or_else(|| "no filter was made".to_owned())
}

pub fn the_unit_allows_every_system_call(scratch: &Scratch) -> Result<String, String> {
    let names = allowed()?;
    let program = filter(&names)?;
    let (data, log) = (scratch.path("data"), scratch.path("broker.log"));
    let mut producer = [Producer::new(1, TOPIC, PARTITIONS, SHAPE, scratch.seed)];
    let (mut consumer, mut checked) = (Consumer::new(TOPIC, PARTITIONS), 0);
    for _ in 0..2 {
        let program = program.clone();
        let mut broker = Broker::spawn_as(&data, 2, &log, |command| {
            // SAFETY: between fork and exec only two system calls are made, and nothing is allocated.
            unsafe {
                command.pre_exec(move || {
                    seccompiler::apply_filter(&program).map_err(std::io::Error::other)
                })
            };
        })?;
        broker.wait_until_serving()?;
        ensure_topic(broker.address, TOPIC, PARTITIONS, &[("segment.bytes", "1048576")])?;
        // Evict the segment, so that old records are read from the disk.
        let segment = data.join(format!("{TOPIC}-0/00000000000000000000.log"));
        if let Ok(file) = std::fs::File::open(segment) {
            fadvise(&file, 0, None, Advice::DontNeed).map_err(text)?;
        }
        consumer.read_all(broker.address).map_err(text)?;
        producer[0].produce(broker.address, BATCHES)?;
        consumer.read_all(broker.address).map_err(text)?;
        checked += consumer.verify(&producer, true)?;
        broker.metrics()?;
        broker.stop()?;
    }
    Ok(format!("{} system calls allowed, {checked} comparisons", names.len()))
}
