//! Requests to the bucket and their results, as data, and the interface of the stores that carry
//! them out.

use core::fmt;
use core::ops::Range;
use std::sync::Arc;

use super::{
    Likeness, ManifestDone, ManifestOp, SegmentComparison, SegmentUpload, UploadedSegment,
};
use crate::io::MemoryRange;
use crate::log::Parts;
use crate::record::crc32c;
use crate::types::Offset;

/// Identifies one content of an object, as an ETag does.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObjectVersion(pub String);

/// The condition under which a write takes effect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Precondition {
    None,
    Absent,
    Unchanged(ObjectVersion),
}

/// A segment's object, with the checksums of the chunks in which it is downloaded.
#[derive(PartialEq, Eq, Debug)]
pub struct ChunkedObject {
    pub key: String,
    pub bytes: u64,
    /// Not 0.
    pub chunk_bytes: u64,
    /// One for each chunk.
    pub crcs: Vec<u32>,
}

impl ChunkedObject {
    /// The indexes of the chunks that hold `range`.
    pub fn chunks_of(&self, range: &Range<u64>) -> Range<usize> {
        let end = range.end.min(self.bytes).div_ceil(self.chunk_bytes);
        (range.start / self.chunk_bytes) as usize..end as usize
    }

    pub fn range_of(&self, chunk: usize) -> Range<u64> {
        let start = chunk as u64 * self.chunk_bytes;
        start..self.bytes.min(start + self.chunk_bytes)
    }

    /// Downloads consecutive chunks with one request. `take` gets each of them once, in order and as
    /// it arrives, or an error if the store fails or the object is missing or damaged.
    pub fn download(
        &self,
        store: &dyn ObjectStore,
        mut chunks: Range<usize>,
        take: &mut dyn FnMut(usize, Result<Vec<u8>, BucketError>),
    ) {
        let range = self.range_of(chunks.start).start..self.range_of(chunks.end - 1).end;
        let mut pending = Vec::new();
        let result = store.stream(&self.key, range, &mut |piece| {
            match pending.is_empty() || chunks.is_empty() {
                true => pending = piece,
                false => pending.extend(piece),
            }
            while !chunks.is_empty() {
                let Range { start, end } = self.range_of(chunks.start);
                if (pending.len() as u64) < end - start {
                    break;
                }
                let rest = pending.split_off((end - start) as usize);
                let (chunk, bytes) = (chunks.start, core::mem::replace(&mut pending, rest));
                let is_intact = crc32c(&bytes) == self.crcs[chunk];
                take(chunk, is_intact.then_some(bytes).ok_or_else(|| self.damage(chunk)));
                chunks.start += 1;
            }
        });
        for chunk in chunks {
            take(
                chunk,
                Err(match &result {
                    Ok(true) => self.damage(chunk),
                    Ok(false) => BucketError::Failed(format!("the object {} is missing", self.key)),
                    Err(error) => error.clone(),
                }),
            );
        }
    }

    fn damage(&self, chunk: usize) -> BucketError {
        let (key, Range { start, end }) = (&self.key, self.range_of(chunk));
        BucketError::Failed(format!(
            "the object {key} is damaged between the bytes {start} and {end}"
        ))
    }
}

/// A read of an object through the cache.
#[derive(Debug)]
pub struct RangeRead {
    pub object: Arc<ChunkedObject>,
    /// Within the object, and not empty.
    pub ranges: Vec<Range<u64>>,
    /// If set, there is one range, and the result is [`BucketDone::Bytes`]. Otherwise it is
    /// [`BucketDone::Parts`], and the following chunks are read ahead.
    pub is_for_search: bool,
    /// The object in which reading ahead continues.
    pub next: Option<Arc<ChunkedObject>>,
    pub bytes_per_second: u64,
}

/// A request to the bucket. Keys are relative to the configured prefix. A request that fails may
/// still take effect, even much later.
#[derive(Debug)]
pub enum BucketOp {
    /// Reads a whole object; completes with [`BucketDone::Object`].
    Get {
        key: String,
    },
    /// Writes a whole object; completes with [`BucketDone::Written`].
    Put {
        key: String,
        bytes: Vec<u8>,
        precondition: Precondition,
    },
    /// Completes with [`BucketDone::Names`]. The folder ends with a slash.
    List {
        folder: String,
    },
    /// Missing keys are no error.
    Delete {
        keys: Vec<String>,
    },
    /// Completes with [`BucketDone::Uploaded`].
    Upload(Box<SegmentUpload>),
    Read(Box<RangeRead>),
    /// Completes with [`BucketDone::Compared`].
    Compare(Box<SegmentComparison>),
    /// Completes with [`BucketDone::Manifest`].
    Manifest(Box<ManifestOp>),
}

