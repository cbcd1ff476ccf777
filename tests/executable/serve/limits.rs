//! Limits on connections and topic mutations, including changes to a limit while clients wait on
//! it.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use millstream::protocol::messages::create_topics::{
    CreatableTopic, CreateTopicsRequest, CreateTopicsResponse,
};
use millstream::protocol::messages::get_telemetry_subscriptions::{
    GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse,
};
use millstream::protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use millstream::protocol::messages::metadata::{MetadataRequest, MetadataResponse};
use millstream::protocol::messages::push_telemetry::{PushTelemetryRequest, PushTelemetryResponse};
use millstream::protocol::{Array, ErrorCode};
use millstream::types::Uuid;
use millstream_testing::admin::{page, samples};
use millstream_testing::client::{CLIENT_ID, Client, ask, decode};
use millstream_testing::folder::Folder;
use millstream_testing::requests::create_topic;
use millstream_testing::waiting::{PATIENCE, eventually};
use opentelemetry_proto::tonic::metrics::v1::{
    Gauge, Metric, MetricsData, NumberDataPoint, ResourceMetrics, ScopeMetrics, metric,
    number_data_point,
};
use prost::Message as _;

use super::administration::{alter_quota, set};
use super::starting::started;

const ALL_BROKERS: (i8, &str) = (4, "");
const TWO_CORES: [&str; 2] = ["--cores", "2"];
/// How long to wait before concluding that no response comes. Too short a time only weakens a test.
const MOMENT: Duration = Duration::from_millis(300);

/// Connects and sends a request, without reading the response.
fn asking(address: SocketAddr) -> Client {
    let mut client = Client::connect(address);
    client.submit(12, &MetadataRequest::default()).unwrap();
    client
}

fn is_answered(client: &mut Client) -> bool {
    let frame = client.frame();
    let response: MetadataResponse<'_> = decode(&frame, 12);
    !response.brokers.is_empty()
}

/// Whether nothing arrives for `MOMENT`.
fn waits(client: &Client) -> bool {
    client.stream.set_read_timeout(Some(MOMENT)).unwrap();
    let waits =
        client.stream.peek(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
    client.stream.set_read_timeout(Some(PATIENCE)).unwrap();
    waits
}

/// Whether the broker closed the connection without a response.
fn is_refused(client: &Client) -> bool {
    match client.stream.peek(&mut [0]) {
        Ok(bytes) => bytes == 0,
        Err(error) => error.kind() == ErrorKind::ConnectionReset,
    }
}

/// Connects until a connection is served; the broker may not have noticed yet that others have
/// closed.
fn served(address: SocketAddr) -> Client {
    let mut client = eventually(|| asking(address), |client| !is_refused(client));
    assert!(is_answered(&mut client));
    client
}

/// Removes and returns the connection that is served next. With two cores, that need not be the
/// oldest.
fn next_served(waiting: &mut Vec<Client>) -> Client {
    let at = eventually(|| waiting.iter().position(|client| !waits(client)), Option::is_some);
    let mut client = waiting.remove(at.unwrap());
    assert!(is_answered(&mut client));
    client
}

/// Changes a setting of all brokers over an open connection, since a new one might be refused.
fn set_through(client: &mut Client, name: &str, value: &str) {
    let configs = [AlterableConfig { name, config_operation: 0, value: Some(value) }];
    let (resource_type, resource_name) = ALL_BROKERS;
    let configs = Array::new(&configs);
    let resources = [AlterConfigsResource { resource_type, resource_name, configs }];
    let resources = Array::new(&resources);
    let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
    assert_eq!(client.call(1, &request).unwrap().responses.iter().next().unwrap().error_code, 0);
}

#[test]
fn who_connects_to_a_full_broker_waits_for_a_place() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &[&TWO_CORES[..], &["--set", "max.connections=2"]].concat());
    let address = broker.address;
    let mut open = vec![served(address), served(address)];
    let mut waiting: Vec<Client> = (0..3).map(|_| asking(address)).collect();
    assert!(waiting.iter().all(waits));
    let name = "millstream_connections_waiting";
    let counted = || {
        let text = page(broker.admin_address(), "/metrics").1;
        [0, 1].map(|core| samples(&text)[format!("{name}{{core=\"{core}\"}}").as_str()])
    };
    eventually(counted, |[first, second]| first + second == 3.0);
    drop(open.pop());
    open.push(next_served(&mut waiting));
    assert!(waiting.iter().all(waits));
    // Existing connections keep working.
    open[0].submit(12, &MetadataRequest::default()).unwrap();
    assert!(is_answered(&mut open[0]));
    drop(open);
    open = vec![next_served(&mut waiting), next_served(&mut waiting)];
    assert!(waits(&asking(address)));
    drop(open);
    let errors = broker.stop_cleanly();
    assert!(errors.contains("see max.connections"), "{errors}");
}

