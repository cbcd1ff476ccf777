//! Background work on partitions, one machine for each kind.
//!
//! A job borrows the table and the output, and marks its partition with a claim. It never touches a
//! write-ahead log or another job: it returns or queues its needs, and the store routes them.

pub(super) mod compaction;
pub(super) mod deletion;
pub(super) mod moves;
pub(super) mod rate;
pub(super) mod removal;
pub(super) mod retention;
pub(super) mod scrubbing;
pub(super) mod transfers;
pub(super) mod truncation;