impl BucketOp {
    pub fn is_change(&self) -> bool {
        match self {
            Self::Get { .. } | Self::List { .. } | Self::Read(_) | Self::Compare(_) => false,
            Self::Put { .. } | Self::Delete { .. } | Self::Upload(_) => true,
            Self::Manifest(op) => op.is_change(),
        }
    }
}

#[derive(Debug)]
pub enum BucketDone {
    Done,
    /// `None` if the object does not exist.
    Object(Option<(Vec<u8>, ObjectVersion)>),
    Written(ObjectVersion),
    /// The objects and folders directly in a folder. The names of folders end with a slash.
    Names(Vec<String>),
    Uploaded(Box<UploadedSegment>),
    Compared(Likeness),
    Bytes(MemoryRange),
    /// The bytes of each range.
    Parts(Vec<Parts>),
    Manifest(Box<ManifestDone>),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum BucketError {
    /// The precondition does not hold. After a retry, the write's own first attempt may be the cause.
    Conflict,
    /// The file of an upload is damaged or unreadable at this offset, or soon after it.
    LocalDamage(Offset, String),
    /// Any other failure, described for the operator.
    Failed(String),
}

impl fmt::Display for BucketError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Conflict => f.write_str("another writer has changed the object"),
            Self::LocalDamage(_, problem) | Self::Failed(problem) => f.write_str(problem),
        }
    }
}

pub type BucketResult = Result<BucketDone, BucketError>;

/// An object store, real or simulated. Its calls block, so no shard makes them.
#[expect(clippy::missing_errors_doc, reason = "each call fails if the store does")]
pub trait ObjectStore {
    /// Returns `None` if the object does not exist.
    fn get(&self, key: &str) -> Result<Option<(Vec<u8>, ObjectVersion)>, BucketError>;

    /// Reads a range in pieces, best of [`CHUNK_BYTES`](super::CHUNK_BYTES). Returns whether the object exists.
    fn stream(
        &self,
        key: &str,
        range: Range<u64>,
        take: &mut dyn FnMut(Vec<u8>),
    ) -> Result<bool, BucketError>;

    fn put(
        &self,
        key: &str,
        bytes: Vec<u8>,
        precondition: Precondition,
    ) -> Result<ObjectVersion, BucketError>;

    /// Begins a large object under a key that was never used.
    fn create(&self, key: &str) -> Result<Box<dyn ObjectWriter + '_>, BucketError>;

    /// See [`BucketDone::Names`].
    fn list(&self, folder: &str) -> Result<Vec<String>, BucketError>;

    fn delete(&self, keys: &[String]) -> Result<(), BucketError>;
}

/// Writes a large object. Dropping the writer abandons the object.
#[expect(clippy::missing_errors_doc, reason = "each call fails if the store does")]
pub trait ObjectWriter {
    fn write(&mut self, bytes: &[u8]) -> Result<(), BucketError>;

    /// Makes the object durable.
    fn finish(self: Box<Self>) -> Result<(), BucketError>;
}

/// Carries out a request that needs only the store.
///
/// # Errors
///
/// The store fails.
///
/// # Panics
///
/// For an upload, a read or a comparison, which also need the disk.
pub fn perform(store: &dyn ObjectStore, op: BucketOp) -> BucketResult {
    match op {
        BucketOp::Get { key } => store.get(&key).map(BucketDone::Object),
        BucketOp::Put { key, bytes, precondition } => {
            store.put(&key, bytes, precondition).map(BucketDone::Written)
        }
        BucketOp::List { folder } => store.list(&folder).map(BucketDone::Names),
        BucketOp::Delete { keys } => store.delete(&keys).map(|()| BucketDone::Done),
        BucketOp::Manifest(op) => op.run(store).map(|it| BucketDone::Manifest(Box::new(it))),
        BucketOp::Upload(_) | BucketOp::Read(_) | BucketOp::Compare(_) => {
            unreachable!("{op:?} needs the disk")
        }
    }
}
