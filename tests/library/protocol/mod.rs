//! Tests the wire format against Kafka's own classes, Kafka's own definitions, another codec, and
//! hostile input.

#[path = "../../../schema/compile/mod.rs"]
mod compile;
mod compiler;
mod definitions;
mod hostile;
mod judged;
mod oracle;
mod second_opinion;
