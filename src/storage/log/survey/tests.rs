use super::*;
use crate::io::OpenFile;
use crate::record::{BatchBuilder, BatchOptions, NewRecord};
use Leftovers::{Anything, Nothing, Unacknowledged};

const TOPIC: Uuid = Uuid::from_halves(7, 7);
const OWN: i64 = 1000;
const OTHER: i64 = 5000;

#[derive(Debug)]
struct MemoryFile(Vec<u8>);

impl OpenFile for MemoryFile {
    fn as_any(&self) -> &dyn core::any::Any {
        self
    }
}

/// One batch of about 5 kB for each offset. The timestamps count from `clock`.
fn batches(offsets: core::ops::Range<i64>, clock: i64) -> Vec<u8> {
    let mut bytes = Vec::new();
    for offset in offsets {
        let options = BatchOptions { base_offset: Offset::new(offset), ..Default::default() };
        let mut builder = BatchBuilder::new(options);
        let (timestamp, value) = (Timestamp::new(clock + offset), Some(&[7; 5000][..]));
        builder.append(&NewRecord { timestamp, key: None, value, headers: &[] }).unwrap();
        builder.finish(&mut bytes).unwrap();
    }
    bytes
}

fn place(batch_count: i64) -> Place {
    Place { position: Position::new(batches(0..batch_count, OWN).len() as u64), ..Place::default() }
}

fn name(base: i64) -> String {
    file_name(Offset::new(base), FileKind::Log)
}

fn checkpoint(synced: i64) -> LogCheckpoint {
    LogCheckpoint {
        synced: place(synced),
        end_offset: Offset::new(synced),
        first_timestamp: (synced > 0).then_some(Timestamp::new(OWN)),
        ..LogCheckpoint::default()
    }
}

/// Surveys a log of three batches. Batches after the checkpoint are in the write-ahead log.
fn survey(checkpoint: LogCheckpoint, leftovers: Leftovers, files: &[(String, Vec<u8>)]) -> Finding {
    let entries = (checkpoint.end_offset.get()..3).map(|offset| ReplayedBytes {
        place: place(offset),
        bytes: MemoryRange::copy_of(&batches(offset..offset + 1, OWN)),
        is_batch: true,
    });
    let mut survey = LogSurvey::new((FileName::new("d"), TOPIC), checkpoint, entries, leftovers);
    let content = |path: &str| {
        let found = files.iter().find(|(name, _)| *name == path[2..]);
        found.map(|(_, bytes)| bytes.clone()).ok_or(DiskError::NotFound)
    };
    let entry = |(name, bytes): &(String, Vec<u8>)| DirectoryEntry {
        name: name.clone(),
        kind: EntryKind::File,
        len: bytes.len() as u64,
    };
    for _ in 0..100 {
        let Some(op) = survey.ask() else { return survey.finding() };
        survey.completed(match op {
            DiskOp::List { .. } => Ok(DiskDone::Listed(files.iter().map(entry).collect())),
            DiskOp::ReadFile { path, .. } => content(&path).map(DiskDone::Bytes),
            DiskOp::Open { path, create: false, .. } => content(&path)
                .map(|bytes| DiskDone::Opened { file: FileHandle::new(MemoryFile(bytes)), len: 0 }),
            DiskOp::Read { file, position, len } => {
                let rest = &file.downcast::<MemoryFile>().unwrap().0[position as usize..];
                Ok(DiskDone::Read(MemoryRange::copy_of(&rest[..len.min(rest.len())])))
            }
            other => panic!("{other:?} changes a file"),
        });
    }
    panic!("the survey does not end")
}

#[test]
fn the_torn_tail_of_a_crash_fits() {
    let own = batches(0..5, OWN);
    for synced in [0, 1, 3] {
        let fits = |files: &[_]| survey(checkpoint(synced), Unacknowledged, files) == Finding::Fits;
        for len in (place(synced).position.get() as usize..own.len()).step_by(1024) {
            assert!(fits(&[(name(0), [&own[..len], &[0; 9000]].concat())]), "{synced} {len}");
        }
        let rolled = (name(3), batches(3..5, OWN));
        assert!(fits(&[(name(0), batches(0..synced, OWN)), rolled]));
        let chain =
            [(0, 5), (5, 7), (7, 8)].map(|(base, end)| (name(base), batches(base..end, OWN)));
        assert!(fits(&chain));
    }
}

