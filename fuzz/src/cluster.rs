//! Fuzz targets for input from other nodes: controller requests and metadata log records.

use millstream::controller::supported_features;
use millstream::metadata::Loader;
use millstream::protocol::{Array, Message as _, messages as m};
use millstream::types::{NodeId, Offset, Uuid};

use crate::world::{World, frame};

const BROKERS: [i32; 3] = [2, 3, 6];
const TOPIC: &str = "t";
const METADATA: &str = "__cluster_metadata";

/// Builds a message or a nested struct from the given fields, with defaults for the others.
macro_rules! with {
    ($($path:ident)::+ $(, $field:ident: $value:expr)*) => {{
        #[allow(clippy::needless_update)]
        let part = $($path)::+ { $($field: $value,)* ..Default::default() };
        part
    }};
}

fn one<T>(item: &T) -> Array<'_, T> {
    Array::new(core::slice::from_ref(item))
}

fn registration(world: &World, broker_id: i32) -> Vec<u8> {
    use m::broker_registration::{BrokerRegistrationRequest, Feature, Listener};
    let features = supported_features().into_iter();
    let features =
        features.map(|it| with!(Feature, name: it.name, max_supported_version: it.level_max));
    let (features, id) = (Vec::from_iter(features), Uuid::from_halves(1, broker_id as u64));
    let listener = with!(Listener, name: "PLAINTEXT", host: "there");
    let request = BrokerRegistrationRequest {
        broker_id,
        cluster_id: &world.cluster_image().cluster_id.to_string(),
        incarnation_id: id,
        listeners: one(&listener),
        features: Array::new(&features),
        log_dirs: one(&id),
        ..Default::default()
    };
    frame(4, &request)
}

fn epoch(world: &World, broker: i32) -> i64 {
    world.cluster_image().brokers[&NodeId::new(broker)].epoch.get()
}

fn heartbeat(world: &World, broker_id: i32) -> Vec<u8> {
    let request = m::broker_heartbeat::BrokerHeartbeatRequest {
        broker_id,
        broker_epoch: epoch(world, broker_id),
        current_metadata_offset: 1 << 40,
        cordoned_log_dirs: Some(Array::EMPTY),
        ..Default::default()
    };
    frame(2, &request)
}

fn creation() -> Vec<u8> {
    use m::create_topics::{CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest};
    let assignment = with!(CreatableReplicaAssignment, broker_ids: Array::new(&BROKERS[..2]));
    let topic = with!(CreatableTopic, name: TOPIC, num_partitions: -1, replication_factor: -1);
    let topic = CreatableTopic { assignments: one(&assignment), ..topic };
    frame(7, &with!(CreateTopicsRequest, topics: one(&topic)))
}

/// An active controller with three brokers and a topic. Its ids are deterministic.
pub fn controller() -> World {
    let mut world = World::controller();
    for broker in BROKERS {
        world.request(&registration(&world, broker));
        world.request(&heartbeat(&world, broker));
    }
    world.request(&creation());
    world
}

fn broker_requests(world: &World) -> Vec<Vec<u8>> {
    use m::{alter_partition as alter, assign_replicas_to_dirs as assign};
    let topic_id = world.cluster_image().topic_named(TOPIC).expect("it was created").id;
    let (broker_id, broker_epoch) = (BROKERS[0], epoch(world, BROKERS[0]));
    let member = alter::BrokerState { broker_id, broker_epoch };
    let partition = with!(alter::PartitionData, new_isr_with_epochs: one(&member));
    let topic = alter::TopicData { topic_id, partitions: one(&partition) };
    let led =
        alter::LedPartition { topic_id, partition_index: 0, size_bytes: 1, appended_bytes: 1 };
    let usage = alter::ShardUsage { free_bytes: 1, total_bytes: 2, led: one(&led) };
    let (topics, millstream_usage) = (one(&topic), one(&usage));
    let start = alter::EpochStart { leader_epoch: 0, start_offset: 0 };
    let log = with!(alter::ReportedLog, topic_id: topic_id, log_end_offset: 1, epochs: one(&start));
    let alteration = alter::AlterPartitionRequest {
        millstream_logs: one(&log),
        broker_id,
        broker_epoch,
        topics,
        millstream_usage,
        ..Default::default()
    };
    let moved = assign::TopicData {
        topic_id,
        partitions: one(&assign::PartitionData { partition_index: 0 }),
    };
    let directory = assign::DirectoryData { id: Uuid::from_halves(1, 2), topics: one(&moved) };
    let listener = with!(m::controller_registration::Listener, name: "CONTROLLER");
    let listeners = one(&listener);
    vec![
        registration(world, broker_id),
        heartbeat(world, broker_id),
        frame(3, &alteration),
        frame(
            0,
            &assign::AssignReplicasToDirsRequest {
                broker_id,
                broker_epoch,
                directories: one(&directory),
            },
        ),
        frame(0, &m::allocate_producer_ids::AllocateProducerIdsRequest { broker_id, broker_epoch }),
        frame(
            0,
            &m::controller_registration::ControllerRegistrationRequest {
                listeners,
                ..Default::default()
            },
        ),
    ]
}

