//! A broker's document about its mirrors. It repeats their settings, without the client properties, so
//! that a reader needs only DESCRIBE on the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::PATIENCE;
use crate::config::{MirrorStop, StopCause, TopicSettings, mirror_setting};
use crate::metadata::{Image, Topic, resource_type};
use crate::mirror::{CopyReport, MirrorReport};
use crate::observer::Observer;
use crate::shard::{Report, ReportScope};

const PUBLIC_KEYS: [&str; 10] = [
    "bootstrap.servers",
    "source.cluster.id",
    "topics",
    "groups",
    "acls",
    "bytes.per.second",
    "offsets.interval.ms",
    "topics.interval.ms",
    "truncation.wait.ms",
    "state",
];
/// A source's end counts as current for this long.
const CONFIRMED_MILLIS_MAX: u64 = 15_000;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeMirrors {
    /// The node has applied the metadata log up to this offset.
    pub metadata_offset: i64,
    pub mirrors: BTreeMap<String, MirrorFigures>,
}

/// The sum of the shards' `MirrorReport`s.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorFigures {
    pub settings: BTreeMap<String, String>,
    /// All topics of the mirror, including the switched ones and those that other nodes lead.
    pub topics: BTreeMap<String, MirrorTopicFigures>,
    pub offsets_age_millis: Option<u64>,
    pub has_copied_offsets: bool,
    pub topics_age_millis: Option<u64>,
    pub followed_acls: Option<u64>,
    pub leaves_schemas: bool,
    pub skipped: BTreeSet<String>,
    pub problems: BTreeSet<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorTopicFigures {
    pub id: String,
    /// The topic's `mirror.*`.
    pub settings: BTreeMap<String, String>,
    pub retention: SourceRetention,
    /// The leader of each partition, or -1.
    pub leaders: Vec<i32>,
    pub copied_bytes: u64,
    /// The unswitched partitions that the node leads.
    pub partitions: BTreeMap<i32, CopyFigures>,
}

/// The limits at which the source deletes a topic's records, as they were last copied.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SourceRetention {
    pub millis: Option<u64>,
    pub bytes: Option<u64>,
    /// `delete.retention.ms` of a compacted topic.
    pub tombstone_millis: Option<u64>,
}

/// A `CopyReport`, which explains the fields.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CopyFigures {
    pub start: i64,
    /// The high watermark.
    pub end: i64,
    pub source_start: Option<i64>,
    pub source_end: Option<i64>,
    pub source_age_millis: Option<u64>,
    pub lag_millis: u64,
    pub open_transactions: u64,
    pub is_checked: bool,
}

/// The offsets that the source deleted before they were copied.
pub fn lost_offsets(stop: &MirrorStop) -> u64 {
    let gap = stop.source.get().saturating_sub(stop.at.get()).max(0).unsigned_abs();
    if stop.cause == StopCause::Overtaken { gap } else { 0 }
}

fn millis(time: Duration) -> u64 {
    time.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u64::MAX)
}

impl NodeMirrors {
    /// `None` if a core does not reply.
    pub(crate) fn read(observer: &Observer) -> Option<Self> {
        let reports = observer.report_on(&ReportScope::Mirrors, PATIENCE)?;
        Some(Self::of(reports.iter().map(|it| &it.shard)))
    }

    /// Joins the reports of all shards, the first one first.
    pub fn of<'a>(reports: impl Iterator<Item = &'a Report> + Clone) -> Self {
        let shards = || reports.clone().filter_map(|it| it.mirroring.as_ref());
        let Some(first) = shards().next() else { return Self::default() };
        let mut mirrors = BTreeMap::new();
        for name in first.settings.mirrors.keys() {
            let settings = public_settings(&first.image, name);
            mirrors.insert(name.to_string(), MirrorFigures { settings, ..Default::default() });
        }
        for (topic, settings) in &first.topics {
            if let Some(mirror) = settings.mirror.as_ref().and_then(|it| mirrors.get_mut(&*it.name))
            {
                mirror
                    .topics
                    .insert(topic.name.to_string(), MirrorTopicFigures::of(topic, settings));
            }
        }
        for report in shards().flat_map(|it| &it.mirrors) {
            if let Some(mirror) = mirrors.get_mut(&*report.name) {
                mirror.add(report);
            }
        }
        Self { metadata_offset: first.applied.get(), mirrors }
    }
}

fn public_settings(image: &Image, mirror: &str) -> BTreeMap<String, String> {
    let all = image.settings(resource_type::BROKER, "");
    let found =
        PUBLIC_KEYS.iter().filter_map(|key| all?.get_key_value(&mirror_setting(mirror, key)));
    found.map(|(name, value)| (name.clone(), value.clone())).collect()
}

impl MirrorFigures {
    fn add(&mut self, report: &MirrorReport) {
        for copy in &report.partitions {
            if let Some(topic) = self.topics.get_mut(&*copy.topic) {
                topic.partitions.insert(copy.partition, CopyFigures::of(copy));
            }
        }
        for (name, bytes) in &report.bytes {
            if let Some(topic) = self.topics.get_mut(&**name) {
                topic.copied_bytes = topic.copied_bytes.saturating_add(*bytes);
            }
        }
        self.offsets_age_millis = self.offsets_age_millis.max(report.offsets_age.map(millis));
        self.has_copied_offsets |= report.has_copied_offsets;
        self.topics_age_millis = self.topics_age_millis.max(report.topics_age.map(millis));
        self.followed_acls = self.followed_acls.or(report.followed_acls);
        self.leaves_schemas |= report.leaves_schemas;
        self.skipped.extend(report.skipped.iter().cloned());
        self.problems.extend(report.problems.iter().cloned());
    }
}

impl MirrorTopicFigures {
    fn of(topic: &Topic, TopicSettings { cleanup, .. }: &TopicSettings) -> Self {
        let own = topic.settings.iter().filter(|(name, _)| name.starts_with("mirror."));
        Self {
            id: topic.id.to_string(),
            settings: own.map(|(name, value)| (name.clone(), value.clone())).collect(),
            retention: SourceRetention {
                millis: cleanup.retention.filter(|_| cleanup.delete).map(millis),
                bytes: cleanup.retention_bytes.filter(|_| cleanup.delete),
                tombstone_millis: cleanup.compact.then(|| millis(cleanup.delete_retention)),
            },
            leaders: topic.partitions.iter().map(|it| it.leader.get()).collect(),
            ..Self::default()
        }
    }
}

impl CopyFigures {
    fn of(report: &CopyReport) -> Self {
        Self {
            start: report.log_start.get(),
            end: report.high_watermark.get(),
            source_start: report.source.map(|(start, _)| start.get()),
            source_end: report.source.map(|(_, end)| end.get()),
            source_age_millis: report.source_age.map(millis),
            lag_millis: millis(report.lag),
            open_transactions: report.open_transactions as u64,
            is_checked: report.is_checked,
        }
    }

    /// The offsets that the source had, and this copy lacks, when the source last answered.
    pub fn known_lag_records(&self) -> Option<u64> {
        // A new copy ends at 0, wherever the source's log starts.
        let from = if self.start == self.end { self.end.max(self.source_start?) } else { self.end };
        Some(self.source_end?.saturating_sub(from).max(0).unsigned_abs())
    }

    /// Whether `source_end` is recent, and belongs to the log that was copied.
    pub fn is_confirmed(&self) -> bool {
        self.is_checked
            && self.source_end.is_some_and(|end| end >= self.end)
            && self.source_age_millis.is_some_and(|age| age <= CONFIRMED_MILLIS_MAX)
    }
}
