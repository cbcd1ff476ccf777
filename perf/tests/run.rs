//! Short runs against this build of the broker. They check the counts, never the speed.
//! Their brokers take two cores, since all processes of a user share one limit of locked memory.
#![allow(clippy::unwrap_used)]

mod turns;

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::turns::{millstream, program, round, run, scratch};

fn are_there(round: &Value, names: &[&str]) -> bool {
    names.iter().all(|name| round[name].as_f64() > Some(0.0))
}

/// Doubles the length of a turn until it has counted all `figures`: on a busy machine, a short turn
/// may end before the first record arrives. A failure in any turn fails the test.
fn run_until_counted(
    directory: &Path,
    name: &str,
    text: &str,
    peers: &str,
    figures: &[&str],
) -> (String, Value) {
    for seconds in ["1", "2", "4", "8", "16", "32"] {
        let said = run(directory, name, text, &["--peers", peers, "--seconds", seconds]);
        let round = round(directory, name);
        assert_eq!(round["failures"], 0.0, "{round}");
        if are_there(&round, figures) {
            return (said, round);
        }
    }
    panic!("{figures:?} are not all counted: {}", round(directory, name));
}

#[test]
fn a_run_counts_what_a_broker_took_and_keeps_it() {
    let directory = scratch("run");
    let text = "\
asks = 'Does it count?'
load = '--rate 1000 --partitions 3 --producers 2 --consumers 1'
before = ['--topic before --flat-out --producers 1 --duration 0.2 --warm-up 0 --groups 0']
restart = 'kill'
settings = ['cores=2', 'num.partitions=2']
";
    let peer = millstream("millstream");
    let figures = ["produced MB/s", "cores busy", "ack p99 ms"];
    let (said, round) =
        run_until_counted(&directory, "tiny", text, &format!("{peer},limit:send"), &figures);
    assert!(said.contains(&format!("| tiny | {peer} | limit:send |")), "{said}");
    // At most 1,000 records are offered each second, and each has 1 KiB.
    let figure = |name: &str| round[name].as_f64().unwrap();
    assert!(figure("produced MB/s") <= 1.03, "{round}");
    let bytes = figure("produced MB/s").max(figure("consumed MB/s")) * 1e6;
    let records = figure("records per CPU s") * figure("cores busy");
    assert!((1000.0..1050.0).contains(&(bytes / records)), "{round}");
    assert_eq!(round["errors"], 0.0, "{round}");
    // Each record is written to the log and read by the one group.
    assert!(round["device bytes per byte"].as_f64().unwrap() >= 1.0, "{round}");
    assert!(round["consumed MB/s"].as_f64().unwrap() <= 1.03, "{round}");
    let names = ["start ms", "all partitions served ms", "peak memory MiB"];
    assert!(are_there(&round, &names), "{round}");
    assert!(!directory.join("data/turn").exists());
    // Saved results are shared, so they must not contain this machine's paths.
    let results = fs::read_to_string(directory.join("results/tiny.json")).unwrap();
    let results: Value = serde_json::from_str(&results).unwrap();
    let manifest = &results["peers"][0]["manifest"];
    assert!(manifest["broker"]["file system"].is_string(), "{manifest}");
    assert!(!manifest.to_string().contains(directory.to_str().unwrap()), "{manifest}");
}

#[test]
fn the_figures_of_a_cluster_are_sums_over_its_nodes() {
    let directory = scratch("cluster");
    let text = "asks = 'Are all counted?'\nload = '--rate 1000 --partitions 3 --groups 0'\n\
                settings = ['cores=2']\n";
    let (peer, figures) = (millstream("millstream-3-nodes"), ["ack max ms", "page faults per MiB"]);
    let (_, round) = run_until_counted(&directory, "three", text, &peer, &figures);
    assert!(round["device bytes per byte"].as_f64().unwrap() >= 3.0, "{round}");
}

#[test]
fn goals_that_cannot_be_measured_are_reported_and_are_not_an_error() {
    let options = ["lines", "tail", "--generator", "kafka"];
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
         settings = ['cores=2', 'group.initial.rebalance.delay.ms=3000']\n{TOPICS}\
         [variants]\nclassic = '--protocol classic'\nconsumer = '--protocol consumer'\n"
    );
    run(&directory, "members", &text, &["--peers", &millstream("millstream"), "--seconds", "1"]);
    for name in ["members-classic", "members-consumer"] {
        let names = ["topics made ms", "rebalance ms", "heartbeat p99 ms"];
        let round = round(&directory, name);
        assert!(are_there(&round, &names), "{round}");
    }
}

#[test]
fn groups_consume_beside_producers_to_the_same_topics() {
    let directory = scratch("consumers");
    let text = format!(
        "asks = 'Do they consume?'\nload = '--rate 1000 --producers 2 --groups 0'\neach = 4\n\
         beside = 'consumers --groups 2 --members 2 --stay 2 --pause 10'\n\
         settings = ['cores=2', 'group.initial.rebalance.delay.ms=0', 'offsets.topic.num.partitions=1']\n\
         {TOPICS}"
    );
    let figures = ["records consumed a second", "members joined a second", "memory KiB each"];
    run_until_counted(&directory, "consumers", &text, &millstream("millstream"), &figures);
}
