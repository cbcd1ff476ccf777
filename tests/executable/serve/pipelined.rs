//! Pipelined requests. Kafka handles the requests of a connection one at a time, so a later request
//! sees all writes of an earlier one.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use millstream::protocol::messages::alter_client_quotas::{
    self, AlterClientQuotasRequest, AlterClientQuotasResponse,
};
use millstream::protocol::messages::consumer_group_describe::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse,
};
use millstream::protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use millstream::protocol::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsTopic,
};
use millstream::protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use millstream::protocol::messages::delete_groups::{DeleteGroupsRequest, DeleteGroupsResponse};
use millstream::protocol::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use millstream::protocol::messages::delete_topics::DeleteTopicsRequest;
use millstream::protocol::messages::describe_client_quotas::{
    DescribeClientQuotasRequest, DescribeClientQuotasResponse,
};
use millstream::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
};
use millstream::protocol::messages::describe_log_dirs::{
    DescribeLogDirsRequest, DescribeLogDirsResponse,
};
use millstream::protocol::messages::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic,
};
use millstream::protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use millstream::protocol::messages::list_groups::{ListGroupsRequest, ListGroupsResponse};
use millstream::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use millstream::protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse,
};
use millstream::protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    OffsetCommitResponse,
};
use millstream::protocol::messages::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use millstream::protocol::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestTopic, OffsetFetchResponse,
};
use millstream::protocol::messages::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use millstream::protocol::{Array, Records};
use millstream::record::{
    BatchBuilder, BatchOptions, Batches, NewRecord, Producer, SECTION_BYTES_MAX,
};
use millstream::types::{ProducerEpoch, ProducerId, Timestamp, Uuid};
use millstream_testing::broker::Broker;
use millstream_testing::client::{Client, decode, frame, together};
use millstream_testing::folder::Folder;
use millstream_testing::requests::create_topic;

use super::groups::{find_coordinator, loaded};
use super::starting::started;

const TWO_CORES: [&str; 2] = ["--cores", "2"];
const TOPIC: &str = "t";
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
/// Large enough that a shard hands compression to a worker.
const LARGE_BYTES: usize = 400_000;

/// Pipelines two requests, and returns the frame of the second response.
fn second(address: SocketAddr, first: Vec<u8>, second: Vec<u8>) -> Vec<u8> {
    let mut client = together(address, &[first, second]);
    client.frame();
    client.frame()
}

/// A batch of one record, whose value is `number` followed by `bytes` bytes of padding.
fn batch(number: u32, bytes: usize, producer: Producer) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchOptions { producer, ..BatchOptions::default() });
    let mut value = number.to_be_bytes().to_vec();
    value.resize(4 + bytes, 7);
    let timestamp = Timestamp::new(1_700_000_000_000);
    let record = NewRecord { timestamp, key: None, value: Some(&value), headers: &[] };
    builder.append(&record).unwrap();
    let mut batch = Vec::new();
    builder.finish(&mut batch).unwrap();
    batch
}

fn produce(acks: i16, index: i32, number: u32, bytes: usize, producer: Producer) -> Vec<u8> {
    produce_all(acks, index, &[batch(number, bytes, producer)])
}

/// A produce of several batches to one partition.
fn produce_all(acks: i16, index: i32, batches: &[Vec<u8>]) -> Vec<u8> {
    let data = |batch| PartitionProduceData { index, records: Some(Records::Bytes(batch)) };
    let partitions: Vec<_> = batches.iter().map(|batch| data(batch)).collect();
    let partition_data = Array::new(&partitions);
    let topics = [TopicProduceData { name: TOPIC, partition_data, ..Default::default() }];
    let topic_data = Array::new(&topics);
    frame(9, &ProduceRequest { acks, timeout_ms: 30_000, topic_data, ..Default::default() })
}

pub fn one_record(acks: i16) -> Vec<u8> {
    produce(acks, 0, 0, 10, Producer::NONE)
}

fn fetch(index: i32, fetch_offset: i64) -> Vec<u8> {
    let partitions = [FetchPartition {
        partition: index,
        fetch_offset,
        partition_max_bytes: i32::MAX,
        ..Default::default()
    }];
    let topics =
        [FetchTopic { topic: TOPIC, partitions: Array::new(&partitions), ..Default::default() }];
    let topics = Array::new(&topics);
    let request =
        FetchRequest { max_bytes: i32::MAX, session_epoch: -1, topics, ..Default::default() };
    frame(12, &request)
}

