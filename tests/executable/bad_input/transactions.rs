//! Transactional requests that no working producer sends. The tests named `as_in_kafka_*` also pass with
//! `BAD_INPUT_AGAINST` set to Apache Kafka 4.3.1.

use millstream::protocol::ErrorCode::{
    CoordinatorNotAvailable, InvalidProducerEpoch, InvalidProducerIdMapping, InvalidRecord,
    InvalidRequest, InvalidTransactionTimeout, InvalidTxnState, OperationNotAttempted,
    OutOfOrderSequenceNumber, ProducerFenced, TransactionAbortable, TransactionCoordinatorFenced,
    UnknownTopicOrPartition,
};
use millstream::protocol::messages::init_producer_id::InitProducerIdResponse;
use millstream::protocol::{ApiKey, ErrorCode};
use millstream_testing::client::{Heard, decode, exchange, together};
use millstream_testing::requests::{delete_topics, metadata};
use millstream_testing::waiting::eventually;

use super::target::Target;
use crate::transactional::{OK, WireProducer, code, listed, produced};

/// A well-formed request of a transaction API; `None` for other APIs.
pub fn good(api: ApiKey, version: i16, name: &str) -> Option<Vec<u8>> {
    let unconnected = WireProducer::new(([127, 0, 0, 1], 0).into(), "id", name);
    let producer = WireProducer { producer_id: 7, producer_epoch: 0, ..unconnected };
    Some(match api {
        ApiKey::AddPartitionsToTxn => producer.add_frame(version, &[0]),
        ApiKey::AddOffsetsToTxn => producer.add_offsets_frame(version),
        ApiKey::EndTxn => producer.end_frame(version, true),
        ApiKey::WriteTxnMarkers => producer.marker_frame(version, 0),
        ApiKey::TxnOffsetCommit => producer.offset_frame(version, 0),
        _ => return None,
    })
}

/// Creates a topic of two partitions and a transactional producer, both called `name`.
fn started<'a>(broker: &Target, name: &'a str) -> WireProducer<'a> {
    broker.connect().ensure_topic(name, 2, &[]).unwrap();
    // A Kafka broker learns of a new topic only after the response.
    eventually(|| metadata(broker.address).topics, |topics| topics.contains_key(name));
    WireProducer::started(broker.address, name, name)
}

fn message(producer: &WireProducer<'_>) -> String {
    produced(&exchange(producer.address, &producer.produce_frame(11, 0, 0, (0, 4))), 11).1
}

/// The error codes of AddPartitionsToTxn, AddOffsetsToTxn and EndTxn.
fn coordinated(mut producer: WireProducer<'_>, version: i16) -> [ErrorCode; 3] {
    [producer.add(version, &[0])[0], producer.add_offsets(version), producer.end(version, true)]
}

/// The error codes of Produce and TxnOffsetCommit in both transaction protocols.
fn written(producer: WireProducer<'_>) -> [ErrorCode; 4] {
    let [old, new] = [11, 12].map(|version| producer.produce(version, 0, 0, 0));
    [old, new, producer.commit_offset(4, 0), producer.commit_offset(5, 0)]
}

#[test]
fn as_in_kafka_unknown_ids_and_wrong_epochs_are_refused() {
    let broker = Target::start();
    let past = started(&broker, "epochs");
    let current = WireProducer::started(broker.address, "epochs", "epochs");
    for mut fenced in [past, WireProducer { producer_epoch: i16::MAX, ..current }] {
        assert_eq!(coordinated(fenced, 1), [InvalidProducerEpoch; 3]);
        assert_eq!(coordinated(fenced, 2), [ProducerFenced; 3]);
        assert_eq!(written(fenced), [InvalidProducerEpoch; 4]);
        assert_eq!(fenced.end(5, false), ProducerFenced);
        assert_eq!([3, 4].map(|it| fenced.init(it, 1000)), [InvalidProducerEpoch, ProducerFenced]);
    }
    let other_producer = WireProducer { producer_id: i64::MAX, ..current };
    for unknown in [WireProducer { transactional_id: "unknown", ..current }, other_producer] {
        assert_eq!(coordinated(unknown, 3), [InvalidProducerIdMapping; 3]);
        assert_eq!(written(unknown), [InvalidProducerIdMapping; 4]);
    }
    assert_eq!(
        coordinated(WireProducer { transactional_id: "", ..current }, 3),
        [InvalidRequest; 3]
    );
    for timeout_ms in [i32::MIN, 0, 900_001] {
        assert_eq!({ current }.init(5, timeout_ms), InvalidTransactionTimeout);
    }
    assert_eq!(current.describe(), "Empty");
}

