//! The threads, sockets, files and clocks around the shards.

pub mod runtime;

use millstream_base::{config, io, metrics, record, trace};
use millstream_broker::{balance, connection, handlers, partitions, peers, replication, shard};
use millstream_control::{consensus, coordinator, metadata};
use millstream_storage::store;
use millstream_wire::{protocol, types};
