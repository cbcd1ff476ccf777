//! Recovery of one log from given files and entries.

use super::*;
use crate::io::{AnsweringDisk, DiskRequest, FileName};
use crate::log::LogDirectory;
use crate::record::{BatchBuilder, BatchOptions, NewRecord};
use crate::types::Uuid;

const LOG: &str = "d/t-0/00000000000000000000.log";

/// A checkpoint that ends at offset 10 and is synced up to `synced`.
fn synced_to(synced: Place) -> LogCheckpoint {
    let largest = Some((Timestamp::new(500), Offset::new(9)));
    LogCheckpoint {
        synced,
        logged: synced,
        start_offset: Offset::ZERO,
        end_offset: Offset::new(10),
        largest,
        first_timestamp: Some(Timestamp::new(300)),
    }
}

const TWO_BLOCKS: Place =
    Place { segment_base_offset: Offset::ZERO, position: Position::new(8192) };

/// Recovers a log with the given indexes. Its first segment file is 64 KiB long.
fn recovered(
    disk: &mut AnsweringDisk,
    (checkpoint, entries): (LogCheckpoint, Vec<ReplayedBytes>),
    (offsets, times): (&OffsetIndex, &TimeIndex),
) -> Log {
    let mut requests = Vec::new();
    let directory = LogDirectory { index: 0, id: Uuid::ZERO, path: FileName::new("d") };
    disk.lengths.insert(LOG.to_owned(), 1 << 16);
    let new = Log::new(&directory, "t-0", Vec::new());
    let mut recovery = LogRecovery::new(new, Some(checkpoint), entries, SETTINGS);
    let mut chunks = Chunks::new(1 << 24);
    recovery.start(&mut DiskQueue::new(0, &mut requests));
    loop {
        let DiskRequest { token, op, .. } = requests.pop().expect("it is not done");
        let result = match op {
            DiskOp::List { .. } => {
                let name = "00000000000000000000.log".to_owned();
                let entry = DirectoryEntry { name, kind: EntryKind::File, len: 1 << 16 };
                Ok(DiskDone::Listed(vec![entry]))
            }
            DiskOp::ReadFile { .. } if token == TOKEN_OFFSETS => {
                Ok(DiskDone::Bytes(offsets.encode(0..offsets.entries().len())))
            }
            DiskOp::ReadFile { .. } => Ok(DiskDone::Bytes(times.encode(0..times.len()))),
            op => disk.answer(op),
        };
        let mut queue = DiskQueue::new(0, &mut requests);
        if let Some(log) = recovery.completed(token, result, &mut chunks, &mut queue).unwrap() {
            return log;
        }
    }
}

const SETTINGS: LogSettings = LogSettings {
    segment_bytes: 1 << 20,
    segment_age_max: core::time::Duration::MAX,
    index_interval_bytes: 4096,
    index_bytes_max: 1 << 20,
};

/// A killed broker leaves reserved space after its last block. If the records end at a block
/// boundary, the next stop has nothing to write but must still release that space.
#[test]
fn room_that_an_earlier_life_reserved_goes_when_the_broker_stops() {
    let (mut disk, mut requests) = (AnsweringDisk::new(1 << 30), Vec::new());
    let indexes = (&OffsetIndex::default(), &TimeIndex::default());
    let mut log = recovered(&mut disk, (synced_to(TWO_BLOCKS), Vec::new()), indexes);
    log.stop(None, &mut DiskQueue::new(0, &mut requests));
    while let Some(DiskRequest { token, op, .. }) = requests.pop() {
        let result = disk.answer(op);
        log.completed(token, result, &mut DiskQueue::new(0, &mut requests)).unwrap();
    }
    assert!(log.is_synced());
    assert_eq!(disk.lengths[LOG], 8192);
}

#[test]
#[should_panic(expected = "Gap")]
fn a_log_without_the_bytes_that_its_checkpoint_counts_on_is_not_served() {
    let logged = Place { position: Position::new(8192 + 100), ..TWO_BLOCKS };
    let checkpoint = LogCheckpoint { logged, ..synced_to(TWO_BLOCKS) };
    let indexes = (&OffsetIndex::default(), &TimeIndex::default());
    recovered(&mut AnsweringDisk::new(1 << 30), (checkpoint, Vec::new()), indexes);
}

