//! Clients that write and read transactions. They share their topics with all other clients.

mod courier;
mod cursor;
mod plans;
mod reader;
mod requests;
mod writer;

pub(in crate::sim) use self::courier::Courier;
pub(in crate::sim) use self::reader::CommittedReader;
pub(in crate::sim) use self::writer::{ProducerRole, TransactionWriter};

use super::TOPICS;
use crate::protocol::ErrorCode;

/// Copiers read partition 0 of this topic, and all offsets are committed for that partition.
pub(in crate::sim) const INPUT: &str = TOPICS[1];
/// The topic to which copiers write.
const OUTPUT: &str = TOPICS[0];
/// The longest transaction timeout that a producer chooses.
pub(in crate::sim) const TIMEOUT_MILLIS_MAX: u64 = 400;
const MILLISECOND: u64 = 1_000_000;

/// Whether a request has succeeded; an error if it cannot be retried either.
fn succeeded(api: &str, error: i16) -> Result<bool, String> {
    match ErrorCode::from_code(error) {
        Some(ErrorCode::None) => Ok(true),
        Some(code) if code.is_retriable() => Ok(false),
        other => Err(format!("{api} got {other:?} ({error})")),
    }
}
