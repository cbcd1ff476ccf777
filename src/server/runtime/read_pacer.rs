//! Makes consumers of old records yield the device to commits.
//!
//! Each commit reserves the device for a multiple of its own duration. Outside of that time, reads run at
//! full speed, so rare or fast commits hardly slow them. Within it they need credit, which commits and
//! appended bytes grant, so a consumer still reads faster than producers write.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::store::StoreFigures;
use crate::types::Instant;

/// Each commit reserves the device for 6 times its duration. Reads thus always need credit once
/// commits are in flight 1/6 of the time.
const RESERVATION_PER_COMMIT_TIME: u64 = 6;
/// Upper bound of a reservation: reads return to full speed at most this long after the last
/// commit.
const RESERVATION_MAX: Duration = Duration::from_millis(20);
/// Producers count as active for this long after a commit.
const BUSY: Duration = Duration::from_millis(100);
const CREDIT_BYTES_PER_COMMIT: u64 = 128 << 10;
const CREDIT_PER_APPENDED_BYTE: u64 = 2;
/// Credit that a consumer may save up between its fetches. More would allow the burst that pacing prevents.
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
    /// Negative after a read that was larger than the credit.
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
        // After a long pause, the commits since the last call may be long past.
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

    /// Counts bytes that came from the device.
    pub(super) fn charge(&mut self, bytes: u64) {
        self.credit_bytes -= bytes as i64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP_MICROS: u64 = 250;

    /// The MB that a consumer capable of 1,000 MB/s reads in one second, alongside evenly spaced
    /// commits.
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
        assert!(read_beside(1000, 30, 1) > 750);
    }

    #[test]
    fn reads_yield_to_a_busy_log_but_outrun_its_producers() {
        assert!((150..200).contains(&read_beside(400, 600, 60)));
        assert!((600..700).contains(&read_beside(200, 4000, 300)));
    }
}
