//! Decides what a mirror copies from another cluster, and when a partition must stop. Performs no
//! I/O; `shard/replica_host/mirroring` hosts these machines.

pub mod catalog;
pub mod copy;
pub mod offsets;
pub mod outbox;
mod report;
pub mod rounds;

pub use self::report::{CopyReport, MirrorReport};
