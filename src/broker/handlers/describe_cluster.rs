//! DescribeCluster: the brokers of the cluster (KIP-700).

use super::metadata::named_brokers;
use crate::acl::{AclOperation, AclResource, CLUSTER_NAME};
use crate::handlers::refusals::refuse;
use crate::protocol::messages::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};
use crate::protocol::{Array, ErrorCode, Message as _};
use crate::request::authorizer::NO_OPERATIONS;
use crate::request::context::{Context, Frame, Handled};

const BROKERS: i8 = 1;

/// The client's operations on the cluster, if the request asks for them. A client without DESCRIBE
/// is told of none.
pub(crate) fn requested_operations(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Option<i32> {
    let request = DescribeClusterRequest::decode(frame.body, frame.version).ok()?;
    let who = frame.requester;
    request.include_cluster_authorized_operations.then(|| {
        match ctx.sees(who, AclOperation::Describe, AclResource::Cluster, CLUSTER_NAME) {
            true => ctx.authorized_operations(who, true, AclResource::Cluster, CLUSTER_NAME),
            false => 0,
        }
    })
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, DescribeClusterRequest, "a DescribeCluster");
    let image = ctx.image;
    let cluster_id = image.cluster_id.to_string();
    if request.endpoint_type != BROKERS {
        let message = "this is a broker: ask it for brokers, not for controllers";
        return refuse(ctx, frame, (ErrorCode::MismatchedEndpointType, message));
    }
    let brokers: Vec<DescribeClusterBroker<'_>> =
        named_brokers(image, frame.listener, request.include_fenced_brokers)
            .map(|(broker, endpoint)| DescribeClusterBroker {
                broker_id: broker.id.get(),
                host: &endpoint.host,
                port: i32::from(endpoint.port),
                rack: broker.rack.as_deref(),
                is_fenced: broker.is_fenced,
            })
            .collect();
    let operations = requested_operations(ctx, frame).unwrap_or(NO_OPERATIONS);
    ctx.respond(&DescribeClusterResponse {
        endpoint_type: BROKERS,
        cluster_id: &cluster_id,
        controller_id: super::metadata::controller_id(ctx),
        brokers: Array::new(&brokers),
        cluster_authorized_operations: operations,
        ..Default::default()
    })
}
