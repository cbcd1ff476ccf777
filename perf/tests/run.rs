//! Short runs against this build of the broker. They check the counts, never the speed.
#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// Creates an empty directory for one test.
fn scratch(name: &str) -> PathBuf {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    let _ = fs::remove_dir_all(&directory);
    fs::create_dir_all(&directory).unwrap();
    directory
}

/// Path of the `perf` executable. `cargo test` builds it, unless only one test target is selected.
fn program() -> PathBuf {
    let test = std::env::current_exe().unwrap();
    let program = test.parent().unwrap().with_file_name("examples").join("perf");
    assert!(program.exists(), "build it with `cargo build --workspace --all-features --examples`");
    program
}

/// Runs a workload once and returns its standard output.
fn run(directory: &Path, name: &str, text: &str, options: &str) -> String {
    let workload = directory.join(format!("{name}.toml"));
    fs::write(&workload, text).unwrap();
    let output = Command::new(program())
        .args(["run", "--rounds", "1", "--warm-up", "0"])
        .args(options.split(' '))
        .arg("--data")
        .arg(directory.join("data"))
        .arg("--results")
        .arg(directory.join("results"))
        .arg(&workload)
        .output()
        .unwrap();
    let said = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{said}{}", String::from_utf8_lossy(&output.stderr));
    said
}

/// The saved figures of Millstream's turn.
fn round(directory: &Path, name: &str) -> Value {
    let results = fs::read_to_string(directory.join(format!("results/{name}.json"))).unwrap();
    let results: Value = serde_json::from_str(&results).unwrap();
    let rounds = results["peers"][0]["rounds"].as_array().unwrap();
    assert_eq!(rounds.len(), 1);
    rounds[0].clone()
}

fn are_there(round: &Value, names: &[&str]) {
    for name in names {
        assert!(round[name].as_f64().is_some_and(|figure| figure > 0.0), "{name}: {round}");
    }
}

#[test]
fn a_run_counts_what_a_broker_took_and_keeps_it() {
    let directory = scratch("run");
    let text = "\
asks = 'Does it count?'
load = '--rate 1000 --partitions 3 --producers 2 --consumers 1'
before = ['--topic before --rate 1000 --duration 0.2 --warm-up 0 --groups 0']
restart = 'kill'
settings = ['num.partitions=2']
";
    let said = run(&directory, "tiny", text, "--peers millstream,limit:send --seconds 1");
    assert!(said.contains("| tiny | millstream | limit:send |"), "{said}");
    let round = round(&directory, "tiny");
    // 1,000 records of 1 KiB in one second; a slow machine may acknowledge some too late.
    let produced = round["produced MB/s"].as_f64().unwrap();
    assert!((0.5..=1.03).contains(&produced), "{round}");
    assert_eq!(round["errors"], 0.0, "{round}");
    // Each record is written to the log and read by the one group.
    assert!(round["device bytes per byte"].as_f64().unwrap() >= 1.0, "{round}");
    assert!(round["consumed MB/s"].as_f64().unwrap() <= 1.03, "{round}");
    are_there(&round, &["start ms", "all partitions served ms", "peak memory MiB", "ack p99 ms"]);
    assert!(!directory.join("data/turn").exists());
    // Saved results are shared, so they must not contain this machine's paths.
    let results = fs::read_to_string(directory.join("results/tiny.json")).unwrap();
    let results: Value = serde_json::from_str(&results).unwrap();
    let manifest = &results["peers"][0]["manifest"];
    assert!(manifest["broker"]["file system"].is_string(), "{manifest}");
    assert!(!manifest.to_string().contains(directory.to_str().unwrap()), "{manifest}");
}

#[test]
fn a_turn_runs_on_the_file_system_that_was_asked_for() {
    // `tests/run` runs as root, and installs the tools before this test.
    assert!(rustix::process::geteuid().is_root(), "this test mounts file systems: run it as root");
    let directory = scratch("mounted");
    let text = "asks = 'Where is it?'\nload = '--rate 100 --groups 0'\n";
    run(&directory, "on", text, "--peers millstream --seconds 1 --file-systems ext4,xfs");
    for kind in ["ext4", "xfs"] {
        let results = fs::read(directory.join(format!("results/on-{kind}.json"))).unwrap();
        let results: Value = serde_json::from_slice(&results).unwrap();
        let broker = &results["peers"][0]["manifest"]["broker"];
        assert!(broker["file system"].as_str().unwrap().contains(kind), "{broker}");
        assert_eq!(round(&directory, &format!("on-{kind}"))["errors"], 0.0);
    }
    assert!(!directory.join("data/turn").exists());
}

#[test]
fn the_figures_of_a_cluster_are_sums_over_its_nodes() {
    let directory = scratch("cluster");
    let text = "asks = 'Are all counted?'\nload = '--rate 1000 --partitions 3 --groups 0'\n";
    run(&directory, "three", text, "--peers millstream-3-nodes --seconds 2");
    let round = round(&directory, "three");
    assert!(round["device bytes per byte"].as_f64().unwrap() >= 3.0, "{round}");
    are_there(&round, &["ack max ms", "page faults per MiB"]);
}

#[test]
fn goals_that_cannot_be_measured_are_reported_and_are_not_an_error() {
    let options = ["lines", "1", "--generator", "kafka"];
    let output = Command::new(program()).args(options).output().unwrap();
    let said = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{said}");
    assert!(said.contains("| 0 of 3 | not measured (Kafka's generator cannot"), "{said}");
}

const TOPICS: &str = "[[topics]]\nname = 'few'\ncount = 1\npartitions = 4\n";

#[test]
fn a_group_rebalances_and_beats_in_both_protocols() {
    let directory = scratch("members");
    let text = format!(
        "asks = 'Does it rebalance?'\nload = 'members --rebalances 2'\n\
         settings = ['group.initial.rebalance.delay.ms=10']\n{TOPICS}\
         [variants]\nclassic = '--protocol classic'\nconsumer = '--protocol consumer'\n"
    );
    run(&directory, "members", &text, "--peers millstream --seconds 1");
    for name in ["members-classic", "members-consumer"] {
        let names = ["topics made ms", "rebalance ms", "heartbeat p99 ms"];
        are_there(&round(&directory, name), &names);
    }
}

#[test]
fn groups_consume_beside_producers_to_the_same_topics() {
    let directory = scratch("consumers");
    let text = format!(
        "asks = 'Do they consume?'\nload = '--rate 1000 --producers 2 --groups 0'\neach = 4\n\
         beside = 'consumers --groups 2 --members 2 --stay 2 --pause 10'\n{TOPICS}"
    );
    run(&directory, "consumers", &text, "--peers millstream --seconds 8");
    let round = round(&directory, "consumers");
    assert_eq!(round["failures"], 0.0, "{round}");
    are_there(&round, &["records consumed a second", "members joined a second", "memory KiB each"]);
}
