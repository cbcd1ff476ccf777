//! Tests of the library's modules, without a broker process.
#![allow(clippy::unwrap_used, unreachable_pub)]

mod allocations;
mod config;
mod dead_letters;
mod groups;
mod manual;
mod offset_history;
mod protocol;
mod record;
mod schemas;
mod shard;
mod share_partition;
mod transaction_coordinator;
