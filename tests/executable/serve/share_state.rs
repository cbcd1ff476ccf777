//! The share coordinator, as another broker calls it.

use std::net::SocketAddr;

use millstream::protocol::messages::create_topics::{
    CreatableTopic, CreateTopicsRequest, CreateTopicsResponse,
};
use millstream::protocol::messages::find_coordinator::{
    FindCoordinatorRequest, FindCoordinatorResponse,
};
use millstream::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use millstream::protocol::messages::{
    delete_share_group_state as delete, initialize_share_group_state as initialize,
    read_share_group_state as read, read_share_group_state_summary as summary,
    write_share_group_state as write,
};
use millstream::protocol::{Array, ErrorCode};
use millstream::types::Uuid;
use millstream_testing::client::{ask, decode};
use millstream_testing::folder::Folder;
use millstream_testing::waiting::eventually;

use super::starting::started;

const ARGUMENTS: [&str; 8] = [
    "--cores",
    "2",
    "--set",
    "share.coordinator.state.topic.num.partitions=1",
    "--set",
    "share.coordinator.snapshot.update.records.per.snapshot=4",
    "--set",
    "share.coordinator.state.topic.prune.interval.ms=20",
];

/// Partition 0 of a topic, for the group `g`.
#[derive(Clone, Copy)]
struct SharePartition {
    address: SocketAddr,
    topic_id: Uuid,
}

/// Sends a request with one row, and maps the row of the response.
macro_rules! call {
    ($it:expr, $version:expr, $api:ident::{$request:ident, $topic:ident, $response:ident}, $row:expr, $map:expr) => {{
        let rows = [$row];
        let topics = [$api::$topic { topic_id: $it.topic_id, partitions: Array::new(&rows) }];
        let request = $api::$request { group_id: "g", topics: Array::new(&topics) };
        let frame = ask($it.address, $version, &request);
        let response: $api::$response<'_> = decode(&frame, $version);
        let row = response.results.iter().flat_map(|topic| topic.partitions).next().unwrap();
        match ErrorCode::from_code(row.error_code).unwrap() {
            ErrorCode::None => Ok(Some(row).map($map).unwrap()),
            code => Err(code),
        }
    }};
}

impl SharePartition {
    fn initialize(self, state_epoch: i32) -> Result<(), ErrorCode> {
        let row = initialize::PartitionData { partition: 0, state_epoch, start_offset: 0 };
        call!(self, 0, initialize::{InitializeShareGroupStateRequest, InitializeStateData, InitializeShareGroupStateResponse}, row, drop)
    }

    /// Moves the start to `start_offset`, and acknowledges the record `start_offset + 10`.
    fn write(self, leader_epoch: i32, start_offset: i64, state: i8) -> Result<(), ErrorCode> {
        let (first_offset, last_offset) = (start_offset + 10, start_offset + 10);
        let batches = [write::StateBatch {
            first_offset,
            last_offset,
            delivery_state: state,
            delivery_count: 1,
        }];
        let row = write::PartitionData {
            partition: 0,
            state_epoch: 7,
            leader_epoch,
            start_offset,
            delivery_complete_count: 11,
            state_batches: Array::new(&batches),
        };
        call!(self, 1, write::{WriteShareGroupStateRequest, WriteStateData, WriteShareGroupStateResponse}, row, drop)
    }

    /// Returns the start offset, and the ends of the batches.
    fn read(self, leader_epoch: i32) -> Result<(i64, Vec<(i64, i64)>), ErrorCode> {
        let state = |row: read::PartitionResult<'_>| {
            let batches = row.state_batches.iter().map(|it| (it.first_offset, it.last_offset));
            (row.start_offset, batches.collect())
        };
        let row = read::PartitionData { partition: 0, leader_epoch };
        call!(self, 0, read::{ReadShareGroupStateRequest, ReadStateData, ReadShareGroupStateResponse}, row, state)
    }

    fn summary(self) -> Result<(i32, i32, i64, i32), ErrorCode> {
        let state = |row: summary::PartitionResult<'_>| {
            (row.state_epoch, row.leader_epoch, row.start_offset, row.delivery_complete_count)
        };
        let row = summary::PartitionData { partition: 0, leader_epoch: 0 };
        call!(self, 1, summary::{ReadShareGroupStateSummaryRequest, ReadStateSummaryData, ReadShareGroupStateSummaryResponse}, row, state)
    }

    fn delete(self) -> Result<(), ErrorCode> {
        let row = delete::PartitionData { partition: 0 };
        call!(self, 0, delete::{DeleteShareGroupStateRequest, DeleteStateData, DeleteShareGroupStateResponse}, row, drop)
    }
}

