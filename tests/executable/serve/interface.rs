//! Compatibility of the admin port: existing routes, metrics and JSON fields are never removed, and
//! new metrics follow the naming rules of Prometheus. The files in `promised` only ever grow.

use std::collections::{BTreeMap, BTreeSet};

use millstream::types::Uuid;
use millstream_testing::admin::{get, page, samples};
use millstream_testing::broker::Broker;
use millstream_testing::client::Client;
use millstream_testing::command::while_frozen;
use millstream_testing::folder::Folder;
use millstream_testing::requests::{create_topic, with_produce};
use serde_json::Value;

use super::administration::produce;
use super::groups::{commit, find_coordinator, loaded};
use super::starting::started;

/// One metric per line: its name, its type and its labels.
const METRICS: &str = include_str!("../../serve/promised/metrics.txt");
/// One field of `/status` per line, with its type.
const STATUS: &str = include_str!("../../serve/promised/status.txt");
/// Paths with the media types of their responses.
const ROUTES: [(&str, &str); 5] = [
    ("/metrics", "text/plain; version=0.0.4; charset=utf-8"),
    ("/status", "application/json"),
    ("/health", "text/plain; charset=utf-8"),
    ("/ready", "text/plain; charset=utf-8"),
    ("/in-sync", "text/plain; charset=utf-8"),
];
/// Metrics that break the naming rules, but keep their names for compatibility.
const MISNAMED: [&str; 2] =
    ["millstream_topic_high_watermark_sum", "millstream_topic_log_start_offset_sum"];

/// A broker with one partition of three records. One group has committed offset 2, and another
/// offset 5.
fn used(folder: &Folder) -> Broker {
    let broker = started(folder, &["--cores", "2"]);
    let address = broker.address;
    create_topic(address, "t", 1, &[]).unwrap();
    (0..3).for_each(|_| assert_eq!(produce(address, "t", 1, 10), [0]));
    for (group, offset) in [("behind", 2), ("beyond", 5)] {
        find_coordinator(address, group);
        let (code, ()) =
            loaded(|| (commit(address, 9, group, (-1, ""), (Uuid::ZERO, 0, offset)), ()));
        assert_eq!(code, 0);
    }
    broker
}

/// The metrics of a page by name: their types, and the labels of their samples.
fn families(page: &str) -> BTreeMap<&str, (&str, BTreeSet<&str>)> {
    let mut families = BTreeMap::new();
    for line in page.lines() {
        if let Some(head) = line.strip_prefix("# TYPE ") {
            let (name, kind) = head.split_once(' ').unwrap();
            assert!(
                families.insert(name, (kind, BTreeSet::new())).is_none(),
                "{name} is there twice"
            );
        } else if !line.starts_with('#') {
            let name = line.split(['{', ' ']).next().unwrap();
            let of_histogram = ["_bucket", "_sum", "_count"].into_iter().find_map(|suffix| {
                let name = name.strip_suffix(suffix)?;
                families.get(name).is_some_and(|(kind, _)| *kind == "histogram").then_some(name)
            });
            let family = families.get_mut(of_histogram.unwrap_or(name));
            let (_, labels) = family.unwrap_or_else(|| panic!("{line} is not announced"));
            // Every piece except the last ends with a label name.
            let pieces: Vec<&str> = line.split("=\"").collect();
            labels.extend(
                pieces[..pieces.len() - 1]
                    .iter()
                    .map(|piece| piece.rsplit(['{', ',']).next().unwrap()),
            );
        }
    }
    families
}

/// The complaints that `promtool check metrics` would make about a page.
fn complaints(page: &str) -> Vec<String> {
    let mut complaints = Vec::new();
    for (name, (kind, labels)) in families(page) {
        let words: Vec<&str> = name.split('_').collect();
        let ends = |suffix: &str| words.last() == Some(&suffix);
        let mut check = |is_wrong: bool, complaint: &str| {
            if is_wrong {
                complaints.push(format!("{name}: {complaint}"));
            }
        };
        let help = format!("# HELP {name} ");
        check(
            !page.lines().any(|line| line.len() > help.len() && line.starts_with(&help)),
            "no help",
        );
        if kind != "untyped" {
            check(kind == "counter" && !ends("total"), "a counter has to end in _total");
            check(kind != "counter" && ends("total"), "only a counter may end in _total");
            let is_reserved = ends("bucket") || ends("count") || ends("sum");
            check(kind != "histogram" && is_reserved, "the ending is reserved for histograms");
            check(kind != "histogram" && labels.contains("le"), "the label le is for histograms");
            check(words.contains(&kind), "the name has the type in it");
        }
        let lower = |text: &str| text.chars().all(|it| matches!(it, 'a'..='z' | '0'..='9' | '_'));
        check(!lower(name) || !labels.iter().all(|label| lower(label)), "only snake_case");
        let is_scaled = |word: &&str| {
            ["seconds", "bytes"].iter().any(|unit| word.len() > unit.len() && word.ends_with(unit))
                || ["minutes", "hours", "days", "weeks", "bits"].contains(word)
        };
        check(words.iter().any(is_scaled), "seconds and bytes are the units");
        let short =
            ["s", "ms", "us", "ns", "sec", "b", "kb", "mb", "gb", "tb", "pb", "m", "h", "d"];
        check(words.iter().any(|word| short.contains(word)), "units are written out");
    }
    complaints
}

