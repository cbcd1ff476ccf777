//! Applies one of Kafka's records to an image.

use std::sync::Arc;

use super::{CarriedFault, CarriedRecord, FRAME_VERSION, KeptKey, SAME_LEADER, record_type};
use crate::metadata::node::endpoint;
use crate::metadata::{
    Broker, ControllerNode, DirectoryState, Image, KRAFT_VERSION, MetadataRecord, PartitionState,
    QuotaValue, put, resource_type,
};
use crate::protocol::messages::metadata_records as wire;
use crate::protocol::{Array, Message, Reader};
use crate::types::{
    BrokerEpoch, CollectTree as _, LeaderEpoch, NodeId, PartitionIndex, ProducerId, TopicPartition,
    Uuid,
};

/// The result of replaying a record. The error text completes the sentence "the record ...".
pub(super) type Replayed<T = ()> = Result<T, &'static str>;

/// A record of Kafka's metadata log, split into its type, version and still encoded body.
#[derive(Clone, Copy)]
pub(super) struct FramedRecord<'a> {
    pub(super) record_type: u32,
    pub(super) version: i16,
    body: &'a [u8],
    value: &'a [u8],
}

impl<'a> FramedRecord<'a> {
    pub(super) fn split(value: &'a [u8]) -> Replayed<Self> {
        let mut reader = Reader::new(value);
        let [Ok(FRAME_VERSION), Ok(record_type), Ok(version)] =
            [(); 3].map(|()| reader.unsigned_varint())
        else {
            return Err("has no valid frame");
        };
        let version = i16::try_from(version).unwrap_or(i16::MAX);
        Ok(Self { record_type, version, body: reader.rest(), value })
    }

    pub(super) fn decode<M: Message<'a>>(self) -> Replayed<M> {
        if !M::VERSIONS.contains(&self.version) {
            return Err("has a version that this release does not know: upgrade this node");
        }
        M::decode_exact(self.body, self.version).map_err(|_| "is malformed")
    }
}

fn nodes(ids: Array<'_, i32>) -> Vec<NodeId> {
    ids.iter().map(NodeId::new).collect()
}

fn broker_of(record: &wire::RegisterBrokerRecord<'_>) -> Broker {
    let range = |it: wire::BrokerFeature<'_>| {
        (it.name.to_owned(), (it.min_supported_version, it.max_supported_version))
    };
    Broker {
        id: NodeId::new(record.broker_id),
        incarnation: record.incarnation_id,
        epoch: BrokerEpoch::new(record.broker_epoch),
        endpoints: record.end_points.iter().map(|it| endpoint(it.name, it.host, it.port)).collect(),
        rack: record.rack.map(str::to_owned),
        log_directories: record.log_dirs.iter().map(DirectoryState::online).collect(),
        is_fenced: record.fenced,
        is_shutting_down: record.in_controlled_shutdown,
        features: record.features.iter().map(range).collect_tree(),
        security_protocols: record.end_points.iter().map(|it| it.security_protocol).collect(),
        cordoned_directories: record.cordoned_log_dirs.map(Vec::from_iter),
    }
}

fn controller_of(record: &wire::RegisterControllerRecord<'_>) -> ControllerNode {
    let range = |it: wire::ControllerFeature<'_>| {
        (it.name.to_owned(), (it.min_supported_version, it.max_supported_version))
    };
    ControllerNode {
        id: NodeId::new(record.controller_id),
        incarnation: record.incarnation_id,
        endpoints: record.end_points.iter().map(|it| endpoint(it.name, it.host, it.port)).collect(),
        security_protocols: record.end_points.iter().map(|it| it.security_protocol).collect(),
        features: record.features.iter().map(range).collect_tree(),
    }
}

fn partition_of(record: &wire::PartitionRecord<'_>) -> PartitionState {
    let mut directories = Vec::from_iter(record.directories);
    directories.resize(record.replicas.len(), Uuid::ZERO);
    PartitionState {
        replicas: nodes(record.replicas),
        in_sync_replicas: nodes(record.isr),
        leader: NodeId::new(record.leader),
        leader_epoch: LeaderEpoch::new(record.leader_epoch),
        partition_epoch: record.partition_epoch,
        adding_replicas: nodes(record.adding_replicas),
        removing_replicas: nodes(record.removing_replicas),
        eligible_leaders: nodes(record.eligible_leader_replicas.unwrap_or_default()),
        last_known_eligible: nodes(record.last_known_elr.unwrap_or_default()),
        is_recovering: record.leader_recovery_state == 1,
        directories,
        disk_quorum: nodes(record.millstream_disk_quorum),
        ..PartitionState::default()
    }
}

