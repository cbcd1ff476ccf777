//! Encodes metadata records in Kafka's format, in the record versions that `metadata.version`
//! prescribes.

use super::{FRAME_VERSION, SAME_LEADER, metadata_level, record_type};
use crate::metadata::{
    Broker, ControllerNode, Image, METADATA_VERSION, MetadataRecord, PartitionState, QuotaValue,
    described,
};
use crate::protocol::messages::metadata_records as wire;
use crate::protocol::{Array, EncodeError, Message, Writer};
use crate::types::{BrokerEpoch, NodeId, ProducerId, TopicPartition, Uuid};

pub(super) fn framed<'a>(record_type: u32, version: i16, message: &impl Message<'a>) -> Vec<u8> {
    try_framed(record_type, version, message).expect("strings were checked when they came in")
}

pub(super) fn try_framed<'a>(
    record_type: u32,
    version: i16,
    message: &impl Message<'a>,
) -> Result<Vec<u8>, EncodeError> {
    let mut writer = Writer::with_capacity(64);
    for number in [FRAME_VERSION, record_type, version as u32] {
        writer.unsigned_varint(number);
    }
    message.encode(version, &mut writer)?;
    Ok(writer.into_bytes())
}

/// The replicas, then the in-sync, removing, adding, eligible and last known eligible replicas, and
/// the disk quorum.
fn node_lists(state: &PartitionState) -> [Vec<i32>; 7] {
    let lists = [
        &state.replicas,
        &state.in_sync_replicas,
        &state.removing_replicas,
        &state.adding_replicas,
        &state.eligible_leaders,
        &state.last_known_eligible,
        &state.disk_quorum,
    ];
    lists.map(|nodes| nodes.iter().map(|node| node.get()).collect())
}

fn if_changed<'a, T: PartialEq>(before: &[T], after: &'a [T]) -> Option<Array<'a, T>> {
    (before != after).then(|| Array::new(after))
}

/// Encodes records for one level of `metadata.version`.
#[derive(Clone, Copy, Debug)]
pub struct RecordEncoder {
    level: i16,
}

impl RecordEncoder {
    pub fn of(image: &Image) -> Self {
        Self { level: image.feature_level(METADATA_VERSION) }
    }

    /// Returns the record version to write. `levels` lists the `metadata.version` levels that each
    /// raised the record's version by one.
    fn reached(self, levels: &[i16]) -> i16 {
        levels.iter().map(|level| i16::from(self.level >= *level)).sum()
    }

    fn partition_version(self) -> i16 {
        self.reached(&[metadata_level::DIRECTORIES, metadata_level::ELIGIBLE_LEADERS])
    }

    /// Encodes a record in Kafka's format. Returns `None` for records that exist only in the
    /// journal.
    pub fn record(self, record: &MetadataRecord) -> Option<Vec<u8>> {
        Some(match record {
            MetadataRecord::Topic { id, name } => {
                framed(record_type::TOPIC, 0, &wire::TopicRecord { name, topic_id: *id })
            }
            MetadataRecord::Partition { topic, partition, state } => {
                self.partition(TopicPartition { topic: *topic, partition: *partition }, state)
            }
            MetadataRecord::TopicRemoval { id } => {
                framed(record_type::REMOVE_TOPIC, 0, &wire::RemoveTopicRecord { topic_id: *id })
            }
            MetadataRecord::Setting { resource_type, resource, name, value } => {
                let (resource_type, value) = (*resource_type, value.as_deref());
                let record =
                    wire::ConfigRecord { resource_type, resource_name: resource, name, value };
                framed(record_type::CONFIG, 0, &record)
            }
            // Kafka's controller rejects a record that allocates no id.
            MetadataRecord::ProducerIds { next } if next.get() == 0 => return None,
            MetadataRecord::ProducerIds { next } => {
                Self::producer_ids(NodeId::new(-1), BrokerEpoch::new(-1), *next)
            }
            MetadataRecord::Broker(broker) => self.broker(broker),
            MetadataRecord::Quota { entity, name, value } => {
                let parts = entity.iter().map(|(entity_type, name)| wire::EntityData {
                    entity_type,
                    entity_name: name.as_deref(),
                });
                let parts: Vec<_> = parts.collect();
                let record = wire::ClientQuotaRecord {
                    entity: Array::new(&parts),
                    key: name,
                    value: value.map_or(0.0, QuotaValue::get),
                    remove: value.is_none(),
                };
                framed(record_type::CLIENT_QUOTA, 0, &record)
            }
            MetadataRecord::Feature { name, level } => {
                let record = wire::FeatureLevelRecord { name, feature_level: *level };
                framed(record_type::FEATURE_LEVEL, 0, &record)
            }
            MetadataRecord::Carried(record) => record.bytes().to_vec(),
            MetadataRecord::LeaderEpochs { .. }
            | MetadataRecord::Joined
            | MetadataRecord::BrokerRemoval { .. }
            | MetadataRecord::Controllers(_) => return None,
        })
    }

    fn partition(self, id: TopicPartition, state: &PartitionState) -> Vec<u8> {
        let [replicas, in_sync, removing, adding, eligible, last_known, disks] = node_lists(state);
        let record = wire::PartitionRecord {
            partition_id: id.partition.get(),
            topic_id: id.topic,
            replicas: Array::new(&replicas),
            isr: Array::new(&in_sync),
            removing_replicas: Array::new(&removing),
            adding_replicas: Array::new(&adding),
            leader: state.leader.get(),
            leader_recovery_state: state.is_recovering.into(),
            leader_epoch: state.leader_epoch.get(),
            partition_epoch: state.partition_epoch,
            directories: Array::new(&state.directories),
            eligible_leader_replicas: if_changed(&[], &eligible),
            last_known_elr: if_changed(&[], &last_known),
            millstream_disk_quorum: Array::new(&disks),
        };
        framed(record_type::PARTITION, self.partition_version(), &record)
    }

