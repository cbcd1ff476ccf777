//! Reports a log's compaction progress as of the last checkpoint.

use super::segments::Scan;
use crate::cli::json::Json;
use crate::store::PartitionRecord;
use crate::types::Offset;

/// Returns the compaction progress as JSON, or null if the topic is not configured for compaction
/// and has never been compacted.
pub(super) fn json(record: Option<&PartitionRecord>, is_wanted: bool, scans: &[Scan]) -> Json {
    let record = record.filter(|it| is_wanted || it.first_dirty_offset > Offset::ZERO);
    let Some(record) = record else { return Json::Null };
    let first_dirty = record.first_dirty_offset;
    // The active segment is never compacted, so it counts as neither clean nor dirty.
    let active = record.log.synced.segment_base_offset;
    let sealed = scans.iter().filter(|scan| scan.base < active);
    let (dirty, clean): (Vec<&Scan>, _) = sealed.partition(|scan| scan.end_offset() > first_dirty);
    let bytes = |scans: Vec<&Scan>| scans.iter().map(|scan| scan.file_bytes).sum::<u64>();
    let (dirty, clean) = (bytes(dirty), bytes(clean));
    let percent = (100 * dirty).checked_div(dirty + clean).unwrap_or(0);
    Json::object([
        ("first_dirty_offset", first_dirty.get().into()),
        ("clean_bytes", clean.into()),
        ("dirty_bytes", dirty.into()),
        ("dirty_percent", percent.into()),
    ])
}
