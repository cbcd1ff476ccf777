//! Encodes the entries and snapshots of a broker's journal (`schema/internal/metadata.fbs`).

use flatbuffers::{FlatBufferBuilder, ForwardsUOffset, Vector, WIPOffset};

use super::kafka::{CarriedFault, CarriedRecord};
use super::node::{Broker, DirectoryState, endpoint};
use super::quota::{QuotaEntity, QuotaValue};
use super::record::{LogIndex, MetadataRecord, PartitionState};
use crate::config::{Endpoint, SecurityProtocol};
use crate::formats::{UnknownVersion, VERSION, metadata as format};
use crate::record::crc32c;
use crate::types::{
    BrokerEpoch, CollectTree as _, LeaderEpoch, NodeId, PartitionIndex, ProducerId, Uuid,
};

/// An entry of the journal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JournalEntry {
    pub at: LogIndex,
    /// Records that are applied atomically.
    pub records: Vec<MetadataRecord>,
}

fn id_of(id: Uuid) -> format::Id {
    let (high, low) = id.halves();
    format::Id::new(high, low)
}

fn uuid_of(id: Option<&format::Id>) -> Option<Uuid> {
    id.map(|id| Uuid::from_halves(id.high(), id.low()))
}

type Builder<'b> = FlatBufferBuilder<'b>;
type Body = (format::Body, WIPOffset<flatbuffers::UnionWIPOffset>);
type RecordList<'b> = WIPOffset<Vector<'b, ForwardsUOffset<format::Record<'b>>>>;

fn encode_records<'b>(builder: &mut Builder<'b>, records: &[MetadataRecord]) -> RecordList<'b> {
    let records = Vec::from_iter(records.iter().filter_map(|record| {
        let (body_type, body) = encode_body(builder, record)?;
        Some(format::Record::create(builder, &format::RecordArgs { body_type, body: Some(body) }))
    }));
    builder.create_vector(&records)
}

fn encode_body(builder: &mut Builder<'_>, record: &MetadataRecord) -> Option<Body> {
    Some(match record {
        MetadataRecord::Topic { id, name } => {
            let name = Some(builder.create_string(name));
            let args = format::TopicArgs { id: Some(&id_of(*id)), name };
            let body = format::Topic::create(builder, &args);
            (format::Body::Topic, body.as_union_value())
        }
        MetadataRecord::Partition { topic, partition, state } => {
            encode_partition(builder, *topic, *partition, state)
        }
        MetadataRecord::TopicRemoval { id } => {
            let args = format::TopicRemovalArgs { id: Some(&id_of(*id)) };
            let body = format::TopicRemoval::create(builder, &args);
            (format::Body::TopicRemoval, body.as_union_value())
        }
        MetadataRecord::Setting { resource_type, resource, name, value } => {
            let args = format::SettingArgs {
                resource_type: *resource_type,
                resource: Some(builder.create_string(resource)),
                name: Some(builder.create_string(name)),
                value: value.as_ref().map(|value| builder.create_string(value)),
            };
            (format::Body::Setting, format::Setting::create(builder, &args).as_union_value())
        }
        MetadataRecord::ProducerIds { next } => {
            let args = format::ProducerIdsArgs { next: next.get() };
            let body = format::ProducerIds::create(builder, &args);
            (format::Body::ProducerIds, body.as_union_value())
        }
        MetadataRecord::Broker(broker) => encode_broker(builder, broker),
        MetadataRecord::LeaderEpochs { leader } => {
            let args = format::LeaderEpochsArgs { leader: leader.get() };
            let body = format::LeaderEpochs::create(builder, &args);
            (format::Body::LeaderEpochs, body.as_union_value())
        }
        MetadataRecord::Quota { entity, name, value } => {
            encode_quota(builder, entity, name, *value)
        }
        MetadataRecord::Feature { name, level } => {
            let name = Some(builder.create_string(name));
            let body =
                format::Feature::create(builder, &format::FeatureArgs { name, level: *level });
            (format::Body::Feature, body.as_union_value())
        }
        MetadataRecord::Joined => {
            let body = format::Joined::create(builder, &format::JoinedArgs {});
            (format::Body::Joined, body.as_union_value())
        }
        MetadataRecord::BrokerRemoval { id } => {
            let args = format::BrokerRemovalArgs { id: id.get() };
            let body = format::BrokerRemoval::create(builder, &args);
            (format::Body::BrokerRemoval, body.as_union_value())
        }
        MetadataRecord::Carried(record) => {
            let value = Some(builder.create_vector(record.bytes()));
            let body = format::Carried::create(builder, &format::CarriedArgs { value });
            (format::Body::Carried, body.as_union_value())
        }
        MetadataRecord::Controllers(_) => return None,
    })
}

