//! Tests with real processes: the broker is killed, loses power, runs out of disk space, and is
//! observed from outside.
//!
//! ```text
//! cargo test --test process                      all tests
//! cargo test --test process -- power_cuts        tests whose names contain the word
//! cargo test --test process -- --seed 7 kills    with another seed
//! cargo test --test process -- --test-threads 1  one test at a time
//! ```
//!
//! `MILLSTREAM_BINARY` names another executable to test, and `SERVE_OPTIONS='--controller-listen
//! 127.0.0.1:0'` runs each broker as a cluster of one node. The tests assert counts, never
//! durations. Mounting needs root.
#![allow(clippy::unwrap_used, unreachable_pub)]

mod consumer;
mod damage;
mod debian;
mod descriptors;
mod directories;
mod disk;
mod drivers;
mod file_systems;
mod full;
mod history;
mod hung_disk;
mod idle;
mod lives;
mod low_limit;
mod mount;
mod names;
mod producer;
mod released;
mod sandbox;
mod sent;
mod takeover;
mod written;

use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Instant;

use millstream_testing::broker;

/// A directory for one test, removed if the test passes.
pub struct Scratch {
    folder: PathBuf,
    seed: u64,
}

impl Scratch {
    fn new(name: &str, seed: u64) -> Self {
        let own = format!("process-{}-{name}", std::process::id());
        let folder = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(own);
        std::fs::create_dir_all(&folder).expect("the target directory can be written to");
        Self { folder, seed }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }
}

type Test = fn(&Scratch) -> Result<String, String>;

/// Tests that run at the same time. They mostly wait for disks and for timers.
const THREADS: usize = 4;

/// The longest tests come first.
const TESTS: &[(&str, Test)] = &[
    ("kills_lose_nothing", lives::kills_lose_nothing),
    ("power_cuts_lose_nothing", lives::power_cuts_lose_nothing),
    ("power_cuts_lose_no_large_batches", lives::power_cuts_lose_no_large_batches),
    ("power_cuts_lose_nothing_of_shared_syncs", lives::power_cuts_lose_nothing_of_shared_syncs),
    ("a_limited_disk_gets_default_batches_once", written::a_limited_disk_gets_default_batches_once),
    (
        "batches_acknowledged_from_memory_are_written_once",
        written::batches_acknowledged_from_memory_are_written_once,
    ),
    ("every_released_format_is_opened", released::every_released_format_is_opened),
    ("commits_to_allocated_files_survive", lives::commits_to_allocated_files_survive),
    ("a_hung_disk_stops_no_other", hung_disk::a_hung_disk_stops_no_other),
    ("a_hung_disk_stops_no_other_with_epoll", hung_disk::a_hung_disk_stops_no_other_with_epoll),
    ("a_failing_disk_takes_only_its_own", directories::a_failing_disk_takes_only_its_own),
    ("the_log_is_written_past_the_cache", descriptors::the_log_is_written_past_the_cache),
    ("partitions_outnumber_descriptors", low_limit::partitions_outnumber_descriptors),
    ("refused_descriptors_only_delay", low_limit::refused_descriptors_only_delay),
    ("a_full_disk_refuses_and_recovers", full::a_full_disk_refuses_and_recovers),
    ("a_full_btrfs_refuses_and_recovers", full::a_full_btrfs_refuses_and_recovers),
    (
        "a_full_disk_with_a_copied_log_refuses_and_recovers",
        full::a_full_disk_with_a_copied_log_refuses_and_recovers,
    ),
    (
        "a_full_disk_of_a_controller_refuses_and_recovers",
        full::a_full_disk_of_a_controller_refuses_and_recovers,
    ),
    (
        "a_controller_without_its_reserve_still_deletes",
        full::a_controller_without_its_reserve_still_deletes,
    ),
    ("a_full_disk_is_freed_by_a_deletion", full::a_full_disk_is_freed_by_a_deletion),
    (
        "a_full_disk_of_a_controller_is_freed_by_a_deletion",
        full::a_full_disk_of_a_controller_is_freed_by_a_deletion,
    ),
    ("a_start_on_a_full_disk_is_clear", full::a_start_on_a_full_disk_is_clear),
    ("many_cores_start_on_a_full_disk", full::many_cores_start_on_a_full_disk),
    (
        "more_cores_than_before_start_on_a_full_disk",
        full::more_cores_than_before_start_on_a_full_disk,
    ),
    ("the_main_thread_sleeps_until_the_stop", idle::the_main_thread_sleeps_until_the_stop),
    ("the_start_names_its_driver", drivers::the_start_names_its_driver),
    ("a_damaged_snapshot_ends_the_start", damage::a_damaged_snapshot_ends_the_start),
    ("a_segment_that_cannot_be_read_is_told_of", damage::a_segment_that_cannot_be_read_is_told_of),
    ("the_unit_allows_every_system_call", sandbox::the_unit_allows_every_system_call),
    (
        "a_file_system_without_direct_writes_serves",
        file_systems::a_file_system_without_direct_writes_serves,
    ),
    ("partitions_move_between_file_systems", file_systems::partitions_move_between_file_systems),
    (
        "a_disk_that_is_mounted_later_is_noticed",
        file_systems::a_disk_that_is_mounted_later_is_noticed,
    ),
    ("an_old_metadata_log_deletes_nothing", history::an_old_metadata_log_deletes_nothing),
    ("an_emptied_controller_deletes_nothing", history::an_emptied_controller_deletes_nothing),
    ("kafka_is_not_locked_out", takeover::kafka_is_not_locked_out),
    ("every_byte_sent_is_counted_once", sent::every_byte_sent_is_counted_once),
    ("a_broker_is_reached_at_its_second_address", names::a_broker_is_reached_at_its_second_address),
    (
        "a_debian_package_has_all_that_belongs_to_a_service",
        debian::a_debian_package_has_all_that_belongs_to_a_service,
    ),
];

