//! Settings for several brokers, with which one broker alone refuses what clients ask for.

use crate::config::error::{Notice, SettingError};
use crate::config::reader::Reader;

const NO_TRANSACTIONS: &str =
    "this cluster has only one broker, so transactional producers cannot start: set it to 1";

/// Settings that count replicas, and what one broker refuses where they are above 1.
const REFUSED: &[(&str, &str)] = &[
    (
        "default.replication.factor",
        "this cluster has only one broker, so no topic is created on demand, nor without a \
         replication factor of its own: set it to 1",
    ),
    (
        "offsets.topic.replication.factor",
        "this cluster has only one broker, so consumer groups cannot join or commit: set it to 1",
    ),
    ("transaction.state.log.replication.factor", NO_TRANSACTIONS),
    ("transaction.state.log.min.isr", NO_TRANSACTIONS),
    (
        "min.insync.replicas",
        "this cluster has only one broker, so records with acks=all are refused: set it to 1",
    ),
];

/// Says what clients would be refused, and the remedy.
pub(super) fn notices(reader: &Reader<'_>, notices: &mut Vec<Notice>) -> Result<(), SettingError> {
    for (name, problem) in REFUSED {
        if !reader.is_default(name) && reader.whole::<i64>(name)? > 1 {
            notices.push(Notice::Doubtful(reader.refuse(name, (*problem).to_owned())));
        }
    }
    Ok(())
}
