//! The fields of OpenTelemetry's `MetricsData` that the broker reads; decoding skips all others. The
//! crate `opentelemetry-proto` would add the whole SDK to the build, so only the tests encode with it.

use prost::{Message, Oneof};

#[derive(Message)]
pub(super) struct MetricsData {
    #[prost(message, repeated, tag = 1)]
    pub(super) resource_metrics: Vec<ResourceMetrics>,
}

#[derive(Message)]
pub(super) struct ResourceMetrics {
    #[prost(message, repeated, tag = 2)]
    pub(super) scope_metrics: Vec<ScopeMetrics>,
}

#[derive(Message)]
pub(super) struct ScopeMetrics {
    #[prost(message, repeated, tag = 2)]
    pub(super) metrics: Vec<NamedMetric>,
}

#[derive(Message)]
pub(super) struct NamedMetric {
    #[prost(string, tag = 1)]
    pub(super) name: String,
    #[prost(message, optional, tag = 5)]
    pub(super) gauge: Option<NumberSeries>,
    #[prost(message, optional, tag = 7)]
    pub(super) sum: Option<NumberSeries>,
}

/// The data points of an OpenTelemetry `Sum` or `Gauge`. A `Gauge` has no `is_monotonic` field.
#[derive(Message)]
pub(super) struct NumberSeries {
    #[prost(message, repeated, tag = 1)]
    pub(super) data_points: Vec<NumberPoint>,
    #[prost(bool, tag = 3)]
    pub(super) is_monotonic: bool,
}

#[derive(Message)]
pub(super) struct NumberPoint {
    #[prost(double, optional, tag = 4)]
    pub(super) as_double: Option<f64>,
    #[prost(sfixed64, optional, tag = 6)]
    pub(super) as_int: Option<i64>,
    #[prost(message, repeated, tag = 7)]
    pub(super) attributes: Vec<PointAttribute>,
}

#[derive(Message)]
pub(super) struct PointAttribute {
    #[prost(string, tag = 1)]
    pub(super) key: String,
    #[prost(message, optional, tag = 2)]
    pub(super) value: Option<AttributeValue>,
}

#[derive(Message)]
pub(super) struct AttributeValue {
    #[prost(oneof = "AttributeScalar", tags = "1, 2, 3")]
    pub(super) value: Option<AttributeScalar>,
}

#[derive(Oneof)]
pub(super) enum AttributeScalar {
    #[prost(string, tag = 1)]
    Text(String),
    #[prost(bool, tag = 2)]
    Flag(bool),
    #[prost(int64, tag = 3)]
    Number(i64),
}
