//! Reads the records of some topics from both sides, in step.

use core::time::Duration;
use std::collections::BTreeMap;
use std::hash::RandomState;
use std::time::Instant;

use super::comparison::{PartitionComparison, RecordDigest, SOURCE, TARGET};
use super::{RECHECK_PAUSE, VerifyFindings};
use crate::client::{
    ClientError, Cluster, Fetcher, Flow, IndexedPartition, OffsetAt, Span, TopicInfo,
    offsets_of_topics,
};
use crate::types::Offset;

/// Limit on the partitions whose keys and waiting records are in memory together.
pub(super) const PARTITIONS_MAX: usize = 32;
/// Leaves time for a read from tiered storage.
const FETCH_WAIT: Duration = Duration::from_secs(1);
/// The time in which a running copy gets the markers that the source has.
const MARKER_WAIT: Duration = Duration::from_secs(3);

/// An offset of each side, by partition.
type OffsetPairs = BTreeMap<IndexedPartition, [Offset; 2]>;

#[derive(Clone, Copy, Debug)]
pub(super) struct TopicTraits {
    pub(super) is_compacted: bool,
    /// A switched topic has its own retention and its own producers.
    pub(super) is_switched: bool,
    /// Set if the source's topic is not the one that was copied.
    pub(super) is_recreated: bool,
}

pub(super) struct TopicsReader<'a> {
    pub(super) clusters: &'a mut [Cluster; 2],
    /// The same topics of each side.
    pub(super) topics: [&'a mut [TopicInfo]; 2],
    pub(super) traits: &'a [TopicTraits],
    pub(super) seed: RandomState,
}

/// Gives both sides the offset that `pick` chooses.
fn for_both_sides(all: &OffsetPairs, pick: fn(Offset, Offset) -> Offset) -> OffsetPairs {
    all.iter().map(|(index, [one, other])| (*index, [pick(*one, *other); 2])).collect()
}

