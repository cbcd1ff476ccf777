//! A compacted topic keyed by package name, in which every package is written once per version.

use std::collections::BTreeMap;
use std::path::PathBuf;

use millstream::record::Batches;
use millstream_testing::node::Node;
use millstream_testing::waiting::eventually;

use super::inspect::inspect;

const PACKAGES: usize = 600;
const VERSIONS: usize = 6;

/// One paragraph per package, as in a distribution's package index.
fn index(version: usize) -> String {
    let paragraph = |package| {
        let text = format!("{package:05} ").repeat(300);
        format!("Package: lib{package}\nVersion: {version}\nDescription: {text}\n\n")
    };
    (0..PACKAGES).map(paragraph).collect()
}

fn segments(broker: &Node) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(broker.data().join("packages-0")).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    let mut logs: Vec<_> =
        paths.filter(|path| path.extension().is_some_and(|it| it == "log")).collect();
    logs.sort();
    logs
}

/// How often each key occurs in the sealed segments.
fn sealed_keys(broker: &Node) -> BTreeMap<Vec<u8>, usize> {
    let (mut keys, mut scratch) = (BTreeMap::new(), Vec::new());
    let segments = segments(broker);
    for path in &segments[..segments.len() - 1] {
        // Compaction may have removed the file meanwhile.
        let bytes = std::fs::read(path).unwrap_or_default();
        for batch in Batches::new(&bytes) {
            for record in batch.records(1 << 24, &mut scratch).unwrap() {
                *keys.entry(record.unwrap().key.unwrap().to_vec()).or_default() += 1;
            }
        }
    }
    keys
}

/// Creates a compacted topic with these additional settings, and fills it.
fn fill(broker: &Node, settings: &[&str]) {
    let usual = ["cleanup.policy=compact", "segment.bytes=1048576", "min.cleanable.dirty.ratio=0"];
    let mut create = vec!["topics", "create", "packages", "--partitions", "1"];
    usual.iter().chain(settings).for_each(|setting| create.extend(["--set", setting]));
    broker.run(&create);
    let produce = [
        "packages",
        "--key-prefix",
        "Package: ",
        "--separator",
        "\\n\\n",
        "--batch-bytes",
        "20000",
    ];
    for version in 0..VERSIONS {
        broker.produce(&produce, index(version).as_bytes());
    }
}

fn wait_until_compacted(broker: &Node) {
    eventually(|| sealed_keys(broker).into_values().max(), |most| *most == Some(1));
}

/// Waits until compaction has finished, and checks that the metrics report it. The files change
/// before the broker counts their bytes as clean.
fn wait_until_told(broker: &Node) {
    let metrics = eventually(
        || broker.metrics(),
        |it| {
            it["millstream_compaction_seconds_count"] > 0.0
                && it["millstream_topic_dirty_ratio{topic=\"packages\"}"] == 0.0
        },
    );
    let of_topic = |name: &str| metrics[&format!("millstream_topic_{name}{{topic=\"packages\"}}")];
    assert!(of_topic("compacted_bytes_total") > 0.0);
    assert!(metrics["millstream_compaction_last_timestamp_seconds"] > 1e9);
}

#[test]
fn only_the_last_record_of_each_key_is_left_before_the_active_segment() {
    let mut broker = Node::start_with(&["--set", "log.cleaner.backoff.ms=50"]);
    fill(&broker, &[]);
    wait_until_compacted(&broker);
    wait_until_told(&broker);
    let last: BTreeMap<String, String> = (0..PACKAGES)
        .map(|package| (format!("lib{package}"), format!("{}", VERSIONS - 1)))
        .collect();
    for _ in 0..2 {
        let consumed = broker.run(&["consume", "packages", "--separator", "\\n\\n"]);
        let text = String::from_utf8(consumed).unwrap();
        let paragraphs: Vec<&str> = text.split("\n\n").filter(|it| !it.is_empty()).collect();
        assert!(paragraphs.len() < 2 * PACKAGES, "{} are left", paragraphs.len());
        let mut seen = BTreeMap::new();
        for paragraph in paragraphs {
            let field = |name| paragraph.lines().find_map(|line| line.strip_prefix(name)).unwrap();
            seen.insert(field("Package: ").to_owned(), field("Version: ").to_owned());
        }
        assert_eq!(seen, last);
        broker.restart();
    }
}

/// The first dirty offset, clean bytes and dirty bytes that `inspect` reports for a stopped broker.
fn inspected(broker: &Node) -> [u64; 3] {
    let (report, _) = inspect(&broker.data(), &["--topic", "packages"]);
    let compaction = &report["partitions"][0]["compaction"];
    let names = ["first_dirty_offset", "clean_bytes", "dirty_bytes"];
    names.map(|name| compaction[name].as_u64().unwrap_or_else(|| panic!("{report}")))
}

/// The age of segments found at startup is unknown until they are read.
#[test]
fn segments_of_an_earlier_life_are_compacted_when_they_are_old_enough() {
    let mut broker = Node::start_with(&["--set", "log.cleaner.enable=false"]);
    fill(&broker, &["min.compaction.lag.ms=1"]);
    broker.stop();
    let [first_dirty, clean, dirty] = inspected(&broker);
    assert!((first_dirty, clean) == (0, 0) && dirty > 1 << 20, "{first_dirty} {clean} {dirty}");
    let often = ["log.cleaner.backoff.ms=50", "log.retention.check.interval.ms=100"];
    broker.restart_with(&often.map(|setting| ["--set", setting]).concat());
    wait_until_compacted(&broker);
    wait_until_told(&broker);
    broker.stop();
    let [first_dirty, clean, less_dirty] = inspected(&broker);
    assert!(first_dirty > 0 && clean > 0 && less_dirty < dirty, "{first_dirty} {clean}");
}
