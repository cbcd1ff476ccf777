//! Stores the latest metrics pushed by each client (KIP-714), for the admin port.

mod otlp;

use std::collections::BTreeMap;
use std::io;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use prost::Message as _;

use self::otlp::{AttributeScalar, MetricsData, NamedMetric, NumberPoint, PointAttribute};
use super::exposition::{escaped, name_of};
use crate::record::decompress;
use crate::request::PushedMetrics;
use crate::types::{Principal, Uuid};

/// Capacity of the queue of unprocessed pushes. Further pushes are dropped.
const WAITING_MAX: usize = 16;
/// Limit on the decompressed size of a push, as in Kafka's `telemetry.max.bytes`.
const BYTES_MAX: usize = 1 << 20;
/// A client's metrics expire after this long without a push. The default push interval is five
/// minutes.
const SILENCE_MAX: Duration = Duration::from_secs(900);
/// Limits on the bytes stored per client and for all clients.
const KEPT_BYTES_MAX: usize = 256 << 10;
const ALL_KEPT_BYTES_MAX: usize = 16 << 20;
/// Estimated memory of a value, excluding its name and labels.
const VALUE_BYTES: usize = 100;
/// The prefixes of the broker's metrics, and of those that Prometheus adds to a target's.
const RESERVED_PREFIXES: [&str; 7] = [
    "millstream_",
    "process_",
    "kafka_broker",
    "kafka_consumergroup_",
    "kafka_topic_",
    "scrape_",
    "ALERTS",
];

/// A metric family: its type, and its values by label set.
#[derive(Clone, Default, Debug)]
pub(super) struct Family {
    pub(super) is_counter: bool,
    pub(super) values: BTreeMap<String, f64>,
}

/// Metrics by their names.
pub(super) type Families = BTreeMap<String, Family>;

#[derive(Debug)]
struct Client {
    principal: Principal,
    heard: Instant,
    metrics: Families,
    bytes: usize,
}

/// The newest metrics of all clients. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct ClientMetrics(Arc<Mutex<BTreeMap<Uuid, Client>>>);

impl ClientMetrics {
    /// Starts the thread that processes pushes, and returns the queue that the cores send them to.
    ///
    /// # Errors
    ///
    /// Fails if the thread cannot be started.
    pub(super) fn start() -> io::Result<(Self, SyncSender<PushedMetrics>)> {
        let (sender, receiver): (_, Receiver<PushedMetrics>) = sync_channel(WAITING_MAX);
        let metrics = Self::default();
        let own = metrics.clone();
        let take = move || receiver.iter().for_each(|pushed| own.take(&pushed, Instant::now()));
        thread::Builder::new().name("client-metrics".to_owned()).spawn(take)?;
        Ok((metrics, sender))
    }

    fn take(&self, pushed: &PushedMetrics, now: Instant) {
        // Drop a push that cannot be decoded. The error cannot be reported, because the response
        // has already been sent.
        let Some((metrics, bytes)) = read(pushed) else { return };
        let mut clients = self.clients(now);
        let principal = pushed.principal.clone();
        // Instance ids are on the metrics page, so they do not identify the sender.
        if clients.get(&pushed.instance).is_some_and(|it| it.principal != principal) {
            return;
        }
        clients.remove(&pushed.instance);
        let all = bytes + clients.values().map(|client| client.bytes).sum::<usize>();
        // A user takes at most as much as it leaves free. Without logins, all clients are one user.
        let own = clients.values().filter(|it| it.principal == principal).map(|it| it.bytes);
        let free_min = if principal.is_anonymous() { 0 } else { bytes + own.sum::<usize>() };
        if !pushed.is_last && bytes > 0 && all + free_min <= ALL_KEPT_BYTES_MAX {
            clients.insert(pushed.instance, Client { principal, heard: now, metrics, bytes });
        }
    }

    /// Locks the client map and removes expired clients.
    fn clients(&self, now: Instant) -> MutexGuard<'_, BTreeMap<Uuid, Client>> {
        let mut clients = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        clients.retain(|_, client| now.duration_since(client.heard) < SILENCE_MAX);
        clients
    }

    /// The metrics of all clients together.
    pub(super) fn all(&self, now: Instant) -> Families {
        let mut all = Families::new();
        for client in self.clients(now).values() {
            for (name, family) in &client.metrics {
                let known = all.entry(name.clone()).or_default();
                known.is_counter = family.is_counter;
                known.values.extend(family.values.iter().map(|(labels, it)| (labels.clone(), *it)));
            }
        }
        all
    }
}

