//! A large response takes about its own size in memory.

use millstream::protocol::Array;
use millstream::protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use millstream::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use millstream::protocol::messages::describe_groups::{
    DescribeGroupsRequest, DescribeGroupsResponse,
};
use millstream::protocol::messages::describe_topic_partitions::DescribeTopicPartitionsRequest;
use millstream::protocol::messages::metadata::MetadataRequest;
use millstream::protocol::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics, OffsetFetchResponse,
};

use super::node::{Node, decode};
use super::world::{config, find_coordinator, frame};
use crate::allocations;

/// A growing buffer has up to twice the size of its content. The request's own state comes on top.
const TIMES_MAX: usize = 3;

/// Asserts that the response to `request` is large, and takes little more than its size.
#[track_caller]
fn takes_about_its_size(node: &mut Node, request: &[u8]) {
    let client = node.deaf_client(request);
    let ((), peak_bytes) = allocations::peak_of(|| node.settle());
    node.begin_reading(client);
    node.settle();
    let bytes = node.responses(client)[0].len();
    assert!(bytes > 50_000, "{bytes} bytes");
    assert!(peak_bytes <= TIMES_MAX * bytes, "{peak_bytes} bytes for a response of {bytes}");
}

fn create(names: &[String], validate_only: bool) -> Vec<u8> {
    let topics = Vec::from_iter(names.iter().map(|name| CreatableTopic {
        name,
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    }));
    let topics = Array::new(&topics);
    frame(7, &CreateTopicsRequest { topics, timeout_ms: 30_000, validate_only })
}

#[test]
fn the_settings_of_many_topics() {
    let (mut node, names) = (Node::standalone(), Vec::from_iter((0..300).map(|n| format!("t{n}"))));
    takes_about_its_size(&mut node, &create(&names, true));
    node.ask(&create(&names, false));
    let resources = Vec::from_iter(names.iter().map(|resource_name| DescribeConfigsResource {
        resource_type: 2,
        resource_name,
        configuration_keys: None,
    }));
    let request =
        DescribeConfigsRequest { resources: Array::new(&resources), ..Default::default() };
    takes_about_its_size(&mut node, &frame(4, &request));
}

#[test]
fn the_partitions_of_a_wide_topic() {
    let mut node = Node::standalone();
    node.create_topic("wide", 2000);
    let all = MetadataRequest { topics: None, ..Default::default() };
    takes_about_its_size(&mut node, &frame(12, &all));
    takes_about_its_size(&mut node, &frame(0, &DescribeTopicPartitionsRequest::default()));
}

#[test]
fn a_request_has_at_most_one_name_for_each_kib_of_memory() {
    let mut node = Node::start(config(&["memory.bytes=67108864"]));
    for (names, is_served) in [(65_536, true), (65_537, false)] {
        let groups = vec!["g"; names];
        let request = DescribeGroupsRequest { groups: Array::new(&groups), ..Default::default() };
        let client = node.client(&frame(5, &request));
        node.settle();
        assert_eq!(node.is_connected(client), is_served, "{names} names");
    }
}

#[test]
fn a_group_or_an_offset_that_is_named_many_times_is_answered_once() {
    let mut node = Node::standalone();
    node.ask(&find_coordinator());
    node.pass(1000);
    let groups = ["g", "h", "g", "g"];
    let request = DescribeGroupsRequest { groups: Array::new(&groups), ..Default::default() };
    let frames = node.ask(&frame(5, &request));
    let described = decode::<DescribeGroupsResponse<'_>>(&frames[0], 5).groups;
    assert_eq!(Vec::from_iter(described.iter().map(|group| group.group_id)), ["g", "h"]);

    let topic = |partitions: &'static [i32]| OffsetFetchRequestTopics {
        name: "t",
        partition_indexes: Array::new(partitions),
        ..Default::default()
    };
    let topics = [topic(&[1, 0, 1]), topic(&[0, 2])];
    let named = Some(Array::new(&topics));
    let asked = [("g", named), ("h", named), ("g", named), ("i", None), ("i", None)];
    let groups = asked.map(|(group_id, topics)| OffsetFetchRequestGroup {
        group_id,
        topics,
        ..Default::default()
    });
    let request = OffsetFetchRequest { groups: Array::new(&groups), ..Default::default() };
    let frames = node.ask(&frame(8, &request));
    let fetched = decode::<OffsetFetchResponse<'_>>(&frames[0], 8).groups.iter().map(|group| {
        let partitions = group.topics.iter().flat_map(|topic| topic.partitions);
        (group.group_id, Vec::from_iter(partitions.map(|it| it.partition_index)))
    });
    let expected = [("g", vec![1, 0, 2]), ("h", vec![1, 0, 2]), ("g", vec![]), ("i", vec![])];
    assert_eq!(Vec::from_iter(fetched), expected);
}
