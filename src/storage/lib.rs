//! Partitions on disk.

pub mod log;
pub mod partition;
pub mod store;
pub mod wal;

use millstream_base::{config, formats, io, metrics, planted, record, trace};
#[cfg(test)]
use millstream_wire::prng;
use millstream_wire::types;