#[test]
fn metrics_keep_their_names_types_and_labels() {
    let folder = Folder::on_disk();
    let broker = used(&folder);
    let (_, text) = page(broker.admin_address(), "/metrics");
    let found = families(&text);
    for line in METRICS.lines() {
        let mut words = line.split(' ');
        let (name, kind) = (words.next().unwrap(), words.next().unwrap());
        let (found_kind, labels) = found.get(name).unwrap_or_else(|| panic!("{name} is gone"));
        assert_eq!(*found_kind, kind, "{name}");
        if !labels.is_empty() {
            let kept: BTreeSet<&str> = words.collect();
            let found: BTreeSet<&str> = labels.iter().copied().filter(|it| *it != "le").collect();
            assert_eq!(found, kept, "{name}");
        }
    }
    let promised = |name: &str| METRICS.lines().any(|line| line.split(' ').next() == Some(name));
    let new: Vec<&&str> = found.keys().filter(|name| !promised(name)).collect();
    assert!(new.is_empty(), "add to tests/serve/promised/metrics.txt: {new:?}");
    broker.stop_cleanly();
}

#[test]
fn new_metrics_follow_the_rules_of_prometheus() {
    let folder = Folder::on_disk();
    let broker = used(&folder);
    let (_, text) = page(broker.admin_address(), "/metrics");
    let is_allowed = |complaint: &&String| {
        let reserved = |name| format!("{name}: the ending is reserved for histograms");
        MISNAMED.into_iter().any(|name| **complaint == reserved(name))
    };
    let complaints = complaints(&text);
    let new: Vec<&String> = complaints.iter().filter(|it| !is_allowed(it)).collect();
    assert!(new.is_empty(), "{new:?}");
    assert_eq!(complaints.len(), MISNAMED.len());
    broker.stop_cleanly();
}

#[test]
fn the_rules_of_prometheus_find_what_breaks_them() {
    let page = "# HELP a_count Help.\n# TYPE a_count gauge\na_count 1\n\
                # HELP bad_millis \n# TYPE bad_millis counter\nbad_millis{le=\"1\",aB=\"2\"} 1\n\
                # HELP c_gauge_milliseconds_total Help.\n# TYPE c_gauge_milliseconds_total gauge\n\
                # HELP d_ms Help.\n# TYPE d_ms untyped\nd_ms 1\n\
                # HELP e_seconds Help.\n# TYPE e_seconds histogram\ne_seconds_bucket{le=\"1\"} 1\n";
    let found = complaints(page);
    let of = |name: &str| found.iter().filter(|it| it.starts_with(name)).count();
    let counts = ["a_count:", "bad_millis:", "c_gauge_milliseconds_total:", "d_ms:", "e_"].map(of);
    assert_eq!(counts, [1, 4, 3, 1, 0], "{found:?}");
}

/// The fields of a JSON text with their types; `[]` stands for the items of a list.
fn fields(path: &str, value: &Value, found: &mut BTreeSet<String>) {
    let kind = match value {
        Value::Object(object) => {
            let dot = if path.is_empty() { "" } else { "." };
            return object.iter().for_each(|(name, value)| {
                fields(&format!("{path}{dot}{name}"), value, found);
            });
        }
        Value::Array(items) => {
            return items.iter().for_each(|value| fields(&format!("{path}[]"), value, found));
        }
        Value::String(_) => "string",
        Value::Number(_) => "number",
        Value::Bool(_) => "boolean",
        Value::Null => "null",
    };
    found.insert(format!("{path} {kind}"));
}