fn merge(state: &mut PartitionState, change: &wire::PartitionChangeRecord<'_>) {
    for (list, new) in [
        (&mut state.replicas, change.replicas),
        (&mut state.in_sync_replicas, change.isr),
        (&mut state.adding_replicas, change.adding_replicas),
        (&mut state.removing_replicas, change.removing_replicas),
        (&mut state.eligible_leaders, change.eligible_leader_replicas),
        (&mut state.last_known_eligible, change.last_known_elr),
    ] {
        if let Some(new) = new {
            *list = nodes(new);
        }
    }
    state.disk_quorum = nodes(change.millstream_disk_quorum);
    if let Some(directories) = change.directories {
        state.directories = Vec::from_iter(directories);
    }
    state.directories.resize(state.replicas.len(), Uuid::ZERO);
    if change.leader != SAME_LEADER {
        state.leader = NodeId::new(change.leader);
        state.leader_epoch = LeaderEpoch::new(state.leader_epoch.get().saturating_add(1));
    }
    if change.leader_recovery_state >= 0 {
        state.is_recovering = change.leader_recovery_state == 1;
    }
    state.partition_epoch = state.partition_epoch.saturating_add(1);
}

impl Image {
    pub fn has_acls(&self) -> bool {
        self.carried.count::<wire::AccessControlEntryRecord<'_>>() > 0
    }

    pub(super) fn replay(&mut self, record: FramedRecord<'_>) -> Replayed {
        match record.record_type {
            record_type::TOPIC => self.replay_topic(record.decode()?)?,
            record_type::REMOVE_TOPIC => {
                self.remove_topic(record.decode::<wire::RemoveTopicRecord>()?.topic_id);
            }
            record_type::PARTITION => self.replay_partition(record)?,
            record_type::PARTITION_CHANGE => {
                let change: wire::PartitionChangeRecord<'_> = record.decode()?;
                let partition = PartitionIndex::new(change.partition_id);
                let state =
                    self.partition_mut(TopicPartition { topic: change.topic_id, partition });
                merge(state.ok_or("changes a partition that does not exist")?, &change);
            }
            record_type::CLEAR_ELR => {
                self.clear_eligible_leaders(
                    record.decode::<wire::ClearElrRecord<'_>>()?.topic_name,
                );
            }
            record_type::CONFIG => self.replay_setting(record)?,
            record_type::FEATURE_LEVEL => {
                let wire::FeatureLevelRecord { name, feature_level } = record.decode()?;
                // Ignore `kraft.version`: Kafka 3.9 wrote it here by mistake, and the quorum sets
                // it.
                if name != KRAFT_VERSION {
                    self.set_feature(name, feature_level);
                }
            }
            record_type::CLIENT_QUOTA => {
                let wire::ClientQuotaRecord { entity, key, value, remove } = record.decode()?;
                let parts = entity.iter();
                let parts = parts.map(|it| (it.entity_type.into(), it.entity_name.map(Into::into)));
                self.set_quota(
                    &parts.collect_tree(),
                    key,
                    (!remove).then(|| QuotaValue::new(value)),
                );
            }
            record_type::PRODUCER_IDS => {
                let next = record.decode::<wire::ProducerIdsRecord>()?.next_producer_id;
                self.apply_record(&MetadataRecord::ProducerIds { next: ProducerId::new(next) })?;
            }
            _ => self.replay_registration(record)?,
        }
        Ok(())
    }

    pub(super) fn set_feature(&mut self, name: &str, level: i16) {
        put(&mut self.features, name, (level != 0).then_some(level));
    }

    fn replay_registration(&mut self, record: FramedRecord<'_>) -> Replayed {
        match record.record_type {
            record_type::REGISTER_BROKER => {
                let broker = broker_of(&record.decode()?);
                self.brokers.insert(broker.id, broker);
            }
            record_type::UNREGISTER_BROKER => {
                let wire::UnregisterBrokerRecord { broker_id, .. } = record.decode()?;
                self.brokers.remove(&NodeId::new(broker_id));
            }
            record_type::FENCE_BROKER => {
                let wire::FenceBrokerRecord { id, epoch } = record.decode()?;
                self.registration(id, epoch)?.is_fenced = true;
            }
            record_type::UNFENCE_BROKER => {
                let wire::UnfenceBrokerRecord { id, epoch } = record.decode()?;
                self.registration(id, epoch)?.is_fenced = false;
            }
            record_type::BROKER_CHANGE => {
                let change: wire::BrokerRegistrationChangeRecord<'_> = record.decode()?;
                let broker = self.registration(change.broker_id, change.broker_epoch)?;
                if change.fenced != 0 {
                    broker.is_fenced = change.fenced > 0;
                }
                broker.is_shutting_down |= change.in_controlled_shutdown == 1;
                if !change.log_dirs.is_empty() {
                    broker.log_directories =
                        change.log_dirs.iter().map(DirectoryState::online).collect();
                }
                if let Some(cordoned) = change.cordoned_log_dirs {
                    broker.cordoned_directories = Some(Vec::from_iter(cordoned));
                }
            }
            record_type::REGISTER_CONTROLLER => {
                let node = controller_of(&record.decode()?);
                self.controllers.insert(node.id, node);
            }
            record_type::UNREGISTER_CONTROLLER => {
                let wire::UnregisterControllerRecord { controller_id } = record.decode()?;
                self.controllers.remove(&NodeId::new(controller_id));
            }
            record_type::ZK_MIGRATION => {
                let key = (record_type::ZK_MIGRATION, String::new(), String::new());
                self.keep(key, Some(record.value));
            }
            _ => self.replay_carried(record)?,
        }
        Ok(())
    }

