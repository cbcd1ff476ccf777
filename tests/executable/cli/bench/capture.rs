//! `bench capture`. tests/clients has a capture of Kafka's own producer on Kafka.

use super::*;

#[test]
fn a_replay_has_the_captured_shape_and_nothing_of_the_records() {
    let broker = quick_broker("");
    broker.folder.write("payload.txt", "private");
    broker.folder.write(
        "source.yaml",
        "duration: 10m\nloads:\n  a: {topic: orders, rate: 1000, record-size: '100=90%,2k=10%', \
         keys: 'random:9', key-size: 20, headers: {private: private}, payload: 'file:payload.txt', \
         compression: lz4, partition-weights: [1, 0], batch-records: 10, producers: 3, groups: 2, consumers: 2}",
    );
    let source = start(&broker, "--scenario source.yaml");
    await_load(&broker);
    let text = String::from_utf8(broker.run(&["bench", "capture", "-d", "6"])).unwrap();
    ends(&interrupted(source), "unknown", "interrupted");
    for line in [
        "partition-weights: [2.000, 0.000]",
        "key-size: 20",
        "compression: lz4",
        "producers: 3",
        "groups: 2",
        "consumers: 2",
    ] {
        assert!(text.contains(line) && !text.contains("private"), "{line} in {text}");
    }
    let stored = || broker.run(&["consume", "orders", "--format", "%p"]).len();
    let before = stored();
    broker.folder.write("captured.yaml", &text);
    let sent = &sound(start(&broker, "--scenario captured.yaml -d 2"))["parts"][0]["sent"];
    let size = sent["bytes"].as_f64().unwrap() / sent["records"].as_f64().unwrap();
    assert!((size / 310.0 - 1.0).abs() < 0.1, "{size}: {text}");
    assert_eq!(stored(), before, "the replay has topics of its own");
    assert!(broker.refuse(&["bench", "capture", "-d", "1"]).contains("no traffic"));
}