/// Decodes the numeric metrics of a push. Also returns their estimated memory in bytes.
fn read(pushed: &PushedMetrics) -> Option<(Families, usize)> {
    let mut plain = Vec::new();
    decompress(pushed.codec, &pushed.bytes, BYTES_MAX, &mut plain).ok()?;
    let data = MetricsData::decode(&*plain).ok()?;
    let (mut families, mut bytes) = (Families::new(), 0);
    let scopes = data.resource_metrics.into_iter().flat_map(|resource| resource.scope_metrics);
    for NamedMetric { name, gauge, sum } in scopes.flat_map(|scope| scope.metrics) {
        // Only sums and gauges are read. No client sends histograms or summaries yet.
        let Some(series) = sum.or(gauge) else { continue };
        let Some(name) = admitted_name(pushed, &name) else { continue };
        for NumberPoint { as_double, as_int, attributes } in series.data_points {
            let Some(value) = as_double.or(as_int.map(|value| value as f64)) else { continue };
            let labels = labels(pushed, &attributes);
            let more = name.len() + labels.len() + VALUE_BYTES;
            if bytes + more <= KEPT_BYTES_MAX {
                bytes += more;
                let family = families.entry(name.clone()).or_default();
                family.is_counter = series.is_monotonic;
                family.values.insert(labels, value);
            }
        }
    }
    Some((families, bytes))
}

/// The name of a metric on the page, if a subscription asks for it and the name is free for clients.
fn admitted_name(pushed: &PushedMetrics, name: &str) -> Option<String> {
    let is_subscribed = pushed.prefixes.iter().any(|prefix| name.starts_with(prefix));
    let name = name_of(name);
    let is_reserved = name == "up" || RESERVED_PREFIXES.iter().any(|it| name.starts_with(it));
    (is_subscribed && !is_reserved && is_valid(&name)).then_some(name)
}

/// Prometheus keeps the names that begin with `__` for itself, such as the label `__name__`.
fn is_valid(name: &str) -> bool {
    !name.is_empty() && !name.starts_with("__")
}

