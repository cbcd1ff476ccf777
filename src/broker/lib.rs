//! A shard, and the requests that it serves.

pub mod balance;
pub mod calls;
pub mod connection;
pub mod gate;
mod handlers;
pub mod mirror;
pub mod node;
pub mod partitions;
pub mod peers;
pub mod replication;
pub mod request;
pub mod shard;

use millstream_base::{acl, audit, formats, io, metrics, planted, quota, record, trace};
use millstream_control::{consensus, controller, coordinator, membership, metadata, secrets};
use millstream_settings::config;
use millstream_storage::{log, partition, store, tier, wal};
use millstream_wire::{prng, protocol, types};
