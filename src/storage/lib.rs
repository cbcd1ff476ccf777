//! Partitions on disk.

pub mod log;
pub mod partition;
pub mod store;
pub mod tier;
pub mod wal;

use millstream_base::{config, formats, io, metrics, planted, record, trace};
use millstream_wire::{prng, types};
