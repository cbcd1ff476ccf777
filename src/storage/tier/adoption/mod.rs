//! Brings a manifest that is out of date back to the history that its folder has.
//!
//! The folder may hold several histories, because an election can replace uploaded records. The
//! leader epochs of the records tell them apart: within one log they never fall, and two logs that
//! agree on a record's epoch agree on all earlier records. The sources are therefore ranked: first the
//! local log, then the uploads of each leader, the latest first. The manifest has the rank of the
//! leader that wrote it. A source counts up to the first offset at which a higher one contradicts it.
//! What remains is one history, so any of its segments may serve an offset. Records that an operator
//! has given up do not count at all.

use core::cmp::Reverse;
use core::ops::Range;
use std::collections::BTreeMap;

use super::repair::NO_WRITER;
use super::{FolderSurvey, Manifest, RemoteSegment};
use crate::log::LeaderEpochs;
use crate::types::{ColdSort as _, LeaderEpoch, Offset};

/// The log of the leader that adopts.
#[derive(Clone, Debug)]
pub(super) struct LocalLog<'a> {
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) offsets: Range<Offset>,
    pub(super) epochs: &'a LeaderEpochs,
}

/// A change of a manifest. It makes no named segment unnamed, so it leads to no deletion.
#[derive(Debug)]
pub(super) struct Adoption {
    /// The manifest's segments are set aside from this offset on.
    pub(super) from: Offset,
    /// Ascending, perhaps with gaps.
    pub(super) segments: Vec<RemoteSegment>,
}

impl Adoption {
    /// The number of segments before the first gap, and the offset that they reach.
    pub(super) fn unbroken(&self) -> (usize, Offset) {
        let mut reached = self.from;
        let continues = |segment: &&RemoteSegment| {
            segment.name.base_offset <= core::mem::replace(&mut reached, segment.end_offset)
        };
        let count = self.segments.iter().take_while(continues).count();
        (count, self.segments[..count].last().map_or(self.from, |last| last.end_offset))
    }

    pub(super) fn changes(&self, manifest: &Manifest) -> bool {
        self.from < manifest.end || !self.segments.is_empty()
    }
}

/// Adjacent records of one epoch.
struct EpochRun {
    epoch: LeaderEpoch,
    offsets: Range<Offset>,
    /// Unset if only the uploader's epoch is known, as before format 16. The records may be older.
    /// They count as the uploader's own, so no earlier leader's segment is served after them.
    is_exact: bool,
}

fn runs(epochs: &LeaderEpochs, offsets: Range<Offset>, uploader: LeaderEpoch) -> Vec<EpochRun> {
    let ends = epochs.entries().iter().skip(1).map(|entry| entry.1).chain([offsets.end]);
    let run = |(&(epoch, start), end): (&(LeaderEpoch, Offset), Offset)| EpochRun {
        epoch,
        offsets: start.max(offsets.start)..end.min(offsets.end),
        is_exact: true,
    };
    let mut runs = Vec::from_iter(epochs.entries().iter().zip(ends).map(run));
    if runs.is_empty() {
        runs.push(EpochRun { epoch: uploader, offsets, is_exact: false });
    }
    runs.retain(|run| !run.offsets.is_empty());
    runs
}

/// The offsets that each epoch is known to have in the history that wins.
#[derive(Default)]
struct KnownEpochs(BTreeMap<LeaderEpoch, Range<Offset>>);

impl KnownEpochs {
    /// Adds the records of `runs` before `end`.
    fn add(&mut self, runs: &[EpochRun], end: Offset) {
        for run in runs.iter().filter(|run| run.offsets.start < end) {
            let (start, end) = (run.offsets.start, run.offsets.end.min(end));
            let known = self.0.entry(run.epoch).or_insert(start..end);
            *known = known.start.min(start)..known.end.max(end);
        }
    }

    /// The first offset at which a higher epoch has already begun, or a lower one still lasts.
    fn contradiction(&self, runs: &[EpochRun]) -> Option<Offset> {
        let of_run = |run: &EpochRun| {
            let Range { start, end } = run.offsets;
            let offsets = self.0.iter().filter_map(|(epoch, known)| match *epoch > run.epoch {
                true => Some(known.start.max(start)).filter(|offset| *offset < end),
                false => (run.is_exact && *epoch < run.epoch && known.end > start).then_some(start),
            });
            offsets.min()
        };
        runs.iter().filter_map(of_run).min()
    }

