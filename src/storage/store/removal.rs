//! Deletes partitions. Once a partition has no writes in flight, its directory is durably renamed
//! to free the name, and then removed.

use slab::Slab;

use super::{AppendError, Owner, STRAY_SUFFIX, Store, StoreEvent, StoreFault};
use crate::io::{DiskError, DiskOp, DiskQueue, DiskResult, FileName};
use crate::partition::Partition;
use crate::trace::Event;
use crate::types::{Lsn, Now, TopicPartition, Uuid};

/// Suffix of a deleted partition's directory until the directory is removed, as in
/// `TOPIC-N.ID-delete`.
pub const DELETED_SUFFIX: &str = "-delete";

/// The longest file name that file systems accept.
const NAME_BYTES_MAX: usize = 255;

const TOKEN_RENAME: u32 = 0;
const TOKEN_SYNC: u32 = 1;
const TOKEN_REMOVE: u32 = 2;
const TOKEN_REMOVE_IN_PLACE: u32 = 3;

/// Builds the name for a directory that no longer belongs to its partition by joining `name`,
/// `unique` and `suffix`. The topic is shortened if the name would be too long.
pub fn name_aside(name: &str, unique: &str, suffix: &str) -> String {
    let behind = format!(".{unique}{suffix}");
    let (topic, partition) = name.rsplit_once('-').unwrap_or((name, ""));
    let left = NAME_BYTES_MAX.saturating_sub(behind.len() + 1 + partition.len());
    // Topic names are ASCII.
    format!("{}-{partition}{behind}", topic.get(..left).unwrap_or(topic))
}

/// Whether `name` has the form that [`name_aside`] produces. A directory that an operator named
/// `backup-to-delete` does not.
pub fn is_name_aside(name: &str, suffix: &str) -> bool {
    let parts = name.strip_suffix(suffix).and_then(|rest| rest.rsplit_once('.'));
    parts.is_some_and(|(original, unique)| {
        let is_id =
            unique.parse::<Uuid>().is_ok() || unique.bytes().all(|it| it.is_ascii_hexdigit());
        is_id && original.rsplit_once('-').is_some_and(|(_, index)| index.parse::<u32>().is_ok())
    })
}

#[derive(Debug)]
struct Removal {
    parent: FileName,
    original: FileName,
    renamed: FileName,
    /// Set once the original name is durably free.
    is_free: bool,
    /// Set if the directory is renamed and kept instead of removed: the index of its log directory.
    stray_in: Option<usize>,
}

#[derive(Debug, Default)]
pub(super) struct Removals {
    /// Deleted partitions that stay in the store until their disk requests have completed and the
    /// write-ahead log is durable up to the LSN. The flag is set if the directory is to be kept
    /// under another name.
    closing: Vec<(u32, Lsn, bool)>,
    /// Replicas whose logs are being sealed before they are set aside; see [`Store::seal_stray`].
    pub(super) sealing: Vec<TopicPartition>,
    under_way: Slab<Removal>,
}

impl Store {
    /// Handles a disk result. Files that cannot be removed now are removed at the next startup.
    pub(super) fn removal_completed(
        &mut self,
        key: u32,
        token: u32,
        result: DiskResult,
    ) -> Result<(), StoreFault> {
        let mut queue = DiskQueue::new(Owner::Removal(key).encode(), &mut self.requests);
        let removal = &mut self.removals.under_way[key as usize];
        match (token, result, removal.stray_in) {
            // The device has no space for the rename. Remove the directory under its current name,
            // so that a new partition of that name does not find the old files.
            (TOKEN_RENAME, Err(DiskError::Full), None) => {
                let path = removal.original.clone();
                queue.push(TOKEN_REMOVE_IN_PLACE, DiskOp::RemoveDirectory { path });
            }
            (TOKEN_RENAME | TOKEN_REMOVE_IN_PLACE, Ok(_), _) => {
                queue.push(TOKEN_SYNC, DiskOp::SyncDirectory { path: removal.parent.clone() });
            }
            (TOKEN_SYNC, Ok(_), None) => {
                removal.is_free = true;
                queue.push(TOKEN_REMOVE, DiskOp::RemoveDirectory { path: removal.renamed.clone() });
            }
            (_, result, stray_in) => {
                let Removal { original, renamed, .. } =
                    self.removals.under_way.remove(key as usize);
                match (result, stray_in) {
                    (_, None) | (Err(DiskError::NotFound), _) => {}
                    (Ok(_), Some(_)) => {
                        let (from, to) = (original.to_string(), renamed.to_string());
                        self.events.push(StoreEvent::Log(Event::StrayDirectory { from, to }));
                    }
                    // The directory must be kept, but renaming it failed. Fail its log directory,
                    // or a new partition of the same name would overwrite the files.
                    (Err(error), Some(index)) => self.directory_failed(index, error)?,
                }
            }
        }
        if !self.is_removing() {
            self.events.push(StoreEvent::Removed);
        }
        Ok(())
    }

    /// Whether the directory name of any deleted partition is not yet free for reuse.
    pub fn is_removing(&self) -> bool {
        let renaming = self.removals.under_way.iter().any(|(_, removal)| !removal.is_free);
        let Removals { closing, sealing, .. } = &self.removals;
        renaming || !closing.is_empty() || !sealing.is_empty() || self.moves.is_ending()
    }