    fn registration(&mut self, id: i32, epoch: i64) -> Replayed<&mut Broker> {
        let broker = self.brokers.get_mut(&NodeId::new(id)).filter(|it| it.epoch.get() == epoch);
        broker.ok_or("changes a broker that is not registered with that epoch")
    }

    fn replay_carried(&mut self, record: FramedRecord<'_>) -> Replayed {
        let record = CarriedRecord::parse(record.value).map_err(|fault| match fault {
            CarriedFault::Malformed => "is malformed",
            CarriedFault::Unknown { .. } => {
                "has a type or version that this release does not know: upgrade this node"
            }
        })?;
        self.carried.apply(&record);
        Ok(())
    }

    fn keep(&mut self, key: KeptKey, value: Option<&[u8]>) {
        put(Arc::make_mut(&mut self.kept), &key, value.map(<[u8]>::to_vec));
    }

    /// Removes and returns the first record in `kept` that has the same type and name as `from`,
    /// provided that `is_wanted` accepts the last part of its key.
    fn take_kept(&mut self, from: &KeptKey, is_wanted: impl Fn(&str) -> bool) -> Option<Vec<u8>> {
        let (key, _) = self.kept.range(from..).next()?;
        let key = (key.0 == from.0 && key.1 == from.1 && is_wanted(&key.2)).then(|| key.clone())?;
        Arc::make_mut(&mut self.kept).remove(&key)
    }

    fn replay_topic(&mut self, topic: wire::TopicRecord<'_>) -> Replayed {
        self.add_topic(topic.topic_id, topic.name)?;
        let first = (record_type::CONFIG, topic.name.to_owned(), String::new());
        while let Some(value) = self.take_kept(&first, |_| true) {
            self.replay_setting(FramedRecord::split(&value)?)?;
        }
        Ok(())
    }

    /// Applies a setting. Kafka stores topic settings by name even if the topic does not exist;
    /// such settings are kept until a topic of that name is created.
    fn replay_setting(&mut self, record: FramedRecord<'_>) -> Replayed {
        let wire::ConfigRecord { resource_type, resource_name, name, value } = record.decode()?;
        if resource_type == resource_type::TOPIC && self.topic_named(resource_name).is_none() {
            let key = (record_type::CONFIG, resource_name.to_owned(), name.to_owned());
            self.keep(key, value.and(Some(record.value)));
            return Ok(());
        }
        self.set(resource_type, resource_name, name, value)
    }

    /// Adds a partition. Kafka writes a topic's partitions in arbitrary order, so a record that
    /// arrives early is set aside until all lower-numbered partitions have arrived.
    fn replay_partition(&mut self, record: FramedRecord<'_>) -> Replayed {
        let new: wire::PartitionRecord<'_> = record.decode()?;
        let (topic, mut index) = (new.topic_id, new.partition_id);
        let key = |index: i32| (record_type::PARTITION, topic.to_string(), index.to_string());
        let known = self.topic(topic).ok_or("adds a partition to a topic that does not exist")?;
        if usize::try_from(index).is_ok_and(|index| index > known.partitions.len()) {
            self.keep(key(index), Some(record.value));
            return Ok(());
        }
        self.set_partition(topic, PartitionIndex::new(index), &partition_of(&new))?;
        while !self.kept.is_empty() {
            index += 1;
            let next = key(index);
            let Some(value) = self.take_kept(&next, |found| found == next.2) else { break };
            let state = partition_of(&FramedRecord::split(&value)?.decode()?);
            self.set_partition(topic, PartitionIndex::new(index), &state)?;
        }
        Ok(())
    }

    /// Clears the eligible leaders of a topic, or of all topics if `name` is empty.
    fn clear_eligible_leaders(&mut self, name: &str) {
        let topics: Vec<_> = match name {
            "" => self.topics().collect(),
            _ => self.topic_named(name).into_iter().collect(),
        };
        let affected = topics.into_iter().flat_map(|topic| topic.states()).filter(|(_, state)| {
            !state.eligible_leaders.is_empty() || !state.last_known_eligible.is_empty()
        });
        let change = wire::PartitionChangeRecord {
            eligible_leader_replicas: Some(Array::EMPTY),
            last_known_elr: Some(Array::EMPTY),
            ..Default::default()
        };
        for id in affected.map(|(id, _)| id).collect::<Vec<_>>() {
            merge(self.partition_mut(id).expect("just seen"), &change);
        }
    }
}
