//! Metadata that has been rolled back must not make a broker delete its topics.

use std::path::Path;
use std::process::Command;

use millstream_testing::broker::{Broker, text};
use millstream_testing::ports::free_address;
use millstream_testing::requests::ensure_topic;

use crate::Scratch;
use crate::mount::run;
use crate::producer::{Producer, Shape};

const SHAPE: Shape = Shape { records_max: 10, filler_bytes_max: 100 };

fn spawn(data: &Path, options: &[&str]) -> Result<Broker, String> {
    Broker::spawn_as(data, 1, &data.with_extension("log"), |command| {
        command.args(options).env("CLUSTER_ID", "TvV0FlanRHuYjSg2gLliDg");
    })
}

fn start(data: &Path, options: &[&str]) -> Result<Broker, String> {
    let mut broker = spawn(data, options)?;
    broker.wait_until_serving().map(|()| broker)
}

/// Checks that two startups fail with `reason` and leave the partitions in place.
fn is_refused(data: &Path, options: &[&str], reason: &str) -> Result<String, String> {
    for _ in 0..2 {
        let mut broker = spawn(data, options)?;
        let (code, words) = (broker.wait()?, broker.last_words());
        let is_kept = data.join("kept-0").is_dir() || data.join("kept-1").is_dir();
        if code != Some(1) || !words.contains(reason) || !is_kept {
            return Err(format!("a start ended with {code:?}, topic kept: {is_kept}: {words}"));
        }
    }
    Ok("2 starts refused".to_owned())
}

fn write_topic_and_stop(broker: Broker, seed: u64) -> Result<(), String> {
    ensure_topic(broker.address, "kept", 2, &[])?;
    Producer::new(1, "kept", 2, SHAPE, seed).produce(broker.address, 10)?;
    broker.stop()
}

pub fn an_old_metadata_log_deletes_nothing(scratch: &Scratch) -> Result<String, String> {
    let (data, copy) = (scratch.path("data"), scratch.path("copy"));
    let (log, options) =
        (data.join("__cluster_metadata-0"), ["--controller-listen", "127.0.0.1:0"]);
    start(&data, &options)?.stop()?;
    run(Command::new("cp").arg("-a").arg(&log).arg(&copy))?;
    write_topic_and_stop(start(&data, &options)?, scratch.seed)?;
    std::fs::remove_dir_all(&log).and_then(|()| std::fs::rename(&copy, &log)).map_err(text)?;
    is_refused(&data, &options, "from one backup")?;
    std::fs::remove_file(data.join("metadata-committed-offset")).map_err(text)?;
    is_refused(&data, &options, "lacks its last registration")
}

pub fn an_emptied_controller_deletes_nothing(scratch: &Scratch) -> Result<String, String> {
    let (data, address) = (scratch.path("data"), free_address().to_string());
    let snapshots = "metadata.log.max.record.bytes.between.snapshots=1";
    let controller = ["--controller-listen", &address, "--set", snapshots];
    let options = ["--node-id", "2", "--join", &address, "--set", "process.roles=broker"];
    // With its only directory cordoned, the first node gets no replica.
    let cordoned = [&controller[..], &["--set", "cordoned.log.dirs=*"]].concat();
    let first = start(&scratch.path("first"), &cordoned)?;
    write_topic_and_stop(start(&data, &options)?, scratch.seed)?;
    first.kill()?;
    // A longer log with the same cluster id, from which the broker gets a snapshot.
    let second = start(&scratch.path("second"), &controller)?;
    for topic in 0..8 {
        ensure_topic(second.address, &format!("new-{topic}"), 100, &[])?;
    }
    is_refused(&data, &options, "neither this broker nor any of its topics")
}
