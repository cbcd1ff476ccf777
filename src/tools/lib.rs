//! The client side of the commands: a Kafka client, the load generator and record verification.

pub mod client;
pub mod load;
pub mod verdict;
pub mod verification;

use millstream_base::{acl, record, spread};
use millstream_security as security;
use millstream_settings::config;
use millstream_wire::{prng, protocol, types};
