//! Ids, time and Kafka's wire format.

pub mod prng;
pub mod protocol;
pub mod types;
