//! Decodes the batches that a coordinator reads from its partition while loading its state.

use super::job::SMALL_BYTES;
use crate::coordinator::{APPEND_BYTES_MAX, CoordinatorRecord};
use crate::record::{Batch, Batches, EndTransactionMarker};
use crate::types::{Offset, ProducerId, Timestamp};

/// Approximate limit on the record bytes decoded per call, since a batch may expand to many times
/// its compressed size.
const RECORDS_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub enum LoadedEntry {
    /// A record, the time of its batch, and its producer if it was written in a transaction.
    Record(CoordinatorRecord, Timestamp, Option<ProducerId>),
    Marker {
        producer: ProducerId,
        committed: bool,
    },
}

/// The entries decoded from a run of batches.
#[derive(Debug, Default)]
pub struct LoadedBatches {
    pub entries: Vec<LoadedEntry>,
    /// The next offset to read, or `None` if there was no complete batch.
    pub next: Option<Offset>,
    /// Number of batches that could not be decoded.
    pub damaged: u32,
}

/// True if decoding `bytes` inline is cheaper than using a worker.
pub(super) fn is_small(bytes: &[u8]) -> bool {
    bytes.len() <= SMALL_BYTES
}

/// Decodes the first batches in `bytes`. The last batch may be truncated.
pub(super) fn load_batches(bytes: &[u8]) -> LoadedBatches {
    let mut read = LoadedBatches::default();
    let mut scratch = Vec::new();
    let mut taken = 0;
    for batch in Batches::new(bytes) {
        let header = batch.header();
        read.next = Some(Offset::new(header.last_offset().get() + 1));
        scratch.clear();
        match records_of(&batch, &mut scratch, &mut read.entries) {
            Some(bytes) => taken += bytes,
            None => read.damaged += 1,
        }
        if taken >= RECORDS_BYTES_MAX {
            break;
        }
    }
    read
}

/// Appends a batch's records to `out`. Returns their size, or `None` if the batch is damaged.
fn records_of(
    batch: &Batch<'_>,
    scratch: &mut Vec<u8>,
    out: &mut Vec<LoadedEntry>,
) -> Option<usize> {
    batch.checksum_holds().then_some(())?;
    let before = out.len();
    let (attributes, producer) = (batch.header().attributes, batch.header().producer_id);
    let written = batch.header().max_timestamp;
    let records = batch.records(APPEND_BYTES_MAX, scratch).ok()?;
    let mut bytes = 0;
    for record in records {
        let Ok(record) = record else {
            out.truncate(before);
            return None;
        };
        if attributes.is_control() {
            let marker = EndTransactionMarker::from_record(&record);
            out.extend(marker.map(|it| LoadedEntry::Marker { producer, committed: it.committed }));
            continue;
        }
        // A record without a key carries no coordinator state.
        let Some(key) = record.key else { continue };
        bytes += key.len() + record.value.map_or(0, <[u8]>::len);
        let record =
            CoordinatorRecord { key: key.to_vec(), value: record.value.map(<[u8]>::to_vec) };
        let producer = attributes.is_transactional().then_some(producer);
        out.push(LoadedEntry::Record(record, written, producer));
    }
    Some(bytes)
}
