//! An operator's changes of a manifest. None of them makes a named segment unnamed, so none leads to
//! a deletion.

use super::manifest::NUMBERS_BELOW;
use super::{
    BucketError, Manifest, ObjectStore, ObjectVersion, PartitionKeys, Precondition, RemoteSegment,
};
use crate::types::Offset;

/// The writer of a manifest that an operator has released. Any leader may claim such a manifest.
pub(super) const NO_WRITER: u64 = 0;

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
