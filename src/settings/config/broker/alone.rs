//! Warnings for replication settings that a standalone broker cannot satisfy.

use crate::config::error::{Notice, SettingError};
use crate::config::reader::Reader;

const NO_TRANSACTIONS: &str =
    "this cluster has only one broker, so transactional producers cannot start: set it to 1";
const NO_SHARING: &str =
    "this cluster has only one broker, so share groups get no records: set it to 1";

/// Replica-count settings, each with the warning that a standalone broker gives for a value above
/// 1.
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
    ("share.coordinator.state.topic.replication.factor", NO_SHARING),
    ("share.coordinator.state.topic.min.isr", NO_SHARING),
    (
        "min.insync.replicas",
        "this cluster has only one broker, so records with acks=all are refused: set it to 1",
    ),
];

/// Adds a warning for each setting that would make client requests fail.
pub(super) fn notices(reader: &Reader<'_>, notices: &mut Vec<Notice>) -> Result<(), SettingError> {
    for (name, problem) in REFUSED {
        if !reader.is_default(name) && reader.whole::<i64>(name)? > 1 {
            notices.push(Notice::Doubtful(reader.refuse(name, (*problem).to_owned())));
        }
    }
    Ok(())
}