fn create_topic(address: SocketAddr) -> Uuid {
    let topic = CreatableTopic {
        name: "t",
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let topics = [topic];
    let request = CreateTopicsRequest {
        topics: Array::new(&topics),
        timeout_ms: 30_000,
        ..Default::default()
    };
    let frame = ask(address, 7, &request);
    decode::<CreateTopicsResponse<'_>>(&frame, 7).topics.iter().next().unwrap().topic_id
}

fn find(address: SocketAddr, version: i16, key: &str) -> Option<ErrorCode> {
    let keys = [key];
    let request =
        FindCoordinatorRequest { key_type: 2, coordinator_keys: Array::new(&keys), key: "" };
    let frame = ask(address, version, &request);
    let response: FindCoordinatorResponse<'_> = decode(&frame, version);
    ErrorCode::from_code(response.coordinators.iter().next()?.error_code)
}

fn log_start(address: SocketAddr) -> i64 {
    let partitions = [ListOffsetsPartition { timestamp: -2, ..Default::default() }];
    let topics =
        [ListOffsetsTopic { name: "__share_group_state", partitions: Array::new(&partitions) }];
    let request =
        ListOffsetsRequest { replica_id: -1, topics: Array::new(&topics), ..Default::default() };
    let frame = ask(address, 7, &request);
    let response: ListOffsetsResponse<'_> = decode(&frame, 7);
    response.topics.iter().flat_map(|topic| topic.partitions).next().unwrap().offset
}

#[test]
fn share_state_outlasts_pruning_and_a_restart() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &ARGUMENTS);
    let address = broker.address;
    let partition = SharePartition { address, topic_id: create_topic(address) };
    assert_eq!(partition.initialize(7), Err(ErrorCode::NotCoordinator));
    let key = format!("g:{}:0", partition.topic_id);
    assert_eq!(find(address, 5, &key), Some(ErrorCode::InvalidRequest));
    assert_eq!(find(address, 6, "g"), Some(ErrorCode::InvalidRequest));
    assert_eq!(find(address, 6, &key), Some(ErrorCode::None));
    eventually(|| partition.summary(), |it| *it == Ok((0, 0, -1, -1))).unwrap();
    assert_eq!(partition.read(3), Err(ErrorCode::InvalidRequest));
    assert_eq!(partition.initialize(7), Ok(()));
    assert_eq!(partition.read(3), Ok((0, vec![])));
    for start_offset in 0..=20 {
        assert_eq!(partition.write(3, start_offset, 2), Ok(()));
    }
    assert_eq!(partition.write(3, 21, 5), Err(ErrorCode::InvalidRequest));
    // Of the 23 records, every fifth is a snapshot.
    eventually(|| log_start(address), |it| *it == 20);
    broker.stop_cleanly();

    let broker = started(&folder, &ARGUMENTS);
    let partition = SharePartition { address: broker.address, ..partition };
    eventually(
        || partition.summary().err(),
        |code| *code != Some(ErrorCode::CoordinatorLoadInProgress),
    );
    assert_eq!(partition.summary(), Ok((7, 3, 20, 11)));
    assert_eq!(partition.write(2, 21, 2), Err(ErrorCode::FencedLeaderEpoch));
    assert_eq!(partition.initialize(6), Err(ErrorCode::FencedStateEpoch));
    assert_eq!(partition.read(4), Ok((20, vec![(20, 30)])));
    assert_eq!(partition.delete(), Ok(()));
    assert_eq!(partition.summary(), Ok((0, 0, -1, -1)));
    broker.stop_cleanly();
}
