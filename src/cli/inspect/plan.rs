//! Predicts how the next startup would recover a partition: which bytes of its files are trusted,
//! and which write-ahead log entries are replayed after them.

use crate::cli::json::Json;
use crate::io::BLOCK_BYTES;
use crate::log::{FileKind, Finding, Place, file_name};
use crate::record::BatchHeader;
use crate::store::{PartitionRecord, PartitionSource, synced_progress};
use crate::types::{ColdSort as _, Offset, PartitionSequence, Position};
use crate::wal::{EntryKind, ReplayedEntry};

/// The predicted recovery of one partition.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// True if the partition appears in a write-ahead log, or if the check of its files found a
    /// mismatch.
    known: bool,
    checkpoint: Option<(Place, Offset, Offset)>,
    /// Segment and byte position up to which recovery trusts the segment files.
    believed: Place,
    end_offset: Offset,
    replayed: usize,
    replayed_bytes: u64,
    already_in_segments: usize,
    first_replayed: Option<Offset>,
    ignored_bytes: u64,
    removed_files: usize,
    files_set_aside: usize,
    fault: Option<String>,
}

fn has_segment_bytes(entry: &ReplayedEntry) -> bool {
    matches!(entry.meta.kind, EntryKind::Append | EntryKind::Carry)
}

impl Plan {
    /// Builds the plan for one partition. `found` is the mismatch that the check of the partition's
    /// files found, if any, with the error message if the mismatch would make startup fail.
    pub(super) fn of(
        source: Option<&PartitionSource>,
        files: &[((Offset, FileKind), u64)],
        found: Option<&(Finding, Option<String>)>,
    ) -> Self {
        let mut kept = files.to_vec();
        match found {
            Some((Finding::StraySegments(names), None)) => {
                kept.retain(|((base, kind), _)| !names.contains(&file_name(*base, *kind)));
            }
            Some((Finding::StrayDirectory | Finding::GivenUp, None)) => kept.clear(),
            _ => {}
        }
        let source = source.filter(|_| !matches!(found, Some((Finding::GivenUp, _))));
        let mut plan = source.map_or_else(Self::default, |source| Self::recovery(source, &kept));
        plan.files_set_aside = files.len() - kept.len();
        plan.known |= found.is_some();
        if let Some((_, Some(reason))) = found {
            (plan.ignored_bytes, plan.removed_files) = (0, 0);
            plan.fail(reason.clone());
        }
        plan
    }

    fn recovery(source: &PartitionSource, files: &[((Offset, FileKind), u64)]) -> Self {
        let mut entries: Vec<&ReplayedEntry> = source.entries.iter().collect();
        entries.cold_sort_by_key(|entry| (entry.meta.sequence, entry.meta.position));
        let first = entries.first().map(|entry| entry.meta.segment_base_offset);
        let record = source.record.as_ref();
        let mut plan = Self {
            known: true,
            checkpoint: record.map(|it| (it.log.synced, it.log.start_offset, it.log.end_offset)),
            believed: source.progress().map_or(
                Place { segment_base_offset: first.unwrap_or_default(), ..Place::default() },
                |progress| progress.synced,
            ),
            end_offset: record.map_or(Offset::ZERO, |record| record.log.end_offset),
            ..Self::default()
        };
        plan.follow(&entries, record);
        plan.compare(files);
        if let Some(progress) = source.progress() {
            entries.retain(|entry| has_segment_bytes(entry));
            plan.reach(&entries, progress.logged);
        }
        plan
    }

    /// Walks the write-ahead log entries as recovery does, counting replays and checking for gaps.
    fn follow(&mut self, entries: &[&ReplayedEntry], record: Option<&PartitionRecord>) {
        let mut sequence = record.map_or(PartitionSequence::new(0), |record| record.sequence);
        for entry in entries {
            let meta = &entry.meta;
            let end = meta.position.plus(entry.payload.len() as u64);
            let place = (meta.segment_base_offset, end);
            if has_segment_bytes(entry)
                && place > (self.believed.segment_base_offset, self.believed.position)
            {
                self.replayed += 1;
                self.replayed_bytes += entry.payload.len() as u64;
            } else {
                self.already_in_segments += 1;
            }
            if meta.kind == EntryKind::Carry || meta.sequence <= sequence {
                continue;
            }
            if meta.kind != EntryKind::Append {
                sequence = sequence.next();
                if meta.sequence != sequence {
                    return self.fail(format!("change {sequence} is missing"));
                }
                let round = synced_progress(entry).filter(|_| meta.kind == EntryKind::Synced);
                self.end_offset = round.map_or(self.end_offset, |it| it.end_offset);
                continue;
            }
            let Ok(header) = BatchHeader::decode(&entry.payload) else {
                self.fail(format!("entry {} holds no record batch", entry.lsn));
                return;
            };
            // Offsets may skip ahead: a follower of a compacted partition has gaps.
            if meta.sequence != sequence.next() || header.base_offset < self.end_offset {
                self.fail(format!(
                    "offset {} (change {}) is missing, {} (change {}) comes next",
                    self.end_offset,
                    sequence.next(),
                    header.base_offset,
                    meta.sequence
                ));
                return;
            }
            self.first_replayed.get_or_insert(header.base_offset);
            sequence = meta.sequence;
            self.end_offset = header.next_offset();
        }
    }

