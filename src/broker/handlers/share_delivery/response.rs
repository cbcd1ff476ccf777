//! Writes the responses of ShareFetch and ShareAcknowledge. Records stay in memory and files.

use core::time::Duration;
use std::collections::BTreeMap;

use crate::calls::arrays::next_array;
use crate::coordinator::share::ShareFailure;
use crate::log::Part;
use crate::partitions::delivery::Supply;
use crate::protocol::messages::share_acknowledge::{self, ShareAcknowledgeResponse};
use crate::protocol::messages::share_fetch::{self, AcquiredRecords, ShareFetchResponse};
use crate::protocol::{ApiKey, Array, ErrorCode, Records};
use crate::request::context::Context;
use crate::request::leader_hints::LeaderHints;
use crate::types::{TopicPartition, Uuid};

#[derive(Debug, Default)]
pub(super) struct PartitionOutcome {
    pub(super) fetched: Option<Result<Supply, ShareFailure>>,
    pub(super) acknowledge_failure: Option<ShareFailure>,
}

impl PartitionOutcome {
    fn supply(&self) -> Option<&Supply> {
        self.fetched.as_ref()?.as_ref().ok()
    }
}

type Outcomes = BTreeMap<TopicPartition, PartitionOutcome>;

/// Responds with an error for the whole request.
pub(super) fn refuse(ctx: &mut Context<'_>, api: ApiKey, failure: &ShareFailure) {
    let (error_code, error_message) = code_and_message(Some(failure));
    if api == ApiKey::ShareFetch {
        ctx.write(&ShareFetchResponse { error_code, error_message, ..Default::default() });
    } else {
        ctx.write(&ShareAcknowledgeResponse { error_code, error_message, ..Default::default() });
    }
}

pub(super) fn write(
    ctx: &mut Context<'_>,
    api: ApiKey,
    (listener, lock): (&str, Duration),
    outcomes: &Outcomes,
) {
    let hints = LeaderHints::new(ctx, listener);
    let lock_ms = i32::try_from(lock.as_millis()).unwrap_or(i32::MAX);
    match api {
        ApiKey::ShareFetch => write_fetch(ctx, lock_ms, hints, outcomes),
        _ => write_acknowledge(ctx, lock_ms, hints, outcomes),
    }
}

fn code_and_message(failure: Option<&ShareFailure>) -> (i16, Option<&str>) {
    failure.map_or((0, None), |failure| (failure.code.code(), Some(&*failure.message)))
}

/// The leader's id and epoch for a partition's response. Kafka leaves both 0 unless the error
/// concerns the leader.
fn current_leader(hints: &mut LeaderHints<'_>, id: TopicPartition, error_code: i16) -> (i32, i32) {
    let fenced = ErrorCode::FencedLeaderEpoch.code();
    match error_code == fenced || error_code == ErrorCode::NotLeaderOrFollower.code() {
        // This broker may still lead after it was fenced by a state epoch.
        true => hints.leader(id, fenced).unwrap_or((-1, -1)),
        false => (0, 0),
    }
}

/// Groups `partitions`, which has one element for each outcome, by topic.
fn by_topic<'a, P, T>(
    outcomes: &Outcomes,
    mut partitions: &'a [P],
    topic: impl Fn(Uuid, Array<'a, P>) -> T,
) -> Vec<T> {
    let ids: Vec<Uuid> = outcomes.keys().map(|id| id.topic).collect();
    let topics = ids.chunk_by(|a, b| a == b);
    topics.map(|ids| topic(ids[0], next_array(&mut partitions, ids.len()))).collect()
}

fn write_fetch(
    ctx: &mut Context<'_>,
    acquisition_lock_timeout_ms: i32,
    mut hints: LeaderHints<'_>,
    outcomes: &Outcomes,
) {
    use share_fetch::{LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchableTopicResponse};
    let supplies = || outcomes.values().filter_map(PartitionOutcome::supply);
    let ranges = supplies().flat_map(|supply| &supply.ranges).map(|range| AcquiredRecords {
        first_offset: range.first.get(),
        last_offset: range.last.get(),
        delivery_count: range.delivery_count,
    });
    let ranges: Vec<_> = ranges.collect();
    let mut rest = &ranges[..];
    let partitions = outcomes.iter().map(|(id, outcome)| {
        let failure = outcome.fetched.as_ref().and_then(|fetched| fetched.as_ref().err());
        let (error_code, error_message) = code_and_message(failure);
        let (acknowledge_error_code, acknowledge_error_message) =
            code_and_message(outcome.acknowledge_failure.as_ref());
        let (leader_id, leader_epoch) = current_leader(&mut hints, *id, error_code);
        let (count, parts) =
            outcome.supply().map_or((0, &[][..]), |it| (it.ranges.len(), &it.parts[..]));
        let bytes = parts.iter().map(Part::len).sum::<u64>();
        PartitionData {
            partition_index: id.partition.get(),
            error_code,
            error_message,
            acknowledge_error_code,
            acknowledge_error_message,
            current_leader: LeaderIdAndEpoch { leader_id, leader_epoch },
            records: Records::Cut { bytes: usize::try_from(bytes).expect("bounded by MaxBytes") },
            acquired_records: Array::new(rest.split_off(..count).unwrap_or_default()),
        }
    });
    let partitions: Vec<_> = partitions.collect();
    let topics = by_topic(outcomes, &partitions, |topic_id, partitions| {
        ShareFetchableTopicResponse { topic_id, partitions }
    });
    let nodes =
        hints.into_nodes(|(node_id, host, port, rack)| NodeEndpoint { node_id, host, port, rack });
    let response = ShareFetchResponse {
        acquisition_lock_timeout_ms,
        responses: Array::new(&topics),
        node_endpoints: Array::new(&nodes),
        ..Default::default()
    };
    let parts = supplies().flat_map(|supply| supply.parts.iter().cloned());
    ctx.write_with(&response, parts);
}

fn write_acknowledge(
    ctx: &mut Context<'_>,
    acquisition_lock_timeout_ms: i32,
    mut hints: LeaderHints<'_>,
    outcomes: &Outcomes,
) {
    use share_acknowledge::{
        LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
    };
    let partitions = outcomes.iter().map(|(id, outcome)| {
        let (error_code, error_message) = code_and_message(outcome.acknowledge_failure.as_ref());
        let (leader_id, leader_epoch) = current_leader(&mut hints, *id, error_code);
        let current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
        PartitionData {
            partition_index: id.partition.get(),
            error_code,
            error_message,
            current_leader,
        }
    });
    let partitions: Vec<_> = partitions.collect();
    let topics = by_topic(outcomes, &partitions, |topic_id, partitions| {
        ShareAcknowledgeTopicResponse { topic_id, partitions }
    });
    let nodes =
        hints.into_nodes(|(node_id, host, port, rack)| NodeEndpoint { node_id, host, port, rack });
    ctx.write(&ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms,
        responses: Array::new(&topics),
        node_endpoints: Array::new(&nodes),
        ..Default::default()
    });
}
