//! Requests that many tests send.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use millstream_wire::protocol::messages::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use millstream_wire::protocol::messages::delete_topics::DeleteTopicsRequest;
use millstream_wire::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
};
use millstream_wire::protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use millstream_wire::protocol::messages::metadata::{MetadataRequest, MetadataResponse};
use millstream_wire::protocol::messages::produce::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use millstream_wire::protocol::{Array, ErrorCode, Records};
use millstream_wire::types::Uuid;

use crate::broker::text;
use crate::client::{Broken, Client, ask, decode};
use crate::waiting::PATIENCE;

const TIMEOUT_MS: i32 = PATIENCE.as_millis() as i32;

/// The number of partitions of a new topic, or the error code and message.
pub type Created = Result<i32, (i16, String)>;

/// The result for one partition in a Produce response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Produced {
    pub code: i16,
    pub base_offset: i64,
}

impl Client {
    fn create_topic(
        &mut self,
        name: &str,
        partitions: i32,
        settings: &[(&str, &str)],
    ) -> Result<Created, Broken> {
        let configs: Vec<_> = settings
            .iter()
            .map(|(name, value)| CreatableTopicConfig { name, value: Some(value) })
            .collect();
        let topics = [CreatableTopic {
            name,
            num_partitions: partitions,
            replication_factor: -1,
            configs: Array::new(&configs),
            ..Default::default()
        }];
        let topics = Array::new(&topics);
        let request = CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS, ..Default::default() };
        let topic = self.call(7, &request)?.topics.iter().next().unwrap();
        Ok(match topic.error_code {
            0 => Ok(topic.num_partitions),
            code => Err((code, topic.error_message.unwrap_or_default().to_owned())),
        })
    }

    /// Creates a topic, unless it exists.
    pub fn ensure_topic(
        &mut self,
        name: &str,
        partitions: i32,
        settings: &[(&str, &str)],
    ) -> Result<(), String> {
        match self.create_topic(name, partitions, settings)? {
            Err((code, message)) if code != ErrorCode::TopicAlreadyExists.code() => {
                Err(format!("CreateTopics got {code}: {message}"))
            }
            _ => Ok(()),
        }
    }

    /// Sends `records` for partition 0 of a topic.
    pub fn produce(&mut self, topic: &str, records: Option<&[u8]>) -> Produced {
        with_produce(topic, records, |produce| {
            self.ask(9, produce, |answer| {
                let topic = answer.responses.iter().next().unwrap();
                let partition = topic.partition_responses.iter().next().unwrap();
                Produced { code: partition.error_code, base_offset: partition.base_offset }
            })
        })
    }

    /// The high watermark of partition 0.
    pub fn high_watermark(&mut self, topic: &str) -> i64 {
        with_fetch(topic, 0, 0, |fetch| {
            self.ask(11, fetch, |answer| {
                let topic = answer.responses.iter().next().unwrap();
                topic.partitions.iter().next().unwrap().high_watermark
            })
        })
    }

    /// The records of partition 0 from `offset` that one fetch returns.
    pub fn fetch(&mut self, topic: &str, offset: i64) -> Vec<u8> {
        with_fetch(topic, offset, 0, |fetch| {
            self.ask(11, fetch, |answer| {
                let topic = answer.responses.iter().next().unwrap();
                let partition = topic.partitions.iter().next().unwrap();
                assert_eq!(partition.error_code, 0);
                partition.records.map_or(Vec::new(), |records| records.bytes().to_vec())
            })
        })
    }
}

