//! Passes records, as a Kafka controller writes them, through the loader and back into a snapshot.

use std::sync::Arc;

use super::encoder::framed;
use super::record_type::*;
use super::*;
use crate::metadata::METADATA_VERSION;
use crate::protocol::Array;
use crate::protocol::messages::metadata_records as wire;
use crate::types::{Offset, Uuid};

const ID: Uuid = Uuid::from_halves(4, 5);

fn carried<'a, M: CarriedMessage<'a>>(message: &M) -> Vec<u8> {
    framed(M::TYPE, 0, message)
}

fn loaded(records: &[Vec<u8>]) -> Loader {
    let mut loader = Loader::new(ID);
    loader.set_kraft_version(1);
    loader.load_snapshot(Offset::new(100), 1, records).unwrap();
    loader
}

fn level(feature_level: i16) -> Vec<u8> {
    framed(FEATURE_LEVEL, 0, &wire::FeatureLevelRecord { name: METADATA_VERSION, feature_level })
}

fn topic(name: &str, topic_id: Uuid) -> Vec<u8> {
    framed(TOPIC, 0, &wire::TopicRecord { name, topic_id })
}

fn setting(resource_name: &str) -> Vec<u8> {
    framed(
        CONFIG,
        0,
        &wire::ConfigRecord {
            resource_type: 2,
            resource_name,
            name: "unknown.here",
            value: Some("1"),
        },
    )
}

fn partition(partition_id: i32, version: i16) -> Vec<u8> {
    let record = wire::PartitionRecord {
        partition_id,
        topic_id: ID,
        replicas: Array::new(&[1, 2, 3]),
        isr: Array::new(&[1]),
        removing_replicas: Array::new(&[2]),
        adding_replicas: Array::new(&[3]),
        leader: 1,
        leader_recovery_state: 1,
        leader_epoch: 6,
        partition_epoch: 7,
        directories: Array::new(&[ID; 3]),
        eligible_leader_replicas: Some(Array::new(&[2])),
        last_known_elr: Some(Array::new(&[3])),
        ..Default::default()
    };
    framed(PARTITION, version, &record)
}

fn broker(version: i16) -> Vec<u8> {
    let endpoints = [wire::BrokerEndpoint { name: "A", host: "h", port: 1, security_protocol: 3 }];
    let features =
        [wire::BrokerFeature { name: "f", min_supported_version: 1, max_supported_version: 2 }];
    let record = wire::RegisterBrokerRecord {
        broker_id: 1,
        incarnation_id: ID,
        broker_epoch: 8,
        end_points: Array::new(&endpoints),
        features: Array::new(&features),
        rack: Some("r"),
        in_controlled_shutdown: true,
        log_dirs: Array::new(&[ID]),
        cordoned_log_dirs: Some(Array::EMPTY),
        ..Default::default()
    };
    framed(REGISTER_BROKER, version, &record)
}

/// One record of each kind that a snapshot has, in the order in which Millstream writes them.
fn snapshot() -> Vec<Vec<u8>> {
    let entity = [wire::EntityData { entity_type: "user", entity_name: None }];
    let quota = wire::ClientQuotaRecord {
        entity: Array::new(&entity),
        key: "k",
        value: 0.5,
        remove: false,
    };
    let ids = wire::ProducerIdsRecord { broker_id: -1, broker_epoch: -1, next_producer_id: 2000 };
    let scram = wire::UserScramCredentialRecord { name: "u", mechanism: 2, ..Default::default() };
    vec![
        level(30),
        broker(4),
        topic("t", ID),
        partition(0, 2),
        setting("t"),
        framed(CLIENT_QUOTA, 0, &quota),
        framed(PRODUCER_IDS, 0, &ids),
        carried(&wire::AccessControlEntryRecord { id: ID, ..Default::default() }),
        carried(&scram),
        carried(&wire::DelegationTokenRecord { token_id: "x", ..Default::default() }),
        framed(REGISTER_CONTROLLER, 0, &wire::RegisterControllerRecord::default()),
        setting("absent"),
        framed(ZK_MIGRATION, 0, &wire::ZkMigrationStateRecord { zk_migration_state: 3 }),
    ]
}

#[test]
fn a_snapshot_returns_every_record_in_the_version_of_its_level() {
    assert_eq!(loaded(&snapshot()).image().kafka_records(), snapshot());
    for (at, of_broker, of_partition) in [(7, 1, 0), (8, 2, 0), (17, 3, 1), (23, 3, 2), (29, 3, 2)]
    {
        let records = [level(at), broker(of_broker), topic("t", ID), partition(0, of_partition)];
        assert_eq!(loaded(&records).image().kafka_records(), records, "{at}");
    }
}

