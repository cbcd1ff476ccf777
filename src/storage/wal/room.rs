//! Decides when appends must stop waiting for room in a write-ahead log.

use core::time::Duration;

use super::Wal;
use crate::trace::Event;
use crate::types::Instant;

/// How long checkpoints may free nothing. Java clients give a request up after this time.
const FUTILE_TIME_MAX: Duration = Duration::from_secs(30);
/// Freeing a file can take a few checkpoints, which on a slow disk exceed that time.
const FUTILE_CHECKPOINTS_MAX: u32 = 8;

/// Watches whether the checkpoints of a log without room make any.
///
/// | after a checkpoint, the log has no room for an append, and | appends |
/// |---|---|
/// | a file was freed or added | wait |
/// | the reserve is used up, and the disk has no space for another file | are refused |
/// | its oldest file is still needed, as by a partition whose own disk is full | wait, and are refused after [`FUTILE_TIME_MAX`] |
///
/// Growth would not help in the last case, and would make the log too large to replay. Refusals end
/// with the first checkpoint that leaves room.
#[derive(Debug, Default)]
pub struct RoomWatch {
    futile: Option<FutileCheckpoints>,
    is_blocked: bool,
    had_extra_files: bool,
    awaited_bytes: usize,
}

/// Consecutive checkpoints that left the log without room, and with the same files.
#[derive(Debug)]
struct FutileCheckpoints {
    /// The oldest generation, and the size of all files.
    files: (u64, u64),
    since: Instant,
    count: u32,
}

impl RoomWatch {
    /// Whether appends that find no room are refused, as on a full disk.
    #[inline]
    pub fn is_blocked(&self) -> bool {
        self.is_blocked
    }

    /// The size of the append for which the log must have room, given the largest that waits now.
    /// A refused append no longer waits, but its client sends it again.
    pub fn awaited_bytes(&mut self, waiting_bytes: usize) -> usize {
        let refused_bytes = if self.is_blocked { self.awaited_bytes } else { 0 };
        self.awaited_bytes = refused_bytes.max(waiting_bytes);
        self.awaited_bytes
    }

    /// Call it after each checkpoint, once the log has recycled its files and has tried to grow.
    pub fn checkpointed(
        &mut self,
        wal: &Wal,
        has_room: bool,
        now: Instant,
        mut log: impl FnMut(Event),
    ) {
        let (files, directory) = ((wal.oldest_generation(), wal.total_bytes()), wal.directory());
        let earlier = self.futile.take().filter(|futile| futile.files == files);
        let (since, count) = earlier.map_or((now, 1), |it| (it.since, it.count.saturating_add(1)));
        self.futile = (!has_room).then_some(FutileCheckpoints { files, since, count });
        let is_kept = count >= FUTILE_CHECKPOINTS_MAX && now.since(since) >= FUTILE_TIME_MAX;
        let is_blocked = !has_room && (self.is_blocked || is_kept || wal.is_exhausted());
        if core::mem::replace(&mut self.is_blocked, is_blocked) != is_blocked {
            let cause = match wal.is_exhausted() {
                true => "its disk has no space for another file: free some space there",
                false => {
                    "no checkpoint can free a file: check the free space of all log directories"
                }
            };
            log(match is_blocked {
                true => Event::ClusterProblem(format!(
                    "produce requests are refused, because the write-ahead log {directory} is full \
                     and {cause}"
                )),
                false => Event::Cluster(format!("the write-ahead log {directory} has room again")),
            });
        }
        if wal.has_extra_files() && !self.had_extra_files {
            log(Event::Cluster(format!(
                "the write-ahead log {directory} has grown beyond its limit, because it could not \
                 free a file otherwise; it removes the extra files once they are free"
            )));
        }
        self.had_extra_files = wal.has_extra_files();
    }
}
