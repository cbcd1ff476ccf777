//! The payload of an [`EntryKind::Synced`] entry (`schema/internal/wal.fbs`). It has all that
//! recovery needs of batches that are durable in their segment, so recovery does not read them.

use super::PartitionSource;
use crate::log::{LogCheckpoint, Place};
use crate::planted::{Bug, planted};
use crate::record::{BatchHeader, HEADER_BYTES};
use crate::types::{Offset, PartitionSequence, Timestamp};
use crate::wal::{EntryKind, ReplayedEntry};

const PROGRESS_BYTES: usize = 48;
/// Exclusive limit for decoded numbers, so that adding to them cannot overflow.
const NUMBERS_BELOW: i64 = 1 << 62;

/// The parts of a batch that change its partition's producers, epochs and transactions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct BatchOutline {
    pub(super) header: BatchHeader,
    /// Empty unless the batch is a control batch.
    pub(super) body: Box<[u8]>,
}

impl BatchOutline {
    pub(super) fn of(header: &BatchHeader, body: &[u8]) -> Self {
        let body = if header.attributes.is_control() { body } else { &[] };
        let batch_length = header.batch_length - header.section_bytes() + body.len() as u32;
        let base_timestamp = Timestamp::new(0);
        let header = BatchHeader { batch_length, crc: 0, base_timestamp, ..*header };
        Self { header, body: body.into() }
    }
}

/// Encodes the log's progress after `batches`. Each header is stored as its difference from the
/// previous one, since whole headers would add a tenth to batches of single records.
pub(super) fn encode<'a>(
    log: &LogCheckpoint,
    batches: impl Iterator<Item = &'a BatchOutline>,
) -> Vec<u8> {
    let (largest, largest_offset) = log.largest.unwrap_or((Timestamp::NONE, Offset::new(-1)));
    let progress = [
        (log.logged.position.get() - log.synced.position.get()).cast_signed(),
        log.start_offset.get(),
        log.end_offset.get(),
        largest.get(),
        largest_offset.get(),
        log.first_timestamp.unwrap_or(Timestamp::NONE).get(),
    ];
    let mut bytes = progress.map(i64::to_le_bytes).as_flattened().to_vec();
    let mut previous = [0; HEADER_BYTES];
    for batch in batches {
        let head = batch.header.encode();
        let changed = || (0..HEADER_BYTES).filter(|at| head[*at] != previous[*at]);
        bytes.extend(changed().fold(0_u64, |mask, at| mask | 1 << at).to_le_bytes());
        bytes.extend(changed().map(|at| head[at]));
        bytes.extend(&batch.body);
        previous = head;
    }
    bytes
}

/// The log's progress that an entry records; `None` if the entry is invalid.
pub fn synced_progress(entry: &ReplayedEntry) -> Option<LogCheckpoint> {
    let words: [[u8; 8]; 6] = entry.payload.get(..PROGRESS_BYTES)?.as_chunks().0.try_into().ok()?;
    let [partial, start, end, largest, largest_offset, first] = words.map(i64::from_le_bytes);
    let (segment_base_offset, position) = (entry.meta.segment_base_offset, entry.meta.position);
    let is_possible = [partial, end].iter().all(|it| (0..NUMBERS_BELOW).contains(it))
        && [start, segment_base_offset.get()].iter().all(|it| (0..=end).contains(it));
    is_possible.then(|| LogCheckpoint {
        synced: Place { segment_base_offset, position },
        logged: Place { segment_base_offset, position: position.plus(partial.cast_unsigned()) },
        start_offset: Offset::new(start),
        end_offset: Offset::new(end),
        largest: Timestamp::new(largest).known().zip(Some(Offset::new(largest_offset))),
        first_timestamp: Timestamp::new(first).known(),
    })
}

