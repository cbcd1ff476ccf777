//! The simulator. It is empty without the feature `simulation`, which plants bugs in all crates.
#![cfg(feature = "simulation")]

pub mod sim;

use millstream_base::{config, io, planted, record, trace};
use millstream_broker::{balance, connection, handlers, partitions, peers, shard};
use millstream_control::{consensus, metadata};
use millstream_storage::{log, partition, store, wal};
use millstream_wire::{prng, protocol, types};
