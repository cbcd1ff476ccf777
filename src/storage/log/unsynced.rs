//! The bytes of a log that are not yet durable in its segments. A round writes and syncs them, and
//! they are archived elsewhere when the log's directory goes offline.

use super::tail::Ranges;
use super::token::{Step, Token};
use super::writer::Goal;
use super::{Log, Place};
use crate::io::{DiskQueue, round_down_to_block};
use crate::types::{Offset, Position};

/// A contiguous range of a segment.
#[derive(Clone, Debug)]
pub struct Unsynced {
    pub place: Place,
    pub bytes: Ranges,
    /// True for one whole batch. False for the end of a batch, or for bytes whose batch boundaries
    /// are unknown.
    pub is_batch: bool,
}

impl Log {
    /// Sets whether small chunks wait for a round or a checkpoint, and then share writes.
    pub fn gather_writes(&mut self, gathers: bool) {
        self.active.iter_mut().for_each(|active| active.writer.gathers = gathers);
    }

    /// Starts writing all whole blocks, without syncing them, if at least `bytes_min` wait for that.
    #[inline]
    pub fn write_whole_blocks(&mut self, bytes_min: u64, queue: &mut DiskQueue<'_>) {
        if let Some(active) = &mut self.active {
            if active.size.get().saturating_sub(active.writer.asked()) < bytes_min {
                return;
            }
            active.writer.wanted = round_down_to_block(active.size.get());
        }
        self.pump(queue);
    }

    /// Whether the bytes before `place` are written, or are in a segment that sealing will sync.
    pub fn has_written(&self, place: Place) -> bool {
        let active = self.active.as_ref().filter(|it| it.base() == place.segment_base_offset);
        active.is_none_or(|active| active.writer.written() >= place.position.get())
    }

    /// Like [`Log::sync`], but leaves out the blocks after `place`.
    pub fn sync_to(&mut self, place: Place, queue: &mut DiskQueue<'_>) {
        self.sync_wanted = true;
        if let Some(active) = &mut self.active
            && active.base() == place.segment_base_offset
        {
            let goal = active.writer.durable_goal().max(place.position.get());
            active.writer.set_goal(Goal::Durable(goal));
        }
        self.pump(queue);
    }

    /// The bytes of a segment's write in flight. Other requests have none.
    pub fn bytes_of_write(&self, token: u32) -> u64 {
        let token = Token::decode(token);
        let sealing = self.sealing.iter().map(|sealing| &sealing.writer);
        let mut writers = self.active.iter().map(|active| &active.writer).chain(sealing);
        let bytes = writers.find_map(|writer| writer.bytes_of(token));
        bytes.filter(|_| token.step == Step::Write).unwrap_or(0)
    }

    /// Everything from [`Log::synced`] to the log end, in order.
    pub fn unsynced(&self) -> Vec<Unsynced> {
        let synced = self.synced();
        let sealing = self.sealing.iter().map(|sealing| (sealing.base(), sealing.size));
        let active = self.active.iter().map(|active| (active.base(), active.size));
        let mut all = Vec::new();
        for (base, end) in sealing.chain(active) {
            let begins = base == synced.segment_base_offset;
            let start = if begins { synced.position } else { Position::ZERO };
            self.unsynced_of(base, (start, end), &mut all);
        }
        all
    }

    fn unsynced_of(
        &self,
        base: Offset,
        (start, end): (Position, Position),
        all: &mut Vec<Unsynced>,
    ) {
        let mut push = |from: Position, to: Position, is_batch| {
            let bytes = self.tail.ranges(base, from, to.get() - from.get());
            let held: usize = bytes.iter().map(|range| range.len()).sum();
            assert_eq!(held as u64, to.get() - from.get(), "what is not synced stays in memory");
            let place = Place { segment_base_offset: base, position: from };
            all.push(Unsynced { place, bytes, is_batch });
        };
        // Syncs cover whole blocks, so `start` may be in the middle of a batch.
        let first = self.tail.first_batch(base, start).unwrap_or(end);
        if start < first {
            push(start, first, false);
        }
        let mut at = first;
        while at < end {
            let header = self.tail.header(base, at).expect("batches follow each other");
            let next = at.plus(header.total_bytes() as u64);
            push(at, next, true);
            at = next;
        }
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;
    use crate::log::{Chunks, LogDirectory, LogSettings};
    use crate::record::{BatchBuilder, BatchHeader, BatchOptions, HEADER_BYTES, NewRecord};
    use crate::types::{Instant, Timestamp};

    #[test]
    fn it_is_all_batches_whole_and_in_order() {
        let mut chunks = Chunks::new(1 << 20);
        let mut log = Log::new(&LogDirectory::only("/data"), "a-0", Vec::new());
        let settings = LogSettings {
            segment_bytes: 20_000,
            segment_age_max: Duration::MAX,
            index_interval_bytes: 4096,
            index_bytes_max: 1 << 20,
        };
        let mut appended = Vec::new();
        for offset in 0..40 {
            let options = BatchOptions { base_offset: Offset::new(offset), ..Default::default() };
            let mut builder = BatchBuilder::new(options);
            let value = vec![offset as u8; (offset * offset) as usize + 1];
            let timestamp = Timestamp::new(1);
            let record = NewRecord { timestamp, key: None, value: Some(&value), headers: &[] };
            builder.append(&record).unwrap();
            let mut bytes = Vec::new();
            let header: BatchHeader = builder.finish(&mut bytes).unwrap();
            let place = log.place_for(&header, &settings);
            let (head, body) = bytes.split_at(HEADER_BYTES);
            let now = Instant::new(0);
            log.append(place, &header, (head, body), &settings, || None, &mut chunks, now);
            appended.push((place, bytes));
        }
        let unsynced = log.unsynced();
        assert!(unsynced.iter().all(|it| it.is_batch));
        let bytes = |it: &Unsynced| it.bytes.iter().flat_map(|range| range.to_vec()).collect();
        let found: Vec<(Place, Vec<u8>)> =
            unsynced.iter().map(|it| (it.place, bytes(it))).collect();
        assert!(found == appended);
        assert!(log.segments() > 1);
        // Start in the middle of a batch.
        let mut rest = Vec::new();
        let last = found.last().unwrap().0;
        let from = Position::new(last.position.get() - 10);
        log.unsynced_of(last.segment_base_offset, (from, log.end().position), &mut rest);
        assert_eq!(rest.iter().map(|it| it.is_batch).collect::<Vec<_>>(), [false, true]);
        assert_eq!(rest[1].place, last);
    }
}