    /// Records a fault if the write-ahead log entries end before `logged`, the segment position up
    /// to which the checkpoint expects them. This can happen if the last write to the write-ahead
    /// log is damaged.
    fn reach(&mut self, entries: &[&ReplayedEntry], logged: Place) {
        let ends = entries.iter().map(|ReplayedEntry { meta, payload, .. }| Place {
            segment_base_offset: meta.segment_base_offset,
            position: meta.position.plus(payload.len() as u64),
        });
        if logged.position.get() > 0 && ends.fold(self.believed, Place::max) < logged {
            let Place { segment_base_offset: base, position } = logged;
            self.fail(format!(
                "the write-ahead log lacks bytes before {position} of the segment {base}"
            ));
        }
    }

    /// Counts the files and bytes that recovery would discard because they lie after the trusted
    /// position. Records a fault if the active segment ends before that position.
    fn compare(&mut self, files: &[((Offset, FileKind), u64)]) {
        let Place { segment_base_offset: active, position } = self.believed;
        let mut active_len = 0;
        for ((base, kind), len) in files {
            // A producer snapshot is named after the next segment, so a higher base offset does not
            // mean that recovery removes it.
            let later = *base > active && *kind != FileKind::ProducerSnapshot;
            self.removed_files += usize::from(later);
            if *kind == FileKind::Log && *base == active {
                active_len = *len;
            }
            if *kind == FileKind::Log && later {
                self.ignored_bytes += len;
            }
        }
        self.ignored_bytes += active_len.saturating_sub(position.get());
        if active_len < position.get() {
            self.fail(format!(
                "the segment {active} has {active_len} bytes, and the checkpoint expects {position}"
            ));
        }
    }

    fn fail(&mut self, fault: String) {
        self.fault.get_or_insert(fault);
    }

    /// Returns how many bytes of the segment at `base` recovery would trust, or `None` if it would
    /// trust the whole file.
    pub(super) fn believed(&self, base: Offset) -> Option<u64> {
        let Place { segment_base_offset: active, position } = self.believed;
        match base.cmp(&active) {
            _ if !self.known => None,
            core::cmp::Ordering::Less => None,
            core::cmp::Ordering::Equal => Some(position.get()),
            core::cmp::Ordering::Greater => Some(0),
        }
    }

    pub(super) fn json(&self) -> Json {
        if !self.known {
            return Json::Null;
        }
        let number = |offset: Option<Offset>| offset.map_or(Json::Null, |it| it.get().into());
        let whole_blocks = self.believed.position.get().is_multiple_of(BLOCK_BYTES as u64);
        let synced = |place: Position| Json::from(place.get());
        let checkpoint = self.checkpoint.as_ref();
        Json::object([
            ("checkpoint_segment", number(checkpoint.map(|it| it.0.segment_base_offset))),
            ("checkpoint_position", checkpoint.map_or(Json::Null, |it| synced(it.0.position))),
            ("checkpoint_whole_blocks", Json::Bool(whole_blocks)),
            ("checkpoint_end_offset", number(checkpoint.map(|it| it.2))),
            ("log_start_offset", number(checkpoint.map(|it| it.1))),
            ("entries_to_replay", self.replayed.into()),
            ("bytes_to_replay", self.replayed_bytes.into()),
            ("entries_in_segments", self.already_in_segments.into()),
            ("first_offset_after_checkpoint", number(self.first_replayed)),
            ("end_offset", self.end_offset.get().into()),
            ("file_bytes_ignored", self.ignored_bytes.into()),
            ("files_removed", self.removed_files.into()),
            ("files_set_aside", self.files_set_aside.into()),
            ("fault", self.fault.as_ref().map_or(Json::Null, Json::text)),
        ])
    }
}
