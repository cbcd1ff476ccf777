//! The fuzz target for objects in the bucket of tiered storage.

use millstream::io::MemoryRange;
use millstream::log::{Read, ReadEnd, ReadLimits, TimestampSearch, TimestampTarget};
use millstream::record::crc32c;
use millstream::store::LogQuery;
use millstream::tier::{
    BackedUpOffsets, BucketDone, BucketError, BucketOp, ClusterBackup, ClusterKeys, EndMarks,
    Heartbeat, Manifest, ObjectVersion, OffsetsVersion, Page, ReaderOutput, RemoteRead,
    RemoteReader, RemoteSegment, RestoreFence, SchemaIndex, SchemaPiece, SegmentMeta, SegmentName,
};
use millstream::types::{LeaderEpoch, Offset, Timestamp, TopicPartition, Uuid};

/// The segment that a `.meta` object has to describe.
pub const SEGMENT: RemoteSegment = RemoteSegment {
    name: SegmentName { base_offset: Offset::ZERO, leader_epoch: LeaderEpoch::new(0), random: 0 },
    end_offset: Offset::new(1000),
    bytes: 100_000,
    first_timestamp: Timestamp::new(0),
    largest_timestamp: Timestamp::new(1000),
    uploaded_at: Timestamp::new(0),
};

/// Decodes the input as each kind of object, with a correct checksum. Returns whether it is one.
pub fn objects(data: &[u8]) -> bool {
    let Some(body) = data.get(4..) else { return false };
    let object = [&crc32c(body).to_le_bytes(), body].concat();
    if SegmentMeta::decode(&object, &SEGMENT).is_ok() {
        let end = ReadEnd { offset: SEGMENT.end_offset, place: None };
        let limits = ReadLimits { offset: Offset::new(500), end, bytes_max: 99, first_whole: true };
        let target = TimestampTarget::since(Timestamp::new(500));
        read(&object, LogQuery::Read(Read::with_aborted(limits)));
        read(&object, LogQuery::Search(TimestampSearch::new(target)));
        return true;
    }
    let manifest = Manifest::decode(&object).map(|it| (it.bytes(), it.names(), it.encode()));
    manifest.is_ok()
        || millstream::tier::BucketOwner::decode(&object).is_ok()
        || Page::decode(&object).map(|it| assert_eq!(Page::decode(&it.encode()), Ok(it))).is_ok()
        || Heartbeat::decode(&object).is_ok()
        || RestoreFence::decode(&object).map(|it| RestoreFence::beyond(it.0)).is_ok()
        || ClusterBackup::decode(&object).is_ok()
        || SchemaIndex::decode(&object).is_ok()
        || SchemaPiece::decode(&object, &mut |_| {}).is_ok()
        || EndMarks::decode(&object).is_ok()
        || OffsetsVersion::decode(&object).is_ok()
        || BackedUpOffsets::decode_all(&object).is_ok()
}

/// Runs a query by the indexes of `meta`, on a segment whose bytes repeat those of `meta`.
fn read(meta: &[u8], query: LogQuery) {
    let keys = ClusterKeys(Uuid::ZERO).partition(TopicPartition::default());
    let (segment, log_start, bytes_per_second) = (SEGMENT, Offset::ZERO, 1);
    let mut reader = RemoteReader::default();
    let read = RemoteRead {
        views_bytes_max: 4 << 20,
        keys,
        segment,
        next: None,
        log_start,
        query,
        bytes_per_second,
    };
    reader.start(0, Box::new(read));
    while let ReaderOutput::Ask(number, op) = reader.outputs.pop_front().expect("each read ends") {
        let result = match op {
            BucketOp::Read(read) if read.is_for_search => {
                let range = &read.ranges[0];
                assert!(!range.is_empty() && range.end <= SEGMENT.bytes, "{range:?}");
                let bytes = meta.repeat(1 + (range.end - range.start) as usize / meta.len());
                let bytes = &bytes[..(range.end - range.start) as usize];
                Ok(BucketDone::Bytes(MemoryRange::copy_of(bytes)))
            }
            BucketOp::Read(_) => Err(BucketError::Conflict),
            _ => Ok(BucketDone::Object(Some((meta.to_vec(), ObjectVersion(String::new()))))),
        };
        reader.completed(number, result);
    }
}
