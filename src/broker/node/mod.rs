//! The duties that a broker has once, as state machines. The first shard hosts them: it gives them
//! inputs, and carries out the outputs that each one queues, in their order.

mod journal;

pub use self::journal::{JOURNAL_DISK, Journal, JournalOutput, JournalStart};
pub(crate) use self::journal::{METADATA, snapshot_index};

/// The name of a file while it is being written.
pub(crate) fn temporary(name: &str) -> String {
    format!("{name}.tmp")
}
