//! Seals segments, and lets one job at a time take them, to replace them or to move them.

use super::{Active, Chunks, Directory, Log, LogDirectory, Names, SealedSegment};
use crate::types::{Offset, Position};

impl Log {
    /// Seals the active segment, and begins one at `base`.
    pub(super) fn roll(
        &mut self,
        base: Offset,
        snapshot: impl FnOnce() -> Option<Vec<u8>>,
        chunks: &mut Chunks,
    ) {
        // An empty segment spans a gap that is too wide for an index. Checkpoints and truncations
        // rely on a segment for each offset from the log start on.
        if self.active.is_none() && base > self.end_offset {
            self.begin_segment(self.end_offset, chunks);
        }
        if let Some(active) = self.active.take() {
            self.seal(active, base, snapshot());
        }
        self.begin_segment(base, chunks);
    }

    fn begin_segment(&mut self, base: Offset, chunks: &mut Chunks) {
        self.active = Some(Active::new(base, self.take_serial()));
        self.tail.start_segment(base, chunks);
    }

    /// The segments that may be compacted: sealed, and before both durable checkpoints. Recovery
    /// cuts a segment at its checkpoint's position, which means nothing in a rewritten file.
    pub fn compactable(&self) -> impl Iterator<Item = &SealedSegment> {
        self.sealed.iter().filter(|segment| segment.base_offset < self.checkpointed_before)
    }

    /// Whether only the newer checkpoint has passed some segment.
    pub fn awaits_second_checkpoint(&self) -> bool {
        self.checkpointed_before < self.checkpointed
    }

    /// Replaces the consecutive segments `old` with `new`.
    ///
    /// # Panics
    ///
    /// If the log does not have those segments.
    pub fn replace(&mut self, old: &[Offset], new: SealedSegment, chunks: &mut Chunks) {
        let at = self.sealed.iter().position(|segment| segment.base_offset == old[0]);
        let at = at.expect("nothing else changes a log that is compacted");
        let replaced: Vec<SealedSegment> = self.sealed.drain(at..at + old.len()).collect();
        assert!(replaced.iter().map(|segment| &segment.base_offset).eq(old));
        let bytes: u64 = replaced.iter().map(|segment| segment.size.get()).sum();
        self.removals.count.compacted_bytes += bytes.saturating_sub(new.size.get());
        // The previous segment was kept open while compaction renamed its files. Those renames are
        // done by now, so close it.
        at.checked_sub(1).into_iter().for_each(|before| self.sealed[before].let_go());
        self.sealed.insert(at, new);
        // Evict the in-memory chunks of the replaced segments: their bytes and positions do not
        // match the compacted segment. They must leave with the old version, or a recall would look
        // for their bytes in the new file.
        while self.tail.first_segment().is_some_and(|base| old.last() >= Some(&base)) {
            assert!(self.evict(chunks), "what is sealed is durable");
        }
        self.layout += 1;
    }

    /// Whether a compaction, move or truncation has exclusive use of the sealed segments.
    pub fn is_claimed(&self) -> bool {
        self.is_claimed
    }

    pub(crate) fn claim_segments(&mut self) {
        assert!(!self.is_claimed, "one job at a time has the segments");
        self.is_claimed = true;
    }

    /// Ends the exclusive use. All segment files must have their final names.
    pub(crate) fn release_segments(&mut self) {
        self.is_claimed = false;
        let pinned = self.sealed.iter_mut().filter(|segment| segment.is_pinned);
        pinned.for_each(SealedSegment::let_go);
    }

    /// The name of the log's directory.
    pub fn name(&self) -> &str {
        self.directory.rsplit('/').next().unwrap_or_default()
    }

    /// Bytes in segments that are not yet sealed.
    pub fn unsealed_bytes(&self) -> u64 {
        let sealing: u64 = self.sealing.iter().map(|sealing| sealing.size.get()).sum();
        sealing + self.active.as_ref().map_or(0, |active| active.size.get())
    }

    /// Whether a segment is being sealed.
    pub fn is_sealing(&self) -> bool {
        !self.sealing.is_empty()
    }

    /// Whether all data is in sealed segments and no file is being written.
    pub fn is_sealed_whole(&self) -> bool {
        let is_unused = |active: &Active| active.size == Position::ZERO && active.writer.is_quiet();
        self.sealing.is_empty() && self.active.as_ref().is_none_or(is_unused)
    }

    /// Switches to the log directory `parent`, which has a complete, durable copy.
    ///
    /// # Panics
    ///
    /// If any data is not sealed.
    pub fn relocate(&mut self, parent: &LogDirectory) {
        assert!(self.is_sealed_whole(), "only what is sealed was copied");
        self.directory = parent.path.join(self.name());
        self.parent = parent.clone();
        let own_durable = self.directory_state == Directory::Present;
        self.names = Names { own_durable, ..Names::default() };
        if let Some(base) = self.active.as_ref().map(Active::base) {
            let serial = self.take_serial();
            self.active = Some(Active::new(base, serial));
        }
        // Cancel pending file removals: the old directory is deleted as a whole, with those files.
        self.removals.forget();
        self.sealed.iter_mut().for_each(SealedSegment::let_go);
        self.layout += 1;
    }
}