/// `segment.ms` counts from the first batch, across restarts.
#[test]
fn a_segment_stays_as_old_as_it_is() {
    let (mut builder, mut bytes) = (BatchBuilder::new(BatchOptions::default()), Vec::new());
    let (timestamp, value) = (Timestamp::new(0), Some(&b"value"[..]));
    builder.append(&NewRecord { timestamp, key: None, value, headers: &[] }).unwrap();
    builder.finish(&mut bytes).unwrap();
    let mut header = BatchHeader::decode(&bytes).unwrap();
    let settings =
        LogSettings { segment_age_max: core::time::Duration::from_millis(50), ..SETTINGS };
    let mut times = TimeIndex::default();
    times.push(Offset::ZERO, Timestamp::new(290), Offset::new(4));
    for (first_timestamp, first) in [(Some(Timestamp::new(300)), 300), (None, 290)] {
        let mut disk = AnsweringDisk::new(1 << 30);
        let checkpoint = LogCheckpoint { first_timestamp, ..synced_to(TWO_BLOCKS) };
        let mut offsets = OffsetIndex::default();
        offsets.push(Offset::ZERO, Offset::new(4), Position::new(2000));
        let log = recovered(&mut disk, (checkpoint, Vec::new()), (&offsets, &times));
        let active = log.active.expect("it has bytes");
        for (age, is_full) in [(50, false), (51, true)] {
            header.max_timestamp = Timestamp::new(first + age);
            header.base_offset = Offset::new(10);
            assert_eq!(active.is_full_for(&header, &settings), is_full, "{first} {age}");
        }
    }
}

/// After a clean stop, the next run copies the partial last block into the write-ahead log
/// before it rewrites that block in the segment.
#[test]
fn the_last_block_of_a_clean_stop_is_taken_from_the_log_where_that_has_it_again() {
    let (mut disk, block) = (AnsweringDisk::new(1 << 30), [7; 100]);
    let indexes = (&OffsetIndex::default(), &TimeIndex::default());
    let end = Place { position: Position::new(8192 + 100), ..TWO_BLOCKS };
    let bytes = MemoryRange::copy_of(&block);
    let carried = ReplayedBytes { place: TWO_BLOCKS, bytes, is_batch: false };
    // The segment file has zeros in that block, so the bytes must come from the logged copy.
    let log = recovered(&mut disk, (synced_to(end), vec![carried]), indexes);
    assert_eq!(log.partial_block(), Some((TWO_BLOCKS, block.to_vec())));
}

/// A crash, a copy or an operator may leave index files that do not match the segment.
#[test]
fn index_entries_behind_the_end_of_the_log_are_not_believed() {
    for (offsets_to, timestamps_to) in [(9, 500), (1000, 500), (9, 9000)] {
        let (mut offsets, mut times) = (OffsetIndex::default(), TimeIndex::default());
        for (offset, position, timestamp) in [(4, 2000, 400), (offsets_to, 4096, timestamps_to)] {
            let offset = Offset::new(offset);
            offsets.push(Offset::ZERO, offset, Position::new(position));
            times.push(Offset::ZERO, Timestamp::new(timestamp), offset);
        }
        let mut disk = AnsweringDisk::new(1 << 30);
        let checkpoint = synced_to(TWO_BLOCKS);
        let log = recovered(&mut disk, (checkpoint, Vec::new()), (&offsets, &times));
        let mut active = log.active.expect("it has bytes");
        let lengths = (active.offsets.entries().len(), active.times.len());
        let expected = match (offsets_to, timestamps_to) {
            (9, 500) => (2, 2),
            (9, _) => (2, 0),
            _ => (1, 1),
        };
        assert_eq!(lengths, expected, "{offsets_to} {timestamps_to}");
        // The next entry can be added after the remaining ones.
        active.offsets.push(Offset::ZERO, Offset::new(10), Position::new(8192));
    }
}

