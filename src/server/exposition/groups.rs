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
        self.records += other.records;
        self.seconds = self.seconds.into_iter().chain(other.seconds).reduce(f64::max);
    }
}

impl Page {
    pub(super) fn groups(&mut self, reports: &[Arc<CoreReport>]) {
        let groups = || reports.iter().flat_map(|report| &report.shard.groups);
        let mut states: BTreeMap<&str, usize> = BTreeMap::new();
        groups().for_each(|group| *states.entry(group.state.name()).or_default() += 1);
        let name = "millstream_groups";
        self.head(name, "gauge", "Groups that are coordinated here.");
        for (state, count) in states {
            self.sample(name, &format!("{{state=\"{state}\"}}"), count);
        }
        let members = groups().map(|group| (group.id.to_string(), group.members));
        let name = "millstream_group_members";
        self.head(name, "gauge", "Members of a group.");
        for (group, members) in bounded(members, |sum, more| *sum += more) {
            self.sample(name, &format!("{{group=\"{}\"}}", escaped(&group)), members);
        }
    }

    pub(super) fn lags(&mut self, lags: &[Lag<'_>], timestamps: &Timestamps, now: Timestamp) {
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
        self.behind("millstream_group_lag", "in a topic", &of_topics);
        let of_partitions: Vec<_> = lags
            .iter()
            .take(PARTITIONS_MAX)
            .map(|lag| {
                let (group, topic, partition) = (escaped(lag.group), lag.topic, lag.partition);
                let labels =
                    format!("{{group=\"{group}\",topic=\"{topic}\",partition=\"{partition}\"}}");
                (labels, behind(lag))
            })
            .collect();
        self.behind("millstream_group_partition_lag", "in a partition", &of_partitions);
        let name = "millstream_group_beyond_end_records";
        let help = "Offsets between the end of a partition and the committed offset of a group that lies \
                    beyond it: consumers of the group will reset as auto.offset.reset says.";
        self.head(name, "gauge", help);
        for lag in lags.iter().filter(|lag| lag.to_end() < 0).take(PARTITIONS_MAX) {
            let (group, topic, partition) = (escaped(lag.group), lag.topic, lag.partition);
            let labels =
                format!("{{group=\"{group}\",topic=\"{topic}\",partition=\"{partition}\"}}");
            self.sample(name, &labels, -lag.to_end());
        }
    }

    fn behind(&mut self, name: &str, place: &str, all: &[(String, Behind)]) {
        let records = format!("{name}_records");
        self.head(&records, "gauge", &format!("Records {place} that a group has not read."));
        for (labels, behind) in all {
            self.sample(&records, labels, behind.records);
        }
        let seconds = format!("{name}_seconds");
        self.head(&seconds, "gauge", &format!("Age of the oldest of these records {place}."));
        for (labels, behind) in all {
            if let Some(age) = behind.seconds {
                self.sample(&seconds, labels, age);
            }
        }
    }
}