fn encode_partition(
    builder: &mut Builder<'_>,
    topic: Uuid,
    partition: PartitionIndex,
    state: &PartitionState,
) -> Body {
    let numbers = |nodes: &[NodeId]| nodes.iter().map(|node| node.get()).collect::<Vec<i32>>();
    let replicas = builder.create_vector(&numbers(&state.replicas));
    let in_sync_replicas = builder.create_vector(&numbers(&state.in_sync_replicas));
    let next_log_directory = state.next_log_directory.map(id_of);
    let args = format::PartitionArgs {
        topic: Some(&id_of(topic)),
        partition: partition.get(),
        replicas: Some(replicas),
        in_sync_replicas: Some(in_sync_replicas),
        leader: state.leader.get(),
        leader_epoch: state.leader_epoch.get(),
        partition_epoch: state.partition_epoch,
        log_directory: Some(&id_of(state.log_directory)),
        next_log_directory: next_log_directory.as_ref(),
        move_epoch: state.move_epoch,
        replica_generation: state.replica_generation,
    };
    (format::Body::Partition, format::Partition::create(builder, &args).as_union_value())
}

fn encode_broker(builder: &mut Builder<'_>, broker: &Broker) -> Body {
    let directories = Vec::from_iter(broker.log_directories.iter().map(|directory| {
        let args = format::LogDirectoryArgs {
            id: Some(&id_of(directory.id)),
            path: Some(builder.create_string(&directory.path)),
            offline: !directory.is_online,
        };
        format::LogDirectory::create(builder, &args)
    }));
    let endpoints = Vec::from_iter(broker.endpoints.iter().map(|Endpoint { name, host, port }| {
        let args = format::EndpointArgs {
            listener: Some(builder.create_string(name)),
            host: Some(builder.create_string(host)),
            port: *port,
        };
        format::Endpoint::create(builder, &args)
    }));
    let (host, port) =
        broker.endpoints.first().map_or(("", 0), |first| (first.host.as_str(), first.port));
    let args = format::BrokerArgs {
        log_directories: Some(builder.create_vector(&directories)),
        endpoints: Some(builder.create_vector(&endpoints)),
        id: broker.id.get(),
        incarnation: Some(&id_of(broker.incarnation)),
        broker_epoch: broker.epoch.get(),
        host: Some(builder.create_string(host)),
        port,
        rack: broker.rack.as_ref().map(|rack| builder.create_string(rack)),
    };
    (format::Body::Broker, format::Broker::create(builder, &args).as_union_value())
}

fn endpoints_of(body: &format::Broker<'_>) -> Vec<Endpoint> {
    match body.endpoints() {
        Some(all) => all.iter().map(|it| endpoint(it.listener(), it.host(), it.port())).collect(),
        None => vec![endpoint(SecurityProtocol::Plaintext.name(), body.host(), body.port())],
    }
}

fn encode_quota(
    builder: &mut Builder<'_>,
    entity: &QuotaEntity,
    name: &str,
    value: Option<QuotaValue>,
) -> Body {
    let parts = Vec::from_iter(entity.iter().map(|(kind, name)| {
        let kind = Some(builder.create_string(kind));
        let name = name.as_ref().map(|name| builder.create_string(name));
        format::QuotaPart::create(builder, &format::QuotaPartArgs { kind, name })
    }));
    let args = format::QuotaArgs {
        entity: Some(builder.create_vector(&parts)),
        name: Some(builder.create_string(name)),
        value: value.map_or(0.0, QuotaValue::get),
        removed: value.is_none(),
    };
    (format::Body::Quota, format::Quota::create(builder, &args).as_union_value())
}

impl JournalEntry {
    pub fn encode(&self) -> Vec<u8> {
        let mut builder = FlatBufferBuilder::new();
        let records = Some(encode_records(&mut builder, &self.records));
        let LogIndex { term, index } = self.at;
        let entry =
            format::Entry::create(&mut builder, &format::EntryArgs { term, index, records });
        builder.finish(entry, None);
        builder.finished_data().to_vec()
    }

    /// Decodes an entry. Returns `None` if the entry is malformed, or has a record that this
    /// release does not know.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let entry = flatbuffers::root_with_opts::<format::Entry<'_>>(&OPTIONS, bytes).ok()?;
        let records = entry.records().iter().map(|record| decode_record(&record));
        let at = LogIndex { term: entry.term(), index: entry.index() };
        Some(Self { at, records: records.collect::<Result<_, _>>().ok()? })
    }
}

