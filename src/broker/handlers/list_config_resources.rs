//! ListConfigResources: lists the resources that have settings (KIP-1142).
//!
//! Version 0 lists only client metrics subscriptions. Groups and subscriptions are listed if they
//! have overrides. An empty type list means all types.

use crate::metadata::{Image, resource_type};
use crate::protocol::messages::list_config_resources::{
    ConfigResource, ListConfigResourcesRequest, ListConfigResourcesResponse,
};
use crate::protocol::{ArrayWriter, ErrorCode};
use crate::request::context::{Context, Frame, Handled};

const TYPES: [i8; 5] = [
    resource_type::TOPIC,
    resource_type::BROKER,
    resource_type::BROKER_LOGGER,
    resource_type::CLIENT_METRICS,
    resource_type::GROUP,
];

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, ListConfigResourcesRequest, "a ListConfigResources");
    let wanted: Vec<i8> = request.resource_types.iter().collect();
    if wanted.iter().any(|wanted| !TYPES.contains(wanted)) {
        let error_code = ErrorCode::UnsupportedVersion.code();
        return ctx.respond(&ListConfigResourcesResponse { error_code, ..Default::default() });
    }
    let is_wanted = |kind: &i8| match frame.version {
        0 => *kind == resource_type::CLIENT_METRICS,
        _ => wanted.is_empty() || wanted.contains(kind),
    };
    let mut resources = ArrayWriter::of::<ListConfigResourcesResponse<'_>>(ctx.version);
    TYPES.into_iter().filter(is_wanted).for_each(|kind| push_all(&mut resources, ctx.image, kind));
    ctx.write_around(resources, |config_resources| ListConfigResourcesResponse {
        config_resources,
        ..Default::default()
    });
    Handled::Responded
}

fn push_all(resources: &mut ArrayWriter, image: &Image, kind: i8) {
    let mut push =
        |name: &str| resources.push(&ConfigResource { resource_name: name, resource_type: kind });
    match kind {
        resource_type::TOPIC => image.topics().for_each(|topic| push(&topic.name)),
        resource_type::BROKER | resource_type::BROKER_LOGGER => {
            image.brokers.keys().for_each(|node| push(&node.to_string()));
        }
        _ => image.resources(kind).for_each(push),
    }
}
