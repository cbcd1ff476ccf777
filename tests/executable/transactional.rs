//! A transactional producer that sends single requests.

use std::net::SocketAddr;

use millstream::protocol::messages::{
    add_offsets_to_txn as offsets, add_partitions_to_txn as add, describe_transactions as describe,
    end_txn, find_coordinator, init_producer_id as init, list_transactions as list, produce,
    txn_offset_commit as commit, write_txn_markers as markers,
};
use millstream::protocol::{Array, ErrorCode, Records};
use millstream::record::{BatchBuilder, BatchOptions, NewRecord, Producer};
use millstream::types::{ProducerEpoch, ProducerId, Timestamp};
use millstream_testing::client::{ask, decode, exchange, frame};
use millstream_testing::waiting::eventually;

pub const OK: ErrorCode = ErrorCode::None;

pub fn code(number: i16) -> ErrorCode {
    ErrorCode::from_code(number).unwrap()
}

/// Repeats a request while it fails with an error that clients retry.
pub fn retried(mut ask: impl FnMut() -> i16) -> ErrorCode {
    let transient = [
        ErrorCode::CoordinatorLoadInProgress,
        ErrorCode::CoordinatorNotAvailable,
        ErrorCode::NotCoordinator,
        ErrorCode::ConcurrentTransactions,
        ErrorCode::NotEnoughReplicas,
        ErrorCode::NotLeaderOrFollower,
    ];
    eventually(|| code(ask()), |code| !transient.contains(code))
}

/// Sends FindCoordinator, which creates the coordinator's internal topic.
fn find(address: SocketAddr, key_type: i8) {
    let request =
        find_coordinator::FindCoordinatorRequest { key: "k", key_type, ..Default::default() };
    let found = retried(|| {
        decode::<find_coordinator::FindCoordinatorResponse<'_>>(&ask(address, 3, &request), 3)
            .error_code
    });
    assert_eq!(found, OK);
}

/// The error code and the sorted transactional ids of a ListTransactions response.
pub fn listed(
    address: SocketAddr,
    request: &list::ListTransactionsRequest<'_>,
) -> (ErrorCode, Vec<String>) {
    let mut ids = Vec::new();
    let code = retried(|| {
        let frame = ask(address, 2, request);
        let response: list::ListTransactionsResponse<'_> = decode(&frame, 2);
        ids = response.transaction_states.iter().map(|it| it.transactional_id.to_owned()).collect();
        response.error_code
    });
    ids.sort();
    (code, ids)
}

/// The error code and message for the first partition of a Produce response.
pub fn produced(frame: &[u8], version: i16) -> (i16, String) {
    let response: produce::ProduceResponse<'_> = decode(frame, version);
    let partition = response.responses.iter().flat_map(|it| it.partition_responses).next().unwrap();
    (partition.error_code, partition.error_message.unwrap_or_default().to_owned())
}

#[derive(Clone, Copy, Debug)]
pub struct WireProducer<'a> {
    pub address: SocketAddr,
    pub transactional_id: &'a str,
    pub topic: &'a str,
    pub producer_id: i64,
    pub producer_epoch: i16,
}

impl<'a> WireProducer<'a> {
    /// A producer without an id and epoch.
    pub fn new(address: SocketAddr, transactional_id: &'a str, topic: &'a str) -> Self {
        Self { address, transactional_id, topic, producer_id: -1, producer_epoch: -1 }
    }

    pub fn started(address: SocketAddr, transactional_id: &'a str, topic: &'a str) -> Self {
        find(address, 1);
        let mut producer = Self::new(address, transactional_id, topic);
        assert_eq!(producer.init(5, 600_000), OK);
        producer
    }

    pub fn init_frame(&self, version: i16, transaction_timeout_ms: i32) -> Vec<u8> {
        let Self { producer_id, producer_epoch, .. } = *self;
        let transactional_id = Some(self.transactional_id);
        frame(
            version,
            &init::InitProducerIdRequest {
                transactional_id,
                transaction_timeout_ms,
                producer_id,
                producer_epoch,
            },
        )
    }

