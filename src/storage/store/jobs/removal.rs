//! Deletes partitions. Once a partition has no writes in flight, its directory is durably renamed
//! to free the name, and then removed.
//!
//! A *stray* is a replica that leaves this node without a known deletion. Its directory is kept
//! under another name, so all of its records must be in the segments before the write-ahead log may
//! drop them.

use std::collections::VecDeque;

use slab::Slab;

use crate::io::{DiskError, DiskOp, DiskResult, FileName};
use crate::store::Owner;
use crate::store::directories::DirectoryFault;
use crate::store::output::{JobOutput, Outputs};
use crate::store::table::{Claim, PartitionTable, StoredPartition};
use crate::trace::Event;
use crate::types::{Lsn, TopicPartition, Uuid};

/// Suffix of a directory that no topic owns. The broker never removes such a directory.
pub const STRAY_SUFFIX: &str = "-stray";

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
pub(crate) struct Removals {
    /// Deleted partitions that stay in the store until their disk requests have completed and the
    /// write-ahead log is durable up to the LSN. The flag is set if the directory is to be kept
    /// under another name.
    closing: VecDeque<(u32, Lsn, bool)>,
    /// Replicas whose logs are being sealed before they are set aside; see `Store::seal_stray`.
    sealing: Vec<TopicPartition>,
    under_way: Slab<Removal>,
}

impl Removals {
    /// Handles a disk result. Files that cannot be removed now are removed at the next startup.
    pub(crate) fn completed(
        &mut self,
        key: u32,
        token: u32,
        result: DiskResult,
        out: &mut Outputs,
    ) -> Result<(), DirectoryFault> {
        let mut queue = out.queue(Owner::Removal(key));
        let removal = &mut self.under_way[key as usize];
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
                let Removal { original, renamed, .. } = self.under_way.remove(key as usize);
                match (result, stray_in) {
                    (_, None) | (Err(DiskError::NotFound), _) => {}
                    (Ok(_), Some(_)) => {
                        let (from, to) = (original.to_string(), renamed.to_string());
                        out.log(Event::StrayDirectory { from, to });
                    }
                    // The directory must be kept, but renaming it failed. Fail its log directory,
                    // or a new partition of the same name would overwrite the files.
                    (Err(error), Some(index)) => return Err(DirectoryFault(index, error)),
                }
            }
        }
        Ok(())
    }

    pub(crate) fn is_removing(&self) -> bool {
        let renaming = self.under_way.iter().any(|(_, removal)| !removal.is_free);
        renaming || !self.closing.is_empty() || !self.sealing.is_empty()
    }

    pub(crate) fn close(&mut self, slot: u32, lsn: Lsn, is_stray: bool) {
        self.closing.push_back((slot, lsn, is_stray));
    }

    pub(crate) fn closing_count(&self) -> usize {
        self.closing.len()
    }

    /// Takes the next deleted partition that neither its lane nor a disk request keeps. Start with
    /// [`Removals::closing_count`] as `unchecked`. At zero, the others are in their old order.
    pub(crate) fn next_closed(
        &mut self,
        unchecked: &mut usize,
        mut lane_lets_go: impl FnMut(u32, Lsn, &mut Outputs) -> bool,
        table: &PartitionTable,
        out: &mut Outputs,
    ) -> Option<(u32, bool)> {
        loop {
            *unchecked = unchecked.checked_sub(1)?;
            let (slot, lsn, is_stray) = self.closing.pop_front()?;
            if lane_lets_go(slot, lsn, out) && !table.awaits_disk(slot, out) {
                return Some((slot, is_stray));
            }
            self.close(slot, lsn, is_stray);
        }
    }

    pub(crate) fn seal(&mut self, stray: &mut StoredPartition) {
        stray.claim(Claim::Sealing);
        self.sealing.push(stray.id);
    }

    pub(crate) fn is_sealing(&self) -> bool {
        !self.sealing.is_empty()
    }

    pub(crate) fn continue_sealing(
        &mut self,
        is_deferring: impl Fn(u32) -> bool,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        for id in std::mem::take(&mut self.sealing) {
            // The partition is gone if its log directory has failed meanwhile.
            let Some(slot) = table.slot(id) else { continue };
            if !table[slot].has_claim(Claim::Truncation) && !is_deferring(slot) {
                if table[slot].log.is_sealed_whole() {
                    table[slot].release(Claim::Sealing);
                    continue;
                }
                out.ask(JobOutput::SealLog(slot));
            }
            self.seal(&mut table[slot]);
        }
        out.ask(JobOutput::NameFreed);
    }

    /// Renames a partition's directory using `unique`. Then removes it, unless it is a stray in the
    /// log directory `stray_in`.
    pub(crate) fn put_away(
        &mut self,
        parent: FileName,
        name: &str,
        unique: &str,
        stray_in: Option<usize>,
        out: &mut Outputs,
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
        let key = u32::try_from(self.under_way.insert(removal)).expect("few");
        let mut queue = out.queue(Owner::Removal(key));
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
