//! Record batches, ACLs, metrics and I/O types.

pub mod acl;
pub mod audit;
pub mod formats;
pub mod io;
pub mod metrics;
pub mod planted;
pub mod quota;
pub mod record;
pub mod spread;
pub mod trace;

use millstream_wire::{prng, protocol, types};
