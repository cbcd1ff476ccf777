//! What a reader holds never keeps a writer waiting.

use millstream::protocol::Array;
use millstream::protocol::messages::delete_topics::DeleteTopicsRequest;
use millstream::protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use millstream::record::BatchOptions;
use millstream::shard::ShardConfig;
use millstream::trace::Event;
use millstream::types::ConnectionId;

use super::node::Node;
use super::world::{TOPIC, config, fetch_within, frame, produce_values};

const TAIL_BYTES: usize = 2 << 20;
const BATCH_BYTES: usize = 50_000;
/// The size of a consumer's response, in batches.
const BATCHES: i64 = 4;
const FETCH_BYTES: i32 = 1 << 20;

fn small_node(partitions: i32) -> Node {
    let mut config: ShardConfig = config(&[]);
    config.store.tail_bytes_max = TAIL_BYTES;
    let mut node = Node::start(config);
    node.keep_records();
    node.create_topic(TOPIC, partitions);
    node
}

/// Appends the batches from `offset` on, each with other bytes. None may wait for a reader.
fn produce(node: &mut Node, offset: i64) {
    for offset in offset..offset + BATCHES {
        let value: Vec<u8> = (0..251).cycle().skip(offset as usize).take(BATCH_BYTES).collect();
        let producer = node.client(&produce_values(BatchOptions::default(), &value, 1));
        node.pass_until(500, |node| node.responses(producer).len() == 1);
        node.disconnect(producer);
        assert!(node.shard.store().tail_bytes() <= TAIL_BYTES + BATCH_BYTES);
    }
}

/// Lets `count` consumers freeze, each at its own offset. They first send the requests of `before`.
/// Returns each with the response that a fast consumer got at the same time.
fn freeze(node: &mut Node, count: i64, before: &[u8]) -> Vec<(ConnectionId, Vec<u8>)> {
    let frozen = (0..count).map(|index| {
        produce(node, index * BATCHES);
        let request = fetch_within(index * BATCHES, (1, FETCH_BYTES), 0);
        let consumer = node.deaf_client(&[before, &request].concat());
        let expected = node.ask(&request).remove(0);
        assert!(expected.len() > BATCHES as usize * BATCH_BYTES);
        (consumer, expected)
    });
    frozen.collect()
}

fn assert_all_get_their_records(node: &mut Node, frozen: &[(ConnectionId, Vec<u8>)]) {
    frozen.iter().for_each(|(consumer, _)| node.begin_reading(*consumer));
    node.settle();
    for (consumer, expected) in frozen {
        assert!(node.responses(*consumer).last() == Some(&&expected[..]), "{consumer:?} differs");
    }
}

#[test]
fn producers_go_on_beside_200_frozen_consumers_which_lose_nothing() {
    let mut node = small_node(1);
    let frozen = freeze(&mut node, 200, &[]);
    assert!(node.shard.store().held_bytes() <= TAIL_BYTES / 4);
    assert_all_get_their_records(&mut node, &frozen);
    assert!(!node.logged.contains(&Event::ProducersWaitForMemory));
}

#[test]
fn a_response_that_is_partly_sent_continues_from_the_file() {
    let mut node = small_node(1);
    let frozen = freeze(&mut node, 10, &[]);
    for round in 10..40 {
        frozen.iter().for_each(|(consumer, _)| node.read_some(*consumer, 1234));
        produce(&mut node, round * BATCHES);
    }
    assert_all_get_their_records(&mut node, &frozen);
}

#[test]
fn responses_that_are_queued_behind_a_waiting_request_give_their_memory_back() {
    let mut node = small_node(2);
    let partitions = [FetchPartition { partition: 1, ..Default::default() }];
    let topics =
        [FetchTopic { topic: TOPIC, partitions: Array::new(&partitions), ..Default::default() }];
    let topics = Array::new(&topics);
    let waiting = FetchRequest { min_bytes: 1, max_wait_ms: 60_000, topics, ..Default::default() };
    let frozen = freeze(&mut node, 40, &frame(12, &waiting));
    assert!(frozen.iter().all(|(it, _)| node.shard.outbox(*it).is_some_and(|it| it.is_empty())));
    node.skip(60_000);
    assert_all_get_their_records(&mut node, &frozen);
}

#[test]
fn only_the_frozen_consumers_of_deleted_records_are_disconnected() {
    let mut node = small_node(1);
    let frozen = freeze(&mut node, 20, &[]);
    let delete = DeleteTopicsRequest {
        topic_names: Array::new(&[TOPIC]),
        timeout_ms: 30_000,
        ..Default::default()
    };
    assert_eq!(node.ask(&frame(5, &delete)).len(), 1);
    node.create_topic(TOPIC, 1);
    (0..20).for_each(|round| produce(&mut node, round * BATCHES));
    assert!(node.shard.store().held_bytes() <= TAIL_BYTES / 4);
    // The first ones refer to the segment's file, which outlives its name.
    let kept: Vec<_> = frozen.into_iter().filter(|(it, _)| node.is_connected(*it)).collect();
    assert!((5..20).contains(&kept.len()), "{} are connected", kept.len());
    assert_all_get_their_records(&mut node, &kept);
}

#[test]
fn producers_that_wait_for_memory_are_logged_and_reported() {
    let request = produce_values(BatchOptions::default(), &[7; BATCH_BYTES], 1);
    let mut config = config(&[]);
    // The tails fill before a commit does.
    (config.store.tail_bytes_max, config.store.wal.commit_bytes_max) = (TAIL_BYTES / 8, 4 << 20);
    let mut node = Node::start(config);
    node.create_topic(TOPIC, 1);
    node.is_disk_stalled = true;
    let producer = node.client(&request.repeat(20));
    node.pass_until(10_000, |node| node.logged.contains(&Event::ProducersWaitForMemory));
    assert!(!node.shard.report(node.now()).memory_wait.is_zero());
    node.is_disk_stalled = false;
    node.answer_stalled();
    node.pass_until(10_000, |node| node.responses(producer).len() == 20);
    node.pass(1000);
    assert!(node.shard.report(node.now()).memory_wait.is_zero());
}
