//! The requests that a broker sends to other nodes for its clients, and the reading of their responses.
//! The shard decides when to send them, and `peers` carries them.

pub(crate) mod broker;
pub(crate) mod controller;
mod producer_ids;

pub use self::producer_ids::ProducerIds;
