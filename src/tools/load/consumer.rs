//! A consumer that behaves like Kafka's clients: one fetch in flight per leader, in a fetch session
//! (KIP-227) so that requests list only changed partitions.

use core::ops::RangeInclusive;
use core::time::Duration;

use super::aborted::AbortedFilter;
use super::link::Request;
use super::observed::{Amount, Fault, Observed, Window};
use super::template::STAMP_BYTES;
use super::topology::Topic;
use crate::protocol::messages::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData,
};
use crate::protocol::{Array, ErrorCode, Writer, write_request};
use crate::record::{Batch, Batches, Codec};
use crate::types::{ColdSort as _, Instant, Offset};

pub(super) const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Settings shared by all consumers.
#[derive(Debug)]
pub(super) struct ConsumerRules {
    pub(super) fetch: super::FetchShape,
    /// Average record size, used to estimate the bytes of compressed batches without decompressing
    /// them.
    pub(super) record_bytes: f64,
    pub(super) read_committed: bool,
    /// If set, a consumer that reaches the end of the log starts again from its initial position.
    /// Used in runs without producers.
    pub(super) again: bool,
    /// The start of the warm-up.
    pub(super) start: Instant,
    pub(super) window: Window,
}

/// A partition that a group has given to a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AssignedPartition {
    pub partition: i32,
    pub position: Offset,
    /// The group has received the records before this offset, so they are not measured again.
    pub received_end: Offset,
}

/// A consumer's state for one partition.
#[derive(Clone, Copy, Debug)]
struct Reading {
    partition: i32,
    position: Offset,
    /// The initial position.
    from: Offset,
    received_end: Offset,
    /// Index of the partition's leader in [`Consumer::nodes`].
    node: Option<usize>,
    /// True if the fetch session lacks the current position, so the next request must include it.
    is_news: bool,
    /// True after OFFSET_OUT_OF_RANGE, until `seek` provides a new position.
    is_lost: bool,
}

/// A node that leads some of the partitions.
#[derive(Debug)]
struct Node {
    id: i32,
    session: i32,
    /// The fetch session epoch. Zero requests a new session.
    epoch: i32,
    /// End of the backoff after an error response.
    paused_until: Instant,
    /// True if the pending fetch is for an earlier assignment.
    is_outdated: bool,
}

/// A consumer of partitions of one topic.
#[derive(Debug)]
pub(super) struct Consumer {
    pub(super) topic: usize,
    partitions: Vec<Reading>,
    nodes: Vec<Node>,
}

impl Consumer {
    pub(super) fn new(topic: usize, partitions: &[(i32, Offset)]) -> Self {
        let mut consumer = Self { topic, partitions: Vec::new(), nodes: Vec::new() };
        consumer.assign(partitions.iter().map(|&(partition, position)| AssignedPartition {
            partition,
            position,
            received_end: Offset::ZERO,
        }));
        consumer
    }

    /// Replaces the partitions. [`Consumer::lead`] must follow.
    pub(super) fn assign(&mut self, partitions: impl Iterator<Item = AssignedPartition>) {
        let reading = |AssignedPartition { partition, position, received_end }| Reading {
            partition,
            position,
            from: position,
            received_end,
            node: None,
            is_news: true,
            is_lost: false,
        };
        self.partitions = partitions.map(reading).collect();
        self.partitions.cold_sort_by_key(|reading| reading.partition);
        for node in &mut self.nodes {
            (node.epoch, node.is_outdated) = (0, true);
        }
    }

    pub(super) fn assignment(&self) -> Vec<AssignedPartition> {
        let assigned = |it: &Reading| AssignedPartition {
            partition: it.partition,
            position: it.position,
            received_end: it.received_end.max(it.position),
        };
        self.partitions.iter().map(assigned).collect()
    }

    pub(super) fn nodes_len(&self) -> usize {
        self.nodes.len()
    }

