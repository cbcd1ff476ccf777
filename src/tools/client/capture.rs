//! Watches the traffic of a cluster: rates from end offsets, and sizes from a sample of batches.
//! It joins no group and writes nothing.

use core::ops::Range;
use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::{Duration, Instant};

use super::fetcher::fetch_now;
use super::{ClientError, Cluster, Span, TopicInfo, grouped, groups, visibility};
use crate::load::RecordSample;
use crate::protocol::Array;
use crate::protocol::messages::fetch::FetchResponse;
use crate::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use crate::record::Batches;
use crate::types::{ColdSort as _, Offset};

/// The least time between two fetches or two groups.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const STRETCH_BYTES: f64 = 64e3;
/// The most stretches that are read of one topic in one interval.
const STRETCHES_MAX: u64 = 200;
/// A prime step visits all stretches in a scattered order.
const STEP: u64 = 2_654_435_761;

#[derive(Debug)]
pub struct WatchedTopic {
    pub info: TopicInfo,
    /// The offsets that the topic gained per second, for each interval.
    pub rates: Vec<f64>,
    /// The offsets that each partition has gained.
    pub gained: BTreeMap<i32, u64>,
    pub sample: RecordSample,
    /// The number of members of each group that reads the topic.
    pub groups: Vec<usize>,
    /// The last error of a fetch.
    pub error: Option<String>,
    /// The offsets that each partition gained in the last interval.
    latest: BTreeMap<i32, Range<i64>>,
}

/// The sample of one topic and interval. It consists of stretches of equally many offsets: a sample
/// of equally many bytes would favour small records.
#[derive(Default)]
struct Sampling {
    offsets: u64,
    stretch: u64,
    stretches_read: u64,
    offsets_read: u64,
    sample: RecordSample,
}

#[derive(Debug)]
pub struct Capture {
    cluster: Cluster,
    pub topics: Vec<WatchedTopic>,
    /// A sentence for each thing that the capture could not see.
    pub gaps: BTreeSet<String>,
    counted_at: Instant,
    bytes_per_second: f64,
    /// The time from which the read rate allows the next fetch.
    next_fetch: Instant,
}

impl Capture {
    /// Begins the first interval.
    pub fn begin(cluster: Cluster, topics: Vec<TopicInfo>, bytes_per_second: f64) -> Self {
        let watched = |info| WatchedTopic {
            info,
            rates: Vec::new(),
            gained: BTreeMap::new(),
            sample: RecordSample::default(),
            groups: Vec::new(),
            error: None,
            latest: BTreeMap::new(),
        };
        let (topics, now) = (topics.into_iter().map(watched).collect(), Instant::now());
        let gaps = BTreeSet::new();
        let mut capture =
            Self { cluster, topics, gaps, counted_at: now, bytes_per_second, next_fetch: now };
        capture.count();
        capture.topics.iter_mut().for_each(|it| it.rates.clear());
        capture
    }

    /// Ends an interval, with one request to each leader. Returns the interval's length.
    pub fn count(&mut self) -> Duration {
        for it in self.topics.iter_mut().flat_map(|it| it.latest.values_mut()) {
            it.start = it.end;
        }
        if self.read_ends().is_err() {
            let fresh = self.cluster.topics().unwrap_or_default();
            for topic in &mut self.topics {
                if let Ok(at) = fresh.binary_search_by(|it| it.name.cmp(&topic.info.name)) {
                    topic.info.update(fresh[at].clone());
                }
            }
            if let Err(error) = self.read_ends() {
                self.gaps.insert(format!("some rates are too low or shifted: {}", error.cause()));
            }
        }
        let length = core::mem::replace(&mut self.counted_at, Instant::now()).elapsed();
        for topic in &mut self.topics {
            for (partition, range) in &topic.latest {
                *topic.gained.entry(*partition).or_default() += length_of(range);
            }
            let offsets: f64 = topic.latest.values().map(|it| length_of(it) as f64).sum();
            topic.rates.push(offsets / length.as_secs_f64());
        }
        length
    }

