//! Decides how far to read ahead. A reader earns its window by reading in sequence, so that little is
//! downloaded in vain wherever it stops.

use core::time::Duration;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use crate::failures::folder_of;
use crate::tier::{ChunkedObject, RangeRead};

const WINDOW_BYTES_MAX: u64 = 32 << 20;
/// The ratio of the bytes read sequentially to the size of the read-ahead window.
const READ_PER_WINDOW_BYTE: u64 = 5;
const CURSORS_MAX: usize = 1024;
const IDLE_MAX: Duration = Duration::from_secs(30);

/// The place that a sequential reader has reached.
struct ReaderCursor {
    object: Arc<ChunkedObject>,
    position: u64,
    read_bytes: u64,
    used: Instant,
}

impl ReaderCursor {
    /// The new bytes of a read that continues or repeats this reader's last one.
    fn advance(&self, object: &ChunkedObject, start: u64, end: u64) -> Option<u64> {
        if self.object.key == object.key {
            // Share groups and aborted transactions leave small gaps.
            let reach = start.saturating_sub(object.chunk_bytes / 8)..=end;
            return reach.contains(&self.position).then(|| end - self.position.max(start));
        }
        let is_next = (start, self.position) == (0, self.object.bytes)
            && folder_of(&self.object.key) == folder_of(&object.key);
        is_next.then_some(end)
    }
}

/// The recent readers, the latest first.
#[derive(Default)]
pub(crate) struct ReadAhead(VecDeque<ReaderCursor>);

impl ReadAhead {
    /// Notes a read, and returns how many bytes after its chunks may be downloaded.
    pub(crate) fn window_bytes(&mut self, read: &RangeRead, cache_bytes: u64, now: Instant) -> u64 {
        let ranges = read.ranges.iter().filter(|_| !read.is_for_search);
        let span = ranges.clone().map(|it| it.start).min().zip(ranges.map(|it| it.end).max());
        let Some((start, end)) = span else { return 0 };
        let (cursors, object) = (&mut self.0, Arc::clone(&read.object));
        cursors.truncate(cursors.partition_point(|it| now - it.used < IDLE_MAX).min(CURSORS_MAX));
        let found = cursors.iter().enumerate().find_map(|(index, cursor)| {
            Some((index, cursor.read_bytes + cursor.advance(&object, start, end)?))
        });
        let read_bytes = found.map_or(end - start, |(index, read_bytes)| {
            cursors.remove(index);
            read_bytes
        });
        // The reader's first and last chunk may be downloaded mostly in vain too.
        let edge_bytes = 2 * object.chunk_bytes.min(object.bytes);
        cursors.push_front(ReaderCursor { object, position: end, read_bytes, used: now });
        // All windows fit in the cache together, or they would evict each other's unread chunks.
        let share = cache_bytes / 4 * 3 / cursors.len() as u64;
        let allowed = (read_bytes / READ_PER_WINDOW_BYTE).min(share);
        allowed.saturating_sub(edge_bytes).min(WINDOW_BYTES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads one MiB of a partition whose segments have 16, and returns the window in MiB.
    fn window(ahead: &mut ReadAhead, now: Instant, partition: u32, at: u64) -> u64 {
        let (key, start) = (format!("{partition}/{}", at / 16), (at % 16) << 20);
        let object = ChunkedObject { key, bytes: 16 << 20, chunk_bytes: 2 << 20, crcs: vec![0; 8] };
        let read = RangeRead {
            object: Arc::new(object),
            ranges: core::iter::once(start..start + (1 << 20)).collect(),
            is_for_search: false,
            next: None,
            bytes_per_second: u64::MAX,
        };
        ahead.window_bytes(&read, 64 << 20, now) >> 20
    }

    #[test]
    fn only_sequential_reads_earn_a_window_and_readers_share_the_cache() {
        let (ahead, now) = (&mut ReadAhead::default(), Instant::now());
        let windows: Vec<_> = (0..300).map(|at| window(ahead, now, 0, at)).collect();
        assert_eq!([0, 19, 49, 299].map(|at| windows[at]), [0, 0, 6, 32]);
        assert!((0..100).all(|_| window(ahead, now, 1, 3) == 0), "a repeated fetch");
        assert_eq!(window(ahead, now, 0, 302), 0, "a jump");
        assert_eq!(window(ahead, now, 0, 300), 12, "one of three readers");
        assert_eq!(window(ahead, now + IDLE_MAX, 0, 301), 0);
    }
}
