//! Fits the number of cores to a full disk. Each core needs a new write-ahead log, and a broker that
//! cannot start cannot delete anything either.

use std::fs;
use std::path::Path;

use super::shards;
use super::start::Start;
use crate::cli::files::{self, Files};
use crate::cli::node_layout::absolute;
use crate::cli::units;
use crate::migration::{Disk, replay_log};
use crate::store::WAL_DIRECTORY;

/// The space for a log's directory and its first checkpoints.
const LOG_OVERHEAD_BYTES: u64 = 128 << 10;
/// More than a new log needs for its fence of one earlier log.
const FENCE_BYTES: u64 = 256;

/// Lowers `start.cores` if their logs do not fit, and then returns a notice. Changes no file.
pub(super) fn fit_cores(start: &mut Start) -> Option<String> {
    let parent = absolute(&start.root).join(WAL_DIRECTORY);
    let logs = files::list(&parent).ok()?;
    let fences = (logs.len() * (1 + start.others.len())) as u64;
    let each = shards::first_file_bytes(start) + LOG_OVERHEAD_BYTES + fences * FENCE_BYTES;
    let (wanted, mut room) = (start.cores, shards::free_bytes(start)?);
    let mut logs = logs.iter();
    while room < each * u64::from(wanted) {
        let Some(log) = logs.next() else {
            // Half of the room stays free, for checkpoints and the next files.
            start.cores = (room / (2 * each)).max(1) as u16;
            break;
        };
        // The start itself reports a log that cannot be read.
        let replayed = replay_log(Disk(&Files::ReadOnly), &parent.join(&log.name));
        for (path, kept) in replayed.map(|it| it.trimmable).unwrap_or_default() {
            room += fs::metadata(Path::new(&*path)).map_or(0, |it| it.len().saturating_sub(kept));
        }
    }
    (start.cores < wanted).then(|| {
        format!(
            "running on {} of {wanted} cores, because {} is too full for more write-ahead logs: \
             free {} there, and restart",
            start.cores,
            start.root,
            units::bytes(4 * shards::first_file_bytes(start) * u64::from(wanted)),
        )
    })
}
