//! The metadata of the cluster, its quorum and its controller.

pub mod consensus;
pub mod controller;
pub mod membership;
pub mod metadata;

use millstream_base::*;
use millstream_wire::*;
