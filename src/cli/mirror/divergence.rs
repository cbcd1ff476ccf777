//! Finds the common end of an old source's log and its switched copy, by comparing batches.

use core::hash::{Hash as _, Hasher as _};
use core::ops::Range;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::DefaultHasher;

use super::logs::{LogBound, PartitionOffsets, batches_at, bounds};
use super::source::at_source;
use crate::cli::CliError;
use crate::cli::json::Json;
use crate::client::groups::NamedPartition;
use crate::client::{ClientError, Cluster};
use crate::record::{Batch, BatchHeader, is_producer_reset};

const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;
/// Limits the gaps that one step of a search skips. The common end may then be found too low.
const SKIPS_MAX: u32 = 16;

#[derive(Debug)]
struct BatchDigest {
    header: BatchHeader,
    /// A hash for each offset, since compaction changes the CRC of a batch.
    records: BTreeMap<i64, u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum BatchLikeness {
    SameUntil(i64),
    Different,
    /// Before this offset, no record is in both logs.
    GapUntil(i64),
}

impl BatchDigest {
    fn of(batch: &Batch<'_>) -> Self {
        let mut scratch = Vec::new();
        let records = batch.records(DECOMPRESSED_BYTES_MAX, &mut scratch).into_iter().flatten();
        let records = records.map_while(Result::ok).map(|record| {
            let mut hasher = DefaultHasher::new();
            (record.timestamp.get(), record.key, record.value).hash(&mut hasher);
            (record.offset.get(), hasher.finish())
        });
        Self { header: *batch.header(), records: records.collect() }
    }

    fn offsets(&self) -> Range<i64> {
        self.header.base_offset.get()..self.header.next_offset().get()
    }

    fn compare(&self, other: &Self) -> BatchLikeness {
        let (ours, theirs) = (self.offsets(), other.offsets());
        if ours.end <= theirs.start || theirs.end <= ours.start {
            return BatchLikeness::GapUntil(ours.start.max(theirs.start));
        }
        let shared = self.records.iter().filter_map(|(at, it)| Some(other.records.get(at)? == it));
        let are_equal = Vec::from_iter(shared);
        let writer = |it: &Self| (it.header.producer_id, is_producer_reset(&it.header));
        if ours != theirs || writer(self) != writer(other) || are_equal.contains(&false) {
            BatchLikeness::Different
        } else if self.header.crc == other.header.crc || !are_equal.is_empty() {
            BatchLikeness::SameUntil(ours.end)
        } else {
            BatchLikeness::GapUntil(ours.end)
        }
    }
}

/// A binary search for the first offset at which two logs differ.
#[derive(Debug)]
struct EndSearch {
    /// The logs agree before its start, and are not known to agree from its end on.
    open: Range<i64>,
    middle: i64,
    /// The next offset to compare: `middle`, or the end of the gaps after it.
    probe: i64,
    skips: u32,
}

impl EndSearch {
    /// Begins with the last offset, which settles the usual case in one step.
    fn new(open: Range<i64>) -> Self {
        Self { middle: open.end - 1, probe: open.end - 1, open, skips: 0 }
    }