/// The numbers of the fetched records, and the next offset.
fn fetched(response: &[u8]) -> (Vec<u32>, i64) {
    let response: FetchResponse<'_> = decode(response, 12);
    let topic = response.responses.iter().next().unwrap();
    let partition = topic.partitions.iter().next().unwrap();
    assert_eq!(partition.error_code, 0);
    let records = partition.records.map_or(&[][..], |records| records.bytes());
    let (mut numbers, mut next, mut scratch) = (Vec::new(), 0, Vec::new());
    for batch in Batches::new(records) {
        next = batch.header().next_offset().get();
        for record in batch.records(SECTION_BYTES_MAX, &mut scratch).unwrap() {
            let value = record.unwrap().value.unwrap();
            numbers.push(u32::from_be_bytes(*value.first_chunk().unwrap()));
        }
    }
    (numbers, next)
}

/// The numbers of the first `count` records of a partition.
fn read_all(address: SocketAddr, index: i32, count: usize) -> Vec<u32> {
    let (mut numbers, mut client) = (Vec::new(), Client::connect(address));
    let mut offset = 0;
    while numbers.len() < count {
        client.send(&fetch(index, offset));
        let (more, next) = fetched(&client.frame());
        numbers.extend(more);
        offset = offset.max(next);
    }
    numbers
}

fn list(timestamp: i64) -> Vec<u8> {
    let partitions = [ListOffsetsPartition { timestamp, ..Default::default() }];
    let topics = [ListOffsetsTopic { name: TOPIC, partitions: Array::new(&partitions) }];
    let topics = Array::new(&topics);
    frame(7, &ListOffsetsRequest { replica_id: -1, topics, ..Default::default() })
}

fn listed(response: &[u8]) -> i64 {
    let response: ListOffsetsResponse<'_> = decode(response, 7);
    let topic = response.topics.iter().next().unwrap();
    let partition = topic.partitions.iter().next().unwrap();
    assert_eq!(partition.error_code, 0);
    partition.offset
}

/// Batches that a worker recompresses are mixed with batches that need no worker.
#[test]
fn records_of_a_connection_keep_their_order_whatever_has_to_be_compressed() {
    const COUNT: u32 = 40;
    let folder = Folder::on_disk();
    let broker = started(&folder, &TWO_CORES);
    let address = broker.address;
    create_topic(address, TOPIC, 2, &[("compression.type", "gzip")]).unwrap();
    let size = |number: u32| if number.is_multiple_of(4) { LARGE_BYTES } else { 10 };
    for (index, id) in [(0, -1), (1, 7)] {
        let request = |number: u32| {
            let base_sequence = if id < 0 { -1 } else { number as i32 };
            let epoch = ProducerEpoch::new(if id < 0 { -1 } else { 0 });
            let producer = Producer { id: ProducerId::new(id), epoch, base_sequence };
            produce(-1, index, number, size(number), producer)
        };
        let mut client = together(address, &(0..COUNT).map(request).collect::<Vec<_>>());
        for number in 0..COUNT {
            let response = client.frame();
            let response: ProduceResponse<'_> = decode(&response, 9);
            let topic = response.responses.iter().next().unwrap();
            let partition = topic.partition_responses.iter().next().unwrap();
            let answer = (partition.error_code, partition.base_offset);
            assert_eq!(answer, (0, i64::from(number)), "partition {index}");
        }
        assert!(read_all(address, index, COUNT as usize).into_iter().eq(0..COUNT));
    }
    broker.stop_cleanly();
}

/// An invalid batch neither delays nor rejects the batches after it.
#[test]
fn batches_of_one_request_keep_their_order_and_an_invalid_one_is_passed_over() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &TWO_CORES);
    let address = broker.address;
    create_topic(address, TOPIC, 2, &[("compression.type", "gzip")]).unwrap();
    for index in 0..2 {
        let of = |number, bytes| batch(number, bytes, Producer::NONE);
        let mut invalid = of(9, LARGE_BYTES);
        *invalid.last_mut().unwrap() ^= 1;
        let batches = [of(0, LARGE_BYTES), of(1, 10), invalid, of(2, LARGE_BYTES), of(3, 10)];
        let mut client = together(address, &[produce_all(-1, index, &batches)]);
        let response = client.frame();
        let response: ProduceResponse<'_> = decode(&response, 9);
        let topic = response.responses.iter().next().unwrap();
        let answers = topic.partition_responses.iter();
        let answers: Vec<_> = answers.map(|it| (it.error_code, it.base_offset)).collect();
        assert_eq!(answers, [(0, 0), (0, 1), (2, -1), (0, 2), (0, 3)]);
        assert_eq!(read_all(address, index, 4), [0, 1, 2, 3]);
    }
    broker.stop_cleanly();
}

