//! Clients that write and read transactions. They share their topics with all other clients.

mod courier;
mod cursor;
mod plans;
mod reader;
mod requests;
mod writer;

use self::courier::Courier;
use self::reader::CommittedReader;
use self::writer::{ProducerRole, TransactionWriter};
use super::{Client, TOPICS};
use crate::model::Model;
use crate::prng::Prng;
use crate::protocol::ErrorCode;

const IDS: [&str; 4] = ["copier", "anna", "bert", "cleo"];
/// The topic whose partition 0 is read by copiers (consume-transform-produce clients).
/// Transactional clients commit offsets only for that partition.
pub(crate) const INPUT: &str = TOPICS[1];
/// The topic to which copiers (consume-transform-produce clients) write.
const OUTPUT: &str = TOPICS[0];
/// The longest transaction timeout that a producer chooses.
pub(crate) const TIMEOUT_MILLIS_MAX: u64 = 400;
const MILLISECOND: u64 = 1_000_000;

/// Returns true on success and false on a retriable error. Fails on any other error.
pub(super) fn succeeded(api: &str, error: i16) -> Result<bool, String> {
    match ErrorCode::from_code(error) {
        Some(ErrorCode::None) => Ok(true),
        Some(code) if code.is_retriable() => Ok(false),
        other => Err(format!("{api} got {other:?} ({error})")),
    }
}

/// The transactional clients of a run, numbered from `first` on.
pub(crate) fn transactional_clients(model: &mut Model, first: u32, prng: &mut Prng) -> Vec<Client> {
    let mut clients = Vec::new();
    for id in &IDS[..2 + prng.below(3) as usize] {
        model.transactions.id(id);
        for is_rival in [false, true] {
            if !is_rival || prng.percent(40) {
                let role = ProducerRole { id, copies: *id == IDS[0], is_rival };
                let number = first + clients.len() as u32;
                clients.push(Client::scripted(TransactionWriter::new(number, role, prng)));
            }
        }
    }
    clients.push(Client::scripted(Courier::default()));
    clients.push(Client::scripted(CommittedReader::default()));
    clients
}
