//! The launcher of brokers and the wire client for all Rust tests that run the `millstream`
//! executable. Functions without a `Result` panic on failure.
//!
//! | variable | effect |
//! |---|---|
//! | `MILLSTREAM_BINARY` | the executable to test, instead of cargo's development build |
//! | `SERVE_OPTIONS` | more options for every broker, separated by spaces |
#![allow(clippy::unwrap_used, clippy::missing_errors_doc)]

pub mod admin;
pub mod broker;
pub mod client;
pub mod command;
pub mod device;
pub mod folder;
pub mod node;
pub mod ports;
pub mod requests;
pub mod waiting;

use std::path::PathBuf;

/// Cargo's directory for the profile of the running test, such as `target/debug`. Cargo gives its
/// paths to test targets at compile time, but not to their libraries.
fn profile_directory() -> PathBuf {
    let test = std::env::current_exe().unwrap();
    test.ancestors().nth(5).expect("tests are in PROFILE/build/PACKAGE/HASH/out").to_owned()
}
