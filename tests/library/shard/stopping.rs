//! The responses that clients get while the last broker of a cluster stops.

use millstream::protocol::messages::describe_cluster::{
    DescribeClusterRequest, DescribeClusterResponse,
};
use millstream::protocol::messages::metadata::MetadataResponse;
use millstream::shard::Input;

use super::node::{Node, decode, metadata};
use super::world::frame;

#[test]
fn the_last_broker_names_itself_when_it_is_fenced() {
    let mut node = Node::member();
    node.create_topic("one", 1);
    let is_fenced = |node: &Node| node.shard.image().brokers.values().all(|it| it.is_fenced);
    node.shard.handle(node.now(), Input::Stop);
    let has_been_fenced = (0..10_000).any(|_| {
        node.turn();
        node.skip(1);
        is_fenced(&node)
    });
    assert!(has_been_fenced);
    let requests = [metadata(&["one"], false), frame(2, &DescribeClusterRequest::default())];
    let [first, second] = requests.map(|request| node.client(&request));
    node.turn();
    let response: MetadataResponse<'_> = decode(node.responses(first)[0], 12);
    assert!(response.brokers.iter().map(|it| (it.node_id, it.host)).eq([(1, "here")]));
    let response: DescribeClusterResponse<'_> = decode(node.responses(second)[0], 2);
    assert!(response.brokers.iter().map(|it| (it.broker_id, it.is_fenced)).eq([(1, true)]));
}
