//! The decisions and formats that need no cluster. The simulator has the rest.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use super::leader::leftovers::Leftovers;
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
fn records_without_a_timestamp_age_from_their_upload_beside_older_ones() {
    let mut mixed = manifest(&[100]);
    mixed.segments[0].first_timestamp = Timestamp::NONE;
    let limits = RetentionLimits { age_max: Some(Duration::from_millis(100)), bytes_max: None };
    assert_eq!([600, 601].map(|now| mixed.expired(&limits, 0, Timestamp::new(now)).get()), [0, 10]);
}

#[test]
fn a_search_reads_a_segment_whose_headers_hid_its_timestamps() {
    let [untimed, timed] = manifest(&[-1, 100]).segments[..] else { unreachable!() };
    let hidden = RemoteSegment { first_timestamp: Timestamp::new(100), ..untimed };
    let reaching = |since| [untimed, timed, hidden].map(|it| it.may_reach(Timestamp::new(since)));
    assert_eq!(reaching(100), [false, true, true]);
    assert_eq!(reaching(400), [false, false, true]);
    assert_eq!(reaching(86_400_000), [false, false, false]);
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
    later[4..8].copy_from_slice(&(crate::formats::VERSION + 1).to_le_bytes());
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
        op = writer
            .completed(Ok(done), now.timestamp, ProducerId::new(0), |_| Some(Vec::new()))
            .unwrap();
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

fn purge_facts(deleted: &BTreeMap<Uuid, DeletedFolder>) -> PurgeFacts<'_> {
    PurgeFacts { now: Instant::new(0), next_producer_id: ProducerId::new(0), deleted }
}

#[test]
fn a_deleted_folder_waits_and_is_forgotten_although_its_directories_stay() {
    let (keys, topic) = (ClusterKeys(Uuid::ZERO), Uuid::from_halves(7, 7));
    let [directory, segment] = ["0/", "0/a.log"].map(|name| keys.topic(topic) + name);
    let mut objects = BTreeSet::from([directory.clone(), segment.clone()]);
    let mut purge = TopicPurge::new(keys, BTreeSet::new(), Instant::new(0));
    purge.topic_deleted(topic, Instant::new(0));
    let mut run = |state: Option<DeletedFolder>| {
        let deleted = BTreeMap::from_iter(state.map(|state| (topic, state)));
        for _ in 0..100 {
            let mut names = BTreeSet::new();
            match purge.next(Instant::new(0), Duration::ZERO, true).unwrap() {
                BucketOp::List { folder } => {
                    let below = objects.iter().filter_map(|key| key.strip_prefix(&folder));
                    let first = below.filter_map(|key| key.split_inclusive('/').next());
                    names.extend(first.map(str::to_owned));
                }
                BucketOp::Put { key, .. } => _ = objects.insert(key),
                BucketOp::Delete { keys } => objects.retain(|key| !keys.contains(key)),
                _ => {}
            }
            let done = BucketDone::Names(Vec::from_iter(names));
            purge.completed(Ok(done), &purge_facts(&deleted), |_| false).unwrap();
        }
        (objects.clone(), purge.take_gone().contains(&topic))
    };
    let note = format!("{}{topic}", keys.deleted());
    assert_eq!(run(Some(DeletedFolder::Waiting)), ([directory.clone(), segment].into(), false));
    assert_eq!(run(Some(DeletedFolder::Due)), ([directory.clone(), note].into(), true));
    assert_eq!(run(None), ([directory].into(), false));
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
        assert_eq!(
            result.is_ok(),
            purge.completed(result, &purge_facts(&BTreeMap::new()), |_| false).is_ok()
        );
        listed.push(folder);
    }
    assert_eq!(listed, [keys.deleted(), keys.topic(topics[1]), keys.topic(topics[0])]);
}

#[test]
fn the_note_of_a_topic_that_exists_deletes_nothing() {
    let (keys, now) = (ClusterKeys(Uuid::ZERO), Instant::new(0));
    let mut purge = TopicPurge::new(keys, BTreeSet::new(), now);
    for _ in 0..2 {
        let op = purge.next(now, Duration::ZERO, true);
        assert!(matches!(op, Some(BucketOp::List { folder }) if folder == keys.deleted()));
        let notes = BucketDone::Names(vec![Uuid::from_halves(7, 7).to_string()]);
        purge.completed(Ok(notes), &purge_facts(&BTreeMap::new()), |_| true).unwrap();
    }
}

