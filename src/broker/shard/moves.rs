//! Moves partitions between log directories when the metadata asks for it. The store copies the
//! data, and the controller decides when a move is complete.

use super::images::partitions_of;
use crate::controller::Command;
use crate::metadata::Image;
use crate::partitions::ShardView;
use crate::store::Store;
use crate::types::{Now, TopicPartition, Uuid};

pub(super) fn pace(view: &ShardView, store: &mut Store) {
    store.set_move_rate(view.settings.storage.moved_bytes_per_second);
}

/// Resumes the moves that a previous run left unfinished.
pub(super) fn resume(view: &ShardView, store: &mut Store) {
    pace(view, store);
    for topic in view.image.topics() {
        for (id, state) in partitions_of(topic).zip(&topic.partitions) {
            if store.slot(id).is_some() {
                store.want_move(id, state.next_log_directory);
            }
        }
    }
}

/// The command that completes a move, once the partition is fully copied to `target`.
pub(super) fn completion(image: &Image, id: TopicPartition, target: Uuid) -> Option<Command> {
    let move_epoch = image.partition(id)?.move_epoch;
    Some(Command::EndMove { id, log_directory: target, move_epoch })
}

/// Completes or cancels the pending move if `image` has decided it. Returns whether it has.
pub(super) fn end_if_decided(now: Now, store: &mut Store, image: &Image) -> bool {
    let Some((id, target)) = store.undecided_move() else { return false };
    // The topic was deleted. Nothing is left to do: the deletion also removes the copy.
    let Some(state) = image.partition(id) else { return false };
    let is_moved = state.log_directory == target;
    let mut directories = image.brokers.values().flat_map(|it| &it.log_directories);
    // Only the target directory must be online. If the source directory has failed, the move must
    // go on, because the copy is the only data left.
    let is_possible = state.next_log_directory == Some(target)
        && directories.any(|it| it.id == target && it.is_online);
    let is_decided = is_moved || !is_possible;
    if is_decided {
        store.end_move(is_moved, now);
    }
    is_decided
}
