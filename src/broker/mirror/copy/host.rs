//! The terms of a copy, and the operations that a [`MirrorCopier`](super::MirrorCopier) needs.

use core::time::Duration;
use std::sync::Arc;

use crate::controller::MirrorChange;
use crate::peers::ReceivedFrame;
use crate::protocol::{Call, CallFailure};
use crate::record::BatchHeader;
use crate::store::AppendError;
use crate::types::{LeaderEpoch, NodeId, Offset, Timestamp, TopicPartition, Uuid};

use super::{BatchComparison, SourceBatches};

#[derive(Clone, Copy, Debug)]
pub struct CopyTerms {
    pub bytes_per_second: Option<u64>,
    pub truncation_wait: Duration,
    /// Set if the operator lets a copy follow a log start that has passed its end.
    pub skips_gaps: bool,
    /// The interval of ListOffsets for partitions whose offsets no fetch reports.
    pub watch_interval: Duration,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CopiedTopic {
    pub name: Arc<str>,
    /// Zero if the source has no topic ids.
    pub source_id: Uuid,
    pub since: Timestamp,
    /// `delete.retention.ms` of a compacted topic.
    pub tombstones_last: Option<Duration>,
}

/// The ends of the names that Kafka Streams gives its repartition topics. The others belong to joins
/// by a foreign key, and have a number before `-topic` if the join has no name.
const REPARTITION_ENDS: [&str; 3] =
    ["-repartition", "-subscription-registration-topic", "-subscription-response-topic"];
const UNNAMED_JOIN: &str = "-KTABLE-FK-JOIN-SUBSCRIPTION-";

impl CopiedTopic {
    /// Whether this is a repartition topic. Its application deletes the records that it has
    /// processed, so deleted records are no loss.
    pub(super) fn is_purged_once_consumed(&self) -> bool {
        let name = &*self.name;
        self.tombstones_last.is_none()
            && (REPARTITION_ENDS.iter().any(|it| name.ends_with(it))
                || name.contains(UNNAMED_JOIN) && name.ends_with("-topic"))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CopyTask {
    Copy,
    /// Paused or stopped: only the source's offsets are read.
    Watch,
    Switch {
        is_reported: bool,
    },
    Idle,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct LocalLog {
    pub start: Offset,
    pub end: Offset,
    pub high_watermark: Offset,
    pub durable_end: Offset,
    /// The leader epoch of the last batch.
    pub last_epoch: Option<LeaderEpoch>,
    pub open_transactions: usize,
    /// Set while batches are queued, or the partition changes its shard or its disk.
    pub is_busy: bool,
    /// The reason why the log refuses batches.
    pub obstacle: Option<&'static str>,
}

/// Each kind has its own connection to a broker of the source, but surveys use that of checks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CallKind {
    /// A Metadata request, for the address with this index.
    Locate(usize),
    Check(NodeId),
    /// A request about groups.
    Survey(NodeId),
    Fetch(NodeId, FetchClass),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FetchClass {
    /// Partitions near the source's end. They share a fetch session.
    Live,
    CatchUp,
}

pub type SourceResult = Result<ReceivedFrame, CallFailure>;

/// The result of [`CopyHost::inspect`].
#[derive(Debug)]
pub enum Inspection {
    Header(BatchHeader),
    Compared(BatchComparison),
    /// Returns the batches of the source, if the inspection had any.
    Unreadable(Option<SourceBatches>),
}

/// No method calls the copier. Tokens are unique, and never 0.
pub trait CopyHost {
    /// `None` while the partition's directory is offline.
    fn log(&self, id: TopicPartition) -> Option<LocalLog>;

    /// Appends whole batches.
    ///
    /// # Errors
    ///
    /// A batch was refused, and so were all later ones.
    fn append(
        &mut self,
        id: TopicPartition,
        batches: &[u8],
        response_bytes: usize,
    ) -> Result<(), AppendError>;

    /// Moves the end of an empty log.
    fn begin_at(&mut self, id: TopicPartition, offset: Offset);

    /// Returns whether the log starts at `start` now.
    fn follow_start(&mut self, id: TopicPartition, start: Offset) -> bool;

    /// Asks the controller to skip the producer ids that the partition knows, unless it has. Returns
    /// whether the reset, which forgets them, may be appended.
    fn skip_producer_ids(&mut self, id: TopicPartition) -> bool;

    /// Returns the offset after the reset, once that is appended.
    ///
    /// # Errors
    ///
    /// The log has refused the reset or a marker.
    fn end_copy(&mut self, id: TopicPartition) -> Result<Option<Offset>, AppendError>;

    /// Reads the header of the local batch at `offset`, or compares the log from there with `theirs`.
    fn inspect(&mut self, id: TopicPartition, offset: Offset, theirs: Option<SourceBatches>)
    -> u64;

    /// The numbers of the source's bootstrap servers, which come first, and of all its addresses.
    fn addresses(&self) -> (usize, usize);

    /// Returns `None` if the broker has no address. The response may be read into `buffer`.
    fn call(&mut self, kind: CallKind, call: Call, buffer: Vec<u8>) -> Option<u64>;

    fn request(&mut self, change: MirrorChange);

    fn warn(&mut self, problem: String);
}
