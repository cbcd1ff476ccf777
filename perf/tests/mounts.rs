//! Turns on mounted file systems. They need root, so they run in the stage `process`.
#![allow(clippy::unwrap_used)]

mod turns;

use std::fs;

use serde_json::Value;

use crate::turns::{millstream, round, run, scratch};

#[test]
fn a_turn_runs_on_the_file_system_that_was_asked_for() {
    assert!(rustix::process::geteuid().is_root(), "this test mounts file systems: run it as root");
    let directory = scratch("mounted");
    let text = "asks = 'Where is it?'\nload = '--rate 100 --groups 0'\n";
    let peer = millstream("millstream");
    run(
        &directory,
        "on",
        text,
        &["--peers", &peer, "--seconds", "1", "--file-systems", "ext4,xfs"],
    );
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
fn a_limited_disk_bounds_the_bare_writer_and_counts_its_writes() {
    let directory = scratch("limited");
    let text = "asks = 'Is it limited?'\nload = ''\nbare_writer = '--segment-bytes 512KiB --kept-segments 1'\n\
                disk = { file_system = 'xfs', bytes_per_second = 20_000_000 }\n";
    let options = ["--peers", "limit:write-once", "--seconds", "2", "--resume"];
    let said = run(&directory, "bare", text, &options);
    let figure = |name| round(&directory, "bare")[name].as_f64().unwrap();
    assert!(figure("share of the disk's rate") < 1.3, "{said}");
    assert!(figure("device writes a second") > 0.0, "{said}");
    assert_eq!(run(&directory, "bare", text, &options), said, "the turn was taken again");
}
