//! State machines for the duties that exist once per broker. They run on the first shard, which
//! feeds them inputs and executes their queued outputs in order.

mod boot;
mod cluster;
mod director;
mod journal;
mod member;

use crate::config::BrokerSettings;
use crate::controller::{Candidate, Policy};
use crate::metadata::Topic;
use crate::store::Store;
use crate::types::{NodeId, TopicPartition};

pub(crate) use self::boot::with_replacement_step;
pub use self::boot::{BOOT_DISK, Boot, BootOutput, DIRECTORIES_DISK, EarlierLog, FoundDirectory};
pub use self::cluster::{ClusterNode, Deferred, NodeOutput, NodeRequest, QUORUM_DISK};
pub use self::director::{Director, Proposal};
pub use self::journal::{JOURNAL_DISK, Journal, JournalOutput, JournalStart};
pub use self::member::{MemberOutput, Membership, NodeParts};

/// The name of a file while it is being written.
fn temporary(name: &str) -> String {
    format!("{name}.tmp")
}

/// The name of a partition's directory, as in Kafka.
pub(crate) fn directory_name(topic: &Topic, id: TopicPartition) -> String {
    format!("{}-{}", topic.name, id.partition)
}

/// The policy by which this node places new replicas in its log directories.
pub(crate) fn policy<'a>(
    broker: NodeId,
    settings: &'a BrokerSettings,
    store: &Store,
) -> Policy<'a> {
    let open = store.directories().filter(|it| !settings.is_cordoned(&it.directory.path));
    let candidates = open.map(|it| Candidate {
        id: it.directory.id,
        free_bytes: it.space.map_or(0, |space| space.free_bytes),
        is_full: it.is_full,
    });
    Policy { settings, broker, voters: &[], log_directories: candidates.collect() }
}
