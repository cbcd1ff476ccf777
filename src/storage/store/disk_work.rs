//! The work of shards on a disk, and the rates by which the gauge compares it.

use core::time::Duration;

/// A window is *strained* if waits of at least these lengths cover these percentages of it. The
/// first finds a disk that is always busy. The second finds one that uses up an allowance and then
/// stalls, as throttled volumes do.
pub(super) const STRAINS: [(Duration, u32); 2] =
    [(Duration::from_millis(2), 80), (Duration::from_millis(12), 15)];
/// A commit is two operations: a write and a flush.
const SMALL_COMMIT_BYTES: u64 = 16 << 10;

/// The work of one shard on one disk since its last report.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskWork {
    pub(super) operations: u64,
    /// The part of `operations` that the disk never saw, because syncs were shared.
    pub(super) spared_operations: u64,
    pub(super) commits: u64,
    /// The rounds that have begun.
    pub(super) rounds: u32,
    pub(super) log_bytes: u64,
    pub(super) segment_bytes: u64,
    /// Bytes of the batches that rounds began to sync in their segments.
    pub(super) unlogged_bytes: u64,
    /// Bytes of the batches that are each worth a sync even without a shortage.
    pub(super) large_batch_bytes: u64,
    /// The cost of the requests of compaction, scrubbing and moves.
    pub(super) maintenance_bytes: u64,
    /// Set if such a request waits for credit.
    pub(super) holds_maintenance: bool,
    /// The time covered by commits and rounds of at least each length in [`STRAINS`].
    pub(super) waited: [Duration; 2],
    pub(super) longest_wait: Duration,
}

impl DiskWork {
    /// The work of a shard that was too busy to collect its disk results in time.
    #[must_use]
    pub fn without_waits(self) -> Self {
        Self { waited: [Duration::ZERO; 2], longest_wait: Duration::ZERO, ..self }
    }

    /// The same work, if shared syncs have spared the disk this many of its operations.
    #[must_use]
    pub fn sparing(self, spared_operations: u64) -> Self {
        Self { spared_operations, ..self }
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.operations += other.operations;
        self.spared_operations += other.spared_operations;
        self.commits += other.commits;
        self.rounds += other.rounds;
        self.large_batch_bytes += other.large_batch_bytes;
        self.maintenance_bytes += other.maintenance_bytes;
        self.holds_maintenance |= other.holds_maintenance;
        self.log_bytes += other.log_bytes;
        self.segment_bytes += other.segment_bytes;
        self.unlogged_bytes += other.unlogged_bytes;
        self.waited = [0, 1].map(|kind| self.waited[kind] + other.waited[kind]);
        self.longest_wait = self.longest_wait.max(other.longest_wait);
    }

    /// The bytes of records that this work carries in the long run. Counting appended bytes would
    /// flatter logging, whose segment writes come later. Those writes must not flatter the next way
    /// of writing either, so the result is at most twice the appended bytes.
    fn record_bytes(&self) -> u64 {
        let (logged, unlogged) = (u128::from(self.log_bytes), u128::from(self.unlogged_bytes));
        let written = logged + u128::from(self.segment_bytes);
        let appended = logged + unlogged;
        (written * appended / (logged + appended).max(1)).min(2 * appended) as u64
    }
}

/// A disk's work in each second.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DiskRates {
    /// Counts each segment's sync, so that ways of writing compare alike on all file systems.
    pub(super) operations: u64,
    /// An estimate of the operations that count against a throttle.
    pub(super) device_operations: u64,
    pub(super) bytes: u64,
    pub(super) record_bytes: u64,
    pub(super) appended_bytes: u64,
    pub(super) maintenance_bytes: u64,
    pub(super) commits: u64,
    /// Set if most of the appended bytes came in large batches.
    pub(super) has_large_batches: bool,
    /// Set if waits of the longer kind in [`STRAINS`] covered a third of the time.
    pub(super) has_long_waits: bool,
    /// Set if waits of either kind covered two thirds of the time.
    pub(super) is_busy: bool,
    /// Set if the longer waits strained the disk.
    pub(super) stalls: bool,
    /// Set if the disk stalled, and its commits were small. They end in padding, so gathering them
    /// saves both operations and bytes.
    pub(super) stalls_on_small_commits: bool,
}

impl DiskRates {
    pub(super) fn of(work: &DiskWork, time: Duration) -> Self {
        let rate = |count: u64| (u128::from(count) * 1_000_000 / time.as_micros().max(1)) as u64;
        let stalls = work.waited[1] >= time / 100 * STRAINS[1].1;
        Self {
            operations: rate(work.operations),
            device_operations: rate(work.operations.saturating_sub(work.spared_operations)),
            bytes: rate(work.log_bytes + work.segment_bytes),
            record_bytes: rate(work.record_bytes()),
            appended_bytes: rate(work.log_bytes + work.unlogged_bytes),
            maintenance_bytes: rate(work.maintenance_bytes),
            commits: rate(work.commits),
            has_large_batches: work.large_batch_bytes > (work.log_bytes + work.unlogged_bytes) / 2,
            has_long_waits: work.waited[1] >= time / 3,
            is_busy: work.waited[0] >= time * 2 / 3,
            stalls,
            stalls_on_small_commits: stalls
                && work.log_bytes + work.unlogged_bytes < work.operations * SMALL_COMMIT_BYTES / 2,
        }
    }

    /// The bytes of records in each thousand bytes written.
    pub(super) fn yield_permille(self) -> u64 {
        self.record_bytes * 1000 / self.bytes.max(1)
    }

    /// Whether the disk carries clearly more records than with `other`.
    ///
    /// A throttled disk works in bursts, so a short period may be a quarter off. If both wrote
    /// about the same bytes, the share of records in them decides, which has no such error.
    pub(super) fn beats(self, other: Self) -> bool {
        match exceeds(self.bytes, other.bytes, 40) || exceeds(other.bytes, self.bytes, 40) {
            true => exceeds(self.record_bytes, other.record_bytes, 20),
            false => {
                self.record_bytes > other.record_bytes
                    && exceeds(self.yield_permille(), other.yield_permille(), 10)
            }
        }
    }
}

pub(super) fn exceeds(one: u64, other: u64, percent: u64) -> bool {
    one > other + other * percent / 100
}
