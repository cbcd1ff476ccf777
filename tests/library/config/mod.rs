//! Tests of settings: comparisons with the output of Kafka 4.3.1 (`tests/config/kafka-4.3.1`,
//! written by `tests/config/generate`), and the messages that users see.

mod cluster;
mod described;
mod effects;
mod facts;
mod generated;
mod promised;
mod property_files;
mod providers;
mod security;
mod start;
mod tables;
mod topics;
mod verdicts;
