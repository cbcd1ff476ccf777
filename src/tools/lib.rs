//! The client side of the commands: a Kafka client, the load generator and record verification.

pub mod client;
pub mod load;
pub mod verdict;
pub mod verification;

use millstream_base::{acl, config, record, spread};
use millstream_security as security;
use millstream_wire::{prng, protocol, types};
