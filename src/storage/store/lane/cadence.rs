//! The partitions that wait for a round on one disk, and the time at which that round begins.

use core::time::Duration;
use std::collections::VecDeque;

use super::credit::SAVED_TIME;
use crate::types::{Instant, Lsn};

/// Partitions that write and then sync their segments together, so that they share the file
/// system's journal write and one commit.
#[derive(Debug)]
pub(super) struct SyncRound {
    pub(super) slots: Vec<u32>,
    /// The number of `slots` that are known to have finished the current step.
    pub(super) done: usize,
    pub(super) is_written: bool,
    pub(super) begun: Instant,
}

#[derive(Debug, Default)]
pub(super) struct RoundQueue {
    pub(super) directory: usize,
    /// Set if the directory is not on the lane's disk, whose budget must then not count its waits.
    pub(super) is_on_other_disk: bool,
    /// The partitions of the next round, in their order of arrival, and their bytes.
    slots: Vec<u32>,
    bytes: usize,
    /// The deferred batches, including those of running rounds, and their recent maximum.
    batches: usize,
    batches_peak: usize,
    /// Whether a client waits for a batch that arrived for the next round, and for the one before.
    is_awaited: [bool; 2],
    /// When the first batch for the next round was acknowledged from memory.
    unawaited_since: Option<Instant>,
    /// Set if a follower's batch waits for the next round.
    pub(super) has_fetched: bool,
    pub(super) last_begin: Instant,
    /// The operations with which the last round would have synced all partitions that were worth it.
    pub(super) wanted_operations: u64,
    /// Until this time rounds do not gather, since a large one had no partition that was worth a sync.
    pub(super) logs_until: Instant,
    /// Set while the next round waits only for this time.
    pub(super) due: Option<Instant>,
    pub(super) syncing: Vec<SyncRound>,
    /// The partitions that a round logs whole, as the log has room.
    pub(super) logging: VecDeque<u32>,
    /// The log's number of commits when the first of `logging` found no room.
    pub(super) blocked_at: Option<u64>,
    /// The last entry that a round has logged.
    pub(super) last_lsn: Lsn,
}

impl RoundQueue {
    pub(super) fn new(directory: usize) -> Self {
        Self { directory, ..Self::default() }
    }

    pub(super) fn slots(&self) -> &[u32] {
        &self.slots
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn batches(&self) -> usize {
        self.batches
    }

    pub(super) fn is_awaited(&self) -> bool {
        self.is_awaited.contains(&true)
    }

    pub(super) fn push(&mut self, slot: u32, bytes: usize) {
        self.slots.push(slot);
        self.bytes += bytes;
    }

    pub(super) fn arrived(&mut self, bytes: usize, is_in_round: bool, early: Option<Instant>) {
        self.bytes += if is_in_round { 0 } else { bytes };
        self.batches += 1;
        self.is_awaited[0] |= early.is_none();
        self.unawaited_since = self.unawaited_since.or(early);
    }

    /// Notes that batches are no longer deferred.
    pub(super) fn left(&mut self, batches: usize) {
        self.batches_peak = self.batches_peak.max(self.batches);
        self.batches -= batches;
    }

    /// Removes a partition with `bytes` for the next round.
    pub(super) fn forget(&mut self, slot: u32, bytes: usize) {
        (self.bytes, self.due) = (self.bytes - bytes, None);
        self.slots.retain(|it| *it != slot);
        self.logging.retain(|it| *it != slot);
        for round in &mut self.syncing {
            round.slots.retain(|it| *it != slot);
            round.done = 0;
        }
        self.syncing.retain(|round| !round.slots.is_empty());
    }

    /// Whether the next round has gathered batches for long enough. If not, sets [`Self::due`].
    ///
    /// Clients have a limited number of requests in flight. Once about as many batches wait as
    /// ever did, more time would only leave the disk idle. A follower fetches again only after its
    /// round, so a batch waits for two of them, and each gathers half as long.
    pub(super) fn has_gathered(&mut self, now: Instant, gap: Duration) -> bool {
        let due = match self.unawaited_since.filter(|_| !self.is_awaited()) {
            Some(since) => since.after(SAVED_TIME.max(gap)),
            None if self.batches >= self.batches_peak - self.batches_peak / 16 => return true,
            None => self.last_begin.after(if self.has_fetched { gap / 2 } else { gap }),
        };
        self.due = (now < due).then_some(due);
        if self.due.is_none() {
            self.batches_peak -= self.batches_peak.div_ceil(16);
        }
        self.due.is_none()
    }

    /// Empties the queue for a round.
    pub(super) fn begin(&mut self, now: Instant) {
        self.slots.clear();
        self.has_fetched = false;
        (self.bytes, self.last_begin, self.unawaited_since) = (0, now, None);
        // A running round may hold a partition with awaited batches for a later round.
        let is_running = !self.syncing.is_empty() || !self.logging.is_empty();
        self.is_awaited = [false, is_running && self.is_awaited()];
    }
}
