//! Requests that need the controller do not delay other requests while it is down or silent.

use millstream::protocol::ErrorCode;
use millstream::protocol::messages::create_topics::CreateTopicsResponse;
use millstream::protocol::messages::describe_quorum::DescribeQuorumRequest;
use millstream::protocol::messages::find_coordinator::FindCoordinatorResponse;
use millstream::protocol::messages::init_producer_id::{
    InitProducerIdRequest, InitProducerIdResponse,
};
use millstream::protocol::messages::metadata::MetadataResponse;
use millstream::protocol::messages::produce::ProduceResponse;

use super::node::{Link, Node, create_topic, decode, metadata};
use super::world::{find_coordinator, frame, produce};

fn node_with(link: Link) -> Node {
    let mut node = Node::member();
    node.create_topic("one", 1);
    node.pass(1000);
    node.link = link;
    node
}

fn topic_errors(frame: &[u8]) -> Vec<i16> {
    let response: MetadataResponse<'_> = decode(frame, 12);
    response.topics.iter().map(|topic| topic.error_code).collect()
}

fn produce_error(frame: &[u8]) -> i16 {
    let response: ProduceResponse<'_> = decode(frame, 9);
    let mut partitions = response.responses.iter().flat_map(|topic| topic.partition_responses);
    partitions.next().expect("one partition").error_code
}

#[test]
fn a_healthy_controller_creates_topics_before_the_first_response() {
    let frames = node_with(Link::Up).ask(&[metadata(&["new"], true), find_coordinator()].concat());
    assert_eq!(topic_errors(&frames[0]), [0]);
    assert_eq!(decode::<FindCoordinatorResponse<'_>>(&frames[1], 2).error_code, 0);
}

#[test]
fn missing_topics_hold_up_no_records_and_are_created_later() {
    let unknown = ErrorCode::UnknownTopicOrPartition.code();
    let requests = [metadata(&["one", "new"], true), find_coordinator(), produce()].concat();
    for link in [Link::Down, Link::Silent] {
        let mut node = node_with(link);
        if link == Link::Silent {
            // Only the first requests wait, until the silence is detected.
            let first = node.client(&requests);
            node.pass_until(600, |node| node.responses(first).len() == 3);
        }
        for _ in 0..3 {
            let frames = node.ask(&requests);
            assert_eq!(frames.len(), 3, "{link:?}");
            assert_eq!(topic_errors(&frames[0]), [0, unknown]);
            let found: FindCoordinatorResponse<'_> = decode(&frames[1], 2);
            assert_eq!(found.error_code, ErrorCode::CoordinatorNotAvailable.code());
            assert_eq!(produce_error(&frames[2]), 0);
        }
        node.link = Link::Up;
        node.pass_until(1000, |node| node.shard.image().topic_named("new").is_some());
        assert_eq!(topic_errors(&node.ask(&metadata(&["next"], true))[0]), [0], "{link:?}");
    }
}

#[test]
fn producer_ids_are_fetched_ahead_and_their_lack_is_a_retriable_error() {
    let init = frame(4, &InitProducerIdRequest::default());
    let outcome = |frame: &Vec<u8>| {
        let response: InitProducerIdResponse = decode(frame, 4);
        (response.error_code, response.producer_id)
    };
    for link in [Link::Down, Link::Silent] {
        let mut node = node_with(Link::Up);
        let mut frames = node.ask(&init.repeat(950));
        node.link = link;
        frames.extend(node.ask(&init.repeat(1050)));
        assert!(frames.iter().map(outcome).eq((0..2000).map(|id| (0, id))), "{link:?}");
        let client = node.client(&[init.repeat(5), produce()].concat());
        node.pass_until(600, |node| node.responses(client).len() == 6);
        let refused = (ErrorCode::CoordinatorLoadInProgress.code(), -1);
        assert_eq!(outcome(&node.ask(&init)[0]), refused);
        node.link = Link::Up;
        node.pass(300);
        assert!(matches!(outcome(&node.ask(&init)[0]), (0, 2000..)));
    }
}

#[test]
fn a_forwarded_request_fails_early_only_for_the_sake_of_records() {
    let mut node = node_with(Link::Down);
    let admin = node.client(&[create_topic("patient", 1), metadata(&[], false)].concat());
    let quorum = frame(2, &DescribeQuorumRequest::default());
    let client =
        node.client(&[create_topic("a", 1), create_topic("b", 1), quorum, produce()].concat());
    node.pass_until(600, |node| node.responses(client).len() == 4);
    let refused: CreateTopicsResponse<'_> = decode(node.responses(client)[0], 7);
    assert!(refused.topics.iter().map(|it| it.error_code).eq([ErrorCode::NotController.code()]));
    assert_eq!(produce_error(node.responses(client)[3]), 0);
    node.pass(1000);
    assert!(node.responses(admin).is_empty());
    node.link = Link::Up;
    node.pass_until(1000, |node| node.responses(admin).len() == 2);
    assert!(node.shard.image().topic_named("patient").is_some());
}