#[test]
fn segments_that_do_not_continue_the_log_are_strays() {
    let strays = |base| Finding::StraySegments(vec![name(base)]);
    for (synced, leftovers) in [(3, Nothing), (3, Unacknowledged), (0, Unacknowledged)] {
        for base in [2, 4, 5000] {
            let files =
                [(name(0), batches(0..3, OWN)), (name(base), batches(base..base + 1, OTHER))];
            assert_eq!(survey(checkpoint(synced), leftovers, &files), strays(base));
        }
    }
    let files = [(name(0), batches(0..3, OWN)), (name(3), batches(3..4, OWN))];
    assert_eq!(survey(checkpoint(3), Nothing, &files), strays(3));
    let files = [(name(0), batches(0..9, OTHER))];
    assert_eq!(survey(checkpoint(0), Unacknowledged, &files), strays(0));
    let files = [(name(0), batches(0..9, OWN)), (name(20), batches(20..21, OWN))];
    assert_eq!(survey(checkpoint(3), Anything, &files), Finding::Fits);
}

#[test]
fn another_or_a_longer_file_of_the_same_name_is_a_misfit() {
    for (synced, leftovers) in [(3, Nothing), (3, Unacknowledged), (1, Unacknowledged)] {
        for end in [3, 9] {
            let finding =
                survey(checkpoint(synced), leftovers, &[(name(0), batches(0..end, OTHER))]);
            assert_eq!(finding, Finding::Misfit(Misfit::Replaced(Offset::ZERO)));
        }
    }
    let finding = survey(checkpoint(3), Nothing, &[(name(0), batches(0..4, OWN))]);
    assert_eq!(finding, Finding::Misfit(Misfit::Extended(place(3))));
    let rewritten = [batches(0..2, OWN), batches(2..3, OTHER)].concat();
    let finding = survey(checkpoint(1), Nothing, &[(name(0), rewritten)]);
    assert_eq!(finding, Finding::Misfit(Misfit::Replaced(Offset::ZERO)));
    let finding = survey(checkpoint(3), Nothing, &[(name(0), batches(0..2, OWN))]);
    assert_eq!(finding, Finding::Misfit(Misfit::Lost(place(3))));
}

#[test]
fn damage_and_an_imprecise_checkpoint_are_no_evidence() {
    let own = batches(0..3, OWN);
    for at in (0..80).chain([5100, own.len() - 1]) {
        let mut damaged = own.clone();
        damaged[at] ^= 1;
        assert_eq!(survey(checkpoint(3), Nothing, &[(name(0), damaged)]), Finding::Fits, "{at}");
    }
    let later = LogCheckpoint { first_timestamp: Some(Timestamp::new(OWN + 2)), ..checkpoint(3) };
    assert_eq!(survey(later, Nothing, &[(name(0), own)]), Finding::Fits);
    let logged = LogCheckpoint { first_timestamp: later.first_timestamp, ..checkpoint(1) };
    for end in 1..5 {
        let files = [(name(0), batches(0..end, OWN))];
        assert_eq!(survey(logged, Unacknowledged, &files), Finding::Fits);
    }
}

#[test]
fn a_logged_batch_identifies_a_segment_that_ends_with_the_leftovers_of_an_earlier_crash() {
    let imprecise =
        LogCheckpoint { first_timestamp: Some(Timestamp::new(OWN + 2)), ..checkpoint(1) };
    let with = |clock| {
        let bytes = [batches(0..2, clock), batches(2..3, OTHER)].concat();
        survey(imprecise, Unacknowledged, &[(name(0), bytes)])
    };
    assert_eq!(with(OWN), Finding::Fits);
    assert_eq!(with(OTHER), Finding::Misfit(Misfit::Replaced(Offset::ZERO)));
}

#[test]
fn another_topic_id_counts_unless_the_records_are_the_brokers() {
    let found = Uuid::from_halves(8, 8);
    let with = |synced, clock| {
        let metadata = format!("version: 0\ntopic_id: {found}").into_bytes();
        let files = [(name(0), batches(0..3, clock)), (METADATA_FILE.to_owned(), metadata)];
        survey(checkpoint(synced), Unacknowledged, &files)
    };
    assert_eq!(with(3, OTHER), Finding::Misfit(Misfit::OtherTopic { found, expected: TOPIC }));
    assert_eq!(with(0, OTHER), Finding::StrayDirectory);
    assert_eq!(with(3, OWN), Finding::Fits);
}
