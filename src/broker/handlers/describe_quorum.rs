//! DescribeQuorum: the voters of the metadata log and their end offsets (KIP-595, KIP-836). A
//! standalone broker is the only voter. A broker in a cluster runs this handler only if it cannot
//! forward the request.

use crate::calls::arrays::{lists_of, nest};
use crate::calls::controller::NO_CONTROLLER;
use crate::controller::METADATA_LOG;
use crate::handlers::refusals::refuse;
use crate::protocol::messages::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, Listener, Node, PartitionQuorum, ReplicaState,
    TopicQuorum,
};
use crate::protocol::{Array, ErrorCode};
use crate::request::context::{Context, Frame, Handled};
use crate::types::Uuid;

/// The listener name that tools expect a controller to have. A standalone broker reports its client
/// listener under this name.
const LISTENER: &str = "CONTROLLER";

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, DescribeQuorumRequest, "a DescribeQuorum");
    if ctx.view.cluster.is_member {
        return refuse(ctx, frame, (ErrorCode::RequestTimedOut, NO_CONTROLLER));
    }
    let (node, at, now) = (ctx.view.identity.node.get(), ctx.image.at, ctx.now.timestamp.get());
    // Metadata entries are numbered from 1 but Kafka offsets from 0, so the number of the last
    // entry equals the log end offset.
    let end = at.index as i64;
    let first = ctx.service.store().directories().next();
    let voters = [ReplicaState {
        replica_id: node,
        replica_directory_id: first.map_or(Uuid::ZERO, |first| first.directory.id),
        log_end_offset: end,
        last_fetch_timestamp: now,
        last_caught_up_timestamp: now,
    }];
    let quorum = |topic: &str, partition_index| {
        if topic != METADATA_LOG || partition_index != 0 {
            return PartitionQuorum {
                partition_index,
                error_code: ErrorCode::UnknownTopicOrPartition.code(),
                error_message: Some("only the metadata log has a quorum"),
                ..Default::default()
            };
        }
        PartitionQuorum {
            partition_index,
            leader_id: node,
            leader_epoch: i32::try_from(at.term).unwrap_or(i32::MAX),
            high_watermark: end,
            current_voters: Array::new(&voters),
            ..Default::default()
        }
    };
    let partitions = lists_of(request.topics.iter(), |topic| {
        let partitions = topic.partitions.iter();
        partitions.map(move |wanted| quorum(topic.topic_name, wanted.partition_index))
    });
    let topics = nest(request.topics, &partitions, |topic, partitions| TopicQuorum {
        topic_name: topic.topic_name,
        partitions,
    });
    let endpoint = ctx.image.endpoint(ctx.view.identity.node, frame.listener);
    let listener = endpoint.map(|it| Listener { name: LISTENER, host: &it.host, port: it.port });
    let nodes = [Node { node_id: node, listeners: Array::new(listener.as_slice()) }];
    let (topics, nodes) = (Array::new(&topics), Array::new(&nodes));
    ctx.respond(&DescribeQuorumResponse { topics, nodes, ..Default::default() })
}
