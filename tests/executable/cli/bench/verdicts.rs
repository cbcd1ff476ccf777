//! Planted troubles give the right verdict, and no input is dropped in silence.

use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use millstream_testing::command::while_frozen;

use super::*;

const LIGHT: &str = "--rate 200 --producers 2 --partitions 2 --warm-up 0";

#[test]
fn refused_records_fail_and_have_no_latency() {
    let broker = Node::start();
    let result = judged(start(&broker, &format!("{LIGHT} -d 1 --set max.message.bytes=500")));
    ends(&result, "failed", "200 records were never acknowledged");
    assert_eq!(result["parts"][0]["ack"]["count"], 0);
}

#[test]
fn a_run_without_evidence_is_not_judged() {
    let broker = Node::start();
    for (line, reason) in [
        ("--rate 10 --slo ack.p99.99<100s", "10 records are too few"),
        ("--rate 10 --groups 0 --slo e2e.max<100s", "no records were measured"),
        ("--producers 0 --flat-out", "the consumers received nothing"),
        ("--producers 1 --batch-bytes 1 --groups 0 --flat-out --slo ack.max<100s", "set a rate"),
    ] {
        let run =
            || judged(start(&broker, &format!("{line} -p 1 -d 1 --warm-up 0 --junit out.xml")));
        ends(&eventually(run, |it| !reasons(it).contains("fell behind")), "unknown", reason);
        assert!(broker.folder.read("out.xml").contains("<error message=\"could not be judged"));
    }
}

#[test]
fn a_stall_is_blamed_on_the_process_that_stood_still() {
    for is_broker in [true, false] {
        let broker = Node::start();
        let run = start(&broker, &format!("{LIGHT} -d 600 --slo ack.max<2s"));
        await_load(&broker);
        while_frozen(if is_broker { broker.pid() } else { run.0.id() }, || {
            sleep(Duration::from_secs(5))
        });
        broker.await_growth(PRODUCE_REQUESTS, 100);
        let result = interrupted(run);
        match is_broker {
            true => ends(&result, "failed", "the brokers name node 1"),
            false => ends(&result, "unknown", "the generator"),
        }
    }
}

#[test]
fn records_that_vanish_after_they_were_acknowledged_are_found() {
    let mut broker = Node::start();
    broker.run(&["topics", "create", "t", "--partitions", "2"]);
    broker.stop();
    let backup = broker.folder.path().join("backup");
    assert!(
        Command::new("cp").arg("-a").arg(broker.data()).arg(&backup).status().unwrap().success()
    );
    broker.restart();
    let run = start(&broker, &format!("{LIGHT} -t t -d 600 --groups 0 --no-idempotence"));
    await_load(&broker);
    broker.await_growth(PRODUCE_REQUESTS, 20);
    broker.kill();
    fs::remove_dir_all(broker.data()).unwrap();
    fs::rename(backup, broker.data()).unwrap();
    broker.restart();
    await_load(&broker);
    let result = interrupted(run);
    ends(&result, "failed", "acknowledged records were lost: t-0 on node 1");
    let (part, stored) =
        (&result["parts"][0], broker.run(&["consume", "t", "--format", "%p"]).len());
    assert_eq!(part["integrity"]["lost"], records(part, "acknowledged") - stored as u64);
}

#[test]
fn each_input_is_applied_refused_or_named() {
    let broker = Node::start();
    broker.run(&["topics", "create", "t", "--partitions", "1"]);
    broker.folder.write("workload.yaml", "name: w\nmesageSize: 100\n");
    let common = "commonConfig: |\n  compression.type=gzip\n  sasl.jaas.config=secret\n";
    broker.folder.write("driver.yaml", common);
    let line = format!("{LIGHT} -d 1 -t t --workload workload.yaml --driver driver.yaml");
    let result = sound(start(&broker, &line));
    assert_eq!(result["manifest"]["load"]["compression"], "gzip");
    for named in
        ["line 2: mesageSize", "mean messageSize", "sasl.jaas.config", "--partitions 2 is not"]
    {
        assert!(result["notes"].to_string().contains(named), "{named}: {}", result["notes"]);
    }
    assert!(!result.to_string().contains("secret"));
    broker.folder.write("driver.yaml", &common.replace("gzip", "zsdt"));
    let driver = broker.folder.path().join("driver.yaml");
    assert!(broker.refuse(&["bench", "--driver", driver.to_str().unwrap()]).contains("=zsdt"));
}
