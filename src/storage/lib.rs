//! Partitions on disk.

pub mod log;
pub mod partition;
pub mod store;
pub mod tier;
pub mod wal;

use millstream_base::{formats, io, metrics, planted, record, trace};
use millstream_settings::config;
use millstream_wire::{prng, types};