#[test]
fn removals_leave_nothing_behind() {
    let removals = vec![
        framed(
            UNREGISTER_BROKER,
            0,
            &wire::UnregisterBrokerRecord { broker_id: 1, broker_epoch: 8 },
        ),
        framed(UNREGISTER_CONTROLLER, 0, &wire::UnregisterControllerRecord::default()),
        framed(REMOVE_TOPIC, 0, &wire::RemoveTopicRecord { topic_id: ID }),
        carried(&wire::RemoveDelegationTokenRecord { token_id: "x" }),
        carried(&wire::RemoveUserScramCredentialRecord { name: "u", mechanism: 2 }),
        carried(&wire::RemoveAccessControlEntryRecord { id: ID }),
    ];
    let left = loaded(&[snapshot(), removals].concat()).image().kafka_records();
    assert_eq!([&snapshot(), &left].map(|it| loaded(it).image().has_acls()), [true, false]);
    let types = Vec::from_iter(left.iter().map(|value| u32::from(value[1])));
    assert_eq!(types, [FEATURE_LEVEL, CLIENT_QUOTA, PRODUCER_IDS, CONFIG, ZK_MIGRATION]);
}

#[test]
fn partitions_and_settings_may_come_early() {
    let mut records = vec![setting("t"), topic("t", ID)];
    records.extend((0..12).rev().map(|index| partition(index, 2)));
    let loader = loaded(&records);
    let topic = loader.image().topic(ID).unwrap();
    assert_eq!((topic.partitions.len(), topic.settings.len()), (12, 1));
    assert!(loader.image().kept.is_empty());
}

#[test]
fn changes_raise_epochs_as_in_kafka() {
    let epochs = |records: Vec<Vec<u8>>| {
        let loader = loaded(&[snapshot(), records].concat());
        let state = &loader.image().topic(ID).unwrap().partitions[0];
        (state.leader_epoch.get(), state.partition_epoch, state.eligible_leaders.len())
    };
    let change =
        wire::PartitionChangeRecord { partition_id: 0, topic_id: ID, ..Default::default() };
    assert_eq!(epochs(vec![framed(PARTITION_CHANGE, 0, &change)]), (6, 8, 1));
    let same_leader = wire::PartitionChangeRecord { leader: 1, ..change };
    assert_eq!(epochs(vec![framed(PARTITION_CHANGE, 2, &same_leader)]), (7, 8, 1));
    for topic_name in ["", "t"] {
        let clear = framed(CLEAR_ELR, 0, &wire::ClearElrRecord { topic_name });
        assert_eq!(epochs(vec![clear; 2]), (6, 8, 0));
    }
}

#[test]
fn a_transaction_is_hidden_until_it_ends() {
    let begin = framed(BEGIN_TRANSACTION, 0, &wire::BeginTransactionRecord::default());
    let end = framed(END_TRANSACTION, 0, &wire::EndTransactionRecord {});
    for (last, topics) in [(end, 2), (RecordEncoder::abort_transaction(), 1)] {
        let mut loader = loaded(&snapshot());
        let before = Arc::clone(loader.image());
        let records = [RecordEncoder::no_op(), begin.clone(), topic("u", Uuid::from_halves(6, 6))];
        loader.apply(Offset::new(103), 1, &records).unwrap();
        assert!(Arc::ptr_eq(&before, loader.image()) && loader.applied().get() == 100);
        loader.apply(Offset::new(104), 1, &[last]).unwrap();
        assert_eq!((loader.image().topic_count(), loader.applied().get()), (topics, 104));
        loader.load_snapshot(Offset::new(200), 2, &snapshot()).unwrap();
        assert!(Arc::ptr_eq(before.topic(ID).unwrap(), loader.image().topic(ID).unwrap()));
    }
}

#[test]
fn damaged_and_unknown_records_are_errors() {
    let loader = loaded(&snapshot());
    let apply = |value: &[u8]| loader.clone().apply(Offset::new(101), 1, &[value.to_vec()]);
    assert!(apply(&[1, 99, 0, 0]).unwrap_err().contains("type 99"));
    assert!(apply(&[1, 2, 9, 0]).unwrap_err().contains("upgrade this node"));
    for value in &snapshot()[..12] {
        assert!((0..value.len()).all(|length| apply(&value[..length]).is_err()));
        for bit in 0..value.len() * 8 {
            let mut damaged = value.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let _ = apply(&damaged);
        }
    }
}
