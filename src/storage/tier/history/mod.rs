//! Earlier versions of the groups' positions, and the evidence by which a restore chooses one.
//!
//! The bucket orders the events, so no clock is trusted:
//!
//! 1. A coordinator takes its offsets, *then* lists the folder, and writes them under a number above
//!    all listed ones. So once a number is visible, all versions up to it have been taken.
//! 2. A leader sees a number, *then* marks the end of its log. So the results of all versions up to
//!    that number are before the mark.
//! 3. A member of a cluster uses a number only once its metadata is newer than that number
//!    (`barrier.rs`). So a deposed leader vouches for no version with results at its successor.
//! 4. The shard that backs up the metadata marks the list of topics like a partition. So no version
//!    qualifies that may have results in a topic which the backup lacks.
//! 5. A new leader marks its log before it takes a record, and the marks of earlier leader epochs
//!    count only up to that number. Leaders before format 16 lack steps 3 and 4, so a restore that
//!    needs their marks asks the operator.
//!
//! A missing version or mark only makes a restore go further back.

mod barrier;
mod marks;
mod thinning;
mod version;
mod writer;

pub use self::marks::{EndMark, EndMarks, LeaderEnd};
pub use self::version::{HistoryListing, OffsetsVersion, VersionName};
pub use self::writer::{HistoryRound, HistoryWriter};

/// The format version that introduced these objects.
const FORMAT: u32 = 11;
/// The format version that introduced the versions of share groups.
const SHARES_FORMAT: u32 = 16;

#[cfg(test)]
mod tests;
