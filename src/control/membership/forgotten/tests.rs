use super::*;
use crate::membership::{Projection, removed_topics};
use crate::metadata::{DirectoryState, JournalEntry, LogIndex, PartitionState, RecordEncoder};
use crate::types::{Offset, PartitionIndex};

const OWN: NodeId = NodeId::new(1);
const DISK: Uuid = Uuid::from_halves(5, 1);
const TOPIC: Uuid = Uuid::from_halves(7, 7);

fn id(partition: i32) -> TopicPartition {
    TopicPartition { topic: TOPIC, partition: PartitionIndex::new(partition) }
}

fn with(image: &Image, records: Vec<MetadataRecord>) -> Image {
    let at = LogIndex { term: 1, index: image.at.index + 1 };
    image.apply(&JournalEntry { at, records }).unwrap()
}

fn state(replica: i32, partition_epoch: i32) -> PartitionState {
    let replicas = vec![NodeId::new(replica)];
    PartitionState {
        replicas,
        directories: vec![Uuid::ZERO],
        partition_epoch,
        ..Default::default()
    }
}

/// A snapshot with one partition per entry of `replicas`. If `replicas` is empty, the topic is
/// absent.
fn snapshot(replicas: &[i32], partition_epoch: i32) -> Vec<Vec<u8>> {
    let topic = MetadataRecord::Topic { id: TOPIC, name: "t".to_owned() };
    let partitions = (0..).zip(replicas).map(|(index, replica)| MetadataRecord::Partition {
        topic: TOPIC,
        partition: PartitionIndex::new(index),
        state: state(*replica, partition_epoch),
    });
    let records = (!replicas.is_empty()).then_some(topic).into_iter().chain(partitions);
    with(&Image::new(Uuid::ZERO), records.collect()).kafka_records()
}

fn loaded(records: &[Vec<u8>]) -> Loader {
    let mut loader = Loader::new(Uuid::ZERO);
    loader.load_snapshot(Offset::new(1), 1, records).unwrap();
    loader
}

fn projected(local: &Image, loader: &Loader) -> Image {
    let cluster = &**loader.image();
    let local = &with(local, removed_topics(local, cluster, None));
    let (directories, choose) = (&[DirectoryState::online(DISK)], &mut || DISK);
    let projection = Projection {
        is_resumed: false,
        node: OWN,
        local,
        cluster,
        previous: None,
        directories,
        abandoned: &[],
        choose,
    };
    with(local, projection.records())
}

/// The image of a broker with two partitions in epoch 5.
fn local() -> Image {
    projected(&Image::new(Uuid::ZERO), &loaded(&snapshot(&[1, 1], 5)))
}

#[test]
fn a_snapshot_is_no_evidence_of_a_removal() {
    let forgotten =
        |replicas| forgotten_replicas(OWN, &local(), &loaded(&snapshot(replicas, 9)), None);
    assert_eq!(forgotten(&[1, 1]), []);
    assert_eq!(forgotten(&[2, 1]), [id(0)]);
    assert_eq!(forgotten(&[1]), [id(1)]);
    assert_eq!(forgotten(&[]), [id(0), id(1)]);
}

#[test]
fn a_replayed_removal_counts_unless_it_is_older_than_the_replica() {
    for (epoch, expected) in [(5, vec![]), (4, vec![id(0)])] {
        let mut loader = loaded(&snapshot(&[1, 1], epoch));
        let encoder = RecordEncoder::of(loader.image());
        let moved = encoder.partition_change(id(0), &state(1, epoch), &state(2, epoch));
        loader.apply(Offset::new(2), 1, &[moved]).unwrap();
        assert_eq!(forgotten_replicas(OWN, &local(), &loader, None), expected);
        let deleted = encoder.record(&MetadataRecord::TopicRemoval { id: TOPIC }).unwrap();
        loader.apply(Offset::new(3), 1, &[deleted]).unwrap();
        loader.load_snapshot(Offset::new(9), 1, &snapshot(&[], 0)).unwrap();
        assert_eq!(forgotten_replicas(OWN, &local(), &loader, None), []);
    }
}

#[test]
fn a_mark_outlives_its_replica_and_its_run() {
    let marked = with(&local(), stray_marks(&local(), &[id(1)], 1, true));
    assert_eq!(stray_marks(&marked, &[id(1)], 1, true), []);
    // A restart begins a new term. The mark is renewed, so that the log is sealed again.
    assert_eq!(
        with(&marked, stray_marks(&marked, &[id(1)], 2, true)).stray_mark(id(1)),
        Some((2, 0))
    );
    // The replica reappears in the cluster before it is removed.
    assert_eq!(with(&marked, stray_marks(&marked, &[], 1, false)).stray_mark(id(1)), None);

    let removed = projected(&marked, &loaded(&snapshot(&[1], 0)));
    let removed = Image::decode_snapshot(&removed.encode_snapshot()).unwrap();
    assert!(removed.partition(id(1)).is_none());
    for (term, are_earlier_done, stays) in [(1, true, true), (2, false, true), (2, true, false)] {
        let next = with(&removed, stray_marks(&removed, &[], term, are_earlier_done));
        assert_eq!(next.stray_mark(id(1)).is_some(), stays);
    }
    let again = projected(&removed, &loaded(&snapshot(&[1, 1], 0)));
    assert_eq!(again.partition(id(1)).unwrap().replica_generation, 1);
}
