//! ListConfigResources: lists the resources that have settings (KIP-1142).
//!
//! Version 0 lists only client metrics subscriptions. Groups and subscriptions are listed if they
//! have overrides. An empty type list means all types.

use crate::metadata::{Image, resource_type};
use crate::protocol::messages::list_config_resources::{
    ConfigResource, ListConfigResourcesRequest, ListConfigResourcesResponse,
};
use crate::protocol::{Array, ErrorCode};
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
    let kinds = TYPES.into_iter().filter(is_wanted);
    let named = Vec::from_iter(kinds.map(|kind| (kind, names(ctx.image, kind))));
    let resources = Vec::from_iter(named.iter().flat_map(|(kind, names)| {
        names.iter().map(|resource_name| ConfigResource { resource_name, resource_type: *kind })
    }));
    let config_resources = Array::new(&resources);
    ctx.respond(&ListConfigResourcesResponse { config_resources, ..Default::default() })
}

fn names(image: &Image, kind: i8) -> Vec<String> {
    match kind {
        resource_type::TOPIC => image.topics().map(|topic| topic.name.to_string()).collect(),
        resource_type::BROKER | resource_type::BROKER_LOGGER => {
            image.brokers.keys().map(ToString::to_string).collect()
        }
        _ => image.resources(kind).map(str::to_owned).collect(),
    }
}
