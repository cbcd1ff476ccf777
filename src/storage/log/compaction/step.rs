//! The CPU-heavy part of a compaction: a pure function of some batches, run on a worker thread.

use super::CompactionError;
use super::filter::{KeepRules, keep};
use super::latest_offsets::LatestOffsets;
use crate::io::MemoryRange;
use crate::log::LogSettings;
use crate::log::indexer::SegmentIndexer;
use crate::record::Batches;
use crate::types::Offset;

/// A run of batches and the task to perform on them.
#[derive(Debug)]
pub struct CompactionStep {
    pub(super) bytes: MemoryRange,
    pub(super) latest: Box<LatestOffsets>,
    pub(super) task: Task,
}

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a shard has one step at a time, in a box")]
pub(super) enum Task {
    See,
    Keep { rules: KeepRules, base: Offset, settings: LogSettings, output: SegmentIndexer },
}

/// The result of a step.
#[derive(Debug)]
pub struct CompactionWork {
    pub(super) latest: Box<LatestOffsets>,
    pub(super) result: Result<Brought, CompactionError>,
}

#[derive(Debug)]
pub(super) enum Brought {
    /// `all` is false if the key map filled up before the last batch.
    Seen { all: bool },
    /// The retained bytes, to be written next.
    Kept { bytes: MemoryRange, output: SegmentIndexer },
}

impl CompactionStep {
    pub fn run(self) -> CompactionWork {
        let Self { bytes, mut latest, task } = self;
        let result = match task {
            Task::See => see(&bytes, &mut latest),
            Task::Keep { rules, base, settings, output } => {
                keep_all(&bytes, &mut latest, &rules, base, &settings, output)
            }
        };
        CompactionWork { latest, result }
    }
}

fn see(bytes: &[u8], latest: &mut LatestOffsets) -> Result<Brought, CompactionError> {
    let mut scratch = Vec::new();
    for batch in Batches::new(bytes) {
        if !batch.checksum_holds() {
            return Err(CompactionError::Damaged(batch.header().base_offset));
        }
        if !latest.see(&batch, &mut scratch) {
            return Ok(Brought::Seen { all: false });
        }
    }
    Ok(Brought::Seen { all: true })
}

fn keep_all(
    bytes: &[u8],
    latest: &mut LatestOffsets,
    rules: &KeepRules,
    base: Offset,
    settings: &LogSettings,
    mut output: SegmentIndexer,
) -> Result<Brought, CompactionError> {
    let (mut scratch, mut kept) = (Vec::new(), Vec::new());
    for batch in Batches::new(bytes) {
        keep(&batch, latest, rules, &mut scratch, &mut kept)?;
    }
    Batches::new(&kept).for_each(|batch| output.add(batch.header(), base, settings));
    Ok(Brought::Kept { bytes: MemoryRange::copy_of(&kept), output })
}
