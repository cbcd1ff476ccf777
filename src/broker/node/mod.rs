//! The duties that a broker has once, as state machines. The first shard hosts them: it gives them
//! inputs, and carries out the outputs that each one queues, in their order.

mod boot;
mod journal;

use crate::metadata::Topic;
use crate::types::TopicPartition;

pub(crate) use self::boot::with_replacement_step;
pub use self::boot::{BOOT_DISK, Boot, BootOutput, DIRECTORIES_DISK, FoundDirectory};
pub use self::journal::{JOURNAL_DISK, Journal, JournalOutput, JournalStart};

/// The name of a file while it is being written.
fn temporary(name: &str) -> String {
    format!("{name}.tmp")
}

/// The name of a partition's directory, as in Kafka.
pub(crate) fn directory_name(topic: &Topic, id: TopicPartition) -> String {
    format!("{}-{}", topic.name, id.partition)
}
