//! Cleans up after an interrupted compaction at startup: removes incomplete files and swaps in
//! complete ones.

use std::collections::{BTreeSet, VecDeque};

use super::SegmentScan;
use super::recovery::RecoveryError;
use super::segment::{
    CLEANED_SUFFIX, DELETED_SUFFIX, FileKind, REPLACED_INDEXES, SWAP_SUFFIX, file_name,
    parse_file_name, swap_name,
};
use crate::io::{DirectoryEntry, DiskError, DiskOp, DiskResult, FileName};
use crate::planted::{Bug, planted};
use crate::record::Batches;
use crate::types::{CollectTree as _, Offset, Position};

/// A complete compacted segment whose files still have `.swap` names.
#[derive(Debug)]
struct Whole {
    base: Offset,
    scan: SegmentScan,
    /// The offset after the compacted segment's last batch. The segment replaces all old segments
    /// that begin before this offset. Any later segments that were merged into it hold only
    /// superseded records, which the next compaction removes.
    end: Offset,
}

/// State machine of the cleanup. It makes one disk request at a time.
#[derive(Debug)]
pub(super) struct Swap {
    directory: FileName,
    names: BTreeSet<String>,
    whole: VecDeque<Whole>,
    steps: VecDeque<DiskOp>,
    is_scanning: bool,
}

impl Swap {
    /// Plans the cleanup of a directory with these entries; `None` if there is nothing to do.
    pub(super) fn of(directory: &FileName, entries: &[DirectoryEntry]) -> Option<Self> {
        let names: BTreeSet<String> = entries.iter().map(|entry| entry.name.clone()).collect_tree();
        let mut swap = Self {
            directory: directory.clone(),
            names,
            whole: VecDeque::new(),
            steps: VecDeque::new(),
            is_scanning: false,
        };
        let mut unfinished = Vec::new();
        for entry in entries {
            let plain = entry.name.strip_suffix(SWAP_SUFFIX).and_then(parse_file_name);
            match plain {
                Some((base, FileKind::Log)) if !planted(Bug::ForgetSwap) => {
                    let size = Position::new(entry.len);
                    let scan = SegmentScan::new(directory.join(&entry.name), base, size);
                    swap.whole.push_back(Whole { base, scan, end: base });
                }
                Some((base, _)) if swap.has(&swap_name(base, FileKind::Log)) => {}
                // An index without a `.log.swap` file is left over from a finished or cancelled
                // swap.
                Some(_) => unfinished.push(&entry.name),
                None => {
                    let suffixes = [CLEANED_SUFFIX, DELETED_SUFFIX];
                    let suffix = suffixes.iter().find_map(|it| entry.name.strip_suffix(it));
                    if suffix.and_then(parse_file_name).is_some() {
                        unfinished.push(&entry.name);
                    }
                }
            }
        }
        if unfinished.is_empty() && swap.whole.is_empty() {
            return None;
        }
        let removals = unfinished.iter().map(|name| DiskOp::Remove { path: directory.join(name) });
        swap.steps.extend(removals);
        swap.steps.push_back(DiskOp::SyncDirectory { path: directory.clone() });
        Some(swap)
    }

    fn has(&self, name: &str) -> bool {
        self.names.contains(name)
    }

    /// The next disk request; `None` when the cleanup is done.
    pub(super) fn ask(&mut self) -> Option<DiskOp> {
        if let Some(op) = self.steps.pop_front() {
            return Some(op);
        }
        let whole = self.whole.front()?;
        if let Some(op) = whole.scan.ask() {
            self.is_scanning = true;
            return Some(op);
        }
        let Whole { base, end, .. } = self.whole.pop_front().expect("just seen");
        self.steps = self.steps_for(base, end);
        self.steps.pop_front()
    }

    /// The disk requests that swap in one compacted segment. As in compaction, the old files are
    /// durably removed before the new log file gets its final name.
    fn steps_for(&self, base: Offset, end: Offset) -> VecDeque<DiskOp> {
        let path = |name: &str| self.directory.join(name);
        let sync = || DiskOp::SyncDirectory { path: self.directory.clone() };
        let replaced = self.names.iter().filter(|name| {
            parse_file_name(name).is_some_and(|(other, kind)| {
                let own = other == base && REPLACED_INDEXES.contains(&kind);
                own || (other > base && other < end)
            })
        });
        let mut steps: VecDeque<DiskOp> =
            replaced.map(|name| DiskOp::Remove { path: path(name) }).collect();
        steps.push_back(sync());
        for kind in [FileKind::OffsetIndex, FileKind::TimeIndex, FileKind::Log] {
            let (from, to) = (swap_name(base, kind), file_name(base, kind));
            if self.has(&from) {
                steps.push_back(DiskOp::Rename { from: path(&from), to: path(&to) });
            }
        }
        steps.push_back(sync());
        steps
    }