    pub fn init(&mut self, version: i16, timeout_ms: i32) -> ErrorCode {
        retried(|| {
            let frame = exchange(self.address, &self.init_frame(version, timeout_ms));
            let it: init::InitProducerIdResponse = decode(&frame, version);
            if it.error_code == 0 {
                (self.producer_id, self.producer_epoch) = (it.producer_id, it.producer_epoch);
            }
            it.error_code
        })
    }

    /// An AddPartitionsToTxn request. From version 4 on, it only verifies, as requests from brokers
    /// do.
    pub fn add_frame(&self, version: i16, partitions: &[i32]) -> Vec<u8> {
        let Self { transactional_id, producer_id, producer_epoch, topic: name, .. } = *self;
        let topics = [add::AddPartitionsToTxnTopic { name, partitions: Array::new(partitions) }];
        let topics = Array::new(&topics);
        let transactions = [add::AddPartitionsToTxnTransaction {
            transactional_id,
            producer_id,
            producer_epoch,
            verify_only: true,
            topics,
        }];
        let request = add::AddPartitionsToTxnRequest {
            transactions: Array::new(&transactions),
            v3_and_below_transactional_id: transactional_id,
            v3_and_below_producer_id: producer_id,
            v3_and_below_producer_epoch: producer_epoch,
            v3_and_below_topics: topics,
        };
        frame(version, &request)
    }

    /// Adds partitions to the transaction. Returns the error codes, ordered by partition.
    pub fn add(&self, version: i16, partitions: &[i32]) -> Vec<ErrorCode> {
        let mut results = Vec::new();
        retried(|| {
            let frame = exchange(self.address, &self.add_frame(version, partitions));
            let response: add::AddPartitionsToTxnResponse<'_> = decode(&frame, version);
            let topics = response.results_by_transaction.iter().flat_map(|it| it.topic_results);
            let topics = topics.chain(response.results_by_topic_v3_and_below);
            results = topics.flat_map(|it| it.results_by_partition).collect();
            results[0].partition_error_code
        });
        results.sort_by_key(|it| it.partition_index);
        results.iter().map(|it| code(it.partition_error_code)).collect()
    }

    /// A Produce request with one record: `number`, padded to `bytes`.
    pub fn produce_frame(
        &self,
        version: i16,
        index: i32,
        base_sequence: i32,
        (number, bytes): (u32, usize),
    ) -> Vec<u8> {
        let (id, epoch) =
            (ProducerId::new(self.producer_id), ProducerEpoch::new(self.producer_epoch));
        let producer = Producer { id, epoch, base_sequence };
        let mut builder =
            BatchBuilder::new(BatchOptions { producer, transactional: true, ..Default::default() });
        let (mut value, mut batch) = (number.to_be_bytes().to_vec(), Vec::new());
        value.resize(bytes, 0);
        let millis = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
        let (timestamp, value) = (Timestamp::new(millis), Some(&value[..]));
        builder.append(&NewRecord { timestamp, key: None, value, headers: &[] }).unwrap();
        builder.finish(&mut batch).unwrap();
        let data = [produce::PartitionProduceData { index, records: Some(Records::Bytes(&batch)) }];
        let (name, partition_data) = (self.topic, Array::new(&data));
        let topics = [produce::TopicProduceData { name, partition_data, ..Default::default() }];
        let request = produce::ProduceRequest {
            transactional_id: Some(self.transactional_id),
            acks: -1,
            timeout_ms: 30_000,
            topic_data: Array::new(&topics),
            ..Default::default()
        };
        frame(version, &request)
    }

    pub fn produce(&self, version: i16, partition: i32, sequence: i32, number: u32) -> ErrorCode {
        let request = self.produce_frame(version, partition, sequence, (number, 4));
        retried(|| produced(&exchange(self.address, &request), version).0)
    }

    /// An AddOffsetsToTxn request for the group that has the topic's name.
    pub fn add_offsets_frame(&self, version: i16) -> Vec<u8> {
        let Self { transactional_id, producer_id, producer_epoch, topic: group_id, .. } = *self;
        frame(
            version,
            &offsets::AddOffsetsToTxnRequest {
                transactional_id,
                producer_id,
                producer_epoch,
                group_id,
            },
        )
    }

