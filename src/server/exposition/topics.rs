//! Topic metrics, summed over partitions.

use std::sync::Arc;

use super::{Page, bounded};
use crate::observer::CoreReport;
use crate::shard::PartitionReport;

/// Sums over the partitions of one topic.
#[derive(Default)]
struct Topic {
    partitions: i64,
    segments: i64,
    starts: i64,
    ends: i64,
    size_bytes: i64,
    appended_bytes: i64,
    removed_segments: i64,
    removed_bytes: i64,
    compacted_bytes: i64,
    /// The largest dirty ratio among the topic's partitions.
    dirty_ratio: Option<f64>,
}

impl Topic {
    fn of(partition: &PartitionReport) -> Self {
        let removed = &partition.removed;
        // Only the leader reports partition counts and offsets, so that a sum over all nodes counts
        // them once. Every replica reports its disk space.
        let led = i64::from(partition.is_leader);
        Self {
            partitions: led,
            segments: partition.segments as i64,
            starts: led * partition.log_start_offset.get(),
            ends: led * partition.high_watermark.get(),
            size_bytes: partition.size_bytes as i64,
            appended_bytes: partition.appended_bytes as i64,
            removed_segments: removed.segments as i64,
            removed_bytes: removed.bytes as i64,
            compacted_bytes: removed.compacted_bytes as i64,
            dirty_ratio: partition.dirty_ratio,
        }
    }

    fn add(&mut self, other: &Self) {
        self.partitions += other.partitions;
        self.segments += other.segments;
        // The source of a mirror chooses these offsets.
        self.starts = self.starts.saturating_add(other.starts);
        self.ends = self.ends.saturating_add(other.ends);
        self.size_bytes += other.size_bytes;
        self.appended_bytes += other.appended_bytes;
        self.removed_segments += other.removed_segments;
        self.removed_bytes += other.removed_bytes;
        self.compacted_bytes += other.compacted_bytes;
        self.dirty_ratio = self.dirty_ratio.into_iter().chain(other.dirty_ratio).reduce(f64::max);
    }
}

type Column = (&'static str, &'static str, fn(&Topic) -> i64);
#[rustfmt::skip]
const COLUMNS: [Column; 10] = [
    ("partitions", "Partitions of a topic.", |topic| topic.partitions),
    ("log_start_offsets", "Log start offsets of a topic's partitions, added up.",
        |topic| topic.starts),
    ("high_watermarks", "High watermarks of a topic's partitions, added up.",
        |topic| topic.ends),
    ("log_start_offset_sum", "The same as millstream_topic_log_start_offsets.",
        |topic| topic.starts),
    ("high_watermark_sum", "The same as millstream_topic_high_watermarks.",
        |topic| topic.ends),
    ("size_bytes", "Bytes of a topic's segments.", |topic| topic.size_bytes),
    ("appended_bytes_total", "Bytes appended.", |topic| topic.appended_bytes),
    ("removed_segments_total", "Segments that retention removed.",
        |topic| topic.removed_segments),
    ("removed_bytes_total", "Bytes that retention removed.",
        |topic| topic.removed_bytes),
    ("compacted_bytes_total", "Bytes that compaction removed.",
        |topic| topic.compacted_bytes),
];

pub(super) fn write(page: &mut Page, reports: &[Arc<CoreReport>]) {
    let partitions = || reports.iter().flat_map(|report| &report.shard.partitions);
    let topics = partitions().map(|report| (&*report.topic.name, Topic::of(report)));
    let topics = bounded(topics, Topic::add);
    let help = "Partitions that are led here.";
    let led = partitions().filter(|report| report.is_leader).count();
    page.single("millstream_partitions", help, led);
    let segments: i64 = topics.values().map(|topic| topic.segments).sum();
    page.single("millstream_segments", "Segments of all partitions.", segments);
    for (name, help, value) in COLUMNS {
        let samples = topics.iter().map(|(topic, figures)| (topic, value(figures)));
        page.labeled(&format!("millstream_topic_{name}"), help, "topic", samples);
    }
    let samples = topics.iter().filter_map(|(topic, it)| Some((topic, it.dirty_ratio?)));
    let help = "The part that compaction has not seen, of the worst partition.";
    page.labeled("millstream_topic_dirty_ratio", help, "topic", samples);
}