/// Builds a Produce request for partition 0 of a topic.
pub fn with_produce<T>(
    topic: &str,
    records: Option<&[u8]>,
    then: impl FnOnce(&ProduceRequest<'_>) -> T,
) -> T {
    let partitions = [PartitionProduceData { index: 0, records: records.map(Records::Bytes) }];
    let topics = [TopicProduceData {
        name: topic,
        partition_data: Array::new(&partitions),
        ..Default::default()
    }];
    let topic_data = Array::new(&topics);
    then(&ProduceRequest { acks: -1, timeout_ms: TIMEOUT_MS, topic_data, ..Default::default() })
}

/// Builds a Fetch request for partition 0 of a topic, without a session.
pub fn with_fetch<T>(
    topic: &str,
    fetch_offset: i64,
    max_wait_ms: i32,
    then: impl FnOnce(&FetchRequest<'_>) -> T,
) -> T {
    let partition_max_bytes = 50 << 20;
    let partition = FetchPartition { fetch_offset, partition_max_bytes, ..Default::default() };
    let partitions = [partition];
    let topics = [FetchTopic { topic, partitions: Array::new(&partitions), ..Default::default() }];
    then(&FetchRequest {
        max_wait_ms,
        min_bytes: 1,
        max_bytes: 50 << 20,
        topics: Array::new(&topics),
        ..Default::default()
    })
}

/// Creates a topic over a new connection.
pub fn create_topic(
    address: SocketAddr,
    name: &str,
    partitions: i32,
    settings: &[(&str, &str)],
) -> Created {
    Client::connect(address).create_topic(name, partitions, settings).unwrap()
}

/// Creates a topic over a new connection, unless it exists.
pub fn ensure_topic(
    address: SocketAddr,
    name: &str,
    partitions: i32,
    settings: &[(&str, &str)],
) -> Result<(), String> {
    Client::open(address).map_err(text)?.ensure_topic(name, partitions, settings)
}

/// Deletes topics and returns the error codes.
pub fn delete_topics(address: SocketAddr, names: &[&str]) -> Result<Vec<i16>, Broken> {
    let topic_names = Array::new(names);
    let request = DeleteTopicsRequest { topic_names, timeout_ms: TIMEOUT_MS, ..Default::default() };
    let mut client = Client::open(address)?;
    Ok(client.call(5, &request)?.responses.iter().map(|deleted| deleted.error_code).collect())
}

/// A cluster as clients see it.
#[derive(Debug, PartialEq, Eq)]
pub struct Seen {
    pub cluster_id: String,
    pub brokers: Vec<(i32, String, i32)>,
    /// Id and number of partitions, by name.
    pub topics: BTreeMap<String, (Uuid, usize)>,
}

pub fn metadata(address: SocketAddr) -> Seen {
    let frame = ask(address, 12, &MetadataRequest { topics: None, ..Default::default() });
    let response: MetadataResponse<'_> = decode(&frame, 12);
    let topics = response.topics.iter().map(|topic| {
        let partitions = topic.partitions.len();
        (topic.name.unwrap_or_default().to_owned(), (topic.topic_id, partitions))
    });
    Seen {
        cluster_id: response.cluster_id.unwrap_or_default().to_owned(),
        brokers: response
            .brokers
            .iter()
            .map(|broker| (broker.node_id, broker.host.to_owned(), broker.port))
            .collect(),
        topics: topics.collect(),
    }
}

/// The value of one setting, and Kafka's code for its source.
pub fn setting(address: SocketAddr, kind: i8, resource: &str, name: &str) -> (String, i8) {
    let keys = [name];
    let resources = [DescribeConfigsResource {
        resource_type: kind,
        resource_name: resource,
        configuration_keys: Some(Array::new(&keys)),
    }];
    let request =
        DescribeConfigsRequest { resources: Array::new(&resources), ..Default::default() };
    let frame = ask(address, 4, &request);
    let response: DescribeConfigsResponse<'_> = decode(&frame, 4);
    let result = response.results.iter().next().unwrap();
    assert_eq!(result.error_code, 0, "{:?}", result.error_message);
    let row = result.configs.iter().next().unwrap();
    (row.value.unwrap_or_default().to_owned(), row.config_source)
}

/// Creates a topic over a new connection. Fails if it exists.
pub fn create_new_topic(
    address: SocketAddr,
    name: &str,
    partitions: i32,
    settings: &[(&str, &str)],
) -> Result<(), String> {
    let created = Client::open(address).map_err(text)?.create_topic(name, partitions, settings)?;
    created.map(drop).map_err(|(code, message)| format!("CreateTopics got {code}: {message}"))
}