#[test]
fn as_in_kafka_writes_outside_a_transaction_are_refused() {
    let broker = Target::start();
    let mut producer = started(&broker, "outside");
    assert_eq!(producer.add(3, &[0, 2]), [OperationNotAttempted, UnknownTopicOrPartition]);
    assert_eq!([true, false].map(|commit| producer.end(4, commit)), [InvalidTxnState; 2]);
    assert_eq!(producer.add(3, &[1]), [OK]);
    assert_eq!(producer.add(5, &[0, 1]), [TransactionAbortable, OK]);
    let by_version = [InvalidTxnState, TransactionAbortable];
    assert_eq!([10, 11].map(|version| producer.produce(version, 0, 0, 0)), by_version);
    assert_eq!([3, 4].map(|version| producer.commit_offset(version, 0)), by_version);
    assert_eq!(producer.produce(11, 1, 0, 0), OK);
    assert_eq!(producer.produce(11, 1, -1, 0), InvalidRecord);
    assert_eq!([true, true, false].map(|it| producer.end(4, it)), [OK, OK, InvalidTxnState]);
    assert_eq!(producer.produce(11, 1, 1, 0), TransactionAbortable, "a late batch");
    assert_eq!(producer.produce(12, 0, 5, 0), OutOfOrderSequenceNumber);
}

#[test]
fn a_commit_after_the_timeout_fails_and_the_producer_recovers() {
    let broker =
        Target::start_with(&["transaction.abort.timed.out.transaction.cleanup.interval.ms=1"]);
    let mut producer = started(&broker, "late");
    assert_eq!((producer.init(5, 1), producer.add(3, &[0])), (OK, vec![OK]));
    producer.await_state("CompleteAbort");
    assert_eq!(written(producer), [InvalidProducerEpoch; 4]);
    assert_eq!([4, 5].map(|it| producer.end(it, true)), [ProducerFenced; 2]);
    assert_eq!({ producer }.end(5, false), OK);
    assert_eq!(producer.init(5, 600_000), OK);
    assert_eq!((producer.produce(12, 0, 0, 0), producer.end(5, true)), (OK, OK));
}

#[test]
fn as_in_kafka_old_markers_are_refused_and_deleted_topics_need_none() {
    let broker = Target::start();
    let zombie = started(&broker, "deleted");
    assert_eq!(zombie.produce(12, 0, 0, 0), OK);
    let mut producer = WireProducer::started(broker.address, "deleted", "deleted");
    assert_eq!(producer.producer_epoch, zombie.producer_epoch + 2);
    assert_eq!(producer.produce(12, 0, 0, 0), OK);
    assert_eq!(zombie.write_marker(0), InvalidProducerEpoch);
    assert_eq!(producer.write_marker(-1), TransactionCoordinatorFenced);
    assert_eq!(WireProducer { topic: "none", ..producer }.write_marker(0), UnknownTopicOrPartition);
    assert_eq!(delete_topics(broker.address, &["deleted"]).unwrap(), [0]);
    assert_eq!(producer.end(5, true), OK);
    producer.await_state("CompleteCommit");
}

#[test]
fn refusals_name_the_cause_and_senseless_requests_write_nothing() {
    let broker = Target::start();
    let producer = started(&broker, "senseless");
    assert!(message(&producer).contains("abort the transaction"));
    assert!(
        message(&WireProducer { producer_epoch: 9, ..producer }).contains("same transactional.id")
    );
    assert!(message(&WireProducer { transactional_id: "x", ..producer }).contains("has expired"));
    let nameless = WireProducer { producer_id: -1, ..producer };
    assert_eq!(nameless.write_marker(0), InvalidRequest);
    assert_eq!(nameless.commit_offset(5, 0), InvalidProducerIdMapping);
    let mut client = broker.connect();
    assert_eq!(client.high_watermark("senseless"), 0);
    client.send(&producer.add_frame(5, &vec![0; 100_001]));
    assert_eq!(client.hear(), Heard::Closed);
    broker.is_well();
}

#[test]
fn thousands_of_the_longest_ids_take_bounded_memory() {
    const MEMORY_BYTES: usize = 64 << 20;
    const ID_BYTES: usize = i16::MAX as usize;
    let memory = format!("memory.bytes={MEMORY_BYTES}");
    let broker = Target::start_with(&[&memory, "transaction.state.log.num.partitions=1"]);
    let id = |number: usize| format!("{number:05}{}", "x".repeat(ID_BYTES - 5));
    let first = id(0);
    broker.connect().ensure_topic("many", 1, &[]).unwrap();
    let mut producer = WireProducer::started(broker.address, &first, "many");
    let (before, mut codes) = (broker.resident_bytes(), Vec::new());
    for round in 0..100_usize {
        let init =
            |at| WireProducer::new(broker.address, &id(round * 50 + at), "").init_frame(5, 1000);
        let clients: Vec<_> = (1..=50).map(|at| together(broker.address, &[init(at)])).collect();
        let frames = clients.into_iter().map(|mut client| client.frame());
        codes.extend(frames.map(|it| code(decode::<InitProducerIdResponse>(&it, 5).error_code)));
    }
    assert_eq!(codes.last(), Some(&CoordinatorNotAvailable));
    assert_eq!(listed(broker.address, &Default::default()).0, ErrorCode::MessageTooLarge);
    let kept_bytes = codes.iter().filter(|code| **code == OK).count() * ID_BYTES;
    assert!((MEMORY_BYTES / 8..MEMORY_BYTES / 4).contains(&kept_bytes), "{kept_bytes}");
    let grown = broker.resident_bytes().saturating_sub(before) as usize;
    assert!(grown < 2 * MEMORY_BYTES, "{grown} bytes for {} of ids", codes.len() * ID_BYTES);
    assert_eq!((producer.produce(12, 0, 0, 0), producer.end(5, true)), (OK, OK), "known ids go on");
}
