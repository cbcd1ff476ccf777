//! ApiVersions: lists the APIs that this broker serves. It is the first request of every
//! connection.
//!
//! - An unknown version gets a version 0 response with UNSUPPORTED_VERSION and the supported ranges
//!   (KIP-511).
//! - Produce is advertised from version 0 although 0 to 2 are rejected, because librdkafka checks
//!   for them before it compresses (KAFKA-18659).
//! - Before version 4, supported features with minimum level 0 are omitted. Java clients 3.3 to 3.7
//!   would reject the response and fail to connect (KAFKA-17492).
//! - Our own APIs are listed only to our commands and nodes, since other clients may reject an
//!   unknown key.
//! - A node that addresses this broker on a client listener gets the name of the inter-broker
//!   listener, encoded as a supported feature. A secured broker does not redirect nodes.

use core::ops::RangeInclusive;

use crate::calls::broker::redirects_brokers;
use crate::metadata::{MILLSTREAM_REPLICATION, known_features};
use crate::peers::{LISTENER_HINT, NODE_SOFTWARE};
use crate::protocol::messages::api_versions::{
    ApiVersion, ApiVersionsRequest, ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey,
};
use crate::protocol::{ApiKey, Array, ErrorCode};
use crate::request::context::{Context, Frame, Handled, Software};

pub(crate) const VERSIONS: RangeInclusive<i16> = 0..=5;

/// The first version whose clients all accept a feature with 0 as its lowest level.
const LEVEL_0_VERSION: i16 = 4;

/// Maximum length of the client's software name and version, which each connection stores. Longer
/// values are truncated.
const SOFTWARE_BYTES_MAX: usize = 100;

/// Handles a request of any version on a listener that serves `apis`.
pub(crate) fn list(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    apis: impl Iterator<Item = (ApiKey, RangeInclusive<i16>)>,
) -> Handled {
    if !VERSIONS.contains(&frame.version) {
        ctx.version = 0;
        let apis = apis.filter(|(api, _)| !api.is_own());
        return respond(ctx, apis, ErrorCode::UnsupportedVersion.code(), None);
    }
    let request = decode!(frame, ApiVersionsRequest, "an ApiVersions");
    let valid = |name: &str| {
        let inside = |letter: char| letter.is_ascii_alphanumeric();
        name.starts_with(inside)
            && name.ends_with(inside)
            && name.chars().all(|letter| inside(letter) || "-.".contains(letter))
    };
    let named = frame.version >= 3;
    if named && !(valid(request.client_software_name) && valid(request.client_software_version)) {
        let error_code = ErrorCode::InvalidRequest.code();
        return ctx.respond(&ApiVersionsResponse { error_code, ..Default::default() });
    }
    if named {
        let kept = |text: &str| text.chars().take(SOFTWARE_BYTES_MAX).collect();
        let (name, version) = (request.client_software_name, request.client_software_version);
        let software = Software { name: kept(name), version: kept(version) };
        ctx.introduced = Some(Box::new(software));
    }
    let cluster_id = ctx.image.cluster_id.to_string();
    let other_cluster = request.cluster_id.is_some_and(|expected| expected != cluster_id);
    let other_node = request.node_id >= 0 && request.node_id != ctx.view.identity.node.get();
    let error_code = if frame.version >= 5 && (other_cluster || other_node) {
        ErrorCode::RebootstrapRequired.code()
    } else {
        0
    };
    let is_from_node = request.node_id >= 0 && request.client_software_name == NODE_SOFTWARE;
    let hint = listener_hint(ctx, frame).filter(|_| is_from_node && error_code == 0);
    let is_ours = request.client_software_name == NODE_SOFTWARE;
    let apis = apis.filter(|(api, _)| is_ours || !api.is_own());
    respond(ctx, apis, error_code, hint.as_deref())
}

fn listener_hint(ctx: &Context<'_>, frame: &Frame<'_>) -> Option<String> {
    let cluster = ctx
        .view
        .settings
        .cluster
        .as_ref()
        .filter(|_| redirects_brokers(&ctx.view.settings, frame.listener))?;
    let mut for_nodes =
        cluster.controller_listener_names.iter().chain([&cluster.inter_broker_listener]);
    let is_for_clients = !for_nodes.any(|name| **name == **frame.listener);
    is_for_clients.then(|| format!("{LISTENER_HINT}{}", cluster.inter_broker_listener))
}

/// Clients keep the features with the highest epoch that any broker has given them. In a cluster
/// the epoch is therefore the offset of the last applied metadata record, as on Kafka's nodes.
fn features_epoch(ctx: &Context<'_>) -> i64 {
    if ctx.view.cluster.is_member {
        ctx.view.cluster.applied.get() - 1
    } else {
        ctx.image.at.index as i64
    }
}

fn respond(
    ctx: &mut Context<'_>,
    apis: impl Iterator<Item = (ApiKey, RangeInclusive<i16>)>,
    error_code: i16,
    listener_hint: Option<&str>,
) -> Handled {
    let mut keys: Vec<ApiVersion> = apis
        .map(|(api, versions)| ApiVersion {
            api_key: api.key(),
            min_version: if api == ApiKey::Produce { 0 } else { *versions.start() },
            max_version: *versions.end(),
        })
        .collect();
    keys.sort_by_key(|it| it.api_key);
    let image = std::sync::Arc::clone(ctx.image);
    let supported: Vec<SupportedFeatureKey<'_>> =
        known_features(ctx.view.settings.cluster.is_some())
            .filter(|feature| feature.name != MILLSTREAM_REPLICATION)
            .filter(|feature| feature.level_min > 0 || ctx.version >= LEVEL_0_VERSION)
            .map(|feature| SupportedFeatureKey {
                name: feature.name,
                min_version: feature.level_min,
                max_version: feature.level_max,
            })
            .chain(listener_hint.map(|name| SupportedFeatureKey {
                name,
                min_version: 1,
                max_version: 1,
            }))
            .collect();
    let finalized: Vec<FinalizedFeatureKey<'_>> = image
        .features
        .iter()
        .filter(|(_, level)| **level > 0)
        .map(|(name, level)| FinalizedFeatureKey {
            name,
            max_version_level: *level,
            min_version_level: *level,
        })
        .collect();
    let response = ApiVersionsResponse {
        error_code,
        api_keys: Array::new(&keys),
        supported_features: Array::new(&supported),
        finalized_features_epoch: features_epoch(ctx),
        finalized_features: Array::new(&finalized),
        ..Default::default()
    };
    ctx.respond(&response)
}
