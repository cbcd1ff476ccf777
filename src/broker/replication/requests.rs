//! The requests that replicas send.

use core::ops::{Range, RangeInclusive};
use core::time::Duration;

use super::{FetchPosition, FetcherContext, FollowerId, Leadership, OffsetLookup};
use crate::protocol::messages::alter_partition::{
    AlterPartitionRequest, BrokerState, PartitionData, TopicData,
};
use crate::protocol::messages::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, ForgottenTopic, ReplicaState,
};
use crate::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use crate::protocol::{Array, Call, CallResponse};
use crate::types::{LeaderEpoch, Offset, TopicPartition, Uuid};

/// The Fetch versions that a follower sends: 13 introduced topic ids, and 15 the broker epoch.
/// Later versions add nothing for a follower.
const FETCH_VERSIONS: RangeInclusive<i16> = 13..=15;

/// Kafka's replica id for debugging tools. Followers serve fetches with this id, as leaders do.
const DEBUGGING_REPLICA: i32 = -2;
const COPY_BYTES_MAX: i32 = 1 << 20;

/// Splits `items` into runs of the same topic.
fn topics_of<T>(items: &[(TopicPartition, T)]) -> impl Iterator<Item = (Uuid, Range<usize>)> {
    items.chunk_by(|a, b| a.0.topic == b.0.topic).scan(0, |end, run| {
        *end += run.len();
        Some((run[0].0.topic, *end - run.len()..*end))
    })
}

pub(super) fn alter_partition(own: FollowerId, items: &[(TopicPartition, &Leadership)]) -> Call {
    let member = |it: &FollowerId| {
        let (broker_id, broker_epoch) = (it.node.get(), it.broker_epoch.get());
        (broker_id, BrokerState { broker_id, broker_epoch })
    };
    let members: Vec<(Vec<i32>, Vec<BrokerState>)> = items
        .iter()
        .map(|(_, it)| it.proposal.iter().flat_map(|it| &it.members).map(member).unzip())
        .collect();
    let partitions = items.iter().zip(&members).map(|((id, leadership), members)| PartitionData {
        partition_index: id.partition.get(),
        leader_epoch: leadership.epoch.get(),
        new_isr: Array::new(&members.0),
        new_isr_with_epochs: Array::new(&members.1),
        // Always RECOVERED (KIP-704): this leader has no recovery work after an unclean election.
        leader_recovery_state: 0,
        partition_epoch: leadership.partition_epoch,
        millstream_disk_quorum: leadership.proposal.as_ref().map_or(0, |it| it.disk_quorum as i8),
    });
    let partitions: Vec<_> = partitions.collect();
    let topics: Vec<_> = topics_of(items)
        .map(|(topic_id, run)| TopicData { topic_id, partitions: Array::new(&partitions[run]) })
        .collect();
    let (broker_id, broker_epoch) = (own.node.get(), own.broker_epoch.get());
    Call::new(
        2..=3,
        &AlterPartitionRequest {
            broker_id,
            broker_epoch,
            topics: Array::new(&topics),
            ..Default::default()
        },
    )
}

/// The changes that a fetch makes to its session.
#[derive(Debug, Default)]
pub(super) struct SessionChanges {
    pub(super) id: i32,
    pub(super) epoch: i32,
    pub(super) fetched: Vec<(TopicPartition, FetchPosition)>,
    pub(super) forgotten: Vec<(TopicPartition, ())>,
}