/// The batches of an entry; `None` if the entry is invalid.
pub(super) fn outlines(entry: &ReplayedEntry) -> Option<Vec<BatchOutline>> {
    let offsets = Offset::ZERO..synced_progress(entry)?.end_offset;
    let (mut rest, mut head) = (&entry.payload[PROGRESS_BYTES..], [0; HEADER_BYTES]);
    let mut batches = Vec::new();
    while !rest.is_empty() {
        let mask = u64::from_le_bytes(*rest.split_off(..8)?.first_chunk()?);
        for at in (0..HEADER_BYTES).filter(|at| mask >> at & 1 == 1) {
            head[at] = *rest.split_off_first()?;
        }
        let header =
            BatchHeader::decode(&head).ok().filter(|it| offsets.contains(&it.base_offset))?;
        let body = rest.split_off(..header.section_bytes() as usize)?.into();
        batches.push(BatchOutline { header, body });
    }
    Some(batches)
}

impl PartitionSource {
    /// How far the segments are durable: by the last round that synced them, or else by the
    /// checkpoint.
    pub fn progress(&self) -> Option<LogCheckpoint> {
        let record = self.record.as_ref();
        let recorded = record.map_or(PartitionSequence::new(0), |record| record.sequence);
        let rounds = self.entries.iter().filter(|entry| {
            entry.meta.kind == EntryKind::Synced
                && entry.meta.sequence > recorded
                && !planted(Bug::CutSyncedRounds)
        });
        let last = rounds.max_by_key(|entry| entry.meta.sequence);
        last.and_then(synced_progress).or(record.map(|record| record.log))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::MemoryRange;
    use crate::record::{BatchBuilder, BatchOptions, NewRecord};
    use crate::types::{Lsn, Position, ProducerId};
    use crate::wal::EntryMeta;

    fn entry(payload: &[u8]) -> ReplayedEntry {
        let meta = EntryMeta::without_partition(EntryKind::Synced);
        ReplayedEntry { meta, lsn: Lsn::new(1), payload: MemoryRange::copy_of(payload) }
    }

    /// Batches of many producers. The second is a control batch.
    fn round(count: i64) -> (LogCheckpoint, Vec<BatchOutline>) {
        let outline = |number| {
            let mut options =
                BatchOptions { base_offset: Offset::new(number), ..Default::default() };
            options.producer.id = ProducerId::new(number * 7919 % 1000);
            let (mut builder, mut bytes) = (BatchBuilder::new(options), Vec::new());
            let (timestamp, value) = (Timestamp::new(1 << 40 | number), Some(&[7; 50][..]));
            builder.append(&NewRecord { timestamp, key: None, value, headers: &[] }).unwrap();
            let mut header = builder.finish(&mut bytes).unwrap();
            header.attributes = header.attributes.with_control(number == 1);
            BatchOutline::of(&header, &bytes[HEADER_BYTES..])
        };
        let log = LogCheckpoint {
            logged: Place { position: Position::new(77), ..Place::default() },
            start_offset: Offset::new(1),
            end_offset: Offset::new(count),
            largest: Some((Timestamp::new(9), Offset::new(2))),
            first_timestamp: Some(Timestamp::new(5)),
            ..LogCheckpoint::default()
        };
        (log, (0..count).map(outline).collect())
    }

    #[test]
    fn a_batch_takes_a_few_bytes_and_only_a_control_batch_keeps_its_body() {
        let (log, batches) = round(500);
        let entry = entry(&encode(&log, batches.iter()));
        assert!(entry.payload.len() < 500 * 16, "{}", entry.payload.len());
        assert!(batches[0].body.is_empty() && batches[1].body.len() > 50);
        assert_eq!((synced_progress(&entry), outlines(&entry)), (Some(log), Some(batches)));
    }

    #[test]
    fn a_cut_or_changed_payload_never_passes_for_the_original() {
        let (log, batches) = round(3);
        let bytes = encode(&log, batches.iter());
        let original = (Some(log), Some(batches));
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 0xff;
            for entry in [entry(&bytes[..at]), entry(&changed)] {
                assert_ne!((synced_progress(&entry), outlines(&entry)), original);
            }
        }
    }
}
