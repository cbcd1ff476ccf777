//! The threads, sockets, files and clocks around the shards.

pub mod runtime;

use millstream_base::*;
use millstream_broker::*;
use millstream_control::*;
use millstream_storage::*;
use millstream_wire::*;