/// Builds a follower's Fetch call. `version` is the version of the leader's last response; if it is
/// known, the request is encoded in that version only.
pub(super) fn fetch(
    context: &FetcherContext<'_>,
    version: Option<i16>,
    changes: &SessionChanges,
    wait: Duration,
) -> Call {
    let FetcherContext { own, settings, .. } = context;
    let partitions = changes.fetched.iter().map(|(id, position)| FetchPartition {
        partition: id.partition.get(),
        current_leader_epoch: position.leader_epoch.get(),
        fetch_offset: position.offset.get(),
        last_fetched_epoch: position.last_epoch.get(),
        log_start_offset: position.log_start.get(),
        millstream_durable_offset: position.durable.map_or(-1, Offset::get),
        // Asking for 0 bytes tells the leader that this follower's disk is full. Kafka and older
        // Millstream leaders do not know this signal and still send one batch.
        partition_max_bytes: if position.lacks_space {
            0
        } else {
            settings.partition_bytes_max.max(1)
        },
        ..Default::default()
    });
    let partitions: Vec<_> = partitions.collect();
    let topics = topics_of(&changes.fetched).map(|(topic_id, run)| FetchTopic {
        topic: "",
        topic_id,
        partitions: Array::new(&partitions[run]),
    });
    let indexes: Vec<i32> = changes.forgotten.iter().map(|it| it.0.partition.get()).collect();
    let forgotten = topics_of(&changes.forgotten).map(|(topic_id, run)| ForgottenTopic {
        topic: "",
        topic_id,
        partitions: Array::new(&indexes[run]),
    });
    let (topics, forgotten): (Vec<_>, Vec<_>) = (topics.collect(), forgotten.collect());
    let (replica_id, replica_epoch) = (own.node.get(), own.broker_epoch.get());
    let memory_bytes = i32::try_from(context.memory_bytes).unwrap_or(i32::MAX);
    let request = FetchRequest {
        replica_id,
        replica_state: ReplicaState { replica_id, replica_epoch },
        max_wait_ms: i32::try_from(wait.as_micros().div_ceil(1000)).unwrap_or(i32::MAX),
        min_bytes: settings.fetch_bytes_min,
        max_bytes: settings.response_bytes_max.min(memory_bytes),
        session_id: changes.id,
        session_epoch: changes.epoch,
        topics: Array::new(&topics),
        forgotten_topics_data: Array::new(&forgotten),
        ..Default::default()
    };
    Call::new(version.map_or(FETCH_VERSIONS, |version| version..=version), &request)
}

pub(super) fn list_offsets(
    context: &FetcherContext<'_>,
    items: &[(TopicPartition, (LeaderEpoch, OffsetLookup))],
) -> Call {
    let partitions = items.iter().map(|(id, (epoch, lookup))| ListOffsetsPartition {
        partition_index: id.partition.get(),
        current_leader_epoch: epoch.get(),
        timestamp: *lookup as i64,
    });
    let partitions: Vec<_> = partitions.collect();
    let topics = topics_of(items).filter_map(|(topic, run)| {
        let name = &context.image.topic(topic)?.name;
        Some(ListOffsetsTopic { name, partitions: Array::new(&partitions[run]) })
    });
    let topics: Vec<_> = topics.collect();
    let (replica_id, topics) = (context.own.node.get(), Array::new(&topics));
    Call::new(7..=7, &ListOffsetsRequest { replica_id, topics, ..Default::default() })
}

/// Asks any replica for its committed batches from `offset` on.
pub fn fetch_copy(id: TopicPartition, epoch: LeaderEpoch, offset: Offset) -> Call {
    let partitions = [FetchPartition {
        partition: id.partition.get(),
        current_leader_epoch: epoch.get(),
        fetch_offset: offset.get(),
        partition_max_bytes: COPY_BYTES_MAX,
        ..Default::default()
    }];
    let topics =
        [FetchTopic { topic: "", topic_id: id.topic, partitions: Array::new(&partitions) }];
    let (replica_id, topics) = (DEBUGGING_REPLICA, Array::new(&topics));
    Call::new(13..=13, &FetchRequest { replica_id, topics, ..Default::default() })
}

/// The batches in a response to [`fetch_copy`].
pub fn copied_batches(response: CallResponse<'_>) -> Option<&[u8]> {
    let response: FetchResponse<'_> = response.decode().ok()?;
    Some(response.responses.iter().next()?.partitions.iter().next()?.records?.bytes())
}