fn client_requests() -> Vec<Vec<u8>> {
    use m::{alter_partition_reassignments as moves, incremental_alter_configs as configs};
    let partition = with!(moves::ReassignablePartition, replicas: Some(Array::new(&BROKERS[1..])));
    let topic = moves::ReassignableTopic { name: TOPIC, partitions: one(&partition) };
    let setting = with!(configs::AlterableConfig, name: "min.insync.replicas", value: Some("2"));
    let resource = with!(configs::AlterConfigsResource, resource_type: 4, configs: one(&setting));
    let (creation, feature) = (creation(), "eligible.leader.replicas.version");
    let update = with!(m::update_features::FeatureUpdateKey, feature: feature, upgrade_type: 2);
    vec![
        frame(0, &with!(m::envelope::EnvelopeRequest, request_data: &creation[4..])),
        frame(1, &with!(moves::AlterPartitionReassignmentsRequest, topics: one(&topic))),
        frame(1, &with!(configs::IncrementalAlterConfigsRequest, resources: one(&resource))),
        frame(1, &with!(m::update_features::UpdateFeaturesRequest, feature_updates: one(&update))),
        frame(2, &with!(m::elect_leaders::ElectLeadersRequest)),
        frame(0, &with!(m::list_partition_reassignments::ListPartitionReassignmentsRequest)),
        frame(0, &with!(m::unregister_broker::UnregisterBrokerRequest)),
        frame(0, &with!(m::unregister_controller::UnregisterControllerRequest)),
    ]
}

fn quorum_requests() -> Vec<Vec<u8>> {
    macro_rules! about_the_log {
        ($api:ident::$request:ident) => {{
            let partition = Default::default();
            let topic = m::$api::TopicData { topic_name: METADATA, partitions: one(&partition) };
            frame(*m::$api::$request::VERSIONS.end(), &with!(m::$api::$request, topics: one(&topic)))
        }};
    }
    let (log, partition) = (
        Uuid::from_halves(0, 1),
        m::fetch::FetchPartition {
            current_leader_epoch: 1,
            last_fetched_epoch: 0,
            ..Default::default()
        },
    );
    let topic = with!(m::fetch::FetchTopic, topic_id: log, partitions: one(&partition));
    vec![
        frame(18, &with!(m::fetch::FetchRequest, topics: one(&topic))),
        about_the_log!(vote::VoteRequest),
        about_the_log!(begin_quorum_epoch::BeginQuorumEpochRequest),
        about_the_log!(end_quorum_epoch::EndQuorumEpochRequest),
        about_the_log!(describe_quorum::DescribeQuorumRequest),
        frame(1, &with!(m::fetch_snapshot::FetchSnapshotRequest)),
        frame(1, &with!(m::add_raft_voter::AddRaftVoterRequest)),
        frame(0, &with!(m::remove_raft_voter::RemoveRaftVoterRequest)),
        frame(0, &with!(m::update_raft_voter::UpdateRaftVoterRequest)),
    ]
}

/// Valid requests for [`controller`], without their length prefixes.
pub fn request_seeds(world: &World) -> Vec<Vec<u8>> {
    let frames = [broker_requests(world), client_requests(), quorum_requests()].concat();
    frames.iter().map(|frame| frame[4..].to_vec()).collect()
}

/// Applies `value` after the records in `before`. If the loader accepts it, the image must survive
/// a snapshot round trip.
pub fn metadata_record(before: &[Vec<u8>], value: &[u8]) {
    let (mut loader, end) = (Loader::new(Uuid::ZERO), Offset::new(100));
    if loader.apply(end, 1, &[before, &[value.to_vec()]].concat()).is_ok() {
        let snapshot = loader.image().kafka_records();
        loader.load_snapshot(end, 1, &snapshot).expect("a snapshot of ours");
        assert_eq!(loader.image().kafka_records(), snapshot);
    }
}
