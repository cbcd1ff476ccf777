//! Protects local replicas that the cluster's metadata has lost.
//!
//! Controllers that were restored from a backup or recovered lack the newest topics, partitions and
//! reassignments, and in their snapshot such a loss looks the same as a deletion. A replica is
//! therefore deleted only if this node has replayed the record that removes it. Otherwise its files
//! are kept, and it is called a stray.
//!
//! That takes two entries in the journal. The first marks the replica as a stray, and its shard
//! seals the log. The second removes the replica; because of the mark, its directory is renamed
//! rather than deleted, even after a crash.

use crate::metadata::{Image, Loader, MetadataRecord};
use crate::types::{NodeId, TopicPartition, Uuid};

/// Maximum number of stray marks per journal entry. Keeps the entry far below its size limit.
const MARKS_PER_ENTRY_MAX: usize = 10_000;

/// Returns the local replicas that are missing from the cluster's metadata although no replayed
/// record removed them, in ascending order. `previous` is the cluster image that `local` was last
/// updated from, if any since startup.
pub fn forgotten_replicas(
    node: NodeId,
    local: &Image,
    loader: &Loader,
    previous: Option<&Image>,
) -> Vec<TopicPartition> {
    let cluster = &**loader.image();
    let suspects = previous.unwrap_or(local).topics_changed_from(previous.and(Some(cluster)));
    let states = suspects.iter().filter_map(|it| local.topic(it.id)).flat_map(|it| it.states());
    let forgotten = states.filter(|(id, state)| {
        state.log_directory != Uuid::ZERO
            && cluster.partition(*id).is_none_or(|decided| !decided.replicas.contains(&node))
            && !loader.has_removed(*id, node, state.partition_epoch)
    });
    let mut forgotten: Vec<_> = forgotten.map(|(id, _)| id).collect();
    forgotten.sort_unstable();
    forgotten
}

/// Returns the records that mark the `forgotten` replicas as strays, and that unmark replicas which
/// the cluster knows again.
///
/// `term` identifies the current run of this node. Marks from earlier runs are removed only if
/// `are_earlier_done`, which means that no directory or write-ahead log holds data of their
/// replicas any more.
pub fn stray_marks(
    local: &Image,
    forgotten: &[TopicPartition],
    term: u64,
    are_earlier_done: bool,
) -> Vec<MetadataRecord> {
    let generation = |id| local.partition(id).map(|state| state.replica_generation);
    let new = forgotten.iter().filter_map(|id| {
        let mark = Some((term, generation(*id)?));
        (local.stray_mark(*id) != mark).then(|| Image::stray_mark_record(*id, mark))
    });
    let obsolete = local.stray_marks().filter(|&(id, (marked_in, marked))| {
        let is_over =
            if marked_in == term { generation(id) == Some(marked) } else { are_earlier_done };
        is_over && forgotten.binary_search(&id).is_err()
    });
    let obsolete = obsolete.map(|(id, _)| Image::stray_mark_record(id, None));
    new.chain(obsolete).take(MARKS_PER_ENTRY_MAX).collect()
}

#[cfg(test)]
mod tests;
