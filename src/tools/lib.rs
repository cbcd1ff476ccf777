//! The client side: what the commands use to talk to a cluster.

pub mod client;
pub mod load;
pub mod verification;

use millstream_base::*;
use millstream_wire::*;
