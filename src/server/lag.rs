//! Consumer lag: the groups' committed offsets compared with the high watermarks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::observer::{CoreReport, Observer, Timestamps};
use crate::types::{
    Address, ColdSort as _, CollectTree as _, Offset, PartitionIndex, Timestamp, TopicPartition,
    Uuid,
};

/// Limit on record timestamps looked up per scrape. Partitions with the largest lag come first.
const RECORDS_MAX: usize = 10_000;
/// Timeout for the timestamp lookups that give consumer lag in seconds. Late results are omitted.
const LOOKUP_PATIENCE: Duration = Duration::from_secs(2);

/// The topic id, log start offset and high watermark of a partition.
type LogExtent = (Uuid, Offset, Offset);
/// A query for other nodes: by topic, the partitions that those nodes lead and the offsets that
/// groups have committed in them.
pub type RemoteQuestion<'a> = BTreeMap<&'a str, BTreeSet<(PartitionIndex, Offset)>>;
/// A function that queries the partition leaders, given the address of one broker and an
/// approximate timeout.
pub type AskLeaders = fn(&Address, &RemoteQuestion<'_>, Duration) -> RemoteLogs;

/// Offsets and timestamps of partitions that other nodes lead.
#[derive(Debug, Default)]
pub struct RemoteLogs {
    pub extents: BTreeMap<(String, PartitionIndex), LogExtent>,
    pub timestamps: Timestamps,
}

impl RemoteLogs {
    /// Asks other nodes for the offsets and timestamps of the partitions that they lead. A local
    /// follower's high watermark cannot be used instead, since it may lag far behind.
    fn gather(reports: &[Arc<CoreReport>], ask: AskLeaders, patience: Duration) -> Self {
        let own = reports.first().and_then(|it| it.shard.cluster.as_ref()?.own_address.as_ref());
        let Some(own) = own else { return Self::default() };
        let (here, mut question) = (led_here(reports), RemoteQuestion::new());
        let groups = reports.iter().flat_map(|report| &report.shard.groups);
        for (topic, committed) in groups.flat_map(|group| &group.committed) {
            for (index, offset) in committed.iter().filter(|it| !here.contains_key(&(topic, it.0)))
            {
                question.entry(topic).or_default().insert((*index, *offset));
            }
        }
        ask(own, &question, patience)
    }
}

fn led_here(reports: &[Arc<CoreReport>]) -> BTreeMap<(&str, PartitionIndex), LogExtent> {
    let led = reports.iter().flat_map(|report| &report.shard.partitions).filter(|it| it.is_leader);
    led.map(|it| {
        ((&*it.topic.name, it.partition), (it.topic.id, it.log_start_offset, it.high_watermark))
    })
    .collect_tree()
}

/// A group's lag in one partition. Ordered by group, topic and partition.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Lag<'a> {
    pub(super) group: &'a str,
    pub(super) topic: &'a str,
    pub(super) partition: PartitionIndex,
    /// Number of unread records.
    pub(super) records: i64,
    /// The partition and the committed offset.
    next: (TopicPartition, Offset),
    /// The high watermark.
    end: Offset,
}

impl<'a> Lag<'a> {
    /// All lags, with the timestamps that give their seconds.
    pub(super) fn measure(
        observer: &Observer,
        reports: &'a [Arc<CoreReport>],
        leaders: AskLeaders,
    ) -> (Vec<Self>, Timestamps) {
        let remote = RemoteLogs::gather(reports, leaders, LOOKUP_PATIENCE);
        let lags = Self::all(reports, &remote);
        let mut timestamps = observer.timestamps(&unread(&lags), LOOKUP_PATIENCE);
        timestamps.extend(remote.timestamps);
        (lags, timestamps)
    }

    /// The lag of every group in every partition for which it has committed an offset.
    fn all(reports: &'a [Arc<CoreReport>], remote: &RemoteLogs) -> Vec<Self> {
        let mut partitions = led_here(reports);
        let elsewhere = remote.extents.iter();
        partitions.extend(elsewhere.map(|((topic, index), log)| ((topic.as_str(), *index), *log)));
        let mut lags = Vec::new();
        for group in reports.iter().flat_map(|report| &report.shard.groups) {
            for (topic, committed) in &group.committed {
                lags.extend(committed.iter().filter_map(|(partition, offset)| {
                    let (topic_id, start, end) = *partitions.get(&(topic, *partition))?;
                    let id = TopicPartition { topic: topic_id, partition: *partition };
                    Some(Self {
                        group: &group.id,
                        topic,
                        partition: *partition,
                        records: offset.lag(start, end),
                        next: (id, *offset),
                        end,
                    })
                }));
            }
        }
        lags.sort_unstable();
        lags
    }

    pub(super) fn committed(&self) -> Offset {
        self.next.1
    }

    /// The high watermark minus the committed offset, whether or not the records still exist.
    /// Negative if the committed offset is beyond the end.
    pub(super) fn to_end(&self) -> i64 {
        self.end.get().saturating_sub(self.committed().get())
    }

    /// Age in seconds of the first unread record, or zero if there is none. `None` if the age is
    /// unknown or the committed offset is beyond the end.
    pub(super) fn seconds(&self, timestamps: &Timestamps, now: Timestamp) -> Option<f64> {
        if self.to_end() < 0 {
            return None;
        }
        if self.records == 0 {
            return Some(0.0);
        }
        let millis = now.get().saturating_sub(timestamps.get(&self.next)?.get());
        Some(millis.max(0) as f64 / 1e3)
    }
}

/// The partition and offset of the first unread record of each lag, for looking up timestamps. Only
/// the `RECORDS_MAX` largest lags are included.
fn unread(lags: &[Lag<'_>]) -> Vec<(TopicPartition, Offset)> {
    let mut behind: Vec<&Lag<'_>> = lags.iter().filter(|lag| lag.records > 0).collect();
    behind.cold_sort_by_key(|lag| core::cmp::Reverse(lag.records));
    let mut records: Vec<_> = behind.iter().take(RECORDS_MAX).map(|lag| lag.next).collect();
    records.sort_unstable();
    records.dedup();
    records
}
