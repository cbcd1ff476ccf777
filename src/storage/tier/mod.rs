//! Tiered storage: the objects in the bucket, and the state machines that upload, read and delete
//! them. Requests to the bucket are data. `docs/tiered-storage.md` has the invariants.

mod adoption;
mod backup;
mod bucket;
mod comparison;
mod envelope;
mod given_up;
mod history;
mod keys;
mod leader;
mod manifest;
mod meta;
mod owner;
mod pages;
mod purge;
mod reader;
mod repair;
mod schemas;
mod segment_walk;
mod survey;
mod upload;
mod uploaded_end;

pub use self::backup::{
    BackedUpOffsets, BackupName, BackupRound, BackupWriter, ClusterBackup, FenceWatch, Heartbeat,
    RestoreFence,
};
pub use self::bucket::{
    BucketDone, BucketError, BucketOp, BucketResult, ChunkedObject, ObjectStore, ObjectVersion,
    ObjectWriter, Precondition, RangeRead, perform,
};
pub use self::comparison::{Likeness, SegmentComparison};
pub use self::given_up::GivenUpRecords;
pub use self::history::{
    EndMark, EndMarks, HistoryListing, HistoryRound, HistoryWriter, LeaderEnd, OffsetsVersion,
    VersionName,
};
pub use self::keys::{ClusterKeys, MANIFEST, PartitionKeys, SegmentName};
pub use self::leader::{TierConflict, TierFacts, TierLeader, TierPermits, TierStep};
pub use self::manifest::{Manifest, RemoteSegment};
pub use self::meta::{CHUNK_BYTES, SegmentMeta};
pub use self::owner::{
    BrokerPlace, BucketOwner, KeeperStep, OwnerDoubt, OwnerFacts, OwnerKeeper, OwnerStamp,
    OwnerStamps, OwnerWatch, silence_of_stopped,
};
pub use self::pages::{
    ManifestDone, ManifestOp, ManifestWork, Page, PageCache, PageLookup, PageName, PagedSegments,
    SegmentSeek,
};
pub use self::purge::{DeletedFolder, PurgeFacts, TopicPurge};
pub use self::reader::{ReaderOutput, RemoteRead, RemoteReader};
pub use self::schemas::{
    SCHEMA_IDS_AFTER, SCHEMA_INDEX, SchemaBackupStep, SchemaBackupWriter, SchemaIndex,
    SchemaLeadership, SchemaLogFacts, SchemaPiece, schema_backup_numbers,
};
pub use self::survey::FolderSurvey;
pub use self::upload::{SegmentSource, SegmentUpload, UploadedSegment, upload};
pub use self::uploaded_end::{EndLookup, EndStep, UploadedEnd};

#[cfg(test)]
mod tests;
