use std::collections::BTreeMap;

use super::*;
use crate::insight::figures::NodeAnswers;
use crate::runtime::{MirrorFigures, MirrorTopicFigures, NodeMirrors};
use crate::types::Uuid;

const HOUR_MILLIS: u64 = 3_600_000;
const CAUGHT_UP: CopyFigures = CopyFigures {
    start: 0,
    end: 10,
    source_start: Some(0),
    source_end: Some(10),
    source_age_millis: Some(100),
    lag_millis: 100,
    open_transactions: 0,
    is_checked: true,
};

fn values(text: &str) -> BTreeMap<String, String> {
    let pairs = text.split_whitespace().map(|it| it.split_once('=').unwrap());
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Node 1 leads partition 0 of `orders`, and node 2 partition 1. Each node reports both.
fn status(state: &str, nodes: &[CopyFigures]) -> MirrorStatus {
    let document = |figures: &CopyFigures| {
        let topic = MirrorTopicFigures {
            settings: values(&format!(
                "mirror.name=m mirror.state=copying mirror.since.ms=1 mirror.source.topic.id={}",
                Uuid::ZERO
            )),
            retention: SourceRetention { millis: Some(4 * HOUR_MILLIS), ..Default::default() },
            leaders: vec![1, 2],
            partitions: [(0, *figures), (1, *figures)].into(),
            ..Default::default()
        };
        let mirror = MirrorFigures {
            settings: values(&format!(
                "mirror.m.bootstrap.servers=source:9092 mirror.m.source.cluster.id=c mirror.m.state={state}"
            )),
            topics: [("orders".to_owned(), topic)].into(),
            skipped: ["topic orders has the setting \x1b[2J".to_owned()].into(),
            ..Default::default()
        };
        NodeMirrors { metadata_offset: 1, mirrors: [("m".to_owned(), mirror)].into() }
    };
    let answers = (1..).zip(nodes.iter().map(document)).collect();
    MirrorStatus::join(&NodeAnswers { answers, gaps: Vec::new() }).remove(0)
}

#[test]
fn only_a_lag_that_all_leaders_have_confirmed_is_a_number() {
    let behind = CopyFigures { source_end: Some(15), ..CAUGHT_UP };
    let silent = CopyFigures { source_age_millis: Some(20_000), ..CAUGHT_UP };
    let restarted = CopyFigures { end: 10, ..Default::default() };
    let shorter = CopyFigures { source_end: Some(5), ..CAUGHT_UP };
    for (state, nodes, records) in [
        ("copying", &[CAUGHT_UP, CAUGHT_UP][..], "0"),
        ("copying", &[CAUGHT_UP, behind], "5"),
        ("copying", &[silent, behind], "at least 5"),
        ("copying", &[CAUGHT_UP, silent], "unknown"),
        ("copying", &[CAUGHT_UP, restarted], "unknown"),
        ("copying", &[CAUGHT_UP, shorter], "unknown"),
        ("copying", &[CAUGHT_UP], "unknown"),
        ("paused", &[CAUGHT_UP, CAUGHT_UP], "unknown"),
    ] {
        let status = status(state, nodes);
        assert_eq!(status.lag().records_text(), records, "{state} {nodes:?}");
        assert_eq!(status.lag().time.is_some(), nodes.len() == 2);
        assert_eq!(status.doubts().is_empty(), nodes.len() == 2);
    }
}

#[test]
fn a_silent_source_is_a_problem_and_half_of_the_retention_a_warning() {
    for (state, hours, expected) in [
        ("copying", 0, ""),
        ("copying", 1, "problem mirror-lag;"),
        ("copying", 2, "problem mirror-lag;warning mirror-retention;"),
        ("paused", 1, "warning mirrors;"),
        ("paused", 3, "warning mirror-retention;warning mirrors;"),
    ] {
        let lag_millis = hours * HOUR_MILLIS;
        let figures = CopyFigures { lag_millis, source_age_millis: Some(lag_millis), ..CAUGHT_UP };
        let findings = status(state, &[figures; 2]).findings();
        let found = findings.iter().map(|it| format!("{} {};", it.severity.name(), it.check));
        assert_eq!(String::from_iter(found), expected, "{state} {hours}");
    }
}

#[test]
fn hidden_topics_count_without_their_names_and_quoted_text_is_plain() {
    let mut status = status("paused", &[CopyFigures { source_end: Some(15), ..CAUGHT_UP }; 2]);
    assert_eq!(status.skipped, ["topic orders has the setting \u{fffd}[2J"]);
    status.problems.push("cannot fetch orders-1: denied".to_owned());
    status.show_only(&["other".to_owned()].into());
    assert_eq!(status.lag().known_records, 10);
    let shown = format!("{:?}", (&status.topics, &status.skipped, status.findings()));
    assert!(!shown.contains("orders") && shown.contains("1 hidden topic"), "{shown}");
}
