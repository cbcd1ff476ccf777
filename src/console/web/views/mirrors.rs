//! The list of mirrors, and one mirror with its topics and partitions.

use core::cmp::Reverse;
use core::time::Duration;

use serde_json::{Value, json};

use crate::client::Cluster;
use crate::insight::mirrors::{MirrorLag, MirrorStatus};
use crate::insight::timestamp;
use crate::types::ColdSort as _;
use crate::web::document::{Document, exact};
use crate::web::failure::ApiError;

const FINDINGS_MAX: usize = 50;

fn seconds(time: Option<Duration>) -> Value {
    time.map(|it| it.as_secs_f64()).into()
}

/// A number if it is exact, and else words.
fn records(lag: MirrorLag) -> Value {
    lag.records.map_or_else(|| lag.records_text().into(), Value::from)
}

pub(super) fn list(cluster: &mut Cluster) -> Result<Document, ApiError> {
    let all = MirrorStatus::read_all(cluster)?;
    let rows = all.iter().map(|it| {
        [
            it.name().into(),
            it.settings.state.name().into(),
            it.findings().first().map(|it| it.severity.name()).into(),
            json!(it.source),
            it.all_topics().count().into(),
            it.stopped_partitions().into(),
            records(it.lag()),
            seconds(it.lag().time),
        ]
    });
    let columns =
        &["mirror", "state", "severity", "source", "topics", "stopped", "lag", "lag_seconds"];
    Ok(Document::new(json!({ "notes": all.first().map(|it| &it.gaps) }))
        .with("mirrors", columns, rows))
}

pub(super) fn one(cluster: &mut Cluster, name: &str) -> Result<Document, ApiError> {
    let found = MirrorStatus::read_all(cluster)?.into_iter().find(|it| it.name() == name);
    let status = found.ok_or_else(|| ApiError::not_found("there is no such mirror"))?;
    let topics = status.topics.iter().map(|it| {
        [
            json!(it.name),
            it.state.name().into(),
            it.partitions.len().into(),
            it.stopped_partitions().into(),
            records(it.lag()),
            seconds(it.lag().time),
            seconds(it.retention_left()),
        ]
    });
    let of_topics =
        &["topic", "state", "partitions", "stopped", "lag", "lag_seconds", "left_seconds"];
    let of_partitions = &[
        "topic",
        "partition",
        "state",
        "leader",
        "end",
        "source_end",
        "lag",
        "lag_seconds",
        "cause",
    ];
    Ok(Document::new(facts(&status))
        .with("topics", of_topics, topics)
        .with("partitions", of_partitions, partition_rows(&status))
        .with("skipped", &["text"], status.skipped.iter().map(|it| [json!(it)])))
}

fn facts(status: &MirrorStatus) -> Value {
    let findings = status.findings().into_iter().take(FINDINGS_MAX).map(
        |it| json!({ "severity": it.severity.name(), "finding": it.finding, "remedy": it.remedy }),
    );
    let lag = status.lag();
    json!({
        "checked_at": timestamp::now().get(),
        "summary": status.summary(),
        "findings": findings.collect::<Vec<_>>(),
        "unknown": status.doubts(),
        "notes": status.notes(),
        "state": status.settings.state.name(),
        "source": status.source,
        "is_finished": status.is_finished(),
        "lag": records(lag),
        "lag_seconds": seconds(lag.time),
        "open_transactions": lag.open_transactions,
        "stopped": status.stopped_partitions(),
        "offsets_age_seconds": seconds(status.offsets_age),
    })
}

/// The stopped partitions come first, and then those that lack the most records.
fn partition_rows(status: &MirrorStatus) -> impl Iterator<Item = [Value; 9]> {
    let topics = status.topics.iter().filter(|it| !it.is_switched());
    let all = topics
        .flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it, topic.lag_of(it))));
    let mut all = Vec::from_iter(all);
    all.cold_sort_by_key(|(_, it, lag)| {
        (it.stop.is_none(), lag.records.is_some(), Reverse(lag.known_records))
    });
    all.into_iter().map(|(topic, it, lag)| {
        [
            json!(topic.name),
            it.index.into(),
            topic.state_of(it).into(),
            it.leader.into(),
            exact(it.figures.map(|it| it.end)),
            exact(it.figures.and_then(|it| it.source_end)),
            records(lag),
            seconds(lag.time),
            it.stop.map(|stop| stop.to_string()).into(),
        ]
    })
}