    /// Encodes the difference between two partition states as a `PartitionChangeRecord`. Replaying
    /// that record bumps the partition epoch. It also bumps the leader epoch if `before` and
    /// `after` have different leader epochs.
    pub fn partition_change(
        self,
        id: TopicPartition,
        before: &PartitionState,
        after: &PartitionState,
    ) -> Vec<u8> {
        let (old, new) = (node_lists(before), node_lists(after));
        let [replicas, isr, removing_replicas, adding_replicas, eligible, last_known] =
            core::array::from_fn(|index| if_changed(&old[index], &new[index]));
        let has_new_epoch = before.leader_epoch != after.leader_epoch;
        let has_new_recovery = before.is_recovering != after.is_recovering;
        let record = wire::PartitionChangeRecord {
            partition_id: id.partition.get(),
            topic_id: id.topic,
            isr,
            leader: if has_new_epoch { after.leader.get() } else { SAME_LEADER },
            replicas,
            removing_replicas,
            adding_replicas,
            leader_recovery_state: if has_new_recovery { after.is_recovering.into() } else { -1 },
            directories: if_changed(&before.directories, &after.directories),
            eligible_leader_replicas: eligible,
            last_known_elr: last_known,
            millstream_disk_quorum: Array::new(&new[6]),
        };
        framed(record_type::PARTITION_CHANGE, self.partition_version(), &record)
    }

    pub fn broker(self, broker: &Broker) -> Vec<u8> {
        use metadata_level::{CORDONING, DIRECTORIES, ZK_MIGRATION};
        let (endpoints, features) = described!(broker, wire, BrokerEndpoint, BrokerFeature);
        let directories: Vec<Uuid> = broker.online_directories().collect();
        let record = wire::RegisterBrokerRecord {
            broker_id: broker.id.get(),
            is_migrating_zk_broker: false,
            incarnation_id: broker.incarnation,
            broker_epoch: broker.epoch.get(),
            end_points: Array::new(&endpoints),
            features: Array::new(&features),
            rack: broker.rack.as_deref(),
            fenced: broker.is_fenced,
            in_controlled_shutdown: broker.is_shutting_down,
            log_dirs: Array::new(&directories),
            cordoned_log_dirs: broker.cordoned_directories.as_deref().map(Array::new),
        };
        let version = 1 + self.reached(&[ZK_MIGRATION, DIRECTORIES, CORDONING]);
        framed(record_type::REGISTER_BROKER, version, &record)
    }

    /// Encodes the difference between two states of one registration.
    pub fn broker_change(self, before: &Broker, after: &Broker) -> Vec<u8> {
        let [old, new] = [before, after].map(|it| Vec::from_iter(it.online_directories()));
        let cordoned = after.cordoned_directories.as_deref();
        let cordoned = cordoned.filter(|_| cordoned != before.cordoned_directories.as_deref());
        let record = wire::BrokerRegistrationChangeRecord {
            broker_id: after.id.get(),
            broker_epoch: after.epoch.get(),
            fenced: i8::from(after.is_fenced) - i8::from(before.is_fenced),
            in_controlled_shutdown: (after.is_shutting_down && !before.is_shutting_down).into(),
            log_dirs: if_changed(&old, &new).unwrap_or_default(),
            cordoned_log_dirs: cordoned.map(Array::new),
        };
        let version = 1 + self.reached(&[metadata_level::DIRECTORIES, metadata_level::CORDONING]);
        framed(record_type::BROKER_CHANGE, version, &record)
    }

    pub fn broker_removal(broker: &Broker) -> Vec<u8> {
        let (broker_id, broker_epoch) = (broker.id.get(), broker.epoch.get());
        let record = wire::UnregisterBrokerRecord { broker_id, broker_epoch };
        framed(record_type::UNREGISTER_BROKER, 0, &record)
    }

    pub fn controller(node: &ControllerNode) -> Vec<u8> {
        let (endpoints, features) = described!(node, wire, ControllerEndpoint, ControllerFeature);
        let record = wire::RegisterControllerRecord {
            controller_id: node.id.get(),
            incarnation_id: node.incarnation,
            zk_migration_ready: false,
            end_points: Array::new(&endpoints),
            features: Array::new(&features),
        };
        framed(record_type::REGISTER_CONTROLLER, 0, &record)
    }

    pub fn controller_removal(id: NodeId) -> Vec<u8> {
        let record = wire::UnregisterControllerRecord { controller_id: id.get() };
        framed(record_type::UNREGISTER_CONTROLLER, 0, &record)
    }

    pub fn producer_ids(broker: NodeId, epoch: BrokerEpoch, next: ProducerId) -> Vec<u8> {
        let record = wire::ProducerIdsRecord {
            broker_id: broker.get(),
            broker_epoch: epoch.get(),
            next_producer_id: next.get(),
        };
        framed(record_type::PRODUCER_IDS, 0, &record)
    }

    pub fn no_op() -> Vec<u8> {
        framed(record_type::NO_OP, 0, &wire::NoOpRecord {})
    }

    pub fn abort_transaction() -> Vec<u8> {
        let record = wire::AbortTransactionRecord { reason: Some("Controller failover") };
        framed(record_type::ABORT_TRANSACTION, 0, &record)
    }
}