/// The last entry of a sealed segment's time index decides its retention.
#[test]
fn a_foreign_time_index_does_not_hide_the_largest_timestamp() {
    for (largest_at, first) in [(2, 500), (4, 500), (5, 400)] {
        let (mut offsets, mut times) = (OffsetIndex::default(), TimeIndex::default());
        offsets.push(Offset::ZERO, Offset::new(4), Position::new(2000));
        times.push(Offset::ZERO, Timestamp::new(400), Offset::new(4));
        let largest = Some((Timestamp::new(500), Offset::new(largest_at)));
        let checkpoint = LogCheckpoint { largest, first_timestamp: None, ..synced_to(TWO_BLOCKS) };
        let mut disk = AnsweringDisk::new(1 << 30);
        let mut log = recovered(&mut disk, (checkpoint, Vec::new()), (&offsets, &times));
        log.stop(None, &mut DiskQueue::new(0, &mut Vec::new()));
        assert_eq!(log.checkpoint().largest, largest);
        assert_eq!(log.checkpoint().first_timestamp, Some(Timestamp::new(first)));
    }
}

/// The write-ahead log still has batches of a segment that was sealed before the broker was
/// killed.
#[test]
fn entries_of_a_segment_that_has_ended_begin_none() {
    let synced = Place { segment_base_offset: Offset::new(10), ..Place::default() };
    let bytes = MemoryRange::copy_of(&[0; 4096]);
    let entry = ReplayedBytes { place: Place::default(), bytes, is_batch: true };
    let mut disk = AnsweringDisk::new(1 << 30);
    let indexes = (&OffsetIndex::default(), &TimeIndex::default());
    let log = recovered(&mut disk, (synced_to(synced), vec![entry]), indexes);
    assert!(log.active.is_none(), "the next append would seal an empty one of the same name");
    assert_eq!((log.sealed.len(), log.end()), (1, synced));
}

/// The disk requests that recover an empty log. `id_bytes` is the length of its topic id file.
fn requests_of_empty_log(id_bytes: Option<u64>, was_truncated: bool) -> Vec<DiskOp> {
    let directory = LogDirectory { index: 0, id: Uuid::ZERO, path: FileName::new("d") };
    let log = Log::new(&directory, "t-0", b"id".to_vec());
    let mut recovery = LogRecovery::new(log, None, Vec::new(), SETTINGS);
    if was_truncated {
        recovery.follow_truncation();
    }
    let (mut requests, mut seen, mut chunks) = (Vec::new(), Vec::new(), Chunks::new(1 << 24));
    recovery.start(&mut DiskQueue::new(0, &mut requests));
    while let Some(DiskRequest { token, op, .. }) = requests.pop() {
        let entry =
            |len| DirectoryEntry { name: METADATA_FILE.to_owned(), kind: EntryKind::File, len };
        let result = match op {
            DiskOp::List { .. } => Ok(DiskDone::Listed(id_bytes.map(entry).into_iter().collect())),
            DiskOp::ReadFile { .. } => Err(DiskError::NotFound),
            _ => Ok(DiskDone::Done),
        };
        seen.push(op);
        let mut queue = DiskQueue::new(0, &mut requests);
        let log = recovery.completed(token, result, &mut chunks, &mut queue).unwrap();
        assert_eq!(log.is_some(), requests.is_empty());
    }
    seen
}

#[test]
fn the_removals_of_a_truncation_are_synced_before_the_log_is_served() {
    for was_truncated in [false, true] {
        let requests = requests_of_empty_log(Some(2), was_truncated);
        let syncs = requests.iter().any(|op| matches!(op, DiskOp::SyncDirectory { .. }));
        assert_eq!(syncs, was_truncated);
    }
}

#[test]
fn a_missing_or_torn_topic_id_is_written_again() {
    for (id_bytes, is_written) in [(None, true), (Some(1), true), (Some(2), false)] {
        let writes_id =
            |op: &DiskOp| matches!(op, DiskOp::WriteFile { bytes, .. } if bytes == b"id");
        assert_eq!(requests_of_empty_log(id_bytes, false).iter().any(writes_id), is_written);
    }
}
