//! GetTelemetrySubscriptions and PushTelemetry: client metrics (KIP-714). Clients learn which
//! metrics the subscriptions request, and their pushes go to the broker's monitoring.
//!
//! No per-client state is kept. A client's subscriptions follow from the settings, the request, the
//! connection's address, and the software reported in ApiVersions.

use crate::protocol::messages::get_telemetry_subscriptions::{
    GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse,
};
use crate::protocol::messages::push_telemetry::{PushTelemetryRequest, PushTelemetryResponse};
use crate::protocol::{Array, ErrorCode};
use crate::record::{Codec, crc32c};
use crate::request::context::{Context, Frame, Handled};
use crate::request::subscriptions::{PushedMetrics, Subscription};
use crate::types::{ColdSort as _, Uuid};

/// Default push interval. A client that matches no subscription asks for subscriptions again after
/// this time.
const INTERVAL_MS: i32 = 300_000;
/// Accepted compression codecs, in order of preference.
const CODECS: [Codec; 4] = [Codec::Zstd, Codec::Lz4, Codec::Gzip, Codec::Snappy];
/// Kafka's placeholder for a client that does not report its software.
const UNKNOWN: &str = "unknown";
/// The metric prefix that matches all metrics.
const ALL_METRICS: &str = "*";

/// The merged subscriptions that match a client.
struct Subscribed {
    id: i32,
    interval_ms: i32,
    metrics: Vec<String>,
}

pub(crate) fn subscriptions(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, GetTelemetrySubscriptionsRequest, "a GetTelemetrySubscriptions");
    let prng = &mut *ctx.prng;
    let client_instance_id = match request.client_instance_id {
        Uuid::ZERO => Uuid::from_random(|| prng.next_u64()),
        known => known,
    };
    let subscribed = subscribed(ctx, frame, client_instance_id);
    let metrics: Vec<&str> = subscribed.metrics.iter().map(String::as_str).collect();
    let accepted = CODECS.map(|codec| codec.id() as i8);
    ctx.respond(&GetTelemetrySubscriptionsResponse {
        client_instance_id,
        subscription_id: subscribed.id,
        accepted_compression_types: Array::new(&accepted),
        push_interval_ms: subscribed.interval_ms,
        telemetry_max_bytes: ctx.view.settings.network.telemetry_bytes_max,
        // Ask for cumulative values. Only the latest push is kept, so deltas between two scrapes
        // would be lost.
        delta_temporality: false,
        requested_metrics: Array::new(&metrics),
        ..Default::default()
    })
}

pub(crate) fn push(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, PushTelemetryRequest, "a PushTelemetry");
    let codec = u8::try_from(request.compression_type).ok().and_then(Codec::from_id);
    let bytes_max = ctx.view.settings.network.telemetry_bytes_max;
    let subscribed = subscribed(ctx, frame, request.client_instance_id);
    let error = if request.client_instance_id == Uuid::ZERO {
        ErrorCode::InvalidRequest
    } else if request.subscription_id != subscribed.id {
        ErrorCode::UnknownSubscriptionId
    } else if codec.is_none() {
        ErrorCode::UnsupportedCompressionType
    } else if request.metrics.len() > usize::try_from(bytes_max).unwrap_or(0) {
        ErrorCode::TelemetryTooLarge
    } else {
        ErrorCode::None
    };
    if let (ErrorCode::None, Some(codec)) = (error, codec)
        && !subscribed.metrics.is_empty()
    {
        ctx.state.pushed_metrics.push(PushedMetrics {
            principal: frame.requester.principal.clone(),
            prefixes: subscribed.metrics,
            client_id: frame.client_id.unwrap_or_default().to_owned(),
            instance: request.client_instance_id,
            codec,
            is_last: request.terminating,
            bytes: request.metrics.to_vec(),
        });
    }
    ctx.respond(&PushTelemetryResponse { error_code: error.code(), ..Default::default() })
}

fn subscribed(ctx: &mut Context<'_>, frame: &Frame<'_>, instance: Uuid) -> Subscribed {
    let instance = instance.to_string();
    let (address, port) = (frame.peer.ip().to_string(), frame.peer.port().to_string());
    let attribute = |name: &str| match name {
        "client_id" => frame.client_id,
        "client_instance_id" => Some(instance.as_str()),
        "client_software_name" => Some(frame.software.map_or(UNKNOWN, |software| &software.name)),
        "client_software_version" => {
            Some(frame.software.map_or(UNKNOWN, |software| &software.version))
        }
        "client_source_address" => Some(address.as_str()),
        "client_source_port" => Some(port.as_str()),
        _ => None,
    };
    let mut subscribed = Subscribed { id: 0, interval_ms: INTERVAL_MS, metrics: Vec::new() };
    let mut told = String::new();
    ctx.state.subscriptions.update(ctx.image);
    for (name, Subscription { given, settings }) in &ctx.state.subscriptions.by_name {
        if !settings.matches(attribute) {
            continue;
        }
        let interval_ms = i32::try_from(settings.interval.as_millis()).unwrap_or(INTERVAL_MS);
        subscribed.interval_ms = subscribed.interval_ms.min(interval_ms);
        subscribed.metrics.extend(settings.metrics.iter().cloned());
        told.push_str(&format!("{name}={given:?};"));
    }
    if subscribed.metrics.iter().any(|name| name == ALL_METRICS) {
        // On the wire, the empty prefix matches all metrics.
        subscribed.metrics = vec![String::new()];
    }
    subscribed.metrics.cold_sort();
    subscribed.metrics.dedup();
    subscribed.id = i32::from_be_bytes(crc32c(told.as_bytes()).to_be_bytes());
    subscribed
}