/// With `acks=0` a client may leave as soon as it has sent everything.
#[test]
fn what_was_sent_without_acknowledgements_is_kept_in_order_when_its_client_leaves() {
    const COUNT: u32 = 20;
    let folder = Folder::on_disk();
    let broker = started(&folder, &TWO_CORES);
    let address = broker.address;
    create_topic(address, TOPIC, 2, &[("compression.type", "gzip")]).unwrap();
    for index in 0..2 {
        let size = |number: u32| if number.is_multiple_of(3) { LARGE_BYTES } else { 10 };
        let request = |number| produce(0, index, number, size(number), Producer::NONE);
        drop(together(address, &(0..COUNT).map(request).collect::<Vec<_>>()));
        assert!(read_all(address, index, COUNT as usize).into_iter().eq(0..COUNT));
    }
    broker.stop_cleanly();
}

#[test]
fn records_are_found_by_the_next_request() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &TWO_CORES);
    let address = broker.address;
    create_topic(address, TOPIC, 1, &[]).unwrap();
    let mut end = 0;
    let size_of = |response: &[u8]| {
        let response: DescribeLogDirsResponse<'_> = decode(response, 4);
        let directory = response.results.iter().next().unwrap();
        let topic = directory.topics.iter().next().unwrap();
        topic.partitions.iter().next().unwrap().partition_size
    };
    let sizes = frame(4, &DescribeLogDirsRequest { topics: None });
    for acks in [-1, 1, 0].repeat(5) {
        // With acks=0, only the second request gets a response.
        let next = |question: Vec<u8>| {
            let mut client = together(address, &[one_record(acks), question]);
            if acks != 0 {
                client.frame();
            }
            client.frame()
        };
        end += 1;
        assert_eq!(listed(&next(list(LATEST))), end, "acks={acks}");
        assert_eq!(fetched(&next(fetch(0, end))).1, end + 1, "acks={acks}");
        end += 1;
        let before = size_of(&second(address, list(LATEST), sizes.clone()));
        assert!(size_of(&next(sizes.clone())) > before, "acks={acks}");
        end += 1;
    }
    let partitions = [DeleteRecordsPartition { partition_index: 0, offset: -1 }];
    let topics = [DeleteRecordsTopic { name: TOPIC, partitions: Array::new(&partitions) }];
    let delete = frame(2, &DeleteRecordsRequest { topics: Array::new(&topics), timeout_ms: 9000 });
    let mut client = together(address, &[one_record(1), delete, list(EARLIEST)]);
    (0..2).for_each(|_| drop(client.frame()));
    assert_eq!(listed(&client.frame()), end + 1, "all of them are deleted");
    broker.stop_cleanly();
}

fn create(name: &str) -> Vec<u8> {
    let topics =
        [CreatableTopic { name, num_partitions: 1, replication_factor: 1, ..Default::default() }];
    let topics = Array::new(&topics);
    frame(7, &CreateTopicsRequest { topics, timeout_ms: 30_000, ..Default::default() })
}

/// The number of partitions of a topic, or the error code.
fn partitions(response: &[u8]) -> Result<usize, i16> {
    let response: MetadataResponse<'_> = decode(response, 12);
    let topic = response.topics.iter().next().unwrap();
    match topic.error_code {
        0 => Ok(topic.partitions.len()),
        code => Err(code),
    }
}

