//! Finds the times at which the records at some offsets were written.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use super::fetcher::{answered, send};
use super::{ClientError, Cluster, FetchLimits, IndexedPartition, Span, TopicInfo, grouped};
use crate::load::AbortedFilter;
use crate::protocol::ErrorCode::{self, KafkaStorageError, OffsetOutOfRange};
use crate::protocol::messages::fetch::{FetchResponse, PartitionData};
use crate::record::Batches;
use crate::types::{CollectTree as _, Offset, Timestamp};

/// A search fetches this much at first, and four times as much after each fetch without a result.
const PARTITION_BYTES_FIRST: i32 = 4 << 10;
const PARTITION_BYTES_MAX: i32 = 8 << 20;
const RESPONSE_BYTES_MAX: i32 = 16 << 20;
/// After this many fetches of markers and aborted records, the last of those gives the timestamp.
const FETCHES_MAX: u32 = 10;
/// Stands for an offset with no readable record after it yet. Its age is zero.
const NOT_WRITTEN_YET: Timestamp = Timestamp::new(i64::MAX);

/// Passes through the wanted offsets of one partition in ascending order.
struct TimestampSearch {
    wanted: BTreeSet<Offset>,
    found: Vec<(Offset, Timestamp)>,
    position: Offset,
    /// Only a `read_committed` fetch lists the aborted transactions, but it ends at an open one.
    is_stable: bool,
    bytes: i32,
    fetches: u32,
    skipped: Option<Timestamp>,
}

impl TimestampSearch {
    fn new(offsets: Vec<Offset>) -> Self {
        let wanted: BTreeSet<_> = offsets.into_iter().collect_tree();
        Self {
            position: wanted.first().copied().unwrap_or_default(),
            wanted,
            found: Vec::new(),
            is_stable: true,
            bytes: PARTITION_BYTES_FIRST,
            fetches: 0,
            skipped: None,
        }
    }

    /// Ends the search for the offsets before `end`.
    fn settle(&mut self, end: Offset, timestamp: Option<Timestamp>) {
        while let Some(offset) = self.wanted.first().copied().filter(|it| *it < end) {
            self.wanted.remove(&offset);
            self.found.extend(timestamp.map(|it| (offset, it)));
            (self.bytes, self.fetches, self.skipped) = (PARTITION_BYTES_FIRST, 0, None);
        }
    }

    /// A broker returns a batch above the byte limit only for the first partition of a fetch.
    fn take(&mut self, data: &PartitionData<'_>, is_first: bool, includes_open: bool) {
        let asked = self.position;
        self.bytes = (self.bytes * 4).min(PARTITION_BYTES_MAX);
        let mut aborted = AbortedFilter::new(data);
        let mut batches = Batches::new(data.records.map_or(&[][..], |it| it.bytes())).peekable();
        self.fetches += u32::from(is_first || batches.peek().is_some());
        for batch in batches {
            let header = batch.header();
            self.position = self.position.max(header.next_offset());
            match !aborted.hides(header) && header.record_count > 0 {
                true => self.settle(header.next_offset(), Some(header.first_timestamp())),
                false => self.skipped = Some(header.first_timestamp()),
            }
        }
        let has_open = self.position.get() >= data.last_stable_offset;
        // A deleted or tiered offset may fail while later ones are readable.
        if let Some(OffsetOutOfRange | KafkaStorageError) = ErrorCode::from_code(data.error_code) {
            self.settle(asked.plus(1), None);
        } else if data.error_code != 0 {
            self.wanted.clear();
        } else if self.position.get() >= data.high_watermark || has_open && !includes_open {
            self.settle(Offset::new(i64::MAX), Some(NOT_WRITTEN_YET));
        } else if self.fetches >= FETCHES_MAX {
            self.settle(self.position.plus(1), self.skipped);
        }
        self.position = self.wanted.first().map_or(self.position, |it| self.position.max(*it));
        self.is_stable = data.error_code != 0 || self.position.get() < data.last_stable_offset;
    }
}

/// Returns the timestamp of the first record at or after each offset, taken from its batch header.
/// Each leader is asked about many partitions at once.
///
/// Markers and aborted records are skipped. If no other record follows, the timestamp is in the far
/// future. Offsets that cannot be read are omitted.
///
/// # Errors
///
/// Fails if a leader is unknown or does not respond.
pub fn timestamps(
    cluster: &mut Cluster,
    topics: &[TopicInfo],
    records: impl IntoIterator<Item = (IndexedPartition, Offset)>,
) -> Result<BTreeMap<(IndexedPartition, Offset), Timestamp>, ClientError> {
    let searches = grouped(records).into_iter().map(|(id, all)| (id, TimestampSearch::new(all)));
    let (mut searches, reads_committed) = (searches.collect_tree(), cluster.reads_committed());
    let searched = search(cluster, topics, &mut searches, !reads_committed);
    cluster.set_read_committed(reads_committed);
    searched?;
    let found = searches.into_iter().flat_map(|(id, search)| {
        search.found.into_iter().map(move |(offset, timestamp)| ((id, offset), timestamp))
    });
    Ok(found.collect_tree())
}

fn search(
    cluster: &mut Cluster,
    topics: &[TopicInfo],
    searches: &mut BTreeMap<IndexedPartition, TimestampSearch>,
    includes_open: bool,
) -> Result<(), ClientError> {
    loop {
        let open = searches.iter().filter(|(_, it)| !it.wanted.is_empty());
        let alike = grouped(open.map(|(&(topic, partition), it)| {
            let span = Span { topic, partition, position: it.position, end: None };
            ((topics[topic].leader(partition), it.is_stable, it.bytes), span)
        }));
        if alike.is_empty() {
            return Ok(());
        }
        for ((leader, is_stable, partition_bytes), spans) in alike {
            cluster.set_read_committed(is_stable);
            let limits =
                FetchLimits { partition_bytes, ..FetchLimits::of_response(RESPONSE_BYTES_MAX) };
            for spans in spans.chunks((RESPONSE_BYTES_MAX / partition_bytes) as usize) {
                let pending = send(cluster, topics, leader, (spans, None), Duration::ZERO, limits)?;
                let answer = cluster.node(leader)?.receive(pending)?;
                let response: FetchResponse<'_> = answer.decode()?;
                let all = answered(&response, spans.iter().map(|it| (it.topic, &topics[it.topic])));
                let all: BTreeMap<_, _> =
                    all.into_iter().map(|(at, it)| ((at, it.partition_index), it)).collect_tree();
                for (at, span) in spans.iter().enumerate() {
                    let id = (span.topic, span.partition);
                    let search = searches.get_mut(&id).expect("it has made the span");
                    match all.get(&id) {
                        Some(data) => search.take(data, at == 0, includes_open),
                        // Kafka throttles a fetch by an empty response, and delays the next one.
                        None if response.throttle_time_ms > 0 && search.fetches < FETCHES_MAX => {
                            search.fetches += 1
                        }
                        None => search.wanted.clear(),
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_offset_leaves_the_later_ones_to_be_searched() {
        for (error, left) in
            [(KafkaStorageError, 1), (OffsetOutOfRange, 1), (ErrorCode::NotLeaderOrFollower, 0)]
        {
            let mut search = TimestampSearch::new(vec![Offset::new(90), Offset::new(5)]);
            let data = PartitionData { error_code: error.code(), ..Default::default() };
            search.take(&data, true, true);
            assert_eq!((search.wanted.len(), search.found.len()), (left, 0), "{error:?}");
            assert!(left == 0 || search.position == Offset::new(90));
        }
    }
}
