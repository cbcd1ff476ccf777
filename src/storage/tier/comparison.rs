//! Compares the last uploaded batch with the local one at its offset. It blocks, and runs on a thread
//! of the driver.
//!
//! Two copies of a cluster use the same leader epochs for different records. Once their logs have
//! diverged they never agree again, so the last batch stands for all earlier ones.

use core::ops::Range;

use super::{BucketError, ObjectStore, PartitionKeys, RemoteSegment, SegmentMeta};
use crate::io::FileName;
use crate::log::OffsetIndex;
use crate::record::{BatchHeader, HEADER_BYTES};
use crate::types::{Offset, Position};

/// Bytes per read. One read usually reaches from an index entry to the next.
const WINDOW_BYTES: u64 = 32 << 10;

#[derive(Debug)]
pub struct SegmentComparison {
    pub keys: PartitionKeys,
    pub uploaded: RemoteSegment,
    /// The sealed segment that has the last offset of `uploaded`.
    pub log_file: FileName,
    pub log_file_bytes: u64,
    pub base_offset: Offset,
    /// Its offset index. The file may be missing or wrong.
    pub index_file: FileName,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Likeness {
    Same,
    Different,
    /// One of the two batches is missing or damaged.
    Unknown,
}

/// Returns the bytes of a range, or `None` if they cannot be had.
type ReadRange<'a> = dyn FnMut(Range<u64>) -> Result<Option<Vec<u8>>, BucketError> + 'a;

/// The header of the batch with `offset`, in a segment of which the bytes `rest` begin with a batch.
fn find_batch(
    read: &mut ReadRange<'_>,
    mut rest: Range<u64>,
    offset: Offset,
) -> Result<Option<BatchHeader>, BucketError> {
    while !rest.is_empty() {
        let window = read(rest.start..rest.end.min(rest.start + WINDOW_BYTES))?.unwrap_or_default();
        let mut at = 0;
        while let Some(bytes) = window.get(at..at + HEADER_BYTES) {
            let Ok(header) = BatchHeader::decode(bytes) else { return Ok(None) };
            if header.last_offset() >= offset {
                return Ok((header.base_offset <= offset).then_some(header));
            }
            at += header.total_bytes();
        }
        if at == 0 {
            break;
        }
        rest.start += at as u64;
    }
    Ok(None)
}

impl SegmentComparison {
    fn offset(&self) -> Offset {
        self.uploaded.end_offset.plus(-1)
    }

    /// The bytes of a segment from the last index entry before the compared batch on.
    fn indexed(&self, index: &[u8], base: Offset, bytes: u64) -> Range<u64> {
        let index = OffsetIndex::parse(index, base, Position::new(bytes), self.uploaded.end_offset);
        index.floor(base, self.offset()).0.get()..bytes
    }

    fn uploaded_batch(&self, store: &dyn ObjectStore) -> Result<Option<BatchHeader>, BucketError> {
        let [log, meta] = self.keys.segment(self.uploaded.name);
        let meta = store.get(&meta)?.map(|(bytes, _)| SegmentMeta::decode(&bytes, &self.uploaded));
        let Some(Ok(meta)) = meta else { return Ok(None) };
        let mut read = |range| {
            let mut bytes = Vec::new();
            Ok(store.stream(&log, range, &mut |piece| bytes.extend(piece))?.then_some(bytes))
        };
        let rest = self.indexed(&meta.indexes[0], meta.base_offset, meta.bytes);
        find_batch(&mut read, rest, self.offset())
    }

    /// `index` is the content of the index file, and `read_local` reads the log file.
    ///
    /// # Errors
    ///
    /// The store fails.
    pub fn run(
        &self,
        store: &dyn ObjectStore,
        index: &[u8],
        read_local: impl Fn(Range<u64>) -> Option<Vec<u8>>,
    ) -> Result<Likeness, BucketError> {
        let Some(uploaded) = self.uploaded_batch(store)? else { return Ok(Likeness::Unknown) };
        let mut read = |range| Ok(read_local(range));
        let rest = self.indexed(index, self.base_offset, self.log_file_bytes);
        let local = match find_batch(&mut read, rest, self.offset())? {
            None => find_batch(&mut read, 0..self.log_file_bytes, self.offset())?,
            found => found,
        };
        let mark = |header: BatchHeader| (header.base_offset, header.crc);
        Ok(match local.map(mark) {
            Some(local) if local == mark(uploaded) => Likeness::Same,
            Some(_) => Likeness::Different,
            None => Likeness::Unknown,
        })
    }
}
