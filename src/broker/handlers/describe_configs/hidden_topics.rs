//! The pseudo-setting from which a command learns whether ACLs have filtered its list of topics. It
//! needs DESCRIBE on the cluster, with which DescribeLogDirs already names the topics.

use crate::acl::{AclOperation, AclResource, CLUSTER_NAME, HIDDEN_TOPICS};
use crate::config::Source;
use crate::metadata::resource_type;
use crate::protocol::Array;
use crate::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResourceResult, DescribeConfigsResponse,
    DescribeConfigsResult,
};
use crate::request::context::{Context, Frame, Handled};

pub(super) fn is_asked(request: &DescribeConfigsRequest<'_>) -> bool {
    request.resources.len() == 1
        && request.resources.iter().all(|it| {
            it.resource_type == resource_type::BROKER
                && it.resource_name.is_empty()
                && it.configuration_keys.is_some_and(|keys| keys.iter().eq([HIDDEN_TOPICS]))
        })
}

/// The value is null for a client that may not describe the cluster.
pub(super) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let (image, who) = (ctx.image, frame.requester);
    let mut sees = |resource, name: &str| ctx.sees(who, AclOperation::Describe, resource, name);
    let count = sees(AclResource::Cluster, CLUSTER_NAME).then(|| {
        image.topics().filter(|topic| !sees(AclResource::Topic, &topic.name)).count().to_string()
    });
    let configs = [DescribeConfigsResourceResult {
        name: HIDDEN_TOPICS,
        value: count.as_deref(),
        read_only: true,
        config_source: super::source_number(Source::Default),
        ..Default::default()
    }];
    let results = [DescribeConfigsResult {
        resource_type: resource_type::BROKER,
        configs: Array::new(&configs),
        ..Default::default()
    }];
    let response = DescribeConfigsResponse { results: Array::new(&results), ..Default::default() };
    ctx.respond(&response)
}
