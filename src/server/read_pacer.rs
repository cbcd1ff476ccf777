//! Paces the disk reads of consumers of old records, so that they do not slow down commits of the
//! write-ahead log.
//!
//! Each commit reserves the device for a multiple of the commit's duration. While the device is not
//! reserved, reads run at full speed, so rare or fast commits hardly slow them. While it is
//! reserved, reads need credit. Commits and appended bytes grant enough credit that a consumer
//! still reads faster than producers write.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::store::StoreFigures;
use crate::types::Instant;

/// Each commit reserves the device for 6 times its duration. Reads thus always need credit once
/// commits are in flight 1/6 of the time.
const RESERVATION_PER_COMMIT_TIME: u64 = 6;
/// Limit on how far ahead commits may reserve the device. Reads return to full speed at most this
/// long after the last commit.
const RESERVATION_MAX: Duration = Duration::from_millis(20);
/// Producers count as active for this long after a commit.
const BUSY: Duration = Duration::from_millis(100);
const CREDIT_BYTES_PER_COMMIT: u64 = 128 << 10;
const CREDIT_PER_APPENDED_BYTE: u64 = 2;
/// Limit on the read credit, in bytes, that a consumer may accumulate between its fetches. More
/// would allow the bursts of disk reads that pacing is meant to prevent.
const SAVED_BYTES_MAX: i64 = 1 << 20;

/// Cumulative commit time of the write-ahead logs, and the read credit that they have granted.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CommitLoad {
    commit_nanos: u64,
    credit_bytes: u64,
}

/// The [`CommitLoad`] of one core, written only by that core. It has its own cache lines, and other
/// cores read it only while they serve a consumer of old records.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(super) struct PublishedLoad {
    commit_nanos: AtomicU64,
    credit_bytes: AtomicU64,
}

impl PublishedLoad {
    pub(super) fn publish(&self, figures: &StoreFigures) {
        let credit_bytes = figures.commit_time.count() * CREDIT_BYTES_PER_COMMIT
            + figures.appended_bytes * CREDIT_PER_APPENDED_BYTE;
        self.commit_nanos.store(figures.commit_time.sum_nanos(), Ordering::Relaxed);
        self.credit_bytes.store(credit_bytes, Ordering::Relaxed);
    }

    pub(super) fn sum(cores: &[Self]) -> CommitLoad {
        CommitLoad {
            commit_nanos: cores.iter().map(|it| it.commit_nanos.load(Ordering::Relaxed)).sum(),
            credit_bytes: cores.iter().map(|it| it.credit_bytes.load(Ordering::Relaxed)).sum(),
        }
    }
}

/// Decides when one core may read for its consumers. Performs no I/O.
#[derive(Debug, Default)]
pub(super) struct ReadPacer {
    seen: CommitLoad,
    seen_at: Instant,
    reserved_until: Instant,
    busy_until: Instant,
    /// Bytes that may still be read while commits have reserved the device. Negative after a read
    /// that exceeded the credit.
    credit_bytes: i64,
}

impl ReadPacer {
    /// Whether a read may begin, given the load of all cores.
    pub(super) fn may_read(&mut self, load: CommitLoad, now: Instant) -> bool {
        self.update(load, now);
        now >= self.reserved_until || self.credit_bytes > 0
    }

    /// Whether any core has committed within `BUSY`.
    pub(super) fn has_seen_commits(&mut self, load: CommitLoad, now: Instant) -> bool {
        self.update(load, now);
        now < self.busy_until
    }

    fn update(&mut self, load: CommitLoad, now: Instant) {
        let seen = std::mem::replace(&mut self.seen, load);
        let elapsed = now.since(std::mem::replace(&mut self.seen_at, now));
        let granted = (load.credit_bytes - seen.credit_bytes) as i64;
        if granted > 0 {
            self.busy_until = now.after(BUSY);
        }
        // Reserve the device only if the last update was recent. After a long gap, the newly
        // counted commits may have finished long ago and should not slow reads now.
        if elapsed <= RESERVATION_MAX {
            let reserved = (load.commit_nanos - seen.commit_nanos) * RESERVATION_PER_COMMIT_TIME;
            let until = self.reserved_until.max(now).after(Duration::from_nanos(reserved));
            self.reserved_until = until.min(now.after(RESERVATION_MAX));
        }
        if now >= self.reserved_until {
            self.credit_bytes = 0;
        } else if granted > 0 {
            self.credit_bytes = self.credit_bytes.min(SAVED_BYTES_MAX) + granted;
        }
    }

    /// Deducts bytes that were read from the device from the credit.
    pub(super) fn charge(&mut self, bytes: u64) {
        self.credit_bytes -= bytes as i64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP_MICROS: u64 = 250;

    /// Returns the megabytes that a consumer reads in one second while evenly spaced commits run.
    /// Without pacing, the consumer would read 1,000 MB.
    fn read_beside(commits: u64, commit_micros: u64, appended_mb: u64) -> u64 {
        let (mut pacer, mut figures) = (ReadPacer::default(), StoreFigures::default());
        let (cores, mut read_bytes) = (<[PublishedLoad; 2]>::default(), 0);
        for micros in (0..1_000_000).step_by(STEP_MICROS as usize) {
            while figures.commit_time.count() < commits * micros / 1_000_000 {
                figures.commit_time.record(commit_micros * 1000);
                figures.appended_bytes += appended_mb * 1_000_000 / commits;
            }
            cores[1].publish(&figures);
            if pacer.may_read(PublishedLoad::sum(&cores), Instant::new(micros * 1000)) {
                pacer.charge(STEP_MICROS * 1000);
                read_bytes += STEP_MICROS * 1000;
            }
        }
        read_bytes / 1_000_000
    }

    #[test]
    fn reads_are_fast_beside_rare_or_fast_commits() {
        assert_eq!(read_beside(0, 0, 0), 1000);
        assert!(read_beside(10, 500, 1) > 950);
        // Each commit reserves 180 µs, which blocks one of the four 250 µs steps between commits.
        assert_eq!(read_beside(1000, 30, 1), 750);
    }

    #[test]
    fn reads_yield_to_a_busy_log_but_outrun_its_producers() {
        assert!((150..200).contains(&read_beside(400, 600, 60)));
        assert!((600..700).contains(&read_beside(200, 4000, 300)));
    }
}