    /// Updates the partition leaders. Returns the ids of the nodes not seen before.
    pub(super) fn lead(&mut self, topic: &Topic) -> Vec<i32> {
        let mut new = Vec::new();
        for reading in &mut self.partitions {
            let leader = topic.leaders.get(reading.partition as usize).copied().unwrap_or(-1);
            let node = (leader >= 0).then(|| {
                let known = self.nodes.iter().position(|node| node.id == leader);
                known.unwrap_or_else(|| {
                    let paused_until = Instant::new(0);
                    self.nodes.push(Node {
                        id: leader,
                        session: 0,
                        epoch: 0,
                        paused_until,
                        is_outdated: false,
                    });
                    new.push(leader);
                    self.nodes.len() - 1
                })
            });
            if reading.node != node {
                // Restart the fetch sessions of both the old and the new leader.
                for node in [reading.node, node].into_iter().flatten() {
                    self.nodes[node].epoch = 0;
                }
                reading.node = node;
            }
        }
        new
    }

    /// Returns the earliest time for the next fetch from a node, or `None` if it leads no readable
    /// partition.
    pub(super) fn next_at(&self, node: usize) -> Option<Instant> {
        let reads = |reading: &Reading| reading.node == Some(node) && !reading.is_lost;
        self.partitions.iter().any(reads).then(|| self.nodes[node].paused_until)
    }

    /// Encodes the next fetch request for a node into the empty `frame`.
    pub(super) fn request(
        &mut self,
        mut frame: Writer,
        node: usize,
        topic: &Topic,
        rules: &ConsumerRules,
        version: i16,
        (correlation, now): (i32, Instant),
    ) -> Request {
        self.nodes[node].is_outdated = false;
        let Node { session, epoch, .. } = self.nodes[node];
        let mut partitions = Vec::new();
        for reading in &mut self.partitions {
            if reading.node != Some(node) || reading.is_lost || (epoch > 0 && !reading.is_news) {
                continue;
            }
            reading.is_news = false;
            partitions.push(FetchPartition {
                partition: reading.partition,
                current_leader_epoch: -1,
                fetch_offset: reading.position.get(),
                partition_max_bytes: rules.fetch.partition_bytes_max,
                ..Default::default()
            });
        }
        let topics = [FetchTopic {
            topic: &topic.name,
            topic_id: topic.id,
            partitions: Array::new(&partitions),
        }];
        let topics = if partitions.is_empty() { &topics[..0] } else { &topics };
        let request = FetchRequest {
            replica_id: -1,
            max_wait_ms: rules.fetch.wait.as_millis() as i32,
            min_bytes: rules.fetch.bytes_min,
            max_bytes: rules.fetch.bytes_max,
            isolation_level: rules.read_committed.into(),
            session_id: session,
            session_epoch: epoch,
            topics: Array::new(topics),
            ..Default::default()
        };
        write_request(&mut frame, correlation, Some(super::CLIENT_ID), version, &request)
            .expect("names are far below the limits");
        Request { frame, batches: Vec::new(), correlation, is_answered: true, made_at: now }
    }

    /// Handles a fetch response. Returns true if leaders may have changed.
    pub(super) fn answered(
        &mut self,
        node: usize,
        response: &FetchResponse<'_>,
        now: Instant,
        rules: &ConsumerRules,
        observed: &mut Observed,
    ) -> bool {
        if response.error_code != 0 {
            // A lost session does not count as an error: brokers evict sessions when they have too
            // many.
            let session_ended = matches!(
                ErrorCode::from_code(response.error_code),
                Some(ErrorCode::FetchSessionIdNotFound | ErrorCode::InvalidFetchSessionEpoch)
            );
            if !session_ended {
                observed.fault(Fault::Refused(response.error_code));
                self.nodes[node].paused_until = now.after(RETRY_AFTER);
            }
            self.disconnected(node);
            return !session_ended;
        }
        let session = &mut self.nodes[node];
        session.session = response.session_id;
        if session.is_outdated {
            return false;
        }
        session.epoch = if response.session_id == 0 { 0 } else { session.epoch % i32::MAX + 1 };
        let mut moved = false;
        for data in response.responses.iter().flat_map(|topic| topic.partitions) {
            let index = data.partition_index;
            let found = self.partitions.binary_search_by_key(&index, |reading| reading.partition);
            let Ok(at) = found else { continue };
            let reading = &mut self.partitions[at];
            if data.error_code == 0 {
                read(reading, &data, now, rules, observed);
                continue;
            }
            observed.fault(Fault::Refused(data.error_code));
            self.nodes[node].paused_until = now.after(RETRY_AFTER);
            reading.is_news = true;
            reading.is_lost =
                ErrorCode::from_code(data.error_code) == Some(ErrorCode::OffsetOutOfRange);
            moved = true;
        }
        moved
    }

