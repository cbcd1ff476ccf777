//! A shard, and the requests that it serves.

pub mod balance;
pub mod calls;
pub mod connection;
pub mod handlers;
pub mod node;
pub mod partitions;
pub mod peers;
pub mod replication;
pub mod shard;

use millstream_base::*;
use millstream_control::*;
use millstream_storage::*;
use millstream_wire::*;
