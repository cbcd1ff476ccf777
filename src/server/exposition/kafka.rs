//! Topic and group metrics under the names and labels of kafka_exporter
//! (<https://github.com/danielqsj/kafka_exporter>), which Kafka dashboards and alerts expect.

use std::sync::Arc;

use super::{Page, escaped};
use crate::lag::Lag;
use crate::metadata::PartitionState;
use crate::observer::CoreReport;
use crate::shard::PartitionReport;
use crate::types::{ColdSort as _, NodeId};

/// The labels of a sample, and its two values: `[committed offset, lag]`.
type Sample = (String, [i64; 2]);
type Column = (&'static str, &'static str, fn(&PartitionReport) -> i64);
#[rustfmt::skip]
const COLUMNS: [Column; 7] = [
    ("current_offset", "End offset of a partition.", |it| it.high_watermark.get()),
    ("oldest_offset", "First offset of a partition.", |it| it.log_start_offset.get()),
    ("leader", "Broker that leads a partition.", |it| of(it, |state| state.leader.get().into())),
    ("leader_is_preferred", "1 if the leader is the preferred replica.",
        |it| of(it, |state| (state.replicas.first() == Some(&state.leader)).into())),
    ("replicas", "Replicas of a partition.", |it| of(it, |state| state.replicas.len() as i64)),
    ("in_sync_replica", "In-sync replicas of a partition.",
        |it| of(it, |state| state.in_sync_replicas.len() as i64)),
    ("under_replicated_partition", "1 if a replica of the partition is not in sync.",
        |it| of(it, |state| (state.in_sync_replicas.len() < state.replicas.len()).into())),
];

/// Computes a value from a partition's metadata.
fn of(report: &PartitionReport, figure: fn(&PartitionState) -> i64) -> i64 {
    report.topic.partitions.get(report.partition.get() as usize).map_or(0, figure)
}

pub(super) fn write(page: &mut Page, reports: &[Arc<CoreReport>], lags: &[Lag<'_>]) {
    write_brokers(page, reports);
    write_topics(page, reports);
    write_groups(page, reports, lags);
}

fn write_brokers(page: &mut Page, reports: &[Arc<CoreReport>]) {
    let brokers = reports.first().map_or(&[][..], |report| &report.shard.brokers);
    page.single("kafka_brokers", "Brokers of the cluster.", brokers.len());
    let name = "kafka_broker_info";
    page.head(name, "gauge", "A broker of the cluster.");
    for (id, address) in brokers {
        let labels = format!("{{id=\"{id}\",address=\"{}\"}}", escaped(address));
        page.sample(name, &labels, 1);
    }
}

fn write_topics(page: &mut Page, reports: &[Arc<CoreReport>]) {
    let partitions = reports.iter().flat_map(|report| &report.shard.partitions);
    let mut partitions: Vec<&PartitionReport> = partitions.filter(|it| it.is_leader).collect();
    partitions.cold_sort_by_key(|report| (&report.topic.name, report.partition));
    let name = "kafka_topic_partitions";
    page.head(name, "gauge", "Partitions of a topic.");
    for of_topic in partitions.chunk_by(|one, other| one.topic.name == other.topic.name) {
        let (topic, first) = (&of_topic[0].topic, of_topic[0].partition.get() as usize);
        // Report a topic only if this node leads its lowest-numbered partition that has a
        // leader. Otherwise several nodes would report the same topic.
        let is_other = |leader: NodeId| leader.get() >= 0 && leader != reports[0].shard.node;
        if topic.partitions.iter().take(first).any(|state| is_other(state.leader)) {
            continue;
        }
        let labels = format!("{{topic=\"{}\"}}", topic.name);
        page.sample(name, &labels, topic.partitions.len());
    }
    let label = |report: &PartitionReport| {
        format!("{{topic=\"{}\",partition=\"{}\"}}", report.topic.name, report.partition)
    };
    let labels: Vec<String> = partitions.iter().map(|report| label(report)).collect();
    for (name, help, value) in COLUMNS {
        let values = partitions.iter().map(|report| value(report));
        page.family(&format!("kafka_topic_partition_{name}"), help, labels.iter().zip(values));
    }
}

fn write_groups(page: &mut Page, reports: &[Arc<CoreReport>], lags: &[Lag<'_>]) {
    let groups = reports.iter().flat_map(|report| &report.shard.groups);
    let samples = groups.map(|group| (escaped(&group.id), group.members));
    page.labeled("kafka_consumergroup_members", "Members of a group.", "consumergroup", samples);
    let (mut topics, mut partitions): (Vec<Sample>, Vec<Sample>) = Default::default();
    for lag in lags {
        let labels = format!("consumergroup=\"{}\",topic=\"{}\"", escaped(lag.group), lag.topic);
        let (committed, behind) = (lag.committed().get(), lag.to_end());
        let partition = format!("{{{labels},partition=\"{}\"}}", lag.partition);
        partitions.push((partition, [committed, behind]));
        let topic = format!("{{{labels}}}");
        match topics.last_mut().filter(|(last, _)| *last == topic) {
            Some((_, sums)) => {
                *sums = [sums[0].saturating_add(committed), sums[1].saturating_add(behind)]
            }
            None => topics.push((topic, [committed, behind])),
        }
    }
    // Prometheus reserves the suffix `_sum` for histograms and summaries, so the metrics with
    // that suffix are declared untyped rather than as gauges.
    for (name, kind, help, samples, place) in [
        ("current_offset", "gauge", "Committed offset of a partition.", &partitions, 0),
        ("current_offset_sum", "untyped", "Committed offsets of a topic.", &topics, 0),
        ("lag", "gauge", "Offsets from the committed one to the end.", &partitions, 1),
        ("lag_sum", "untyped", "The same for all partitions of a topic.", &topics, 1),
    ] {
        let name = format!("kafka_consumergroup_{name}");
        page.head(&name, kind, help);
        samples.iter().for_each(|(labels, it)| page.sample(&name, labels, it[place]));
    }
}
