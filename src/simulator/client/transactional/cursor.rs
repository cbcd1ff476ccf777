//! Reads one partition with `read_committed`, and drops aborted batches by the rules of Kafka's
//! consumer.

use std::collections::BTreeSet;

use super::succeeded;
use crate::check::index::AwaitedMarkers;
use crate::check::isolated;
use crate::check::stable::{self, StableBounds};
use crate::client::View;
use crate::client::consumer::{EARLIEST, SECTION_BYTES_MAX, intact_records, take_batches};
use crate::client::scripted::{ResponseFrame, Round};
use crate::model::{Cleanup, Key, Model, identity_of};
use crate::protocol::messages::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData,
};
use crate::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use crate::protocol::{Array, ErrorCode};
use crate::record::{Batches, EndTransactionMarker};

const READ_COMMITTED: i8 = 1;
const LIST_VERSION: i16 = 7;

#[derive(Debug)]
pub(super) struct CommittedCursor {
    topic: &'static str,
    key: Key,
    pub(super) position: i64,
    /// Set if the last fetch reached the high watermark.
    pub(super) is_at_end: bool,
    is_out_of_range: bool,
    /// The bounds that were known when the pending fetch was sent.
    known_stable: StableBounds,
    awaited: AwaitedMarkers,
}

impl CommittedCursor {
    pub(super) fn new(topic: &'static str, key: Key, position: i64) -> Self {
        let awaited = AwaitedMarkers::default();
        Self {
            topic,
            key,
            position,
            is_at_end: false,
            is_out_of_range: false,
            known_stable: StableBounds::default(),
            awaited,
        }
    }

    pub(super) fn seek(&mut self, position: i64) {
        *self = Self::new(self.topic, self.key, position);
    }

    pub(super) fn ask(&mut self, view: &mut View<'_>, round: &mut Round) {
        if self.is_out_of_range {
            return self.ask_start(round);
        }
        self.known_stable =
            view.model.transactions.stable.get(&self.key).copied().unwrap_or_default();
        let partitions = [FetchPartition {
            partition: self.key.1,
            fetch_offset: self.position,
            partition_max_bytes: 500 << view.prng.below(8),
            ..Default::default()
        }];
        let partitions = Array::new(&partitions);
        let topics = [FetchTopic { topic: self.topic, topic_id: self.key.0, partitions }];
        let request = FetchRequest {
            replica_id: -1,
            isolation_level: READ_COMMITTED,
            max_wait_ms: view.prng.below(3) as i32,
            min_bytes: 1,
            session_epoch: -1,
            topics: Array::new(&topics),
            ..Default::default()
        };
        round.send(5 + view.prng.below(14) as i16, &request);
    }

    fn ask_start(&self, round: &mut Round) {
        let partitions = [ListOffsetsPartition {
            partition_index: self.key.1,
            timestamp: EARLIEST,
            ..Default::default()
        }];
        let topics = [ListOffsetsTopic { name: self.topic, partitions: Array::new(&partitions) }];
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level: READ_COMMITTED,
            topics: Array::new(&topics),
            ..Default::default()
        };
        round.send(LIST_VERSION, &request);
    }

    /// Handles a response. Returns the offsets of the records that an application would see.
    pub(super) fn answered(
        &mut self,
        view: &mut View<'_>,
        frame: &ResponseFrame<'_>,
    ) -> Result<Vec<i64>, String> {
        if self.is_out_of_range {
            let response: ListOffsetsResponse<'_> = frame.decode()?;
            for start in response.topics.iter().flat_map(|topic| topic.partitions) {
                if succeeded("ListOffsets", start.error_code)? {
                    self.seek(start.offset.max(self.position));
                }
            }
            return Ok(Vec::new());
        }
        let response: FetchResponse<'_> = frame.decode()?;
        let data = response.responses.iter().flat_map(|topic| topic.partitions).next();
        let data = data.ok_or("no partition in a response")?;
        self.is_out_of_range = data.error_code == ErrorCode::OffsetOutOfRange.code()
            && view.model.cleanup.moves_starts();
        if self.is_out_of_range || !succeeded("Fetch", data.error_code)? {
            return Ok(Vec::new());
        }
        let (key, from) = (self.key, self.position);
        // Ignore a response whose high watermark is below one seen earlier. That is legal in a
        // cluster: a new leader's high watermark lags until its followers have fetched.
        let highest = view.model.transactions.high_watermarks.entry(key).or_default();
        *highest = data.high_watermark.max(*highest);
        if data.high_watermark < *highest && view.model.cluster.is_some() {
            return Ok(Vec::new());
        }
        take_batches(view, key, &data, &mut self.position)?;
        let model = &mut *view.model;
        let read_to = if self.position > from { self.position } else { 0 };
        let known = self.known_stable.lowest(&data, model.cluster.is_some());
        let result = stable::check(&mut model.transactions, key, &data, known, read_to);
        model.judge("stable", result);
        if model.cleanup == Cleanup::CompactionAndExpiry {
            // Stop expecting markers for the batches of earlier fetches: compaction may have
            // removed those batches, and then their markers, in the meantime.
            self.awaited = AwaitedMarkers::default();
        }
        let shown = self.filter(model, &data, from);
        isolated::passed(model, key, from..self.position, &shown);
        self.is_at_end = self.position >= data.high_watermark;
        if self.is_at_end {
            judge_index(model, key, self.awaited.check_end());
        }
        Ok(shown)
    }

    fn filter(&mut self, model: &mut Model, data: &PartitionData<'_>, from: i64) -> Vec<i64> {
        let listed = data.aborted_transactions.into_iter().flatten();
        let mut listed: BTreeSet<_> = listed.map(|it| (it.first_offset, it.producer_id)).collect();
        let (mut aborting, mut shown, mut scratch) = (BTreeSet::new(), Vec::new(), Vec::new());
        for batch in Batches::new(intact_records(model, data)) {
            let header = *batch.header();
            let producer = header.producer_id.get();
            let begun = listed.extract_if(..=(header.last_offset().get(), i64::MAX), |_| true);
            aborting.extend(begun.map(|(_, producer)| producer));
            let is_hidden = header.attributes.is_transactional() && aborting.contains(&producer);
            // Errors can be ignored here: `take_batches` has already decoded these records.
            let records = batch.records(SECTION_BYTES_MAX, &mut scratch).into_iter().flatten();
            for record in records.flatten() {
                let offset = record.offset.get();
                if header.attributes.is_control() {
                    let marker = EndTransactionMarker::from_record(&record).expect("a marker");
                    if !marker.committed {
                        aborting.remove(&producer);
                    }
                    let epochs = &mut model.transactions.coordinator_epochs;
                    epochs.insert(producer, marker.coordinator_epoch);
                    let result = self.awaited.marker(producer, offset, marker.committed);
                    judge_index(model, self.key, result);
                } else if let Some(identity) = identity_of(&record).filter(|_| offset >= from) {
                    isolated::received(model, self.key, offset, identity, is_hidden);
                    if header.attributes.is_transactional() {
                        let result = self.awaited.batch(producer, offset, is_hidden);
                        judge_index(model, self.key, result);
                    }
                    shown.extend((!is_hidden).then_some(offset));
                }
            }
        }
        shown
    }
}

fn judge_index(model: &mut Model, key: Key, result: Result<(), String>) {
    model.judge("index", result.map_err(|what| format!("{key:?}: {what}")));
}
