//! Kafka's `.snapshot` file: the producers at the start of a segment, each with its last batch. The
//! file has a version, a CRC-32C, the number of entries, then the entries; all big-endian.

use super::{ProducerBatch, ProducerEntry, Producers};
use crate::record::crc32c;
use crate::types::{Now, Offset, ProducerEpoch, ProducerId, Timestamp};

const VERSION: i16 = 1;

impl Producers {
    pub fn snapshot(&self) -> Vec<u8> {
        let count = i32::try_from(self.entries.len()).expect("fewer producers than 2^31");
        let mut entries = count.to_be_bytes().to_vec();
        for (id, entry) in self.sorted() {
            let (sequence, offset, delta) = entry.batches.last().map_or((-1, -1, 0), |last| {
                (last.last_sequence, last.last_offset.get(), last.offset_delta())
            });
            entries.extend(id.get().to_be_bytes());
            entries.extend(entry.epoch.get().to_be_bytes());
            entries.extend(sequence.to_be_bytes());
            entries.extend(offset.to_be_bytes());
            entries.extend(delta.to_be_bytes());
            entries.extend(entry.last_timestamp.get().to_be_bytes());
            entries.extend(entry.coordinator_epoch.to_be_bytes());
            entries.extend(entry.transaction_first_offset.map_or(-1, Offset::get).to_be_bytes());
        }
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
            producers.restore(id, entry(rest, now)?).ok()?;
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
    let last = ProducerBatch { first_sequence, last_sequence, last_offset, timestamp };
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
