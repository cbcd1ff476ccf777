//! `millstream bench` against a real broker. These tests check counts, not speed.

mod capture;
mod parts;
mod scenarios;
mod verdicts;

use std::fs;

use millstream_testing::command::{Load, finish, millstream, signal, wait};
use millstream_testing::node::Node;
use millstream_testing::waiting::eventually;
use rustix::process::Signal;
use serde_json::Value;

use super::PRODUCE_REQUESTS;

/// Options that keep a run short.
const SHORT: [&str; 8] =
    ["--warm-up", "0", "--duration", "1", "--producers", "2", "--partitions", "3"];

fn measure(broker: &Node, arguments: &[&str]) -> Value {
    let arguments = [&["bench", "--json"], &SHORT[..], arguments].concat();
    sound(Load::start(broker.command(&arguments)))
}

/// Starts `bench --json` in the broker's folder.
fn start(broker: &Node, line: &str) -> Load {
    let mut command = broker.command(&["bench", "--json"]);
    command.args(line.split_whitespace()).current_dir(broker.folder.path());
    Load::start(command)
}

/// Returns the result, whose verdict must agree with the exit code.
#[track_caller]
fn judged(mut run: Load) -> Value {
    let stdout = run.0.stdout.take().unwrap();
    let reading = std::thread::spawn(|| std::io::read_to_string(stdout).unwrap());
    wait(&mut run.0);
    let result: Value = serde_json::from_str(&reading.join().unwrap()).unwrap();
    let has =
        |verdict: &str| result["verdict"] == verdict || result["against"]["verdict"] == verdict;
    let code = if has("failed") { 3 } else { has("unknown").into() };
    assert_eq!(run.0.wait().unwrap().code(), Some(code), "{}", reasons(&result));
    result
}

fn reasons(result: &Value) -> String {
    let all = ["failures", "unknown"].into_iter().flat_map(|it| result[it].as_array().unwrap());
    all.map(|it| format!("{}\n", it.as_str().unwrap())).collect()
}

/// Like [`judged`], for a run that can fail only by the speed of a busy machine.
#[track_caller]
pub(super) fn sound(run: Load) -> Value {
    let result = judged(run);
    let of_speed =
        ["the cluster fell behind", "the generator was the limit", "ended before the recovery"];
    let reasons = reasons(&result);
    assert!(reasons.lines().all(|line| of_speed.iter().any(|it| line.contains(it))), "{reasons}");
    result
}

#[track_caller]
fn ends(result: &Value, verdict: &str, reason: &str) {
    let reasons = reasons(result);
    assert!(
        result["verdict"] == verdict && reasons.contains(reason),
        "{}: {reasons}",
        result["verdict"]
    );
}

fn await_load(broker: &Node) {
    eventually(|| broker.metrics().remove(PRODUCE_REQUESTS), |count| *count > Some(10.0));
}

fn interrupted(run: Load) -> Value {
    signal(&run.0, Signal::INT);
    judged(run)
}

/// A broker whose groups form at once.
fn quick_broker(more: &str) -> Node {
    let line = format!(
        "--set group.initial.rebalance.delay.ms=0 --set offsets.topic.num.partitions=1 {more}"
    );
    Node::start_with(&Vec::from_iter(line.split_whitespace()))
}

/// The records of the whole run, also those before and after the measured time.
fn records(part: &Value, of: &str) -> u64 {
    let moments = part["timeline"].as_array().unwrap().iter();
    moments.map(|moment| moment[of]["records"].as_u64().unwrap()).sum()
}

/// Asserts that every produced record was also consumed and counted.
fn is_whole(part: &Value, groups: u64) {
    let acknowledged = records(part, "acknowledged");
    assert!(acknowledged > 0);
    assert_eq!(records(part, "consumed"), acknowledged * groups, "{part}");
    assert_eq!(part["timeline"].as_array().unwrap().last().unwrap()["behind"], 0);
    assert_eq!(part["ack"]["count"], acknowledged);
    assert_eq!(part["end_to_end"]["count"], acknowledged * groups);
    assert_eq!(part["errors"], serde_json::json!({}));
}

#[test]
fn a_run_without_options_measures_throughput_and_then_latency() {
    let broker = Node::start();
    // On a busy machine, the measured second may end before the first acknowledgement.
    let has_measured = |result: &Value| {
        let first = &result["parts"][0];
        assert_eq!(first["errors"], serde_json::json!({}));
        first["acknowledged"]["records"].as_u64() > Some(0)
            && first["brokers"]["cpu_seconds"].as_f64() > Some(0.0)
    };
    let result = eventually(|| measure(&broker, &[]), has_measured);
    let parts = result["parts"].as_array().unwrap();
    assert_eq!(parts.len(), 2);
    parts.iter().for_each(|part| is_whole(part, 1));
    assert!(parts[1]["offered_per_second"].as_f64().unwrap() > 0.0);
    assert_eq!(result["manifest"]["load"]["producers"], "2");
    assert_eq!(result["manifest"]["broker"]["brokers"], "1");
    let left = broker.run(&["topics", "list", "--json"]);
    assert_eq!(left, b"[]\n", "its topics are deleted");
}