    /// Drops the segments without epochs that overlap the uploads of an earlier leader whose records
    /// this log continues. They may be from an election that was undone. `named` is the manifest's
    /// leader and end.
    fn drop_disputed(
        &self,
        unnamed: &mut Vec<RemoteSegment>,
        named: (LeaderEpoch, Offset),
        survey: &FolderSurvey,
    ) {
        let mut proven_ends = BTreeMap::new();
        let uploads = unnamed.iter().map(|it| (it.name.leader_epoch, it.end_offset));
        for (epoch, end) in uploads.chain([named]) {
            let Some(known) = self.0.get(&epoch) else { continue };
            let proven = proven_ends.entry(epoch).or_insert(Offset::ZERO);
            *proven = end.min(known.end).max(*proven);
        }
        unnamed.retain(|RemoteSegment { name, .. }| {
            self.0.contains_key(&name.leader_epoch)
                || survey.epochs.get(name).is_some_and(|epochs| !epochs.entries().is_empty())
                || proven_ends.range(..name.leader_epoch).all(|(_, end)| *end <= name.base_offset)
        });
    }

    /// Ends the uploads of each leader where the `local` log or a later leader contradicts them, and
    /// adds the rest. The latest leader's segments come first.
    fn add_uploads(&mut self, segments: &mut [RemoteSegment], survey: &FolderSurvey, local: &Self) {
        let unknown = LeaderEpochs::default();
        for uploads in segments.chunk_by_mut(|a, b| a.name.leader_epoch == b.name.leader_epoch) {
            let of_segment = |&RemoteSegment { name, end_offset, .. }: &RemoteSegment| {
                let epochs = survey.epochs.get(&name).unwrap_or(&unknown);
                runs(epochs, name.base_offset..end_offset, name.leader_epoch)
            };
            let all = Vec::from_iter(uploads.iter().flat_map(of_segment));
            let ends = [self.contradiction(&all), local.contradiction(&all)];
            let end = ends.into_iter().flatten().min().unwrap_or(Offset::new(i64::MAX));
            uploads.iter_mut().for_each(|it| it.end_offset = it.end_offset.min(end));
            self.add(&all, end);
        }
    }
}

/// Segments that serve as many of `offsets` as possible. The search runs backwards, because a
/// segment can be served only from its first record on. Of two segments with an offset, that of the
/// earlier leader may be a failed upload whose deletion has begun.
fn chain(mut segments: Vec<RemoteSegment>, offsets: Range<Offset>) -> Vec<RemoteSegment> {
    segments.cold_sort_by_key(|segment| segment.end_offset);
    let (mut end, mut reaching, mut chain) = (offsets.end, Vec::new(), Vec::new());
    while end > offsets.start {
        reaching.extend(core::iter::from_fn(|| segments.pop_if(|it| it.end_offset >= end)));
        reaching.retain(|segment: &RemoteSegment| segment.name.base_offset < end);
        let best = reaching.iter().max_by_key(|segment| {
            let base = segment.name.base_offset;
            (segment.name.leader_epoch, Reverse(base.max(offsets.start)), base)
        });
        chain.extend(best.map(|segment| RemoteSegment { end_offset: end, ..*segment }));
        let next = best.map(|it| it.name.base_offset).or(segments.last().map(|it| it.end_offset));
        end = next.unwrap_or(offsets.start);
    }
    chain.reverse();
    chain
}

