//! Tests of record batches against Kafka's own classes, and of their memory use.

#[path = "record/allocation.rs"]
mod allocation;
#[path = "record/describe.rs"]
mod describe;
#[path = "record/kafka.rs"]
mod kafka;