fn main() -> ExitCode {
    let mut words = std::env::args().skip(1);
    let (mut seed, mut threads, mut wanted) = (1, THREADS, Vec::new());
    while let Some(word) = words.next() {
        if word == "--seed" {
            seed = words.next().and_then(|text| text.parse().ok()).expect("--seed NUMBER");
        } else if word == "--test-threads" {
            threads = words
                .next()
                .and_then(|text| text.parse().ok())
                .filter(|count| *count > 0)
                .expect("--test-threads NUMBER");
        } else if word == "--child" {
            return run_here(&words.next().expect("--child TEST"), seed);
        } else if word == "--disk" {
            let folder = PathBuf::from(words.next().expect("--disk FOLDER"));
            disk::serve(&folder, seed).unwrap();
            return ExitCode::SUCCESS;
        } else if !word.starts_with('-') {
            wanted.push(word);
        }
    }
    let is_wanted =
        |name: &&str| wanted.is_empty() || wanted.iter().any(|word| name.contains(word));
    let names: Vec<&str> = TESTS.iter().map(|(name, _)| *name).filter(is_wanted).collect();
    let (next, failed) = (AtomicUsize::new(0), AtomicUsize::new(0));
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while let Some(name) = names.get(next.fetch_add(1, Relaxed)) {
                    failed.fetch_add(usize::from(!passes_in_child(name, seed)), Relaxed);
                }
            });
        }
    });
    let failed = failed.into_inner();
    println!("{} passed, {failed} failed", names.len() - failed);
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Each test has its own process, and so its own mounts and its own count of received bytes.
fn passes_in_child(name: &str, seed: u64) -> bool {
    let start = Instant::now();
    let mut child = Command::new("/proc/self/exe");
    let output = child.args(["--seed", &seed.to_string(), "--child", name]).output().unwrap();
    let verdict = if output.status.success() { "ok in" } else { "FAILED after" };
    let said = [output.stderr, output.stdout].concat();
    let (said, seconds) = (String::from_utf8_lossy(&said), start.elapsed().as_secs());
    println!("{name} ... {verdict} {seconds} s: {}", said.trim());
    output.status.success()
}

fn run_here(name: &str, seed: u64) -> ExitCode {
    let (_, test) = TESTS.iter().find(|(known, _)| *known == name).expect("the name of a test");
    let scratch = Scratch::new(name, seed);
    match std::panic::catch_unwind(|| test(&scratch)).unwrap_or(Err("it panicked".to_owned())) {
        Ok(counts) => {
            println!("{counts}");
            // A failed cleanup only wastes space, so it does not fail the test.
            let _ = std::fs::remove_dir_all(&scratch.folder);
            ExitCode::SUCCESS
        }
        Err(why) => {
            println!("{why}\n    its files are in {}", scratch.folder.display());
            ExitCode::FAILURE
        }
    }
}
