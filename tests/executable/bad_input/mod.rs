//! Sends invalid input to the real binary over TCP. For any input, the broker must respond or close
//! that connection, keep its memory bounded, and continue to serve other clients.

mod administration;
mod batches;
mod crowds;
mod framing;
mod groups;
mod leaving;
mod many;
mod memory;
mod records;
mod requests;
mod shares;
mod target;
mod transactions;
mod words;
