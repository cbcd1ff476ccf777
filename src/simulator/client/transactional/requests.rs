//! The requests of transactional clients, for transaction versions 1 and 2 (KIP-890).

use super::{INPUT, succeeded};
use crate::check::pending;
use crate::client::View;
use crate::client::scripted::{ResponseFrame, Round};
use crate::prng::Prng;
use crate::protocol::messages::add_offsets_to_txn::AddOffsetsToTxnRequest;
use crate::protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic,
};
use crate::protocol::messages::end_txn::EndTxnRequest;
use crate::protocol::messages::init_producer_id::InitProducerIdRequest;
use crate::protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use crate::protocol::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestTopic, OffsetFetchResponse,
};
use crate::protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use crate::protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use crate::protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use crate::protocol::{Array, ErrorCode, Records};

/// A topic's name and a partition's index.
pub(super) type NamedPartition = (&'static str, i32);

/// The producer id and epoch of a producer that has none.
pub(super) const NO_PRODUCER: (i64, i16) = (-1, -1);
const OFFSETS_VERSION: i16 = 7;

/// The identity that a producer sends with each request.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProducerSession {
    /// The transactional id, which is also the group id.
    pub(super) id: &'static str,
    pub(super) producer: (i64, i16),
    /// The version of EndTxn, from which the versions of the other requests are derived.
    version: i16,
}

impl ProducerSession {
    pub(super) fn new(id: &'static str, prng: &mut Prng) -> Self {
        Self { id, producer: NO_PRODUCER, version: prng.below(10).min(5) as i16 }
    }

    /// Whether the producer uses transaction version 2 (KIP-890).
    pub(super) fn is_v2(self) -> bool {
        self.version == 5
    }

    pub(super) fn initialize(self, round: &mut Round, timeout_millis: u64) {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.id),
            transaction_timeout_ms: timeout_millis as i32,
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
        };
        let version_min = if self.producer == NO_PRODUCER { 0 } else { 3 };
        round.send(self.version.max(version_min), &request);
    }

    pub(super) fn add_partition(self, round: &mut Round, (name, index): NamedPartition) {
        let partitions = [index];
        let topics = [AddPartitionsToTxnTopic { name, partitions: Array::new(&partitions) }];
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id,
            v3_and_below_producer_id: self.producer.0,
            v3_and_below_producer_epoch: self.producer.1,
            v3_and_below_topics: Array::new(&topics),
            ..Default::default()
        };
        round.send(self.version.min(3), &request);
    }

    pub(super) fn produce(self, round: &mut Round, (name, index): NamedPartition, batch: &[u8]) {
        let partitions = [PartitionProduceData { index, records: Some(Records::Bytes(batch)) }];
        let partition_data = Array::new(&partitions);
        let topics = [TopicProduceData { name, partition_data, ..Default::default() }];
        let request = ProduceRequest {
            transactional_id: Some(self.id),
            acks: -1,
            timeout_ms: 30_000,
            topic_data: Array::new(&topics),
            ..Default::default()
        };
        round.send(self.version + 7, &request);
    }

    pub(super) fn add_group(self, round: &mut Round) {
        let (producer_id, producer_epoch) = self.producer;
        let request = AddOffsetsToTxnRequest {
            transactional_id: self.id,
            producer_id,
            producer_epoch,
            group_id: self.id,
        };
        round.send(self.version, &request);
    }

    pub(super) fn commit_offset(self, round: &mut Round, offset: i64, metadata: &str) {
        let partitions = [TxnOffsetCommitRequestPartition {
            committed_offset: offset,
            committed_metadata: Some(metadata),
            ..Default::default()
        }];
        let partitions = Array::new(&partitions);
        let topics =
            [TxnOffsetCommitRequestTopic { name: INPUT, partitions, ..Default::default() }];
        let request = TxnOffsetCommitRequest {
            transactional_id: self.id,
            group_id: self.id,
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
            topics: Array::new(&topics),
            ..Default::default()
        };
        round.send(self.version, &request);
    }

    pub(super) fn commit_plain_offset(self, round: &mut Round, offset: i64, metadata: &str) {
        let partitions = [OffsetCommitRequestPartition {
            committed_offset: offset,
            committed_metadata: Some(metadata),
            ..Default::default()
        }];
        let partitions = Array::new(&partitions);
        let topics = [OffsetCommitRequestTopic { name: INPUT, partitions, ..Default::default() }];
        let topics = Array::new(&topics);
        let request = OffsetCommitRequest { group_id: self.id, topics, ..Default::default() };
        round.send(OFFSETS_VERSION, &request);
    }

    pub(super) fn end(self, round: &mut Round, committed: bool) {
        let (producer_id, producer_epoch) = self.producer;
        let request =
            EndTxnRequest { transactional_id: self.id, producer_id, producer_epoch, committed };
        round.send(self.version, &request);
    }

    /// Sends the WriteTxnMarkers request with which a coordinator would end this epoch's
    /// transaction under transaction version 2.
    pub(super) fn write_marker(
        self,
        round: &mut Round,
        (name, index): NamedPartition,
        committed: bool,
        coordinator_epoch: i32,
    ) {
        let indexes = [index];
        let topics = [WritableTxnMarkerTopic { name, partition_indexes: Array::new(&indexes) }];
        let markers = [WritableTxnMarker {
            producer_id: self.producer.0,
            producer_epoch: self.producer.1 + 1,
            transaction_result: committed,
            topics: Array::new(&topics),
            coordinator_epoch,
            transaction_version: 2,
        }];
        round.send(2, &WriteTxnMarkersRequest { markers: Array::new(&markers) });
    }
}

pub(super) fn fetch_offset(round: &mut Round, group_id: &str, require_stable: bool) {
    let indexes = [0];
    let topics = [OffsetFetchRequestTopic { name: INPUT, partition_indexes: Array::new(&indexes) }];
    let topics = Some(Array::new(&topics));
    let request = OffsetFetchRequest { group_id, topics, require_stable, ..Default::default() };
    round.send(OFFSETS_VERSION, &request);
}

/// Checks the response to [`fetch_offset`]. Returns the offset, or none if the client has to retry.
pub(super) fn offset_fetched(
    view: &mut View<'_>,
    frame: &ResponseFrame<'_>,
    group: &'static str,
    require_stable: bool,
) -> Result<Option<i64>, String> {
    let response: OffsetFetchResponse<'_> = frame.decode()?;
    if !succeeded("OffsetFetch", response.error_code)? {
        return Ok(None);
    }
    let found = response.topics.iter().flat_map(|topic| topic.partitions).next();
    let found = found.ok_or("no partition in a response")?;
    let is_unstable = found.error_code == ErrorCode::UnstableOffsetCommit.code();
    view.model.transactions.counts.unstable += u64::from(is_unstable);
    if !succeeded("OffsetFetch", found.error_code)? {
        return Ok(None);
    }
    let shown = (found.committed_offset, found.metadata.unwrap_or_default());
    let result = pending::check(view.model, group, shown, frame.sent, require_stable);
    view.model.judge("pending", result);
    Ok(Some(found.committed_offset))
}