impl Manifest {
    /// The end of this manifest's part in the history that wins, and the unnamed segments of it.
    fn winning_history(
        &self,
        survey: &FolderSurvey,
        local: Option<&LocalLog<'_>>,
    ) -> (Offset, Vec<RemoteSegment>) {
        let (mut uploaded, mut in_log) = (KnownEpochs::default(), KnownEpochs::default());
        let mut unnamed = survey.adoptable();
        if let Some(LocalLog { leader_epoch, offsets, epochs }) = local {
            in_log.add(&runs(epochs, offsets.clone(), *leader_epoch), offsets.end);
            // Only a copy of the cluster can have had a later leader.
            unnamed.retain(|segment| segment.name.leader_epoch <= *leader_epoch);
            in_log.drop_disputed(&mut unnamed, (self.leader_epoch, self.end), survey);
        }
        unnamed.cold_sort_by_key(|segment| Reverse(segment.name.leader_epoch));
        // An operator's choice of a history outranks all leaders.
        let count = unnamed.partition_point(|segment| {
            self.writer != NO_WRITER && segment.name.leader_epoch > self.leader_epoch
        });
        let (later, earlier) = unnamed.split_at_mut(count);
        uploaded.add_uploads(later, survey, &in_log);
        // The local log alone sets no named record aside: that needs a permit.
        let own = runs(&self.epochs, self.start..self.end, self.leader_epoch);
        let ends = [uploaded.contradiction(&own), survey.given_up_from];
        let end = ends.into_iter().flatten().min().unwrap_or(self.end);
        uploaded.add(&own, end);
        uploaded.add_uploads(earlier, survey, &in_log);
        unnamed.retain(RemoteSegment::is_possible);
        (end, unnamed)
    }

    fn adoption(&self, unnamed: Vec<RemoteSegment>, offsets: Range<Offset>) -> Adoption {
        let (end, segments) = (offsets.start, chain(unnamed, offsets));
        let from = segments.first().map_or(end, |it| it.name.base_offset.clamp(self.start, end));
        Adoption { from, segments }
    }

    /// Leads up to the local log. Each earlier record of that log has been uploaded.
    pub(super) fn adoption_before(&self, survey: &FolderSurvey, local: &LocalLog<'_>) -> Adoption {
        let (end, unnamed) = self.winning_history(survey, Some(local));
        let mut adoption = self.adoption(unnamed.clone(), end..local.offsets.start);
        // Another replica's log may begin where the last segment ends, and nothing would adopt the
        // rest of a named segment. Its epochs show that the local log has the same records.
        if let Some(last) = adoption.segments.last_mut()
            && last.end_offset == local.offsets.start
            && survey.epochs.get(&last.name).is_some_and(|it| !it.entries().is_empty())
            && let Some(whole) = unnamed.iter().find(|it| it.name == last.name)
        {
            last.end_offset = whole.end_offset.min(local.offsets.end);
        }
        adoption
    }

    /// Leads as far as the folder's segments go without a gap.
    pub(super) fn adoption_of_all(&self, survey: &FolderSurvey) -> Adoption {
        let (end, mut unnamed) = self.winning_history(survey, None);
        // The manifest's leader may have cut the log at its end, and uploaded nothing since.
        // The leader of a history that was given up outranks no other.
        let is_given_up = survey.given_up_from.is_some();
        unnamed.retain(|segment| is_given_up || segment.name.leader_epoch >= self.leader_epoch);
        let last = unnamed.iter().map(|segment| segment.end_offset).max().unwrap_or(end);
        let mut adoption = self.adoption(unnamed, end..last);
        adoption.segments.truncate(adoption.unbroken().0);
        adoption
    }

    /// Returns the number of adopted segments.
    pub(super) fn apply(&mut self, adoption: &Adoption, survey: &FolderSurvey) -> usize {
        if adoption.from < self.end {
            self.cut(adoption.from);
        }
        for segment in &adoption.segments {
            let epochs = survey.epochs.get(&segment.name).map_or(&[][..], LeaderEpochs::entries);
            for (epoch, offset) in epochs.iter().filter(|entry| entry.1 < segment.end_offset) {
                self.epochs.assign(*epoch, self.start.max(*offset));
            }
            self.segments.push(*segment);
            self.end = segment.end_offset;
            self.leader_epoch = self.leader_epoch.max(segment.name.leader_epoch);
        }
        adoption.segments.len()
    }

    /// Continues a whole manifest with the folder's unnamed segments, and returns their number. They
    /// replace the records that a later leader has cut.
    pub fn adopt(&mut self, survey: &FolderSurvey) -> usize {
        self.apply(&self.adoption_of_all(survey), survey)
    }
}

#[cfg(test)]
mod tests;