impl TopicsReader<'_> {
    fn set_read_committed(&mut self, is_set: bool) {
        self.clusters.iter_mut().for_each(|it| it.set_read_committed(is_set));
    }

    /// Asks the target first, so that a healthy copy is never ahead.
    fn offsets(
        &mut self,
        partitions: &[IndexedPartition],
        at: OffsetAt,
    ) -> Result<OffsetPairs, ClientError> {
        let mut pairs = OffsetPairs::new();
        for side in [TARGET, SOURCE] {
            let cluster = &mut self.clusters[side];
            let found =
                offsets_of_topics(cluster, self.topics[side], partitions, at, cluster.patience())?;
            for index in partitions {
                let missing =
                    || ClientError::Invalid(format!("partition {} has no offsets", index.1));
                pairs.entry(*index).or_default()[side] =
                    *found.get(index).filter(|it| it.get() >= 0).ok_or_else(missing)?;
            }
        }
        Ok(pairs)
    }

    /// Fetches until a position has advanced, and returns the new positions.
    fn fetch(
        &mut self,
        side: usize,
        spans: Vec<Span>,
        mut take: impl FnMut(IndexedPartition, RecordDigest),
    ) -> Result<Vec<Span>, ClientError> {
        let spare = self.clusters[side].apart();
        let (patience, timeout) = (spare.patience(), spare.timeout());
        let cluster = core::mem::replace(&mut self.clusters[side], spare);
        let mut fetcher = Fetcher::new(cluster, self.topics[side].to_vec(), spans.clone(), timeout);
        while fetcher.spans().iter().all(|it| spans.contains(it)) {
            patience.left().ok_or_else(|| {
                ClientError::Invalid("a broker returns no records before its end".to_owned())
            })?;
            fetcher.poll_with_headers(FETCH_WAIT, |span, header, record| {
                take((span.topic, span.partition), RecordDigest::of(header, record, &self.seed));
                Flow::More
            })?;
        }
        let reached = fetcher.spans().to_vec();
        self.clusters[side] = fetcher.into_cluster();
        let aim = |it: &Span| (it.topic, it.partition, it.end);
        match reached.iter().all(|new| spans.iter().any(|it| aim(it) == aim(new))) {
            true => Ok(reached),
            false => Err(ClientError::Invalid("a log was truncated while it was read".to_owned())),
        }
    }

    /// Reads from `positions` to `ends`. A side waits for the other, which bounds the memory.
    fn read(
        &mut self,
        (mut positions, ends): (OffsetPairs, &OffsetPairs),
        comparisons: &mut BTreeMap<IndexedPartition, PartitionComparison>,
        take: fn(&mut PartitionComparison, usize, RecordDigest),
    ) -> Result<(), ClientError> {
        let is_open =
            |index: &IndexedPartition, at: &[Offset; 2], side: usize| at[side] < ends[index][side];
        while positions
            .iter()
            .any(|(index, at)| is_open(index, at, SOURCE) || is_open(index, at, TARGET))
        {
            for (side, other) in [(SOURCE, TARGET), (TARGET, SOURCE)] {
                let due = positions.iter().filter(|(index, at)| {
                    is_open(index, at, side)
                        && (at[side] <= at[other] || !is_open(index, at, other))
                });
                let spans = Vec::from_iter(due.map(|(index, at)| Span {
                    topic: index.0,
                    partition: index.1,
                    position: at[side],
                    end: Some(ends[index][side]),
                }));
                if spans.is_empty() {
                    continue;
                }
                for span in self.fetch(side, spans, |index, it| {
                    take(comparisons.entry(index).or_default(), side, it)
                })? {
                    let index = (span.topic, span.partition);
                    let at = positions.entry(index).or_default();
                    at[side] = span.position;
                    comparisons.entry(index).or_default().advance(at[side].min(at[other]).get());
                }
            }
        }
        Ok(())
    }

    pub(super) fn compare(&mut self, findings: &mut VerifyFindings) -> Result<(), ClientError> {
        let pairs = self.topics[SOURCE].iter().zip(self.topics[TARGET].iter()).enumerate();
        let common = Vec::from_iter(pairs.flat_map(|(at, (original, copy))| {
            copy.partitions.iter().take(original.partitions.len()).map(move |it| (at, it.index))
        }));
        common.chunks(PARTITIONS_MAX).try_for_each(|some| self.compare_some(some, findings))
    }

    fn compare_some(
        &mut self,
        partitions: &[IndexedPartition],
        findings: &mut VerifyFindings,
    ) -> Result<(), ClientError> {
        self.set_read_committed(false);
        let (starts, ends) =
            (self.offsets(partitions, OffsetAt::Start)?, self.offsets(partitions, OffsetAt::End)?);
        // These are read later, so that only an open transaction puts one below its end.
        self.set_read_committed(true);
        let mut stable = self.offsets(partitions, OffsetAt::End)?;
        let unended = self.await_markers(&mut stable, &ends)?;
        let unstable = self.compare_unstable(&starts, &stable, &ends)?;
        let mut comparisons = BTreeMap::from_iter(
            partitions
                .iter()
                .map(|it| (*it, PartitionComparison::new(self.traits[it.0].is_compacted))),
        );
        let mut common_ends = for_both_sides(&stable, Offset::min);
        self.read(
            (for_both_sides(&starts, Offset::max), &common_ends),
            &mut comparisons,
            PartitionComparison::push,
        )?;
        common_ends.retain(|index, _| comparisons.entry(*index).or_default().close_range());
        if !common_ends.is_empty() {
            let later_ends = self.offsets(partitions, OffsetAt::End)?;
            self.read(
                (common_ends, &later_ends),
                &mut comparisons,
                PartitionComparison::supersede,
            )?;
        }
        let later_starts = for_both_sides(&self.offsets(partitions, OffsetAt::Start)?, Offset::max);
        for index in partitions {
            let name = format!("{}-{}", self.topics[TARGET][index.0].name, index.1);
            let traits = self.traits[index.0];
            findings.partitions += 1;
            for comparison in [&comparisons, &unstable].iter().filter_map(|it| it.get(index)) {
                findings.records += comparison.equal;
                findings.shifted += comparison.shifted;
                for (what, range) in comparison.differences(later_starts[index][SOURCE].get()) {
                    let text = |(count, first, last)| {
                        format!("{name}: {what}: {count}, at offsets {first} to {last}")
                    };
                    findings.differences.extend(range.map(text));
                }
            }
            traits.judge_bounds(&name, starts[index], ends[index], findings);
            let ([open, open_here], [source_end, end]) = (stable[index], ends[index]);
            let first_left_out = open.min(open_here).max(later_starts[index][SOURCE]);
            if unended.contains(index) {
                findings.differences.push(format!(
                    "{name}: the source has ended the transaction at offset {open_here}, but the copy \
                     lacks its marker"
                ));
            } else if traits.is_switched && traits.is_compacted && open < source_end {
                let doubt = format!("{name}: the source has an open transaction at offset {open}");
                findings.doubts.push(doubt);
            } else if traits.is_compacted
                && first_left_out < open.max(open_here).min(source_end).min(end)
            {
                findings.doubts.push(format!(
                    "{name}: records from offset {first_left_out} on are not compared, since only one \
                     side has ended their transaction"
                ));
            }
        }
        Ok(())
    }

    /// Waits briefly for the copies that have a transaction open which the source has ended, and raises
    /// their `stable` offsets. Returns the partitions in which the marker will never come.
    fn await_markers(
        &mut self,
        stable: &mut OffsetPairs,
        ends: &OffsetPairs,
    ) -> Result<Vec<IndexedPartition>, ClientError> {
        let lacks_marker = |index: &IndexedPartition, stable: &OffsetPairs| {
            stable[index][TARGET] < stable[index][SOURCE].min(ends[index][TARGET])
        };
        let waiting =
            stable.keys().filter(|it| !self.traits[it.0].is_switched && lacks_marker(it, stable));
        let (mut waiting, mut unended) = (Vec::from_iter(waiting.copied()), Vec::new());
        let (until, mut first_ends) = (Instant::now() + MARKER_WAIT, None);
        while !waiting.is_empty() && Instant::now() < until {
            self.set_read_committed(false);
            let reached = self.offsets(&waiting, OffsetAt::End)?;
            // The source's first end is read after its stable offset, so it lies beyond the marker.
            let first_ends = first_ends.get_or_insert_with(|| reached.clone());
            self.set_read_committed(true);
            for (index, [_, stable_here]) in self.offsets(&waiting, OffsetAt::End)? {
                let pair = stable.entry(index).or_default();
                pair[TARGET] = stable_here.min(pair[SOURCE]);
            }
            waiting.retain(|it| lacks_marker(it, stable));
            unended
                .extend(waiting.extract_if(.., |it| reached[it][TARGET] >= first_ends[it][SOURCE]));
            if !waiting.is_empty() {
                std::thread::sleep(RECHECK_PAUSE);
            }
        }
        Ok(unended)
    }

    /// Compares every record from the first open transaction on, since a committed read ends there.
    ///
    /// A side compacts up to its own last stable offset, so a compacted topic begins at the higher one.
    /// The offsets in between are left out, and keep the comparison from passing.
    fn compare_unstable(
        &mut self,
        starts: &OffsetPairs,
        stable: &OffsetPairs,
        ends: &OffsetPairs,
    ) -> Result<BTreeMap<IndexedPartition, PartitionComparison>, ClientError> {
        let mut positions = stable.clone();
        for (index, pair) in &mut positions {
            let pick = if self.traits[index.0].is_compacted { Offset::max } else { Offset::min };
            let first = pick(pair[SOURCE], pair[TARGET]);
            *pair = [first.max(starts[index][SOURCE]).max(starts[index][TARGET]); 2];
        }
        let (mut comparisons, ends) = (BTreeMap::new(), for_both_sides(ends, Offset::min));
        self.set_read_committed(false);
        self.read((positions, &ends), &mut comparisons, PartitionComparison::push)?;
        self.set_read_committed(true);
        Ok(comparisons)
    }
}

impl TopicTraits {
    fn judge_bounds(
        self,
        name: &str,
        [source_start, start]: [Offset; 2],
        [source_end, end]: [Offset; 2],
        findings: &mut VerifyFindings,
    ) {
        findings.uncopied = findings
            .uncopied
            .saturating_add((source_end.get() - end.max(source_start).get()).max(0).unsigned_abs());
        if self.is_switched {
            findings.differences.extend((end < source_end).then(|| {
                format!("{name}: the source ends at {source_end}, and the switched copy at {end}")
            }));
            let is_apart = source_start < source_end && source_end <= start;
            findings.doubts.extend((self.is_recreated && is_apart).then(|| {
                format!("{name}: the source's topic was created again, with offsets that the copy has deleted")
            }));
        } else if end > source_end {
            findings
                .differences
                .push(format!("{name}: the copy ends at {end}, but the source at {source_end}"));
        } else if start > source_start {
            findings.differences.push(format!(
                "{name}: the source starts at {source_start}, but the copy at {start}"
            ));
        } else if end <= source_start && source_start < source_end {
            findings.doubts.push(format!("{name} has none of the source's records yet"));
        }
    }
}