#[test]
fn routes_and_fields_of_the_admin_port_stay() {
    let folder = Folder::on_disk();
    let broker = used(&folder);
    let admin = broker.admin_address();
    for (path, media_type) in ROUTES {
        let answer = get(admin, path).unwrap();
        assert!(answer.starts_with("HTTP/1.1 200 "), "{path}: {answer}");
        assert!(answer.contains(&format!("content-type: {media_type}\r\n")), "{path}: {answer}");
    }
    // Only a slow produce request fills the list `delayed`.
    let mut client = Client::connect(broker.address);
    while_frozen(broker.pid(), || {
        with_produce("t", None, |it| client.submit(9, it)).unwrap();
        std::thread::sleep(std::time::Duration::from_millis(20));
    });
    client.frame();
    let mut found = BTreeSet::new();
    fields("", &serde_json::from_str(&page(admin, "/status").1).unwrap(), &mut found);
    let promised: BTreeSet<String> = STATUS.lines().map(str::to_owned).collect();
    let gone: Vec<_> = promised.difference(&found).collect();
    assert!(gone.is_empty(), "{gone:?}");
    let new: Vec<_> = found.difference(&promised).collect();
    assert!(new.is_empty(), "add to tests/serve/promised/status.txt: {new:?}");
    broker.stop_cleanly();
}

#[test]
fn dashboards_for_kafka_exporter_find_their_metrics() {
    let folder = Folder::on_disk();
    let broker = used(&folder);
    let (_, text) = page(broker.admin_address(), "/metrics");
    let found = samples(&text);
    let address = broker.address;
    let broker_info = format!("kafka_broker_info{{id=\"1\",address=\"{address}\"}}");
    for (name, value) in [
        ("kafka_brokers", 1.0),
        (&*broker_info, 1.0),
        ("kafka_topic_partitions{topic=\"t\"}", 1.0),
        ("kafka_topic_partition_current_offset{topic=\"t\",partition=\"0\"}", 3.0),
        ("kafka_topic_partition_oldest_offset{topic=\"t\",partition=\"0\"}", 0.0),
        ("kafka_topic_partition_leader{topic=\"t\",partition=\"0\"}", 1.0),
        ("kafka_topic_partition_leader_is_preferred{topic=\"t\",partition=\"0\"}", 1.0),
        ("kafka_topic_partition_replicas{topic=\"t\",partition=\"0\"}", 1.0),
        ("kafka_topic_partition_in_sync_replica{topic=\"t\",partition=\"0\"}", 1.0),
        ("kafka_topic_partition_under_replicated_partition{topic=\"t\",partition=\"0\"}", 0.0),
        ("kafka_consumergroup_members{consumergroup=\"behind\"}", 0.0),
        ("kafka_consumergroup_current_offset_sum{consumergroup=\"behind\",topic=\"t\"}", 2.0),
        ("kafka_consumergroup_lag_sum{consumergroup=\"behind\",topic=\"t\"}", 1.0),
    ] {
        assert_eq!(found.get(name), Some(&value), "{name}");
    }
    for (group, committed, lag) in [("behind", 2.0, 1.0), ("beyond", 5.0, -2.0)] {
        let of = |name: &str| {
            let labels = format!("consumergroup=\"{group}\",topic=\"t\",partition=\"0\"");
            found[&*format!("kafka_consumergroup_{name}{{{labels}}}")]
        };
        assert_eq!((of("current_offset"), of("lag")), (committed, lag), "{group}");
    }
    let (status, without) = page(broker.admin_address(), "/metrics?exclude=kafka");
    assert_eq!((status, without.contains("kafka_")), (200, false));
    broker.stop_cleanly();
}

/// Such a group is not caught up: its consumers will reset according to `auto.offset.reset`.
#[test]
fn a_committed_offset_beyond_the_end_is_reported() {
    let folder = Folder::on_disk();
    let broker = used(&folder);
    let (_, text) = page(broker.admin_address(), "/metrics");
    let found = samples(&text);
    let of = |name: &str, group: &str| {
        let labels = format!("group=\"{group}\",topic=\"t\",partition=\"0\"");
        found.get(&*format!("millstream_group_{name}{{{labels}}}")).copied()
    };
    assert_eq!(of("beyond_end_records", "beyond"), Some(2.0));
    assert_eq!(of("beyond_end_records", "behind"), None);
    assert_eq!(of("partition_lag_seconds", "beyond"), None, "{text}");
    assert!(of("partition_lag_seconds", "behind").is_some_and(|age| age > 0.0));
    broker.stop_cleanly();
}