    fn learn(&mut self, likeness: BatchLikeness) {
        match likeness {
            BatchLikeness::GapUntil(next) if next < self.open.end && self.skips < SKIPS_MAX => {
                (self.probe, self.skips) = (next, self.skips + 1);
                return;
            }
            BatchLikeness::SameUntil(end) => self.open.start = end.min(self.open.end),
            _ => self.open.end = self.middle,
        }
        self.middle = self.open.start.midpoint(self.open.end);
        (self.probe, self.skips) = (self.middle, 0);
    }
}

/// Returns the partitions whose copy was switched exactly at the given offset.
fn switched_at(
    copy: &mut Cluster,
    offsets: &PartitionOffsets,
) -> Result<BTreeSet<NamedPartition>, ClientError> {
    let headers = batches_at(copy, offsets, |it| *it.header())?.into_iter();
    let resets =
        headers.filter(|(at, it)| is_producer_reset(it) && it.base_offset.get() == offsets[at]);
    Ok(resets.map(|it| it.0).collect())
}

/// Returns the partitions whose log in `old` cannot be continued from `copy`, each with the offsets
/// that only `old` has.
pub(super) fn only_in_old(
    old: &mut Cluster,
    copy: &mut Cluster,
    partitions: &BTreeSet<NamedPartition>,
) -> Result<BTreeMap<NamedPartition, Range<i64>>, CliError> {
    let starts = bounds(old, partitions, LogBound::Start).map_err(at_source)?;
    let ends = bounds(old, partitions, LogBound::End).map_err(at_source)?;
    let copy_starts = bounds(copy, partitions, LogBound::Start)?;
    let copy_ends = bounds(copy, partitions, LogBound::End)?;
    let shared = |it: &NamedPartition| starts[it].max(copy_starts[it])..ends[it].min(copy_ends[it]);
    let mut searches =
        BTreeMap::from_iter(partitions.iter().map(|it| (it, EndSearch::new(shared(it)))));
    // A reset at the old end is evidence even if the batches before it are deleted or compacted.
    let mut continued = switched_at(copy, &ends)?;
    loop {
        let open = searches.iter().filter(|it| !it.1.open.is_empty());
        let probes = PartitionOffsets::from_iter(open.map(|(at, it)| ((*at).clone(), it.probe)));
        if probes.is_empty() {
            break;
        }
        let ours = batches_at(old, &probes, BatchDigest::of).map_err(at_source)?;
        let theirs = batches_at(copy, &probes, BatchDigest::of)?;
        for (at, search) in searches.iter_mut().filter(|it| !it.1.open.is_empty()) {
            let both = ours.get(*at).zip(theirs.get(*at));
            let likeness = both
                .map_or(BatchLikeness::GapUntil(i64::MAX), |(ours, theirs)| ours.compare(theirs));
            if likeness == BatchLikeness::Different {
                continued.remove(*at);
            }
            search.learn(likeness);
        }
    }
    let diverged = searches.into_iter().filter_map(|(at, search)| {
        let (start, end) = (starts[at], ends[at]);
        let agreed = Some(search.open.start).filter(|it| *it > shared(at).start);
        let begins_anew = start == end && end <= copy_starts[at];
        let continues = agreed == Some(end) || begins_anew || continued.contains(at);
        (!continues).then(|| (at.clone(), agreed.unwrap_or(start)..end))
    });
    Ok(diverged.collect())
}

/// A table row for some offsets of a partition.
pub(super) fn offsets_row(((topic, index), offsets): (&NamedPartition, &Range<i64>)) -> Json {
    let bound = |offset: i64| Json::from((!offsets.is_empty()).then_some(offset));
    Json::object([
        ("topic", Json::text(topic)),
        ("partition", (*index).into()),
        ("first_offset", bound(offsets.start)),
        ("last_offset", bound(offsets.end - 1)),
        ("offsets", (offsets.end - offsets.start).max(0).into()),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_ends_after_the_last_equal_record_despite_gaps() {
        for (spacing, fork) in (1..5).flat_map(|spacing| (0..=40).map(move |fork| (spacing, fork)))
        {
            let mut search = EndSearch::new(0..40);
            while !search.open.is_empty() {
                search.learn(match search.probe {
                    at if at % spacing != 0 => BatchLikeness::GapUntil(at + 1),
                    at if at < fork => BatchLikeness::SameUntil(at + 1),
                    _ => BatchLikeness::Different,
                });
            }
            let last_equal = (0..fork).rfind(|at| at % spacing == 0);
            assert_eq!(search.open.start, last_equal.map_or(0, |at| at + 1), "{spacing} {fork}");
        }
    }
}
