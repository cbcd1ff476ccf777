//! The decisions and formats that need no cluster. The simulator has the rest.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::log::{LeaderEpochs, RetentionLimits};
use crate::types::{Instant, LeaderEpoch, Now, Offset, ProducerId, Timestamp, Uuid};

fn epochs(entries: &[(i32, i64)]) -> LeaderEpochs {
    entries.iter().map(|(epoch, at)| (LeaderEpoch::new(*epoch), Offset::new(*at))).collect()
}

/// Segments of ten offsets and 100 bytes with these timestamps, uploaded at 500. Epoch 2 begins at 15.
fn manifest(timestamps: &[i64]) -> Manifest {
    let segment = |(index, timestamp): (i64, &i64)| RemoteSegment {
        name: SegmentName {
            base_offset: Offset::new(index * 10),
            leader_epoch: LeaderEpoch::new(2),
            random: 7,
        },
        end_offset: Offset::new(index * 10 + 10),
        bytes: 100,
        first_timestamp: Timestamp::new(*timestamp),
        largest_timestamp: Timestamp::new(*timestamp),
        uploaded_at: Timestamp::new(500),
    };
    let (segments, end) =
        ((0..).zip(timestamps).map(segment).collect(), Offset::new(10 * timestamps.len() as i64));
    Manifest { segments, end, epochs: epochs(&[(1, 0), (2, 15)]), ..Manifest::default() }
}

#[test]
fn retention_goes_by_age_in_order_and_by_size_never_below_it() {
    let expired = |millis: Option<u64>, bytes_max, local_bytes| {
        let limits = RetentionLimits { age_max: millis.map(Duration::from_millis), bytes_max };
        manifest(&[100, -1, 900, 100]).expired(&limits, local_bytes, Timestamp::new(1000)).get()
    };
    assert_eq!(
        [None, Some(900), Some(899), Some(499), Some(99)].map(|it| expired(it, None, 0)),
        [0, 0, 10, 20, 40]
    );
    assert_eq!([301, 300, 101, 0].map(|it| expired(None, Some(it), 0)), [0, 10, 20, 40]);
    assert_eq!(expired(None, Some(400), 150), 10);
}

#[test]
fn a_log_diverges_where_it_ends_or_has_another_epoch() {
    let divergence = |start, end, local: &[(i32, i64)]| {
        let bounds = (Offset::new(start), Offset::new(end));
        manifest(&[0; 3]).divergence(bounds, &epochs(local)).map(Offset::get)
    };
    assert_eq!(divergence(0, 30, &[(1, 0), (2, 15)]), None);
    assert_eq!(divergence(20, 50, &[(2, 20), (5, 30)]), None);
    assert_eq!(divergence(30, 30, &[]), None, "it began after the uploaded records");
    assert_eq!(divergence(0, 22, &[(1, 0), (2, 15)]), Some(22));
    assert_eq!(divergence(0, 50, &[(1, 0), (3, 18)]), Some(15));
    assert_eq!(divergence(17, 50, &[(3, 17)]), Some(17), "earlier records are only in the bucket");
}

#[test]
fn a_cut_keeps_the_objects_of_the_records_that_it_gives_up() {
    let mut cut = manifest(&[0; 3]);
    assert_eq!(cut.cut(Offset::new(15)), 1);
    assert_eq!(cut.segments.iter().map(|it| it.end_offset.get()).collect::<Vec<_>>(), [10, 15]);
    assert_eq!(
        (cut.end.get(), cut.names(), &cut.epochs),
        (15, manifest(&[0; 3]).names(), &epochs(&[(1, 0)]))
    );
    assert_eq!(Manifest::decode(&cut.encode()), Ok(cut));
}