/// Formats the labels of a data point. Duplicate and invalid label names are dropped, since
/// Prometheus would reject the whole `/metrics` page.
fn labels(pushed: &PushedMetrics, attributes: &[PointAttribute]) -> String {
    let mut labels = BTreeMap::new();
    for PointAttribute { key, value } in attributes {
        let value = match value.as_ref().and_then(|value| value.value.as_ref()) {
            Some(AttributeScalar::Text(text)) => escaped(text),
            Some(AttributeScalar::Number(number)) => number.to_string(),
            Some(AttributeScalar::Flag(value)) => value.to_string(),
            None => continue,
        };
        labels.insert(name_of(key), value);
    }
    labels.retain(|name, _| is_valid(name));
    labels.insert("client_id".to_owned(), escaped(&pushed.client_id));
    labels.insert("client_instance_id".to_owned(), pushed.instance.to_string());
    let labels: Vec<_> =
        labels.into_iter().map(|(name, value)| format!("{name}=\"{value}\"")).collect();
    format!("{{{}}}", labels.join(","))
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
    use opentelemetry_proto::tonic::metrics::v1::{
        Gauge, Metric, MetricsData, NumberDataPoint, ResourceMetrics, ScopeMetrics, Sum, metric,
        number_data_point,
    };

    use super::*;
    use crate::record::Codec;

    fn point(value: i64, topic: &str) -> NumberDataPoint {
        let topic = any_value::Value::StringValue(topic.to_owned());
        let value_of = AnyValue { value: Some(topic) };
        NumberDataPoint {
            attributes: vec![KeyValue {
                key: "topic.name".to_owned(),
                value: Some(value_of),
                ..Default::default()
            }],
            value: Some(number_data_point::Value::AsInt(value)),
            ..Default::default()
        }
    }

    fn pushed(instance: u64, points: Vec<NumberDataPoint>, is_last: bool) -> PushedMetrics {
        let sum = Sum { data_points: points.clone(), is_monotonic: true, ..Default::default() };
        let metric = |name: &str, data| Metric {
            name: name.to_owned(),
            data: Some(data),
            ..Default::default()
        };
        let metrics = vec![
            metric("org.apache.kafka.sent.total", metric::Data::Sum(sum)),
            metric("9.lag-now", metric::Data::Gauge(Gauge { data_points: points })),
        ];
        let scope_metrics = vec![ScopeMetrics { metrics, ..Default::default() }];
        let resource = ResourceMetrics { scope_metrics, ..Default::default() };
        let bytes = MetricsData { resource_metrics: vec![resource] }.encode_to_vec();
        let instance = Uuid::from_halves(0, instance);
        PushedMetrics {
            principal: Principal::user("app"),
            client_id: "a\"b".to_owned(),
            prefixes: vec![String::new()],
            instance,
            codec: Codec::None,
            is_last,
            bytes,
        }
    }

    #[test]
    fn only_subscribed_names_are_kept_and_none_of_the_brokers() {
        let mut push = pushed(1, vec![point(1, "x")], false);
        let promised = include_str!("../../../tests/serve/promised/metrics.txt").lines();
        for name in promised.map(|it| it.split(' ').next().unwrap()).chain(["up", "", "_name__"]) {
            assert_eq!(admitted_name(&push, name), None);
            assert_eq!(admitted_name(&push, &name.replace('_', ".")), None);
        }
        push.prefixes = vec!["org.apache.".to_owned()];
        assert!(read(&push).unwrap().0.keys().eq(["org_apache_kafka_sent_total"]));
    }

    #[test]
    fn a_user_does_not_replace_the_metrics_of_another() {
        let (metrics, now) = (ClientMetrics::default(), Instant::now());
        metrics.take(&pushed(1, vec![point(3, "x")], false), now);
        for is_last in [false, true] {
            let principal = Principal::user("other");
            metrics
                .take(&PushedMetrics { principal, ..pushed(1, vec![point(4, "x")], is_last) }, now);
            assert!(metrics.all(now)["_9_lag_now"].values.values().eq(&[3.0]));
        }
    }

    #[test]
    fn the_newest_values_of_each_client_are_known_until_it_ends_or_is_silent() {
        let (metrics, now) = (ClientMetrics::default(), Instant::now());
        metrics.take(&pushed(1, vec![point(3, "x"), point(4, "y")], false), now);
        metrics.take(&pushed(1, vec![point(5, "x")], false), now);
        metrics.take(&pushed(2, vec![point(6, "x")], false), now + SILENCE_MAX / 2);
        let all = metrics.all(now);
        let names: Vec<_> = all.iter().map(|(name, it)| (name.as_str(), it.is_counter)).collect();
        assert_eq!(names, [("_9_lag_now", false), ("org_apache_kafka_sent_total", true)]);
        let values: Vec<f64> = all["_9_lag_now"].values.values().copied().collect();
        assert_eq!(values, [5.0, 6.0]);
        let labels = all["_9_lag_now"].values.keys().next().unwrap();
        assert!(labels.starts_with("{client_id=\"a\\\"b\",client_instance_id=\""), "{labels}");
        assert!(labels.ends_with("\",topic_name=\"x\"}"), "{labels}");
        assert_eq!(metrics.all(now + SILENCE_MAX)["_9_lag_now"].values.len(), 1);
        metrics.take(&pushed(2, vec![point(6, "x")], true), now + SILENCE_MAX);
        assert!(metrics.all(now + SILENCE_MAX).is_empty());
    }

    #[test]
    fn no_client_fills_the_memory() {
        let (metrics, now) = (ClientMetrics::default(), Instant::now());
        let many = |topics: usize| (0..topics).map(|it| point(1, &it.to_string())).collect();
        (0..100).for_each(|client| metrics.take(&pushed(client, many(5000), false), now));
        let kept = |metrics: &ClientMetrics| {
            let all = metrics.all(now);
            let of = |(name, family): (&String, &Family)| {
                family.values.keys().map(|labels| name.len() + labels.len()).sum::<usize>()
            };
            all.iter().map(of).sum::<usize>()
        };
        let before = kept(&metrics);
        assert!((1 << 20..ALL_KEPT_BYTES_MAX).contains(&before), "{before}");
        let garbage = PushedMetrics { bytes: vec![0xff; 100], ..pushed(7, many(1), false) };
        metrics.take(&garbage, now);
        assert_eq!(kept(&metrics), before);
        let principal = Principal::user("other");
        metrics.take(&PushedMetrics { principal, ..pushed(100, many(5000), false) }, now);
        assert!(kept(&metrics) > before, "another user finds room");
        let large = ClientMetrics::default();
        large.take(
            &pushed(1, vec![point(1, &"x".repeat(KEPT_BYTES_MAX)), point(1, "y")], false),
            now,
        );
        assert!((1..1000).contains(&kept(&large)));
    }

    #[test]
    fn numbers_and_flags_become_labels_and_other_attributes_are_skipped() {
        use any_value::Value::{BoolValue, DoubleValue, IntValue};
        let attribute = |(key, value): (&str, _)| KeyValue {
            key: key.to_owned(),
            value: Some(AnyValue { value: Some(value) }),
            ..Default::default()
        };
        let attributes = [("x", BoolValue(false)), ("y", IntValue(-7)), ("z", DoubleValue(1.5))];
        let point = NumberDataPoint {
            attributes: attributes.map(attribute).into(),
            value: Some(number_data_point::Value::AsDouble(0.0)),
            time_unix_nano: 1,
            ..Default::default()
        };
        let (families, _) = read(&pushed(1, vec![point], false)).unwrap();
        let (labels, value) = families["_9_lag_now"].values.first_key_value().unwrap();
        assert!(labels.ends_with(",x=\"false\",y=\"-7\"}"), "{labels}");
        assert_eq!(*value, 0.0);
    }

    #[test]
    fn a_label_is_there_once() {
        let mut twice = point(1, "x");
        for key in ["topic-name", "client_id", "", "_name__"] {
            let attribute = KeyValue { key: key.to_owned(), ..twice.attributes[0].clone() };
            twice.attributes.push(attribute);
        }
        let metrics = ClientMetrics::default();
        metrics.take(&pushed(1, vec![twice], false), Instant::now());
        let all = metrics.all(Instant::now());
        let labels = all["_9_lag_now"].values.keys().next().unwrap();
        assert_eq!(
            (labels.matches("topic_name=").count(), labels.matches("client_id=").count()),
            (1, 1)
        );
        assert_eq!(labels.matches('=').count(), 3, "{labels}");
        assert!(labels.contains("client_id=\"a\\\"b\""), "{labels}");
    }
}
