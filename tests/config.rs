//! Tests of settings: comparisons with the output of Kafka 4.3.1 (`tests/config/kafka-4.3.1`,
//! written by `tests/config/generate`), and the messages that users see.

#![allow(clippy::unwrap_used, unreachable_pub)]

#[path = "config/cluster.rs"]
mod cluster;
#[path = "config/described.rs"]
mod described;
#[path = "config/effects.rs"]
mod effects;
#[path = "config/facts.rs"]
mod facts;
#[path = "config/generated.rs"]
mod generated;
#[path = "config/promised.rs"]
mod promised;
#[path = "config/property_files.rs"]
mod property_files;
#[path = "config/providers.rs"]
mod providers;
#[path = "config/start.rs"]
mod start;
#[path = "config/tables.rs"]
mod tables;
#[path = "config/topics.rs"]
mod topics;
#[path = "config/verdicts.rs"]
mod verdicts;
