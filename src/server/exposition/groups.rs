//! Group metrics: counts, members and lag.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Page, bounded, escaped};
use crate::lag::Lag;
use crate::observer::{CoreReport, Timestamps};
use crate::types::Timestamp;

/// Limit on per-partition lag samples. Further partitions count only towards their topic.
const PARTITIONS_MAX: usize = 5000;

/// A group's lag in a topic or partition.
#[derive(Clone, Copy, Default)]
struct Behind {
    records: i64,
    /// Age of the oldest unread record.
    seconds: Option<f64>,
}

impl Behind {
    fn add(&mut self, other: &Self) {
        self.records = self.records.saturating_add(other.records);
        self.seconds = self.seconds.into_iter().chain(other.seconds).reduce(f64::max);
    }
}

pub(super) fn write(page: &mut Page, reports: &[Arc<CoreReport>]) {
    let groups = || reports.iter().flat_map(|report| &report.shard.groups);
    let mut states: BTreeMap<&str, usize> = BTreeMap::new();
    groups().for_each(|group| *states.entry(group.state.name()).or_default() += 1);
    page.labeled("millstream_groups", "Groups that are coordinated here.", "state", states);
    let members = groups().map(|group| (group.id.to_string(), group.members));
    let members = bounded(members, |sum, more| *sum += more);
    let samples = members.iter().map(|(group, count)| (escaped(group), count));
    page.labeled("millstream_group_members", "Members of a group.", "group", samples);
}

pub(super) fn write_lags(
    page: &mut Page,
    lags: &[Lag<'_>],
    timestamps: &Timestamps,
    now: Timestamp,
) {
    let behind = |lag: &Lag<'_>| {
        let seconds = lag.seconds(timestamps, now);
        Behind { records: lag.records, seconds }
    };
    let of_topics = lags.iter().map(|lag| ((lag.group, lag.topic), behind(lag)));
    let of_topics = bounded(of_topics, Behind::add);
    let of_topics: Vec<_> = of_topics
        .into_iter()
        .map(|((group, topic), behind)| {
            (format!("{{group=\"{}\",topic=\"{topic}\"}}", escaped(group)), behind)
        })
        .collect();
    write_behind(page, "millstream_group_lag", "in a topic", &of_topics);
    let labels = |lag: &Lag<'_>| {
        let (group, topic, partition) = (escaped(lag.group), lag.topic, lag.partition);
        format!("{{group=\"{group}\",topic=\"{topic}\",partition=\"{partition}\"}}")
    };
    let of_partitions: Vec<_> =
        lags.iter().take(PARTITIONS_MAX).map(|lag| (labels(lag), behind(lag))).collect();
    write_behind(page, "millstream_group_partition_lag", "in a partition", &of_partitions);
    let name = "millstream_group_beyond_end_records";
    let help = "Offsets between the end of a partition and the committed offset of a group that lies \
                beyond it: consumers of the group will reset as auto.offset.reset says.";
    let beyond = lags.iter().filter(|lag| lag.to_end() < 0).take(PARTITIONS_MAX);
    page.family(name, help, beyond.map(|lag| (labels(lag), -lag.to_end())));
}

fn write_behind(page: &mut Page, name: &str, place: &str, all: &[(String, Behind)]) {
    let help = format!("Records {place} that a group has not read.");
    let records = all.iter().map(|(labels, it)| (labels, it.records));
    page.family(&format!("{name}_records"), &help, records);
    let help = format!("Age of the oldest of these records {place}.");
    let ages = all.iter().filter_map(|(labels, it)| Some((labels, it.seconds?)));
    page.family(&format!("{name}_seconds"), &help, ages);
}