#[test]
fn a_damaged_impossible_or_later_manifest_is_refused() {
    let intact = manifest(&[1, 2]).encode();
    for at in 0..intact.len() {
        let mut flipped = intact.clone();
        flipped[at] ^= 1;
        assert!(
            Manifest::decode(&flipped).is_err() && Manifest::decode(&intact[..at]).is_err(),
            "{at}"
        );
    }
    let mut unordered = manifest(&[1, 2]);
    unordered.segments.reverse();
    let short = Manifest { end: Offset::new(19), ..manifest(&[1, 2]) };
    assert!([unordered, short].iter().all(|it| Manifest::decode(&it.encode()).is_err()));
    let mut later = intact;
    later[4] += 1;
    let crc = crate::record::crc32c(&later[4..]);
    later[..4].copy_from_slice(&crc.to_le_bytes());
    assert!(Manifest::decode(&later).unwrap_err().contains("format version"));
}

#[test]
fn only_names_that_an_upload_makes_can_be_swept() {
    let name = manifest(&[0]).segments[0].name;
    assert_eq!(SegmentName::of_object(&format!("{name}.meta")), Some(name));
    for other in
        [MANIFEST, "0-2-7.log", "notes.log", &format!("{name}.log.copy"), &format!("{name}-1.log")]
    {
        assert_eq!(SegmentName::of_object(other), None, "{other}");
    }
}

/// Runs one round against a folder of backups. Returns the number of new ones.
fn back_up(writer: &mut BackupWriter, objects: &mut BTreeMap<String, Vec<u8>>, bytes: u8) -> usize {
    let round = BackupRound { metadata: Some(vec![bytes]), ..BackupRound::default() };
    let now = Now::new(Instant::new(0), Timestamp::new(5));
    let (mut op, mut writes) = (writer.begin(round, now, Duration::ZERO), 0);
    while let Some(request) = op {
        let version = ObjectVersion(String::new());
        let done = match request {
            BucketOp::Get { key } => {
                BucketDone::Object(objects.get(&key).map(|it| (it.clone(), version)))
            }
            BucketOp::Put { key, bytes, .. } => {
                writes += usize::from(objects.insert(key, bytes).is_none());
                BucketDone::Written(version)
            }
            BucketOp::List { folder } => {
                BucketDone::Names(objects.keys().map(|it| it.replace(&folder, "")).collect())
            }
            BucketOp::Delete { keys } => {
                objects.retain(|key, _| !keys.contains(key));
                BucketDone::Done
            }
            other => panic!("{other:?}"),
        };
        op = writer.completed(Ok(done), now.timestamp, ProducerId::new(0)).unwrap();
    }
    writes
}

#[test]
fn only_changed_metadata_is_backed_up_and_the_newest_32_backups_stay() {
    let new_writer = || BackupWriter::new(ClusterKeys(Uuid::ZERO), Instant::new(0));
    let (mut writer, mut objects) = (new_writer(), BTreeMap::new());
    for bytes in 0..40 {
        assert_eq!([bytes; 2].map(|it| back_up(&mut writer, &mut objects, it)), [1, 0]);
    }
    assert_eq!(back_up(&mut new_writer(), &mut objects, 39), 0, "another broker takes over");
    assert_eq!(objects.into_values().flatten().collect::<Vec<_>>(), Vec::from_iter(8..40));
}

#[test]
fn a_folder_that_cannot_be_emptied_holds_up_no_other() {
    let (keys, now) = (ClusterKeys(Uuid::ZERO), Instant::new(0));
    let topics = [1, 2].map(|number| Uuid::from_random(|| number << 20));
    let (mut purge, mut listed) = (TopicPurge::new(keys, BTreeSet::new(), now), Vec::new());
    for _ in 0..3 {
        let Some(BucketOp::List { folder }) = purge.next(now, Duration::ZERO, true) else {
            panic!("only listings are due")
        };
        let result = match folder == keys.deleted() {
            true => Ok(BucketDone::Names(topics.map(|it| it.to_string()).into())),
            false => Err(BucketError::Failed("forbidden".to_owned())),
        };
        assert_eq!(result.is_ok(), purge.completed(result, now, ProducerId::new(0)).is_ok());
        listed.push(folder);
    }
    assert_eq!(listed, [keys.deleted(), keys.topic(topics[1]), keys.topic(topics[0])]);
}