    /// Handles a disk result.
    ///
    /// # Errors
    ///
    /// The compacted segment cannot be read, or the disk failed.
    pub(super) fn completed(&mut self, result: DiskResult) -> Result<(), RecoveryError> {
        if !std::mem::take(&mut self.is_scanning) {
            return match result {
                Ok(_) | Err(DiskError::NotFound) => Ok(()),
                Err(error) => Err(error.into()),
            };
        }
        let whole = self.whole.front_mut().expect("it is scanned");
        let bytes = whole.scan.completed(result).map_err(RecoveryError::Swap)?;
        let last = bytes.as_deref().and_then(|bytes| Batches::new(bytes).last());
        whole.end = last.map_or(whole.end, |batch| batch.header().next_offset());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::io::EntryKind;
    use crate::log::{Log, LogDirectory, SealedSegment};

    fn entries(names: &[&str]) -> Vec<DirectoryEntry> {
        let entry = |name: &&str| DirectoryEntry {
            name: (*name).to_owned(),
            kind: EntryKind::File,
            len: 0,
        };
        names.iter().map(entry).collect()
    }

    /// All disk requests of the cleanup, with the directory stripped from the paths.
    fn asked(names: &[&str]) -> Vec<String> {
        let mut swap = Swap::of(&FileName::new("/d"), &entries(names));
        let mut asked = Vec::new();
        while let Some(op) = swap.as_mut().and_then(Swap::ask) {
            asked.push(match op {
                DiskOp::Remove { path } => format!("remove {}", &path[3..]),
                DiskOp::Rename { from, to } => format!("{} -> {}", &from[3..], &to[3..]),
                DiskOp::SyncDirectory { .. } => "sync".to_owned(),
                other => panic!("{other:?}"),
            });
            swap.as_mut().unwrap().completed(Ok(crate::io::DiskDone::Done)).unwrap();
        }
        asked
    }

    const LOG: &str = "00000000000000000000.log";
    const INDEX: &str = "00000000000000000000.index";

    #[test]
    fn nothing_is_done_where_compaction_left_nothing() {
        assert!(asked(&[LOG, INDEX, "partition.metadata", "x.swap", "y.cleaned"]).is_empty());
    }

    #[test]
    fn what_was_being_written_is_removed() {
        let cleaned = "00000000000000000000.log.cleaned";
        let lonely = "00000000000000000000.index.swap";
        let deleted = "00000000000000000007.log.deleted";
        let removals = [
            format!("remove {lonely}"),
            format!("remove {cleaned}"),
            format!("remove {deleted}"),
            "sync".to_owned(),
        ];
        assert_eq!(asked(&[INDEX, lonely, LOG, cleaned, deleted]), removals);
    }

    #[test]
    fn what_was_whole_takes_its_place_after_the_old_files_are_gone() {
        let (swap, index) = (format!("{LOG}.swap"), format!("{INDEX}.swap"));
        let steps = [
            "sync".to_owned(),
            format!("remove {INDEX}"),
            "sync".to_owned(),
            format!("{index} -> {INDEX}"),
            format!("{swap} -> {LOG}"),
            "sync".to_owned(),
        ];
        assert_eq!(asked(&[INDEX, &index, LOG, &swap]), steps);
        // The swap also completes without the new index.
        let steps = [&steps[..3], &steps[4..]].concat();
        assert_eq!(asked(&[INDEX, LOG, &swap]), steps);
    }

    #[test]
    fn what_compaction_holds_open_is_let_go_once_it_has_its_names() {
        let segment = |base: i64, is_pinned| {
            let end = Offset::new(base + 10);
            let mut segment = SealedSegment::new(Offset::new(base), end, Position::new(1));
            segment.offsets = Some(Arc::default());
            segment.is_pinned = is_pinned;
            segment
        };
        let mut chunks = crate::log::Chunks::new(1 << 20);
        let mut log = Log::new(&LogDirectory::only("/data"), "a-0", Vec::new());
        log.sealed = [0, 10, 20].map(|base| segment(base, false)).into();
        log.claim_segments();
        let held = |log: &Log| log.sealed.iter().map(|it| it.offsets.is_some()).collect::<Vec<_>>();
        log.replace(&[Offset::new(0), Offset::new(10)], segment(0, true), &mut chunks);
        log.unload(Offset::ZERO);
        assert_eq!(held(&log), [true, true]);
        log.replace(&[Offset::new(20)], segment(20, true), &mut chunks);
        assert_eq!(held(&log), [false, true]);
        log.release_segments();
        assert_eq!(held(&log), [false, false]);
    }
}