    fn read_ends(&mut self) -> Result<(), ClientError> {
        let all = self.topics.iter().enumerate().flat_map(|(topic, of)| {
            of.info.partitions.iter().map(move |it| (it.leader, (topic, it.index)))
        });
        let outcomes = grouped(all).into_iter().map(|(leader, led)| self.read_ends_at(leader, led));
        outcomes.collect::<Vec<_>>().into_iter().collect()
    }

    fn read_ends_at(&mut self, leader: i32, led: Vec<(usize, i32)>) -> Result<(), ClientError> {
        let end = |partition_index| ListOffsetsPartition {
            partition_index,
            current_leader_epoch: -1,
            timestamp: -1,
        };
        let led = grouped(led.into_iter().map(|(topic, partition)| (topic, end(partition))));
        let topics = Vec::from_iter(led.iter().map(|(topic, partitions)| ListOffsetsTopic {
            name: &self.topics[*topic].info.name,
            partitions: Array::new(partitions),
        }));
        let topics = Array::new(&topics);
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level: 0,
            topics,
            timeout_ms: 30_000,
            ..Default::default()
        };
        let (answer, mut outcome) = (self.cluster.ask_node(leader, &request)?, Ok(()));
        for topic in answer.decode::<ListOffsetsResponse<'_>>()?.topics {
            let Some(of) = self.named(topic.name) else { continue };
            for it in topic.partitions {
                match answer.check(it.error_code, || format!("offsets of {}", topic.name)) {
                    Ok(()) => {
                        of.latest.entry(it.partition_index).or_insert(it.offset..it.offset).end =
                            it.offset
                    }
                    refused => outcome = refused,
                }
            }
        }
        outcome
    }

    /// The topics are sorted by name.
    fn named(&mut self, name: &str) -> Option<&mut WatchedTopic> {
        let at = self.topics.binary_search_by(|it| it.info.name.as_str().cmp(name)).ok()?;
        self.topics.get_mut(at)
    }

    /// Reads records of the last interval, from all topics in turn, until `is_over`.
    pub fn sample(&mut self, is_over: &dyn Fn() -> bool) {
        let samplings = self.topics.iter().map(WatchedTopic::sampling).enumerate();
        let mut samplings: Vec<_> = samplings.filter(|(_, it)| it.offsets > 0).collect();
        samplings.cold_sort_by_key(|(at, it)| {
            (!self.topics[*at].sample.is_empty(), u64::MAX - it.offsets)
        });
        for _ in 0..STRETCHES_MAX {
            for (topic, of) in &mut samplings {
                let stretches = of.offsets.div_ceil(of.stretch);
                if of.stretches_read >= stretches || is_over() {
                    continue;
                }
                of.stretches_read += 1;
                let first = of.stretches_read * STEP % stretches * of.stretch;
                for (partition, range) in self.topics[*topic].locate(first, of.stretch) {
                    if let Err(error) = self.read(*topic, partition, range, of, is_over) {
                        self.topics[*topic].error = Some(error.cause());
                        of.stretches_read =
                            if error.is_denial() { stretches } else { of.stretches_read };
                    }
                }
            }
        }
        for (topic, of) in samplings.iter().filter(|(_, it)| it.offsets_read > 0) {
            self.topics[*topic]
                .sample
                .merge(&of.sample, of.offsets as f64 / of.offsets_read as f64);
        }
    }

    fn read(
        &mut self,
        topic: usize,
        partition: i32,
        mut range: Range<i64>,
        into: &mut Sampling,
        is_over: &dyn Fn() -> bool,
    ) -> Result<(), ClientError> {
        let info = &self.topics[topic].info;
        while !range.is_empty() && !is_over() {
            if let Some(wait) = self.next_fetch.checked_duration_since(Instant::now()) {
                thread::sleep(wait.min(10 * PAUSE_MIN));
                continue;
            }
            self.next_fetch = Instant::now() + PAUSE_MIN;
            let span = Span { topic: 0, partition, position: Offset::new(range.start), end: None };
            let bytes = 1.2 * length_of(&range) as f64 * into.sample.stored_bytes_per_record();
            let answer = fetch_now(
                &mut self.cluster,
                info,
                span,
                bytes.clamp(1e3, 2.0 * STRETCH_BYTES) as i32,
            );
            let answer = answer.inspect_err(|_| self.cluster.disconnect(info.leader(partition)))?;
            let response: FetchResponse<'_> = answer.decode()?;
            let Some(data) = response.responses.iter().flat_map(|it| it.partitions).next() else {
                break;
            };
            answer.check(data.error_code, || format!("could not read {}", info.name))?;
            let bytes = data.records.map_or(&[][..], |records| records.bytes());
            let due = Duration::from_secs_f64(bytes.len() as f64 / self.bytes_per_second);
            self.next_fetch += due.saturating_sub(PAUSE_MIN);
            for batch in Batches::new(bytes) {
                let own = batch.header().base_offset.get()..batch.header().next_offset().get();
                let shared = length_of(&(own.start.max(range.start)..own.end.min(range.end)));
                if shared > 0 {
                    into.sample.add(&batch, shared as f64 / length_of(&own) as f64);
                    into.offsets_read += shared;
                }
                range.start = range.start.max(own.end);
            }
            if range.start == span.position.get() {
                break;
            }
        }
        Ok(())
    }

    /// Finds the groups that have members, or have committed records of the watched time.
    pub fn find_groups(&mut self) {
        let gap = visibility::group_gap(&mut self.cluster).ok().flatten();
        self.gaps.extend(gap.map(|gap| format!("groups may be missing: {gap}")));
        let outcome = groups::list(&mut self.cluster).and_then(|listed| {
            let outcomes = listed.iter().map(|group| self.add_group(&group.id));
            outcomes.collect::<Vec<_>>().into_iter().collect::<Result<(), _>>()
        });
        self.gaps
            .extend(outcome.err().map(|error| format!("groups are missing: {}", error.cause())));
    }

    fn add_group(&mut self, id: &str) -> Result<(), ClientError> {
        thread::sleep(PAUSE_MIN);
        let group = groups::describe(&mut self.cluster, id)?;
        let mut members: BTreeMap<String, usize> = BTreeMap::new();
        for member in &group.members {
            for topic in BTreeSet::from_iter(member.partitions.iter().map(|it| &it.0)) {
                *members.entry(topic.clone()).or_default() += 1;
            }
        }
        if members.is_empty() && !group.is_share {
            for ((topic, partition), offset) in groups::committed(&mut self.cluster, id)? {
                let of = self.named(&topic);
                let first = of.and_then(|of| {
                    Some(
                        of.latest
                            .get(&partition)?
                            .end
                            .saturating_sub_unsigned(*of.gained.get(&partition)?),
                    )
                });
                members.extend(first.filter(|first| offset.get() > *first).map(|_| (topic, 1)));
            }
        }
        for (topic, count) in members {
            self.named(&topic).into_iter().for_each(|of| of.groups.push(count));
        }
        Ok(())
    }
}

/// A range is reversed after a truncation.
fn length_of(range: &Range<i64>) -> u64 {
    range.end.saturating_sub(range.start).clamp(0, 1 << 40) as u64
}

impl WatchedTopic {
    fn sampling(&self) -> Sampling {
        let offsets = self.latest.values().map(length_of).sum();
        let written = self.latest.values().filter(|it| !it.is_empty()).count().max(1) as u64;
        let known = (!self.sample.is_empty()).then(|| self.sample.stored_bytes_per_record());
        let stretch = (STRETCH_BYTES / known.unwrap_or(1e3)) as u64;
        Sampling { offsets, stretch: stretch.min(offsets / written).max(1), ..Sampling::default() }
    }

    /// Returns `count` of the last interval's offsets, after the first `skipped`.
    fn locate(&self, mut skipped: u64, mut count: u64) -> Vec<(i32, Range<i64>)> {
        let pieces = self.latest.iter().filter_map(|(partition, range)| {
            let before = skipped.min(length_of(range));
            let taken = count.min(length_of(range) - before);
            (skipped, count) = (skipped - before, count - taken);
            let start = range.start + before as i64;
            (taken > 0).then_some((*partition, start..start + taken as i64))
        });
        pieces.collect()
    }
}
