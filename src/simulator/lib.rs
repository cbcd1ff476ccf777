//! The simulator. It is empty without the feature `simulation`, which plants bugs in all crates.
#![cfg(feature = "simulation")]

pub mod sim;

use millstream_base::*;
use millstream_broker::*;
use millstream_control::*;
use millstream_storage::*;
use millstream_wire::*;
