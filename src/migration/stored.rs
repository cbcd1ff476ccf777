//! Reads the state that a stopped Millstream node has stored, as its next start would.

use crate::io::{DiskError, DiskOp, DiskQueue, FileName};
use crate::metadata::{Image, JournalEntry};
use crate::store::{Sources, journal_snapshot_index, wal_id_named};
use crate::types::{ColdSort as _, Now, Uuid};
use crate::wal::{LaneClaim, Replay, Replayed, ReplayedEntry};
use crate::{Disk, NodeDirectories, Obstacle, ObstacleKind};

/// Replays one write-ahead log without changing it.
///
/// # Errors
///
/// The log is unreadable, damaged, or of a later release.
pub fn replay_log(disk: Disk<'_>, directory: &FileName) -> Result<Replayed, String> {
    replay(disk, Replay::read_only(directory.clone()))
}

/// Replays a claimed lane of the log directory `home` without changing it.
///
/// # Errors
///
/// The lane is missing, unreadable, damaged, or of a later release.
pub fn replay_lane(disk: Disk<'_>, claim: &LaneClaim, home: &FileName) -> Result<Replayed, String> {
    let path = claim.path(home);
    if let Err(DiskError::NotFound) = disk.0.perform(DiskOp::List { path: path.clone() }) {
        return Err(claim.missing_from(home));
    }
    replay(disk, Replay::read_only(path).starting_at(claim.first_generation))
}

fn replay(disk: Disk<'_>, mut machine: Replay) -> Result<Replayed, String> {
    let mut requests = Vec::new();
    machine.start(&mut DiskQueue::new(0, &mut requests));
    loop {
        let request = requests.pop().expect("a replay asks until it is done");
        let result = disk.0.perform(request.op);
        let step = machine.completed(request.token, result, &mut DiskQueue::new(0, &mut requests));
        if let Some(replayed) = step.map_err(|error| error.to_string())? {
            return Ok(replayed);
        }
    }
}

/// Applies the journal's entries that are newer than `image`.
///
/// # Errors
///
/// An entry is of a later release, or does not follow the image.
pub fn with_journal_entries(mut image: Image, entries: &[ReplayedEntry]) -> Result<Image, String> {
    let decoded = entries.iter().map(|entry| JournalEntry::decode(&entry.payload));
    let mut decoded: Vec<_> =
        decoded.collect::<Option<_>>().ok_or("an entry of the journal cannot be read")?;
    decoded.cold_sort_by_key(|entry| entry.at.index);
    for entry in decoded {
        if entry.at.index > image.at.index {
            image = image.apply(&entry).map_err(|error| {
                format!("the journal is damaged: entry {}: {}", error.at.index, error.reason)
            })?;
        }
    }
    Ok(image)
}

/// Returns the node's metadata and the state of its partitions.
pub(crate) fn read_node(
    disk: Disk<'_>,
    directories: &NodeDirectories,
    now: Now,
) -> Result<(Image, Sources), Obstacle> {
    let (wal, journal) = (directories.wal(), directories.journal());
    let mut logs = Vec::new();
    for entry in disk.list(&wal)? {
        if let Some(id) = wal_id_named(&entry.name) {
            logs.push((id, replay_log(disk, &wal.join(&entry.name)).map_err(damaged)?));
        }
    }
    let sources = Sources::of(logs, now).map_err(|fault| damaged(fault.to_string()))?;
    let snapshots = disk.list(&journal)?;
    let newest = snapshots.iter().rfind(|entry| journal_snapshot_index(&entry.name).is_some());
    let newest = newest.ok_or_else(|| damaged(format!("{journal} has no snapshot")))?;
    let path = journal.join(&newest.name);
    let image = Image::decode_snapshot(&disk.read_file(&path)?.unwrap_or_default());
    let image = image.map_err(|fault| damaged(format!("{path} {fault}")))?;
    Ok((with_journal_entries(image, &sources.metadata).map_err(damaged)?, sources))
}

/// Adds the lanes of the log directories `homes` to the state of the partitions.
pub(crate) fn read_lanes(
    disk: Disk<'_>,
    sources: &mut Sources,
    homes: &[(Uuid, FileName)],
    now: Now,
) -> Result<(), Obstacle> {
    let mut lanes = Vec::new();
    for claim in &sources.lanes {
        if let Some((_, home)) = homes.iter().find(|(id, _)| *id == claim.directory) {
            lanes.push((claim.wal_id, replay_lane(disk, claim, home).map_err(damaged)?));
        }
    }
    sources.add_lanes(lanes, now).map_err(|fault| damaged(fault.to_string()))
}

fn damaged(problem: String) -> Obstacle {
    Obstacle::new(ObstacleKind::Damage, problem, "start Millstream, which names the remedy")
}