/// Verifier limits. The library's default limit on tables is too low for a large cluster.
const OPTIONS: flatbuffers::VerifierOptions = flatbuffers::VerifierOptions {
    max_depth: 64,
    max_tables: 100_000_000,
    max_apparent_size: 1 << 31,
    ignore_missing_null_terminator: false,
};

/// The FlatBuffers file identifier of snapshots that have a trailer.
const SNAPSHOT_IDENTIFIER: &str = "msMD";
const TRAILER_MAGIC: u64 = u64::from_le_bytes(*b"msMETsnp");
const TRAILER_BYTES: usize = size_of::<format::SnapshotTrailer>();
const CRC_BYTES: usize = 4;

/// The reason why a snapshot of the journal cannot be read. Its text follows the file's name.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SnapshotFault {
    #[error("is damaged")]
    Damaged,
    #[error("{0}")]
    Version(UnknownVersion),
    /// The snapshot is intact, and has a carried record that only a later release knows.
    #[error(
        "has a metadata record of type {record_type}, version {version}, which this release \
         does not know: start the release that wrote it, or a later one"
    )]
    UnknownRecord { record_type: u32, version: i16 },
}

/// Encodes a snapshot that covers all entries up to `at`.
pub(super) fn encode_snapshot(
    at: LogIndex,
    cluster_id: Uuid,
    records: &[MetadataRecord],
) -> Vec<u8> {
    let mut builder = FlatBufferBuilder::new();
    let records = Some(encode_records(&mut builder, records));
    let LogIndex { term, index } = at;
    let args = format::SnapshotArgs { term, index, cluster_id: Some(&id_of(cluster_id)), records };
    let snapshot = format::Snapshot::create(&mut builder, &args);
    builder.finish(snapshot, Some(SNAPSHOT_IDENTIFIER));
    let mut bytes = builder.finished_data().to_vec();
    bytes.extend_from_slice(&format::SnapshotTrailer::new(TRAILER_MAGIC, VERSION, 0).0);
    let covered = bytes.len() - CRC_BYTES;
    let crc = crc32c(&bytes[..covered]);
    bytes[covered..].copy_from_slice(&crc.to_le_bytes());
    bytes
}

/// Verifies a snapshot's trailer and returns the bytes before it.
fn without_trailer(bytes: &[u8]) -> Result<&[u8], SnapshotFault> {
    let (body, trailer) =
        bytes.split_last_chunk::<TRAILER_BYTES>().ok_or(SnapshotFault::Damaged)?;
    let trailer = format::SnapshotTrailer(*trailer);
    if trailer.magic() != TRAILER_MAGIC {
        // Snapshots of the first releases have no trailer and no identifier; accept those.
        let has_lost_it = bytes[4..].starts_with(SNAPSHOT_IDENTIFIER.as_bytes());
        return if has_lost_it { Err(SnapshotFault::Damaged) } else { Ok(bytes) };
    }
    if trailer.crc() != crc32c(&bytes[..bytes.len() - CRC_BYTES]) {
        return Err(SnapshotFault::Damaged);
    }
    match trailer.version() {
        1..=VERSION => Ok(body),
        version => Err(SnapshotFault::Version(UnknownVersion(version))),
    }
}

/// Decodes a snapshot into its position, its cluster id digest and its records.
pub(super) fn decode_snapshot(
    bytes: &[u8],
) -> Result<(LogIndex, Uuid, Vec<MetadataRecord>), SnapshotFault> {
    let body = without_trailer(bytes)?;
    let snapshot = flatbuffers::root_with_opts::<format::Snapshot<'_>>(&OPTIONS, body)
        .map_err(|_| SnapshotFault::Damaged)?;
    let records = snapshot.records().iter().map(|record| decode_record(&record));
    let at = LogIndex { term: snapshot.term(), index: snapshot.index() };
    let cluster_id = uuid_of(snapshot.cluster_id()).ok_or(SnapshotFault::Damaged)?;
    Ok((at, cluster_id, records.collect::<Result<_, _>>()?))
}

