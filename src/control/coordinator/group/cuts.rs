//! Moves a committed offset back if its partition has given up the records below it
//! ([`LogCut`](crate::metadata::LogCut)). The stored offset stays as it is, so every coordinator
//! derives the same answer, also for a group that has been idle since the cut.
//!
//! The commit's time decides whether it is older than a cut. An old leader epoch does not prove that:
//! some clients send the same epoch with all of their commits.

use std::borrow::Cow;

use super::offsets::Committed;
use crate::metadata::Image;
use crate::types::{LeaderEpoch, PartitionIndex, Timestamp};

/// The time to store with a commit, which is after all cuts that `image` has.
pub(super) fn commit_time(
    image: &Image,
    topic: &str,
    partition: PartitionIndex,
    now: Timestamp,
) -> Timestamp {
    let last = image.log_cuts_named(topic, partition).pop();
    last.map_or(now, |cut| now.max(Timestamp::new(cut.until.get().saturating_add(1))))
}

impl Committed {
    /// The commit as clients see it.
    pub(super) fn after_cuts(
        &self,
        image: &Image,
        topic: &str,
        partition: PartitionIndex,
    ) -> Cow<'_, Self> {
        let mut cuts = image.log_cuts_named(topic, partition).into_iter();
        let deepest =
            cuts.find(|it| self.commit_timestamp <= it.until && self.leader_epoch < it.epoch);
        match deepest.filter(|cut| cut.offset < self.offset) {
            Some(cut) => Cow::Owned(Self {
                offset: cut.offset,
                leader_epoch: LeaderEpoch::UNKNOWN,
                ..self.clone()
            }),
            None => Cow::Borrowed(self),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Offset;

    #[test]
    fn only_a_commit_from_before_a_cut_and_beyond_it_goes_back() {
        let (whole, id) = Image::with_one_partition();
        let once = whole.with_cut(id, 5, 100, 1_000_000);
        let twice = once.with_cut(id, 7, 150, 1_000_000);
        // The coordinator has the image `known` at the commit, and `twice` at the fetch.
        let fetched = |known: &Image, offset, epoch, now| {
            let committed = Committed {
                offset: Offset::new(offset),
                leader_epoch: LeaderEpoch::new(epoch),
                metadata: String::new(),
                commit_timestamp: commit_time(known, "t", id.partition, Timestamp::new(now)),
                expire_timestamp: None,
                topic_id: id.topic,
                is_copied: false,
            };
            let shown = committed.after_cuts(&twice, "t", id.partition);
            (shown.offset.get(), shown.leader_epoch.get())
        };
        assert_eq!(fetched(&whole, 90, 3, 0), (90, 3));
        assert_eq!(fetched(&whole, 200, 3, 0), (100, -1));
        assert_eq!(fetched(&whole, 200, -1, 1_030_000), (100, -1), "a clock that is ahead");
        assert_eq!(fetched(&whole, 120, 5, 0), (120, 5), "an image that is behind");
        assert_eq!(fetched(&once, 200, -1, 0), (150, -1));
        assert_eq!(fetched(&twice, 200, 0, 0), (200, 0), "a later commit wins");
    }
}
