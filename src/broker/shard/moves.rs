//! Moves partitions between log directories when the metadata asks for it. The store copies the
//! data, and the controller decides when a move is complete.

use super::Shard;
use super::images::partitions_of;
use crate::controller::Command;
use crate::metadata::Image;
use crate::types::{Now, TopicPartition, Uuid};

impl Shard {
    /// Sets the store's copy rate to this core's share of the configured rate.
    pub(super) fn pace_moves(&mut self) {
        let bytes_per_second = self.parts.settings.storage.moved_bytes_per_second;
        self.parts.store.set_move_rate(bytes_per_second / u64::from(self.parts.shards));
    }

    /// Resumes the moves that a previous run left unfinished.
    pub(super) fn want_moves(&mut self) {
        self.pace_moves();
        for topic in self.parts.image.topics() {
            for (id, state) in partitions_of(topic).zip(&topic.partitions) {
                if self.parts.store.slot(id).is_some() {
                    self.parts.store.want_move(id, state.next_log_directory);
                }
            }
        }
    }

    /// Asks the controller to complete a move, now that the partition is fully copied to `target`.
    pub(super) fn partition_copied(&mut self, now: Now, id: TopicPartition, target: Uuid) {
        let Some(state) = self.parts.image.partition(id) else { return };
        let move_epoch = state.move_epoch;
        let command = Command::EndMove { id, log_directory: target, move_epoch };
        self.route_command(now, None, command);
    }

    /// Completes or cancels the pending move if `image` has decided it.
    pub(super) fn end_move(&mut self, now: Now, image: &Image) {
        let Some((id, target)) = self.parts.store.undecided_move() else { return };
        // If the topic was deleted, the copy is removed with it.
        let Some(state) = image.partition(id) else { return };
        let is_moved = state.log_directory == target;
        let mut directories = image.brokers.values().flat_map(|it| &it.log_directories);
        // Do not check the old directory: if it has failed, the copy is the only data left.
        let is_possible = state.next_log_directory == Some(target)
            && directories.any(|it| it.id == target && it.is_online);
        if is_moved || !is_possible {
            self.parts.store.end_move(is_moved, now);
            self.uncoordinate_lost(now);
        }
    }
}
