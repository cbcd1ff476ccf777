//! Tests the wire format against Kafka's own classes, Kafka's own definitions, another codec, and
//! hostile input.
#![allow(clippy::unwrap_used, unreachable_pub)]

#[path = "protocol/allocations.rs"]
mod allocations;
#[path = "../schema/compile/mod.rs"]
mod compile;
#[path = "protocol/compiler.rs"]
mod compiler;
#[path = "protocol/definitions.rs"]
mod definitions;
#[path = "protocol/hostile.rs"]
mod hostile;
#[path = "protocol/judged.rs"]
mod judged;
#[path = "protocol/oracle.rs"]
mod oracle;
#[path = "protocol/second_opinion.rs"]
mod second_opinion;
