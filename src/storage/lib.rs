//! Partitions on disk.

pub mod log;
pub mod partition;
pub mod store;
pub mod wal;

use millstream_base::*;
use millstream_wire::*;
