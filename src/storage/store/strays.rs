//! Strays: replicas that leave this node without a known deletion. Their directories are kept under
//! another name, so all of their records must be in the segments before the write-ahead log may
//! drop them.

use super::{Store, StoreEvent};
use crate::types::{Now, TopicPartition};

/// Suffix of a directory that no topic owns. The broker never removes such a directory.
pub const STRAY_SUFFIX: &str = "-stray";

impl Store {
    /// Ends a replica's role and seals its log. [`Store::is_removing`] is true until that is done.
    pub fn seal_stray(&mut self, id: TopicPartition, now: Now) {
        if let Some(slot) = self.slot(id) {
            self.resign(slot, now);
            self.removals.sealing.push(id);
        }
    }

    pub(super) fn continue_sealing(&mut self) {
        if self.removals.sealing.is_empty() || self.stopping {
            return;
        }
        for id in std::mem::take(&mut self.removals.sealing) {
            // The partition is gone if its log directory has failed meanwhile.
            let Some(slot) = self.slot(id) else { continue };
            if !self.is_truncating(slot) && !self.bypass.has(slot) {
                if self.partitions[slot as usize].log.is_sealed_whole() {
                    continue;
                }
                self.seal_log(slot);
            }
            self.removals.sealing.push(id);
        }
        if !self.is_removing() {
            self.events.push(StoreEvent::Removed);
        }
    }
}
