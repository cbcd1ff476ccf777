//! Floods of requests stay within the time budget of a turn and the memory limit for responses.

use millstream::protocol::messages::describe_log_dirs::DescribeLogDirsRequest;
use millstream::protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use millstream::protocol::messages::find_coordinator::FindCoordinatorRequest;
use millstream::protocol::messages::metadata::{MetadataRequest, MetadataResponse};
use millstream::protocol::{Array, Writer, write_request};
use millstream::types::ConnectionId;

use super::node::{MEMORY_BYTES, Node, decode, metadata};
use super::world::{frame, produce};

/// Enough for a Metadata response of 50 KB.
const PARTITIONS: i32 = 2000;

fn wide_node() -> Node {
    let mut node = Node::standalone();
    node.create_topic("wide", PARTITIONS);
    node.create_topic("one", 1);
    node
}

/// A request with a large response that no other client shares.
fn unequal(client: usize) -> Vec<u8> {
    metadata(&["wide", &format!("missing-{client}")], false)
}

fn log_directories() -> Vec<u8> {
    frame(4, &DescribeLogDirsRequest { topics: None })
}

fn answered(node: &Node, clients: &[ConnectionId]) -> usize {
    clients.iter().map(|client| node.responses(*client).len()).sum()
}

/// Runs turns until the shard is idle, and returns the most responses sent in one turn.
fn most_in_a_turn(node: &mut Node, clients: &[ConnectionId]) -> usize {
    let mut most = 0;
    for _ in 0..10_000 {
        let before = answered(node, clients);
        let is_busy = node.turn();
        most = most.max(answered(node, clients) - before);
        if !is_busy {
            break;
        }
    }
    most
}

#[test]
fn pipelined_requests_are_spread_over_turns() {
    let mut node = Node::standalone();
    let client = node.client(&log_directories().repeat(100));
    let most = most_in_a_turn(&mut node, &[client]);
    assert!(most <= 2, "{most} requests in one turn");
    assert_eq!(answered(&node, &[client]), 100);
}

#[test]
fn a_late_turn_serves_producers_and_puts_a_crowd_behind_other_apis() {
    let mut node = wide_node();
    let crowd: Vec<_> = (0..30).map(|client| node.client(&unequal(client))).collect();
    let find = FindCoordinatorRequest { key_type: 9, ..Default::default() };
    let others = [node.client(&produce()), node.client(&frame(2, &find))];
    node.shard.turn_is_late();
    for _ in 0..5 {
        node.turn();
    }
    assert_eq!(answered(&node, &others), 2);
    assert!(answered(&node, &crowd) <= 5);
    node.settle();
    assert_eq!(answered(&node, &crowd), 30);
}

#[test]
fn fetches_that_wake_together_are_spread_over_turns() {
    let mut node = wide_node();
    let partition = |partition| FetchPartition { partition, ..Default::default() };
    let partitions: Vec<_> = (0..300).map(partition).collect();
    let topics =
        [FetchTopic { topic: "wide", partitions: Array::new(&partitions), ..Default::default() }];
    let fetch = FetchRequest {
        max_wait_ms: 10,
        min_bytes: 1,
        max_bytes: 1,
        session_epoch: -1,
        topics: Array::new(&topics),
        ..Default::default()
    };
    let crowd: Vec<_> = (0..20).map(|_| node.client(&frame(12, &fetch))).collect();
    node.settle();
    node.skip(10);
    let most = most_in_a_turn(&mut node, &crowd);
    assert!(most <= 2, "{most} fetches in one turn");
    assert_eq!(answered(&node, &crowd), 20);
}

#[test]
fn requests_that_waited_for_one_topic_are_spread_over_turns() {
    let mut node = Node::member();
    let crowd: Vec<_> = (0..20).map(|_| node.client(&metadata(&["new"], true))).collect();
    let most = most_in_a_turn(&mut node, &crowd);
    assert!(most <= 2, "{most} requests in one turn");
    assert_eq!(answered(&node, &crowd), 20);
}

#[test]
fn equal_metadata_responses_share_their_bytes_until_the_image_changes() {
    let mut node = wide_node();
    let all = |correlation_id, version| {
        let (mut writer, request) =
            (Writer::new(), MetadataRequest { topics: None, ..Default::default() });
        write_request(&mut writer, correlation_id, None, version, &request).expect("it is small");
        writer.into_bytes()
    };
    let versions = [1, 4, 12, 13];
    let asked = || (0..100).zip(versions.into_iter().cycle());
    let crowd: Vec<_> = asked().map(|(id, version)| node.deaf_client(&all(id, version))).collect();
    node.settle();
    let unsent_bytes = node.unsent_bytes();
    assert!(unsent_bytes < versions.len() * 60_000, "{unsent_bytes} bytes");
    node.create_topic("later", 1);
    for ((id, version), client) in asked().zip(crowd) {
        node.begin_reading(client);
        node.settle();
        let frame = node.responses(client)[0];
        assert_eq!(frame[..4], id.to_be_bytes());
        let response: MetadataResponse<'_> = decode(frame, version);
        let partitions = response.topics.iter().map(|topic| topic.partitions.len() as i32);
        assert_eq!(partitions.sum::<i32>(), PARTITIONS + 1);
    }
    let frames = node.ask(&all(0, 12));
    assert_eq!(decode::<MetadataResponse<'_>>(&frames[0], 12).topics.len(), 3);
}

#[test]
fn unsent_responses_stay_within_the_bound_and_all_arrive() {
    let small = |_| metadata(&["one"], false).repeat(300);
    type RequestOf<'a> = &'a dyn Fn(usize) -> Vec<u8>;
    let kinds: [(RequestOf<'_>, usize); 3] =
        [(&unequal, 1), (&|_| log_directories(), 1), (&small, 300)];
    for (request, responses) in kinds {
        let mut node = wide_node();
        let crowd: Vec<_> = (0..40).map(|client| node.deaf_client(&request(client))).collect();
        node.pass(1000);
        let unsent_bytes = node.unsent_bytes();
        assert!(unsent_bytes < MEMORY_BYTES / 2, "{unsent_bytes} bytes");
        let others = [produce(), metadata(&["one"], false)].concat();
        assert_eq!(node.ask(&others).len(), 2, "small responses pass");
        crowd.iter().for_each(|client| node.begin_reading(*client));
        node.settle();
        assert_eq!(answered(&node, &crowd), 40 * responses);
    }
}

#[test]
fn clients_that_never_read_make_way_only_when_others_wait() {
    let mut node = wide_node();
    let first = node.deaf_client(&unequal(0));
    node.pass(20_000);
    assert!(node.is_connected(first));
    for client in 1..100 {
        node.deaf_client(&unequal(client));
    }
    node.settle();
    let reader = node.client(&unequal(100));
    node.pass_until(1000, |node| !node.responses(reader).is_empty());
    assert!(!node.is_connected(first));
    assert!(node.unsent_bytes() < MEMORY_BYTES / 2);
}

#[test]
fn a_slow_client_that_holds_next_to_nothing_stays() {
    let mut node = wide_node();
    let frugal = node.deaf_client(&metadata(&["one"], false));
    node.pass(20_000);
    for client in 0..100 {
        node.deaf_client(&unequal(client));
    }
    node.pass(1000);
    assert!(node.is_connected(frugal));
}