fn unnamed((base, end, epoch): (i64, i64, i32)) -> RemoteSegment {
    let (base_offset, leader_epoch) = (Offset::new(base), LeaderEpoch::new(epoch));
    let name = SegmentName { base_offset, leader_epoch, random: 9 };
    RemoteSegment { name, end_offset: Offset::new(end), ..manifest(&[0]).segments[0] }
}

fn ends(segments: &[RemoteSegment]) -> Vec<i64> {
    segments.iter().map(|it| it.end_offset.get()).collect()
}

#[test]
fn an_unnamed_segment_is_garbage_only_if_others_have_its_offsets() {
    // It serves 10 to 20 and 30 to 50, and the local log ends at 60.
    let mut holed = manifest(&[0; 5]);
    holed.segments.remove(2);
    holed.raise_start(Offset::new(10));
    let mut survey = FolderSurvey::default();
    let found = [(0, 10), (5, 15), (15, 25), (35, 45), (45, 55), (50, 61)];
    survey.complete.extend(found.map(|(base, end)| unnamed((base, end, 2))));
    survey.incomplete.extend([11, 21, 51, i64::MAX].map(|base| unnamed((base, 0, 2)).name));
    let mut sorted = Leftovers::sort(&survey, &holed, Offset::new(60), Instant::new(9));
    assert_eq!(
        Vec::from_iter(sorted.garbage.iter().map(|it| it.base_offset.get())),
        [0, 5, 11, 35]
    );
    assert_eq!(ends(&sorted.unique), [25, 61]);
    assert_eq!([8, 9].map(|it| sorted.has_due_garbage(Instant::new(it))), [false, true]);
    assert_eq!([54, 55].map(|it| sorted.take_decidable(Offset::new(it))), [false, true]);
}

#[test]
fn an_earlier_leaders_upload_does_not_make_a_later_one_garbage() {
    let mut whole = manifest(&[0; 4]);
    whole.raise_start(Offset::new(10));
    let root = Manifest { segments: whole.segments[2..].to_vec(), ..whole.clone() };
    let paged = FolderSurvey::of_paged(&[], root.clone(), &whole.segments[..2], &[]);
    for (mut survey, root) in [(FolderSurvey::default(), whole), (paged, root)] {
        survey.complete = [(0, 10, 3), (10, 20, 3), (20, 30, 1), (40, 50, 3)].map(unnamed).to_vec();
        let sorted = Leftovers::sort(&survey, &root, Offset::new(60), Instant::new(9));
        assert_eq!(ends(&sorted.unique), [20]);
        assert_eq!(Vec::from_iter(sorted.garbage.iter().map(|it| it.base_offset.get())), [0, 20]);
    }
}

#[test]
fn set_aside_segments_return_only_to_holes_and_expire_only_by_age() {
    let mut it = Manifest::continued_at(Some(&manifest(&[0; 4])), Offset::new(15)).unwrap();
    let aside = it.set_aside.clone();
    assert_eq!(ends(&aside), [20, 30, 40]);
    assert!(!aside.iter().any(|segment| it.bring_back(segment)));
    it.end = Offset::new(35);
    assert_eq!([0, 1, 2, 2].map(|at| it.bring_back(&aside[at])), [false, true, true, false]);
    assert_eq!(ends(&Manifest::decode(&it.encode()).unwrap().segments), [10, 15, 30, 35]);
    it.raise_start(Offset::new(30));
    for (millis, left) in [(None, &[20, 40][..]), (Some(500), &[20, 40]), (Some(499), &[40])] {
        it.expire_set_aside(millis.map(Duration::from_millis), Timestamp::new(1000));
        assert_eq!(ends(&it.set_aside), left);
    }
    assert_eq!(Manifest::continued_at(Some(&it), Offset::new(-1)), None);
}
