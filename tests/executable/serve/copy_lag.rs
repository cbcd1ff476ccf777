//! `remote.copy.lag.ms` and `remote.copy.lag.bytes` delay uploads.

use millstream_testing::waiting::eventually;
use serde_json::Value;

use super::tiering::{MEBIBYTE, Tiered};

/// The last uploaded offset of `t`, once a topic without a lag has uploaded later records.
fn settled_upload(it: &Tiered, witness: &str) -> i64 {
    let create = format!(
        "topics create {witness} --partitions 1 --set remote.storage.enable=true \
         --set remote.copy.lag.ms=0 --set segment.bytes={MEBIBYTE}"
    );
    it.node.run(&Vec::from_iter(create.split(' ')));
    it.node.produce(&[witness, "--batch-bytes", "100000"], it.written.as_bytes());
    let uploaded = || {
        let described = it.node.run(&["topics", "describe", witness, "--json"]);
        let described: Value = serde_json::from_slice(&described).unwrap();
        described["partitions"][0]["last_uploaded_offset"].as_i64()
    };
    eventually(uploaded, |offset| *offset >= Some(it.end() - 1024));
    it.offset("last_uploaded_offset").unwrap_or(-1)
}

#[test]
fn a_segment_is_uploaded_once_it_reaches_either_lag() {
    let mut it = Tiered::start(MEBIBYTE);
    let await_upload = |it: &Tiered, least| {
        eventually(|| it.offset("last_uploaded_offset"), |offset| *offset >= Some(least));
    };
    it.node.run(&["configs", "set", "--all-brokers", "log.remote.copy.lag.ms=1h"]);
    it.set(&["local.retention.bytes=-2", "retention.ms=7d"]);
    it.write(4 * MEBIBYTE);
    assert_eq!(settled_upload(&it, "first"), -1);
    assert_eq!(it.node.metrics()["millstream_topic_upload_lag_seconds{topic=\"t\"}"], 0.0);

    it.set(&[&format!("remote.copy.lag.bytes={}", 2 * MEBIBYTE)]);
    await_upload(&it, 1024);
    assert!(settled_upload(&it, "second") < 2100);

    // After a restart, the ages of the segments have to be read from their indexes.
    it.node.restart();
    it.set(&["remote.copy.lag.ms=1"]);
    await_upload(&it, it.end() - 1024);

    for setting in ["remote.copy.lag.ms=8d", "local.retention.bytes=5"] {
        let refusal = it.node.refuse(&["configs", "set", "--topic", "t", setting]);
        assert!(refusal.contains("must not be more than local.retention."), "{refusal}");
    }
}

#[test]
fn steady_writes_and_a_brokers_larger_lag_hold_up_nothing() {
    let mut it = Tiered::start(1024 * MEBIBYTE);
    let defaults = ["log.remote.copy.lag.ms=1h", "remote.log.upload.interval.max.ms=1"];
    it.node.run(&[&["configs", "set", "--all-brokers"][..], &defaults].concat());
    it.set(&["local.retention.bytes=-2", "local.retention.ms=3000"]);
    let write = || {
        it.write(1024);
        it.offset("last_uploaded_offset")
    };
    eventually(write, Option::is_some);
}
