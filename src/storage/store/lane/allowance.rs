//! Keeps a lane's compaction, scrubbing and moves to the rate that the disk's budget allows them.

use core::num::NonZeroU64;
use core::time::Duration;

use crate::store::disk::WINDOW;
use crate::types::Instant;

/// Compaction reads each new byte twice and writes it at most once. With this credit for each byte
/// that is appended to its partitions, its pace follows their producers at any allowance.
const EARNED_PER_BYTE: i64 = 3;

/// A request may begin whenever all earlier ones are paid for. Time only pays debts, so that a commit
/// never meets a burst of saved-up requests.
#[derive(Debug, Default)]
pub(crate) struct Allowance {
    /// The bytes a second on the lane's disk.
    pub(crate) own: Option<NonZeroU64>,
    /// The same on the disk to which a partition is being copied.
    pub(crate) target: Option<NonZeroU64>,
    /// Negative while there is a debt.
    credit_bytes: i64,
    /// A job has one request at a time, so it needs a while to spend what a large commit has earned.
    earned_bytes_max: i64,
    paid_at: Instant,
}

impl Allowance {
    pub(super) fn new(commit_bytes_max: usize) -> Self {
        Self { earned_bytes_max: commit_bytes_max as i64 * EARNED_PER_BYTE, ..Self::default() }
    }

    /// `None` makes everything free.
    pub(super) fn bytes_per_second(&self) -> Option<NonZeroU64> {
        self.own.into_iter().chain(self.target).min()
    }

    /// Notes an append to a partition that is compacted or moving.
    #[inline]
    pub(super) fn earn(&mut self, bytes: usize) {
        let earned = bytes as i64 * EARNED_PER_BYTE;
        self.credit_bytes = (self.credit_bytes + earned).min(self.earned_bytes_max.max(earned));
    }

    /// Pays for a request of `bytes`, and returns `true`, if it may begin.
    pub(super) fn spend(&mut self, bytes: usize, now: Instant) -> bool {
        if now < self.paid_until() {
            return false;
        }
        (self.credit_bytes, self.paid_at) = (self.credit_bytes.max(0) - bytes as i64, now);
        true
    }

    /// When to try again. The shard has to report to the budget meanwhile, to learn of a higher rate.
    pub(super) fn deadline(&self, now: Instant) -> Instant {
        self.paid_until().min(now.after(WINDOW))
    }

    fn paid_until(&self) -> Instant {
        let debt = self.credit_bytes.min(0).unsigned_abs();
        let nanos = self.bytes_per_second().map_or(0, |rate| debt * 1_000_000_000 / rate);
        self.paid_at.after(Duration::from_nanos(nanos))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// The MiB that a job with one request a millisecond gets in a second, while its partition takes
    /// 1 MiB at each of the `commits`.
    fn granted_mib(allowance: &mut Allowance, second: u64, commits: u64) -> usize {
        let is_granted = |millisecond: &u64| {
            if commits > 0 && millisecond.is_multiple_of(1000 / commits) {
                allowance.earn(MIB);
            }
            allowance.spend(MIB / 4, Instant::new((1000 * second + millisecond) * 1_000_000))
        };
        (0..1000).filter(is_granted).count() / 4
    }

    fn limited(own_mib: u64, target_mib: u64) -> Allowance {
        let [own, target] = [own_mib, target_mib].map(|it| NonZeroU64::new(it << 20));
        Allowance { own, target, ..Allowance::new(MIB) }
    }

    #[test]
    fn a_job_gets_the_lower_allowance_of_its_two_disks_and_saves_none_up() {
        for (own, target, expected) in [(0, 0, 250), (10, 0, 10), (0, 5, 5), (10, 5, 5)] {
            assert_eq!(granted_mib(&mut limited(own, target), 60, 0), expected);
        }
    }

    #[test]
    fn a_job_keeps_up_with_rare_and_large_commits_to_its_partition() {
        assert!((60..=64).contains(&granted_mib(&mut limited(4, 0), 0, 20)));
    }

    #[test]
    fn a_batch_that_is_larger_than_a_commit_earns_in_full() {
        let mut allowance = Allowance { own: NonZeroU64::new(1), ..Allowance::new(MIB / 16) };
        assert!((58..=60).contains(&granted_mib(&mut allowance, 0, 20)));
    }

    #[test]
    fn a_job_that_begins_late_has_earned_only_for_one_commit() {
        let mut allowance = limited(1, 0);
        (0..100).for_each(|_| allowance.earn(MIB));
        assert_eq!(granted_mib(&mut allowance, 0, 0), 4);
    }

    #[test]
    fn a_long_debt_ends_soon_once_the_allowance_rises() {
        let (mut allowance, now) = (limited(1, 0), Instant::new(0));
        assert!(allowance.spend(60 * MIB, now));
        let next = allowance.deadline(now);
        assert!(next.since(now) == WINDOW && !allowance.spend(1, next));
        allowance.own = None;
        assert!(allowance.spend(1, next));
    }
}