#[test]
fn every_kind_of_record_arrives_as_often_as_there_are_groups() {
    let broker = Node::start();
    let rate = ["--rate", "2000", "--groups", "2", "--consumers", "2"];
    for options in [
        &["--keys", "zipf:100", "--record-size", "0..3k", "--arrivals", "poisson"][..],
        &["--compression", "zstd", "--payload", "0.5", "--linger", "0"],
        &["--keys", "random:9", "--compression", "lz4", "--topics", "2", "--threads", "2"],
        &["--acks", "1", "--batch-bytes", "100", "--in-flight", "1", "--ramp", "1"],
    ] {
        is_whole(&measure(&broker, &[&rate, options].concat())["parts"][0], 2);
    }
}

#[test]
fn share_groups_get_each_record_once_in_each_pass() {
    let broker = Node::start_with(&["--set", "share.coordinator.state.topic.num.partitions=1"]);
    let options = ["--topic", "t", "--rate", "500", "--groups", "2", "--share-consumers", "5"];
    is_whole(&measure(&broker, &options)["parts"][0], 2);
    let again =
        "bench --json -t t -d 600 --warm-up 0 --producers 0 --from-beginning --share-consumers 4";
    let run = Load::start(broker.command(&again.split(' ').collect::<Vec<_>>()));
    // A pass has 500 records.
    broker.await_growth("millstream_share_acquired_records_total", 1500);
    let result: Value = serde_json::from_str(&run.interrupt()).unwrap();
    let part = &result["parts"][0];
    assert!(records(part, "consumed") > 500, "{part}");
    assert_eq!(part["errors"], serde_json::json!({}));
    assert_eq!(broker.run(&["groups", "list", "--json"]), b"[]\n", "its groups are deleted");
}

#[test]
fn an_objective_decides_the_exit_code() {
    let broker = Node::start();
    let run = |objective| {
        let arguments = [&["bench", "--rate", "500", "--slo", objective], &SHORT[..]].concat();
        let output = finish(broker.command(&arguments), b"");
        (output.status.code(), String::from_utf8(output.stdout).unwrap())
    };
    // A busy machine may not hold the rate.
    let (code, text) = eventually(|| run("ack.max<100s"), |it| it.0 == Some(0));
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("ack.max<100s met"), "{text}");
    let (code, text) = eventually(|| run("e2e.p50<1us"), |it| it.0 != Some(1));
    assert_eq!(code, Some(3), "{text}");
    assert!(text.contains("e2e.p50<1us missed"), "{text}");
}

#[test]
fn results_are_compared() {
    let broker = Node::start();
    let files = ["before", "after"].map(|name| broker.folder.path().join(format!("{name}.json")));
    for (file, linger) in files.iter().zip(["0", "200"]) {
        let options = ["--rate", "100", "--repeat", "2", "--linger", linger];
        fs::write(file, measure(&broker, &options).to_string()).unwrap();
    }
    let files = files.each_ref().map(|file| file.to_str().unwrap());
    let output = finish(millstream(&["bench", "compare", files[0], files[1]]), b"");
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.contains("linger"), "{text}");
    assert!(text.lines().any(|line| line.contains("ack p50 ms")), "{text}");

    // Measured verdicts depend on how busy the machine is, so these figures are written into the files.
    for (after_mb, finding) in [(20.0, "better"), (5.0, "worse"), (10.0, "noise")] {
        for (file, mb) in files.iter().zip([10.0, after_mb]) {
            let mut result: Value = serde_json::from_slice(&fs::read(file).unwrap()).unwrap();
            for (part, spread) in
                result["parts"].as_array_mut().unwrap().iter_mut().zip([-0.01, 0.01])
            {
                part["acknowledged"]["mb_per_second"] = (mb + spread).into();
            }
            fs::write(file, result.to_string()).unwrap();
        }
        let compare = millstream(&["bench", "compare", "--json", files[0], files[1]]);
        let compared: Value = serde_json::from_slice(&finish(compare, b"").stdout).unwrap();
        let change = &compared["changes"][0];
        assert_eq!(change["measure"], "acknowledged MB/s");
        assert!((change["after"].as_f64().unwrap() - after_mb).abs() < 0.1, "{change}");
        assert_eq!(change["finding"], finding, "{change}");
    }
}

#[test]
fn a_killed_broker_costs_latency_and_no_record() {
    let mut broker = Node::start();
    let arguments = ["bench", "--json", "--warm-up", "0", "--duration", "4", "--rate", "1000"];
    let run = Load::start(broker.command(&arguments));
    await_load(&broker);
    broker.restart();
    let result = sound(run);
    let part = &result["parts"][0];
    assert_eq!(part["ack"]["count"], 4_000, "{part}");
    assert_eq!(part["end_to_end"]["count"], 4_000, "{part}");
    assert!(part["errors"]["connection lost"].as_u64().unwrap() > 0, "{part}");
}
