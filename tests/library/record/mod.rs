//! Tests of record batches against Kafka's own classes, and of their memory use.

mod allocation;
mod describe;
mod kafka;