fn decode_record(record: &format::Record<'_>) -> Result<MetadataRecord, SnapshotFault> {
    let Some(carried) = record.body_as_carried() else {
        return decode_body(record).ok_or(SnapshotFault::Damaged);
    };
    match CarriedRecord::parse(carried.value().bytes()) {
        Ok(record) => Ok(MetadataRecord::Carried(record)),
        Err(CarriedFault::Malformed) => Err(SnapshotFault::Damaged),
        Err(CarriedFault::Unknown { record_type, version }) => {
            Err(SnapshotFault::UnknownRecord { record_type, version })
        }
    }
}

fn decode_body(record: &format::Record<'_>) -> Option<MetadataRecord> {
    Some(match record.body_type() {
        format::Body::Topic => {
            let body = record.body_as_topic()?;
            MetadataRecord::Topic { id: uuid_of(body.id())?, name: body.name().to_owned() }
        }
        format::Body::Partition => decode_partition(&record.body_as_partition()?)?,
        format::Body::TopicRemoval => {
            MetadataRecord::TopicRemoval { id: uuid_of(record.body_as_topic_removal()?.id())? }
        }
        format::Body::Setting => {
            let body = record.body_as_setting()?;
            let (resource, name) = (body.resource(), body.name());
            MetadataRecord::setting(body.resource_type(), resource, name, body.value())
        }
        format::Body::ProducerIds => MetadataRecord::ProducerIds {
            next: ProducerId::new(record.body_as_producer_ids()?.next()),
        },
        format::Body::Broker => {
            let body = record.body_as_broker()?;
            let directory = |directory: format::LogDirectory<'_>| {
                let (id, path) = (uuid_of(directory.id())?, directory.path().to_owned());
                Some(DirectoryState { id, path, is_online: !directory.offline() })
            };
            let directories = body.log_directories().into_iter().flatten().map(directory);
            MetadataRecord::Broker(Broker {
                id: NodeId::new(body.id()),
                incarnation: uuid_of(body.incarnation())?,
                epoch: BrokerEpoch::new(body.broker_epoch()),
                endpoints: endpoints_of(&body),
                rack: body.rack().map(str::to_owned),
                log_directories: directories.collect::<Option<_>>()?,
                ..Broker::default()
            })
        }
        format::Body::LeaderEpochs => MetadataRecord::LeaderEpochs {
            leader: NodeId::new(record.body_as_leader_epochs()?.leader()),
        },
        format::Body::Quota => {
            let body = record.body_as_quota()?;
            let part = |part: format::QuotaPart<'_>| {
                (part.kind().to_owned(), part.name().map(str::to_owned))
            };
            MetadataRecord::Quota {
                entity: body.entity().iter().map(part).collect_tree(),
                name: body.name().to_owned(),
                value: (!body.removed()).then(|| QuotaValue::new(body.value())),
            }
        }
        format::Body::Feature => {
            let body = record.body_as_feature()?;
            MetadataRecord::Feature { name: body.name().to_owned(), level: body.level() }
        }
        format::Body::Joined => MetadataRecord::Joined,
        format::Body::BrokerRemoval => {
            MetadataRecord::BrokerRemoval { id: NodeId::new(record.body_as_broker_removal()?.id()) }
        }
        _ => return None,
    })
}

fn decode_partition(body: &format::Partition<'_>) -> Option<MetadataRecord> {
    let nodes = |numbers: Option<Vector<'_, i32>>| {
        numbers.into_iter().flatten().map(NodeId::new).collect::<Vec<_>>()
    };
    Some(MetadataRecord::Partition {
        topic: uuid_of(body.topic())?,
        partition: PartitionIndex::new(body.partition()),
        state: PartitionState {
            replicas: nodes(body.replicas()),
            in_sync_replicas: nodes(body.in_sync_replicas()),
            leader: NodeId::new(body.leader()),
            leader_epoch: LeaderEpoch::new(body.leader_epoch()),
            partition_epoch: body.partition_epoch(),
            log_directory: uuid_of(body.log_directory())?,
            next_log_directory: uuid_of(body.next_log_directory()),
            move_epoch: body.move_epoch(),
            replica_generation: body.replica_generation(),
            ..PartitionState::default()
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_of_one_address_has_one_listener() {
        let mut builder = FlatBufferBuilder::new();
        let host = Some(builder.create_string("here"));
        let args = format::BrokerArgs { host, port: 9092, ..Default::default() };
        let broker = format::Broker::create(&mut builder, &args);
        builder.finish_minimal(broker);
        let body = flatbuffers::root::<format::Broker<'_>>(builder.finished_data()).unwrap();
        let (name, host) = ("PLAINTEXT".to_owned(), "here".to_owned());
        assert_eq!(endpoints_of(&body), [Endpoint { name, host, port: 9092 }]);
    }
}