    /// Resets the fetch session with a node.
    pub(super) fn disconnected(&mut self, node: usize) {
        (self.nodes[node].session, self.nodes[node].epoch) = (0, 0);
    }

    /// Returns the partitions whose position is out of range.
    pub(super) fn lost(&self) -> Vec<i32> {
        let lost = self.partitions.iter().filter(|reading| reading.is_lost);
        lost.map(|reading| reading.partition).collect()
    }

    /// Sets a new position for a partition.
    pub(super) fn seek(&mut self, partition: i32, position: Offset) {
        for reading in
            self.partitions.iter_mut().filter(|it| it.partition == partition && it.is_lost)
        {
            reading.received_end = Offset::ZERO;
            (reading.position, reading.from) = (position, position);
            (reading.is_news, reading.is_lost) = (true, false);
        }
    }
}

fn read(
    reading: &mut Reading,
    data: &PartitionData<'_>,
    now: Instant,
    rules: &ConsumerRules,
    observed: &mut Observed,
) {
    let mut aborted = AbortedFilter::new(data);
    for batch in Batches::new(data.records.map_or(&[][..], |records| records.bytes())) {
        let header = batch.header();
        let is_hidden = aborted.hides(header);
        // Skip batches already read. A batch may start before the position, so test where it ends.
        if header.next_offset() > reading.position {
            (reading.position, reading.is_news) = (header.next_offset(), true);
            if !is_hidden && reading.position <= reading.received_end {
                observed.read_again += u64::from(header.record_count.unsigned_abs());
            } else if !is_hidden {
                observe(
                    &batch,
                    header.base_offset.get()..=header.last_offset().get(),
                    now,
                    rules,
                    observed,
                );
            }
        }
    }
    let end = if rules.read_committed { data.last_stable_offset } else { data.high_watermark };
    let is_at_end = reading.position.get() >= end;
    if rules.again && is_at_end && reading.position > reading.from {
        (reading.position, reading.is_news) = (reading.from, true);
    }
}

/// Records the size and end-to-end latencies of a batch's records at `offsets`. Records that are
/// compressed or too small to carry their due time use the batch's millisecond timestamp instead.
pub(super) fn observe(
    batch: &Batch<'_>,
    offsets: RangeInclusive<i64>,
    now: Instant,
    rules: &ConsumerRules,
    observed: &mut Observed,
) {
    let header = batch.header();
    let of_header =
        Instant::new((header.base_timestamp.get().max(0) as u64).saturating_mul(1_000_000));
    let count = offsets.end().abs_diff(*offsets.start()).saturating_add(1);
    let records = u64::from(header.record_count.unsigned_abs()).min(count);
    if of_header >= rules.start {
        observed.consumed_new += records;
        observed.longest_end_to_end = observed.longest_end_to_end.max((now.since(of_header), now));
    }
    let mut latency = |due: Instant, count: u64| {
        if count > 0 && rules.window.contains(due) {
            observed.of_phase(due).end_to_end.record_wait(due, now, count);
        }
    };
    let mut scratch = Vec::new();
    if header.attributes.codec() != Ok(Codec::None) {
        latency(of_header, records);
        let bytes = (records as f64 * rules.record_bytes) as u64;
        observed.consumed += Amount { records, bytes };
        return;
    }
    let Ok(records) = batch.records(0, &mut scratch) else { return };
    let mut amount = Amount::default();
    // Consecutive records with the same due time share one histogram update.
    let (mut due, mut alike) = (of_header, 0);
    for record in records.map_while(Result::ok).filter(|it| offsets.contains(&it.offset.get())) {
        let value = record.value.unwrap_or_default();
        amount +=
            Amount { records: 1, bytes: (value.len() + record.key.map_or(0, <[u8]>::len)) as u64 };
        let stamp = value.first_chunk::<STAMP_BYTES>();
        let of_record = stamp.map_or(of_header, |it| Instant::new(u64::from_be_bytes(*it)));
        if of_record != due {
            latency(due, alike);
            (due, alike) = (of_record, 0);
        }
        alike += 1;
    }
    latency(due, alike);
    observed.consumed += amount;
}
