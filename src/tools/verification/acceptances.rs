//! Detects records that a share group delivers again after their acceptance was confirmed.

use core::ops::Range;
use std::collections::BTreeMap;

use super::Finding;
use crate::types::Offset;

/// The number of confirmations at the time when a fetch was sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FetchStamp(usize);

/// The offsets whose acceptance the leaders have confirmed to any consumer of a share group.
#[derive(Clone, Debug, Default)]
pub struct Acceptances {
    /// The end of each range, by its partition and first offset. Ranges neither overlap nor touch.
    ranges: BTreeMap<(i32, i64), i64>,
    /// All confirmations in the order of their arrival.
    confirmations: Vec<(i32, Range<i64>)>,
}

impl Acceptances {
    /// Returns the stamp for a fetch that is sent after this call.
    pub fn stamp(&self) -> FetchStamp {
        FetchStamp(self.confirmations.len())
    }

    pub fn confirm(&mut self, partition: i32, mut offsets: Range<i64>) {
        self.confirmations.push((partition, offsets.clone()));
        while let Some(other) = self.last_starting_by(partition, offsets.end)
            && other.end >= offsets.start
        {
            self.ranges.remove(&(partition, other.start));
            offsets = offsets.start.min(other.start)..offsets.end.max(other.end);
        }
        self.ranges.insert((partition, offsets.start), offsets.end);
    }

    /// Checks a record that the fetch with `stamp` has acquired. A confirmation after that stamp
    /// proves nothing: the consumer may have lost its lock before it read the response.
    pub fn check(&self, partition: i32, offset: Offset, stamp: FetchStamp) -> Option<Finding> {
        let at = offset.get();
        self.last_starting_by(partition, at).filter(|range| range.contains(&at))?;
        let mut later = self.confirmations[stamp.0..].iter();
        let is_later = later.any(|(of, offsets)| *of == partition && offsets.contains(&at));
        (!is_later).then_some(Finding::Redelivered { partition, offset })
    }

    fn last_starting_by(&self, partition: i32, offset: i64) -> Option<Range<i64>> {
        let mut ranges = self.ranges.range((partition, i64::MIN)..=(partition, offset));
        ranges.next_back().map(|(&(_, start), &end)| start..end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_wrong_only_in_a_fetch_sent_after_its_confirmation() {
        let mut acceptances = Acceptances::default();
        for offsets in [0..10, 2..4, 12..13] {
            acceptances.confirm(1, offsets);
        }
        let early = acceptances.stamp();
        acceptances.confirm(1, 10..11);
        let wrong = |partition, stamp| -> Vec<i64> {
            let is_wrong =
                |at: &i64| acceptances.check(partition, Offset::new(*at), stamp).is_some();
            (8..14).filter(is_wrong).collect()
        };
        assert_eq!(wrong(1, early), [8, 9, 12]);
        assert_eq!(wrong(1, acceptances.stamp()), [8, 9, 10, 12]);
        assert_eq!(wrong(2, acceptances.stamp()), [0; 0]);
    }
}
