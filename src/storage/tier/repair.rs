//! Changes of a manifest that is out of date or disagrees with the leader's log. None of them makes
//! a named segment unnamed, so none leads to a deletion.

use super::manifest::NUMBERS_BELOW;
use super::{
    BucketError, Manifest, ObjectStore, ObjectVersion, PartitionKeys, Precondition, RemoteSegment,
    SegmentName,
};
use crate::log::LeaderEpochs;
use crate::types::{ColdSort as _, LeaderEpoch, Offset};

/// The writer of a manifest that an operator has released. Any leader may claim such a manifest.
pub(super) const NO_WRITER: u64 = 0;

/// The first of the adjacent segments of which the last begins before `offset` and ends after it.
fn first_of_run_across<'a>(
    sorted: impl DoubleEndedIterator<Item = &'a RemoteSegment>,
    offset: Offset,
) -> Option<SegmentName> {
    let mut earlier = sorted.rev();
    let last = earlier.find(|it| it.name.base_offset < offset && offset < it.end_offset)?;
    Some(earlier.fold(last.name, |first, it| {
        let precedes =
            it.end_offset == first.base_offset && it.name.leader_epoch <= first.leader_epoch;
        if precedes { it.name } else { first }
    }))
}

/// Whether the `local` log continues that of the segment's uploader.
fn shares_log(segment: SegmentName, local: &LeaderEpochs) -> bool {
    local.entries().iter().any(|(epoch, _)| *epoch == segment.leader_epoch)
}

/// Drops the segments that may contradict an earlier leader's, if the `local` log continues only
/// that earlier leader's log. A second unclean election has then undone the first.
pub(super) fn drop_disputed(segments: &mut Vec<RemoteSegment>, local: &LeaderEpochs) {
    segments.cold_sort_by_key(|it| it.name.leader_epoch);
    let mut shared_end = Offset::ZERO;
    segments.retain(|it| {
        let is_shared = shares_log(it.name, local);
        if is_shared {
            shared_end = shared_end.max(it.end_offset);
        }
        is_shared || it.name.base_offset >= shared_end
    });
}

impl Manifest {
    /// Whether each offset from `from` to `end` is below the log start or in a served segment.
    pub(super) fn covers(&self, from: Offset, end: Offset) -> bool {
        let mut reached = from.max(self.start);
        for segment in self.segments_after(reached) {
            if reached >= end || segment.name.base_offset > reached || segment.is_placeholder() {
                break;
            }
            reached = segment.end_offset;
        }
        reached >= end
    }

    /// The parts of the unnamed segments that no later leader can have cut from the log.
    ///
    /// A leader that cuts the log uploads from there on, so the segments of earlier leaders count
    /// only up to its first upload. Those of a leader whose epoch is in the `local` log count whole.
    pub(super) fn uncut(
        &self,
        unnamed: &[RemoteSegment],
        local: &LeaderEpochs,
    ) -> Vec<RemoteSegment> {
        let mut kept =
            Vec::from_iter(unnamed.iter().copied().filter(|it| it.end_offset > self.end));
        kept.cold_sort_by_key(|it| (core::cmp::Reverse(it.name.leader_epoch), it.name.base_offset));
        let mut cut = Offset::new(i64::MAX);
        for uploads in kept.chunk_by_mut(|a, b| a.name.leader_epoch == b.name.leader_epoch) {
            let first = uploads[0].name;
            if !shares_log(first, local) {
                uploads.iter_mut().for_each(|it| it.end_offset = it.end_offset.min(cut));
            }
            cut = cut.min(first.base_offset);
        }
        kept.retain(RemoteSegment::is_possible);
        kept
    }

    /// The first served offset that a later leader has uploaded again. This manifest is then an
    /// earlier version, and that leader may have cut the log there.
    ///
    /// If the local record at `limit` is older than that leader, the log does not continue its history.
    pub(super) fn superseded_from(
        &self,
        unnamed: &[RemoteSegment],
        limit: Offset,
        local: &LeaderEpochs,
    ) -> Option<Offset> {
        let supersedes = |segment: &&RemoteSegment| {
            let epoch = segment.name.leader_epoch;
            epoch > self.leader_epoch
                && segment.end_offset > self.start
                && local.epoch_at(limit).is_none_or(|first| first >= epoch)
        };
        let starts =
            unnamed.iter().filter(supersedes).map(|it| it.name.base_offset.max(self.start));
        starts.min().filter(|from| *from < self.end)
    }