    pub fn add_offsets(&self, version: i16) -> ErrorCode {
        retried(|| {
            let frame = exchange(self.address, &self.add_offsets_frame(version));
            decode::<offsets::AddOffsetsToTxnResponse>(&frame, version).error_code
        })
    }

    /// A TxnOffsetCommit request for partition 0.
    pub fn offset_frame(&self, version: i16, committed_offset: i64) -> Vec<u8> {
        let Self { transactional_id, producer_id, producer_epoch, topic: name, .. } = *self;
        let partitions =
            [commit::TxnOffsetCommitRequestPartition { committed_offset, ..Default::default() }];
        let partitions = Array::new(&partitions);
        let topics =
            [commit::TxnOffsetCommitRequestTopic { name, partitions, ..Default::default() }];
        let request = commit::TxnOffsetCommitRequest {
            transactional_id,
            group_id: name,
            producer_id,
            producer_epoch,
            topics: Array::new(&topics),
            ..Default::default()
        };
        frame(version, &request)
    }

    pub fn commit_offset(&self, version: i16, offset: i64) -> ErrorCode {
        find(self.address, 0);
        retried(|| {
            let frame = exchange(self.address, &self.offset_frame(version, offset));
            let response: commit::TxnOffsetCommitResponse<'_> = decode(&frame, version);
            response.topics.iter().flat_map(|it| it.partitions).next().unwrap().error_code
        })
    }

    pub fn end_frame(&self, version: i16, committed: bool) -> Vec<u8> {
        let Self { transactional_id, producer_id, producer_epoch, .. } = *self;
        frame(
            version,
            &end_txn::EndTxnRequest { transactional_id, producer_id, producer_epoch, committed },
        )
    }

    pub fn end(&mut self, version: i16, committed: bool) -> ErrorCode {
        retried(|| {
            let frame = exchange(self.address, &self.end_frame(version, committed));
            let it: end_txn::EndTxnResponse = decode(&frame, version);
            if it.error_code == 0 && version >= 5 {
                (self.producer_id, self.producer_epoch) = (it.producer_id, it.producer_epoch);
            }
            it.error_code
        })
    }

    /// An abort marker for partition 0, as `kafka-transactions.sh abort` sends it.
    pub fn marker_frame(&self, version: i16, coordinator_epoch: i32) -> Vec<u8> {
        let Self { producer_id, producer_epoch, topic: name, .. } = *self;
        let topics =
            [markers::WritableTxnMarkerTopic { name, partition_indexes: Array::new(&[0]) }];
        let topics = Array::new(&topics);
        let all = [markers::WritableTxnMarker {
            producer_id,
            producer_epoch,
            topics,
            coordinator_epoch,
            ..Default::default()
        }];
        frame(version, &markers::WriteTxnMarkersRequest { markers: Array::new(&all) })
    }

    pub fn write_marker(&self, coordinator_epoch: i32) -> ErrorCode {
        let frame = exchange(self.address, &self.marker_frame(1, coordinator_epoch));
        let response: markers::WriteTxnMarkersResponse<'_> = decode(&frame, 1);
        let topics = response.markers.iter().flat_map(|it| it.topics);
        code(topics.flat_map(|it| it.partitions).next().unwrap().error_code)
    }

    /// The state and its partitions, as in `Ongoing t[0, 1]`, or the name of the error.
    pub fn describe(&self) -> String {
        let ids = [self.transactional_id];
        let request = describe::DescribeTransactionsRequest { transactional_ids: Array::new(&ids) };
        let frame = ask(self.address, 0, &request);
        let response: describe::DescribeTransactionsResponse<'_> = decode(&frame, 0);
        let state = response.transaction_states.iter().next().unwrap();
        if state.error_code != 0 {
            return code(state.error_code).name().to_owned();
        }
        state.topics.iter().fold(state.transaction_state.to_owned(), |text, it| {
            format!("{text} {}{:?}", it.topic, it.partitions.iter().collect::<Vec<_>>())
        })
    }

    pub fn await_state(&self, state: &str) {
        eventually(|| self.describe(), |it| *it == state);
    }
}
