//! Kafka's `.snapshot` file: the producers at the start of a segment, each with its last batch. The
//! file has a version, a CRC-32C, the number of entries, then the entries; all big-endian.
//!
//! In a tiered log, entries for a producer's earlier batches precede that for its last one. A replica
//! that begins after the uploaded records has no other way to recognize their retries. Kafka would
//! read only the last entry.

use super::{BATCHES_MAX, ProducerBatch, ProducerEntry, Producers};
use crate::config::TierMode;
use crate::record::crc32c;
use crate::types::{Now, Offset, ProducerEpoch, ProducerId, Timestamp};

const VERSION: i16 = 1;

impl Producers {
    pub fn snapshot(&self) -> Vec<u8> {
        self.snapshot_of_last(1)
    }

    /// The snapshot for the end of a segment.
    pub fn segment_snapshot(&self, tiering: TierMode) -> Vec<u8> {
        self.snapshot_of_last(if tiering.is_on() { BATCHES_MAX } else { 1 })
    }

    fn snapshot_of_last(&self, batches_max: usize) -> Vec<u8> {
        let (mut count, mut entries) = (0_i32, vec![0; size_of::<i32>()]);
        for (id, entry) in self.sorted() {
            let kept = &entry.batches[entry.batches.len().saturating_sub(batches_max)..];
            let batches =
                kept.iter().map(|it| (it.last_sequence, it.last_offset.get(), it.offset_delta()));
            for (sequence, offset, delta) in batches.chain(kept.is_empty().then_some((-1, -1, 0))) {
                entries.extend(id.get().to_be_bytes());
                entries.extend(entry.epoch.get().to_be_bytes());
                entries.extend(sequence.to_be_bytes());
                entries.extend(offset.to_be_bytes());
                entries.extend(delta.to_be_bytes());
                entries.extend(entry.last_timestamp.get().to_be_bytes());
                entries.extend(entry.coordinator_epoch.to_be_bytes());
                entries
                    .extend(entry.transaction_first_offset.map_or(-1, Offset::get).to_be_bytes());
                count += 1;
            }
        }
        entries[..size_of::<i32>()].copy_from_slice(&count.to_be_bytes());
        [&VERSION.to_be_bytes()[..], &crc32c(&entries).to_be_bytes(), &entries].concat()
    }

    /// Parses a snapshot file; `None` if it is damaged. The producers' last write time is set to
    /// `now`.
    pub fn from_snapshot(file: &[u8], now: Now) -> Option<Self> {
        let rest = &mut file.strip_prefix(&VERSION.to_be_bytes())?;
        if u32::from_be_bytes(take(rest)?) != crc32c(rest) {
            return None;
        }
        let mut producers = Self::default();
        for _ in 0..u32::from_be_bytes(take(rest)?) {
            let id = ProducerId::new(i64::from_be_bytes(take(rest)?));
            let mut entry = entry(rest, now)?;
            if let Some(earlier) = producers.entries.get(&id) {
                entry.batches.insert_from_slice_copy(0, &earlier.batches);
            }
            producers.restore(id, entry).ok()?;
        }
        rest.is_empty().then_some(producers)
    }
}

fn entry(rest: &mut &[u8], now: Now) -> Option<ProducerEntry> {
    let epoch = ProducerEpoch::new(i16::from_be_bytes(take(rest)?));
    let last_sequence = i32::from_be_bytes(take(rest)?);
    let last_offset = Offset::new(i64::from_be_bytes(take(rest)?));
    let first_sequence = last_sequence.wrapping_sub(i32::from_be_bytes(take(rest)?)) & i32::MAX;
    let timestamp = Timestamp::new(i64::from_be_bytes(take(rest)?));
    let coordinator_epoch = i32::from_be_bytes(take(rest)?);
    let first_offset = Offset::new(i64::from_be_bytes(take(rest)?));
    // After a marker, the timestamp is that of the marker, or of a later transaction's batch.
    let last = ProducerBatch {
        first_sequence,
        last_sequence,
        last_offset,
        timestamp: if coordinator_epoch < 0 { timestamp } else { Timestamp::NONE },
        checksum: None,
        is_committed: false,
    };
    Some(ProducerEntry {
        epoch,
        last_timestamp: timestamp,
        seen: now.trusted,
        batches: (last_sequence >= 0 && last_offset >= Offset::ZERO)
            .then_some(last)
            .into_iter()
            .collect(),
        coordinator_epoch,
        transaction_first_offset: (first_offset >= Offset::ZERO).then_some(first_offset),
        last_marker_offset: None,
        starts_at_zero: false,
    })
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Instant;

    #[test]
    fn the_snapshot_of_a_tiered_log_has_all_batches_that_may_be_retried() {
        let (id, now) = (ProducerId::new(7), Now::new(Instant::new(0), Timestamp::new(0)));
        let batch = |number: i32| ProducerBatch {
            first_sequence: 2 * number,
            last_sequence: 2 * number + 1,
            last_offset: Offset::new(i64::from(10 * number + 1)),
            timestamp: Timestamp::new(0),
            checksum: None,
            is_committed: false,
        };
        let mut written = entry(&mut &[0; 38][..], now).unwrap();
        written.coordinator_epoch = -1;
        written.batches = (0..5).map(batch).collect();
        let mut producers = Producers::default();
        producers.restore(id, written).unwrap();
        for (tiering, first) in [(TierMode::Uploading, 0), (TierMode::default(), 4)] {
            let read = Producers::from_snapshot(&producers.segment_snapshot(tiering), now).unwrap();
            assert_eq!(read.entries[&id].batches[..], Vec::from_iter((first..5).map(batch)));
        }
    }
}