    /// Serves the later leaders' segments in place of those that they supersede, if they reach the
    /// local log at `limit`. Returns their number. The replaced segments are set aside.
    pub(super) fn adopt_later_history(
        &mut self,
        unnamed: &[RemoteSegment],
        limit: Offset,
        local: &LeaderEpochs,
    ) -> usize {
        let Some(from) = self.superseded_from(unnamed, limit, local) else { return 0 };
        let mut later = self.clone();
        later.cut(from);
        let mut uploads = later.uncut(unnamed, local);
        uploads.retain(|segment| segment.name.leader_epoch > self.leader_epoch);
        let count = later.adopt(&uploads, Some(limit));
        if later.end < limit {
            return 0;
        }
        *self = later;
        count
    }

    /// Appends the unnamed segments that continue the manifest, up to the offset `limit`. Returns
    /// their number.
    ///
    /// A later version of the manifest can have added only segments of this or a later epoch. Of two
    /// segments at one offset, that of the earlier leader is a failed upload.
    pub fn adopt(&mut self, unnamed: &[RemoteSegment], limit: Option<Offset>) -> usize {
        self.adopt_since(self.leader_epoch, unnamed, limit)
    }

    /// Like [`Manifest::adopt`], with the segments of all leaders since that of the newest segment.
    ///
    /// `limit_epoch` is the epoch of the local record at `limit`. Its leader had the same log before
    /// that offset, so the segments from that epoch on count too.
    pub(super) fn adopt_from_earlier_leaders(
        &mut self,
        unnamed: &[RemoteSegment],
        limit: Offset,
        limit_epoch: Option<LeaderEpoch>,
    ) -> usize {
        let epoch = self.segments.last().map(|it| it.name.leader_epoch).unwrap_or_default();
        let since = limit_epoch.map_or(epoch, |it| it.min(epoch));
        let count = self.adopt_since(since, unnamed, Some(limit));
        count + limit_epoch.map_or(0, |it| self.continue_with_uploads_of(it, unnamed, limit))
    }

    /// Goes on with the segments of the leader of `epoch`, where a later leader has uploaded only a
    /// part of them again. Segments that overlap them are set aside.
    fn continue_with_uploads_of(
        &mut self,
        epoch: LeaderEpoch,
        unnamed: &[RemoteSegment],
        limit: Offset,
    ) -> usize {
        let own =
            Vec::from_iter(unnamed.iter().copied().filter(|it| it.name.leader_epoch == epoch));
        let next =
            own.iter().filter(|it| it.name.base_offset <= self.end && self.end < it.end_offset);
        let Some(from) = next.map(|it| it.name.base_offset.max(self.start)).max() else { return 0 };
        if self.end >= limit || self.cut_needs_pages(from) {
            return 0;
        }
        self.cut(from);
        self.adopt_since(epoch, &own, Some(limit)) + self.adopt_since(epoch, unnamed, Some(limit))
    }

    /// Closes gaps between the uploads of later leaders with the segments of earlier ones, up to the
    /// offset `limit`. Returns the number of adopted segments.
    ///
    /// A leader uploads from the end of its manifest. If it began exactly where the earlier segments
    /// end, and no other upload precedes it, then it had adopted them. The log must not have been cut.
    pub(super) fn bridge_gaps(&mut self, unnamed: &[RemoteSegment], limit: Offset) -> usize {
        let mut count = 0;
        while let Some(epoch) = self.segments.last().map(|it| it.name.leader_epoch) {
            let (later, mut earlier): (Vec<RemoteSegment>, Vec<_>) =
                unnamed.iter().partition(|it| it.name.leader_epoch >= epoch);
            let starts = later.iter().map(|it| it.name.base_offset);
            let Some(resumed) = starts.filter(|it| self.end < *it && *it <= limit).min() else {
                break;
            };
            earlier.retain(|it| it.end_offset <= resumed);
            let mut bridged = self.clone();
            let bridging = bridged.adopt_since(LeaderEpoch::default(), &earlier, None);
            if bridged.end != resumed {
                break;
            }
            *self = bridged;
            count += bridging + self.adopt_since(epoch, &later, Some(limit));
        }
        count
    }