#[test]
fn an_address_has_as_many_connections_as_it_may() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &TWO_CORES);
    let address = broker.address;
    // This connection counts although it was opened before there was a limit.
    let mut first = served(address);
    set(address, ALL_BROKERS, "max.connections.per.ip", "2");
    let second = served(address);
    assert!(is_refused(&asking(address)));
    drop(second);
    let second = served(address);
    first.submit(12, &MetadataRequest::default()).unwrap();
    assert!(is_answered(&mut first));
    drop((first, second));
    let exception = "127.0.0.1:0,10.0.0.1:5";
    set_through(&mut served(address), "max.connections.per.ip.overrides", exception);
    assert!(is_refused(&asking(address)));
    let refused = samples(&page(broker.admin_address(), "/metrics").1)["millstream_connections_refused_total"];
    assert!(refused >= 2.0);
    broker.stop_cleanly();
}

#[test]
fn connections_are_served_as_fast_as_they_may_be() {
    let folder = Folder::on_disk();
    let rate = ["--set", "max.connection.creation.rate=1"];
    let broker = started(&folder, &[&TWO_CORES[..], &rate].concat());
    let address = broker.address;
    let mut control = asking(address);
    assert!(is_answered(&mut control));
    // The rate is measured over ten seconds: ten connections pass at once, and the rest wait.
    let mut crowd: Vec<Client> = (0..25).map(|_| asking(address)).collect();
    assert!(crowd.iter().any(waits));
    set_through(&mut control, "max.connection.creation.rate", "1000");
    assert!(crowd.iter_mut().all(is_answered));
    broker.stop_cleanly();
}

/// Creates a topic with this request version. Returns the error code and the throttle time in
/// milliseconds.
fn create(address: SocketAddr, version: i16, name: &str, num_partitions: i32) -> (i16, i32) {
    let replication_factor = 1;
    let topics =
        [CreatableTopic { name, num_partitions, replication_factor, ..Default::default() }];
    let topics = Array::new(&topics);
    let request = CreateTopicsRequest { topics, timeout_ms: 30_000, ..Default::default() };
    let frame = ask(address, version, &request);
    let response: CreateTopicsResponse<'_> = decode(&frame, version);
    (response.topics.iter().next().unwrap().error_code, response.throttle_time_ms)
}

#[test]
fn a_client_that_has_created_too_much_is_refused_more() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &[]);
    let address = broker.address;
    let client = [("client-id", Some(CLIENT_ID))];
    assert_eq!(alter_quota(address, &client, "controller_mutation_rate", 1.0), 0);
    assert_eq!(create(address, 7, "many", 40), (0, 0), "what is begun is done");
    let (code, wait) = create(address, 7, "more", 1);
    assert_eq!(code, ErrorCode::ThrottlingQuotaExceeded.code());
    assert!((1..60_000).contains(&wait), "{wait}");
    // Older clients do not know that error code: they are served, and then throttled.
    let (code, wait) = create(address, 5, "old", 1);
    assert!(code == 0 && wait > 0, "{code} {wait}");
    assert_eq!(alter_quota(address, &client, "controller_mutation_rate", 0.0), 0);
    assert_eq!(create_topic(address, "free", 1, &[]), Ok(1));
    broker.stop_cleanly();
}

#[test]
fn what_clients_tell_of_themselves_is_among_the_metrics() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &TWO_CORES);
    let value = Some(number_data_point::Value::AsDouble(0.5));
    let data_points = vec![NumberDataPoint { value, ..Default::default() }];
    let metric = Metric {
        name: "org.apache.kafka.consumer.poll.idle.ratio.avg".to_owned(),
        data: Some(metric::Data::Gauge(Gauge { data_points })),
        ..Default::default()
    };
    let scope_metrics = vec![ScopeMetrics { metrics: vec![metric], ..Default::default() }];
    let resource = ResourceMetrics { scope_metrics, ..Default::default() };
    let bytes = MetricsData { resource_metrics: vec![resource] }.encode_to_vec();
    let client_instance_id = Uuid::from_halves(1, 2);
    let push = |client_instance_id, terminating| {
        let frame =
            ask(broker.address, 0, &GetTelemetrySubscriptionsRequest { client_instance_id });
        let subscribed: GetTelemetrySubscriptionsResponse<'_> = decode(&frame, 0);
        let request = PushTelemetryRequest {
            subscription_id: subscribed.subscription_id,
            client_instance_id,
            terminating,
            metrics: &bytes,
            ..Default::default()
        };
        let frame = ask(broker.address, 0, &request);
        let response: PushTelemetryResponse = decode(&frame, 0);
        assert_eq!(response.error_code, 0);
    };
    let name = format!(
        "org_apache_kafka_consumer_poll_idle_ratio_avg\
         {{client_id=\"{CLIENT_ID}\",client_instance_id=\"{client_instance_id}\"}}"
    );
    let seen = || samples(&page(broker.admin_address(), "/metrics").1).get(name.as_str()).copied();
    let unasked = Uuid::from_halves(3, 4);
    push(unasked, false);
    set(broker.address, (16, "m"), "metrics", "org.apache.kafka.consumer.");
    push(client_instance_id, false);
    eventually(seen, |value| *value == Some(0.5));
    assert!(!page(broker.admin_address(), "/metrics").1.contains(&unasked.to_string()));
    push(client_instance_id, true);
    eventually(seen, Option::is_none);
    broker.stop_cleanly();
}
