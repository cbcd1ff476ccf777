//! Metrics of mirrors. Only a partition's leader counts it, and an unknown figure has no sample.

use super::{Page, bounded};
use crate::config::{MirrorState, TopicMirror};
use crate::figures::{CopyFigures, MirrorFigures, MirrorTopicFigures, NodeMirrors, lost_offsets};

#[derive(Default)]
struct CopySums {
    lag_records: Option<u64>,
    lag_millis: Option<u64>,
    bytes: u64,
    lost_offsets: u64,
    stopped: u64,
    unconfirmed: u64,
}

impl CopySums {
    /// `None` after the switch.
    fn of(topic: &MirrorTopicFigures, node: i32) -> Option<Self> {
        let mirror = TopicMirror::read(&topic.settings).filter(is_copy)?;
        let mut sum = Self { bytes: topic.copied_bytes, ..Self::default() };
        for (index, _) in (0..).zip(&topic.leaders).filter(|(_, leader)| **leader == node) {
            let (figures, stop) = (topic.partitions.get(&index), mirror.stopped.get(&index));
            sum.add(&Self {
                lag_records: figures.and_then(CopyFigures::known_lag_records),
                lag_millis: figures.map(|it| it.lag_millis),
                bytes: 0,
                lost_offsets: stop.map_or(0, lost_offsets),
                stopped: stop.is_some().into(),
                unconfirmed: (stop.is_some() || !figures.is_some_and(CopyFigures::is_confirmed))
                    .into(),
            });
        }
        Some(sum)
    }

    fn add(&mut self, other: &Self) {
        self.lag_records =
            self.lag_records.into_iter().chain(other.lag_records).reduce(u64::saturating_add);
        self.lag_millis = self.lag_millis.max(other.lag_millis);
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.lost_offsets = self.lost_offsets.saturating_add(other.lost_offsets);
        self.stopped += other.stopped;
        self.unconfirmed += other.unconfirmed;
    }
}

fn is_copy(topic: &TopicMirror) -> bool {
    !matches!(topic.state, MirrorState::Switched | MirrorState::Draining)
}

fn seconds(millis: u64) -> f64 {
    millis as f64 / 1e3
}

/// Offsets are no longer due once all topics are switched.
fn offsets_age(mirror: &MirrorFigures) -> Option<f64> {
    let mut topics = mirror.topics.values().filter_map(|it| TopicMirror::read(&it.settings));
    mirror.offsets_age_millis.filter(|_| topics.any(|it| is_copy(&it))).map(seconds)
}

type CopyColumn = (&'static str, &'static str, fn(&CopySums) -> Option<f64>);
#[rustfmt::skip]
const COLUMNS: [CopyColumn; 6] = [
    ("lag_records", "Offsets that the copy lacks, by the source's last answer.",
        |it| it.lag_records.map(|records| records as f64)),
    ("lag_seconds", "Age of the newest end of the source that the copy has reached.",
        |it| it.lag_millis.map(seconds)),
    ("bytes_total", "Bytes copied from the source.", |it| Some(it.bytes as f64)),
    ("lost_offsets_total", "Offsets that the source deleted before they were copied.",
        |it| Some(it.lost_offsets as f64)),
    ("stopped_partitions", "Partitions whose copy has stopped.", |it| Some(it.stopped as f64)),
    ("unconfirmed_partitions", "Partitions whose current end at the source is unknown.",
        |it| Some(it.unconfirmed as f64)),
];

pub(super) fn write(page: &mut Page, NodeMirrors { mirrors, .. }: &NodeMirrors, node: i32) {
    let topics = mirrors.iter().flat_map(|(mirror, figures)| {
        let topics = figures.topics.iter();
        topics.filter_map(move |(topic, it)| Some(((&**mirror, &**topic), CopySums::of(it, node)?)))
    });
    let topics = bounded(topics, CopySums::add);
    for (name, help, value) in COLUMNS {
        let samples = topics.iter().filter_map(|((mirror, topic), sums)| {
            Some((format!("{{mirror=\"{mirror}\",topic=\"{topic}\"}}"), value(sums)?))
        });
        page.family(&format!("millstream_mirror_{name}"), help, samples);
    }
    let samples = mirrors.iter().filter_map(|(name, it)| Some((name, offsets_age(it)?)));
    let help = "Time since the last complete copy of group offsets began.";
    page.labeled("millstream_mirror_offsets_age_seconds", help, "mirror", samples);
    let samples = mirrors.iter().map(|(name, it)| (name, it.problems.len()));
    page.labeled("millstream_mirror_problems", "Current failures of a mirror.", "mirror", samples);
}
