//! Builds the requests for a share coordinator on another broker, and decodes its responses.

use std::collections::BTreeMap;

use crate::coordinator::share::{
    DeliveryState, ShareCall, ShareFailure, ShareRequest, ShareResponse, ShareState, StateBatch,
};
use crate::protocol::messages::{
    delete_share_group_state as delete, initialize_share_group_state as initialize,
    read_share_group_state as read, read_share_group_state_summary as summary,
    write_share_group_state as write,
};
use crate::protocol::{ApiKey, Array, Call, CallResponse, ErrorCode};
use crate::types::{LeaderEpoch, Offset, PartitionIndex, TopicPartition, Uuid};

pub(crate) fn api_of(call: &ShareCall) -> ApiKey {
    match call {
        ShareCall::Initialize { .. } => ApiKey::InitializeShareGroupState,
        ShareCall::Read { .. } => ApiKey::ReadShareGroupState,
        ShareCall::Write(_) => ApiKey::WriteShareGroupState,
        ShareCall::Delete => ApiKey::DeleteShareGroupState,
        ShareCall::Summary => ApiKey::ReadShareGroupStateSummary,
    }
}

/// Builds one call from requests of the same group and API, each for another partition.
///
/// # Panics
///
/// If there is no request.
pub(crate) fn call(requests: &[&ShareRequest]) -> Call {
    let ShareRequest { key, call } = requests[0];
    // The five requests have the same shape around their rows.
    macro_rules! request {
        ($api:ident::{$request:ident, $topic:ident}, $row:expr) => {{
            let rows = rows_by_topic(requests, $row);
            let topics = Vec::from_iter(rows.iter().map(|(topic_id, rows)| $api::$topic {
                topic_id: *topic_id,
                partitions: Array::new(rows),
            }));
            let request = $api::$request { group_id: &key.group, topics: Array::new(&topics) };
            Call::new(api_of(call).versions(), &request)
        }};
    }
    match call {
        ShareCall::Initialize { .. } => request!(
            initialize::{InitializeShareGroupStateRequest, InitializeStateData},
            |_, partition, call| {
                let ShareCall::Initialize { state_epoch, start_offset } = *call else {
                    return None;
                };
                let start_offset = start_offset.get();
                Some(initialize::PartitionData { partition, state_epoch, start_offset })
            }
        ),
        ShareCall::Read { .. } => {
            request!(read::{ReadShareGroupStateRequest, ReadStateData}, |_, partition, call| {
                let ShareCall::Read { leader_epoch } = call else { return None };
                Some(read::PartitionData { partition, leader_epoch: leader_epoch.get() })
            })
        }
        ShareCall::Write(_) => {
            let batches = Vec::from_iter(requests.iter().map(|it| written_batches(&it.call)));
            request!(write::{WriteShareGroupStateRequest, WriteStateData}, |at, partition, call| {
                let ShareCall::Write(change) = call else { return None };
                Some(write::PartitionData {
                    partition,
                    state_epoch: change.state_epoch,
                    leader_epoch: change.leader_epoch.get(),
                    start_offset: change.start_offset.get(),
                    delivery_complete_count: change.delivery_complete_count,
                    state_batches: Array::new(&batches[at]),
                })
            })
        }
        ShareCall::Delete => request!(
            delete::{DeleteShareGroupStateRequest, DeleteStateData},
            |_, partition, _| Some(delete::PartitionData { partition })
        ),
        // Coordinators ignore the leader epoch of a summary.
        ShareCall::Summary => request!(
            summary::{ReadShareGroupStateSummaryRequest, ReadStateSummaryData},
            |_, partition, _| Some(summary::PartitionData { partition, leader_epoch: 0 })
        ),
    }
}

/// `row` gets a request's index in `requests`, its partition and its call.
fn rows_by_topic<R>(
    requests: &[&ShareRequest],
    row: impl Fn(usize, i32, &ShareCall) -> Option<R>,
) -> BTreeMap<Uuid, Vec<R>> {
    let mut topics = BTreeMap::<Uuid, Vec<R>>::new();
    for (at, ShareRequest { key, call }) in requests.iter().copied().enumerate() {
        let TopicPartition { topic, partition } = key.partition;
        topics.entry(topic).or_default().extend(row(at, partition.get(), call));
    }
    topics
}

fn written_batches(call: &ShareCall) -> Vec<write::StateBatch> {
    let encoded = |batch: &StateBatch| write::StateBatch {
        first_offset: batch.first_offset.get(),
        last_offset: batch.last_offset.get(),
        delivery_state: batch.state.code(),
        delivery_count: batch.delivery_count,
    };
    call.batches().iter().map(encoded).collect()
}

/// Returns the results in a response of `api`. A response that cannot be decoded has none.
pub(crate) fn results(
    api: ApiKey,
    response: CallResponse<'_>,
) -> BTreeMap<TopicPartition, ShareResponse> {
    let mut results = BTreeMap::new();
    macro_rules! collect {
        ($response:ty, $state:expr) => {
            for topic in response.decode::<$response>().unwrap_or_default().results {
                for row in topic.partitions {
                    let partition = PartitionIndex::new(row.partition);
                    let result = outcome(row.error_code, row.error_message).map(|()| $state(row));
                    results.insert(TopicPartition { topic: topic.topic_id, partition }, result);
                }
            }
        };
    }
    match api {
        ApiKey::InitializeShareGroupState => {
            collect!(initialize::InitializeShareGroupStateResponse<'_>, no_state)
        }
        ApiKey::ReadShareGroupState => collect!(read::ReadShareGroupStateResponse<'_>, read_state),
        ApiKey::WriteShareGroupState => collect!(write::WriteShareGroupStateResponse<'_>, no_state),
        ApiKey::DeleteShareGroupState => {
            collect!(delete::DeleteShareGroupStateResponse<'_>, no_state)
        }
        _ => collect!(summary::ReadShareGroupStateSummaryResponse<'_>, summarized_state),
    }
    results
}

fn outcome(code: i16, message: Option<&str>) -> Result<(), ShareFailure> {
    match ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None => Ok(()),
        code => Err(ShareFailure::new(code, message.unwrap_or(code.meaning()).to_owned())),
    }
}

fn no_state<R>(_row: R) -> Option<ShareState> {
    None
}

fn read_state(row: read::PartitionResult<'_>) -> Option<ShareState> {
    let decoded = |batch: read::StateBatch| StateBatch {
        first_offset: Offset::new(batch.first_offset),
        last_offset: Offset::new(batch.last_offset),
        state: DeliveryState::of_stored(batch.delivery_state),
        delivery_count: batch.delivery_count,
    };
    Some(ShareState {
        state_epoch: row.state_epoch,
        leader_epoch: LeaderEpoch::UNKNOWN,
        start_offset: Offset::new(row.start_offset),
        delivery_complete_count: -1,
        batches: row.state_batches.iter().map(decoded).collect(),
    })
}

fn summarized_state(row: summary::PartitionResult<'_>) -> Option<ShareState> {
    Some(ShareState {
        state_epoch: row.state_epoch,
        leader_epoch: LeaderEpoch::new(row.leader_epoch),
        start_offset: Offset::new(row.start_offset),
        delivery_complete_count: row.delivery_complete_count,
        batches: Vec::new(),
    })
}