#[test]
fn changes_of_the_cluster_are_found_by_the_next_request() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &TWO_CORES);
    let address = broker.address;
    let topics = [MetadataRequestTopic { name: Some(TOPIC), topic_id: Uuid::ZERO }];
    let topics = Some(Array::new(&topics));
    let metadata = frame(
        12,
        &MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() },
    );
    let names = [TOPIC];
    let topic_names = Array::new(&names);
    let delete = DeleteTopicsRequest { topic_names, timeout_ms: 30_000, ..Default::default() };
    let delete = frame(5, &delete);
    let more = [CreatePartitionsTopic { name: TOPIC, count: 5, assignments: None }];
    let more = CreatePartitionsRequest { topics: Array::new(&more), ..Default::default() };
    let more = frame(3, &more);
    for _ in 0..3 {
        assert_eq!(partitions(&second(address, create(TOPIC), metadata.clone())), Ok(1));
        assert_eq!(partitions(&second(address, more.clone(), metadata.clone())), Ok(5));
        let produced = second(address, delete.clone(), one_record(1));
        let produced: ProduceResponse<'_> = decode(&produced, 9);
        let topic = produced.responses.iter().next().unwrap();
        assert_eq!(topic.partition_responses.iter().next().unwrap().error_code, 3);
        assert_eq!(listed(&second(address, create(TOPIC), list(LATEST))), 0);
        assert_eq!(partitions(&second(address, delete.clone(), metadata.clone())), Err(3));
    }
    let configs =
        [AlterableConfig { name: "retention.ms", config_operation: 0, value: Some("123456") }];
    let configs = Array::new(&configs);
    let (resource_type, resource_name) = (2, TOPIC);
    let resources = [AlterConfigsResource { resource_type, resource_name, configs }];
    let resources = Array::new(&resources);
    let alter = IncrementalAlterConfigsRequest { resources, ..Default::default() };
    let keys = ["retention.ms"];
    let configuration_keys = Some(Array::new(&keys));
    let resources = [DescribeConfigsResource { resource_type, resource_name, configuration_keys }];
    let resources = Array::new(&resources);
    let describe = DescribeConfigsRequest { resources, ..Default::default() };
    let mut client = together(address, &[create(TOPIC), frame(1, &alter), frame(4, &describe)]);
    (0..2).for_each(|_| drop(client.frame()));
    let response = client.frame();
    let response: DescribeConfigsResponse<'_> = decode(&response, 4);
    let result = response.results.iter().next().unwrap();
    assert_eq!(result.configs.iter().next().unwrap().value, Some("123456"));
    broker.stop_cleanly();
}

#[test]
fn quotas_are_found_by_the_next_request() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &TWO_CORES);
    let entity =
        [alter_client_quotas::EntityData { entity_type: "client-id", entity_name: Some("x") }];
    for value in [1e9, 2e9, 3e9] {
        let ops = [alter_client_quotas::OpData { key: "producer_byte_rate", value, remove: false }];
        let (entity, ops) = (Array::new(&entity), Array::new(&ops));
        let entries = [alter_client_quotas::EntryData { entity, ops }];
        let entries = Array::new(&entries);
        let alter = frame(1, &AlterClientQuotasRequest { entries, validate_only: false });
        let describe = DescribeClientQuotasRequest { components: Array::EMPTY, strict: false };
        let mut client = together(broker.address, &[alter, frame(1, &describe)]);
        let altered = client.frame();
        let altered: AlterClientQuotasResponse<'_> = decode(&altered, 1);
        assert_eq!(altered.entries.iter().next().unwrap().error_code, 0);
        let described = client.frame();
        let described: DescribeClientQuotasResponse<'_> = decode(&described, 1);
        let entry = described.entries.unwrap().iter().next().unwrap();
        assert_eq!(entry.values.iter().next().unwrap().value, value);
    }
    broker.stop_cleanly();
}

