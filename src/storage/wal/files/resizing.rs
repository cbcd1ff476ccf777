//! Changes the size limit of a log that is in use.

use super::{FREE_FILES_WANTED, Files, Token, TokenKind, Urgency};
use crate::io::{BLOCK_BYTES, DiskOp, DiskQueue};
use crate::planted::{Bug, planted};

impl Files {
    /// Moves the size limit towards `target`, and returns it. The limit falls only as files are
    /// removed, one in each call. `wanted` is the size of the largest commit.
    pub(in crate::wal) fn resize(
        &mut self,
        target: u64,
        wanted: u64,
        queue: &mut DiskQueue<'_>,
    ) -> u64 {
        if target >= self.limits.bytes_max {
            self.limits.bytes_max = target;
        } else if self.is_steady() && self.carries_without(0) {
            let for_carrying = self.bytes_max() - self.limits.bytes_max;
            if self.total_bytes() > target + for_carrying
                && let Some(slot) = self.take_largest_spare(wanted)
            {
                self.remove(slot, queue);
            }
            let used = self.total_bytes().saturating_sub(for_carrying);
            self.limits.bytes_max = used.clamp(target, self.limits.bytes_max);
        }
        self.is_oversized = self.limits.bytes_max > target && self.live.len() > 1;
        self.limits.bytes_max
    }

    /// Exceeds the size limit by one file if no commit of `wanted` bytes fits, even in the reserve.
    pub(in crate::wal) fn grow_if_exhausted(
        &mut self,
        wanted: u64,
        queue: &mut DiskQueue<'_>,
    ) -> bool {
        if self.has_place(wanted, Urgency::MakesRoom) {
            return false;
        }
        self.prepare_file(wanted, false, queue);
        self.preparing.is_some()
    }

    /// Removes one free file if the log has grown beyond its limit, and can do without that file.
    pub(in crate::wal) fn give_back(&mut self, wanted: u64, queue: &mut DiskQueue<'_>) {
        if self.extra_files == 0 || !self.is_steady() {
            return;
        }
        if self.total_bytes() > self.bytes_max()
            && let Some(slot) = self.take_largest_spare(wanted)
        {
            // Without a place for the next appends, the file would be made again at once.
            if self.free_slot(wanted, Urgency::Ordinary).is_none() {
                return self.release(slot);
            }
            self.remove(slot, queue);
            self.extra_files -= 1;
        }
        if self.total_bytes() <= self.bytes_max() {
            self.extra_files = 0;
        }
    }

    fn is_steady(&self) -> bool {
        self.preparing.is_none() && !self.removing && !self.starved && self.earlier_bytes == 0
    }

    /// Whether the free files can take the partial blocks of two checkpoints without a file of
    /// `bytes`. Admitted appends may otherwise count on files that a lower limit would forbid.
    fn carries_without(&self, bytes: u64) -> bool {
        self.free.len() >= FREE_FILES_WANTED + usize::from(bytes > 0)
            && self.free_carries - self.carries(bytes)
                >= 2 * (self.carried_bytes + self.carried_since)
    }

    /// Takes the largest free file that neither commits of `wanted` bytes nor the reserve need.
    fn take_largest_spare(&mut self, wanted: u64) -> Option<u32> {
        let holds = |bytes: u64| bytes >= wanted + BLOCK_BYTES as u64;
        let large_enough = self.slots.iter().flatten().filter(|it| holds(it.bytes)).count();
        let sizes = self.free.iter().map(|slot| self.slot(*slot).bytes).zip(0..);
        let spare = sizes.filter(|(bytes, _)| {
            self.carries_without(*bytes) && (large_enough > FREE_FILES_WANTED || !holds(*bytes))
        });
        let (bytes, index) = spare.max()?;
        self.free_carries -= self.carries(bytes);
        self.free.remove(index)
    }

    fn remove(&mut self, slot: u32, queue: &mut DiskQueue<'_>) {
        let wrong = self.live.back().filter(|_| planted(Bug::ReturnLiveFile));
        let path = self.path(self.slot(wrong.map_or(slot, |it| it.slot)).number);
        self.slots[slot as usize] = None;
        // The removal need not be durable: replay skips a recycled file, and no name is used twice.
        queue.push(Token::new(TokenKind::Returned, slot).get(), DiskOp::Remove { path });
    }
}
