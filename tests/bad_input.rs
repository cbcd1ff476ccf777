//! Sends invalid input to the real binary over TCP. For any input, the broker must respond or close
//! that connection, keep its memory bounded, and continue to serve other clients.
#![allow(clippy::unwrap_used, unreachable_pub)]

#[path = "bad_input/administration.rs"]
mod administration;
#[path = "bad_input/batches.rs"]
mod batches;
#[path = "bad_input/broker.rs"]
mod broker;
#[path = "bad_input/client.rs"]
mod client;
#[path = "bad_input/crowds.rs"]
mod crowds;
#[path = "bad_input/framing.rs"]
mod framing;
#[path = "bad_input/groups.rs"]
mod groups;
#[path = "bad_input/leaving.rs"]
mod leaving;
#[path = "bad_input/many.rs"]
mod many;
#[path = "bad_input/memory.rs"]
mod memory;
#[path = "bad_input/records.rs"]
mod records;
#[path = "bad_input/requests.rs"]
mod requests;
#[path = "serve/transactional.rs"]
mod transactional;
#[path = "bad_input/transactions.rs"]
mod transactions;
#[allow(dead_code, reason = "tests/serve uses the rest")]
#[path = "serve/wire.rs"]
mod wire;
#[path = "bad_input/words.rs"]
mod words;