fn commit(group_id: &str, committed_offset: i64) -> Vec<u8> {
    let partitions = [OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
    let partitions = Array::new(&partitions);
    let topics = [OffsetCommitRequestTopic { name: TOPIC, partitions, ..Default::default() }];
    let request = OffsetCommitRequest {
        group_id,
        generation_id_or_member_epoch: -1,
        topics: Array::new(&topics),
        ..Default::default()
    };
    frame(8, &request)
}

fn committed(group_id: &str) -> Vec<u8> {
    let topics = [OffsetFetchRequestTopic { name: TOPIC, partition_indexes: Array::new(&[0]) }];
    let topics = Some(Array::new(&topics));
    frame(7, &OffsetFetchRequest { group_id, topics, ..Default::default() })
}

fn offset_of(response: &[u8]) -> i64 {
    let response: OffsetFetchResponse<'_> = decode(response, 7);
    assert_eq!(response.error_code, 0);
    let topic = response.topics.iter().next().unwrap();
    topic.partitions.iter().next().unwrap().committed_offset
}

/// A broker whose groups are loaded.
fn with_groups(folder: &Folder, groups: &[&str]) -> Broker {
    let broker = started(folder, &TWO_CORES);
    create_topic(broker.address, TOPIC, 1, &[]).unwrap();
    for group in groups {
        find_coordinator(broker.address, group);
        loaded(|| {
            let response = together(broker.address, &[commit(group, 1)]).frame();
            let response: OffsetCommitResponse<'_> = decode(&response, 8);
            let topic = response.topics.iter().next().unwrap();
            (topic.partitions.iter().next().unwrap().error_code, ())
        });
    }
    broker
}

#[test]
fn offsets_are_found_by_the_next_request() {
    let folder = Folder::on_disk();
    let groups = ["a", "b", "c"];
    let broker = with_groups(&folder, &groups);
    let address = broker.address;
    let partitions = [OffsetDeleteRequestPartition { partition_index: 0 }];
    let topics = [OffsetDeleteRequestTopic { name: TOPIC, partitions: Array::new(&partitions) }];
    for group in groups {
        for offset in 2..20 {
            let found = second(address, commit(group, offset), committed(group));
            assert_eq!(offset_of(&found), offset, "group {group}");
        }
        let forget = OffsetDeleteRequest { group_id: group, topics: Array::new(&topics) };
        let found = second(address, frame(0, &forget), committed(group));
        assert_eq!(offset_of(&found), -1, "group {group}");
    }
    broker.stop_cleanly();
}

#[test]
fn groups_are_found_and_missed_by_the_next_request() {
    let folder = Folder::on_disk();
    let broker = with_groups(&folder, &["a", "b"]);
    let address = broker.address;
    let list = frame(4, &ListGroupsRequest::default());
    let listed = |response: &[u8]| {
        let response: ListGroupsResponse<'_> = decode(response, 4);
        let groups = response.groups.iter();
        groups.map(|group| group.group_id.to_owned()).collect::<BTreeSet<_>>()
    };
    for group in ["a", "b"] {
        let names = [group];
        let delete = frame(2, &DeleteGroupsRequest { groups_names: Array::new(&names) });
        for _ in 0..3 {
            let found = listed(&second(address, delete.clone(), list.clone()));
            assert!(!found.contains(group), "{found:?}");
            let found = listed(&second(address, commit(group, 1), list.clone()));
            assert!(found.contains(group), "{found:?}");
            // Each deletion removes the commit before it, but not the one after it.
            let requests = [delete.clone(), commit(group, 2), delete.clone(), commit(group, 3)];
            let mut client = together(address, &[&requests[..], &[committed(group)]].concat());
            for _ in 0..2 {
                let deleted = client.frame();
                let deleted: DeleteGroupsResponse<'_> = decode(&deleted, 2);
                assert_eq!(deleted.results.iter().next().unwrap().error_code, 0);
                client.frame();
            }
            assert_eq!(offset_of(&client.frame()), 3);
        }
    }
    broker.stop_cleanly();
}

/// In the consumer protocol, joins and leaves are written as records.
#[test]
fn members_are_found_and_missed_by_the_next_request() {
    let folder = Folder::on_disk();
    let broker = with_groups(&folder, &["a"]);
    let beat = |member_epoch| {
        let topics = [TOPIC];
        let request = ConsumerGroupHeartbeatRequest {
            group_id: "members",
            member_id: "AAAAAAAAAAAAAAAAAAAAAQ",
            member_epoch,
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some(Array::new(&topics)),
            topic_partitions: Some(Array::EMPTY),
            ..Default::default()
        };
        frame(1, &request)
    };
    let ids = ["members"];
    let describe =
        ConsumerGroupDescribeRequest { group_ids: Array::new(&ids), ..Default::default() };
    let describe = frame(1, &describe);
    let members = |response: &[u8]| {
        let response: ConsumerGroupDescribeResponse<'_> = decode(response, 1);
        response.groups.iter().next().unwrap().members.len()
    };
    // This group's partition of the offsets topic may load slightly later than the other.
    loaded(|| {
        let response = together(broker.address, std::slice::from_ref(&describe)).frame();
        let response: ConsumerGroupDescribeResponse<'_> = decode(&response, 1);
        (response.groups.iter().next().unwrap().error_code, ())
    });
    for _ in 0..10 {
        assert_eq!(members(&second(broker.address, beat(0), describe.clone())), 1);
        assert_eq!(members(&second(broker.address, beat(-1), describe.clone())), 0);
    }
    broker.stop_cleanly();
}