    fn adopt_since(
        &mut self,
        mut epoch: LeaderEpoch,
        unnamed: &[RemoteSegment],
        limit: Option<Offset>,
    ) -> usize {
        let (before, from) = (self.segments.len(), self.end);
        let mut sorted = unnamed.to_vec();
        sorted.cold_sort_by_key(|it| {
            (it.name.base_offset.max(self.start), core::cmp::Reverse(it.name.leader_epoch))
        });
        sorted.iter_mut().for_each(|it| {
            it.end_offset = limit.map_or(it.end_offset, |end| end.min(it.end_offset))
        });
        loop {
            for segment in &sorted {
                if segment.name.base_offset.max(self.start) == self.end
                    && segment.name.leader_epoch >= epoch
                    && segment.end_offset > self.end
                {
                    self.segments.push(*segment);
                    (self.end, epoch) = (segment.end_offset, segment.name.leader_epoch);
                }
            }
            // A leader that has adopted before went on at its local start, within a segment.
            let later = sorted
                .iter()
                .filter(|it| it.name.leader_epoch > epoch && it.name.base_offset > from);
            let Some(first) = first_of_run_across(later, self.end) else {
                return self.segments.len() - before;
            };
            (self.end, epoch) = (first.base_offset, first.leader_epoch);
            self.segments.retain(|it| it.name.base_offset < self.end);
            self.segments.last_mut().expect("it begins in an adopted one").end_offset = self.end;
        }
    }

    /// Serves a segment again if it begins in a hole, up to the hole's end. Returns whether it does.
    /// A placeholder counts as a hole. The manifest must be whole.
    pub fn bring_back(&mut self, segment: &RemoteSegment) -> bool {
        let from = segment.name.base_offset.max(self.start);
        let at = self.segments.partition_point(|it| it.end_offset <= from);
        let next = self.segments.get(at).copied();
        let lost = next.filter(|it| it.is_placeholder() && it.name.base_offset <= from);
        let hole_end = next.map_or(self.end, |it| it.name.base_offset);
        let end_offset = segment.end_offset.min(lost.map_or(hole_end, |it| it.end_offset));
        if from >= end_offset {
            return false;
        }
        let before = lost.filter(|it| it.name.base_offset.max(self.start) < from);
        let after = lost.filter(|it| it.end_offset > end_offset);
        let entries = [
            before.map(|it| RemoteSegment { end_offset: from, ..it }),
            Some(RemoteSegment { end_offset, ..*segment }),
            after.map(|it| RemoteSegment::placeholder(end_offset..it.end_offset, &it)),
        ];
        self.segments.splice(at..at + usize::from(lost.is_some()), entries.into_iter().flatten());
        self.set_aside.retain(|it| it.name != segment.name || it.end_offset > end_offset);
        true
    }

    /// The manifest with which an operator lets uploads continue at `offset`, after a cut or a hole.
    /// `None` if the offset is impossible.
    pub fn continued_at(current: Option<&Self>, offset: Offset) -> Option<Self> {
        (offset.get().cast_unsigned() < NUMBERS_BELOW).then_some(())?;
        // A leader opens a closed manifest at the folder's first segment, or at its own log start.
        let Some(current) = current else {
            return Some(Self { is_closed: true, writer: NO_WRITER, ..Self::default() });
        };
        let mut next = Self { is_closed: false, writer: NO_WRITER, ..current.clone() };
        next.cut(offset);
        // The leader of a cluster from a backup may have a lower epoch than the last claim.
        next.leader_epoch = next.leader_epoch.min(next.epochs.latest().unwrap_or_default());
        Some(next)
    }

    /// Writes a command's change, if the manifest still has the `version` that the command read.
    /// A whole manifest is stored flat, and its leader moves the segments to pages again.
    ///
    /// # Errors
    ///
    /// The store fails, or the manifest has changed.
    pub fn replace(
        &self,
        store: &dyn ObjectStore,
        keys: &PartitionKeys,
        version: Option<ObjectVersion>,
    ) -> Result<(), String> {
        let (key, bytes) =
            (keys.manifest(), Self { number: self.number + 1, ..self.clone() }.encode());
        Self::decode(&bytes).map_err(|what| format!("the object {key} {what}"))?;
        match store.put(&key, bytes, version.map_or(Precondition::Absent, Precondition::Unchanged))
        {
            Ok(_) => Ok(()),
            Err(BucketError::Conflict) => {
                Err(format!("a broker has just changed {key}: run this command again"))
            }
            Err(error) => Err(format!("cannot write {key}: {error}")),
        }
    }
}