    /// Deletes a partition. The metadata must already durably record that its topic is deleted or
    /// that this replica is removed.
    pub fn remove(&mut self, id: TopicPartition, now: Now) {
        self.close(id, false, now);
    }

    /// Like [`Store::remove`], but keeps the directory under another name. Call
    /// [`Store::seal_stray`] first.
    pub fn set_aside(&mut self, id: TopicPartition, now: Now) {
        self.close(id, true, now);
    }

    fn close(&mut self, id: TopicPartition, is_stray: bool, now: Now) {
        let Some(slot) = self.slot(id) else { return };
        if self.roles.is_member {
            // Refuse the queued appends now. If the partition were assigned to this node again,
            // they would otherwise be appended to the new replica.
            self.refuse_queued(slot, now);
        }
        self.retire(slot);
        self.checkpointer.removed(slot);
        self.removals.closing.push((slot, self.lane_of(slot).wal.last_lsn(), is_stray));
        self.continue_removals();
        self.continue_checkpoint(now);
    }

    /// Removes the partition in `slot` from lookups, and ends its pending work.
    pub(super) fn retire(&mut self, slot: u32) {
        let id = self.partitions[slot as usize].id;
        self.wake_all(slot);
        self.slots.remove(&id);
        let is_online =
            self.directories.is_online(self.partitions[slot as usize].log.log_directory());
        let error = if is_online { AppendError::NotHere } else { AppendError::Offline };
        self.refuse_unreplicated(slot..=slot, error);
        self.truncations.forget(slot);
        self.end_bypass(slot, error);
        self.checkpointer.set_aside(slot);
        self.forget_compaction_of(id);
        self.want_move(id, None);
    }

    /// Frees the slot and memory of a partition that has no requests in flight.
    pub(super) fn drop_partition(&mut self, slot: u32) -> Partition {
        let mut partition = self.partitions.remove(slot as usize).partition;
        let space = self.directories.space_of(partition.log.log_directory());
        space.reserved(partition.log.unreserved_bytes(), 0);
        partition.log.discard(&mut self.chunks);
        self.forget_reads_of(slot);
        self.end_deletions(slot);
        partition
    }

    /// Drops the deleted partitions whose last request has completed.
    pub(super) fn continue_removals(&mut self) {
        if self.removals.closing.is_empty() {
            return;
        }
        let closing = std::mem::take(&mut self.removals.closing);
        for (slot, lsn, is_stray) in closing {
            if self.lane_of(slot).is_stuck() {
                // Only this removal may free the space for which the commit waits.
                self.drop_commits_of(slot);
            }
            let committed = self.lane_of(slot).has_settled(lsn) || self.lane_of(slot).is_stuck();
            if self.outstanding(slot) > 0 || !committed {
                self.removals.closing.push((slot, lsn, is_stray));
                continue;
            }
            let partition = self.drop_partition(slot);
            let Some((parent, name)) = partition.log.directory_on_disk() else {
                self.events.push(StoreEvent::Removed);
                continue;
            };
            if is_stray {
                let (unique, index) =
                    (self.moves.unique(self.config.wal_id), partition.log.log_directory().index);
                self.rename_directory(parent, &name, &unique, Some(index));
            } else {
                self.remove_directory(parent, &name, &partition.id.topic.to_string());
            }
        }
    }

    /// Renames a partition's directory using `unique`, then removes it.
    pub(super) fn remove_directory(&mut self, parent: FileName, name: &str, unique: &str) {
        self.rename_directory(parent, name, unique, None);
    }

    fn rename_directory(
        &mut self,
        parent: FileName,
        name: &str,
        unique: &str,
        stray_in: Option<usize>,
    ) {
        let suffix = if stray_in.is_some() { STRAY_SUFFIX } else { DELETED_SUFFIX };
        let (from, to) = (parent.join(name), parent.join(&name_aside(name, unique, suffix)));
        let removal = Removal {
            parent,
            original: from.clone(),
            renamed: to.clone(),
            is_free: false,
            stray_in,
        };
        let key = u32::try_from(self.removals.under_way.insert(removal)).expect("few");
        let mut queue = DiskQueue::new(Owner::Removal(key).encode(), &mut self.requests);
        queue.push(TOKEN_RENAME, DiskOp::Rename { from, to });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_the_broker_makes_are_waste() {
        for unique in ["1f", &Uuid::from_halves(u64::MAX, 7).to_string()] {
            assert!(is_name_aside(&name_aside("a.b-7", unique, DELETED_SUFFIX), DELETED_SUFFIX));
        }
        for name in ["to-delete", "t-0-delete", "t-0.old-delete", "t.1f-delete", "t-0.1f-stray"] {
            assert!(!is_name_aside(name, DELETED_SUFFIX), "{name}");
        }
    }

    #[test]
    fn the_longest_topic_has_a_name_aside() {
        assert_eq!(name_aside("a-b-7", "x", DELETED_SUFFIX), "a-b-7.x-delete");
        let longest = "t".repeat(249);
        let aside = [0, 10_000].map(|index| {
            name_aside(&format!("{longest}-{index}"), "0123456789012345678901", DELETED_SUFFIX)
        });
        assert!(aside.iter().all(|name| name.len() == NAME_BYTES_MAX) && aside[0] != aside[1]);
    }
}
