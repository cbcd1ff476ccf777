//! Builds a node's requests to the active controller.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::consensus::METADATA_TOPIC;
use crate::metadata::{Broker, ControllerNode, Topic, described};
use crate::protocol::messages::assign_replicas_to_dirs::{
    AssignReplicasToDirsRequest, DirectoryData, PartitionData, TopicData,
};
use crate::protocol::messages::describe_quorum::{
    self, DescribeQuorumRequest, DescribeQuorumResponse,
};
use crate::protocol::messages::{broker_registration, controller_registration};
use crate::protocol::{Array, Call, CallResponse};
use crate::types::{BrokerEpoch, ClusterId, ColdSort as _, NodeId, Offset, TopicPartition, Uuid};

/// Maximum directory assignments per request; Kafka's controller rejects more.
const ASSIGNMENTS_MAX: usize = 2250;

/// The replicas that the operator has given up before this start.
#[derive(Clone, Debug)]
pub struct GivenUp {
    pub replicas: Vec<TopicPartition>,
    /// The previous epoch with which the broker would register if it had only the other replicas.
    pub epoch: BrokerEpoch,
}

/// Builds a `BrokerRegistration` request. `broker.epoch` is the previous run's epoch, or negative.
/// It speaks for all replicas, since not every controller reads `given_up`.
pub(super) fn register_broker(
    cluster_id: ClusterId,
    broker: &Broker,
    given_up: Option<&GivenUp>,
) -> Call {
    let partitions = given_up.iter().flat_map(|it| &it.replicas).map(|id| {
        broker_registration::GivenUpPartition {
            topic_id: id.topic,
            partition_index: id.partition.get(),
        }
    });
    let partitions = Vec::from_iter(partitions);
    let given_up = given_up.map(|it| broker_registration::GivenUpReplicas {
        previous_broker_epoch: it.epoch.get(),
        partitions: Array::new(&partitions),
    });
    let (listeners, features) = described!(broker, broker_registration, Listener, Feature);
    let mut directories: Vec<Uuid> = broker.online_directories().collect();
    directories.sort_unstable();
    let request = broker_registration::BrokerRegistrationRequest {
        broker_id: broker.id.get(),
        cluster_id: &cluster_id.to_string(),
        incarnation_id: broker.incarnation,
        listeners: Array::new(&listeners),
        features: Array::new(&features),
        rack: broker.rack.as_deref(),
        is_migrating_zk_broker: false,
        log_dirs: Array::new(&directories),
        previous_broker_epoch: broker.epoch.get(),
        millstream_given_up: Array::new(given_up.as_slice()),
    };
    Call::new(3..=4, &request)
}

pub(super) fn register_controller(node: &ControllerNode) -> Call {
    let (listeners, features) = described!(node, controller_registration, Listener, Feature);
    let request = controller_registration::ControllerRegistrationRequest {
        controller_id: node.id.get(),
        incarnation_id: node.incarnation,
        zk_migration_ready: false,
        listeners: Array::new(&listeners),
        features: Array::new(&features),
    };
    Call::new(0..=0, &request)
}

/// Builds the request that reports replicas whose directory differs from the controller's record.
/// Returns `None` if no replica differs.
///
/// The request has the replicas after `cursor`, which is left set if more are to come. Replicas that
/// the controller refuses thus keep no others waiting.
pub(super) fn assign_directories(
    node: NodeId,
    epoch: BrokerEpoch,
    topics: &[&Arc<Topic>],
    cursor: &mut Option<TopicPartition>,
) -> Option<Call> {
    let wrong = topics.iter().flat_map(|topic| topic.states()).filter(|(id, state)| {
        Some(*id) > *cursor
            && state.log_directory != Uuid::ZERO
            && state.log_directory != state.directory_of(node)
    });
    let mut wrong = Vec::from_iter(wrong);
    wrong.cold_sort_by_key(|(id, _)| *id);
    *cursor = (wrong.len() > ASSIGNMENTS_MAX).then(|| wrong[ASSIGNMENTS_MAX - 1].0);
    let mut sorted = BTreeMap::<(Uuid, Uuid), Vec<PartitionData>>::new();
    for (id, state) in wrong.into_iter().take(ASSIGNMENTS_MAX) {
        sorted
            .entry((state.log_directory, id.topic))
            .or_default()
            .push(PartitionData { partition_index: id.partition.get() });
    }
    let mut topics = BTreeMap::<Uuid, Vec<TopicData<'_>>>::new();
    for (&(directory, topic_id), partitions) in &sorted {
        topics
            .entry(directory)
            .or_default()
            .push(TopicData { topic_id, partitions: Array::new(partitions) });
    }
    let directories: Vec<_> =
        topics.iter().map(|(&id, it)| DirectoryData { id, topics: Array::new(it) }).collect();
    let request = AssignReplicasToDirsRequest {
        broker_id: node.get(),
        broker_epoch: epoch.get(),
        directories: Array::new(&directories),
    };
    (!directories.is_empty()).then(|| Call::new(0..=0, &request))
}

pub fn describe_quorum() -> Call {
    let partitions = [describe_quorum::PartitionData { partition_index: 0 }];
    let topics = [describe_quorum::TopicData {
        topic_name: METADATA_TOPIC,
        partitions: Array::new(&partitions),
    }];
    Call::new(0..=0, &DescribeQuorumRequest { topics: Array::new(&topics) })
}

/// Extracts the high watermark from a response to [`describe_quorum`]. `None` unless the quorum's
/// leader responded with one.
pub fn high_watermark(response: CallResponse<'_>) -> Option<Offset> {
    let response: DescribeQuorumResponse<'_> = response.decode().ok()?;
    let quorum = response.topics.iter().next()?.partitions.iter().next()?;
    (quorum.error_code == 0 && quorum.high_watermark >= 0)
        .then_some(Offset::new(quorum.high_watermark))
}
