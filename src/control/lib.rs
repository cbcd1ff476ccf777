//! The state machines that decide: the metadata with its quorum and controller, and the coordinators.

pub mod consensus;
pub mod controller;
pub mod coordinator;
pub mod membership;
pub mod metadata;

use millstream_base::*;
use millstream_wire::*;
