//! Tests that run the `millstream` executable, as a broker and as its commands.
#![allow(clippy::unwrap_used, unreachable_pub)]

mod bad_input;
mod cli;
mod migration;
mod mirror;
mod packaging;
mod registry;
mod security;
mod serve;
mod transactional;
