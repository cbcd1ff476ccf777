//! Decides how long a follower in a disk quorum waits for its own disk before it fetches again.
//!
//! One fetch after the commit acknowledges both memory and disk, so waiting saves a message. It
//! also delays the leader's commit. A follower therefore waits only as long as its disk usually
//! takes, and not at all while an earlier append is overdue.

use core::time::Duration;
use std::collections::VecDeque;

use crate::types::{Instant, Offset, TopicPartition};

/// An append is overdue after this multiple of the usual wait, within these limits.
const USUAL_WAITS: u32 = 3;
const PATIENCE_MIN: Duration = Duration::from_millis(2);
const PATIENCE_MAX: Duration = Duration::from_millis(20);
/// Each wait moves the usual one by this fraction of their difference.
const SMOOTHING: u32 = 16;
/// For this long after an append in a disk quorum, other partitions must not hold up its fetches.
const QUORUM_IDLE_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
struct AwaitedDisk {
    usual: Duration,
    /// The appends that may not be durable, the oldest first, each with its end.
    appends: VecDeque<(Instant, TopicPartition, Offset)>,
}

impl AwaitedDisk {
    fn patience(&self) -> Duration {
        (self.usual * USUAL_WAITS).clamp(PATIENCE_MIN, PATIENCE_MAX)
    }
}

#[derive(Debug, Default)]
pub struct DiskPatience {
    /// By the index of the log directory.
    disks: Vec<AwaitedDisk>,
    deadline: Option<Instant>,
    quorum_until: Instant,
}

impl DiskPatience {
    pub fn appended_in_quorum(&mut self, now: Instant) {
        self.quorum_until = now.after(QUORUM_IDLE_AFTER);
    }

    /// Whether partitions outside a disk quorum are timed too, and step aside when patience is over.
    pub fn serves_quorum(&self, now: Instant) -> bool {
        now < self.quorum_until
    }

    pub fn appended(&mut self, now: Instant, directory: usize, id: TopicPartition, end: Offset) {
        if self.disks.len() <= directory {
            self.disks.resize_with(directory + 1, AwaitedDisk::default);
        }
        self.disks[directory].appends.push_back((now, id, end));
    }

    /// Forgets the appends that are durable. Call in each turn, before [`Self::is_over`].
    #[inline]
    pub fn check(&mut self, now: Instant, is_durable: impl Fn(TopicPartition, Offset) -> bool) {
        self.deadline = None;
        for disk in &mut self.disks {
            let mut longest = None;
            while let Some((at, ..)) = disk.appends.pop_front_if(|it| is_durable(it.1, it.2)) {
                longest.get_or_insert(now.since(at));
            }
            // A pause says nothing about the usual wait, so it counts as one that was just too long.
            if let Some(wait) = longest.map(|it| it.min(disk.patience())) {
                disk.usual = (disk.usual * (SMOOTHING - 1) + wait) / SMOOTHING;
            }
        }
    }

    /// Whether a follower that waits for this directory should fetch anyway. If not, the
    /// [deadline](Self::deadline) says when it should. A wait without an append is not worth it.
    pub fn is_over(&mut self, now: Instant, directory: usize) -> bool {
        let disk = self.disks.get(directory);
        let due = disk.and_then(|it| Some(it.appends.front()?.0.after(it.patience())));
        let Some(due) = due.filter(|due| now < *due) else { return true };
        self.deadline = Some(self.deadline.map_or(due, |other| other.min(due)));
        false
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.deadline
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: TopicPartition = TopicPartition {
        topic: crate::types::Uuid::ZERO,
        partition: crate::types::PartitionIndex::new(0),
    };

    fn at(millis: u64) -> Instant {
        Instant::new(0).after(Duration::from_millis(millis))
    }

    /// A disk that has taken `millis` for each of many appends.
    fn used_to(millis: u64) -> DiskPatience {
        let mut patience = DiskPatience::default();
        for _ in 0..200 {
            patience.appended(at(0), 0, ID, Offset::new(1));
            patience.check(at(millis), |_, _| true);
        }
        patience
    }

    #[test]
    fn a_follower_waits_a_few_times_as_long_as_usual_and_never_long() {
        for (usual, expected) in [(0, 2), (4, 12), (500, 20)] {
            let mut patience = used_to(usual);
            patience.appended(at(1000), 0, ID, Offset::new(1));
            assert!(!patience.is_over(at(1000 + expected - 1), 0), "{usual}");
            assert!(patience.deadline().is_some_and(|due| due <= at(1000 + expected)));
            assert!(patience.is_over(at(1000 + expected), 0), "{usual}");
        }
    }

    #[test]
    fn later_appends_wait_only_on_other_disks_until_the_overdue_one_is_durable() {
        let mut patience = used_to(1);
        patience.appended(at(1000), 0, ID, Offset::new(1));
        patience.appended(at(1200), 0, ID, Offset::new(2));
        patience.appended(at(1200), 1, ID, Offset::new(2));
        assert_eq!([0, 1].map(|disk| patience.is_over(at(1200), disk)), [true, false]);
        patience.check(at(1201), |_, end| end == Offset::new(1));
        assert!(!patience.is_over(at(1201), 0));
        assert!(patience.is_over(at(1204), 0), "one pause hardly changes the patience");
    }
}
