//! A shard's state for client metrics (KIP-714).

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::config::ClientMetricsSettings;
use crate::metadata::{Image, LogIndex, resource_type};
use crate::record::Codec;
use crate::types::{Principal, Uuid};

/// Cache of the client metrics subscriptions in the current metadata image. Compiling their
/// patterns is too slow to repeat per request.
#[derive(Debug, Default)]
pub struct Subscriptions {
    at: LogIndex,
    pub(crate) by_name: BTreeMap<String, Subscription>,
}

#[derive(Debug)]
pub(crate) struct Subscription {
    pub(crate) given: Arc<BTreeMap<String, String>>,
    pub(crate) settings: ClientMetricsSettings,
}

impl Subscriptions {
    /// Updates the cache from `image`, reusing unchanged subscriptions.
    pub(crate) fn update(&mut self, image: &Image) {
        if self.at == image.at {
            return;
        }
        self.at = image.at;
        let mut before = std::mem::take(&mut self.by_name);
        for name in image.resources(resource_type::CLIENT_METRICS) {
            let given = image.settings(resource_type::CLIENT_METRICS, name).expect("listed");
            let known = before.remove(name).filter(|known| Arc::ptr_eq(&known.given, given));
            let made = known.or_else(|| {
                let settings = ClientMetricsSettings::resolve(given).ok()?;
                Some(Subscription { given: Arc::clone(given), settings })
            });
            self.by_name.extend(made.map(|made| (name.to_owned(), made)));
        }
    }
}

/// The metrics of one PushTelemetry request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PushedMetrics {
    pub principal: Principal,
    pub client_id: String,
    /// The prefixes of the metric names that the client's subscriptions ask for.
    pub prefixes: Vec<String>,
    /// The client instance id, constant for the client's lifetime.
    pub instance: Uuid,
    /// The compression of `bytes`.
    pub codec: Codec,
    /// Set if the client is terminating and pushes no further metrics.
    pub is_last: bool,
    /// The unparsed metrics in OTLP format (`MetricsData` of opentelemetry-proto).
    pub bytes: Vec<u8>,
}
